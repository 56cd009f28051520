//! The interface between the store and a disk: files, the log table, the state table, and the task that runs the
//! log's committer.
//!
//! All decisions (write order, sync order, recovery) are made above these traits, so the same code runs on every
//! disk. `local` uses RocksDB and the operating system's files; `memory` is the simulated disk.

use crate::fault::Faults;
use crate::log::Committer;
use crate::open::OpenError;
use holdfast_machine::{DiskSpace, StorageFault};
use holdfast_types::StoreId;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Holds a lock on a directory until dropped.
pub(crate) type Lock = Box<dyn Send + Sync>;

/// Fills a batch.
pub(crate) type Fill<'a> = &'a mut dyn FnMut(&mut dyn Edits);

/// Called with each row; returning false ends the walk.
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<bool, StorageFault>;

/// A disk that can hold a data directory.
pub(crate) trait Disk: Send + Sync {
    fn lock(&self, path: &Path) -> Result<Lock, OpenError>;
    /// Creates a private directory. If it exists: makes an empty one of this user private, and checks any other.
    fn make_or_check_dir(&self, dir: &Path) -> Result<(), OpenError>;
    /// Checks owner and mode of a file or directory, if it exists.
    fn check_private(&self, path: &Path) -> Result<(), OpenError>;
    /// A new random identity for a data directory.
    fn new_store_id(&self) -> Result<StoreId, OpenError>;

    /// Creates a private directory; its parent must exist.
    fn make_dir(&self, dir: &Path) -> io::Result<()>;
    /// Makes the entries of a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    fn file(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Creates a hard link.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    fn remove_tree(&self, dir: &Path) -> io::Result<()>;
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Space of the file system that contains `dir`; `None` if it is not known.
    fn space(&self, dir: &Path) -> Option<DiskSpace>;
    /// The entries of a directory, sorted by name.
    fn list(&self, dir: &Path) -> io::Result<Vec<Listed>>;

    /// Opens the log read-only. Creates it if it does not exist.
    fn open_log_read_only(&self, dir: &Path) -> Result<Arc<dyn LogTable>, StorageFault>;
    /// Opens the log for writing.
    fn open_log(&self, dir: &Path, faults: &Arc<Faults>)
    -> Result<Arc<dyn LogTable>, StorageFault>;
    fn open_state(&self, dir: &Path, mode: StateMode) -> Result<Arc<dyn StateTable>, StorageFault>;

    /// Makes the next reads of the tables go to their files.
    fn evict_blocks(&self) {}

    /// Whether a caller may block until the committer makes room in its queue.
    fn can_block(&self) -> bool;
    /// Runs a committer until its queue is closed and empty.
    fn run_committer(&self, committer: Committer) -> io::Result<Box<dyn CommitterHandle>>;
}

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// Creates or empties the file; only its owner can access it.
    Create,
}

/// How a state table is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateMode {
    /// Changes no file, and uses no block that another table has cached.
    Inspect,
    /// Creates the table if it does not exist.
    Create,
    Write,
    /// For a table with known damage. It is never compacted, because a failed compaction stops all writes.
    Salvage,
}

/// An entry of a directory.
pub(crate) struct Listed {
    pub(crate) name: String,
    /// Length in bytes; 0 for a directory.
    pub(crate) len: u64,
}

/// An open file.
pub(crate) trait DiskFile: Send + Sync {
    fn read_exact_at(&self, buffer: &mut [u8], at: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;
    fn set_len(&self, len: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    /// Makes content and length durable.
    fn sync(&self) -> io::Result<()>;
}

/// The changes of one atomic write.
pub(crate) trait Edits {
    fn put(&mut self, key: &[u8], value: &[u8]);
    fn delete(&mut self, key: &[u8]);
    /// Removes `from..to`.
    fn delete_range(&mut self, from: &[u8], to: &[u8]);
}

/// The log's rows. After a crash, it has all synced batches, and any of the later ones.
pub(crate) trait LogTable: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault>;
    /// Walks `from..to` in order.
    fn walk(&self, from: &[u8], to: &[u8], visit: Visitor<'_>) -> Result<(), StorageFault>;
    /// First and last key of `from..to`.
    fn ends(&self, from: &[u8], to: &[u8]) -> Result<Option<[Vec<u8>; 2]>, StorageFault>;
    fn write(&self, fill: Fill<'_>, sync: bool) -> Result<(), StorageFault>;
    /// Makes all earlier writes durable.
    fn sync(&self) -> Result<(), StorageFault>;
    /// About how many bytes `from..to` takes on the disk. What is still in memory does not count.
    fn disk_bytes(&self, from: &[u8], to: &[u8]) -> u64;
    /// Called after `from..to` was deleted; may free its space in the background.
    fn reclaim(&self, from: &[u8], to: &[u8]);
    /// Rewrites the files that contain deleted rows of `from..to`, including the write-ahead log.
    fn erase(&self, from: &[u8], to: &[u8]) -> Result<(), StorageFault>;
}

/// The state's rows. It has no write-ahead log: after a crash it ends at a batch boundary, at or after the last
/// flush.
pub(crate) trait StateTable: Send + Sync {
    /// The newest version of a row.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault>;
    fn write(&self, fill: Fill<'_>) -> Result<(), StorageFault>;
    /// An immutable snapshot of the rows.
    fn pin(self: Arc<Self>) -> Box<dyn Rows>;
    fn flush(&self) -> Result<(), StorageFault>;
    /// Flushes, then rewrites the files with keys that begin with `prefix`. Deleted and replaced rows are left out,
    /// unless a pinned snapshot has them.
    fn erase(&self, prefix: &[u8]) -> Result<(), StorageFault>;
    /// See [`crate::StateStore::reclaim`].
    fn reclaim(&self, space: DiskSpace) -> Result<bool, StorageFault>;
    /// Flushes, then writes a directory of files from which the table can be opened again.
    fn checkpoint(&self, dir: &Path) -> Result<(), StorageFault>;
    /// How many bytes it takes on the disk. What is still in memory does not count.
    fn disk_bytes(&self) -> u64;
    /// The longest recent wait of a reader of [`Rows`] for the disk.
    fn read_delay(&self) -> Duration {
        Duration::ZERO
    }
}

/// An immutable snapshot of rows.
pub(crate) trait Rows: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault>;
    /// Walks the rows whose keys begin with `prefix`, starting at `from`. Returns an error if a row cannot be read.
    fn walk(&self, prefix: &[u8], from: &[u8], visit: Visitor<'_>) -> Result<(), StorageFault>;
}

/// Runs a committer.
pub(crate) trait CommitterHandle: Send {
    /// Called after the queue was closed. Returns once all its operations are written and answered.
    fn close(&mut self);
}
