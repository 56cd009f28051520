//! Handlers of password policies.

use super::policies::text;
use crate::policy::password::{self, StoredPasswordPolicy};
use holdfast_barrier::FormatGate;
use holdfast_contract::{Call, Refusal, Reply, SysContext};
use serde_json::json;

const SOURCE: &str = "entropy_source";

/// The name in the path. Without one, or with that ending, the path belongs to another route.
fn name(call: &Call) -> Result<&str, Refusal> {
    match call.param("name") {
        name if name.is_empty() || name.ends_with("/generate") => Err(Refusal::Unsupported),
        name => Ok(name),
    }
}

pub(super) fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(password::list(ctx.txn, ctx.namespace)?)
}

pub(super) fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let stored = password::load(ctx.txn, ctx.namespace, name(call)?)?.ok_or(Refusal::NotFound)?;
    let reply = Reply::json(json!({ "policy": stored.text }));
    Ok(match stored.names_platform {
        true => reply.with(SOURCE, "platform"),
        false => reply,
    })
}

pub(super) fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let text = text(&call.fields)?.ok_or_else(|| Refusal::field("policy", "is required"))?;
    let source = call.fields.text(SOURCE).unwrap_or_default();
    let mut reply = Reply::none();
    if !matches!(source, "" | "platform") {
        if !ctx.settings.compatibility.ignore_unsupported_fields {
            return Err(unsupported(source));
        }
        reply = reply.warn(format!("{SOURCE} is not supported and was ignored."));
    }
    let new = StoredPasswordPolicy {
        text,
        names_platform: source == "platform" && ctx.txn.supports(FormatGate::WRITTEN_FORMS)?,
    };
    password::store(ctx.txn, ctx.namespace, name(call)?, &new)?;
    Ok(reply)
}

/// The field is public, so the error can name its value, as Vault's does.
fn unsupported(source: &str) -> Refusal {
    let source: String = source.chars().filter(char::is_ascii_graphic).take(32).collect();
    let text = format!(
        "unsupported entropy source {source}; random bytes always come from the operating system \
         (compatibility.ignore_unsupported_fields in the node configuration ignores the field instead)"
    );
    Refusal::field(SOURCE, &text)
}

pub(super) fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    password::delete(ctx.txn, ctx.namespace, name(call)?)?;
    Ok(Reply::none())
}

pub(super) fn generate(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let password = password::generate(ctx.txn, ctx.namespace, name(call)?)?;
    Ok(Reply::json(json!({ "password": password.as_str() })))
}
