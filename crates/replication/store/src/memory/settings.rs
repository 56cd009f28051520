//! Latency and faults of a simulated disk. They can be changed at any time and stay in effect after crashes.

use super::{Latency, Tap};
use std::io;

/// A disk operation of the log that takes time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Writes a batch without a sync.
    Write {
        /// Number of operations in it.
        ops: usize,
    },
    /// Writes and syncs a batch.
    Sync {
        /// Number of operations in it.
        ops: usize,
    },
}

/// Syncs that return success without syncing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IgnoredSyncs {
    /// Syncs of the log table.
    pub log: bool,
    /// Syncs of the log's journal.
    pub journal: bool,
}

#[derive(Default)]
pub(super) struct Settings {
    pub(super) latency: Option<Latency>,
    pub(super) ignored_syncs: IgnoredSyncs,
    pub(super) fail_in: Option<u64>,
    pub(super) fail_read_in: Option<u64>,
    pub(super) full: bool,
    pub(super) tap: Option<Tap>,
}

impl Settings {
    /// Called before a write of these byte strings.
    pub(super) fn on_write<'a>(
        &mut self,
        pieces: impl IntoIterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        if let Some(tap) = &self.tap {
            pieces.into_iter().for_each(|piece| tap(piece));
        }
        if self.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        count_down(&mut self.fail_in)
    }

    pub(super) fn on_read(&mut self) -> io::Result<()> {
        count_down(&mut self.fail_read_in)
    }
}

/// Fails once, when no operations are left to pass.
fn count_down(left: &mut Option<u64>) -> io::Result<()> {
    let is_due = *left == Some(0);
    *left = left.and_then(|left| left.checked_sub(1));
    if is_due {
        return Err(io::Error::other("simulated input/output error"));
    }
    Ok(())
}
