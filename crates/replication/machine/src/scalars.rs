//! The machine's scalars, stored in one row of [`Space::Machine`].
//!
//! ```text
//! format (1) ‖ last index (8) ‖ clock (8) ‖ count of transactions (8)
//!   ‖ count of checkpoints (1) ‖ (index (8) ‖ summary (32))* ‖ digest (2048)
//! ```
//! Big endian, except for the lanes of the digest, which are little endian. Since format 2 of the state, the first byte is
//! 2, and the index after which the digest is faster (8) is at the end.

use crate::digest::{DIGEST_BYTES, Digest};
use crate::replica::StorageFault;
use crate::row::Space;

const FORMAT: u8 = 1;
const FORMAT_FASTER_DIGEST: u8 = 2;
/// Number of checkpoints kept. Nodes compare them by gossip, so one may be this many checkpoints behind another.
pub const CHECKPOINTS_KEPT: usize = 8;

/// The summary of the state at one log entry. It is the same on every healthy node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CheckpointMark {
    /// Index of the entry.
    pub index: u64,
    /// [`crate::Machine::summary`] after that entry.
    pub summary: [u8; 32],
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Scalars {
    /// Index of the last command applied; 0 before the first.
    pub(crate) last_index: u64,
    /// The highest `proposed_at_ms` so far.
    pub(crate) time_ms: u64,
    /// Number of transactions so far; determines the ring slot of the next one.
    pub(crate) txn_count: u64,
    /// Oldest first, at most [`CHECKPOINTS_KEPT`].
    pub(crate) checkpoints: Vec<CheckpointMark>,
    pub(crate) digest: Digest,
}

impl Scalars {
    pub(crate) const fn new(digest: Digest) -> Self {
        Self { last_index: 0, time_ms: 0, txn_count: 0, checkpoints: Vec::new(), digest }
    }

    pub(crate) fn key() -> Vec<u8> {
        let mut key = vec![Space::Machine as u8];
        key.extend_from_slice(b"scalars");
        key
    }

    /// The hash that nodes compare. It covers everything but the checkpoints.
    pub(crate) fn summary(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_derive_key("holdfast machine summary v1");
        hasher.update(&self.last_index.to_be_bytes());
        hasher.update(&self.time_ms.to_be_bytes());
        hasher.update(&self.txn_count.to_be_bytes());
        hasher.update(&self.digest.to_bytes());
        *hasher.finalize().as_bytes()
    }

    pub(crate) fn note_checkpoint(&mut self) {
        if self.checkpoints.len() == CHECKPOINTS_KEPT {
            self.checkpoints.remove(0);
        }
        self.checkpoints.push(CheckpointMark { index: self.last_index, summary: self.summary() });
        assert!(self.checkpoints.len() <= CHECKPOINTS_KEPT, "only the latest checkpoints are kept");
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let count = u8::try_from(self.checkpoints.len()).expect("at most CHECKPOINTS_KEPT");
        let fast_after = self.digest.fast_after();
        let mut out = vec![match fast_after {
            0 => FORMAT,
            _ => FORMAT_FASTER_DIGEST,
        }];
        for number in [self.last_index, self.time_ms, self.txn_count] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.push(count);
        for mark in &self.checkpoints {
            out.extend_from_slice(&mark.index.to_be_bytes());
            out.extend_from_slice(&mark.summary);
        }
        out.extend_from_slice(&self.digest.to_bytes());
        if fast_after > 0 {
            out.extend_from_slice(&fast_after.to_be_bytes());
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StorageFault> {
        Self::parse(bytes)
            .ok_or_else(|| StorageFault("the machine's scalars are corrupt".to_owned()))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (&format, mut rest) = bytes.split_first()?;
        if format != FORMAT && format != FORMAT_FASTER_DIGEST {
            return None;
        }
        let last_index = take_u64(&mut rest)?;
        let time_ms = take_u64(&mut rest)?;
        let txn_count = take_u64(&mut rest)?;
        let count = usize::from(*rest.split_off_first()?);
        if count > CHECKPOINTS_KEPT {
            return None;
        }
        let mut checkpoints = Vec::with_capacity(count);
        for _ in 0..count {
            let index = take_u64(&mut rest)?;
            let (summary, tail) = rest.split_first_chunk::<32>()?;
            rest = tail;
            checkpoints.push(CheckpointMark { index, summary: *summary });
        }
        let (digest, mut rest) = rest.split_first_chunk::<DIGEST_BYTES>()?;
        let mut digest = Digest::from_bytes(digest);
        if format == FORMAT_FASTER_DIGEST {
            digest.set_fast_after(take_u64(&mut rest)?);
        }
        if !rest.is_empty() {
            return None;
        }
        Some(Self { last_index, time_ms, txn_count, checkpoints, digest })
    }
}

fn take_u64(rest: &mut &[u8]) -> Option<u64> {
    let (head, tail) = rest.split_first_chunk::<8>()?;
    *rest = tail;
    Some(u64::from_be_bytes(*head))
}
