//! Adapts the number of request slots to the processors.
//!
//! Far nodes need many slots, because their requests mostly wait. On saturated processors, these slots only move the queue
//! into the scheduler, where it delays health checks and refusals too. Clients then open more connections, whose handshakes
//! add to the load.

use std::time::Duration;
use tokio::time::Instant;

/// Interval at which the number of slots changes.
const INTERVAL: Duration = Duration::from_millis(50);
/// Number of tasks in the scheduler's shared queue above which the processors count as saturated.
const BACKLOG_MAX: usize = 64;
/// Minimum number of request slots per processor. It keeps them busy, and batches large.
const SLOTS_PER_WORKER_MIN: usize = 64;
/// Number of intervals in which the slots can grow from none to all.
const GROWTH_STEPS: usize = 64;

/// Additive increase and multiplicative decrease of the request slots.
pub(crate) struct SlotThrottle {
    pub(crate) slots: usize,
    configured: usize,
    changed_at: Instant,
}

impl SlotThrottle {
    pub(crate) fn new(configured: usize) -> Self {
        Self { slots: configured, configured, changed_at: Instant::now() }
    }

    /// Adapts the slots if that is due, and returns whether it was. `scheduler` gives the backlog and the number of workers.
    pub(crate) fn adapt(
        &mut self,
        now: Instant,
        scheduler: impl FnOnce() -> (usize, usize),
    ) -> bool {
        let elapsed = now.saturating_duration_since(self.changed_at);
        if elapsed < INTERVAL {
            return false;
        }
        let (backlog, workers) = scheduler();
        let steps =
            usize::try_from(elapsed.as_millis() / INTERVAL.as_millis()).unwrap_or(GROWTH_STEPS);
        let wanted = if backlog > BACKLOG_MAX {
            (self.slots * 3 / 4).max(workers * SLOTS_PER_WORKER_MIN)
        } else {
            self.slots + steps.min(GROWTH_STEPS) * self.configured.div_ceil(GROWTH_STEPS)
        };
        (self.slots, self.changed_at) = (wanted.min(self.configured), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_shrink_while_tasks_pile_up_and_return_afterwards() {
        for (configured, least) in [(1024, 128), (4, 4)] {
            let mut throttle = SlotThrottle::new(configured);
            let began = Instant::now();
            for step in 1..=10 {
                assert!(throttle.adapt(began + INTERVAL * step, || (500, 2)));
                assert!(!throttle.adapt(began + INTERVAL * step, || (0, 2)));
            }
            assert_eq!(throttle.slots, least);
            throttle.adapt(began + Duration::from_secs(5), || (0, 2));
            assert_eq!(throttle.slots, configured);
        }
    }
}
