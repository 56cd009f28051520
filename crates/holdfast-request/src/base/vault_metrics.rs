//! What a node measures only for the metrics with Vault's names. `telemetry` exports them.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of recent observations from which the quantiles of a `vault_*` summary are computed.
const SAMPLES_MAX: usize = 1_024;
/// Older observations do not count for quantiles, as in Vault.
const WINDOW: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct VaultMetrics {
    pub(crate) requests: Mutex<Summary>,
    pub(crate) logins: Mutex<Summary>,
    pub(crate) audit_requests: Mutex<Summary>,
    pub(crate) audit_responses: Mutex<Summary>,
    pub(crate) leadership_lost: Mutex<Summary>,
}

/// The durations of one kind of work.
#[derive(Clone, Default)]
pub(crate) struct Summary {
    pub(crate) count: u64,
    pub(crate) failures: u64,
    pub(crate) sum: Duration,
    recent: VecDeque<(Instant, Duration)>,
}

impl Summary {
    pub(crate) fn observe(&mut self, took: Duration, has_failed: bool) {
        self.count += 1;
        self.failures += u64::from(has_failed);
        self.sum += took;
        self.recent.truncate(SAMPLES_MAX - 1);
        self.recent.push_front((Instant::now(), took));
    }

    pub(crate) fn percentile(&self, percent: usize) -> Option<Duration> {
        let recent = self.recent.iter().filter(|(at, _)| at.elapsed() < WINDOW);
        let mut times: Vec<Duration> = recent.map(|(_, took)| *took).collect();
        times.sort_unstable();
        times.get(times.len() * percent / 100).copied()
    }
}
