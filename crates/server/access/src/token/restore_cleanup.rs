//! Deletes the records of the tokens that a restore has revoked, so that no quota, list or report counts them.
//!
//! Applications still use the accounts of their leases. A first pass therefore takes the leases from all these tokens, and
//! only a second one marks the tokens, which would revoke the leases of their descendants too.

use super::vault_tokens::service::is_imported;
use super::{
    Expiry, State, TokenRecord, is_anchor, load, revoke_later, token_name, tokens_name, validate,
};
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_contract::Lease;
use holdfast_lease::leases;
use holdfast_types::NamespaceId;
use std::sync::Arc;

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
    pub fn step(&mut self, txn: &mut Txn) -> Result<bool, TxnError> {
        let guard = ScanGuard::Tolerated("a new token does not predate the restore");
        let mut left = AT_ONCE;
        while left > 0 {
            let before = self.cursor.clone();
            let Some((key, record)) =
                txn.read_below::<TokenRecord>(&tokens_name(), &mut self.cursor, 1, guard)?.pop()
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
                    let (heirs, end_ms) = Txn::unverified(txn, |txn| heirs(txn, record))?;
                    // The commit must verify that the anchor is not being deleted.
                    if let Some(heir) = heirs.last() {
                        load(txn, heir)?;
                    }
                    left -= leases::pass_on(txn, &key, &heirs, end_ms, left)?;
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

/// The token of a lease, unless a restore or a revocation has separated them.
fn token_of(txn: &mut Txn, lease: &Lease) -> Result<Option<Arc<TokenRecord>>, TxnError> {
    let key = &lease.token_key;
    if key.is_empty() || is_anchor(key) {
        return Ok(None);
    }
    load(txn, key)
}

/// When the token of a lease expires, or has expired. That revokes the lease.
pub fn token_end_ms(txn: &mut Txn, lease: &Lease) -> Result<u64, TxnError> {
    let Some(token) = token_of(txn, lease)? else {
        return Ok(u64::MAX);
    };
    if token.state != State::Live {
        return Ok(0);
    }
    heirs(txn, Arc::unwrap_or_clone(token)).map(|(_, end_ms)| end_ms)
}

/// Gives a restored lease the times that it had before the restore. Its token is older, and must not end it.
pub fn extend_restored_lease(
    txn: &mut Txn,
    namespace: NamespaceId,
    mut lease: Lease,
    [expires_ms, last_ms]: [u64; 2],
) -> Result<(), TxnError> {
    if let Some(token) = token_of(txn, &lease)? {
        let (heirs, _) = heirs(txn, Arc::unwrap_or_clone(token))?;
        // The commit must verify that the anchor is not being deleted.
        if let Some(heir) = heirs.last() {
            load(txn, heir)?;
        }
        leases::unlink(txn, namespace, &lease)?;
        lease.token_key = heirs.join("\n");
    }
    lease.last_ms = lease.last_ms.min(last_ms);
    lease.expires_ms = expires_ms.min(lease.last_ms);
    let due_ms = lease.expires_ms;
    leases::store(txn, namespace, &mut lease, Some(due_ms))
}

/// What could revoke the leases of a valid token, and still must: its entity and its nearest anchor. Also returns when the
/// token or an ancestor expires.
fn heirs(txn: &mut Txn, record: TokenRecord) -> Result<(Vec<String>, u64), TxnError> {
    let mut heirs = Vec::from_iter(
        (!record.entity_id.is_empty()).then(|| leases::entity_owner(&record.entity_id)),
    );
    let (mut next, mut end_ms) = (Some(Arc::new(record)), u64::MAX);
    while let Some(record) = next.take().filter(|record| record.state == State::Live) {
        if let Expiry::At(at_ms) = record.expiry {
            end_ms = end_ms.min(at_ms);
        }
        match &record.parent {
            Some(parent) if is_anchor(parent) => heirs.push(parent.clone()),
            Some(parent) => next = load(txn, parent)?,
            None => {}
        }
    }
    Ok((heirs, end_ms))
}

/// Neither test is ever true of a later token. The second finds records that a key rotation has rewritten since.
fn is_restored(txn: &mut Txn, key: &str, record: &TokenRecord) -> Result<bool, TxnError> {
    Ok(!is_anchor(key)
        && (txn.is_as_restored(&token_name(key))?
            || !is_imported(&record.accessor) && txn.was_restored_since(record.created_ms + 1)))
}
