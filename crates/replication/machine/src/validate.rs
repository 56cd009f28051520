//! Checks of a transaction that do not depend on the state.

use crate::calendar::Calendar;
use crate::command::{Malformed, Transaction, Write};
use crate::revision::REVISION;
use crate::row::{Space, SystemKey, earlier_seal};
use holdfast_types::limits::{
    KEY_BYTES_MAX, RECORD_PLAINTEXT_BYTES_MAX, TXN_ASSERTS_MAX, TXN_BYTES_MAX, TXN_WRITES_MAX,
};
use holdfast_types::{RecordHeader, TxnHash};

/// Maximum size of an encrypted record in bytes. It consists of a full record, at most 12.5 %
/// padding and the overhead of encryption.
pub const VALUE_BYTES_MAX: usize =
    RECORD_PLAINTEXT_BYTES_MAX + RECORD_PLAINTEXT_BYTES_MAX / 8 + holdfast_types::RECORD_OVERHEAD;

const _: () =
    assert!(VALUE_BYTES_MAX + KEY_BYTES_MAX < TXN_BYTES_MAX, "the largest row fits a transaction");

/// Checks keys, counts, sizes and record headers. `has_revision` says whether [`REVISION`] may be asserted.
pub(crate) fn check(
    txn: &Transaction<impl AsRef<[u8]>>,
    has_revision: bool,
) -> Result<(), Malformed> {
    if txn.asserts.len() > TXN_ASSERTS_MAX || txn.writes.len() > TXN_WRITES_MAX {
        return Err(Malformed::Rows);
    }
    let asserted = txn
        .asserts
        .iter()
        .map(|(key, _)| key.as_ref())
        .filter(|key| !has_revision || *key != REVISION);
    let written = txn.writes.iter().map(Write::key);
    let mut keys: Vec<&[u8]> = asserted.chain(written).collect();
    // The first fault in the order of the keys is the stored outcome, so duplicates count only
    // before the first invalid key.
    let invalid = keys.iter().position(|key| !is_writable(key));
    keys.truncate(invalid.unwrap_or(keys.len()));
    keys.sort();
    if keys.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(Malformed::Rows);
    }
    if invalid.is_some() {
        return Err(Malformed::Key);
    }
    let mut bytes: usize = keys.iter().map(|key| key.len()).sum();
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
fn check_seal(txn: &Transaction<impl AsRef<[u8]>>) -> Result<(), Malformed> {
    let (mut restores, mut seals) = (false, false);
    for write in &txn.writes {
        let is = |system: SystemKey| system.is(write.key());
        match write {
            Write::Put(_) if is(SystemKey::Restore) || is(SystemKey::Restored) => restores = true,
            Write::Put(put) if is(SystemKey::SealEpoch) => {
                seals = earlier_seal(put.value.as_ref()).is_none();
            }
            Write::Delete(_) if is(SystemKey::SealEpoch) || is(SystemKey::Restored) => {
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
fn restores(txn: &Transaction<impl AsRef<[u8]>>) -> bool {
    let mut asserts = txn.asserts.iter();
    asserts.any(|(key, written_at)| *written_at > 0 && SystemKey::Restore.is(key.as_ref()))
}

/// Whether this can be the key of a record or of a system row.
pub(crate) fn is_writable(key: &[u8]) -> bool {
    let writable = matches!(key.first(), Some(&space) if space == Space::Record as u8 || space == Space::System as u8);
    writable && key.len() > 1 && key.len() <= KEY_BYTES_MAX
}

/// Returns the size of the value. `txn` is the hash that records must contain; `None` for those of a snapshot.
fn check_write(write: &Write<impl AsRef<[u8]>>, txn: Option<TxnHash>) -> Result<usize, Malformed> {
    match write {
        Write::Delete(delete) if delete.replaces == 0 => Err(Malformed::Rows),
        Write::Delete(_) => Ok(0),
        Write::Put(put) => {
            let value = put.value.as_ref();
            if value.len() > VALUE_BYTES_MAX
                || (SystemKey::Calendar.is(write.key()) && Calendar::decode(value).is_err())
            {
                return Err(Malformed::Record);
            }
            if write.key().first() == Some(&(Space::Record as u8)) {
                let header = RecordHeader::parse(value).map_err(|_| Malformed::Record)?;
                if txn.is_some_and(|txn| header.txn != txn) {
                    return Err(Malformed::Record);
                }
            }
            Ok(value.len())
        }
    }
}
