//! Slots: a limited number of places for connections, requests, their bodies and waiting reads.
//!
//! At most `total` slots are taken, at most `per_source` of them by one source. When none is free, the slot that has
//! been idle longest is taken from its holder, so that clients who do nothing cannot keep others out. A slot in use is
//! never taken away.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use tokio::sync::Notify;

/// Where a client connects from: an IPv4 address or an IPv6 /64 network, all of which one host can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Source(Option<IpAddr>);

impl Source {
    /// A trusted proxy. It connects for many clients, so only the total limit applies to it.
    pub(crate) const PROXY: Self = Self(None);

    pub(crate) const fn of(address: IpAddr) -> Self {
        Self(Some(match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = address.to_bits() >> 64 << 64;
                IpAddr::V6(Ipv6Addr::from_bits(network))
            }
            address @ IpAddr::V4(_) => address,
        }))
    }
}

/// A limited number of slots.
pub(crate) struct SlotPool {
    total: usize,
    per_source: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    taken: BTreeMap<u64, Taken>,
    idle: IdleOrder,
    sources: BTreeMap<Source, SourceSlots>,
    /// Counts events, to order slots by how long they have been idle.
    events: u64,
}

/// Idle slots, longest idle first: the event since when, and the slot.
type IdleOrder = BTreeSet<(u64, u64)>;

struct Taken {
    source: Source,
    uses: usize,
    idle_since: u64,
    revoked: Arc<Notify>,
}

#[derive(Default)]
struct SourceSlots {
    taken: usize,
    idle: IdleOrder,
}

impl SlotPool {
    pub(crate) fn new(total: usize, per_source: usize) -> Arc<Self> {
        Arc::new(Self { total, per_source, state: Mutex::default() })
    }

    /// A pool of which one source takes at most half.
    pub(crate) fn shared(total: usize) -> Arc<Self> {
        Self::new(total, total.div_ceil(2))
    }

    /// Takes a free slot, or the one that has been idle longest. `None` when all are in use.
    pub(crate) fn take(self: &Arc<Self>, source: Source) -> Option<Arc<Slot>> {
        let mut state = self.state.lock();
        let own = state.sources.get(&source).filter(|_| source != Source::PROXY);
        if let Some(own) = own.filter(|own| own.taken >= self.per_source) {
            let (_, longest) = *own.idle.first()?;
            state.revoke(longest);
        } else if state.taken.len() >= self.total {
            let (_, longest) = *state.idle.first()?;
            state.revoke(longest);
        }
        let revoked = Arc::new(Notify::new());
        let id = state.take(source, Arc::clone(&revoked));
        Some(Arc::new(Slot { pool: Arc::clone(self), id, revoked }))
    }

    /// How many holders there are. This includes those who have not noticed yet that their slot was taken away.
    pub(crate) fn holders(self: &Arc<Self>) -> usize {
        Arc::strong_count(self) - 1
    }

    /// Takes the slot that has been idle longest from its holder.
    pub(crate) fn revoke_longest_idle(&self) {
        let mut state = self.state.lock();
        if let Some((_, longest)) = state.idle.first().copied() {
            state.revoke(longest);
        }
    }
}

impl State {
    fn take(&mut self, source: Source, revoked: Arc<Notify>) -> u64 {
        self.events += 1;
        let id = self.events;
        let taken = Taken { source, uses: 0, idle_since: id, revoked };
        self.taken.insert(id, taken);
        self.sources.entry(source).or_default().taken += 1;
        self.set_idle(source, (id, id), true);
        id
    }

    fn set_idle(&mut self, source: Source, slot: (u64, u64), idle: bool) {
        let own = self.sources.entry(source).or_default();
        for order in [&mut self.idle, &mut own.idle] {
            if idle {
                order.insert(slot);
            } else {
                order.remove(&slot);
            }
        }
    }

    fn begin_use(&mut self, id: u64) -> bool {
        let Some(taken) = self.taken.get_mut(&id) else {
            return false;
        };
        taken.uses += 1;
        if taken.uses == 1 {
            let (source, since) = (taken.source, taken.idle_since);
            self.set_idle(source, (since, id), false);
        }
        true
    }

