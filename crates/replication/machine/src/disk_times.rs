//! How long a node waits for its disk.

use std::time::Duration;

/// The delays of a node's disk. Each is that of the slowest operation that is in progress or has just finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskTimes {
    /// The delay of writing, syncing and reading the log.
    pub log: Duration,
    /// The delay of applying entries and reading rows.
    pub state: Duration,
    /// All syncs of the log since the process started.
    pub syncs: SyncTimes,
}

/// A histogram of sync times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// The number of syncs in each bucket of [`Self::BOUNDS`]; not cumulative.
    pub counts: [u64; Self::BOUNDS.len()],
    /// The time of all syncs together.
    pub sum: Duration,
}

impl SyncTimes {
    /// The upper bounds of the buckets, in seconds.
    pub const BOUNDS: [f64; 13] =
        [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, f64::INFINITY];

    /// Counts one sync.
    pub fn observe(&mut self, time: Duration) {
        self.counts[Self::BOUNDS.partition_point(|bound| *bound < time.as_secs_f64())] += 1;
        self.sum += time;
    }
}
