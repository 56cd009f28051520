//! Remembers the outcomes of at least the last `DEDUPE_ENTRIES` transactions.
//!
//! Conflicts are remembered too: the proposer may already have evaluated the request again, so the first transaction
//! must not succeed when it is proposed a second time.
//!
//! From format 5 on, outcomes are stored in a [`ring`], before that in [`rows`] of their own. The transaction that
//! raises the format moves them.

mod ring;
mod rows;

pub use ring::OutcomeIndex;

use crate::batch::{Batch, Table};
use crate::command::Outcome;
use crate::replica::{StorageFault, View};
use holdfast_types::TxnId;
use holdfast_types::limits::DEDUPE_ENTRIES;
use serde::{Deserialize, Serialize};

/// The outcome of a transaction, and the index of the log entry that had it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Remembered {
    pub(crate) id: TxnId,
    pub(crate) index: u64,
    pub(crate) outcome: Outcome,
}

fn corrupt() -> StorageFault {
    StorageFault("a stored outcome is missing or corrupt".to_owned())
}

/// The stored outcomes. Transactions are numbered from 0, and `count` is always the number of the next one.
pub(crate) struct Outcomes {
    is_ring: bool,
    /// The slot of each outcome in the ring; empty until there is a ring.
    pub(crate) index: OutcomeIndex,
}

impl Outcomes {
    pub(crate) fn load(
        table: &impl Table,
        is_ring: bool,
        count: u64,
    ) -> Result<Self, StorageFault> {
        let index = OutcomeIndex::default();
        if is_ring {
            index.load(table, count)?;
        }
        Ok(Self { is_ring, index })
    }

    pub(crate) const fn is_ring(&self) -> bool {
        self.is_ring
    }

    /// The outcome of this transaction, if it is remembered.
    pub(crate) fn find(
        &self,
        table: &impl Table,
        batch: &Batch,
        id: TxnId,
    ) -> Result<Option<Outcome>, StorageFault> {
        let get = |key: &[u8]| batch.row(table, key);
        let found = match self.is_ring {
            true => self.index.find(get, id),
            false => rows::find(get, id),
        };
        Ok(found?.map(|found| found.outcome))
    }

    /// Stores an outcome, in place of the oldest. Returns it as it will be found.
    pub(crate) fn store(
        &self,
        table: &impl Table,
        batch: &mut Batch,
        count: u64,
        mut new: Remembered,
    ) -> Result<Outcome, StorageFault> {
        match self.is_ring {
            true => self.index.store(table, batch, count, &mut new)?,
            false => rows::store(table, batch, count, &new)?,
        }
        Ok(new.outcome)
    }

    /// Moves all outcomes into the ring.
    pub(crate) fn migrate(
        &mut self,
        table: &impl Table,
        batch: &mut Batch,
        count: u64,
    ) -> Result<(), StorageFault> {
        for number in count.saturating_sub(DEDUPE_ENTRIES)..count {
            let mut moved = rows::take(table, batch, number)?;
            self.index.store(table, batch, number, &mut moved)?;
        }
        self.is_ring = true;
        Ok(())
    }
}

/// The outcome of a transaction and the index of the log entry that had it. `None` if there was none so far, or it is not
/// remembered any more.
pub fn outcome_of(view: &dyn View, txn_id: TxnId) -> Result<Option<(u64, Outcome)>, StorageFault> {
    let get = |key: &[u8]| view.get(key);
    // The index is shared with newer views, so it does not tell whether this one has a ring.
    let found = match view.outcomes().map(|index| index.find(get, txn_id)) {
        None | Some(Ok(None)) => rows::find(get, txn_id),
        Some(found) => found,
    };
    Ok(found?.map(|found| (found.index, found.outcome)))
}

/// Tells which log entries took effect. For consecutive entries, it reads each row of the ring once.
pub struct AppliedIndexes<'a> {
    view: &'a dyn View,
    row: Vec<Remembered>,
}

impl<'a> AppliedIndexes<'a> {
    #[must_use]
    pub fn new(view: &'a dyn View) -> Self {
        Self { view, row: Vec::new() }
    }

    /// Whether the transaction in the entry at `index` was applied there. `None` if that is not remembered.
    pub fn took_effect(&mut self, id: TxnId, index: u64) -> Result<Option<bool>, StorageFault> {
        let find = |row: &[Remembered]| {
            row.iter()
                .find(|found| found.id == id)
                .map(|found| (found.index, found.outcome.clone()))
        };
        let mut found = find(&self.row);
        if found.is_none() {
            found = outcome_of(self.view, id)?;
            if let Some(ring) = self.view.outcomes() {
                self.row = ring.row_of(|key| self.view.get(key), id)?;
            }
        }
        // An outcome from a later entry is that of a repetition, after the first one was forgotten.
        Ok(found
            .filter(|(at, _)| *at <= index)
            .map(|(_, outcome)| outcome == Outcome::Applied { index }))
    }
}
