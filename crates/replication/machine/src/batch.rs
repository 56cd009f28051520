//! The table that the machine reads and the batch that it writes. Later entries of a batch see the changes of earlier
//! ones.

use crate::command::Key;
use crate::replica::StorageFault;
use crate::row::Row;
use std::collections::BTreeMap;

/// Stored rows as bytes. They do not change while a batch is filled.
pub trait Table {
    /// The stored row of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault>;

    /// The index at which the row of a key was last written; 0 if there is none.
    fn written_at(&self, key: &[u8]) -> Result<u64, StorageFault> {
        self.get(key)?.map_or(Ok(0), |row| Row::written_at(&row))
    }
}

/// Changes to make in one atomic write. The last change of a key wins.
#[derive(Default, Debug, PartialEq, Eq)]
pub struct Batch {
    changes: BTreeMap<Key, Option<Vec<u8>>>,
}

impl Batch {
    /// An empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether it has no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The changes in key order: the new row, or `None` for a deletion.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.changes.iter().map(|(key, row)| (key.as_slice(), row.as_deref()))
    }

    /// The changes in key order, like [`Batch::iter`].
    pub fn into_rows(self) -> impl Iterator<Item = (Key, Option<Vec<u8>>)> {
        self.changes.into_iter()
    }

    /// Stores `row` under `key`.
    pub(crate) fn put(&mut self, key: Key, row: Vec<u8>) {
        self.changes.insert(key, Some(row));
    }

    /// Deletes `key`.
    pub(crate) fn delete(&mut self, key: Key) {
        self.changes.insert(key, None);
    }

    /// The row of `key` after this batch.
    pub(crate) fn get(
        &self,
        table: &impl Table,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageFault> {
        match self.changes.get(key) {
            Some(change) => Ok(change.clone()),
            None => table.get(key),
        }
    }

    /// The same, decoded.
    pub(crate) fn row(&self, table: &impl Table, key: &[u8]) -> Result<Option<Row>, StorageFault> {
        self.get(table, key)?.as_deref().map(Row::decode).transpose()
    }

    /// Like [`Batch::get`], without a copy, for a row that is then put again.
    pub(crate) fn take(
        &mut self,
        table: &impl Table,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageFault> {
        self.changes.remove(key).map_or_else(|| table.get(key), Ok)
    }

    /// The index at which the row of `key` was last written, after this batch; 0 if there is none.
    pub(crate) fn written_at(&self, table: &impl Table, key: &[u8]) -> Result<u64, StorageFault> {
        match self.changes.get(key) {
            Some(change) => change.as_deref().map_or(Ok(0), Row::written_at),
            None => table.written_at(key),
        }
    }
}
