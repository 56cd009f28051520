//! Marks expired tokens, and deletes marked ones.

use super::keys::{load, token_name};
use super::record::{Expiry, State, TokenRecord};
use super::revoke::{Budget, Revoked, delete_tree, make_orphans};
use holdfast_barrier::{Tally, Txn, TxnError};
use holdfast_lease::{Expiring, unschedule};
use holdfast_types::NamespaceId;
use holdfast_types::limits::REVOKED_AT_ONCE_MAX;
use std::collections::BTreeSet;

/// Processes an entry of the expiry index: marks an expired token, or deletes a marked one and its descendants.
/// Removes stale entries. Returns [`Revoked::More`] when the budget is used up.
pub fn expire(
    txn: &mut Txn,
    key: &str,
    due_ms: u64,
    budget: &mut Budget,
) -> Result<Revoked, TxnError> {
    let now_ms = txn.now_ms();
    let record = load(txn, key)?;
    let Some(record) = record.filter(|record| record.due_ms == Some(due_ms)) else {
        let what = Expiring::Token { key: key.to_owned() };
        unschedule(txn, NamespaceId::ROOT, due_ms, &what)?;
        return Ok(Revoked::Done);
    };
    if is_marked(&record) {
        return delete(txn, key, &record, budget);
    }
    // The entry of a valid token is never before its expiry time.
    if record.is_valid_at(now_ms) {
        return Err(TxnError::Corrupt("token"));
    }
    // A request that was evaluated before the expiry can still commit, until the record changes.
    let marked = TokenRecord { expiry: Expiry::At(due_ms.saturating_sub(1)), ..(*record).clone() };
    txn.store(&token_name(key), &marked)?;
    txn.note_marked_token(key);
    Ok(Revoked::Done)
}

/// The mark of an expired token is an expiry before its entry in the index. It stays `Live`, because a migration may
/// import it again, unlike a revoked one.
fn is_marked(record: &TokenRecord) -> bool {
    record.state != State::Live
        || matches!(record.expiry, Expiry::At(end_ms) if Some(end_ms) < record.due_ms)
}

/// Deletes tokens that an earlier transaction has marked, as far as this one allows.
pub fn delete_marked(txn: &mut Txn, keys: &BTreeSet<String>) -> Result<(), TxnError> {
    let mut budget = Budget::of(REVOKED_AT_ONCE_MAX);
    for key in keys {
        if let Some(record) = load(txn, key)?.filter(|record| is_marked(record))
            && (delete(txn, key, &record, &mut budget)? == Revoked::More || budget.tokens == 0)
        {
            break;
        }
    }
    Ok(())
}

fn delete(
    txn: &mut Txn,
    key: &str,
    record: &TokenRecord,
    budget: &mut Budget,
) -> Result<Revoked, TxnError> {
    if record.state == State::Orphaning {
        return make_orphans(txn, key, budget);
    }
    let revoked = delete_tree(txn, key, budget)?;
    // A large tree takes several transactions.
    if record.state == State::Live && revoked == Revoked::Done {
        txn.tally(Tally::TokenExpired);
    }
    Ok(revoked)
}
