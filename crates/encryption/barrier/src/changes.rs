//! What committed transactions changed, read from the log.
//!
//! The log contains the names and values of all writes, encrypted. So an unsealed node can tell what has changed, without
//! anything being written for it and without work while nobody asks. Invariants:
//! - transactions that were refused or repeated are left out;
//! - if any transaction after the requested index may be missing, the answer is `None`.

use crate::barrier::{Barrier, BeginError};
use crate::hmac::HmacPurpose;
use crate::keys::{components_start, decrypt_components};
use crate::name::Name;
use crate::restore_effects::Restored;
use crate::rotate_records::place_of;
use crate::serialization::{self, Stored};
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Key, Outcome, Row, Space, SystemKey, Transaction, Write, outcome_of};
use holdfast_types::Class;

/// Size of the part of the log that is read at once, in bytes.
const PART_BYTES: usize = 512 * 1024;

/// What a part of the log changed in secrets engines.
pub struct Changes {
    /// Oldest first.
    pub transactions: Vec<CommittedChanges>,
    /// Index of the last entry of this part.
    pub upto: u64,
}

/// The records of secrets engines that a transaction changed.
pub struct CommittedChanges {
    /// Its log index.
    pub index: u64,
    /// When the leader received it, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Records below one name are next to each other.
    pub records: Vec<ChangedRecord>,
}

/// A record that a transaction changed.
pub struct ChangedRecord {
    /// Its name.
    pub name: Name,
    /// The components of that name.
    pub components: Vec<String>,
    /// What happened to it.
    pub change: RecordChange,
    key: Key,
    row: Option<Row>,
}

/// What happened to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordChange {
    /// It did not exist before.
    Created,
    /// It has a new value.
    Replaced,
    /// It does not exist any more.
    Deleted,
}

impl Barrier {
    /// What transactions after the entry at `after` changed. `None` if the log does not go back that far, or a snapshot was
    /// restored since. Leaves out transactions that write the record `rewritten`: they only encrypt records again.
    ///
    /// The returned transaction can open the values, and sees at least the state after these changes.
    ///
    /// # Errors
    /// When this node is sealed, its disk fails, or a name cannot be decrypted.
    pub fn changes_after(
        &self,
        after: u64,
        rewritten: &Name,
    ) -> Result<Option<(Txn, Changes)>, TxnError> {
        self.changes(after, PART_BYTES, rewritten)
    }

    /// Like [`Barrier::changes_after`], for the entry at `index` only.
    pub fn changes_at(
        &self,
        index: u64,
        rewritten: &Name,
    ) -> Result<Option<(Txn, CommittedChanges)>, TxnError> {
        let part = self.changes(index.saturating_sub(1), 0, rewritten)?;
        Ok(part.and_then(|(txn, changes)| {
            let mut all = changes.transactions.into_iter();
            Some((txn, all.find(|found| found.index == index)?))
        }))
    }

    fn changes(
        &self,
        after: u64,
        bytes: usize,
        rewritten: &Name,
    ) -> Result<Option<(Txn, Changes)>, TxnError> {
        let log = self.replica().read_log(after, bytes)?;
        // It begins afterwards, so that it sees the outcomes of all these entries.
        let mut txn = self.begin_local().map_err(|why| match why {
            BeginError::Storage(fault) => TxnError::Storage(fault),
            _ => TxnError::Sealed,
        })?;
        let Some(log) = log else { return Ok(None) };
        if Restored::of(&*txn.view)?.is_some_and(|(_, restored_at)| restored_at > after) {
            return Ok(None);
        }
        let rewritten = txn.encrypt_name(rewritten)?.key.clone();
        let mut changes = Changes { transactions: Vec::new(), upto: log.upto };
        for (index, transaction) in log.transactions {
            let mut writes = transaction.writes.iter();
            if !writes.clone().any(is_of_engine) || writes.any(|write| write.key() == rewritten) {
                continue;
            }
            // A repeated transaction has the outcome of its first entry.
            match outcome_of(&*txn.view, transaction.txn_id)? {
                None => return Ok(None),
                Some((at, Outcome::Applied { .. })) if at == index => {
                    changes.transactions.push(txn.decrypt_changes(index, transaction)?);
                }
                Some(_) => {}
            }
        }
        Ok(Some((txn, changes)))
    }
}

fn is_of_engine(write: &Write) -> bool {
    let is_record = write.key().first() == Some(&(Space::Record as u8));
    is_record && place_of(write.key()).is_some_and(|place| place.class == Class::Engine)
}

impl Txn {
    fn decrypt_changes(
        &mut self,
        index: u64,
        transaction: Transaction,
    ) -> Result<CommittedChanges, TxnError> {
        let mut records = Vec::new();
        for write in transaction.writes.into_iter().filter(is_of_engine) {
            let name = match self.decrypt_name(write.key()) {
                Ok(name) => name,
                // It was deleted since.
                Err(TxnError::NoNamespace) => continue,
                Err(other) => return Err(other),
            };
            records.push(match write {
                Write::Put(put) => ChangedRecord {
                    components: name.components().map(str::to_owned).collect(),
                    name,
                    change: match put.replaces {
                        0 => RecordChange::Created,
                        _ => RecordChange::Replaced,
                    },
                    key: put.key,
                    row: Some(Row { written_at: index, value: put.value }),
                },
                Write::Delete(delete) => ChangedRecord {
                    components: name.components().map(str::to_owned).collect(),
                    name,
                    change: RecordChange::Deleted,
                    key: delete.key,
                    row: None,
                },
            });
        }
        Ok(CommittedChanges { index, at_ms: transaction.proposed_at_ms, records })
    }

    fn decrypt_name(&mut self, key: &[u8]) -> Result<Name, TxnError> {
        let name = place_of(key).ok_or(TxnError::Corrupt("key"))?;
        let keys = self.namespace_keys(name.namespace)?;
        let root = keys.names.root(name.namespace, name.class);
        let components = decrypt_components(&keys.names, root, key, components_start(name.class))?;
        Ok(components.iter().fold(name, Name::with))
    }

    /// The value that a changed record got. `None` if it was deleted, or its key was erased after a rotation.
    #[must_use]
    pub fn changed_value<T: Stored>(&self, changed: &ChangedRecord) -> Option<T> {
        let name = &changed.name;
        let row = changed.row.as_ref()?;
        let plain = self.decrypt(name.namespace, name.class, &changed.key, row);
        serialization::decode(&plain.ok()?)
    }

    /// Identifies the history that log indexes belong to. It changes when a snapshot is restored, and when entries were lost
    /// with a majority of the nodes: then the same index is given to another entry.
    pub fn history(&self) -> Result<u32, TxnError> {
        let recovery = self.view.get(&SystemKey::Recovery.to_bytes())?;
        let recovered_at = recovery.map_or(0, |row| row.written_at);
        let [a, b, c, d, ..] = self.hmac(HmacPurpose::HISTORY, &[&recovered_at.to_be_bytes()]);
        Ok(u32::from_be_bytes([a, b, c, d]))
    }
}
