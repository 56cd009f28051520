//! Revoking tokens.
//!
//! Revocation marks the token's record. Validation checks all ancestors, so this one write revokes the token and all
//! its descendants. Only a later transaction scans for their children, leases and cubbyholes: a request that adds one
//! asserts the token and its ancestors, so none can follow the mark. Deleting the records may take several transactions;
//! an entry in the expiry index makes the leader continue the deletion, also after a crash.
//!
//! Records are deleted from the leaves up, so that all remaining records can still be reached from the marked one.

use super::authenticate::validate;
use super::keys::{
    accessor_name, child_name, children_name, cubbyhole_name, is_anchor, load, namespace_anchor,
    token_name,
};
use super::record::{State, TokenRecord};
use super::vault_tokens::service::remember;
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_lease::limits::{self, Counted};
use holdfast_lease::{Expiring, leases, reschedule, unschedule};
use holdfast_types::NamespaceId;
use holdfast_types::limits::{REVOKED_AT_ONCE_MAX, REVOKED_SECRETS_AT_ONCE_MAX, TOKEN_DEPTH_MAX};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The progress of deleting a revoked token's records. The token is invalid in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revoked {
    /// All records are deleted.
    Done,
    /// More records must be deleted in another transaction.
    More,
}

/// Number of records written to revoke a lease.
const LEASE_WRITES: usize = 4;

const REVOKED: ScanGuard<'_> = ScanGuard::Mark("the token or an ancestor is revoked");

/// Limits the work of one transaction.
pub struct Budget {
    /// Tokens to delete.
    pub tokens: usize,
    /// Writes for cubbyhole records and leases.
    pub(crate) secrets: usize,
}

impl Budget {
    /// A budget for a number of tokens.
    #[must_use]
    pub fn of(tokens: usize) -> Self {
        Self { tokens: tokens.min(REVOKED_AT_ONCE_MAX), secrets: REVOKED_SECRETS_AT_ONCE_MAX }
    }
}

/// Revokes a token and all its descendants. Their records are deleted right after the commit, as far as one transaction
/// allows. Does nothing if the token does not exist.
pub(crate) fn revoke(txn: &mut Txn, key: &str) -> Result<(), TxnError> {
    match load(txn, key)? {
        // A token that was revoked without its children must leave them valid.
        Some(record) if record.state != State::Orphaning => {
            txn.note_marked_token(key);
            mark(txn, key, &record, State::Ending)
        }
        _ => Ok(()),
    }
}

/// Revokes a token and all its descendants with three writes. The leader deletes their records.
pub(crate) fn revoke_later(txn: &mut Txn, key: &str) -> Result<(), TxnError> {
    match load(txn, key)? {
        Some(record) if record.state == State::Live => mark(txn, key, &record, State::Ending),
        _ => Ok(()),
    }
}

/// Revokes a token without its children, which become orphans. Does nothing if the token is not valid: its children are
/// then invalid too and must stay so.
pub(crate) fn revoke_orphan(txn: &mut Txn, key: &str) -> Result<(), TxnError> {
    let Some(valid) = validate(txn, key.to_owned())? else {
        return Ok(());
    };
    // Detach the token from its parent first, so that revoking the parent does not revoke the children.
    let mut alone = (*valid.record).clone();
    if let Some(parent) = alone.parent.take() {
        txn.delete(&child_name(&parent, key))?;
    }
    txn.note_marked_token(key);
    mark(txn, key, &alone, State::Orphaning)
}

fn mark(txn: &mut Txn, key: &str, record: &TokenRecord, state: State) -> Result<(), TxnError> {
    let mut record = record.clone();
    let now_ms = txn.now_ms();
    let what = Expiring::Token { key: key.to_owned() };
    reschedule(txn, NamespaceId::ROOT, record.due_ms, Some(now_ms), &what)?;
    record.due_ms = Some(now_ms);
    record.state = state;
    txn.store(&token_name(key), &record)
}

