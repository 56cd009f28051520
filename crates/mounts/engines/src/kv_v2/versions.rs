//! Deletes, restores and destroys versions by number. Numbers of versions that do not exist are ignored.

use super::authors::{Action, Author};
use super::record::{Deletion, SecretRecord, WrittenBy};
use super::{data, names};
use crate::support::secret_path::writable;
use holdfast_contract::{Call, Context, Refusal, Reply};
use std::collections::BTreeSet;

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (now_ms, stamp_ms) = (ctx.now_ms(), ctx.stamp_ms());
    let author = Author::of(ctx, Action::Update)?;
    change(ctx, call, WrittenBy::Delete, |secret, number| {
        let version = secret.version_mut(number).filter(|version| version.is_readable(now_ms));
        let Some(version) = version else { return false };
        version.deletion = Deletion::Done(stamp_ms);
        secret.note_deleter(number, author.clone());
        true
    })?;
    ended(ctx, call)
}

pub(super) fn undelete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let author = Author::of(ctx, Action::Undelete)?;
    change(ctx, call, WrittenBy::Undelete, |secret, number| {
        let version = secret.version_mut(number);
        let version =
            version.filter(|version| !version.destroyed && version.deletion != Deletion::Never);
        let Some(version) = version else { return false };
        version.deletion = Deletion::Never;
        secret.note_deleter(number, author.clone());
        true
    })?;
    Ok(Reply::none())
}

pub(super) fn destroy(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let destroyed = change(ctx, call, WrittenBy::Destroy, |secret, number| {
        let version = secret.version_mut(number).filter(|version| !version.destroyed);
        let Some(version) = version else { return false };
        version.destroyed = true;
        true
    })?;
    for number in destroyed {
        let name = names::value(ctx, writable(call)?, number);
        ctx.txn.delete(&name)?;
    }
    ended(ctx, call)
}

/// The response. If the secret has no current value any more, it says which copies in other systems stay.
fn ended(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let path = writable(call)?;
    if names::readable_version(&mut ctx.txn, path)? > 0 {
        return Ok(Reply::none());
    }
    data::deleted(ctx, call, path)
}

/// Applies a change to each requested version. Returns the numbers of the versions that changed.
fn change(
    ctx: &mut Context<'_>,
    call: &Call,
    by: WrittenBy,
    change: impl Fn(&mut SecretRecord, u64) -> bool,
) -> Result<Vec<u64>, Refusal> {
    let path = writable(call)?;
    let numbers = requested(call)?;
    let Some(secret) = names::load(ctx, path)? else {
        return Ok(Vec::new());
    };
    let mut secret = (*secret).clone();
    let changed: Vec<u64> =
        numbers.into_iter().filter(|number| change(&mut secret, *number)).collect();
    if !changed.is_empty() {
        secret.written_by = by;
        names::store(ctx, path, &secret)?;
    }
    Ok(changed)
}

fn requested(call: &Call) -> Result<BTreeSet<u64>, Refusal> {
    let requested = call.fields.integers("versions").unwrap_or_default();
    if requested.is_empty() {
        return Err(Refusal::Invalid("No version number provided".to_owned()));
    }
    let numbers = requested.iter().map(|number| u64::try_from(*number));
    Ok(numbers.flatten().collect())
}
