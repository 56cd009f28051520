//! Outcomes from format 5 on: a ring of rows with the outcomes of 64 consecutive transactions each. A batch of
//! transactions changes one or two rows, and an index in memory tells that a new transaction is in none of them.
//!
//! ```text
//! 6 ‖ slot (2, big endian)     (id (16) ‖ log index ‖ outcome)*, encoded with `postcard`
//! ```

use super::{Remembered, corrupt};
use crate::batch::{Batch, Table};
use crate::command::Outcome;
use crate::replica::StorageFault;
use crate::row::{Row, Space, encode_row};
use holdfast_types::TxnId;
use holdfast_types::limits::DEDUPE_ENTRIES;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;

const PER_ROW: u64 = 64;
/// One more than the remembered outcomes fill, because the newest row is not full.
const SLOTS: u64 = DEDUPE_ENTRIES / PER_ROW + 1;
/// Bytes of the key that a conflict keeps, so that rows stay small. They show the namespace and the class of a record.
const CONFLICT_KEY_BYTES: usize = 32;

/// The slots of the remembered transactions. A machine shares it with all its views: it only tells which row to read.
#[derive(Clone, Default)]
pub struct OutcomeIndex(Arc<RwLock<HashMap<TxnId, u16>>>);

fn slot_of(number: u64) -> u16 {
    u16::try_from(number / PER_ROW % SLOTS).expect("there are few slots")
}

const fn key_of(slot: u16) -> [u8; 3] {
    let [high, low] = slot.to_be_bytes();
    [Space::Outcomes as u8, high, low]
}

fn decode(row: Option<Row>) -> Result<Vec<Remembered>, StorageFault> {
    let mut rest = row.as_ref().map_or(&[][..], |row| &row.value);
    let mut all = Vec::new();
    while !rest.is_empty() {
        let (one, after) = postcard::take_from_bytes(rest).map_err(|_| corrupt())?;
        all.push(one);
        rest = after;
    }
    Ok(all)
}

impl OutcomeIndex {
    /// Reads the ring after `count` transactions.
    pub(super) fn load(&self, table: &impl Table, count: u64) -> Result<(), StorageFault> {
        let (mut slots, unchanged) = (self.0.write(), Batch::new());
        for row in 0..count.div_ceil(PER_ROW).min(SLOTS) {
            let slot = slot_of(row * PER_ROW);
            let found = decode(unchanged.row(table, &key_of(slot))?)?;
            slots.extend(found.iter().map(|found| (found.id, slot)));
        }
        // A forgotten transaction could be applied twice.
        match slots.len() as u64 >= count.min(DEDUPE_ENTRIES) {
            true => Ok(()),
            false => Err(corrupt()),
        }
    }

    pub(super) fn find(
        &self,
        get: impl Fn(&[u8]) -> Result<Option<Row>, StorageFault>,
        id: TxnId,
    ) -> Result<Option<Remembered>, StorageFault> {
        Ok(self.row_of(get, id)?.into_iter().find(|found| found.id == id))
    }

    /// The outcomes in the row that has this one; none if it is forgotten.
    pub(super) fn row_of(
        &self,
        get: impl Fn(&[u8]) -> Result<Option<Row>, StorageFault>,
        id: TxnId,
    ) -> Result<Vec<Remembered>, StorageFault> {
        let slot = self.0.read().get(&id).copied();
        slot.map_or(Ok(Vec::new()), |slot| decode(get(&key_of(slot))?))
    }

    /// Appends the outcome of the transaction with this number. The first one of a row evicts all that the row had.
    pub(super) fn store(
        &self,
        table: &impl Table,
        batch: &mut Batch,
        number: u64,
        new: &mut Remembered,
    ) -> Result<(), StorageFault> {
        if let Outcome::Conflict { key } = &mut new.outcome {
            key.truncate(CONFLICT_KEY_BYTES);
        }
        let slot = slot_of(number);
        let key = key_of(slot);
        let mut row = None;
        if number.is_multiple_of(PER_ROW) {
            let evicted = decode(batch.row(table, &key)?)?;
            let mut slots = self.0.write();
            for old in evicted {
                slots.remove(&old.id);
            }
        } else {
            row = batch.take(table, &key)?;
        }
        let row = row.unwrap_or_else(|| encode_row(new.index, &[]));
        let row =
            postcard::serialize_with_flavor(new, row).expect("an outcome can always be serialized");
        batch.put(key.to_vec(), row);
        self.0.write().insert(new.id, slot);
        Ok(())
    }
}
