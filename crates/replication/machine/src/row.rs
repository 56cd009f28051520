//! Rows and key spaces.
//!
//! The first byte of a stored key is its space. Transactions can write only records and system rows; the other spaces
//! belong to the machine.

use crate::replica::StorageFault;
use serde::{Deserialize, Serialize};

/// The first byte of a stored key. The numbers are stored: never reuse one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum Space {
    /// Encrypted records: `1 ‖ namespace (16) ‖ class (2) ‖ [order (8)] ‖ (length (2) ‖ encrypted component)*`.
    Record = 1,
    /// Unencrypted system rows: `2 ‖ name`, see [`SystemKey`].
    System = 2,
    /// Deduplication up to format 4: transaction id to outcome.
    Dedupe = 3,
    /// Deduplication up to format 4: slot to transaction id.
    DedupeRing = 4,
    /// The machine's scalars: clock, transaction count, digest, checkpoints. Also [`crate::REVISION`].
    Machine = 5,
    /// Deduplication from format 5 on: slot to outcomes.
    Outcomes = 6,
}

/// Keys of the system rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SystemKey {
    /// Seal configuration: cluster id, share set, wrapped root key.
    SealConfig,
    /// The key ring, wrapped under the root key.
    Keyring,
    /// Number of manual seals of the cluster. A change of the keys writes this row too, see [`Row::last_seal`].
    SealEpoch,
    /// Exists while a snapshot replaces the state. See [`crate::Transaction`].
    Restore,
    /// What the last restored snapshot was.
    Restored,
    /// Recent root keys, each encrypted by the one before it.
    NextRootKeys,
    /// What the cluster knew of its members before the last restore, encrypted for the restored keys.
    Carried,
    /// Index of the last manual seal after which key holders have unsealed a node, authenticated by the barrier.
    SealLifted,
    /// The date of the manual seal that was written with this row: milliseconds, 8 bytes, big endian.
    SealedAt,
    /// A node's record: identity of its data directory, addresses, region.
    Node(u64),
    /// The last recovery from the loss of a majority.
    Recovery,
    /// The cluster time of the last entry that this recovery kept: milliseconds, 8 bytes, big endian.
    RecoveredAt,
    /// A destroyed credential, by a keyed hash. It must not come back with a snapshot.
    Ended([u8; 16]),
    /// The time before which all credentials have ended, if a snapshot was restored since.
    EndedBefore,
    /// The format of the state, see [`crate::Formats`]: 4 bytes, big endian.
    Format,
    /// What tells this cluster from the one whose snapshot it restored, and whether its outgoing work is paused.
    Instance,
    /// The longest promise that a leader has asked of the voters for read leases: milliseconds, 4 bytes, big endian.
    Promise,
    /// See [`crate::Calendar`].
    Calendar,
    /// The MACs of an archive that was restored without its keys, which each unseal checks.
    Unverified,
}

impl SystemKey {
    /// The stored key.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        let mut key = Vec::with_capacity(24);
        key.push(Space::System as u8);
        match self {
            Self::SealConfig => key.extend_from_slice(b"seal-config"),
            Self::Keyring => key.extend_from_slice(b"keyring"),
            Self::SealEpoch => key.extend_from_slice(b"seal-epoch"),
            Self::Recovery => key.extend_from_slice(b"recovery"),
            Self::RecoveredAt => key.extend_from_slice(b"recovered-at"),
            Self::Format => key.extend_from_slice(b"format"),
            Self::Instance => key.extend_from_slice(b"instance"),
            Self::Promise => key.extend_from_slice(b"promise"),
            Self::Calendar => key.extend_from_slice(b"calendar"),
            Self::Unverified => key.extend_from_slice(b"unverified"),
            Self::Restore => key.extend_from_slice(b"restore"),
            Self::Restored => key.extend_from_slice(b"restored"),
            Self::NextRootKeys => key.extend_from_slice(b"next-root-keys"),
            Self::Carried => key.extend_from_slice(b"carried"),
            Self::SealLifted => key.extend_from_slice(b"seal-lifted"),
            Self::SealedAt => key.extend_from_slice(b"sealed-at"),
            Self::Node(id) => {
                key.extend_from_slice(b"node/");
                key.extend_from_slice(&id.to_be_bytes());
            }
            Self::Ended(hash) => {
                key.extend_from_slice(b"ended/");
                key.extend_from_slice(&hash);
            }
            Self::EndedBefore => key.extend_from_slice(b"ended-before"),
        }
        key
    }

    /// Whether this is its stored key. Allocates nothing for the key of a record.
    #[must_use]
    pub fn is(self, key: &[u8]) -> bool {
        key.first() == Some(&(Space::System as u8)) && key == self.to_bytes()
    }

    /// Prefix of the rows of all destroyed credentials.
    #[must_use]
    pub fn ended_prefix() -> Vec<u8> {
        let mut key = vec![Space::System as u8];
        key.extend_from_slice(b"ended/");
        key
    }

    /// Prefix of all node records.
    #[must_use]
    pub fn nodes_prefix() -> Vec<u8> {
        let mut key = vec![Space::System as u8];
        key.extend_from_slice(b"node/");
        key
    }
}

/// A row and the index at which it was last written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Row {
    /// Index of the log entry that last wrote the row; never 0. Indexes are never reused, so a row that was deleted
    /// and created again is not mistaken for the old one.
    pub written_at: u64,
    /// An encrypted record, or the plain value of a system row.
    pub value: Vec<u8>,
}

impl Row {
    /// Encodes the row: `written_at (8, big endian) ‖ value`.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode_row(self.written_at, &self.value)
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// If the bytes are too short or have index 0: the disk is corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Self, StorageFault> {
        let (written_at, value) = split_row(bytes)?;
        Ok(Self { written_at, value: value.to_vec() })
    }

    /// The index at which a stored row was last written.
    pub fn written_at(bytes: &[u8]) -> Result<u64, StorageFault> {
        Ok(split_row(bytes)?.0)
    }

    /// The index of the last manual seal, according to the row [`SystemKey::SealEpoch`].
    #[must_use]
    pub fn last_seal(&self) -> u64 {
        earlier_seal(&self.value).unwrap_or(self.written_at)
    }
}

/// What a value of the row [`SystemKey::SealEpoch`] contains after the number of seals: the index of the last one. `None` if
/// writing the value is a seal itself.
pub(crate) fn earlier_seal(value: &[u8]) -> Option<u64> {
    let index = value.get(8..)?.first_chunk()?;
    Some(u64::from_be_bytes(*index))
}

pub(crate) fn encode_row(written_at: u64, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(8 + value.len());
    out.extend_from_slice(&written_at.to_be_bytes());
    out.extend_from_slice(value);
    out
}

/// Splits a stored row into index and value without copying.
pub(crate) fn split_row(bytes: &[u8]) -> Result<(u64, &[u8]), StorageFault> {
    let (head, value) = bytes
        .split_first_chunk::<8>()
        .ok_or_else(|| StorageFault("a stored row is shorter than its header".to_owned()))?;
    match u64::from_be_bytes(*head) {
        0 => Err(StorageFault("a stored row has index 0".to_owned())),
        written_at => Ok((written_at, value)),
    }
}
