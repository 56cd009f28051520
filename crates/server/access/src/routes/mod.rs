//! HTTP routes for tokens and policies.

mod passwords;
mod policies;
mod response;
mod token_create;
mod token_lookup;
mod token_renew;
mod token_revoke;
mod token_roles;
mod tokens;

pub use policies::{POLICY_ROUTES, versioned_mounts};
pub use response::{add_identity_policies, auth as auth_reply};
pub use token_roles::policies_of_role;
pub use tokens::{OWN_TOKEN, TOKENS};

use crate::acl::Acl;
use crate::token::{Valid, find, load, validate};
use crate::tokens::key_of_accessor;
use holdfast_contract::{Call, Caller, Refusal, SysContext, namespaces};

/// The caller, on routes that need a token.
fn caller<'a>(ctx: &SysContext<'a>) -> Result<&'a Caller, Refusal> {
    ctx.caller.ok_or(Refusal::Denied)
}

/// The caller's token. It is not validated again, because this request may be its last allowed use.
fn own_token(ctx: &mut SysContext<'_>) -> Result<Valid, Refusal> {
    let caller = caller(ctx)?;
    if caller.token_key.is_empty() {
        return find(ctx.txn, caller.token.expose(ctx.txn))?.ok_or(Refusal::Denied);
    }
    let key = caller.token_key.clone();
    let record = load(ctx.txn, &key)?.ok_or(Refusal::Denied)?;
    Ok(Valid { key, record })
}

/// The given token, if it is valid and belongs to this namespace or one below it.
pub(crate) fn find_token(ctx: &mut SysContext<'_>, token: &str) -> Result<Option<Valid>, Refusal> {
    let Some(valid) = find(ctx.txn, token)? else {
        return Ok(None);
    };
    let home = valid.record.namespace;
    let is_below = home == ctx.namespace
        || namespaces::by_id(ctx.txn, home)?
            .is_some_and(|home| home.below(ctx.namespace_path).is_some());
    Ok(is_below.then_some(valid))
}

/// The field `token`, without the line break with which a file ends.
fn given_token(call: &Call) -> Result<&str, Refusal> {
    match call.fields.text("token").unwrap_or_default().trim() {
        "" => Err(Refusal::Invalid("missing token ID".to_owned())),
        token => Ok(token),
    }
}

/// The keyed hash of the valid token whose accessor is in the field `accessor`.
fn key_by_accessor(ctx: &mut SysContext<'_>, call: &Call) -> Result<Option<String>, Refusal> {
    match call.fields.text("accessor").unwrap_or_default() {
        "" => Err(Refusal::Invalid("invalid accessor: missing accessor".to_owned())),
        accessor => Ok(key_of_accessor(ctx.txn, ctx.namespace, accessor)?),
    }
}

/// The token whose accessor is in the field `accessor`.
fn find_by_accessor(ctx: &mut SysContext<'_>, call: &Call) -> Result<Valid, Refusal> {
    let unknown = || Refusal::Invalid("invalid accessor".to_owned());
    let key = key_by_accessor(ctx, call)?.ok_or_else(unknown)?;
    validate(ctx.txn, key)?.ok_or_else(unknown)
}

/// The rights of the calling token. Its policies belong to its own namespace, which may be above this one.
fn caller_acl(ctx: &mut SysContext<'_>) -> Result<Acl, Refusal> {
    let caller = caller(ctx)?;
    crate::acl::acl_of_caller(ctx.txn, caller, ctx.namespace_path)
}

#[cfg(test)]
mod tests;
