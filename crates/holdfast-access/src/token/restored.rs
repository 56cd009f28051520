//! Deletes the records of the tokens that a restore has revoked, so that no quota, list or report counts them.
//!
//! Applications still use the accounts of their leases. A first pass therefore takes the leases from all these tokens, and
//! only a second one marks the tokens, which would revoke the leases of their descendants too.

use super::imported::service::is_imported;
use super::{Expiry, TokenRecord, is_anchor, revoke_later, token_name, tokens_name, validate};
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_lease::leases;

/// Number of tokens and leases that one transaction examines.
const AT_ONCE: usize = 400;

/// The position of the sweep. A new leader begins again.
#[derive(Clone, Default)]
pub struct RestoredTokenSweep {
    cursor: Vec<u8>,
    has_passed_leases: bool,
}

impl RestoredTokenSweep {
    /// Does one transaction's part. Returns whether the sweep has ended.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn step(&mut self, txn: &mut Txn) -> Result<bool, TxnError> {
        let guard = ScanGuard::Tolerated("a new token does not predate the restore");
        let mut left = AT_ONCE;
        while left > 0 {
            let before = self.cursor.clone();
            let Some((key, record)) = txn
                .read_below::<TokenRecord>(&tokens_name(), &mut self.cursor, 1, guard)?
                .pop()
            else {
                self.cursor.clear();
                return Ok(std::mem::replace(&mut self.has_passed_leases, true));
            };
            // The leases of a token that was already revoked in the snapshot are revoked as usual.
            if is_restored(txn, &key, &record)?
                && Txn::unverified(txn, |txn| validate(txn, key.clone()))?.is_some()
            {
                if self.has_passed_leases {
                    revoke_later(txn, &key)?;
                } else {
                    let end_ms = match record.expiry {
                        Expiry::At(end_ms) => end_ms,
                        Expiry::Never | Expiry::WithMount => u64::MAX,
                    };
                    left -= leases::pass_to_entity(txn, &key, &record.entity_id, end_ms, left)?;
                    if left == 0 {
                        self.cursor = before;
                    }
                }
            }
            left = left.saturating_sub(1);
        }
        Ok(false)
    }
}

/// Neither test is ever true of a later token. The second finds records that a key rotation has rewritten since.
fn is_restored(txn: &mut Txn, key: &str, record: &TokenRecord) -> Result<bool, TxnError> {
    Ok(!is_anchor(key)
        && (txn.is_as_restored(&token_name(key))?
            || !is_imported(&record.accessor) && txn.was_restored_since(record.created_ms + 1)))
}
