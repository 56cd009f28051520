//! The Raft log, the vote and the committed log id.

mod committer;
mod edits;
pub(crate) mod keys;
mod progress;
mod queue;
mod recover;
mod store;
mod tail;

pub use progress::Batches;
pub use store::LogStore;

pub(crate) use committer::Committer;
#[cfg(feature = "testing")]
pub(crate) use committer::Written;
#[cfg(feature = "testing")]
pub(crate) use edits::replay;
pub(crate) use queue::{Op, Queue};
pub(crate) use recover::recover;

use bytes::Bytes;
use holdfast_machine::StorageFault;

/// Called when an operation is durable or has failed. It runs on the committer's thread (in a simulation: in its
/// task) and must return quickly.
pub type DurableCallback = Box<dyn FnOnce(Result<(), StorageFault>) + Send>;

/// The end of the purged part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Purged {
    /// Index of the last purged entry.
    pub index: u64,
    /// The caller's log id of that entry.
    pub log_id: Bytes,
}

/// The bounds of the log.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct LogBounds {
    /// The purged part, if any.
    pub purged: Option<Purged>,
    /// Index of the last entry; `None` if there is none after the purged part.
    pub last: Option<u64>,
}
