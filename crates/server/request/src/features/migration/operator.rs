//! Keeps this cluster's own administrators apart from what a migration brings.

use super::item::Item;
use super::ledger;
use holdfast_access::{Capability, PolicyName, acl_of_caller, policies};
use holdfast_contract::{Call, Object, Refusal, Reply, SysContext, mounts, namespaces};
use holdfast_core::migration;
use holdfast_core::request::authenticate_token;
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};

/// The names of the policies of a namespace that somebody wrote in this cluster, and whether the caller has each.
pub(super) fn own_policies(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let path = call.fields.text("of").unwrap_or_default();
    let mut own = Object::new();
    if let Some(namespace) = namespaces::at(ctx.txn, path)? {
        for key in policies::list(ctx.txn, namespace.id)? {
            let is_initial = match PolicyName::parse(&key) {
                Ok(name) if name.is_built_in() => policies::load(ctx.txn, namespace.id, &name)?
                    .is_none_or(|stored| stored.version <= 1),
                _ => false,
            };
            let entry = ledger::name(ctx.txn, [path, "sys/", "policy", &key]);
            if !is_initial && ctx.txn.peek(&entry)?.is_none() {
                own.insert(key.clone(), (path.is_empty() && has_policy(ctx, &key)).into());
            }
        }
    }
    Ok(Reply::json(json!({ "policies": own })))
}

pub(super) fn has_policy(ctx: &SysContext<'_>, name: &str) -> bool {
    name != "default"
        && ctx.caller.is_some_and(|caller| caller.policies.iter().any(|own| own == name))
}

/// Refuses an item after whose writes the caller could not go on.
pub(super) fn check_access(ctx: &mut SysContext<'_>, item: &Item) -> Result<(), Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let may_matter = ["policy", "mount"].contains(&item.import.as_str())
        || item.mount == "identity/" && caller.identity.is_some()
        || item.mount == "auth/token/" && item.remove;
    if !may_matter {
        return Ok(());
    }
    let path = CanonPath::parse("sys/migration/import").map_err(|_| Refusal::Internal("path"))?;
    let now = authenticate_token(ctx.txn, caller.token.expose(ctx.txn), ctx.client.ip());
    match now.and_then(|(now, _)| acl_of_caller(ctx.txn, &now, "")) {
        Ok(acl) if acl.allows(&path, Capability::Sudo) && acl.allows(&path, Capability::Update) => {
            Ok(())
        }
        Ok(_) | Err(Refusal::Denied | Refusal::DeniedWith(_)) => Err(Refusal::Invalid(
            "it would lock out your token; migrate with a token that does not depend on it"
                .to_owned(),
        )),
        Err(other) => Err(other),
    }
}

/// An MFA enforcement with the source's accessors in place of the types of this cluster's own auth methods, whose users
/// have not enrolled. `None` for any other item.
pub(super) fn spare_own_logins(
    ctx: &mut SysContext<'_>,
    item: &Item,
) -> Result<Option<Json>, Refusal> {
    if item.import != "mfa-enforcement" {
        return Ok(None);
    }
    let mut data = item.data.clone();
    for mount in mounts::committed(ctx.txn, ctx.namespace)? {
        if let Some(accessors) = item.data["accessors_by_type"][&mount.kind].as_array()
            && mount.is_auth()
            && !mount.is_builtin()
            && !migration::is_held(ctx.txn, mount.id)?
        {
            if let Some(Json::Array(types)) = data.pointer_mut("/fields/auth_method_types") {
                types.retain(|kind| *kind != mount.kind);
            }
            if let Some(Json::Array(known)) = data.pointer_mut("/fields/auth_method_accessors") {
                known.retain(|known| !accessors.contains(known));
                known.extend_from_slice(accessors);
            }
        }
    }
    Ok((data != item.data).then_some(data))
}
