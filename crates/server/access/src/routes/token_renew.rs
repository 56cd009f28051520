//! Handlers of `renew`, `renew-self` and `renew-accessor`.

use super::token_create::stricter;
use super::{caller, find_by_accessor, find_token, given_token, own_token, response, token_roles};
use crate::token::{Bounds, Valid, renew};
use holdfast_contract::{Call, Issuer, Refusal, Reply, SysContext, mounts, namespaces};
use std::sync::Arc;

pub(super) fn calling_token(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let own = own_token(ctx)?;
    let token = caller(ctx)?.token.expose(ctx.txn);
    run(ctx, call, &own, token)
}

pub(super) fn by_token(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let token = given_token(call)?;
    if caller(ctx)?.token.expose(ctx.txn) == token {
        return calling_token(ctx, call);
    }
    let valid =
        find_token(ctx, token)?.ok_or_else(|| Refusal::Invalid("token not found".to_owned()))?;
    Ok(response::with_identity(run(ctx, call, &valid, token)?, &valid.record))
}

pub(super) fn by_accessor(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let valid = find_by_accessor(ctx, call)?;
    Ok(response::with_identity(run(ctx, call, &valid, "")?, &valid.record))
}

fn run(
    ctx: &mut SysContext<'_>,
    call: &Call,
    valid: &Valid,
    token: &str,
) -> Result<Reply, Refusal> {
    if valid.record.is_batch() {
        return Err(Refusal::Invalid("batch tokens cannot be renewed".to_owned()));
    }
    // The auth method and the limits are those of the token's namespace.
    if valid.record.namespace != ctx.namespace {
        let home = namespaces::by_id(ctx.txn, valid.record.namespace)?.ok_or(Refusal::Denied)?;
        let tokens = mounts::at(ctx.txn, home.id, &ctx.mount.path)?.ok_or(Refusal::Denied)?;
        let at_home = &mut SysContext {
            namespace: home.id,
            namespace_path: &home.path,
            ..ctx.on_mount(&tokens)
        };
        return run(at_home, call, valid, token);
    }
    let increment = call.fields.duration("increment").unwrap_or_default();
    let mut record = (*valid.record).clone();
    let bounds = if let Some(issuer) = &valid.record.issuer {
        let (bounds, period_s) = issuer_bounds(ctx, issuer)?;
        if let (Some(issuer), Some(proof)) = (&mut record.issuer, ctx.lookups.lease_data()) {
            issuer.proof = proof;
        }
        // A role whose period was shortened or removed must not leave tokens that live for ever.
        record.period_s = record.period_s.min(period_s);
        bounds
    } else if record.role.is_empty() {
        Bounds::of(ctx.mount)
    } else {
        let role = token_roles::settings_of(ctx.txn, &record)?;
        record.period_s = record.period_s.min(role.period_s);
        record.explicit_max_ttl_s = stricter(role.explicit_max_ttl_s, record.explicit_max_ttl_s);
        // As in Vault, the maximum TTL does not apply to periodic tokens.
        Bounds::of_login(ctx.mount, if record.period_s > 0 { 0 } else { role.max_ttl_s })
    };
    let valid = Valid { key: valid.key.clone(), record: Arc::new(record) };
    let (record, warnings) = renew(ctx.txn, &valid, increment, bounds)?;
    let auth = response::auth(token, &record, ctx.stamp_ms());
    Ok(Reply { auth: Some(Box::new(auth)), warnings, ..Reply::none() })
}

/// The limits and the period that the issuing auth method sets now. It may also refuse the renewal.
fn issuer_bounds(ctx: &mut SysContext<'_>, issuer: &Issuer) -> Result<(Bounds, u64), Refusal> {
    let (mount, _) = mounts::by_id(ctx.txn, ctx.namespace, issuer.mount)?.ok_or(Refusal::Denied)?;
    let kind = mount.kind(ctx.kinds);
    let renew = kind
        .and_then(|kind| kind.renew_login)
        .ok_or(Refusal::Internal("auth method does not support renewal"))?;
    let settings = renew(&mut ctx.confined_to(&mount), issuer)?;
    Ok((Bounds::of_login(&mount, settings.max_ttl_s), settings.period_s))
}
