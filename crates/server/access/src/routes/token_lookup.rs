//! Handlers of `lookup`, `lookup-self` and `lookup-accessor`.

use super::{caller, find_by_accessor, find_token, given_token, own_token, response};
use crate::token::Valid;
use holdfast_contract::{Call, InlineAuth, Refusal, Reply, SysContext};

pub(super) fn calling_token(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let own = own_token(ctx)?;
    let caller = caller(ctx)?;
    // The token of an inline authentication is for one request. Whoever knew it could use it for more.
    let id = match ctx.client.inline_auth {
        InlineAuth::Caller => "",
        _ => caller.token.expose(ctx.txn),
    };
    let mut data = response::lookup(ctx.txn.calendar(), id, &own.record, ctx.stamp_ms());
    if let Some(identity) = &caller.identity {
        response::add_identity_policies(&mut data, identity);
    }
    Ok(Reply::data(data))
}

pub(super) fn by_token(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let Ok(token) = given_token(call) else {
        return calling_token(ctx, call);
    };
    if caller(ctx)?.token.expose(ctx.txn) == token {
        return calling_token(ctx, call);
    }
    let valid = find_token(ctx, token)?.ok_or(Refusal::DeniedWith("bad token"))?;
    Ok(other(ctx, token, &valid))
}

pub(super) fn by_accessor(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let valid = find_by_accessor(ctx, call)?;
    Ok(other(ctx, "", &valid))
}

fn other(ctx: &SysContext<'_>, id: &str, valid: &Valid) -> Reply {
    let data = response::lookup(ctx.txn.calendar(), id, &valid.record, ctx.stamp_ms());
    response::with_identity(Reply::data(data), &valid.record)
}
