//! Snapshot files on this node's disk. All functions but [`begin`] block.

use bytes::Bytes;
use holdfast_barrier::Barrier;
use holdfast_barrier::snapshot::continuous::{BundleStart, fold_bundle, is_bundle};
use holdfast_barrier::snapshot::{
    Snapshot, SnapshotError, SnapshotReader, SnapshotWriter, unpacked,
};
use holdfast_contract::Parts;
use holdfast_machine::{DiskRoom, DiskSpace};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// End of the names of files that are being written.
pub(crate) const UNFINISHED: &str = ".part";
/// Maximum size of an uploaded snapshot in bytes.
const UPLOAD_BYTES_MAX: u64 = 1024 * 1024 * 1024 * 1024;
/// Most bytes of it that are written at once.
const PART_BYTES: u64 = 1024 * 1024;

/// Minimum number of bytes of an uploaded snapshot that are received before its header is parsed.
const BEGINNING_BYTES_MIN: usize = 64;
/// Maximum number of bytes of an uploaded snapshot within which its header must be complete.
const BEGINNING_BYTES_MAX: usize = 64 * 1024;

/// Why there is no file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("the state cannot be read")]
    State,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Invalid(#[from] SnapshotError),
    #[error("the upload broke off")]
    BrokenOff,
    #[error("the snapshot is too large")]
    TooLarge,
    #[error("another snapshot was not restored completely; restore that one again first")]
    OtherRestore,
    #[error(
        "the disk of this node has too little space: it needs twice the size of a snapshot, or three times that of a base with its segments"
    )]
    NoRoom,
    #[error(
        "the disk of the snapshot directory is low on space, which is left to the node; free some"
    )]
    LowDisk,
}

/// Creates a file that only this user can read. An old one is replaced.
fn create(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(directory)?;
    }
    remove(path)?;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true).mode(0o600);
    options.open(path)
}

/// Succeeds if there is no such file.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Creates a file without a name, so that no crash leaves it behind.
fn create_unnamed(path: &Path) -> io::Result<File> {
    let file = create(path)?;
    std::fs::remove_file(path).map(|()| file)
}

fn space(file: &File) -> io::Result<DiskSpace> {
    let space = rustix::fs::fstatvfs(file)?;
    Ok(DiskSpace {
        free: space.f_bavail.saturating_mul(space.f_frsize),
        total: space.f_blocks.saturating_mul(space.f_frsize),
    })
}

/// Appends to a file. The directory may be on the disk of the node's data.
fn append(file: &mut File, bytes: &[u8], leaves_room: bool) -> Result<(), FileError> {
    if leaves_room && space(file)?.room() != DiskRoom::Enough {
        return Err(FileError::LowDisk);
    }
    Ok(file.write_all(bytes)?)
}

/// Writes a snapshot and reads it back. With `leaves_room`, it fails when the disk runs low.
pub(crate) fn write(
    path: &Path,
    parts: SnapshotWriter,
    leaves_room: bool,
) -> Result<Snapshot, FileError> {
    write_atomically(path, |mut file| {
        for part in parts {
            append(&mut file, &part.map_err(|_| FileError::State)?, leaves_room)?;
        }
        file.sync_all()?;
        check(&mut file)
    })
}

pub(crate) fn write_segment(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    write_atomically(path, |mut file| {
        append(&mut file, bytes, true)?;
        Ok(file.sync_all()?)
    })
}

/// The file gets its name only after `fill` has written and synced it.
fn write_atomically<T>(
    path: &Path,
    fill: impl FnOnce(File) -> Result<T, FileError>,
) -> Result<T, FileError> {
    let unfinished = unfinished(path);
    let written = fill(create(&unfinished)?).and_then(|filled| {
        std::fs::rename(&unfinished, path)?;
        if let Some(directory) = path.parent() {
            File::open(directory)?.sync_all()?;
        }
        Ok(filled)
    });
    if written.is_err() {
        // What cannot be removed now is removed after the next snapshot.
        drop(std::fs::remove_file(&unfinished));
    }
    written
}

/// The name of a file that is being written.
fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(UNFINISHED);
    name.into()
}

/// The name that an unfinished file would have got; that of any other file as it is.
pub(crate) fn finished(name: &str) -> &str {
    name.strip_suffix(UNFINISHED).unwrap_or(name)
}

/// All but the newest of these files, and the unfinished ones, which a crash has left. The names differ only in a time, or in
/// a number without leading zeros.
pub(crate) fn outdated(names: Vec<String>, keep: usize) -> Vec<String> {
    let is_unfinished = |name: &String| name.ends_with(UNFINISHED);
    let (mut outdated, mut finished): (Vec<_>, Vec<_>) = names.into_iter().partition(is_unfinished);
    finished.sort_unstable_by(|one, other| (one.len(), one).cmp(&(other.len(), other)));
    finished.truncate(finished.len().saturating_sub(keep));
    outdated.append(&mut finished);
    outdated
}

