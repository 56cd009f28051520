//! The format of snapshot files.
//!
//! ```text
//! "holdfast snapshot\n" ‖ layout (1)
//! 1 ‖ length (4) ‖ header, in postcard ‖ [format (4) ‖ instance (16)] ‖ recipient (see `carry_over.rs`)
//! 2 ‖ length (4) ‖ (length (2) ‖ key ‖ length (4) ‖ row)+            repeated, keys in ascending order
//! 3 ‖ length (4) ‖ count of records (8) ‖ digest (32) ‖ tag (32)     last
//! ```
//! Numbers are big endian. Rows are those of the state: all encrypted records, then the wrapped key ring and the seal
//! configuration. The digest is the BLAKE3 hash of everything before the last part, so a truncated file is never valid.
//! The tag is a keyed hash of the digest: the cluster recognises its own snapshots by it.
//!
//! Only layout 2 has the part in brackets. It is written from format 3 on, so releases that cannot read such records refuse
//! the file.
//!
//! Each part with rows fits in one transaction. Clients download this in an archive: see `archive.rs`.

use super::carry_over;
use super::continuous::BrokenChain;
use crate::open_keys::OpenKeys;
use holdfast_machine::{Calendar, FormatGate, StorageFault, VALUE_BYTES_MAX};
use holdfast_types::limits::{KEY_BYTES_MAX, TXN_BYTES_MAX, TXN_WRITES_MAX};
use holdfast_types::{ClusterId, Date};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub(super) const MAGIC: &[u8] = b"holdfast snapshot\n";

pub(super) const HEADER: u8 = 1;
pub(super) const ROWS: u8 = 2;
pub(super) const END: u8 = 3;

/// Most rows in one part.
pub(super) const PART_ROWS: usize = 4000;
/// A part ends with the row that reaches this size.
pub(super) const PART_BYTES: usize = 512 * 1024;
/// Maximum size of one part of a snapshot in bytes: an almost full part plus the largest row.
pub(super) const BODY_BYTES_MAX: usize =
    PART_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX + PART_ROWS * 16;
pub(super) const END_BYTES: usize = 8 + 32 + 32;

const _: () = assert!(
    PART_ROWS < TXN_WRITES_MAX && BODY_BYTES_MAX < TXN_BYTES_MAX / 2,
    "a part fits in a transaction"
);

/// What a snapshot contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its display name.
    pub cluster_name: String,
    /// Index of the last log entry that it contains.
    pub index: u64,
    /// Cluster time at this entry.
    pub time_ms: u64,
    /// The format of the cluster; 0 if it is older than 3 and the header was read from a file.
    #[serde(skip)]
    pub format: u32,
    /// See `instance.rs`.
    #[serde(skip)]
    pub(super) instance: [u8; 16],
    #[serde(skip)]
    pub(super) calendar: Calendar,
    /// The public key to which a restore encrypts the data that it carries over; empty if a sealed node or an older
    /// version wrote the file.
    #[serde(skip)]
    pub(super) recipient: Vec<u8>,
}

impl SnapshotHeader {
    /// The date of its state.
    #[must_use]
    pub fn date(&self) -> Date {
        self.calendar.date(self.time_ms)
    }

    /// Whether the cluster was made by restoring a snapshot of another one.
    #[must_use]
    pub fn is_of_copy(&self) -> bool {
        self.instance != [0; 16]
    }

    /// Whether a restore can carry data of the running cluster over.
    #[must_use]
    pub const fn can_carry(&self) -> bool {
        !self.recipient.is_empty()
    }

