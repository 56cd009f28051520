//! The format of segments, and their authentication.
//!
//! ```text
//! "holdfast segment\n" ‖ layout (1) ‖ header, in postcard ‖ MAC (32) ‖ checksum (32) ‖ (transaction, in postcard)*
//! ```
//! The MAC covers the header, and the checksum both. The header covers the transactions through a hash chain with one
//! link per transaction. Its value at a log index does not depend on where segments end, so the segments of two leaders
//! can overlap.

use super::name::SegmentName;
use crate::keys::CLASS_END;
use holdfast_machine::{Space, VALUE_BYTES_MAX};
use holdfast_memory::SecretKey;
use holdfast_types::limits::{KEY_BYTES_MAX, TXN_WRITES_MAX};
use holdfast_types::{ClusterId, RecordHeader, TxnId};
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;
use zeroize::Zeroizing;

const MAGIC: &[u8] = b"holdfast segment\n";
pub(super) const LAYOUT: u8 = 1;
/// Maximum size in bytes of a segment of a continuous backup.
pub const SEGMENT_BYTES_MAX: usize = 15 * 1024 * 1024;

/// Why a segment is refused. The text continues a sentence that begins with its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SegmentFault {
    #[error("is damaged or was altered: {0}")]
    Damaged(&'static str),
    #[error("was written by a later version of Holdfast")]
    Version,
    #[error("belongs to another cluster, timeline or chain")]
    Foreign,
    #[error("was renamed, or has the content of another segment")]
    Misnamed,
    #[error("does not continue the segments before it")]
    Unlinked,
    #[error("has a wrong MAC, so it or an earlier one was altered")]
    Forged,
    #[error("is missing")]
    Missing,
}

/// The values of the hash chain at both ends of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChainLinks {
    /// The value before the segment's first transaction.
    pub(super) start: [u8; 32],
    /// The value after its last transaction.
    pub(super) end: [u8; 32],
}

impl ChainLinks {
    /// The links of a segment without transactions.
    pub(super) const fn at(link: [u8; 32]) -> Self {
        Self { start: link, end: link }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SegmentHeader {
    pub(super) name: SegmentName,
    pub(super) cluster: ClusterId,
    /// Cluster time at its end.
    pub(super) time_ms: u64,
    pub(super) predecessor: Option<SegmentName>,
    /// The hash chain before and after its transactions. In an anchor, both are the digest of the base snapshot.
    pub(super) links: ChainLinks,
    /// The last transaction of the chain and its index, by which a leader recognizes its own history.
    pub(super) last_txn: Option<(TxnId, u64)>,
}

/// A segment without its transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SignedHeader {
    pub(super) header: SegmentHeader,
    mac: [u8; 32],
}

/// The effect of a transaction on the encrypted records.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ArchivedTxn<'a> {
    pub(super) index: u64,
    /// Cluster time.
    pub(super) time_ms: u64,
    /// Keys with their new values; `None` for a deletion.
    #[serde(borrow)]
    pub(super) writes: Vec<(&'a Bytes, Option<&'a Bytes>)>,
}

/// The key for the MACs of segments. It is derived from the root key, which every rekey replaces.
#[derive(Clone)]
pub(super) struct SegmentKey(Zeroizing<[u8; 32]>);

impl SegmentKey {
    pub(super) fn of(root_key: &SecretKey) -> Self {
        Self(blake3::derive_key("holdfast segment mac v1", root_key.expose()).into())
    }

    fn mac(&self, header: &SegmentHeader) -> blake3::Hash {
        blake3::keyed_hash(&self.0, &append(header, vec![LAYOUT]))
    }

    pub(super) fn accepts(&self, signed: &SignedHeader) -> bool {
        // `blake3::Hash` compares in constant time.
        self.mac(&signed.header) == signed.mac
    }

    /// Returns the file of a segment: its header with the MAC, and its transactions.
    pub(super) fn sign(&self, header: SegmentHeader, transactions: &[u8]) -> Vec<u8> {
        let mac = self.mac(&header).into();
        let head = append(&SignedHeader { header, mac }, [MAGIC, &[LAYOUT]].concat());
        [&head[..], blake3::hash(&head).as_bytes(), transactions].concat()
    }
}

pub(super) fn append(value: &impl Serialize, to: Vec<u8>) -> Vec<u8> {
    postcard::serialize_with_flavor(value, to).expect("plain data that postcard can encode")
}

pub(super) fn next_link(link: &[u8; 32], transaction: &[u8]) -> [u8; 32] {
    blake3::keyed_hash(link, transaction).into()
}

/// A segment that has passed all checks that need neither keys nor other segments.
#[derive(Debug)]
pub struct Segment<'a> {
    pub(super) signed: SignedHeader,
    /// Its transactions, each with the value of the hash chain after it.
    pub(super) transactions: Vec<(ArchivedTxn<'a>, [u8; 32])>,
}

