//! Transactions under a read lease: they use the local state, record what they read, and are confirmed afterwards.
//!
//! Reads are recorded at the view, because the read set of a commit omits scans, outcomes and the seal count.

use crate::txn::Txn;
use holdfast_machine::{Key, OutcomeIndex, Position, ReadSet, Row, StorageFault, View};
use parking_lot::Mutex;
use std::sync::Arc;

/// What a transaction under a lease has read so far.
pub(crate) type Recorded = Arc<Mutex<ReadSet>>;

/// A view that records what is read from it.
pub(crate) struct RecordingView {
    pub(crate) view: Box<dyn View>,
    pub(crate) reads: Recorded,
}

impl View for RecordingView {
    fn position(&self) -> Position {
        self.view.position()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Row>, StorageFault> {
        self.reads.lock().add_key(key);
        self.view.get(key)
    }

    fn written_at(&self, key: &[u8]) -> Result<u64, StorageFault> {
        self.reads.lock().add_key(key);
        self.view.written_at(key)
    }

    fn outcomes(&self) -> Option<&OutcomeIndex> {
        self.reads.lock().everything = true;
        self.view.outcomes()
    }

    fn scan(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        self.reads.lock().add_prefix(prefix);
        self.view.scan(prefix, from, limit)
    }

    fn scan_bytes(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        self.reads.lock().add_prefix(prefix);
        self.view.scan_bytes(prefix, from, limit, bytes)
    }

    fn scan_keys(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Key>, StorageFault> {
        self.reads.lock().add_prefix(prefix);
        self.view.scan_keys(prefix, from, limit)
    }
}

impl Txn {
    /// Whether it was begun with [`crate::Barrier::begin_leased`].
    #[must_use]
    pub const fn is_leased(&self) -> bool {
        self.leased.is_some()
    }

    /// Whether everything that was read so far is linearizable because of this node's read lease. If not, the result
    /// must not be used. Does not change [`Txn::is_linearizable`].
    #[must_use]
    pub fn confirm_lease(&self) -> bool {
        match (&self.leased, &self.replica) {
            (Some(reads), Some(replica)) => replica.confirm_read(self.index(), &reads.lock()),
            _ => false,
        }
    }

    /// Whether the machine's clock has reached this time. Unlike a comparison with [`Txn::now_ms`], it lets a read under a
    /// lease stay local while entries that advance the clock are pending, unless one of them reaches the deadline.
    #[must_use]
    pub fn has_passed(&self, deadline_ms: u64) -> bool {
        let has_passed = self.view.position().time_ms >= deadline_ms;
        if !has_passed {
            self.depends_on(|reads| reads.add_deadline(deadline_ms));
        }
        has_passed
    }

    /// Records an input of the result that the view does not see.
    pub(crate) fn depends_on(&self, add: impl FnOnce(&mut ReadSet)) {
        if let Some(reads) = &self.leased {
            add(&mut reads.lock());
        }
    }
}
