//! Commands in the log, and the outcomes of applying them.

use crate::row::Row;
use holdfast_types::{TxnHash, TxnId};
use serde::{Deserialize, Serialize};

/// A stored key. Its first byte is the [`crate::Space`].
pub type Key = Vec<u8>;

/// A command in the log. Encoded with `postcard`: the order of variants and fields is part of the format. Golden
/// files check it. To change a command, append a variant, and propose it only when the cluster's format allows it
/// ([`crate::Formats`]).
///
/// `B` holds keys and values: a proposer owns them, and a node that applies an entry borrows them from it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound(
    serialize = "B: serde_bytes::Serialize",
    deserialize = "B: serde_bytes::Deserialize<'de>"
))]
pub enum Command<B = Vec<u8>> {
    /// Reads and writes rows.
    Transaction(Transaction<B>),
    /// Advances the clock, so that leases and tokens expire even without writes.
    Tick {
        /// The leader's time, milliseconds since the Unix epoch.
        proposed_at_ms: u64,
    },
    /// Makes every node record its digest at this entry, to compare it with its peers.
    Checkpoint {
        /// The leader's time, milliseconds since the Unix epoch.
        proposed_at_ms: u64,
    },
}

impl Command {
    /// The form in the log and in messages between nodes.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode()
    }

    /// Decodes a command; `None` if it is malformed, or a newer version wrote it.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

impl<'a> Command<&'a [u8]> {
    /// Like [`Command::from_bytes`], without copying keys and values.
    #[must_use]
    pub fn borrow_from(bytes: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }

    /// The encoded command with the leader's time, milliseconds since the Unix epoch.
    #[must_use]
    pub fn stamped(mut self, now_ms: u64) -> Vec<u8> {
        self.stamp(now_ms);
        self.encode()
    }
}

impl<B: serde_bytes::Serialize> Command<B> {
    fn encode(&self) -> Vec<u8> {
        // Measured first, because a growing buffer is copied and wiped several times.
        let size = postcard::serialized_size(self);
        size.and_then(|size| postcard::serialize_with_flavor(self, Vec::with_capacity(size)))
            .expect("a command always encodes")
    }
}

impl<B> Command<B> {
    /// The leader's time, milliseconds since the Unix epoch.
    #[must_use]
    pub const fn proposed_at_ms(&self) -> u64 {
        match self {
            Self::Transaction(txn) => txn.proposed_at_ms,
            Self::Tick { proposed_at_ms } | Self::Checkpoint { proposed_at_ms } => *proposed_at_ms,
        }
    }

    /// Sets the leader's time, milliseconds since the Unix epoch.
    pub const fn stamp(&mut self, now_ms: u64) {
        match self {
            Self::Transaction(txn) => txn.proposed_at_ms = now_ms,
            Self::Tick { proposed_at_ms } | Self::Checkpoint { proposed_at_ms } => {
                *proposed_at_ms = now_ms;
            }
        }
    }
}

/// Applied if all rows it names are unchanged since they were read; otherwise it has no effect.
///
/// Its records must contain its hash, unless it asserts that the row [`crate::SystemKey::Restore`] exists: then it may
/// write records of a snapshot. Writing that row requires sealing the cluster in the same transaction, so no cluster gets
/// old records without being sealed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound(
    serialize = "B: serde_bytes::Serialize",
    deserialize = "B: serde_bytes::Deserialize<'de>"
))]
pub struct Transaction<B = Vec<u8>> {
    /// Identifies the transaction when it is proposed again.
    pub txn_id: TxnId,
    /// Set by the leader, milliseconds since the Unix epoch. The proposer leaves it 0.
    pub proposed_at_ms: u64,
    /// Rows that were read but not written: the key, and the index at which the row was last written (0 if absent).
    #[serde(with = "asserts")]
    pub asserts: Vec<(B, u64)>,
    /// Rows to change. Each write is a compare-and-set.
    pub writes: Vec<Write<B>>,
}

impl<B: AsRef<[u8]>> Transaction<B> {
    /// Hash of the id, the asserts and the writes without their values. Every record that the transaction writes must
    /// have it in its header.
    #[must_use]
    pub fn hash(&self) -> TxnHash {
        let rows = self
            .asserts
            .iter()
            .map(|(key, _)| key.as_ref().len())
            .chain(self.writes.iter().map(|write| write.key().len()));
        // One buffer, because the hash function is slow with small parts.
        let mut message = Vec::with_capacity(16 + rows.map(|len| len + 17).sum::<usize>());
        message.extend_from_slice(&self.txn_id.0);
        let mut add_row = |kind: u8, key: &[u8], written_at: u64| {
            message.push(kind);
            message.extend_from_slice(&(key.len() as u64).to_be_bytes());
            message.extend_from_slice(key);
            message.extend_from_slice(&written_at.to_be_bytes());
        };
        for (key, written_at) in &self.asserts {
            add_row(0, key.as_ref(), *written_at);
        }
        for write in &self.writes {
            let kind = match write {
                Write::Put(_) => 1,
                Write::Delete(_) => 2,
            };
            add_row(kind, write.key(), write.replaces());
        }
        let mut hasher = blake3::Hasher::new_derive_key("holdfast transaction v1");
        hasher.update(&message);
        let mut hash = [0; 16];
        hasher.finalize_xof().fill(&mut hash);
        TxnHash(hash)
    }
}

