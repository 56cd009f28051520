//! Handlers of password policies.

use super::policies::text;
use crate::policy::password;
use holdfast_contract::{Call, Context, Refusal, Reply};
use serde_json::json;

/// The name in the path. Without one, or with that ending, the path belongs to another route.
fn name(call: &Call) -> Result<&str, Refusal> {
    match call.param("name") {
        name if name.is_empty() || name.ends_with("/generate") => Err(Refusal::Unsupported),
        name => Ok(name),
    }
}

pub(super) fn list(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(password::list(ctx.txn, ctx.namespace)?)
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let text = password::load(ctx.txn, ctx.namespace, name(call)?)?;
    let text = text.ok_or(Refusal::NotFound)?;
    Ok(Reply::json(json!({ "policy": text })))
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let text = text(&call.fields)?.ok_or_else(|| Refusal::field("policy", "is required"))?;
    password::store(ctx.txn, ctx.namespace, name(call)?, &text)?;
    Ok(Reply::none())
}

pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    password::delete(ctx.txn, ctx.namespace, name(call)?)?;
    Ok(Reply::none())
}

pub(super) fn generate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let password = password::generate(ctx.txn, ctx.namespace, name(call)?)?;
    Ok(Reply::json(json!({ "password": password.as_str() })))
}
