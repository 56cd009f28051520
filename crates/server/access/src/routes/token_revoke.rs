//! Handlers of `revoke`, `revoke-self`, `revoke-orphan` and `revoke-accessor`.
//!
//! When the response is sent, the token is revoked. The leader later deletes records that did not fit into the
//! transaction.

use super::{caller, find_token, given_token, key_by_accessor};
use crate::token::{find, revoke, revoke_orphan};
use crate::tokens::key_of_accessor;
use crate::{TargetSearch, refuse_in_other_namespace};
use holdfast_contract::{Call, Refusal, Reply, SysContext};

pub(super) fn calling_token(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let key = caller(ctx)?.token_key.clone();
    check_revocable(&key)?;
    revoke_tree(ctx, &key)
}

fn check_revocable(key: &str) -> Result<(), Refusal> {
    if key.is_empty() {
        let text = "batch tokens cannot be revoked; they end with their parent";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(())
}

/// Succeeds also if the token does not exist.
pub(super) fn by_token(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    match given_key(ctx, call)? {
        Some(key) => Ok(counted(call, revoke_tree(ctx, &key)?, 1)),
        None => Ok(counted(call, Reply::none(), 0)),
    }
}

pub(super) fn without_children(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let key = given_key(ctx, call)?
        .ok_or_else(|| Refusal::Invalid("token to revoke not found".to_owned()))?;
    revoke_orphan(ctx.txn, &key)?;
    Ok(Reply::none())
}

pub(super) fn by_accessor(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    if let Some(key) = key_by_accessor(ctx, call)? {
        return Ok(counted(call, revoke_tree(ctx, &key)?, 1));
    }
    let accessor = call.fields.text("accessor").unwrap_or_default();
    refuse_in_other_namespace(ctx, TargetSearch::Everywhere, "the token", |txn, other| {
        Ok(key_of_accessor(txn, other.id, accessor)?.is_some())
    })?;
    Ok(counted(call, Reply::none().warn("No token found with this accessor"), 0))
}

/// Vault's response has no content, so the number is sent only on request.
fn counted(call: &Call, reply: Reply, count: usize) -> Reply {
    match call.fields.boolean("count") {
        Some(true) => Reply { sum: Some(("lease_count", count)), ..Reply::none() },
        _ => reply,
    }
}

/// The key of the given token, if it is valid.
fn given_key(ctx: &mut SysContext<'_>, call: &Call) -> Result<Option<String>, Refusal> {
    let token = given_token(call)?;
    if caller(ctx)?.token.expose(ctx.txn) == token {
        let key = caller(ctx)?.token_key.clone();
        check_revocable(&key)?;
        return Ok(Some(key));
    }
    let Some(found) = find_token(ctx, token)? else {
        if let Some(found) = find(ctx.txn, token)? {
            refuse_in_other_namespace(ctx, TargetSearch::Everywhere, "the token", |_, other| {
                Ok(other.id == found.record.namespace)
            })?;
        }
        return Ok(None);
    };
    check_revocable(&found.key)?;
    Ok(Some(found.key))
}

fn revoke_tree(ctx: &mut SysContext<'_>, key: &str) -> Result<Reply, Refusal> {
    revoke(ctx.txn, key)?;
    Ok(Reply::none())
}
