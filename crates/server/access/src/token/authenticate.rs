//! Validates tokens and identifies callers.

use super::keys::{load, namespace_anchor, stored_key, token_name};
use super::record::{Expiry, State, TokenRecord};
use super::{batch, vault_tokens};
use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{Caller, CallerToken, Refusal, admits, namespaces};
use holdfast_lease::{Expiring, reschedule};
use holdfast_types::NamespaceId;
use holdfast_types::limits::{TOKEN_BYTES_MAX, TOKEN_DEPTH_MAX};
use std::net::IpAddr;
use std::sync::Arc;

/// A valid token.
pub(crate) struct Valid {
    /// Keyed hash, hexadecimal.
    pub key: String,
    /// Its record.
    pub record: Arc<TokenRecord>,
}

/// The token with this key, if it and all its ancestors are valid in the transaction's view.
pub(crate) fn validate(txn: &mut Txn, key: String) -> Result<Option<Valid>, TxnError> {
    let Some(record) = load(txn, &key)?.filter(|record| record.is_valid_in(txn)) else {
        return Ok(None);
    };
    let mut parent = record.parent.clone();
    let mut namespace = record.namespace;
    for _ in 0..=TOKEN_DEPTH_MAX {
        let Some(parent_key) = parent else {
            return Ok(Some(Valid { key, record }));
        };
        parent = match load(txn, &parent_key)? {
            // The ancestor was revoked without its children, which are orphans even if their records still name a
            // parent.
            Some(ancestor) if ancestor.state == State::Orphaning => namespace_anchor(namespace),
            Some(ancestor) if ancestor.is_valid_in(txn) => {
                namespace = ancestor.namespace;
                ancestor.parent.clone()
            }
            _ => return Ok(None),
        };
    }
    // Tokens with more ancestors cannot be created.
    Err(TxnError::Corrupt("token"))
}

/// Identifies the caller by its token. Consumes one use of a token with limited uses; after the last one the token is
/// revoked. Also returns the token's record as it was before this use.
///
/// # Errors
/// [`Refusal::Denied`] when the token does not exist, it or an ancestor has expired or was revoked, or it may not be
/// used from this address.
pub fn authenticate(
    txn: &mut Txn,
    token: &str,
    address: Option<IpAddr>,
) -> Result<(Caller, Arc<TokenRecord>), Refusal> {
    if token.is_empty() || token.len() > TOKEN_BYTES_MAX {
        return Err(Refusal::Denied);
    }
    let valid = find(txn, token)?.ok_or(Refusal::Denied)?;
    let record = &valid.record;
    if !admits(&record.bound_cidrs, address) {
        return Err(Refusal::Denied);
    }
    let home = namespaces::by_id(txn, record.namespace)?.ok_or(Refusal::Denied)?;
    if record.num_uses > 0 {
        take_use(txn, &valid)?;
    }
    let (lease_owner, leases_end_ms) = match record.expiry {
        Expiry::At(end_ms) if record.is_batch() => {
            (record.parent.clone().unwrap_or_default(), end_ms)
        }
        _ => (valid.key.clone(), u64::MAX),
    };
    let caller = Caller {
        token: CallerToken::new(token),
        accessor: record.accessor.clone(),
        policies: record.policies.clone(),
        display_name: record.display_name.clone(),
        home,
        entity_id: record.entity_id.clone(),
        identity: None,
        lease_owner,
        leases_end_ms,
        last_use: record.num_uses == 1,
        token_key: valid.key,
    };
    Ok((caller, valid.record))
}

/// The token with this text, if it and all its ancestors are valid.
pub(crate) fn find(txn: &mut Txn, token: &str) -> Result<Option<Valid>, TxnError> {
    let opened = if batch::is_batch(token) {
        batch::open(txn, token)?
    } else {
        vault_tokens::batch::open(txn, token)?
    };
    if let Some(record) = opened {
        let (key, record) = (String::new(), Arc::new(record));
        return Ok(Some(Valid { key, record }));
    }
    // A token whose ID the client chose may have the prefix of batch tokens.
    let key = stored_key(txn, token)?;
    validate(txn, key)
}

fn take_use(txn: &mut Txn, valid: &Valid) -> Result<(), TxnError> {
    let mut record = (*valid.record).clone();
    record.num_uses -= 1;
    if record.num_uses == 0 {
        // The leader deletes the records.
        let what = Expiring::Token { key: valid.key.clone() };
        let now_ms = txn.now_ms();
        reschedule(txn, NamespaceId::ROOT, record.due_ms, Some(now_ms), &what)?;
        record.due_ms = Some(now_ms);
        record.state = State::Ending;
    }
    txn.store(&token_name(&valid.key), &record)
}