/// Converts a token's children to orphans, then deletes the token's records.
pub(crate) fn make_orphans(
    txn: &mut Txn,
    key: &str,
    budget: &mut Budget,
) -> Result<Revoked, TxnError> {
    let children = txn.some_below(&children_name(key), budget.tokens + 1, REVOKED)?.batch();
    for child in &children {
        if budget.tokens == 0 {
            return Ok(Revoked::More);
        }
        budget.tokens -= 1;
        if let Some(record) = load(txn, child)? {
            let orphan =
                TokenRecord { parent: namespace_anchor(record.namespace), ..(*record).clone() };
            if let Some(anchor) = &orphan.parent {
                txn.put(&child_name(anchor, child), Zeroizing::new(Vec::new()))?;
            }
            txn.store(&token_name(child), &orphan)?;
        }
        txn.delete(&child_name(key, child))?;
    }
    delete_one(txn, key, None, budget)
}

/// A token on the current path of a depth-first traversal.
struct Step {
    key: String,
    /// The parent in the tree; `None` for the root.
    parent: Option<String>,
    children: std::vec::IntoIter<String>,
    /// There are more children than this transaction can delete.
    more: bool,
}

/// Deletes a tree of tokens from the leaves up, until the budget is used up.
pub(crate) fn delete_tree(
    txn: &mut Txn,
    root: &str,
    budget: &mut Budget,
) -> Result<Revoked, TxnError> {
    let mut path = vec![visit(txn, root.to_owned(), None, budget)?];
    while let Some(step) = path.last_mut() {
        if budget.tokens == 0 {
            return Ok(Revoked::More);
        }
        if let Some(child) = step.children.next() {
            let parent = step.key.clone();
            let next = visit(txn, child, Some(parent), budget)?;
            path.push(next);
            // Tokens with more ancestors cannot be created. The check prevents an endless loop if records form a cycle.
            if path.len() > usize::from(TOKEN_DEPTH_MAX) + 2 {
                return Err(TxnError::Corrupt("token"));
            }
            continue;
        }
        if step.more || delete_one(txn, &step.key, step.parent.as_deref(), budget)? == Revoked::More
        {
            return Ok(Revoked::More);
        }
        path.pop();
    }
    Ok(Revoked::Done)
}

fn visit(
    txn: &mut Txn,
    key: String,
    parent: Option<String>,
    budget: &Budget,
) -> Result<Step, TxnError> {
    let mut is_all = true;
    let children =
        txn.some_below(&children_name(&key), budget.tokens + 1, REVOKED)?.reported(&mut is_all);
    Ok(Step { key, parent, children: children.into_iter(), more: !is_all })
}

/// Revokes a token's leases, then deletes all its records.
fn delete_one(
    txn: &mut Txn,
    key: &str,
    parent: Option<&str>,
    budget: &mut Budget,
) -> Result<Revoked, TxnError> {
    let record: Option<Arc<TokenRecord>> = load(txn, key)?;
    let mut used = 0;
    if budget.secrets > 0 {
        // Each lease takes several writes.
        used = LEASE_WRITES
            * leases::end_of_token(txn, key, budget.secrets.div_ceil(LEASE_WRITES), REVOKED)?;
        let namespace = record.as_ref().map(|record| record.namespace);
        if let Some(namespace) = namespace
            && txn.has_namespace(namespace)?
        {
            let secrets = cubbyhole_name(namespace, key);
            used += txn.delete_below(&secrets, budget.secrets.saturating_sub(used), REVOKED)?;
        }
    }
    if used >= budget.secrets {
        budget.secrets = 0;
        return Ok(Revoked::More);
    }
    budget.secrets -= used;
    budget.tokens = budget.tokens.saturating_sub(1);
    if let Some(record) = &record {
        if let Some(due_ms) = record.due_ms {
            let what = Expiring::Token { key: key.to_owned() };
            unschedule(txn, NamespaceId::ROOT, due_ms, &what)?;
        }
        if let Some(issuer) = &record.issuer
            && txn.has_namespace(record.namespace)?
        {
            limits::give_back(txn, record.namespace, Counted::Login(issuer))?;
        }
        if !record.accessor.is_empty() {
            txn.delete(&accessor_name(record.namespace, &record.accessor))?;
        }
        remember(txn, record, parent.is_some_and(is_anchor))?;
        txn.delete(&token_name(key))?;
    }
    let parent = parent.or_else(|| record.as_ref().and_then(|record| record.parent.as_deref()));
    if let Some(parent) = parent {
        txn.delete(&child_name(parent, key))?;
    }
    Ok(Revoked::Done)
}
