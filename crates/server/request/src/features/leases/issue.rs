//! Creates the lease for a secret in a response.

use holdfast_access::tokens;
use holdfast_contract::{
    Call, Caller, InlineAuth, Lease, LeaseReply, LeaseState, MountEntry, NewLease, Refusal, Reply,
    SysContext,
};
use holdfast_host::plugin_mounts::response::LeaseTerms;
use holdfast_lease::limits::{self, Counted};
use holdfast_lease::{LeaseId, leases};
use std::sync::Arc;

/// Time to create the secret of a pending lease in milliseconds. Afterwards the lease is revoked. Longer than any
/// lookup takes.
const PENDING_MS: u64 = 5 * 60 * 1000;

/// Creates a lease for the secret in the response. If the secret must be created in another system, the lease is
/// pending until then, and its ID is returned.
pub(crate) fn lease(
    ctx: &mut SysContext<'_>,
    new: NewLease,
    call: &Call,
    reply: &mut Reply,
) -> Result<Option<LeaseId>, Refusal> {
    let caller = owner(ctx)?;
    let handlers = ctx
        .mount
        .kind(ctx.kinds)
        .and_then(|kind| kind.leases)
        .ok_or(Refusal::Internal("mount kind without leases"))?;
    let mut random = [0; 16];
    ctx.txn.fill_random(&mut random);
    let path = format!("{}/{:032x}", call.path.as_str(), u128::from_be_bytes(random));
    let counted = Counted::Lease(ctx.mount.id, &path);
    if !limits::take(ctx.txn, ctx.namespace, counted)? {
        return Err(over_quota());
    }

    let now_ms = ctx.stamp_ms();
    let terms = LeaseTerms { ttl_s: new.ttl_s, max_ttl_s: new.max_ttl_s, renewable: new.renewable };
    let secret = String::clone(&new.secret);
    let mut lease = Lease::new(ctx.mount.id, path, String::new(), new.into_data());
    lease.issued_ms = now_ms;
    lease.secret = secret;
    set_terms(&mut lease, ctx.mount, caller, terms);
    if handlers.create.is_some() {
        lease.expires_ms = now_ms.saturating_add(PENDING_MS);
    } else {
        activate(&mut lease, now_ms);
        reply.lease = Some(shown(ctx.mount, &lease, now_ms));
    }
    let due_ms = Some(lease.expires_ms);
    leases::store(ctx.txn, ctx.namespace, &mut lease, due_ms)?;
    Ok(handlers.create.is_some().then(|| LeaseId::of(&lease)))
}

/// Gives the caller the pending lease that the leader has made for the secret of a plugin.
pub(crate) fn adopt(
    ctx: &mut SysContext<'_>,
    id: &LeaseId,
    terms: LeaseTerms,
    exceeds_quota: bool,
) -> Result<LeaseReply, Refusal> {
    if ctx.caller.is_none() {
        let text = "the plugin has returned a secret with a lease on a path that needs no token";
        return Err(Refusal::Upstream(text.to_owned()));
    }
    let (caller, now_ms) = (owner(ctx)?, ctx.stamp_ms());
    if exceeds_quota {
        return Err(over_quota());
    }
    if !caller.lease_owner.is_empty() && !tokens::is_valid(ctx.txn, &caller.lease_owner)? {
        return Err(Refusal::Denied);
    }
    let is_pending =
        |lease: &Arc<Lease>| lease.state == LeaseState::Pending && lease.expires_ms > now_ms;
    let pending = leases::load(ctx.txn, ctx.namespace, id)?.filter(is_pending);
    let Some(lease) = pending.filter(|_| !ctx.client.has_left()) else {
        return Err(Refusal::Unavailable(super::INTERRUPTED.to_owned()));
    };
    let mut lease = Arc::unwrap_or_clone(lease);
    lease.issued_ms = now_ms;
    set_terms(&mut lease, ctx.mount, caller, terms);
    activate(&mut lease, now_ms);
    let due_ms = Some(lease.expires_ms);
    leases::store(ctx.txn, ctx.namespace, &mut lease, due_ms)?;
    Ok(shown(ctx.mount, &lease, now_ms))
}

/// The caller, if it can have a lease.
fn owner<'a>(ctx: &SysContext<'a>) -> Result<&'a Caller, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    if ctx.client.inline_auth == InlineAuth::Caller {
        let text = "a secret with a lease is not possible with inline authentication; log in first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if caller.last_use {
        let text = "token has no uses left after this request, so a leased secret would be revoked at once";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(caller)
}

fn over_quota() -> Refusal {
    let text = "lease count quota exceeded; revoke leases that are not needed";
    Refusal::RateLimited(text.to_owned())
}

fn set_terms(lease: &mut Lease, mount: &MountEntry, caller: &Caller, terms: LeaseTerms) {
    lease.token_key.clone_from(&caller.lease_owner);
    lease.last_ms = caller.leases_end_ms;
    limit(lease, mount, terms);
}

/// Applies the times that an engine wants, within those of its mount. The latest end of a lease never moves later.
pub(crate) fn limit(lease: &mut Lease, mount: &MountEntry, terms: LeaseTerms) {
    let or = |own: u64, default: u64| if own == 0 { default } else { own };
    let max_s = or(terms.max_ttl_s, mount.max_ttl_s()).min(mount.max_ttl_s());
    lease.last_ms = lease.issued_ms.saturating_add(max_s.saturating_mul(1000)).min(lease.last_ms);
    lease.ttl_s = or(terms.ttl_s, mount.default_ttl_s()).min(max_s);
    lease.renewable = terms.renewable;
}

/// Starts a lease's time to live.
pub(crate) fn activate(lease: &mut Lease, now_ms: u64) {
    lease.secret.clear();
    lease.state = LeaseState::Active;
    lease.expires_ms = now_ms.saturating_add(lease.ttl_s.saturating_mul(1000)).min(lease.last_ms);
}

/// The `lease_*` fields of a response.
pub(crate) fn shown(mount: &MountEntry, lease: &Lease, now_ms: u64) -> LeaseReply {
    LeaseReply {
        lease_id: format!("{}{}", mount.path, lease.path),
        duration_s: lease.seconds_left(now_ms),
        renewable: lease.renewable,
    }
}
