//! `sys/leases` and its older paths: look up, renew and revoke leased secrets and tokens.

use super::counts::{count, irrevocable};
use super::ids::{self, MountedLease};
use super::prefixes::{locate, revoke_force, revoke_prefix};
use super::{issue, tokens};
use holdfast_access::acl_of_caller;
use holdfast_barrier::ScanGuard;
use holdfast_contract::mount_walk::CHILD_NAMESPACES;
use holdfast_contract::{
    Call, Field, FieldKind, FollowUp, Guard, LeaseState, Refusal, Reply, Route, SysContext,
    SysMethod, mounts,
};
use holdfast_host::plugin_mounts;
use holdfast_lease::{LeaseId, leases};
use serde_json::{Value as Json, json};

/// The name of the number of revoked leases in a response.
const REVOKED: &str = "lease_count";

const ID: Field = Field::new("lease_id", FieldKind::Text, "Lease ID.").public();
const ID_IN_PATH: Field = Field::new("id", FieldKind::Text, "Lease ID.").public().in_path();
const INCREMENT: Field = Field::new(
    "increment",
    FieldKind::Duration,
    "Requested TTL from now; the initial TTL by default.",
)
.public();
const SYNC: Field =
    Field::new("sync", FieldKind::Boolean, "Wait until the secret is revoked; true by default.")
        .public();
const PREFIX: Field = Field::new(
    "prefix",
    FieldKind::Text,
    "Path of a secrets engine or auth method, or a path below it that issues leases or tokens.",
)
.public()
.in_path();
const REMOVED: Field = Field::new(
    "removed",
    FieldKind::Boolean,
    "Select only leases of disabled mounts. True by default if there is no other mount at or below the path.",
)
.public();

const COUNT: Field = Field::new(
    "count",
    FieldKind::Boolean,
    "Respond with the number of leases, and warn if a prefix has no secrets engine.",
)
.public();
const TYPE: Field = Field::new("type", FieldKind::Text, "Must be `irrevocable`.").public();

const RENEW: Route =
    Route::new("leases/renew", "Renews a lease.", &[ID, INCREMENT], &[SysMethod::write(renew)])
        .repeatable();
const RENEW_IN_PATH: Route =
    Route { pattern: "leases/renew/{id*}", fields: &[ID_IN_PATH, ID, INCREMENT], ..RENEW };
const REVOKE: Route = Route::new(
    "leases/revoke",
    "Revokes a lease, if it exists.",
    &[ID, SYNC, COUNT],
    &[SysMethod::write(revoke)],
)
.repeatable();
const REVOKE_IN_PATH: Route =
    Route { pattern: "leases/revoke/{id*}", fields: &[ID_IN_PATH, ID, SYNC, COUNT], ..REVOKE };
const REVOKE_PREFIX: Route = Route::new(
    "leases/revoke-prefix/{prefix*}",
    "Revokes all leases under a prefix; below `auth/`, all tokens.",
    &[PREFIX, SYNC, COUNT],
    &[SysMethod::write(revoke_prefix)],
)
.repeatable()
.guard(Guard::Sudo);
const REVOKE_FORCE: Route = Route::new(
    "leases/revoke-force/{prefix*}",
    "Deletes all leases under a prefix without revoking their secrets, for systems that no longer exist.",
    &[PREFIX, REMOVED, COUNT],
    &[SysMethod::write(revoke_force)],
)
.guard(Guard::Sudo);

/// A route under the path that older clients use.
const fn older(pattern: &'static str, route: &Route) -> Route {
    Route {
        pattern,
        summary: "The deprecated path of the route with the same name below `sys/leases/`.",
        ..*route
    }
}

/// A policy that denies a path below `sys/leases/` also denies its deprecated form. Such a policy
/// may be older than that form, and the `default` policy grants `sys/renew`.
pub(super) fn check_older(ctx: &SysContext<'_>, call: &Call) -> Result<(), Refusal> {
    let path = call.path.as_str();
    if !path.starts_with("leases/") && (ctx.denies)(&format!("sys/leases/{path}")) {
        return Err(Refusal::DeniedWith(
            "a policy denies this path of sys/leases; unlike in Vault, that also applies to its older path: narrow that rule",
        ));
    }
    Ok(())
}

