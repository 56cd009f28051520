//! Reads a policy from a snapshot. The client writes it to the usual route, so that all rules for policies apply.

use super::{missing, split, split_target};
use crate::sys::remount;
use holdfast_access::{PolicyName, policies};
use holdfast_backup::restore::loaded_snapshots;
use holdfast_contract::{Call, Refusal, Reply, SysContext, namespaces};
use holdfast_types::rfc3339;
use holdfast_wire::undo::SavedPolicy;
use serde_json::json;

pub(super) fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (_, mut saved) = loaded_snapshots::take_source(ctx)?;
    ctx.require_root_namespace()?;
    let parse = |field: &str, name: &str| {
        PolicyName::parse(name).map_err(|why| Refusal::field(field, &why.to_string()))
    };
    let full = remount::path(call, "policy")?;
    let (innermost, _) = split(&mut saved, &full)?;
    // The name of a policy can begin with that of a namespace.
    for namespace in namespaces::with_above(&mut saved, innermost.id)? {
        let name = parse("policy", &full[namespace.path.len()..])?;
        let Some(found) = policies::load(&mut saved, namespace.id, &name)? else {
            continue;
        };
        let mut path = format!("{}sys/policies/acl/{name}", namespace.path);
        if (ctx.denies)(&path) {
            return Err(Refusal::Denied);
        }
        if call.fields.has("to") {
            let to = remount::path(call, "to")?;
            let (namespace, name) = split_target(ctx.txn, &mut saved, &to)?;
            let name = parse("to", name)?;
            if name.is_root() || name.is_internal() {
                return Err(Refusal::field("to", "is a policy that cannot be changed"));
            }
            path = format!("{}sys/policies/acl/{name}", namespace.path);
        } else {
            split_target(ctx.txn, &mut saved, &namespace.path)?;
        }
        return Ok(Reply::json(json!(SavedPolicy {
            path,
            policy: found.text.clone(),
            expiration: found.ends_ms.map(|end_ms| rfc3339(saved.date(end_ms))),
            cas_required: found.cas_required,
        })));
    }
    Err(missing("policy"))
}
