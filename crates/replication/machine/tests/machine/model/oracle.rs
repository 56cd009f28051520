//! The machine's rules in their simplest form.

use holdfast_machine::{Command, Key, Malformed, Outcome, Space, SystemKey, Transaction, Write};
use holdfast_types::{RecordHeader, TxnId};
use std::collections::BTreeMap;

#[derive(Default, Clone)]
pub(crate) struct Oracle {
    pub(crate) rows: BTreeMap<Key, (u64, Vec<u8>)>,
    pub(crate) answers: BTreeMap<TxnId, Outcome>,
    pub(crate) time_ms: u64,
}

impl Oracle {
    pub(crate) fn apply(&mut self, index: u64, command: &Command) -> Outcome {
        self.time_ms = self.time_ms.max(command.proposed_at_ms());
        let Command::Transaction(txn) = command else {
            return Outcome::Applied { index };
        };
        if let Some(answer) = self.answers.get(&txn.txn_id) {
            return answer.clone();
        }
        let outcome = self.transact(index, txn);
        self.answers.insert(txn.txn_id, outcome.clone());
        outcome
    }

    fn transact(&mut self, index: u64, txn: &Transaction) -> Outcome {
        let at = |key: &[u8]| self.rows.get(key).map_or(0, |row| row.0);
        let is_bound = |write: &Write| match write {
            Write::Put(put) if put.key[0] == Space::Record as u8 => {
                RecordHeader::parse(&put.value).unwrap().txn == txn.hash()
            }
            _ => true,
        };
        let puts = |key: SystemKey| {
            let is_put =
                |write: &Write| matches!(write, Write::Put(put) if put.key == key.to_bytes());
            txn.writes.iter().any(is_put)
        };
        let epoch = SystemKey::SealEpoch.to_bytes();
        let deletes_epoch =
            |write: &Write| matches!(write, Write::Delete(delete) if delete.key == epoch);
        if puts(SystemKey::Restore) && !puts(SystemKey::SealEpoch)
            || txn.writes.iter().any(deletes_epoch)
        {
            return Outcome::Malformed(Malformed::Rows);
        }
        if !restores(txn) && !txn.writes.iter().all(is_bound) {
            return Outcome::Malformed(Malformed::Record);
        }
        if txn.txn_id.view_index() >= index {
            return Outcome::OutsideWindow;
        }
        let asserts = txn.asserts.iter().map(|(key, at)| (key.as_slice(), *at));
        let writes = txn.writes.iter().map(|write| (write.key(), write.replaces()));
        if let Some((key, _)) = asserts.chain(writes).find(|(key, seen)| at(key) != *seen) {
            return Outcome::Conflict { key: key.to_vec() };
        }
        for write in &txn.writes {
            match write {
                Write::Put(put) => self.rows.insert(put.key.clone(), (index, put.value.clone())),
                Write::Delete(delete) => self.rows.remove(&delete.key),
            };
        }
        Outcome::Applied { index }
    }
}

/// Whether the transaction may write records of a snapshot.
pub(crate) fn restores(txn: &Transaction) -> bool {
    let marker = SystemKey::Restore.to_bytes();
    txn.asserts.iter().any(|(key, at)| *key == marker && *at > 0)
}