pub(crate) static ROUTES: &[Route] = &[
    Route::new("leases/lookup", "Shows a lease.", &[ID], &[SysMethod::query(lookup)])
        .follows_token(),
    Route::new(
        "leases/lookup/{prefix*}",
        "Lists the leases under a prefix.",
        &[PREFIX],
        &[SysMethod::list(list)],
    )
    .guard(Guard::Sudo),
    RENEW,
    RENEW_IN_PATH,
    REVOKE,
    REVOKE_IN_PATH,
    REVOKE_PREFIX,
    REVOKE_FORCE,
    older("renew", &RENEW),
    older("renew/{id*}", &RENEW_IN_PATH),
    older("revoke", &REVOKE),
    older("revoke/{id*}", &REVOKE_IN_PATH),
    older("revoke-prefix/{prefix*}", &REVOKE_PREFIX),
    older("revoke-force/{prefix*}", &REVOKE_FORCE),
    Route::new(
        "leases/tidy",
        "Does nothing. Expired leases are deleted automatically.",
        &[],
        &[SysMethod::query(tidy)],
    ),
    Route::new(
        "leases/count",
        "Counts the leases of each mount, including disabled mounts whose leases are not yet revoked.",
        &[
            Field {
                help: "With `irrevocable`, count only those, by mount accessor. With `failing`, list the mounts whose revocations fail.",
                ..TYPE
            },
            CHILD_NAMESPACES,
        ],
        &[SysMethod::read(count)],
    ),
    Route::new(
        "leases",
        "Lists irrevocable leases, whose revocation failed.",
        &[TYPE, CHILD_NAMESPACES],
        &[SysMethod::read(irrevocable)],
    )
    .guard(Guard::Sudo),
];

fn invalid(text: &str) -> Refusal {
    Refusal::Invalid(text.to_owned())
}

