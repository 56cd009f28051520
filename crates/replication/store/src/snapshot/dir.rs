//! The directory `snapshots/`. `ready-<n>` are complete snapshots of this process. `incoming-<hash of the header>`
//! are partial ones, which are kept across restarts.
//!
//! Invariant: each ready directory belongs to one handle and is removed with the handle's last clone.

use super::header::{SnapshotCursor, SnapshotFile, SnapshotHeader};
use super::reader::SnapshotReader;
use super::writer::{ReceiveError, SnapshotWriter};
use crate::disk::{Disk, Listed};
use crate::fault::failed;
use crate::files;
use crate::state::{Applied, VerifyError, verify_files};
use bytes::Bytes;
use holdfast_machine::StorageFault;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const READY: &str = "ready-";
const INCOMING: &str = "incoming-";

pub(crate) struct SnapshotDir {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    next: AtomicU64,
    current: Mutex<Option<SnapshotHandle>>,
    /// Names of the incoming directories that have a writer.
    receiving: Mutex<BTreeSet<String>>,
}

/// A snapshot on disk. Clones share it; its files are removed when the last clone is dropped.
#[derive(Clone)]
pub struct SnapshotHandle {
    ready: Arc<Ready>,
}

struct Ready {
    disk: Arc<dyn Disk>,
    header: SnapshotHeader,
    dir: PathBuf,
}

impl Drop for Ready {
    fn drop(&mut self) {
        if let Err(error) = files::remove_tree(&*self.disk, &self.dir) {
            tracing::warn!(%error, "cannot remove a snapshot, will retry at next start");
        }
    }
}

impl SnapshotHandle {
    /// Describes the snapshot.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.ready.header
    }

    /// The caller's log id of the last entry in it.
    #[must_use]
    pub fn log_id(&self) -> Option<Bytes> {
        let log_id = self.ready.header.log_id.as_ref();
        log_id.map(|log_id| Bytes::copy_from_slice(log_id))
    }

    /// Whether both refer to the same files.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.ready, &other.ready)
    }

    /// Reads all rows from the files, and compares them with the header. The hashes of a transfer show only that the
    /// receiver has what the sender read. Blocks on the disk.
    ///
    /// # Errors
    /// If the snapshot is damaged or cannot be read. That is no fault of the store.
    pub fn verify(&self) -> Result<(), VerifyError> {
        verify_files(&self.ready.disk, self.dir(), Some(self.header()))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.ready.dir
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.ready.disk
    }

    /// Reads the snapshot in chunks, starting at `from`.
    ///
    /// # Errors
    /// If the cursor is outside the snapshot or the disk fails.
    pub fn read_from(&self, from: SnapshotCursor) -> Result<SnapshotReader, StorageFault> {
        SnapshotReader::open(self.clone(), from)
    }
}

impl SnapshotDir {
    pub(crate) fn new(disk: &Arc<dyn Disk>, dir: &Path) -> Self {
        Self {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            next: AtomicU64::new(1),
            current: Mutex::new(None),
            receiving: Mutex::new(BTreeSet::new()),
        }
    }

    /// Removes what an earlier process has left, except partial snapshots. Must precede the first snapshot.
    pub(crate) fn remove_complete(&self) -> io::Result<()> {
        for entry in self.disk.list(&self.dir)? {
            if !entry.name.starts_with(INCOMING) {
                files::remove_tree(&*self.disk, &self.dir.join(entry.name))?;
            }
        }
        Ok(())
    }

    /// The path of the next complete snapshot. It does not exist yet.
    pub(crate) fn next_dir(&self) -> PathBuf {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.dir.join(format!("{READY}{number}"))
    }

