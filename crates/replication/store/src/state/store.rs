//! The state's public interface: one writer, many readers.
//!
//! After each applied batch one snapshot of the rows is published together with its position. All views until the
//! next batch share it, so creating a view costs a read lock and no disk access, and rows always match the position.

use super::apply::{Applied, Applier, ApplyEntry};
use super::generation::Pinned;
use super::view::StateView;
use crate::delays::Delays;
use crate::disk::{Disk, StateMode};
use crate::fault::{Faults, failed};
use crate::files;
use crate::open::RETIRED_FILE;
use crate::snapshot::{ReceiveError, SnapshotDir, SnapshotHandle, SnapshotHeader, SnapshotWriter};
use holdfast_machine::{CheckpointMark, Digest, DiskSpace, Outcome, StorageFault};
use parking_lot::{Mutex, RwLock};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The state database.
pub struct StateStore {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) root: PathBuf,
    pub(super) faults: Arc<Faults>,
    pub(super) applier: Mutex<Applier>,
    pub(super) published: RwLock<StateView>,
    /// Those of the published view. The applier's lock can be held while the disk is slow.
    checkpoints: Mutex<Vec<CheckpointMark>>,
    pub(super) snapshots: Arc<SnapshotDir>,
    applies: Delays,
}

impl StateStore {
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        root: &Path,
        faults: &Arc<Faults>,
        applier: Applier,
        snapshots: SnapshotDir,
    ) -> Self {
        let published = view_of(&applier, faults);
        Self {
            disk: Arc::clone(disk),
            root: root.to_owned(),
            faults: Arc::clone(faults),
            checkpoints: Mutex::new(applier.machine.checkpoints().to_vec()),
            applier: Mutex::new(applier),
            published: RwLock::new(published),
            snapshots: Arc::new(snapshots),
            applies: Delays::default(),
        }
    }

    /// Applies consecutive entries in one batch. Returns one outcome per entry, `None` for entries without a command.
    /// Blocks on the disk; call it from one thread at a time. The result is readable when it returns, but durable
    /// only after a flush; until then it is replayed from the log.
    ///
    /// # Errors
    /// If the disk fails, a row is corrupt or entries are not consecutive. The store then refuses all writes.
    pub fn apply(&self, entries: Vec<ApplyEntry>) -> Result<Vec<Option<Outcome>>, StorageFault> {
        let _wait = self.applies.begin();
        let mut applier = self.applier.lock();
        self.faults.check()?;
        let outcomes = applier.apply(entries).map_err(|fault| self.faults.raise(fault))?;
        self.publish(&applier);
        Ok(outcomes)
    }

    pub(super) fn publish(&self, applier: &Applier) {
        let view = view_of(applier, &self.faults);
        let marks = applier.machine.checkpoints();
        marks.clone_into(&mut self.checkpoints.lock());
        let before = std::mem::replace(&mut *self.published.write(), view);
        drop(before); // without the lock: dropping the last view of an old generation removes its directory
    }

    /// The applied position.
    #[must_use]
    pub fn applied(&self) -> Applied {
        (*self.published.read().applied).clone()
    }

    /// A view of the last applied batch.
    #[must_use]
    pub fn view(&self) -> StateView {
        self.published.read().clone()
    }

    /// About how many bytes the rows take on the disk.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.view().pinned.generation.table.disk_bytes()
    }

    /// See [`holdfast_machine::DiskTimes::state`]. Does not block.
    #[must_use]
    pub fn delay(&self) -> Duration {
        let reads = self.published.read().pinned.generation.table.read_delay();
        reads.max(self.applies.longest())
    }

    /// The digest of all rows. Waits while a batch is being applied.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.applier.lock().machine.digest().clone()
    }

    /// The latest checkpoints, oldest first, for comparison with other nodes.
    #[must_use]
    pub fn checkpoints(&self) -> Vec<CheckpointMark> {
        self.checkpoints.lock().clone()
    }

    /// Removes deleted and replaced rows whose keys begin with one of the prefixes from the state's files, and removes
    /// partial snapshots that are not being received. Rows remain that an open view has, and in the current snapshot
    /// until the next one. Blocks on the disk, but does not delay `apply`.
    pub fn erase_deleted(&self, prefixes: &[Vec<u8>]) -> Result<(), StorageFault> {
        self.faults.check()?;
        let generation = Arc::clone(&self.applier.lock().generation);
        if generation.mode == StateMode::Salvage {
            return Err(StorageFault("a damaged state cannot be compacted".to_owned()));
        }
        for prefix in prefixes {
            generation.table.erase(prefix).map_err(|fault| self.faults.raise(fault))?;
        }
        self.snapshots
            .remove_partial()
            .map_err(|error| failed("removing a partial snapshot", &error))
    }

    /// Returns the space of deleted rows to the disk. RocksDB itself does that only when enough new rows are written.
    ///
    /// - If a quarter of the entries are tombstones and `space` has room for a copy, all files are rewritten, and the
    ///   result is true. The current snapshot keeps the old files until the next one.
    /// - If `space` is low and a quarter of a flushed file are tombstones, flushed files are compacted at once, until
    ///   the next call.
    /// - If `space` is exhausted, nothing is written.
    ///
    /// Blocks on the disk, but does not delay `apply`.
    pub fn reclaim(&self, space: DiskSpace) -> Result<bool, StorageFault> {
        self.faults.check()?;
        let generation = Arc::clone(&self.applier.lock().generation);
        if generation.mode == StateMode::Salvage {
            return Ok(false);
        }
        generation.table.reclaim(space).map_err(|fault| self.faults.raise(fault))
    }

    /// Builds a snapshot at the applied position and makes it the current one. Blocks on the disk; `apply` waits
    /// during the last part. The state is flushed, so it is durable up to the snapshot's position.
    pub fn build_snapshot(&self) -> Result<SnapshotHandle, StorageFault> {
        self.faults.check()?;
        let generation = Arc::clone(&self.applier.lock().generation);
        // Flush most data without the lock. The checkpoint then flushes only what was applied meanwhile.
        generation.table.flush().map_err(|fault| self.faults.raise(fault))?;
        drop(generation);
        let dir = self.snapshots.next_dir();
        let applier = self.applier.lock();
        let applied = applier.applied.clone();
        let summary = applier.machine.summary();
        crate::failpoint::step("make a checkpoint");
        applier.generation.table.checkpoint(&dir).map_err(|fault| self.faults.raise(fault))?;
        drop(applier);
        self.snapshots.keep_built(dir, &applied, summary)
    }

    /// The last snapshot that was built or installed since the start, if any.
    #[must_use]
    pub fn current_snapshot(&self) -> Option<SnapshotHandle> {
        self.snapshots.current()
    }

    /// Space of the disk with the data directory; `None` if it is not known. Blocks on the disk.
    #[must_use]
    pub fn disk_space(&self) -> Option<DiskSpace> {
        self.disk.space(&self.root)
    }

    /// Marks the data directory, so that it opens in quarantine from now on. `why` is for operators.
    pub fn retire(&self, why: &str) -> Result<(), StorageFault> {
        let file = self.root.with_file_name(RETIRED_FILE);
        files::replace_file(&*self.disk, &file, why.as_bytes())
            .map_err(|error| failed("retiring the data directory", &error))
    }

    /// Marks the data directory, so that each start reads all data until it finds no damage. Blocks on the disk.
    pub fn suspect(&self, why: &str) {
        self.faults.suspicion.record(&why);
    }

    /// Starts or resumes receiving a snapshot.
    ///
    /// # Errors
    /// If the header is malformed, the same snapshot is already being received, or the disk fails.
    pub fn receive(&self, header: SnapshotHeader) -> Result<SnapshotWriter, ReceiveError> {
        self.faults.check()?;
        SnapshotDir::receive(&self.snapshots, header)
    }
}

pub(crate) fn view_of(applier: &Applier, faults: &Arc<Faults>) -> StateView {
    StateView {
        pinned: Arc::new(Pinned::take(&applier.generation)),
        applied: Arc::new(applier.applied.clone()),
        faults: Arc::clone(faults),
        outcomes: applier.machine.outcomes().clone(),
    }
}
