//! Announces a restore in place before it compares the two states.
//!
//! The comparison finds the numbers that the restore discards, see [`crate::Kind::numbered`]. It would miss those that are
//! given while it runs, so mounts give none after the announcement.

use holdfast_barrier::{Name, Txn, TxnError};
use holdfast_types::{Class, NamespaceId};

/// Maximum time in milliseconds for which a restore that has not begun holds back new key versions.
const NOTICE_MS_MAX: u64 = 10 * 60 * 1000;

/// The record has the cluster time of the announcement, in decimal milliseconds.
fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("notice of a restore")
}

/// Makes [`crate::MountTxn::is_restore_announced`] true.
pub fn announce(txn: &mut Txn) -> Result<(), TxnError> {
    txn.put(&name(), txn.now_ms().to_string().into_bytes().into())
}

/// For a restore that has failed.
pub fn withdraw(txn: &mut Txn) -> Result<(), TxnError> {
    txn.delete(&name())
}

pub(crate) fn is_announced(txn: &mut Txn) -> Result<bool, TxnError> {
    let Some(text) = txn.get(&name())? else {
        return Ok(false);
    };
    let at_ms: u64 = (str::from_utf8(&text).ok())
        .and_then(|text| text.parse().ok())
        .ok_or(TxnError::Corrupt("notice of a restore"))?;
    // Backups can contain the notice, and the restoring node can fail.
    Ok(!txn.was_restored_since(at_ms) && !txn.has_passed(at_ms.saturating_add(NOTICE_MS_MAX)))
}
