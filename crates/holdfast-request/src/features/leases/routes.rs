//! `sys/leases`: look up, renew and revoke leased secrets.

use super::issue;
use crate::features::leases::COUNTED_MAX;
use holdfast_barrier::Txn;
use holdfast_contract::{
    Call, Context, Effect, Field, FieldKind, FollowUp, Guard, Lease, LeaseState, Method,
    MountEntry, Object, Operation, Refusal, Reply, Route, mounts,
};
use holdfast_lease::{LeaseId, leases};
use holdfast_types::{CanonPath, MountId};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of leases that one step of `revoke-prefix`, or the removal of a mount, revokes before the answer.
pub(crate) const REVOKED_AT_ONCE: usize = 32;
/// Maximum number of leases that one step of `revoke-force` deletes.
const FORCED_AT_ONCE: usize = 500;
/// Maximum number of leases per mount that are searched for irrevocable ones.
const LISTED_MAX: usize = 1_000;
/// Number of leases whose ids are read together.
const READ_AT_ONCE: usize = 100;

/// The name of the number of revoked leases in a response.
const REVOKED: &str = "lease_count";
/// The warning for a path without mounts.
const NO_MOUNT: &str = "there is no secrets engine at or below this path";

const ID: Field = Field::new("lease_id", FieldKind::Text, "Lease ID.").public();
const ID_IN_PATH: Field = Field::new("id", FieldKind::Text, "Lease ID.")
    .public()
    .in_path();
