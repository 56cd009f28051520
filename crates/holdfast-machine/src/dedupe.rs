//! Remembers the outcomes of the last `DEDUPE_ENTRIES` transactions.
//!
//! Conflicts are remembered too: the proposer may already have evaluated the request again, so the first transaction
//! must not succeed when it is proposed a second time. There are two rows per transaction: its outcome by id, and its
//! id in a ring that determines which outcome to delete next.

use crate::batch::{Batch, Table};
use crate::command::{Key, Outcome};
use crate::replica::{StorageFault, View};
use crate::row::{Space, encode_row, split_row};
use holdfast_types::TxnId;
use holdfast_types::limits::DEDUPE_ENTRIES;
use std::collections::{HashSet, VecDeque};

/// The remembered transactions that this process has applied. Once these are all, a new transaction costs no reads of the table.
#[derive(Default)]
pub(crate) struct Recent {
    ids: HashSet<TxnId>,
    oldest_first: VecDeque<TxnId>,
}

impl Recent {
    /// Whether this transaction may be remembered, after `txn_count` transactions.
    pub(crate) fn may_have(&self, txn_id: TxnId, txn_count: u64) -> bool {
        let has_all = self.ids.len() as u64 == txn_count.min(DEDUPE_ENTRIES);
        !has_all || self.ids.contains(&txn_id)
    }

    /// The transaction that the next one evicts, if it is known here.
    pub(crate) fn oldest(&self) -> Option<TxnId> {
        let is_full = self.ids.len() as u64 == DEDUPE_ENTRIES;
        is_full.then(|| self.oldest_first.front().copied())?
    }

    pub(crate) fn add(&mut self, txn_id: TxnId) {
        if let Some(oldest) = self.oldest() {
            self.oldest_first.pop_front();
            self.ids.remove(&oldest);
        }
        self.oldest_first.push_back(txn_id);
        self.ids.insert(txn_id);
    }
}

fn outcome_key(txn_id: TxnId) -> Key {
    [&[Space::Dedupe as u8], &txn_id.0[..]].concat()
}

fn ring_key(txn_count: u64) -> Key {
    let slot = (txn_count % DEDUPE_ENTRIES).to_be_bytes();
    [&[Space::DedupeRing as u8], &slot[..]].concat()
}

/// The outcome of this transaction, if it is remembered.
pub(crate) fn find_outcome(
    table: &impl Table,
    batch: &Batch,
    txn_id: TxnId,
) -> Result<Option<Outcome>, StorageFault> {
    let Some(row) = batch.get(table, &outcome_key(txn_id))? else {
        return Ok(None);
    };
    let (_, value) = split_row(&row)?;
    postcard::from_bytes(value)
        .map(Some)
        .map_err(|_| StorageFault("a stored outcome is corrupt".to_owned()))
}

/// The outcome of a transaction and the index of the log entry that had it. `None` if there was none so far, or it is not
/// remembered any more.
///
/// # Errors
/// If the disk fails.
pub fn outcome_of(view: &dyn View, txn_id: TxnId) -> Result<Option<(u64, Outcome)>, StorageFault> {
    let Some(row) = view.get(&outcome_key(txn_id))? else {
        return Ok(None);
    };
    let outcome = postcard::from_bytes(&row.value)
        .map_err(|_| StorageFault("a stored outcome is corrupt".to_owned()))?;
    Ok(Some((row.written_at, outcome)))
}

/// Id of the transaction whose outcome must be deleted to make room for another.
pub(crate) fn find_evicted(
    table: &impl Table,
    batch: &Batch,
    txn_count: u64,
) -> Result<Option<TxnId>, StorageFault> {
    if txn_count < DEDUPE_ENTRIES {
        return Ok(None);
    }
    let row = batch.get(table, &ring_key(txn_count))?;
    let id = row.as_deref().map(split_row).transpose()?;
    let id = id.and_then(|(_, id)| id.try_into().ok());
    let id = id.ok_or_else(|| {
        StorageFault("a slot of the deduplication ring is missing or corrupt".to_owned())
    })?;
    Ok(Some(TxnId(id)))
}

/// Stores an outcome and deletes that of `evicted`.
pub(crate) fn store_outcome(
    batch: &mut Batch,
    index: u64,
    txn_count: u64,
    txn_id: TxnId,
    outcome: &Outcome,
    evicted: Option<TxnId>,
) {
    if let Some(old) = evicted {
        batch.delete(outcome_key(old));
    }
    let value = postcard::to_allocvec(outcome).expect("an outcome can always be serialized");
    batch.put(outcome_key(txn_id), encode_row(index, &value));
    batch.put(ring_key(txn_count), encode_row(index, &txn_id.0));
}
