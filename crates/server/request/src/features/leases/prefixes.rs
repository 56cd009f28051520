//! Revokes or deletes all leases below a prefix, in as many transactions as that takes.

use super::routes::{check_older, counted, waits};
use super::{ids, tokens};
use holdfast_access::{TargetSearch, acl_of_caller, refuse_in_other_namespace};
use holdfast_barrier::ScanGuard;
use holdfast_contract::{
    Call, FollowUp, Lease, LeaseState, MountEntry, Refusal, Reply, SysContext, mounts,
};
use holdfast_lease::{LeaseId, leases};
use holdfast_types::MountId;
use std::sync::Arc;

/// Maximum number of leases that one step of `revoke-prefix`, or the removal of a mount, revokes before the answer.
pub(crate) const REVOKED_AT_ONCE: usize = 32;
/// Maximum number of leases that one step of `revoke-force` deletes.
const FORCED_AT_ONCE: usize = 500;
/// Number of leases whose ids are read together.
const READ_AT_ONCE: usize = 100;

/// The warning for a path without mounts.
const NO_MOUNT: &str = "there is no secrets engine at or below this path";

/// The mount of a prefix, and the path within the mount.
pub(super) fn locate(
    ctx: &mut SysContext<'_>,
    text: &str,
) -> Result<Option<(Arc<MountEntry>, String)>, Refusal> {
    let found = mounts::find(ctx.txn, ctx.namespace, &ids::parse(text)?)?;
    Ok(found.map(|(mount, rest)| (mount, rest.as_str().to_owned())))
}

fn given_prefix(call: &Call) -> Result<&str, Refusal> {
    match call.param("prefix").trim_matches('/') {
        "" => Err(Refusal::field("prefix", "is required")),
        prefix => Ok(prefix),
    }
}

/// The mounts that can have leases below a prefix, each with the path within it.
fn places(ctx: &mut SysContext<'_>, prefix: &str) -> Result<Vec<(MountId, String)>, Refusal> {
    let found = match locate(ctx, prefix)? {
        Some(found) => vec![found],
        None => {
            let above = format!("{prefix}/");
            let all = mounts::all(ctx.txn, ctx.namespace)?.into_iter();
            all.filter(|mount| mount.path.starts_with(&above))
                .map(|mount| (mount, String::new()))
                .collect()
        }
    };
    let found = found.into_iter();
    Ok(found.map(|(mount, path)| (mount.id, path)).collect())
}

/// Like [`places`], for removed mounts.
fn removed_places(
    ctx: &mut SysContext<'_>,
    prefix: &str,
) -> Result<Vec<(MountId, String)>, Refusal> {
    let prefix = format!("{prefix}/");
    let mut found = Vec::new();
    for mount in mounts::removed(ctx.txn, ctx.namespace)? {
        if mount.path.starts_with(&prefix) {
            found.push((mount.id, String::new()));
        } else if let Some(rest) = prefix.strip_prefix(&mount.path) {
            found.push((mount.id, rest.trim_end_matches('/').to_owned()));
        }
    }
    Ok(found)
}

/// Fails if the leases that a prefix is meant for have another prefix now, or are in a child namespace. If it has a mount
/// of its own, or a removed one with leases, returns a warning instead. Only the first part of a request checks.
fn check_misplaced(ctx: &mut SysContext<'_>, prefix: &str) -> Result<Option<String>, Refusal> {
    if ctx.lookups.progress.is_some() {
        return Ok(None);
    }
    let mut has_mount = !places(ctx, prefix)?.is_empty();
    for (mount, _) in removed_places(ctx, prefix)? {
        has_mount |= leases::exist(ctx.txn, ctx.namespace, mount, ScanGuard::PointInTime)?;
    }
    let (directory, path) = (format!("{prefix}/"), ids::parse(prefix)?);
    let overlaps = |mount: &str| {
        !mount.is_empty() && (mount.starts_with(&directory) || directory.starts_with(mount))
    };
    for mount in mounts::committed(ctx.txn, ctx.namespace)? {
        if overlaps(&mount.moved_from)
            && !overlaps(&mount.path)
            && (mount.is_auth()
                || leases::exist(ctx.txn, ctx.namespace, mount.id, ScanGuard::PointInTime)?)
        {
            let acl =
                acl_of_caller(ctx.txn, ctx.caller.ok_or(Refusal::Denied)?, ctx.namespace_path)?;
            let is_visible = acl.grants_below(&mount.path)
                || acl.grants_below(&format!("sys/leases/revoke-prefix/{}", mount.path));
            let now = if is_visible { &mount.path } else { "another path" };
            let text = format!(
                "{} has moved to {now} with its leases, so this prefix does not revoke them",
                mount.moved_from
            );
            return if has_mount { Ok(Some(text)) } else { Err(Refusal::Invalid(text)) };
        }
    }
    if !has_mount {
        let own = ctx.namespace_path;
        refuse_in_other_namespace(
            ctx,
            TargetSearch::Children,
            "a mount with this path",
            |txn, child| {
                let path = ids::within(&child.path, own, &path);
                Ok(path.as_str().is_empty() || mounts::find(txn, child.id, &path)?.is_some())
            },
        )?;
    }
    Ok(None)
}