const INCREMENT: Field = Field::new(
    "increment",
    FieldKind::Duration,
    "Requested TTL from now; the initial TTL by default.",
)
.public();
const SYNC: Field = Field::new(
    "sync",
    FieldKind::Boolean,
    "Wait until the secret is revoked; true by default.",
)
.public();
const PREFIX: Field = Field::new(
    "prefix",
    FieldKind::Text,
    "Path of a mount, or a path below it that issues leases.",
)
.public()
.in_path();
const REMOVED: Field = Field::new(
    "removed",
    FieldKind::Boolean,
    "Select only leases of disabled mounts. True by default if there is no other mount at or below the path.",
)
.public();

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "leases/lookup",
        "Shows a lease.",
        &[ID],
        &[Method::query(lookup)],
    ),
    Route::new(
        "leases/lookup/{prefix*}",
        "Lists the leases under a prefix.",
        &[PREFIX],
        &[Method::list(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "leases/renew",
        "Renews a lease.",
        &[ID, INCREMENT],
        &[Method::write(renew)],
    ),
    Route::new(
        "leases/renew/{id*}",
        "Renews a lease.",
        &[ID_IN_PATH, ID, INCREMENT],
        &[Method::write(renew)],
    ),
    Route::new(
        "leases/revoke",
        "Revokes a lease.",
        &[ID, SYNC],
        &[Method::write(revoke)],
    ),
    Route::new(
        "leases/revoke/{id*}",
        "Revokes a lease.",
        &[ID_IN_PATH, ID, SYNC],
        &[Method::write(revoke)],
    ),
    Route::new(
        "leases/revoke-prefix/{prefix*}",
        "Revokes all leases under a prefix.",
        &[PREFIX, SYNC],
        &[Method::write(revoke_prefix)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "leases/revoke-force/{prefix*}",
        "Deletes all leases under a prefix without revoking their secrets, for systems that no longer exist.",
        &[PREFIX, REMOVED],
        &[Method::write(revoke_force)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "leases/tidy",
        "Does nothing. Expired leases are deleted automatically.",
        &[],
        &[Method::query(tidy)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "leases/count",
        "Counts the leases of each mount, including disabled mounts whose leases are not yet revoked.",
        &[],
        &[Method::read(count)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "leases",
        "Lists irrevocable leases, whose revocation failed.",
        &[Field::new("type", FieldKind::Text, "Must be `irrevocable`.").public()],
        &[Method::new(Operation::Read, Effect::Read, irrevocable)],
    )
    .guard(Guard::Sudo),
];

fn invalid(text: &str) -> Refusal {
    Refusal::Invalid(text.to_owned())
}

/// The mount of a lease id or prefix, and the path within the mount.
fn locate(ctx: &mut Context<'_>, text: &str) -> Result<Option<(Arc<MountEntry>, String)>, Refusal> {
    let path = CanonPath::parse(text.trim_matches('/'))
        .map_err(|why| Refusal::field("lease_id", &why.to_string()))?;
    let found = mounts::find(ctx.txn, ctx.namespace, &path)?;
    Ok(found.map(|(mount, rest)| (mount, rest.as_str().to_owned())))
}

/// The lease with the id in the call.
fn find_lease(
    ctx: &mut Context<'_>,
    call: &Call,
) -> Result<(Arc<MountEntry>, Arc<Lease>), Refusal> {
    let text = match (
        call.param("id"),
        call.fields.text("lease_id").unwrap_or_default(),
    ) {
        ("", id) | (id, "") => id,
        (id, in_body) if id == in_body => id,
        // Policies were checked on the path.
        _ => {
            return Err(Refusal::field(
                "lease_id",
                "differs from the id in the path",
            ));
        }
    };
    if text.is_empty() {
        return Err(Refusal::field("lease_id", "is required"));
    }
    let (mount, path) = locate(ctx, text)?.ok_or_else(|| invalid("invalid lease"))?;
    let id = LeaseId {
        mount: mount.id,
        path,
    };
    let lease = leases::load(ctx.txn, ctx.namespace, &id)?;
    Ok((mount, lease.ok_or_else(|| invalid("invalid lease"))?))
}

fn lookup(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (mount, lease) = find_lease(ctx, call)?;
    let now_ms = ctx.stamp_ms();
    let time = |ms: u64| match ms {
        0 => Json::Null,
        ms => Json::from(holdfast_types::rfc3339(ms)),
    };
    Ok(Reply::json(json!({
        "id": format!("{}{}", mount.path, lease.path),
        "issue_time": time(lease.issued_ms),
        "expire_time": time(lease.expires_ms),
        "last_renewal": time(lease.renewed_ms),
        "renewable": lease.renewable && lease.state == LeaseState::Active,
        "ttl": lease.seconds_left(now_ms),
        "revoke_error": lease.error,
    })))
}

fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let prefix = call.param("prefix");
    let mut keys = Vec::new();
    if !prefix.is_empty()
        && let Some((mount, path)) = locate(ctx, prefix)?
    {
        keys = leases::list(ctx.txn, ctx.namespace, mount.id, &path)?;
    } else {
        // The prefix is above the mounts: list the next path segment of each mount that has leases.
        let above = match prefix {
            "" => String::new(),
            prefix => format!("{prefix}/"),
        };
        for mount in mounts::all(ctx.txn, ctx.namespace)? {
            let Some(rest) = mount.path.strip_prefix(&above) else {
                continue;
            };
            if leases::count(ctx.txn, ctx.namespace, mount.id, 1)? > 0 {
                let next = rest.split('/').next().unwrap_or_default();
                keys.push(format!("{next}/"));
            }
        }
        keys.dedup();
    }
    Reply::keys(keys)
}

fn renew(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (mount, lease) = find_lease(ctx, call)?;
    let now_ms = ctx.stamp_ms();
    if lease.state != LeaseState::Active || lease.expires_ms <= now_ms {
        return Err(invalid("lease expired"));
    }
    if !lease.renewable {
        return Err(invalid("lease is not renewable"));
    }
    let requested = call.fields.duration("increment");
    let requested_s = requested.map_or(0, |requested| requested.as_secs());
    let ttl_s = if requested_s == 0 {
        lease.ttl_s
    } else {
        requested_s
    };
    // All evaluations get the same, because the other system gets the time that is left.
    let begun_ms = *ctx.once("renewal", Txn::stamp_ms);
    let end_ms = begun_ms
        .saturating_add(ttl_s.saturating_mul(1000))
        .min(lease.last_ms);
    if end_ms <= now_ms {
        return Err(invalid("past the max TTL, cannot renew"));
    }
    let left_s = end_ms.saturating_sub(begun_ms).div_ceil(1000);
    let handlers = mount.kind(ctx.kinds).and_then(|kind| kind.leases);
    let handlers = handlers.ok_or(Refusal::Internal("mount kind without leases"))?;
    // If the commit fails afterwards, the secret is still removed when the lease expires.
    ctx.lookups.changes = true;
    (handlers.renew)(&mut ctx.on_mount(&mount), &lease, left_s)?;
    let mut lease = (*lease).clone();
    lease.expires_ms = end_ms;
    lease.renewed_ms = now_ms;
    leases::store(ctx.txn, ctx.namespace, &mut lease, Some(end_ms))?;
    let mut reply = Reply {
        lease: Some(issue::shown(&mount, &lease, now_ms)),
        ..Reply::none()
    };
    if left_s < ttl_s {
        reply = reply.warn(format!(
            "TTL of \"{ttl_s}\" exceeded the effective max_ttl; it is reduced to {left_s} seconds"
        ));
    }
    Ok(reply)
}

fn waits(call: &Call) -> bool {
    call.fields.boolean("sync").unwrap_or(true)
}

fn revoke(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (_, lease) = find_lease(ctx, call)?;
    let id = LeaseId::of(&lease);
    leases::end(ctx.txn, ctx.namespace, &id)?;
    let mut reply = Reply::none();
    if waits(call) {
        reply.follow_up = Some(FollowUp::Revoke(vec![(id.mount, id.path)]));
    } else {
        reply.status = Some(202);
    }
    Ok(reply)
}

fn given_prefix(call: &Call) -> Result<&str, Refusal> {
    match call.param("prefix").trim_matches('/') {
        "" => Err(Refusal::field("prefix", "is required")),
        prefix => Ok(prefix),
    }
}

/// The mounts that can have leases below a prefix, each with the path within it.
fn places(ctx: &mut Context<'_>, prefix: &str) -> Result<Vec<(MountId, String)>, Refusal> {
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
    if found.iter().any(|(mount, _)| mount.is_auth()) {
        let text = "is an auth method; revoke its tokens by accessor, or disable the method";
        return Err(Refusal::field("prefix", text));
    }
    let found = found.into_iter();
    Ok(found.map(|(mount, path)| (mount.id, path)).collect())
}

/// Like [`places`], for removed mounts that still have leases.
fn removed_places(ctx: &mut Context<'_>, prefix: &str) -> Result<Vec<(MountId, String)>, Refusal> {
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

/// The warning for a path without mounts, except removed ones.
fn no_mount(ctx: &mut Context<'_>, prefix: &str) -> Result<&'static str, Refusal> {
    Ok(match removed_places(ctx, prefix)?.is_empty() {
        true => NO_MOUNT,
        false => "the secrets engine is disabled, and the cluster removes its secrets",
    })
}

/// Up to `limit` leases in these places for which `wanted` returns true.
fn some_leases(
    ctx: &mut Context<'_>,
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

fn revoke_prefix(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let now_ms = ctx.now_ms();
    let waits = waits(call);
    // Also those whose revocation failed too often.
    let wanted = |lease: &Lease| lease.expires_ms > now_ms || lease.due_ms.is_none();
    let prefix = given_prefix(call)?;
    let places = places(ctx, prefix)?;
    let found = some_leases(ctx, &places, REVOKED_AT_ONCE, wanted)?;
    let ids: Vec<LeaseId> = found.iter().map(|lease| LeaseId::of(lease)).collect();
    for id in &ids {
        leases::end(ctx.txn, ctx.namespace, id)?;
    }
    let mut reply = Reply::none();
    if places.is_empty() {
        reply = reply.warn(no_mount(ctx, prefix)?);
    }
    reply.again = !ids.is_empty();
    reply.sum = Some((REVOKED, ids.len()));
    if waits {
        let ended = ids.into_iter().map(|id| (id.mount, id.path)).collect();
        reply.follow_up = Some(FollowUp::Revoke(ended));
    } else {
        reply.status = Some(202);
    }
    Ok(reply)
}

fn revoke_force(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let prefix = given_prefix(call)?;
    let only_removed = call.fields.boolean("removed") == Some(true);
    let mut found = Vec::new();
    if !only_removed {
        found = places(ctx, prefix)?;
    }
    if found.is_empty() {
        found = removed_places(ctx, prefix)?;
    }
    let mut reply = Reply::none();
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
    reply.sum = Some((REVOKED, found.len()));
    Ok(reply)
}

#[expect(clippy::unnecessary_wraps, reason = "the signature of every handler")]
fn tidy(_: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let reply = Reply {
        status: Some(202),
        ..Reply::none()
    };
    Ok(reply.warn("Nothing to do: expired leases are deleted automatically."))
}

fn count(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut counts = Object::new();
    let mut total = 0;
    for mount in mounts::all(ctx.txn, ctx.namespace)? {
        let count = leases::count(ctx.txn, ctx.namespace, mount.id, COUNTED_MAX)?;
        if count > 0 {
            total += count;
            counts.insert(mount.path.clone(), Json::from(count));
        }
    }
    // Their secrets could not be removed yet. Several can have had the same path.
    let mut removed = BTreeMap::<String, usize>::new();
    for mount in mounts::removed(ctx.txn, ctx.namespace)? {
        let count = leases::count(ctx.txn, ctx.namespace, mount.id, COUNTED_MAX)?;
        if count > 0 {
            *removed.entry(mount.path).or_default() += count;
        }
    }
    Ok(Reply::json(
        json!({ "lease_count": total, "counts": counts, "removed_mounts": removed }),
    ))
}

fn irrevocable(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    if call.fields.text("type") != Some("irrevocable") {
        return Err(Refusal::field("type", "must be irrevocable"));
    }
    let mut shown = Vec::new();
    for mount in mounts::all(ctx.txn, ctx.namespace)? {
        for id in leases::first_below(ctx.txn, ctx.namespace, mount.id, "", LISTED_MAX)? {
            let lease = leases::load(ctx.txn, ctx.namespace, &id)?;
            if let Some(lease) = lease.filter(|lease| lease.due_ms.is_none()) {
                let id = format!("{}{}", mount.path, lease.path);
                shown.push(json!({ "lease_id": id, "error": lease.error }));
            }
        }
    }
    Ok(Reply::json(
        json!({ "lease_count": shown.len(), "leases": shown }),
    ))
}
