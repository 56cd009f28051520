//! Outcomes up to format 4. There are two rows per transaction: its outcome by id, and its id in a slot that determines
//! which outcome to delete next.

use super::{Remembered, corrupt};
use crate::batch::{Batch, Table};
use crate::command::Key;
use crate::replica::StorageFault;
use crate::row::{Row, Space, encode_row};
use holdfast_types::TxnId;
use holdfast_types::limits::DEDUPE_ENTRIES;

fn outcome_key(id: TxnId) -> Key {
    [&[Space::Dedupe as u8], &id.0[..]].concat()
}

fn slot_key(number: u64) -> Key {
    let slot = (number % DEDUPE_ENTRIES).to_be_bytes();
    [&[Space::DedupeRing as u8], &slot[..]].concat()
}

pub(super) fn find(
    get: impl Fn(&[u8]) -> Result<Option<Row>, StorageFault>,
    id: TxnId,
) -> Result<Option<Remembered>, StorageFault> {
    let Some(row) = get(&outcome_key(id))? else {
        return Ok(None);
    };
    Ok(Some(Remembered {
        id,
        index: row.written_at,
        outcome: postcard::from_bytes(&row.value).map_err(|_| corrupt())?,
    }))
}

/// Deletes the rows of the transaction with this number, and returns its outcome.
pub(super) fn take(
    table: &impl Table,
    batch: &mut Batch,
    number: u64,
) -> Result<Remembered, StorageFault> {
    let slot = batch.row(table, &slot_key(number))?.ok_or_else(corrupt)?;
    let id = TxnId(slot.value.try_into().map_err(|_| corrupt())?);
    let found = find(|key| batch.row(table, key), id)?.ok_or_else(corrupt)?;
    batch.delete(slot_key(number));
    batch.delete(outcome_key(id));
    Ok(found)
}

pub(super) fn store(
    table: &impl Table,
    batch: &mut Batch,
    number: u64,
    new: &Remembered,
) -> Result<(), StorageFault> {
    if let Some(oldest) = number.checked_sub(DEDUPE_ENTRIES) {
        take(table, batch, oldest)?;
    }
    let value = postcard::to_vec(&new.outcome).expect("an outcome can always be serialized");
    batch.put(outcome_key(new.id), encode_row(new.index, &value));
    batch.put(slot_key(number), encode_row(new.index, &new.id.0));
    Ok(())
}
