//! Recomputes the digest from the rows on disk, and compares it with the one that was maintained while applying.

use super::store::StateStore;
use super::view::StateView;
use holdfast_machine::{Digest, Machine, StorageFault};

/// The rows do not match the digest: the disk was modified, restored or damaged, or a command was applied wrongly.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the digest of the state does not match at index {index}: stored {stored}, recomputed {recomputed}"
)]
pub struct DigestMismatch {
    /// Applied index at which it was checked.
    pub index: u64,
    /// Digest maintained while applying.
    pub stored: Digest,
    /// Digest of a full scan.
    pub recomputed: Digest,
}

/// Why the state could not be verified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The digest does not match.
    #[error(transparent)]
    Mismatch(#[from] DigestMismatch),
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] StorageFault),
}

/// A scan of all rows of one view, in steps. It does not block `apply`, and later writes do not affect it.
pub struct DigestCheck {
    view: StateView,
    stored: Digest,
    recomputed: Digest,
    /// The first key of the next step.
    next: Vec<u8>,
}

impl DigestCheck {
    /// Reads up to `rows_max` rows and about `bytes_max` bytes, but at least one row. Returns the check while rows are
    /// left, and `None` when the digest matches. Blocks on the disk.
    ///
    /// # Errors
    /// If the digest does not match, or the disk fails.
    pub fn step(mut self, rows_max: usize, bytes_max: usize) -> Result<Option<Self>, VerifyError> {
        let (mut rows, mut bytes, mut next) = (0, 0, None);
        let recomputed = &mut self.recomputed;
        self.view
            .pinned
            .rows
            .walk(&[], &self.next, &mut |key, row| {
                if rows > 0 && (rows >= rows_max || bytes >= bytes_max) {
                    next = Some(key.to_vec());
                    return Ok(false);
                }
                recomputed.absorb(key, row);
                rows += 1;
                bytes += key.len() + row.len();
                Ok(true)
            })
            .map_err(|fault| self.view.faults.raise(fault))?;
        match next {
            Some(next) => Ok(Some(Self { next, ..self })),
            None if self.recomputed == self.stored => Ok(None),
            None => Err(VerifyError::Mismatch(DigestMismatch {
                index: self.view.applied.position.index,
                stored: self.stored,
                recomputed: self.recomputed,
            })),
        }
    }
}

impl StateStore {
    /// Begins to check the digest at the applied position.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn check_digest(&self) -> Result<DigestCheck, StorageFault> {
        let view = self.view();
        let machine = Machine::load(&*view.pinned).map_err(|fault| self.faults.raise(fault))?;
        Ok(DigestCheck {
            view,
            stored: machine.digest().clone(),
            recomputed: machine.digest().without_rows(),
            next: Vec::new(),
        })
    }

    /// Does a whole [`DigestCheck`] at once, and returns the digest. Takes about 3 s per million rows.
    ///
    /// # Errors
    /// If the digest does not match, or the disk fails.
    pub fn verify_digest(&self) -> Result<Digest, VerifyError> {
        let check = self.check_digest()?;
        let digest = check.stored.clone();
        check.step(usize::MAX, usize::MAX).map(|_| digest)
    }
}