/// A change of one row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound(
    serialize = "B: serde_bytes::Serialize",
    deserialize = "B: serde_bytes::Deserialize<'de>"
))]
pub enum Write<B = Vec<u8>> {
    /// Creates or replaces the row.
    Put(Put<B>),
    /// Deletes the row.
    Delete(Delete<B>),
}

/// As [`Put::replaces`], makes a blind write: the record is replaced whenever it was written. Needs format 9, and in a
/// [`Delete`] format 12.
pub const ANY_INDEX: u64 = u64::MAX;

/// Creates or replaces a row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound(
    serialize = "B: serde_bytes::Serialize",
    deserialize = "B: serde_bytes::Deserialize<'de>"
))]
pub struct Put<B = Vec<u8>> {
    /// The row's key.
    #[serde(with = "serde_bytes")]
    pub key: B,
    /// Index at which the replaced row was last written; 0 if absent. See also [`ANY_INDEX`].
    pub replaces: u64,
    /// An encrypted record, or the plain value of a system row.
    #[serde(with = "serde_bytes")]
    pub value: B,
}

/// Deletes a row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound(
    serialize = "B: serde_bytes::Serialize",
    deserialize = "B: serde_bytes::Deserialize<'de>"
))]
pub struct Delete<B = Vec<u8>> {
    /// The row's key.
    #[serde(with = "serde_bytes")]
    pub key: B,
    /// Index at which the deleted row was last written; never 0.
    pub replaces: u64,
}

/// The usual encoding, but keys are read and written as a whole instead of byte by byte.
mod asserts {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    #[serde(bound(
        serialize = "B: serde_bytes::Serialize",
        deserialize = "B: serde_bytes::Deserialize<'de>"
    ))]
    struct Assert<B>(#[serde(with = "serde_bytes")] B, u64);

    pub(super) fn serialize<B: serde_bytes::Serialize, S: Serializer>(
        asserts: &[(B, u64)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(asserts.iter().map(|(key, at)| Assert(key, *at)))
    }

    pub(super) fn deserialize<'de, B: serde_bytes::Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<(B, u64)>, D::Error> {
        let rows = Vec::<Assert<B>>::deserialize(deserializer)?;
        Ok(rows.into_iter().map(|Assert(key, at)| (key, at)).collect())
    }
}

impl<B: AsRef<[u8]>> Write<B> {
    /// The row's key.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Put(put) => put.key.as_ref(),
            Self::Delete(delete) => delete.key.as_ref(),
        }
    }

    /// Index at which the old row was last written; 0 if absent.
    #[must_use]
    pub const fn replaces(&self) -> u64 {
        match self {
            Self::Put(put) => put.replaces,
            Self::Delete(delete) => delete.replaces,
        }
    }
}

/// The result of applying a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// Applied. For a transaction that is proposed again this is its first outcome, with the first index.
    Applied {
        /// Log index at which the rows were written.
        index: u64,
    },
    /// A row has changed since it was read. Nothing was applied. Evaluate the transaction again.
    Conflict {
        /// Key of the first such row; from format 5 on, its first 32 bytes.
        key: Key,
    },
    /// The transaction is invalid or exceeds a limit. Nothing was applied.
    Malformed(Malformed),
    /// The transaction was evaluated more than `DEDUPE_ENTRIES` entries ago, or on a view that is not older than this
    /// entry. Nothing was applied now, but it is no longer known whether it was applied before. If it was proposed
    /// only once, evaluate it again.
    OutsideWindow,
}

/// Why a transaction is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Malformed {
    /// A key is empty, too long, or in a space that transactions cannot write.
    #[error("a key is empty, too long or not writable")]
    Key,
    /// Too many asserts, writes or bytes, two entries for one key, a deletion with `replaces: 0`, the beginning of a
    /// restore that does not seal the cluster, or a write that hides a manual seal.
    #[error("the transaction has too many rows, a duplicate row, or deletes an absent row")]
    Rows,
    /// A value that is too large, not an encrypted record, or bound to another transaction.
    #[error("a value is not a record of this transaction")]
    Record,
}

/// The result of reading a row.
pub type Found = Option<Row>;
