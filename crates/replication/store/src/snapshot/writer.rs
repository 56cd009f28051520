//! Receives a snapshot. Each file is written under a temporary name, compared with the sender's hash, synced, and
//! then renamed. So after a crash every file with its final name is complete, and a partial file can be resumed.

use super::dir::{IncomingLock, SnapshotHandle};
use super::header::{
    SNAPSHOT_CHUNK_BYTES_MAX, SnapshotChunk, SnapshotCursor, SnapshotFile, SnapshotHeader,
};
use crate::disk::{Access, Disk, DiskFile};
use crate::failpoint::step;
use crate::fault::failed;
use crate::files;
use crate::state::VerifyError;
use holdfast_machine::StorageFault;
use std::io;
use std::path::{Path, PathBuf};

/// Suffix of incomplete files.
pub(crate) const PART: &str = ".part";

/// Why a snapshot cannot be received.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiveError {
    /// The header has no files, too many, or an invalid file name.
    #[error("the snapshot's header is malformed")]
    Header,
    /// Another transfer is already receiving this snapshot.
    #[error("this snapshot is already being received")]
    Busy,
    /// The chunk is not at the current position, is too large, or is empty.
    #[error("the chunk is not the next one of the transfer")]
    OutOfOrder,
    /// A file does not match its hash. It must be sent again from the start.
    #[error("a file of the snapshot does not match its hash")]
    Damaged,
    /// The files have arrived, but their rows are wrong or cannot be read. They were discarded.
    #[error("the snapshot failed its verification: {0}")]
    Rows(#[from] VerifyError),
    /// Some files are missing.
    #[error("the snapshot is not complete")]
    Incomplete,
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] StorageFault),
}

/// Receives a snapshot. Dropping it keeps the received data; call `StateStore::receive` with the same header to
/// resume.
pub struct SnapshotWriter {
    lock: IncomingLock,
    dir: PathBuf,
    header: SnapshotHeader,
    at: SnapshotCursor,
    part: Option<Part>,
}

struct Part {
    file: Box<dyn DiskFile>,
    hasher: blake3::Hasher,
}

impl SnapshotWriter {
    pub(crate) fn resume(
        lock: IncomingLock,
        dir: PathBuf,
        header: SnapshotHeader,
    ) -> Result<Self, ReceiveError> {
        let mut writer = Self { lock, dir, header, at: SnapshotCursor::default(), part: None };
        writer.find_place().map_err(disk)?;
        Ok(writer)
    }

    /// The position of the next expected chunk.
    #[must_use]
    pub const fn cursor(&self) -> SnapshotCursor {
        self.at
    }

    /// Writes the next chunk. Blocks on the disk.
    ///
    /// # Errors
    /// If the chunk is not the expected one, a file is damaged (call `cursor` again), or the disk fails.
    pub fn write(&mut self, chunk: &SnapshotChunk) -> Result<(), ReceiveError> {
        let Some(file) = self.header.file(self.at.file).cloned() else {
            return Err(ReceiveError::OutOfOrder);
        };
        let len = chunk.bytes.len() as u64;
        let fits = chunk.at == self.at
            && chunk.bytes.len() <= SNAPSHOT_CHUNK_BYTES_MAX
            && len <= file.len - self.at.offset
            && (len > 0 || file.len == 0);
        if !fits {
            return Err(ReceiveError::OutOfOrder);
        }
        self.append(&file, &chunk.bytes).map_err(disk)?;
        if self.at.offset < file.len {
            return Ok(());
        }
        self.complete(&file, chunk.file_hash)
    }

    /// Completes the snapshot, makes it durable, and [verifies](SnapshotHandle::verify) it.
    pub fn finish(self) -> Result<SnapshotHandle, ReceiveError> {
        if self.header.file(self.at.file).is_some() {
            return Err(ReceiveError::Incomplete);
        }
        let snapshot = self.lock.finish(&self.dir, self.header)?;
        snapshot.verify()?;
        Ok(snapshot)
    }

    /// Finds the first incomplete file and how much of it was received.
    fn find_place(&mut self) -> io::Result<()> {
        for file in &self.header.files {
            if !self.lock.disk().exists(&self.dir.join(&file.name))? {
                break;
            }
            self.at.file += 1;
        }
        if let Some(file) = self.header.file(self.at.file) {
            let path = self.part_path(file);
            if self.lock.disk().exists(&path)? {
                let (part, offset) = reopen(self.lock.disk(), &path, file.len)?;
                self.part = Some(part);
                self.at.offset = offset;
            }
        }
        Ok(())
    }

    fn append(&mut self, file: &SnapshotFile, bytes: &[u8]) -> io::Result<()> {
        if self.part.is_none() {
            self.part = Some(create(self.lock.disk(), &self.part_path(file))?);
        }
        if let Some(part) = &mut self.part {
            step("write a chunk");
            part.file.write_all_at(bytes, self.at.offset)?;
            part.hasher.update(bytes);
        }
        self.at.offset += bytes.len() as u64;
        Ok(())
    }

    fn complete(
        &mut self,
        file: &SnapshotFile,
        hash: Option<[u8; 32]>,
    ) -> Result<(), ReceiveError> {
        let Some(part) = self.part.take() else {
            return Err(ReceiveError::OutOfOrder);
        };
        self.at.offset = 0;
        if hash != Some(*part.hasher.finalize().as_bytes()) {
            self.lock.disk().remove_file(&self.part_path(file)).map_err(disk)?;
            return Err(ReceiveError::Damaged);
        }
        part.file.sync().map_err(disk)?;
        step("name a received file");
        let (part_path, whole_path) = (self.part_path(file), self.dir.join(&file.name));
        self.lock.disk().rename(&part_path, &whole_path).map_err(disk)?;
        self.at.file += 1;
        Ok(())
    }

    fn part_path(&self, file: &SnapshotFile) -> PathBuf {
        self.dir.join(format!("{}{PART}", file.name))
    }
}

fn create(disk: &dyn Disk, path: &Path) -> io::Result<Part> {
    Ok(Part { file: disk.file(path, Access::Create)?, hasher: blake3::Hasher::new() })
}

/// Opens a partial file at its end. If it has full length, the hash sent with the last chunk was lost in a crash, so
/// that chunk is removed and requested again.
fn reopen(disk: &dyn Disk, path: &Path, len: u64) -> io::Result<(Part, u64)> {
    let file = disk.file(path, Access::Write)?;
    let mut offset = file.len()?;
    if offset >= len {
        offset = len.saturating_sub(SNAPSHOT_CHUNK_BYTES_MAX as u64);
        file.set_len(offset)?;
    }
    let hasher = files::hash_start(&*file, offset)?;
    Ok((Part { file, hasher }, offset))
}

fn disk(error: io::Error) -> ReceiveError {
    ReceiveError::Disk(failed("receiving a snapshot", &error))
}
