//! The secrets that a mount had before it was upgraded from version 1.
//!
//! An upgrade only changes the mount's entry, so it is atomic for any number of secrets. A record of
//! KV v1 then counts as version 1 of its secret. The first write of the secret's own record moves
//! the value in the same transaction, so a secret never has both.

use super::names;
use super::record::SecretRecord;
use crate::kv_v1;
use holdfast_contract::{Call, Context, MountName, Refusal, listing};

/// The name of an inherited secret or directory; `None` if the mount was not upgraded.
pub(super) fn name(ctx: &Context<'_>, path: &str) -> Option<MountName> {
    (ctx.mount.upgraded_ms != 0).then(|| kv_v1::name(ctx.root(), path))
}

/// The name of a secret's value, if the secret has not changed since the upgrade.
pub fn find(ctx: &mut Context<'_>, path: &str) -> Result<Option<MountName>, Refusal> {
    match name(ctx, path) {
        Some(name) if ctx.txn.contains(&name)? => Ok(Some(name)),
        _ => Ok(None),
    }
}

/// The metadata of every inherited secret.
pub fn record(ctx: &Context<'_>) -> SecretRecord {
    SecretRecord::inherited(ctx.mount.upgraded_ms)
}

/// Moves an inherited value to version 1, or deletes it if `secret` no longer has that version.
pub(super) fn adopt(
    ctx: &mut Context<'_>,
    path: &str,
    secret: &SecretRecord,
) -> Result<(), Refusal> {
    let Some(old) = find(ctx, path)? else {
        return Ok(());
    };
    if secret.version(1).is_some_and(|first| !first.destroyed)
        && let Some(value) = ctx.txn.get(&old)?
    {
        let new = names::value(ctx, path, 1);
        ctx.txn.put(&new, value)?;
    }
    Ok(ctx.txn.delete(&old)?)
}

/// The sorted keys that `list` finds in a directory, inherited ones included.
pub(super) fn keys(
    ctx: &mut Context<'_>,
    path: &str,
    mut list: impl FnMut(&mut Context<'_>, &MountName) -> Result<Vec<String>, Refusal>,
) -> Result<Vec<String>, Refusal> {
    let own = names::record(ctx, path);
    let mut keys = list(ctx, &own)?;
    if let Some(old) = name(ctx, path) {
        keys.extend(list(ctx, &old)?);
        keys.sort_unstable();
        keys.dedup();
    }
    Ok(keys)
}

/// Like [`keys`], for a `list` that returns the page that a call requests.
pub(super) fn page(
    ctx: &mut Context<'_>,
    call: &Call,
    list: impl FnMut(&mut Context<'_>, &MountName) -> Result<Vec<String>, Refusal>,
) -> Result<Vec<String>, Refusal> {
    Ok(listing::page(call, keys(ctx, call.param("path"), list)?))
}
