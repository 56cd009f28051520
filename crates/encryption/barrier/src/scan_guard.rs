//! What makes a scan safe in a transaction that writes. A commit verifies rows, not ranges, so:
//!
//! 1. A transaction that has scanned commits only if its view is linearizable. The scan then has every row that was
//!    acknowledged before the request began.
//! 2. Each scan names a [`ScanGuard`] for the rows that are written between the view and the commit.

use crate::name::Name;
use crate::txn::{Txn, TxnError};
use std::collections::BTreeSet;
use zeroize::Zeroizing;

/// Why a row that is written between a scan and the commit cannot make the transaction wrong.
#[derive(Clone, Copy)]
pub enum ScanGuard<'a> {
    /// Every writer of the range also writes this row. The scan adds it to the read set.
    Row(&'a Name),
    /// The scan looks for a duplicate of a text, and every writer passes its text to [`Txn::claim`].
    Claim,
    /// An earlier transaction has committed this mark, and every writer of the range asserts that it is not set.
    Mark(&'static str),
    /// The request takes effect at the time of its view, as a listing does. A later row comes after it.
    PointInTime,
    /// Background work repeats the scan, and finds the row then.
    Repeated,
    /// The scan counts for a limit, which requests that overlap may exceed by their number.
    SoftLimit,
    /// A missed row has this consequence, which is accepted.
    Tolerated(&'static str),
}

impl Txn {
    pub(crate) fn note_scan(&mut self, guard: ScanGuard<'_>) -> Result<(), TxnError> {
        self.has_scanned = true;
        if let ScanGuard::Row(name) = guard {
            self.contains(name)?;
        }
        Ok(())
    }

    /// Whether it writes after a scan that may lack acknowledged rows. It must then be evaluated on linearizable state.
    #[must_use]
    pub fn writes_on_stale_scan(&self) -> bool {
        self.has_scanned && !self.is_linearizable() && self.has_writes()
    }

    /// Makes this transaction conflict with a concurrent one that claims the same text, in any case. Writes one of 256 empty
    /// records below `claims`, so most other texts do not conflict.
    pub fn claim(&mut self, claims: &Name, text: &str) -> Result<(), TxnError> {
        let [slot, ..] = *blake3::hash(text.to_lowercase().as_bytes()).as_bytes();
        self.put(&claims.clone().with(slot.to_string()), Zeroizing::default())
    }

    /// Notes that this transaction sets the [`ScanGuard::Mark`] of a token, so that the scans can follow its commit.
    pub fn note_marked_token(&mut self, key: &str) {
        self.marked_tokens.insert(key.to_owned());
    }

    /// The keys given to [`Txn::note_marked_token`].
    pub fn take_marked_tokens(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.marked_tokens)
    }
}
