//! The messages of a snapshot transfer: one header, then chunks. The hash of a file is sent with its last chunk, so
//! that building a snapshot does not read all its data.

use serde::{Deserialize, Serialize};

/// Maximum size of a Raft snapshot chunk in bytes.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of files per Raft snapshot: 6 TiB with tables of 64 MiB.
const FILES_MAX: usize = 100_000;
/// Maximum length of a file name in a Raft snapshot in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Maximum size in bytes of the log ID or the membership in a Raft snapshot header.
const OPAQUE_BYTES_MAX: usize = 1 << 20;

/// Describes a snapshot; sent before its chunks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// Index of the last applied entry; 0 also if nothing was applied.
    pub index: u64,
    /// The caller's log id of that entry; `None` when nothing was applied.
    pub log_id: Option<Vec<u8>>,
    /// The caller's membership, if any.
    pub membership: Option<Vec<u8>>,
    /// Summary of the machine (digest, clock, counters). Checked before the snapshot is installed.
    pub summary: [u8; 32],
    /// The files, in the order they are sent.
    pub files: Vec<SnapshotFile>,
}

/// One file of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// File name without a directory.
    pub name: String,
    /// Length in bytes.
    pub len: u64,
}

/// The position of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SnapshotCursor {
    /// Index into the header's files; equal to their number at the end.
    pub file: u32,
    /// Byte offset in that file.
    pub offset: u64,
}

/// A part of a file, at most [`SNAPSHOT_CHUNK_BYTES_MAX`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// Its position.
    pub at: SnapshotCursor,
    /// The bytes; empty only for an empty file.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    /// BLAKE3 hash of the whole file; only in its last chunk.
    pub file_hash: Option<[u8; 32]>,
}

impl SnapshotHeader {
    /// Total bytes of its files.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.len))
    }

    /// The file at an index.
    pub(crate) fn file(&self, at: u32) -> Option<&SnapshotFile> {
        self.files.get(usize::try_from(at).ok()?)
    }

    /// Checks limits, and that file names are plain and cannot clash with temporary files.
    pub(crate) fn is_well_formed(&self) -> bool {
        let opaque = [&self.log_id, &self.membership];
        let mut names: Vec<&str> = self.files.iter().map(|file| file.name.as_str()).collect();
        names.sort_unstable();
        !names.is_empty()
            && names.len() <= FILES_MAX
            && names.iter().all(|name| is_plain(name))
            && names.windows(2).all(|pair| pair[0] != pair[1])
            && opaque.iter().all(|bytes| bytes.as_ref().is_none_or(|b| b.len() <= OPAQUE_BYTES_MAX))
    }
}

fn is_plain(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
        && !name.ends_with(super::writer::PART)
}
