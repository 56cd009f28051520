//! Batch numbers of the log. Peers remember them to detect a disk that was restored from an older image.

use std::sync::atomic::{AtomicU64, Ordering};

/// Batch numbers of the log. They only increase within one data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batches {
    /// The last batch when the directory was opened.
    pub found: u64,
    /// The last durable batch. If a later start finds a smaller number, the disk has lost data.
    pub durable: u64,
}

/// Updated by the committer, read by any thread.
pub(crate) struct Progress {
    found: u64,
    durable: AtomicU64,
}

impl Progress {
    pub(crate) const fn new(batches: Batches) -> Self {
        Self { found: batches.found, durable: AtomicU64::new(batches.durable) }
    }

    /// Called when the batch is durable.
    pub(crate) fn set_durable(&self, batch: u64) {
        self.durable.fetch_max(batch, Ordering::Release);
    }

    pub(crate) fn batches(&self) -> Batches {
        Batches { found: self.found, durable: self.durable.load(Ordering::Acquire) }
    }
}
