//! Recomputes the digest from the rows on disk, and compares it with the one that was maintained while applying.

use super::apply::Applier;
use super::generation::{Generation, Pinned};
use super::store::StateStore;
use crate::disk::{Disk, StateMode};
use crate::fault::Cause;
use crate::snapshot::SnapshotHeader;
use holdfast_machine::{Digest, Machine, StorageFault};
use std::path::Path;
use std::sync::Arc;

/// Rows between two progress messages: about a second.
const PROGRESS_ROWS: usize = 300_000;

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

impl VerifyError {
    /// Whether the data is known to be wrong. Otherwise it could not be read, and may be intact.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Mismatch(_) => true,
            Self::Disk(fault) => Cause::of(&fault.0) == Cause::Damage,
        }
    }
}

/// A scan of all rows of one view, in steps. It does not block `apply`, and later writes do not affect it. Its errors
/// do not stop the store: the caller decides whether the node goes on.
pub struct DigestCheck {
    pinned: Arc<Pinned>,
    index: u64,
    stored: Digest,
    recomputed: Digest,
    /// The first key of the next step.
    next: Vec<u8>,
}

impl DigestCheck {
    fn new(pinned: Arc<Pinned>, index: u64, machine: &Machine) -> Self {
        Self {
            pinned,
            index,
            stored: machine.digest().clone(),
            recomputed: machine.digest().without_rows(),
            next: Vec::new(),
        }
    }

    /// Reads up to `rows_max` rows and about `bytes_max` bytes, but at least one row. Returns the check while rows are
    /// left, and `None` when the digest matches. Blocks on the disk.
    ///
    /// # Errors
    /// If the digest does not match, or the disk fails.
    pub fn step(mut self, rows_max: usize, bytes_max: usize) -> Result<Option<Self>, VerifyError> {
        let (mut rows, mut bytes, mut next) = (0, 0, None);
        let recomputed = &mut self.recomputed;
        self.pinned.rows.walk(&[], &self.next, &mut |key, row| {
            if rows > 0 && (rows >= rows_max || bytes >= bytes_max) {
                next = Some(key.to_vec());
                return Ok(false);
            }
            recomputed.absorb(key, row);
            rows += 1;
            bytes += key.len() + row.len();
            Ok(true)
        })?;
        match next {
            Some(next) => Ok(Some(Self { next, ..self })),
            None if self.recomputed == self.stored => Ok(None),
            None => Err(VerifyError::Mismatch(DigestMismatch {
                index: self.index,
                stored: self.stored,
                recomputed: self.recomputed,
            })),
        }
    }
}

impl StateStore {
    /// Begins to check the digest at the applied position.
    pub fn check_digest(&self) -> Result<DigestCheck, StorageFault> {
        // Otherwise a state that fits into the cache would never be read from its files again.
        self.disk.evict_blocks();
        let view = self.view();
        let machine = Machine::load(&*view.pinned)?;
        Ok(DigestCheck::new(view.pinned, view.applied.position.index, &machine))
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

/// Reads all rows of a state that is not open, or of a snapshot with this header.
pub(crate) fn verify_files(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    header: Option<&SnapshotHeader>,
) -> Result<(), VerifyError> {
    let state = Applier::load(Generation::open(disk, dir.to_owned(), 0, StateMode::Inspect)?)?;
    if let Some(header) = header {
        compare_with_header(&state, header)?;
    }
    let pinned = Arc::new(Pinned::take(&state.generation));
    let mut check = DigestCheck::new(pinned, state.applied.position.index, &state.machine);
    let mut rows = 0;
    while let Some(rest) = check.step(PROGRESS_ROWS, usize::MAX)? {
        (check, rows) = (rest, rows + PROGRESS_ROWS);
        tracing::info!(rows, dir = %dir.display(), "verifying rows");
    }
    Ok(())
}

pub(super) fn compare_with_header(
    state: &Applier,
    header: &SnapshotHeader,
) -> Result<(), StorageFault> {
    let is_same = state.applied.position.index == header.index
        && state.applied.log_id.as_deref() == header.log_id.as_deref()
        && state.applied.membership.as_deref() == header.membership.as_deref()
        && state.machine.summary() == header.summary;
    if !is_same {
        let text = "the snapshot does not match its header".to_owned();
        return Err(StorageFault(text));
    }
    Ok(())
}
