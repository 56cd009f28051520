//! Imports the response of a wrapping token, after the token. The key of an import is the token's accessor.

use super::{Content, Wrapped};
use holdfast_access::tokens::{self, no_state};
use holdfast_access::wrapped_name;
use holdfast_barrier::Name;
use holdfast_contract::{
    AuthReply, Form, LeaseReply, Object, Refusal, SysContext, SysImport, described,
};
use serde::Deserialize;
use serde_json::Value as Json;

pub(crate) const RESPONSE: SysImport =
    SysImport { name: "wrapped response", state: no_state, put, remove };

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    data: Option<Object>,
    auth: Option<AuthReply>,
    lease: Option<LeaseReply>,
    warnings: Vec<String>,
    mount_type: Option<String>,
}

/// `None` if the token has expired, or was unwrapped.
fn name(ctx: &mut SysContext<'_>, accessor: &str) -> Result<Option<Name>, Refusal> {
    let record = tokens::find_by_accessor(ctx.txn, ctx.namespace, accessor)?;
    if record.is_some_and(|record| record.policies != ["response-wrapping"]) {
        return Err(Refusal::field("key", "belongs to no wrapping token"));
    }
    let key = tokens::key_of_accessor(ctx.txn, ctx.namespace, accessor)?;
    Ok(key.map(|key| wrapped_name(ctx.namespace, &key)))
}

fn put(ctx: &mut SysContext<'_>, accessor: &str, data: &Json) -> Result<(), Refusal> {
    let given: Described = described(data)?;
    let content = Content {
        data: given.data,
        auth: given.auth,
        lease: given.lease,
        warnings: given.warnings,
        form: Form::Envelope,
        mount_type: given.mount_type,
    };
    let content = serde_json::to_string(&content)
        .map_err(|_| Refusal::Internal("response cannot be wrapped"))?;
    if let Some(name) = name(ctx, accessor)? {
        ctx.txn.store(&name, &Wrapped { content })?;
    }
    Ok(())
}

fn remove(ctx: &mut SysContext<'_>, accessor: &str) -> Result<(), Refusal> {
    if let Some(name) = name(ctx, accessor)? {
        ctx.txn.delete(&name)?;
    }
    Ok(())
}
