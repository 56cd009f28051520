//! A simulated disk. The store's own code runs on it unchanged.
//!
//! It keeps written and synced data apart, so that a crash can lose the difference. It can also ignore syncs, fail,
//! run full, damage data and be restored from an older image. It uses no clock and no random numbers: the caller
//! provides a seed for each crash and a function for the latency of each operation.
//!
//! Each crash starts a new incarnation of the disk. Stores opened earlier are cut off: their writes have no effect
//! and their callbacks are never called.
//!
//! The committer is a task that the caller spawns. It waits on tokio's clock and never blocks. A full queue returns
//! an error instead of blocking, and `LogStore::close` writes all queued operations at once.

mod crash;
mod incarnation;
mod inspect;
mod log;
mod mount;
mod names;
mod settings;
mod state;
mod task;

pub use inspect::DurableLog;
pub use settings::{DiskOp, IgnoredSyncs};

use crate::open::{OpenError, Stores, open_on};
use crate::options::Options;
use bytes::Bytes;
use crash::{CrashKind, CrashSeed};
use holdfast_machine::BoxFuture;
use holdfast_types::StoreId;
use incarnation::Incarnation;
use mount::Mount;
use parking_lot::Mutex;
use settings::Settings;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Path of the data directory.
const ROOT: &str = "/data";

/// Called with each byte string that is written.
pub type Tap = Arc<dyn Fn(&[u8]) + Send + Sync>;

/// Returns the latency of an operation.
pub type Latency = Arc<dyn Fn(DiskOp) -> Duration + Send + Sync>;

/// A simulated disk with one data directory. Clones share it. It stays usable after the stores opened on it were
/// dropped.
#[derive(Clone)]
pub struct MemoryDisk {
    shared: Arc<Shared>,
}

struct Shared {
    store_id: StoreId,
    settings: Arc<Mutex<Settings>>,
    incarnation: Mutex<Arc<Incarnation>>,
}

/// A copy of the durable content of a disk.
#[derive(Clone)]
pub struct Image {
    incarnation: Arc<Incarnation>,
}

impl MemoryDisk {
    /// An empty disk. Its data directory will have this identity.
    #[must_use]
    pub fn new(store_id: StoreId) -> Self {
        let settings = Arc::<Mutex<Settings>>::default();
        Self {
            shared: Arc::new(Shared {
                store_id,
                incarnation: Mutex::new(Arc::new(Incarnation::new(Arc::clone(&settings)))),
                settings,
            }),
        }
    }