fn find_lease(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<MountedLease>, Refusal> {
    Ok(ids::find(ctx.txn, ctx.namespace, &ids::parse(id)?)?)
}

/// A token of a namespace above can look up its own leases, so that an agent notices their revocation. For others, it needs
/// a rule for this namespace.
fn check_lookup(ctx: &mut SysContext<'_>, owners: &str) -> Result<(), Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let is_owner =
        !caller.token_key.is_empty() && owners.lines().any(|key| key == caller.token_key);
    if is_owner || caller.home.id == ctx.namespace {
        return Ok(());
    }
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let granted = acl.capabilities(&ids::parse("sys/leases/lookup")?);
    (acl.is_root() || granted.contains(&"update")).then_some(()).ok_or(Refusal::Denied)
}

fn lookup(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (id, now_ms) = (ids::given(call)?, ctx.stamp_ms());
    let calendar = ctx.txn.calendar().clone();
    let time = |ms: u64| match ms {
        0 => Json::Null,
        ms => Json::from(holdfast_types::rfc3339(calendar.date(ms))),
    };
    if tokens::is_of_tokens(id) {
        let token = tokens::find(ctx, id)?.ok_or_else(|| invalid("invalid lease"))?.record;
        check_lookup(ctx, "")?;
        return Ok(Reply::json(json!({
            "id": id,
            "issue_time": time(token.created_ms),
            // A valid token is due when it expires.
            "expire_time": time(token.due_ms.unwrap_or(0)),
            "last_renewal": time(token.renewed_ms),
            "renewable": token.renewable,
            "ttl": token.seconds_left(now_ms),
        })));
    }
    let (mount, lease) = find_lease(ctx, id)?.ok_or_else(|| invalid("invalid lease"))?;
    check_lookup(ctx, &lease.token_key)?;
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

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let prefix = call.param("prefix");
    if tokens::is_of_tokens(prefix) {
        return tokens::list(ctx, &format!("{prefix}/"), Vec::new());
    }
    let mut keys = Vec::new();
    if !prefix.is_empty()
        && let Some((mount, path)) = locate(ctx, prefix)?
    {
        keys = leases::list(ctx.txn, ctx.namespace, mount.id, &path)?;
    } else {
        // The prefix is above the mounts: list the next path component of each mount that has leases.
        let above = match prefix {
            "" => String::new(),
            prefix => format!("{prefix}/"),
        };
        for mount in mounts::all(ctx.txn, ctx.namespace)? {
            let Some(rest) = mount.path.strip_prefix(&above) else {
                continue;
            };
            if leases::exist(ctx.txn, ctx.namespace, mount.id, ScanGuard::PointInTime)? {
                let next = rest.split('/').next().unwrap_or_default();
                keys.push(format!("{next}/"));
            }
        }
        keys.dedup();
    }
    if prefix.is_empty() {
        return tokens::list(ctx, "", keys);
    }
    Reply::keys(keys)
}

fn renew(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    check_older(ctx, call)?;
    holdfast_core::restore_gate::check(ctx.txn)?;
    let id = ids::given(call)?;
    if tokens::is_of_tokens(id) && tokens::find(ctx, id)?.is_some() {
        return Err(invalid("tokens cannot be renewed through this endpoint"));
    }
    let (mount, lease) = find_lease(ctx, id)?.ok_or_else(|| invalid("lease not found"))?;
    let now_ms = ctx.stamp_ms();
    if lease.state != LeaseState::Active || lease.expires_ms <= now_ms {
        return Err(invalid("lease expired"));
    }
    if !lease.renewable {
        return Err(invalid("lease is not renewable"));
    }
    let requested = call.fields.duration("increment");
    let requested_s = requested.map_or(0, |requested| requested.as_secs());
    // If the commit fails after a change, the secret is still removed when the lease expires.
    ctx.lookups.changes = true;
    let (mut lease, mut reply) = ((*lease).clone(), Reply::none());
    // A plugin says how long its secret may last. A built-in engine is told.
    if mount.plugin.is_some() {
        let renewal =
            plugin_mounts::leases::renew(&mut ctx.confined_to(&mount), &lease, requested_s)?;
        issue::limit(&mut lease, &mount, renewal.terms);
        lease.set_data(renewal.lease_data);
        reply = renewal.reply;
    }
    let ttl_s = if requested_s == 0 { lease.ttl_s } else { requested_s };
    // All evaluations get the same, because the other system gets the time that is left.
    let begun_ms = *ctx.confined().once("renewal", |txn| txn.stamp_ms());
    let end_ms = begun_ms.saturating_add(ttl_s.saturating_mul(1000)).min(lease.last_ms);
    if end_ms <= now_ms {
        return Err(invalid("past the max TTL, cannot renew"));
    }
    let left_s = end_ms.saturating_sub(begun_ms).div_ceil(1000);
    let handlers = mount
        .kind(ctx.kinds)
        .and_then(|kind| kind.leases)
        .ok_or(Refusal::Internal("mount kind without leases"))?;
    if mount.plugin.is_none() {
        (handlers.renew)(&mut ctx.confined_to(&mount), &lease, left_s)?;
    }
    lease.expires_ms = end_ms;
    lease.renewed_ms = now_ms;
    leases::store(ctx.txn, ctx.namespace, &mut lease, Some(end_ms))?;
    reply.lease = Some(issue::shown(&mount, &lease, now_ms));
    if left_s < ttl_s {
        reply = reply.warn(format!(
            "TTL of \"{ttl_s}\" exceeded the effective max_ttl; it is reduced to {left_s} seconds"
        ));
    }
    Ok(reply)
}

pub(super) fn waits(call: &Call) -> bool {
    call.fields.boolean("sync").unwrap_or(true)
}

fn revoke(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    check_older(ctx, call)?;
    let id = ids::given(call)?;
    let mut reply = Reply::none();
    if tokens::is_of_tokens(id)
        && let Some(token) = tokens::find(ctx, id)?
    {
        token.revoke(ctx.txn)?;
    } else if let Some((_, lease)) = find_lease(ctx, id)? {
        let id = LeaseId::of(&lease);
        leases::end(ctx.txn, ctx.namespace, &id)?;
        reply.follow_up = waits(call).then(|| FollowUp::Revoke(vec![(id.mount, id.path)]));
    } else {
        ids::refuse_elsewhere(ctx, &ids::parse(id)?)?;
        return Ok(counted(call, reply, 0));
    }
    Ok(counted(call, reply, 1))
}

/// Completes a revocation, or one part of it. Vault's response has no content, so the
/// number and the warnings are sent only on request.
pub(super) fn counted(call: &Call, mut reply: Reply, count: usize) -> Reply {
    if call.fields.boolean("count") == Some(true) {
        reply.sum = Some((REVOKED, count));
    } else {
        reply.warnings.clear();
    }
    reply.status = (!waits(call)).then_some(202);
    reply
}

#[expect(clippy::unnecessary_wraps, reason = "the signature of every handler")]
fn tidy(_: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let reply = Reply { status: Some(202), ..Reply::none() };
    Ok(reply.warn("Nothing to do: expired leases are deleted automatically."))
}
