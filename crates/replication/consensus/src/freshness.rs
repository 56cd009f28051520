//! An upper bound for the age of this node's state, based only on this process's monotonic clock.
//!
//! This node asks the leader for its committed index and for the time since a quorum last acknowledged it. If the
//! question was sent at `t` and that time is `age`, every write acknowledged before `t - age` is at or below the
//! committed index. Once this node has applied that index, its state is known to have been current at `t - age`.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of unapplied leader indexes kept to bound staleness; the oldest is dropped.
const PENDING_MAX: usize = 64;

/// What is known about the age of the state.
pub(crate) struct Freshness {
    started_at: Instant,
    state: Mutex<State>,
}

impl Default for Freshness {
    fn default() -> Self {
        Self { started_at: Instant::now(), state: Mutex::default() }
    }
}

#[derive(Default)]
struct State {
    /// The latest instant at which the state is known to have been current.
    current_at: Option<Instant>,
    /// Indexes that are not applied yet, each with the instant for which it was complete.
    pending: VecDeque<(u64, Instant)>,
    /// The latest instant at which a quorum acknowledged a leader, as far as this node knows.
    leader_at: Option<Instant>,
}

impl Freshness {
    /// Records that every write acknowledged before `as_of` is at or below `index`.
    pub(crate) fn record(&self, index: u64, as_of: Instant) {
        let mut state = self.state.lock();
        state.leader_at = state.leader_at.max(Some(as_of));
        if state.pending.len() == PENDING_MAX {
            state.pending.pop_front();
        }
        state.pending.push_back((index, as_of));
    }

    /// Time since a quorum last acknowledged a leader, or since this process started.
    pub(crate) fn since_leader(&self) -> Duration {
        let leader_at = self.state.lock().leader_at;
        leader_at.unwrap_or(self.started_at).elapsed()
    }

    /// Age of the state if `applied` is applied; `None` if it was never known to be current.
    pub(crate) fn age(&self, applied: u64, now: Instant) -> Option<Duration> {
        let mut state = self.state.lock();
        let State { current_at, pending, .. } = &mut *state;
        pending.retain(|(index, as_of)| {
            let reached = *index <= applied;
            if reached {
                *current_at = (*current_at).max(Some(*as_of));
            }
            !reached
        });
        current_at.map(|at| now.saturating_duration_since(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_counts_applied_indexes_only() {
        let freshness = Freshness::default();
        let start = Instant::now();
        let later = start + Duration::from_secs(10);
        assert_eq!(freshness.age(100, later), None);
        freshness.record(5, start);
        freshness.record(9, start + Duration::from_secs(4));
        assert_eq!(freshness.age(4, later), None);
        assert_eq!(freshness.age(5, later), Some(Duration::from_secs(10)));
        assert_eq!(freshness.age(9, later), Some(Duration::from_secs(6)));
        freshness.record(9, start + Duration::from_secs(2));
        assert_eq!(
            freshness.age(9, later),
            Some(Duration::from_secs(6)),
            "an older answer does not raise the age"
        );
    }
}