    /// Opens the data directory, or creates it. `spawn` receives the committer's task, which must run on a tokio
    /// runtime with time enabled. To simulate a killed process, call [`MemoryDisk::kill`] and then abort the task.
    ///
    /// # Errors
    /// Same as [`crate::open()`]. The directory is in use until the stores opened since the last crash are dropped.
    pub fn open(
        &self,
        options: &Options,
        spawn: impl Fn(BoxFuture<'static, ()>) + Send + Sync + 'static,
    ) -> Result<Stores, OpenError> {
        let incarnation = Arc::clone(&self.shared.incarnation.lock());
        let mount = Mount::new(incarnation, self.shared.store_id, options, Box::new(spawn));
        open_on(&mount.share(), Path::new(ROOT), options)
    }

    /// Simulates a power loss. Seed 0 loses all unsynced data; any other seed keeps a pseudorandom prefix of it. Open
    /// stores are cut off.
    pub fn crash(&self, seed: u64) {
        self.begin(CrashKind::Power, seed);
    }

    /// Simulates a killed process. Data given to the operating system survives; unflushed state is lost as in
    /// [`MemoryDisk::crash`]. Open stores are cut off.
    pub fn kill(&self, seed: u64) {
        self.begin(CrashKind::Process, seed);
    }

    fn begin(&self, kind: CrashKind, seed: u64) {
        let mut incarnation = self.shared.incarnation.lock();
        let next = incarnation.after_crash(kind, &mut CrashSeed::new(seed));
        incarnation.end();
        *incarnation = Arc::new(next);
    }

    /// The content that would remain after losing power now and losing all unsynced data.
    #[must_use]
    pub fn image(&self) -> Image {
        let incarnation = self.shared.incarnation.lock();
        let left = incarnation.after_crash(CrashKind::Power, &mut CrashSeed::new(0));
        Image { incarnation: Arc::new(left) }
    }

    /// Replaces the content of the disk by an image. Open stores are cut off.
    pub fn restore(&self, image: &Image) {
        let next = image.incarnation.after_crash(CrashKind::Power, &mut CrashSeed::new(0));
        let mut incarnation = self.shared.incarnation.lock();
        incarnation.end();
        *incarnation = Arc::new(next);
    }

    /// Sets the latency of operations; initially zero.
    pub fn set_latency(&self, latency: impl Fn(DiskOp) -> Duration + Send + Sync + 'static) {
        self.shared.settings.lock().latency = Some(Arc::new(latency));
    }

    /// Sets which syncs return success without syncing.
    pub fn ignore_syncs(&self, ignored_syncs: IgnoredSyncs) {
        self.shared.settings.lock().ignored_syncs = ignored_syncs;
    }

    /// Makes the `nth` write from now (0 is the next) fail with an I/O error. Its data may still be found after a
    /// crash.
    pub fn fail_write(&self, nth: u64) {
        self.shared.settings.lock().fail_in = Some(nth);
    }

    /// Cancels a failure set by [`MemoryDisk::fail_write`].
    pub fn fail_no_write(&self) {
        self.shared.settings.lock().fail_in = None;
    }

    /// Makes the `nth` read from now (0 is the next) fail with an I/O error, or none. Returns what was left of the last
    /// such count: `None` once its read has failed.
    pub fn fail_read(&self, nth: Option<u64>) -> Option<u64> {
        std::mem::replace(&mut self.shared.settings.lock().fail_read_in, nth)
    }

    /// Sets whether every write fails for lack of space.
    pub fn set_full(&self, full: bool) {
        self.shared.settings.lock().full = full;
    }

    /// Flips a bit of a stored log entry; false if it does not exist. An open store may still have the entry in
    /// memory.
    #[must_use]
    pub fn flip_log_entry(&self, index: u64) -> bool {
        self.shared.incarnation.lock().flip_log_entry(index)
    }

    /// Makes a row unreadable in the current state and in snapshots; false if it does not exist.
    #[must_use]
    pub fn damage_row(&self, key: &[u8]) -> bool {
        self.shared.incarnation.lock().damage_row(key)
    }

    /// Whether the current state has an unreadable row. Writing a row repairs it.
    #[must_use]
    pub fn has_damaged_row(&self) -> bool {
        self.shared.incarnation.lock().has_damaged_row()
    }

    /// Replaces a row of the current state without updating the digest.
    pub fn forge_row(&self, key: &[u8], stored: Option<&[u8]>) {
        self.shared.incarnation.lock().forge_row(key, stored);
    }

    /// Flips a bit in every copy of the marks in the log's journal; false if the file does not exist.
    #[must_use]
    pub fn flip_journal(&self) -> bool {
        self.shared.incarnation.lock().flip_journal()
    }

    /// The log as it would be found after losing all unsynced data.
    #[must_use]
    pub fn durable_log(&self) -> DurableLog {
        self.durable_log_within(0..u64::MAX)
    }

    /// Like [`MemoryDisk::durable_log`], with only the entries in this range of indexes.
    #[must_use]
    pub fn durable_log_within(&self, indexes: Range<u64>) -> DurableLog {
        let incarnation = self.shared.incarnation.lock();
        incarnation.durable_log(self.shared.store_id, indexes)
    }

    /// The stored rows of the current state, flushed or not.
    #[must_use]
    pub fn state_rows(&self) -> Vec<(Vec<u8>, Bytes)> {
        self.shared.incarnation.lock().state_rows()
    }

    /// Calls `see` with everything on the disk: files, keys and values, including older versions.
    pub fn visit_bytes(&self, mut see: impl FnMut(&[u8])) {
        self.shared.incarnation.lock().visit_bytes(&mut see);
    }

    /// Calls `tap` with each byte string as it is written. `tap` must not use the disk.
    pub fn set_tap(&self, tap: impl Fn(&[u8]) + Send + Sync + 'static) {
        self.shared.settings.lock().tap = Some(Arc::new(tap));
    }
}
