//! Proves that a restored state can be decrypted.

use super::format::{PART_BYTES, PART_ROWS};
use crate::rotate_records::place_of;
use crate::txn::{Txn, TxnError};
use holdfast_machine::Space;

/// Numbers of records, by what happened when they were decrypted.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct DecryptedRecords {
    /// Decrypted and authenticated.
    pub decrypted: u64,
    /// Left over from deleted namespaces, whose keys are erased.
    pub erased: u64,
    /// All others.
    pub damaged: u64,
}

impl Txn {
    /// Decrypts every record, and discards the plaintext. It blocks.
    pub fn decrypt_all(mut self) -> Result<DecryptedRecords, TxnError> {
        let prefix = [Space::Record as u8];
        let (mut counts, mut from) = (DecryptedRecords::default(), prefix.to_vec());
        loop {
            let rows = (self.view).scan_bytes(&prefix, &from, PART_ROWS, PART_BYTES)?;
            let Some((last, _)) = rows.last() else {
                return Ok(counts);
            };
            from = [last.as_slice(), &[0]].concat();
            for (key, row) in rows {
                // The keys of all namespaces would not fit the read set.
                self.asserts.clear();
                let name = place_of(&key).ok_or(TxnError::Corrupt("key"));
                let plaintext = name.and_then(|name| {
                    self.namespace_keys(name.namespace)?;
                    self.decrypt(name.namespace, name.class, &key, &row)
                });
                match plaintext {
                    Ok(_) => counts.decrypted += 1,
                    Err(TxnError::NoNamespace) => counts.erased += 1,
                    Err(TxnError::Corrupt(_)) => counts.damaged += 1,
                    Err(other) => return Err(other),
                }
            }
        }
    }
}
