//! Counts the test writes that fail, for the limit of a plan.

use crate::plan::Limit;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The results of all test writes.
pub(crate) struct Writes {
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
}

impl Writes {
    /// No writes yet. About this many will come each second.
    pub(crate) fn new(limit: Limit, per_second: u32) -> Self {
        let state = State {
            recent: VecDeque::new(),
            all: 0,
            failed: 0,
            last_success: Instant::now(),
            longest_outage: Duration::ZERO,
        };
        Self {
            limit,
            usual: u128::from(per_second) * limit.window.0.as_millis() / 1_000,
            state: Mutex::new(state),
        }
    }

    pub(crate) fn add(&self, now: Instant, success: bool) {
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
    pub(crate) fn too_many_failed(&self) -> Option<u32> {
        let state = self.state.lock();
        let is_failing = state.recent.back().is_some_and(|(_, success)| !success);
        if is_failing && state.last_success.elapsed() > self.limit.window.0 {
            return Some(100);
        }
        let failed = state.recent.iter().filter(|(_, success)| !success).count();
        let all = self.usual.max(state.recent.len() as u128).max(1);
        let percent = u32::try_from(failed as u128 * 100 / all).unwrap_or(100);
        (f64::from(percent) > self.limit.failed * 100.0).then_some(percent)
    }

    /// Number of writes, and how many failed.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.all, state.failed)
    }

    /// The longest time between two successes, or since the last one.
    pub(crate) fn longest_outage(&self) -> Duration {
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
        let limit = Limit { failed: 0.4, window: HumanDuration::millis(10_000) };
        let writes = Writes::new(limit, 5);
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