    /// Adds a checkpoint that was just built.
    pub(crate) fn keep_built(
        &self,
        dir: PathBuf,
        applied: &Applied,
        summary: [u8; 32],
    ) -> Result<SnapshotHandle, StorageFault> {
        let files = self.list(&dir).map_err(|error| failed("listing a snapshot", &error))?;
        let header = SnapshotHeader {
            index: applied.position.index,
            log_id: applied.log_id.as_ref().map(|id| id.to_vec()),
            membership: applied.membership.as_ref().map(|bytes| bytes.to_vec()),
            summary,
            files,
        };
        Ok(self.keep(self.handle(header, dir)))
    }

    /// Makes a snapshot the current one.
    pub(crate) fn keep(&self, snapshot: SnapshotHandle) -> SnapshotHandle {
        let before = self.current.lock().replace(snapshot.clone());
        drop(before); // without the lock, because this may remove files
        snapshot
    }

    pub(crate) fn current(&self) -> Option<SnapshotHandle> {
        self.current.lock().clone()
    }

    /// Starts or resumes receiving a snapshot. Removes partial snapshots that are no longer being received.
    pub(crate) fn receive(
        snapshots: &Arc<Self>,
        header: SnapshotHeader,
    ) -> Result<SnapshotWriter, ReceiveError> {
        if !header.is_well_formed() {
            return Err(ReceiveError::Header);
        }
        let encoded = postcard::to_vec(&header).map_err(|_| ReceiveError::Header)?;
        let name = format!("{INCOMING}{}", blake3::hash(&encoded).to_hex());
        let mut receiving = snapshots.receiving.lock();
        if !receiving.insert(name.clone()) {
            return Err(ReceiveError::Busy);
        }
        let dir = snapshots.dir.join(&name);
        let prepared = snapshots.remove_abandoned(&receiving).and_then(|()| {
            if snapshots.disk.exists(&dir)? {
                Ok(())
            } else {
                files::make_private_dir(&*snapshots.disk, &dir)
            }
        });
        drop(receiving);
        let lock = IncomingLock { snapshots: Arc::clone(snapshots), name };
        prepared.map_err(|error| failed("preparing to receive a snapshot", &error))?;
        SnapshotWriter::resume(lock, dir, header)
    }

    /// Removes the partial snapshots that are not being received.
    pub(crate) fn remove_partial(&self) -> io::Result<()> {
        self.remove_abandoned(&self.receiving.lock())
    }

    fn remove_abandoned(&self, receiving: &BTreeSet<String>) -> io::Result<()> {
        for entry in self.disk.list(&self.dir)? {
            if entry.name.starts_with(INCOMING) && !receiving.contains(&entry.name) {
                files::remove_tree(&*self.disk, &self.dir.join(entry.name))?;
            }
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<SnapshotFile>> {
        let listed = self.disk.list(dir)?;
        let file = |entry: Listed| SnapshotFile { name: entry.name, len: entry.len };
        Ok(listed.into_iter().map(file).collect())
    }

    fn handle(&self, header: SnapshotHeader, dir: PathBuf) -> SnapshotHandle {
        SnapshotHandle { ready: Arc::new(Ready { disk: Arc::clone(&self.disk), header, dir }) }
    }
}

/// Exclusive access to one incoming directory.
pub(crate) struct IncomingLock {
    snapshots: Arc<SnapshotDir>,
    name: String,
}

impl IncomingLock {
    /// Renames the finished incoming directory to a ready one.
    pub(crate) fn finish(
        &self,
        dir: &Path,
        header: SnapshotHeader,
    ) -> Result<SnapshotHandle, StorageFault> {
        let ready = self.snapshots.next_dir();
        let disk = self.disk();
        files::sync_dir(disk, dir)
            .and_then(|()| {
                crate::failpoint::step("rename a received snapshot");
                disk.rename(dir, &ready)
            })
            .and_then(|()| files::sync_dir(disk, &self.snapshots.dir))
            .map_err(|error| failed("finishing a snapshot", &error))?;
        Ok(self.snapshots.handle(header, ready))
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.snapshots.disk
    }
}

impl Drop for IncomingLock {
    fn drop(&mut self) {
        self.snapshots.receiving.lock().remove(&self.name);
    }
}