impl<'a> Segment<'a> {
    /// Decodes and checks the file of a segment.
    ///
    /// # Errors
    /// When any byte is not as it was written.
    pub fn parse(file: &'a [u8]) -> Result<Self, SegmentFault> {
        let damaged = SegmentFault::Damaged;
        let (&layout, rest) = file
            .strip_prefix(MAGIC)
            .and_then(<[u8]>::split_first)
            .ok_or(damaged("it is not a segment"))?;
        if layout != LAYOUT {
            return Err(SegmentFault::Version);
        }
        let (signed, rest) = postcard::take_from_bytes::<SignedHeader>(rest)
            .or(Err(damaged("its header is malformed")))?;
        let checksum = blake3::hash(&file[..file.len() - rest.len()]);
        let mut rest =
            rest.strip_prefix(checksum.as_bytes()).ok_or(damaged("its checksum is wrong"))?;
        let name = &signed.header.name;
        let ChainLinks { start: mut link, end: last_link } = signed.header.links;
        if SegmentName::parse(&name.to_string()).as_ref() != Some(name) {
            return Err(damaged("its name is malformed"));
        }
        let (mut transactions, mut index) = (Vec::new(), name.after);
        while !rest.is_empty() {
            let (txn, after) = ArchivedTxn::take(rest)
                .filter(|(txn, _)| index < txn.index && txn.index <= name.upto && txn.is_valid())
                .ok_or(damaged("a transaction is malformed"))?;
            link = next_link(&link, &rest[..rest.len() - after.len()]);
            (rest, index) = (after, txn.index);
            transactions.push((txn, link));
        }
        if link != last_link {
            return Err(damaged("its transactions do not match its hash"));
        }
        Ok(Self { signed, transactions })
    }

    /// Like [`Self::parse`], for the file with this name.
    ///
    /// # Errors
    /// When it is damaged, or was written under another name.
    pub fn parse_named(name: &SegmentName, file: &'a [u8]) -> Result<Self, SegmentFault> {
        match Self::parse(file)? {
            found if found.name().chain != name.chain => Err(SegmentFault::Foreign),
            found if found.name() != name => Err(SegmentFault::Misnamed),
            found => Ok(found),
        }
    }

    /// The name under which it was written.
    #[must_use]
    pub const fn name(&self) -> &SegmentName {
        &self.signed.header.name
    }

    /// Whether it is the anchor of a snapshot whose file ends in these bytes: its digest and its tag.
    #[must_use]
    pub fn is_anchor_of(&self, end: &[u8]) -> bool {
        end.last_chunk::<64>().is_some_and(|end| end.starts_with(&self.signed.header.links.start))
    }

    /// The segment that it continues; `None` at the start of a chain.
    #[must_use]
    pub const fn predecessor(&self) -> Option<&SegmentName> {
        self.signed.header.predecessor.as_ref()
    }
}

impl<'a> ArchivedTxn<'a> {
    /// Decodes the first transaction, and returns it with the remaining bytes. The number of writes is checked first,
    /// because an empty one takes 16 times its size in memory.
    fn take(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (_index, _time, writes): (u64, u64, usize) = postcard::from_bytes(bytes).ok()?;
        (writes <= TXN_WRITES_MAX).then(|| postcard::take_from_bytes(bytes).ok())?
    }

    /// Whether it writes only records that the state machine would accept.
    fn is_valid(&self) -> bool {
        !self.writes.is_empty()
            && self.writes.iter().all(|(key, value)| {
                is_record(key)
                    && (CLASS_END..=KEY_BYTES_MAX).contains(&key.len())
                    && value.is_none_or(|value| {
                        value.len() <= VALUE_BYTES_MAX && RecordHeader::parse(value).is_ok()
                    })
            })
    }
}

pub(super) fn is_record(key: &[u8]) -> bool {
    key.first() == Some(&(Space::Record as u8))
}

/// Makes a changed segment consistent again, as an attacker without keys would. `change` gets its transactions.
#[cfg(any(test, feature = "testing"))]
pub fn forge_segment(file: &[u8], change: impl FnOnce(&mut Vec<u8>)) -> Option<Vec<u8>> {
    let (mut header, rest) =
        postcard::take_from_bytes::<SegmentHeader>(file.get(MAGIC.len() + 1..)?).ok()?;
    let mut transactions = rest.get(64..)?.to_vec();
    change(&mut transactions);
    let mut rest = &transactions[..];
    header.links.end = header.links.start;
    while let Some((_, after)) = ArchivedTxn::take(rest) {
        header.links.end = next_link(&header.links.end, &rest[..rest.len() - after.len()]);
        rest = after;
    }
    Some(SegmentKey([0; 32].into()).sign(header, &transactions))
}