    /// Twelve hexadecimal digits that identify the cluster, and differ between a cluster and its copies.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        fingerprint(self.cluster, self.instance)
    }

    /// The file up to its first rows.
    pub(super) fn file_start(&self) -> Vec<u8> {
        [MAGIC, &[self.layout()], &part(HEADER, &self.encode())].concat()
    }

    const fn layout(&self) -> u8 {
        let states_format = FormatGate::SNAPSHOT_STATES_FORMAT.is_open_at(self.format);
        if states_format { 2 } else { 1 }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_vec(self).expect("plain data that postcard can encode");
        if self.layout() == 2 {
            bytes.extend(self.format.to_be_bytes());
            bytes.extend(self.instance);
        }
        if FormatGate::CALENDAR.is_open_at(self.format) {
            bytes.extend(self.calendar.encode());
        }
        bytes.extend(&self.recipient);
        bytes
    }

    pub(super) fn decode(layout: u8, bytes: &[u8]) -> Option<Self> {
        let (mut header, mut rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        if layout == 2 {
            let (format, after) = rest.split_first_chunk()?;
            let (instance, after) = after.split_first_chunk()?;
            (header.format, header.instance) = (u32::from_be_bytes(*format), *instance);
            rest = after;
        }
        if FormatGate::CALENDAR.is_open_at(header.format) {
            (header.calendar, rest) = Calendar::decode(rest).ok()?;
        }
        header.recipient = rest.to_vec();
        Some(header)
    }
}

pub(super) fn fingerprint(cluster: ClusterId, instance: [u8; 16]) -> String {
    blake3::hash(&[cluster.0, instance].concat()).to_hex().chars().take(12).collect()
}

/// The end of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotEnd {
    /// Number of encrypted records.
    pub records: u64,
    /// Hash of the file, without this part.
    pub digest: [u8; 32],
    /// Keyed hash of the digest; zeros if the node that wrote the file was sealed.
    pub(super) tag: [u8; 32],
}

/// Why a file is not a valid snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The file cannot be read.
    #[error("cannot read the snapshot: {0}")]
    Io(String),
    /// Another kind of file.
    #[error("this is not a snapshot of Holdfast")]
    Foreign,
    /// A newer version wrote it.
    #[error("the snapshot was written by another version of Holdfast")]
    Version,
    /// It ends early.
    #[error("the snapshot is incomplete")]
    Truncated,
    /// It was changed.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
    /// A segment of a bundle is refused.
    #[error(transparent)]
    Chain(#[from] Box<BrokenChain>),
}

impl From<std::io::Error> for SnapshotError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::UnexpectedEof => Self::Truncated,
            _ => Self::Io(error.to_string()),
        }
    }
}

impl From<StorageFault> for SnapshotError {
    fn from(_: StorageFault) -> Self {
        Self::Damaged("a row is malformed")
    }
}

impl SnapshotEnd {
    pub(super) fn encode(&self) -> Vec<u8> {
        [&self.records.to_be_bytes()[..], &self.digest, &self.tag].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (records, rest) = bytes.split_first_chunk::<8>()?;
        let (digest, tag) = rest.split_first_chunk::<32>()?;
        Some(Self {
            records: u64::from_be_bytes(*records),
            digest: *digest,
            tag: tag.try_into().ok()?,
        })
    }
}

/// A part with its kind and length.
pub(super) fn part(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).expect("parts are smaller than BODY_BYTES_MAX");
    let mut part = Vec::with_capacity(5 + body.len());
    part.push(kind);
    part.extend_from_slice(&length.to_be_bytes());
    part.extend_from_slice(body);
    part
}

/// What only a node with keys can write into a snapshot.
pub(super) struct Marks {
    /// The key with which the cluster marks its snapshots. It does not change when the key ring is rotated.
    pub(super) tag_key: Zeroizing<[u8; 32]>,
    /// See [`SnapshotHeader::recipient`].
    pub(super) recipient: Vec<u8>,
}

impl Marks {
    pub(super) fn of(keys: &OpenKeys) -> Self {
        Self { tag_key: tag_key(keys), recipient: carry_over::recipient_of(keys) }
    }
}

pub(super) fn tag_key(keys: &OpenKeys) -> Zeroizing<[u8; 32]> {
    let context = "holdfast snapshot tag v1";
    let audit_key = keys.keyring.audit_key().expose();
    Zeroizing::new(blake3::derive_key(context, audit_key))
}

pub(super) fn tag(key: &[u8; 32], digest: &[u8; 32]) -> [u8; 32] {
    *blake3::keyed_hash(key, digest).as_bytes()
}
