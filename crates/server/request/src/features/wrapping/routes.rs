//! `sys/wrapping`: unwrap, look up and rewrap wrapped responses.

use crate::features::approvals;
use crate::features::wrapping::{Wrapped, wrap as wrap_reply};
use holdfast_access::{TokenRecord, find_wrapping_token, revoke_token};
use holdfast_contract::{
    Call, Field, FieldKind, FollowUp, Guard, Namespace, Refusal, Reply, Route, SysContext,
    SysMethod, namespaces,
};
use holdfast_types::NamespaceId;
use holdfast_types::rfc3339;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const TOKEN: &[Field] =
    &[Field::new("token", FieldKind::Text, "The wrapping token; by default the calling token.")];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "wrapping/wrap",
        "Wraps the given data. Requires the header X-Vault-Wrap-TTL.",
        &[],
        &[SysMethod::write(wrap)],
    )
    .repeatable()
    .payload()
    .follows_token(),
    Route::new(
        "wrapping/unwrap",
        "Returns the wrapped response and revokes the wrapping token.",
        TOKEN,
        &[SysMethod::write(unwrap)],
    )
    .guard(Guard::WrappingToken)
    .ignores_namespace(),
    Route::new(
        "wrapping/lookup",
        "Shows when and by which request a wrapping token was created.",
        TOKEN,
        &[SysMethod::read(lookup), SysMethod::query(lookup)],
    )
    .guard(Guard::OptionalToken)
    .ignores_namespace(),
    Route::new(
        "wrapping/rewrap",
        "Rewraps a response in a new wrapping token with the same TTL.",
        TOKEN,
        &[SysMethod::write(rewrap)],
    )
    .follows_token(),
];

/// Replaces the routes of the cubbyhole when a wrapping token reads `response`, as Ruby's client does to unwrap.
pub(crate) static CUBBYHOLE_ROUTES: &[&[Route]] = &[&[Route::new(
    "response",
    "Returns the wrapped response as a string, and revokes the wrapping token.",
    &[],
    &[SysMethod::generate(unwrap_nested)],
)
.guard(Guard::WrappingToken)]];

fn wrap(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    if ctx.client.wrap_ttl.is_none() {
        let text =
            "endpoint requires response wrapping to be used: set the header X-Vault-Wrap-TTL";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(Reply::data(call.fields.payload().clone()))
}

/// A valid wrapping token.
struct Found {
    token: String,
    record: TokenRecord,
    home: Arc<Namespace>,
    /// The wrapped response; `None` if the request waits for approval.
    content: Option<Arc<Wrapped>>,
}

fn find(ctx: &mut SysContext<'_>, call: &Call) -> Result<Found, Refusal> {
    let invalid = || Refusal::Invalid("wrapping token is not valid or does not exist".to_owned());
    let given = call.fields.text("token").map(str::trim).filter(|token| !token.is_empty());
    let own = ctx.caller.map(|caller| caller.token.expose(ctx.txn));
    let token = given.or(own).ok_or_else(invalid)?.to_owned();
    let (record, name) = find_wrapping_token(ctx.txn, &token)?.ok_or_else(invalid)?;
    let home = namespaces::by_id(ctx.txn, record.namespace)?.ok_or_else(invalid)?;
    if !may_name_namespace(ctx, &home)? {
        return Err(invalid());
    }
    // The token can be used in any namespace.
    namespaces::check_lock(ctx.txn, &home)?;
    let content = ctx.txn.load::<Wrapped>(&name)?;
    let waiting = approvals::name(record.namespace, &record.accessor);
    if content.is_none() && !ctx.txn.contains(&waiting)? {
        return Err(invalid());
    }
    Ok(Found { token, record, home, content })
}

/// Whether the token's holder may know the namespace in the path of the request. Requests without one work everywhere.
fn may_name_namespace(ctx: &mut SysContext<'_>, home: &Namespace) -> Result<bool, Refusal> {
    if ctx.namespace == NamespaceId::ROOT || ctx.namespace == home.id {
        return Ok(true);
    }
    let Some(caller) = ctx.caller else {
        return Ok(false);
    };
    match holdfast_access::acl_of_caller(ctx.txn, caller, ctx.namespace_path) {
        Ok(acl) => Ok(acl.grants_below("")),
        Err(Refusal::Denied) => Ok(false),
        Err(other) => Err(other),
    }
}

fn unwrap(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = find(ctx, call)?;
    // The wrapping token in the body is valid, but the caller's own token is not.
    if ctx.caller.is_none() {
        return Err(Refusal::Denied);
    }
    let Some(content) = found.content else {
        return Ok(Reply {
            follow_up: Some(FollowUp::CarryOut(found.token.into())),
            ..Reply::none()
        });
    };
    // Of two concurrent calls, the commit lets only one delete the token.
    revoke_token(ctx.txn, &found.token)?;
    content.reply()
}

fn unwrap_nested(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut reply = unwrap(ctx, call)?;
    // Only its requester can carry out a request that needed approval. HEAD would lose the response.
    if reply.follow_up.is_some() || ctx.client.is_head {
        return Err(Refusal::Denied);
    }
    reply.is_nested = true;
    Ok(reply)
}

fn lookup(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = find(ctx, call)?;
    Ok(Reply::json(json!({
        "creation_path": found.record.path,
        "creation_time": rfc3339(ctx.txn.date(found.record.created_ms)),
        "creation_ttl": found.record.ttl_s,
    })))
}

fn rewrap(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let found = find(ctx, call)?;
    let content = found.content.ok_or_else(|| {
        Refusal::Invalid("the request waits for approval, so it has no response yet".to_owned())
    })?;
    revoke_token(ctx.txn, &found.token)?;
    let mut reply = content.reply()?;
    let ttl = Duration::from_secs(found.record.ttl_s);
    wrap_reply(ctx.txn, &found.home, ctx.client, ttl, &found.record.path, &mut reply)?;
    Ok(reply)
}
