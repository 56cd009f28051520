//! Counts the requests of each client in memory, for rate limit quotas.
//!
//! The memory is limited: when there are too many clients, new ones share one counter per quota, so
//! that a flood from many addresses does not affect the others.

use holdfast_types::NamespaceId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What a rate limit quota allows a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateState {
    /// Number of requests per interval.
    pub limit: u64,
    /// Number of requests left.
    pub remaining: u64,
    /// Seconds until the client can send `limit` requests again.
    pub reset_s: u64,
}

/// Maximum number of clients that a node tracks for rate limit quotas. Further clients share one
/// counter per quota.
const CLIENTS_MAX: usize = 50_000;
/// Minimum time between two searches for counters that have ended.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// What a quota allows each client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rate {
    /// Number of requests per interval.
    pub(crate) limit: u64,
    pub(crate) interval: Duration,
    /// How long a client that exceeds the limit is refused; zero for the rest of the interval.
    pub(crate) block: Duration,
}

#[derive(Clone, Copy)]
struct Counter {
    /// A request that overlaps with a change of the quota can leave a counter of the previous rate.
    rate: Rate,
    /// When the interval or block ends.
    until: Instant,
    used: u64,
    blocked: bool,
}

/// The requests that share a counter.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Client {
    /// All that have no counter of their own.
    Shared,
    Address(IpAddr),
    Entity(String),
}

/// The namespace and name of a quota, and a client.
pub(crate) type Counted = (NamespaceId, Arc<str>, Client);

/// The counters by quota and client. Clients without an address, and those that exceed the memory, share one.
#[derive(Default)]
pub(crate) struct Counters {
    clients: BTreeMap<Counted, Counter>,
    swept: Option<Instant>,
}

impl Counters {
    /// Counts a request. Returns false if it exceeds the limit.
    pub(crate) fn take(&mut self, mut key: Counted, rate: Rate, now: Instant) -> (RateState, bool) {
        if !self.clients.contains_key(&key) && !self.has_room(now) {
            key.2 = Client::Shared;
        }
        let fresh = Counter { rate, until: now + rate.interval, used: 0, blocked: false };
        let counter = self.clients.entry(key).or_insert(fresh);
        if counter.until <= now || counter.rate != rate {
            *counter = fresh;
        }
        let allowed = !counter.blocked && counter.used < rate.limit;
        if allowed {
            counter.used += 1;
        } else if !counter.blocked && !rate.block.is_zero() {
            counter.blocked = true;
            counter.until = now + rate.block;
        }
        let left = counter.until.saturating_duration_since(now);
        let state = RateState {
            limit: rate.limit,
            remaining: rate.limit.saturating_sub(counter.used),
            reset_s: left.as_secs() + u64::from(left.subsec_nanos() > 0),
        };
        (state, allowed)
    }

    /// Deletes the counters of these quotas.
    pub(crate) fn forget(&mut self, quotas: &BTreeSet<(NamespaceId, Arc<str>)>) {
        self.clients
            .retain(|(namespace, name, _), _| !quotas.contains(&(*namespace, Arc::clone(name))));
    }

    fn has_room(&mut self, now: Instant) -> bool {
        if self.clients.len() < CLIENTS_MAX {
            return true;
        }
        let recently = |swept: Instant| now.saturating_duration_since(swept) < SWEEP_INTERVAL;
        if !self.swept.is_some_and(recently) {
            self.swept = Some(now);
            self.clients.retain(|_, counter| counter.until > now);
        }
        self.clients.len() < CLIENTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn client(number: usize) -> Counted {
        let address = Ipv4Addr::from_bits(u32::try_from(number).unwrap());
        (NamespaceId::ROOT, "a".into(), Client::Address(address.into()))
    }

    const RATE: Rate = Rate { limit: 2, interval: Duration::from_secs(10), block: Duration::ZERO };

    #[test]
    fn each_client_has_its_own_limit() {
        let (mut counters, now) = (Counters::default(), Instant::now());
        let mut take = |number, after_s| {
            let at = now + Duration::from_secs(after_s);
            counters.take(client(number), RATE, at)
        };
        assert!(take(1, 0).1 && take(1, 1).1 && !take(1, 2).1);
        let (state, allowed) = take(2, 2);
        assert!(allowed);
        assert_eq!((state.limit, state.remaining, state.reset_s), (2, 1, 10));
        assert!(take(1, 10).1, "a new interval");
    }

    #[test]
    fn blocked_clients_wait_longer_than_the_interval() {
        let (mut counters, now) = (Counters::default(), Instant::now());
        let rate = Rate { limit: 1, block: Duration::from_secs(60), ..RATE };
        let mut allowed = |after_s| {
            let at = now + Duration::from_secs(after_s);
            counters.take(client(1), rate, at).1
        };
        assert!(allowed(0) && !allowed(5) && !allowed(30) && allowed(65));
    }

    #[test]
    fn memory_is_limited_and_known_clients_are_unaffected() {
        let (mut counters, now) = (Counters::default(), Instant::now());
        for number in 0..CLIENTS_MAX + 100 {
            counters.take(client(number), RATE, now);
        }
        assert!(counters.clients.len() <= CLIENTS_MAX + 1);
        assert!(counters.take(client(7), RATE, now).1);
        assert!(!counters.take(client(CLIENTS_MAX + 500), RATE, now).1);
        let later = now + RATE.interval;
        assert!(counters.take(client(CLIENTS_MAX + 500), RATE, later).1);
        assert_eq!(counters.clients.len(), 1);
    }
}
