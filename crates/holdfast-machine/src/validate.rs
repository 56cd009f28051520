//! Checks of a transaction that do not depend on the state.

use crate::command::{Malformed, Transaction, Write};
use crate::row::{Space, SystemKey, earlier_seal};
use holdfast_types::limits::{
    KEY_BYTES_MAX, RECORD_PLAINTEXT_BYTES_MAX, TXN_ASSERTS_MAX, TXN_BYTES_MAX, TXN_WRITES_MAX,
};
use holdfast_types::{RecordHeader, TxnHash};
use std::collections::BTreeSet;

/// Maximum size of an encrypted record in bytes. It consists of a full record, at most 12.5 %
/// padding and the overhead of encryption.
pub const VALUE_BYTES_MAX: usize =
    RECORD_PLAINTEXT_BYTES_MAX + RECORD_PLAINTEXT_BYTES_MAX / 8 + holdfast_types::RECORD_OVERHEAD;

const _: () = assert!(
    VALUE_BYTES_MAX + KEY_BYTES_MAX < TXN_BYTES_MAX,
    "the largest row fits a transaction"
);

/// Checks keys, counts, sizes and record headers.
///
/// # Errors
/// The first rule that is violated.
pub(crate) fn check(txn: &Transaction) -> Result<(), Malformed> {
    if txn.asserts.len() > TXN_ASSERTS_MAX || txn.writes.len() > TXN_WRITES_MAX {
        return Err(Malformed::Rows);
    }
    let asserted = txn.asserts.iter().map(|(key, _)| key.as_slice());
    let written = txn.writes.iter().map(Write::key);
    let mut seen = BTreeSet::new();
    let mut bytes = 0usize;
    for key in asserted.chain(written) {
        check_key(key)?;
        bytes += key.len();
        if !seen.insert(key) {
            return Err(Malformed::Rows);
        }
    }
    check_seal(txn)?;
    let hash = (!restores(txn)).then(|| txn.hash());
    for write in &txn.writes {
        bytes += check_write(write, hash)?;
    }
    if bytes > TXN_BYTES_MAX {
        return Err(Malformed::Rows);
    }
    Ok(())
}

/// The beginning and the end of a restore must seal the cluster, and the rows that show this must stay.
fn check_seal(txn: &Transaction) -> Result<(), Malformed> {
    let [restore, restored, epoch] = [
        SystemKey::Restore,
        SystemKey::Restored,
        SystemKey::SealEpoch,
    ]
    .map(SystemKey::to_bytes);
    let (mut restores, mut seals) = (false, false);
    for write in &txn.writes {
        match write {
            Write::Put(put) if put.key == restore || put.key == restored => restores = true,
            Write::Put(put) if put.key == epoch => seals = earlier_seal(&put.value).is_none(),
            Write::Delete(delete) if delete.key == epoch || delete.key == restored => {
                return Err(Malformed::Rows);
            }
            _ => {}
        }
    }
    if restores && !seals {
        return Err(Malformed::Rows);
    }
    Ok(())
}

/// Whether the transaction asserts that a snapshot is being restored. If that is wrong, it conflicts.
fn restores(txn: &Transaction) -> bool {
    let marker = SystemKey::Restore.to_bytes();
    let mut asserts = txn.asserts.iter();
    asserts.any(|(key, written_at)| *key == marker && *written_at > 0)
}

fn check_key(key: &[u8]) -> Result<(), Malformed> {
    let writable = matches!(key.first(), Some(&space) if space == Space::Record as u8 || space == Space::System as u8);
    if writable && key.len() > 1 && key.len() <= KEY_BYTES_MAX {
        Ok(())
    } else {
        Err(Malformed::Key)
    }
}

/// Returns the size of the value. `txn` is the hash that records must contain; `None` for those of a snapshot.
fn check_write(write: &Write, txn: Option<TxnHash>) -> Result<usize, Malformed> {
    match write {
        Write::Delete(delete) if delete.replaces == 0 => Err(Malformed::Rows),
        Write::Delete(_) => Ok(0),
        Write::Put(put) => {
            if put.value.len() > VALUE_BYTES_MAX {
                return Err(Malformed::Record);
            }
            if put.key.first() == Some(&(Space::Record as u8)) {
                let header = RecordHeader::parse(&put.value).map_err(|_| Malformed::Record)?;
                if txn.is_some_and(|txn| header.txn != txn) {
                    return Err(Malformed::Record);
                }
            }
            Ok(put.value.len())
        }
    }
}
