//! `sys/internal/ui/mounts`: the mounts that are visible to the caller. Vault's CLI calls this
//! before every `kv` command, to find out the engine's version.

use super::mounts::shown_with_kind;
use holdfast_access::Acl;
use holdfast_contract::{
    Call, Field, FieldKind, Guard, MountEntry, Object, Refusal, Reply, Route, SysContext,
    SysMethod, mounts, namespaces,
};
use holdfast_types::{CanonPath, NamespaceId};
use serde_json::{Value as Json, json};
use std::sync::Arc;

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "internal/ui/mounts",
        "Lists the mounts that are visible to the caller. Without a token, those with `listing_visibility=unauth`.",
        &[],
        &[SysMethod::read(list)],
    )
    .guard(Guard::OptionalToken),
    Route::new(
        "internal/ui/mounts/{path*}",
        "Shows the mount of a path.",
        &[
            Field::new("path", FieldKind::Text, "A path within the mount.")
                .in_path()
                .public(),
        ],
        &[SysMethod::read(one)],
    )
    .guard(Guard::AnyToken),
];

/// Vault's CLI prints this when a `kv` command fails before it has reached the mount.
const HIDDEN: Refusal = Refusal::DeniedWith(
    "preflight capability check returned 403; check that the mount exists, and that the token's policies grant access to it",
);

/// The caller's rights; none without a token.
fn acl(ctx: &mut SysContext<'_>) -> Result<Acl, Refusal> {
    let Some(caller) = ctx.caller else {
        return Ok(Acl::new(Vec::new()));
    };
    holdfast_access::acl_of_caller(ctx.txn, caller, ctx.namespace_path)
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let acl = acl(ctx)?;
    let (mut secret, mut auth) = (Object::new(), Object::new());
    for entry in mounts::all(ctx.txn, ctx.namespace)? {
        let visible = entry.listing_visibility == "unauth" || acl.grants_below(&entry.path);
        if !visible {
            continue;
        }
        match entry.path.strip_prefix("auth/") {
            Some(path) => auth.insert(path.to_owned(), shown_with_kind(&entry)),
            None => secret.insert(entry.path.clone(), shown_with_kind(&entry)),
        };
    }
    // An empty list would reveal that the namespace exists.
    let shows = ctx.namespace == NamespaceId::ROOT || acl.grants_below("");
    if !shows && secret.is_empty() && auth.is_empty() {
        return Err(Refusal::Denied);
    }
    Ok(Reply::json(json!({ "secret": secret, "auth": auth })))
}

/// The mount of the parameter `path` if the caller may see it, its path from the request's namespace, and the caller's rights.
pub(super) fn find(
    ctx: &mut SysContext<'_>,
    call: &Call,
) -> Result<(Arc<MountEntry>, String, Acl), Refusal> {
    let path = CanonPath::parse(call.param("path"))
        .map_err(|why| Refusal::field("path", &why.to_string()))?;
    let acl = acl(ctx)?;
    // The response does not reveal whether the mount exists.
    let own = namespaces::at(ctx.txn, ctx.namespace_path)?.ok_or(Refusal::Denied)?;
    let (namespace, entry, _) = namespaces::find_mount(ctx.txn, own, &path)?.map_err(|_| HIDDEN)?;
    let below = namespace.below(ctx.namespace_path).unwrap_or_default();
    let shown_path = format!("{below}{}", entry.path);
    if entry.listing_visibility != "unauth" && !acl.grants_below(&shown_path) {
        return Err(HIDDEN);
    }
    Ok((entry, shown_path, acl))
}

fn one(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (entry, shown_path, _) = find(ctx, call)?;
    let mut data = shown_with_kind(&entry);
    // As in the list, an auth method's path is relative to `auth/`.
    data["path"] = Json::from(shown_path.strip_prefix("auth/").unwrap_or(&shown_path));
    // The routes of `sys/kv` must be called in the mount's own namespace.
    if let Some(below) = shown_path.strip_suffix(&entry.path).filter(|below| !below.is_empty()) {
        data["child_namespace"] = below.into();
    }
    Ok(Reply::json(data))
}
