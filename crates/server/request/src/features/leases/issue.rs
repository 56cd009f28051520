//! Creates the lease for a secret in a response.

use holdfast_contract::{
    Call, InlineAuth, Lease, LeaseReply, LeaseState, MountEntry, NewLease, Refusal, Reply,
    SysContext,
};
use holdfast_lease::limits::{self, Counted};
use holdfast_lease::{LeaseId, leases};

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
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    if ctx.client.inline_auth == InlineAuth::Caller {
        let text = "a secret with a lease is not possible with inline authentication; log in first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if caller.last_use {
        let text = "token has no uses left after this request, so a leased secret would be revoked at once";
        return Err(Refusal::Invalid(text.to_owned()));
    }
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
        let text = "lease count quota exceeded; revoke leases that are not needed";
        return Err(Refusal::RateLimited(text.to_owned()));
    }

    let or = |own: u64, default: u64| if own == 0 { default } else { own };
    let max_s = or(new.max_ttl_s, ctx.mount.max_ttl_s()).min(ctx.mount.max_ttl_s());
    let ttl_s = or(new.ttl_s, ctx.mount.default_ttl_s()).min(max_s);
    let now_ms = ctx.stamp_ms();
    let renewable = new.renewable;
    let secret = String::clone(&new.secret);
    let mut lease = Lease::new(ctx.mount.id, path, caller.lease_owner.clone(), new.into_data());
    lease.issued_ms = now_ms;
    lease.last_ms = now_ms.saturating_add(max_s.saturating_mul(1000)).min(caller.leases_end_ms);
    lease.ttl_s = ttl_s;
    lease.renewable = renewable;
    lease.secret = secret;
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