    fn end_use(&mut self, id: u64) {
        self.events += 1;
        let Some(taken) = self.taken.get_mut(&id) else {
            return;
        };
        taken.uses -= 1;
        if taken.uses == 0 {
            taken.idle_since = self.events;
            let source = taken.source;
            self.set_idle(source, (self.events, id), true);
        }
    }

    fn release(&mut self, id: u64) -> Option<Taken> {
        let taken = self.taken.remove(&id)?;
        self.set_idle(taken.source, (taken.idle_since, id), false);
        if let Some(own) = self.sources.get_mut(&taken.source) {
            own.taken -= 1;
            if own.taken == 0 {
                self.sources.remove(&taken.source);
            }
        }
        Some(taken)
    }

    fn revoke(&mut self, id: u64) {
        if let Some(taken) = self.release(id) {
            taken.revoked.notify_one();
        }
    }
}

/// One taken slot, given back when dropped.
pub(crate) struct Slot {
    pool: Arc<SlotPool>,
    id: u64,
    revoked: Arc<Notify>,
}

impl Slot {
    /// Completes when the slot was taken away. For one waiter.
    pub(crate) async fn revoked(&self) {
        self.revoked.notified().await;
    }

    /// Takes the slot away, even if it is in use.
    pub(crate) fn revoke(&self) {
        self.pool.state.lock().revoke(self.id);
    }

    /// Marks the slot as in use until the guard is dropped. `None` when it was taken away before.
    pub(crate) fn in_use(self: &Arc<Self>) -> Option<InUse> {
        let held = self.pool.state.lock().begin_use(self.id);
        held.then(|| InUse(Arc::clone(self)))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.pool.state.lock().release(self.id);
    }
}

/// Keeps a slot from being taken away.
pub(crate) struct InUse(Arc<Slot>);

impl Drop for InUse {
    fn drop(&mut self) {
        self.0.pool.state.lock().end_use(self.0.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(last: u8) -> Source {
        Source::of(IpAddr::from([10, 0, 0, last]))
    }

    fn is_revoked(slot: &Slot) -> bool {
        !slot.pool.state.lock().taken.contains_key(&slot.id)
    }

    #[test]
    fn longest_idle_slot_is_taken_away() {
        let pool = SlotPool::new(3, 3);
        let slots = [1, 2, 3].map(|last| pool.take(source(last)).unwrap());
        // Used since, so the second is now idle longest.
        drop(slots[0].in_use());
        let fourth = pool.take(source(4)).unwrap();
        assert_eq!(slots.each_ref().map(|slot| is_revoked(slot)), [false, true, false]);
        assert!(slots[1].in_use().is_none());
        drop((slots, fourth));
        let state = pool.state.lock();
        assert!(state.taken.is_empty() && state.idle.is_empty() && state.sources.is_empty());
    }

    #[test]
    fn slot_in_use_is_never_taken_away() {
        let pool = SlotPool::new(1, 1);
        let slot = pool.take(source(1)).unwrap();
        let (first, second) = (slot.in_use(), slot.in_use());
        assert!(pool.take(source(2)).is_none());
        drop(first);
        assert!(pool.take(source(2)).is_none());
        drop(second);
        assert!(pool.take(source(2)).is_some() && is_revoked(&slot));
    }

    #[test]
    fn source_at_its_limit_loses_its_own_slot() {
        let pool = SlotPool::new(4, 2);
        let other = pool.take(source(1)).unwrap();
        let own = [2, 2].map(|last| pool.take(source(last)).unwrap());
        let _third = pool.take(source(2)).unwrap();
        assert!(is_revoked(&own[0]) && !is_revoked(&own[1]) && !is_revoked(&other));
    }

    #[tokio::test]
    async fn revoked_slot_wakes_its_holder() {
        let pool = SlotPool::new(1, 1);
        let slot = pool.take(source(1)).unwrap();
        pool.revoke_longest_idle();
        slot.revoked().await;
    }

    #[test]
    fn ipv6_hosts_of_one_network_are_one_source() {
        let of = |text: &str| Source::of(text.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:0:0:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
    }
}
