//! Test writes, and how many of them fail.

use super::plan::Limit;
use holdfast_client::Client;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

/// Time between two writes through one node. The next one does not wait for the answer.
const PERIOD: Duration = Duration::from_millis(200);
/// Number of secrets that are written in turn through one node, because concurrent writes to one secret conflict.
const SECRETS: u64 = 32;

/// The results of all test writes.
pub(super) struct Writes {
    limit: Limit,
    /// Number of writes in the limit's window.
    usual: u128,
    state: Mutex<State>,
}

struct State {
    /// Time and success of the recent ones.
    recent: VecDeque<(Instant, bool)>,
    all: u64,
    failed: u64,
    last_success: Instant,
    longest_outage: Duration,
    /// Clients do not use these nodes.
    sealed: BTreeSet<u64>,
}

impl Writes {
    /// No writes yet. They will go through this number of nodes.
    pub(super) fn new(limit: Limit, nodes: usize) -> Self {
        let state = State {
            recent: VecDeque::new(),
            all: 0,
            failed: 0,
            last_success: Instant::now(),
            longest_outage: Duration::ZERO,
            sealed: BTreeSet::new(),
        };
        Self {
            limit,
            usual: nodes as u128 * limit.window.0.as_millis() / PERIOD.as_millis(),
            state: Mutex::new(state),
        }
    }

    /// Writes secrets through one node until this is dropped.
    pub(super) async fn send(self: Arc<Self>, client: Client, node: u64) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut pending = JoinSet::new();
        for number in 0_u64.. {
            ticks.tick().await;
            while pending.try_join_next().is_some() {}
            if self.state.lock().sealed.contains(&node) {
                continue;
            }
            let (writes, client) = (Arc::clone(&self), client.clone());
            pending.spawn(async move {
                let body = json!({ "data": { "number": number } });
                let path = format!("canary/data/node-{node}-{}", number % SECRETS);
                let done = client.write(&path, body).await;
                writes.add(Instant::now(), done.is_ok());
            });
        }
    }

    /// No writes are sent to sealed nodes.
    pub(super) fn set_sealed(&self, nodes: BTreeSet<u64>) {
        self.state.lock().sealed = nodes;
    }

    fn add(&self, now: Instant, success: bool) {
        let mut state = self.state.lock();
        state.recent.push_back((now, success));
        state.all += 1;
        if success {
            let outage = now.saturating_duration_since(state.last_success);
            state.longest_outage = state.longest_outage.max(outage);
            state.last_success = now;
        } else {
            state.failed += 1;
        }
        while let Some((at, _)) = state.recent.front()
            && now.saturating_duration_since(*at) > self.limit.window.0
        {
            state.recent.pop_front();
        }
    }

    /// The share of the recent writes that failed, in percent, if it is over the limit. Soon after the beginning there are
    /// few, so they are compared with the usual number.
    pub(super) fn too_many_failed(&self) -> Option<u32> {
        let state = self.state.lock();
        if state.last_success.elapsed() > self.limit.window.0 {
            return Some(100);
        }
        let failed = state.recent.iter().filter(|(_, success)| !success).count();
        let all = self.usual.max(state.recent.len() as u128).max(1);
        let percent = u32::try_from(failed as u128 * 100 / all).unwrap_or(100);
        (f64::from(percent) > self.limit.failed * 100.0).then_some(percent)
    }

    /// Number of writes, and how many failed.
    pub(super) fn counts(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.all, state.failed)
    }

    /// The longest time between two successes, or since the last one.
    pub(super) fn longest_outage(&self) -> Duration {
        let state = self.state.lock();
        state.longest_outage.max(state.last_success.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::human_duration::HumanDuration;

    #[test]
    fn only_recent_writes_count() {
        let limit = Limit {
            failed: 0.4,
            window: HumanDuration::millis(10_000),
        };
        // One node, so 50 writes in ten seconds.
        let writes = Writes::new(limit, 1);
        let start = Instant::now();
        writes.add(start, true);
        for _ in 0..20 {
            writes.add(start, false);
        }
        assert_eq!(writes.too_many_failed(), None);
        writes.add(start, false);
        assert_eq!(writes.too_many_failed(), Some(42));
        writes.add(start + Duration::from_secs(11), true);
        assert_eq!(writes.too_many_failed(), None);
        assert_eq!(writes.counts(), (23, 21));
        assert_eq!(writes.longest_outage(), Duration::from_secs(11));
    }
}