/// Up to `limit` leases in these places for which `wanted` returns true.
fn some_leases(
    ctx: &mut SysContext<'_>,
    places: &[(MountId, String)],
    limit: usize,
    wanted: impl Fn(&Lease) -> bool,
) -> Result<Vec<Arc<Lease>>, Refusal> {
    let (namespace, txn) = (ctx.namespace, &mut *ctx.txn);
    let mut found = Vec::new();
    for (mount, path) in places {
        let mut last = Vec::new();
        loop {
            let ids = leases::next_below(txn, namespace, *mount, path, &mut last, READ_AT_ONCE)?;
            if ids.is_empty() {
                break;
            }
            for id in ids {
                found.extend(leases::load(txn, namespace, &id)?.filter(|lease| wanted(lease)));
                if found.len() == limit {
                    return Ok(found);
                }
            }
        }
    }
    Ok(found)
}

pub(super) fn revoke_prefix(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    check_older(ctx, call)?;
    let prefix = given_prefix(call)?;
    let mut found = places(ctx, prefix)?;
    found.extend(removed_places(ctx, prefix)?);
    let warning = check_misplaced(ctx, prefix)?;
    let (mut reply, count) = match tokens::is_of_tokens(prefix) {
        true => tokens::revoke_below(ctx, prefix)?,
        false if found.is_empty() => (Reply::none().warn(NO_MOUNT), 0),
        false => revoke_next(ctx, found, waits(call))?,
    };
    reply = counted(call, reply, count);
    reply.warnings.extend(warning);
    Ok(reply)
}

/// Repeats the revocations that disabling the mounts at a path has left, and fails as they do.
pub(crate) fn revoke_left(ctx: &mut SysContext<'_>, path: &str) -> Result<Reply, Refusal> {
    let removed = mounts::removed(ctx.txn, ctx.namespace)?.into_iter();
    let own = removed.filter(|mount| mount.path.strip_suffix('/') == Some(path));
    let places = own.map(|mount| (mount.id, String::new())).collect();
    Ok(revoke_next(ctx, places, true)?.0)
}

/// Revokes the next leases in these places, and also returns their number.
fn revoke_next(
    ctx: &mut SysContext<'_>,
    mut places: Vec<(MountId, String)>,
    waits: bool,
) -> Result<(Reply, usize), Refusal> {
    let now_ms = ctx.now_ms();
    // Also those whose revocation failed too often.
    let wanted = |lease: &Lease| lease.expires_ms > now_ms || lease.due_ms.is_none();
    // One pass also takes the leases that have ended but still have their secrets. Further ones find what was issued meanwhile.
    // Its position is a mount, because the list loses a disabled one with its last lease.
    places.sort_unstable();
    let (at, mut cursor) = ctx
        .progress::<(Option<MountId>, Vec<u8>)>()
        .unwrap_or((Some(MountId([0; 16])), Vec::new()));
    let mut place = places.partition_point(|(mount, _)| at.is_none_or(|at| *mount < at));
    let mount_at = |place: usize| places.get(place).map(|(mount, _)| *mount);
    if mount_at(place) != at {
        cursor.clear();
    }
    let mut ids = Vec::new();
    while ids.is_empty()
        && let Some((mount, path)) = places.get(place)
    {
        let next =
            leases::next_below(ctx.txn, ctx.namespace, *mount, path, &mut cursor, REVOKED_AT_ONCE)?;
        if next.is_empty() {
            (place, cursor) = (place + 1, Vec::new());
        }
        for id in next {
            let remains = |lease: Arc<Lease>| {
                wanted(&lease)
                    || matches!(lease.state, LeaseState::Active | LeaseState::Revoking)
                    || lease.attempts > 0
            };
            ids.extend(
                leases::load(ctx.txn, ctx.namespace, &id)?.is_some_and(remains).then_some(id),
            );
        }
    }
    if ids.is_empty() {
        let found = some_leases(ctx, &places, REVOKED_AT_ONCE, wanted)?;
        ids.extend(found.iter().map(|lease| LeaseId::of(lease)));
    }
    for id in &ids {
        leases::end(ctx.txn, ctx.namespace, id)?;
    }
    let mut reply = Reply::again_with((mount_at(place), cursor));
    reply.again = !ids.is_empty();
    let count = ids.len();
    if waits {
        let ended = ids.into_iter().map(|id| (id.mount, id.path)).collect();
        reply.follow_up = Some(FollowUp::Revoke(ended));
    }
    Ok((reply, count))
}

pub(super) fn revoke_force(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    check_older(ctx, call)?;
    let prefix = given_prefix(call)?;
    let only_removed = call.fields.boolean("removed") == Some(true);
    if tokens::is_of_tokens(prefix) && !only_removed {
        return revoke_prefix(ctx, call);
    }
    let mut found = Vec::new();
    if !only_removed {
        found = places(ctx, prefix)?;
    }
    if found.is_empty() {
        found = removed_places(ctx, prefix)?;
    }
    let warning = match only_removed {
        true => None,
        false => check_misplaced(ctx, prefix)?,
    };
    let mut reply = Reply::again_with(());
    if found.is_empty() {
        reply = reply.warn(match only_removed {
            true => "there is no disabled secrets engine with leases at or below this path",
            false => NO_MOUNT,
        });
    }
    let found = some_leases(ctx, &found, FORCED_AT_ONCE, |_| true)?;
    for lease in &found {
        leases::delete(ctx.txn, ctx.namespace, lease)?;
    }
    reply.again = !found.is_empty();
    reply = counted(call, reply, found.len());
    reply.warnings.extend(warning);
    Ok(reply)
}
