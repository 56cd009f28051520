//! Creates tokens for logins and leases for secrets.

pub(crate) mod routes;

use crate::features::lockout;
use crate::pipeline::evaluate::Next;
use holdfast_access::{auth_reply, create_login_token};
use holdfast_contract::{
    AuthReply, Call, Context, Identified, Identity, InlineAuth, Lease, LeaseReply, LeaseState,
    Login, MountEntry, MountTokenType, NewLease, Refusal, Reply, TokenType,
};
use holdfast_identity::Codes;
use holdfast_lease::limits::{self, Counted};
use holdfast_lease::{LeaseId, leases};
use holdfast_types::CanonPath;
use holdfast_types::limits::REQUEST_TIME_MS_MAX;
use std::borrow::Cow;

/// Time to create the secret of a pending lease in milliseconds. Afterwards the lease is revoked. Longer than any
/// lookup takes.
const PENDING_MS: u64 = 5 * 60 * 1000;
/// Time to live of the token of an inline authentication. Longer than any request takes.
const INLINE_TTL_S: u64 = 120;
const _: () = assert!(REQUEST_TIME_MS_MAX < INLINE_TTL_S * 1000);

/// Creates the token of a login, unless it still needs MFA codes.
pub(crate) fn token(
    ctx: &mut Context<'_>,
    login: Login,
    path: &CanonPath,
    codes: &Codes,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    if !login.settings.admits(ctx.client.ip()) || ctx.is_locked_out(&login.alias)? {
        return Err(Refusal::Denied);
    }
    if !ctx.mount.lockout.disabled {
        lockout::forget_failures(ctx.txn, ctx.namespace, ctx.mount.id, &login.alias)?;
    }
    let identity = holdfast_identity::login(ctx, &login)?;
    let mfa = holdfast_identity::check_factors(ctx, &login, identity.as_deref(), path, codes)?;
    let entity_id = identity
        .as_ref()
        .map_or_else(String::new, |found| found.id.clone());
    if mfa.is_some() && ctx.client.inline_auth == InlineAuth::Login {
        let text = "the login needs MFA codes, which is not possible with inline authentication";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if mfa.is_some() {
        reply.auth = Some(AuthReply {
            entity_id,
            mfa,
            ..AuthReply::default()
        });
        return Ok(());
    }
    let path = path.as_str().to_owned();
    let (mount, login) = match ctx.client.inline_auth {
        InlineAuth::Login => inline_login(ctx.mount, login),
        _ => (Cow::Borrowed(ctx.mount), login),
    };
    let (created, warnings) =
        create_login_token(ctx.txn, ctx.namespace, &mount, login, entity_id, path)?;
    let mut auth = auth_reply(&created.token, &created.record, ctx.stamp_ms());
    if let Some(identity) = identity {
        add_identity(&mut auth, &identity);
    }
    reply.auth = Some(auth);
    reply.warnings.extend(warnings);
    Ok(())
}

/// The settings of a token that is used for one request and not stored.
fn inline_login(mount: &MountEntry, mut login: Login) -> (Cow<'_, MountEntry>, Login) {
    let mount = MountEntry {
        token_type: MountTokenType::Batch,
        ..mount.clone()
    };
    let settings = &mut login.settings;
    settings.token_type = TokenType::Batch;
    settings.ttl_s = INLINE_TTL_S;
    (settings.period_s, settings.num_uses) = (0, 0);
    (Cow::Owned(mount), login)
}

/// Completes a response with the entity that has an alias on the mount.
pub(crate) fn identified(
    ctx: &mut Context<'_>,
    alias: String,
    then: Identified,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    let login = Login {
        alias,
        ..Login::default()
    };
    let identity = holdfast_identity::login(ctx, &login)?.ok_or(Refusal::Denied)?;
    let mut completed = then(ctx.txn, identity.id.clone())?;
    if let Some(auth) = &mut completed.auth {
        add_identity(auth, &identity);
    }
    completed.warnings.splice(0..0, reply.warnings.drain(..));
    *reply = completed;
    Ok(())
}

/// Adds the policies of a token's identity to a response with the token.
pub(crate) fn add_identity(auth: &mut AuthReply, identity: &Identity) {
    auth.identity_policies.clone_from(&identity.policies);
    add_policies(&mut auth.policies, &identity.policies);
}

/// Adds the policies of an identity to those of its token.
pub(crate) fn add_policies(policies: &mut Vec<String>, more: &[String]) {
    policies.extend_from_slice(more);
    policies.sort_unstable();
    policies.dedup();
}

/// Creates a lease for the secret in the response. If the secret must be created in another system, the lease is
/// pending until then.
pub(crate) fn lease(
    ctx: &mut Context<'_>,
    new: NewLease,
    call: &Call,
    reply: &mut Reply,
) -> Result<Next, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    if ctx.client.inline_auth == InlineAuth::Caller {
        let text = "a secret with a lease is not possible with inline authentication; log in first";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if caller.last_use {
        let text = "token has no uses left after this request, so a leased secret would be revoked at once";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let handlers = ctx.mount.kind(ctx.kinds).and_then(|kind| kind.leases);
    let handlers = handlers.ok_or(Refusal::Internal("mount kind without leases"))?;
    let mut random = [0; 16];
    ctx.txn.fill_random(&mut random);
    let path = format!(
        "{}/{:032x}",
        call.path.as_str(),
        u128::from_be_bytes(random)
    );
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
    let mut lease = Lease::new(
        ctx.mount.id,
        path,
        caller.lease_owner.clone(),
        new.into_data(),
    );
    lease.issued_ms = now_ms;
    lease.last_ms = now_ms
        .saturating_add(max_s.saturating_mul(1000))
        .min(caller.leases_end_ms);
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
    Ok(if handlers.create.is_some() {
        Next::CreateLease(LeaseId::of(&lease))
    } else {
        Next::Nothing
    })
}

/// Starts a lease's time to live.
pub(crate) fn activate(lease: &mut Lease, now_ms: u64) {
    lease.secret.clear();
    lease.state = LeaseState::Active;
    lease.expires_ms = now_ms
        .saturating_add(lease.ttl_s.saturating_mul(1000))
        .min(lease.last_ms);
}

/// The `lease_*` fields of a response.
pub(crate) fn shown(mount: &MountEntry, lease: &Lease, now_ms: u64) -> LeaseReply {
    LeaseReply {
        lease_id: format!("{}{}", mount.path, lease.path),
        duration_s: lease.seconds_left(now_ms),
        renewable: lease.renewable,
    }
}