/// Reads a snapshot from its beginning.
fn check(file: &mut File) -> Result<Snapshot, FileError> {
    file.rewind()?;
    let snapshot = Snapshot::check(BufReader::new(&*file))?;
    file.rewind()?;
    Ok(snapshot)
}

/// Receives the beginning of a snapshot that a client sends, in limited time. `accepts` decides by it whether the rest is
/// received: see [`SnapshotReader::beginning`].
pub(crate) async fn begin(
    parts: &mut Parts,
    time: Duration,
    accepts: impl Fn(&[u8; 32]) -> bool,
) -> Result<Vec<u8>, FileError> {
    let beginning = async {
        let mut start = Vec::new();
        loop {
            let part = parts.recv().await.ok_or(FileError::BrokenOff)?;
            start.extend_from_slice(&part);
            let is_last = part.is_empty();
            if start.len() < BEGINNING_BYTES_MIN && !is_last {
                continue;
            }
            match beginning_of(&start) {
                Ok(beginning) if accepts(&beginning) => break,
                Ok(_) => return Err(FileError::OtherRestore),
                Err(SnapshotError::Truncated) if start.len() < BEGINNING_BYTES_MAX && !is_last => {}
                Err(why) => return Err(why.into()),
            }
        }
        Ok(start)
    };
    timeout(time, beginning).await.unwrap_or(Err(FileError::BrokenOff))
}

fn beginning_of(start: &[u8]) -> Result<[u8; 32], SnapshotError> {
    if is_bundle(start) {
        return Ok(BundleStart::read(start)?.beginning());
    }
    let reader = SnapshotReader::open(unpacked(start)?)?;
    Ok(*reader.beginning())
}

/// Reads parts while they arrive.
pub(crate) struct Arriving {
    parts: Parts,
    rest: Bytes,
    ended: bool,
}

impl Arriving {
    pub(crate) const fn new(beginning: Bytes, parts: Parts) -> Self {
        Self { parts, rest: beginning, ended: false }
    }
}

impl Read for Arriving {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() && !self.ended {
            let part = self.parts.blocking_recv();
            self.rest = part.ok_or(io::ErrorKind::UnexpectedEof)?;
            self.ended = self.rest.is_empty();
        }
        let length = self.rest.len().min(buffer.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}

/// Stores a snapshot that a client sends in a file without a name, so that no crash leaves it behind. Its beginning was
/// received before. If it is in an archive, the file contains only the snapshot, from which rows can be read in any order.
/// A bundle is folded into a snapshot.
pub(crate) fn receive(
    barrier: &Barrier,
    path: &Path,
    beginning: Vec<u8>,
    parts: Parts,
) -> Result<(Snapshot, File), FileError> {
    let (mut file, is_bundle) = (create_unnamed(path)?, is_bundle(&beginning));
    let arriving = Arriving::new(Bytes::from(beginning), parts);
    let mut source = unpacked(arriving).map_err(SnapshotError::from)?;
    let mut part = Vec::new();
    let mut length = 0;
    loop {
        part.clear();
        let read = source.by_ref().take(PART_BYTES).read_to_end(&mut part);
        if read.map_err(SnapshotError::from)? == 0 {
            break;
        }
        length += part.len() as u64;
        if length > UPLOAD_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        // The restored state needs as much space again, and so does the sorting of segments.
        if space(&file)?.free < length * (1 + u64::from(is_bundle)) {
            return Err(FileError::NoRoom);
        }
        file.write_all(&part)?;
    }
    if !is_bundle {
        return Ok((check(&mut file)?, file));
    }
    file.rewind()?;
    let mut folded = create_unnamed(path)?;
    let snapshot =
        fold_bundle(BufReader::new(file), &folded, &|| create_unnamed(path), Some(barrier))?;
    folded.rewind()?;
    Ok((snapshot, folded))
}

/// The names of files that begin with a prefix, which may contain folders. Relative to the directory.
pub(crate) fn list(directory: &Path, prefix: &str) -> io::Result<Vec<String>> {
    list_where(directory, prefix, |_| true)
}

/// The same, without holding the names that are not wanted. An archive can have millions.
pub(crate) fn list_where(
    directory: &Path,
    prefix: &str,
    is_wanted: impl Fn(&String) -> bool,
) -> io::Result<Vec<String>> {
    let folder = prefix.rsplit_once('/').map_or("", |(folder, _)| folder);
    let mut names = Vec::new();
    let entries = match std::fs::read_dir(directory.join(folder)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(names),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let name = Path::new(folder).join(name);
        names.extend(
            name.to_str()
                .filter(|name| name.starts_with(prefix))
                .map(str::to_owned)
                .filter(&is_wanted),
        );
    }
    Ok(names)
}
