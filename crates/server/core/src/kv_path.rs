//! Reports take the path of a secret as `holdfast kv` does, but rules and audit records have API paths.

use holdfast_access::{Acl, KV2_ROUTES};
use holdfast_barrier::Txn;
use holdfast_contract::Refusal;
use holdfast_contract::namespaces::{self, Namespace};
use holdfast_types::CanonPath;
use std::sync::Arc;

/// The API path of a secret or folder of KV version 2, if `path` lacks the component after the mount, as the paths of
/// `holdfast kv` do. `route` is that component. `None` also in a mount in which `acl` grants nothing.
pub fn kv_api_path(
    txn: &mut Txn,
    (scope, acl): (&Arc<Namespace>, &Acl),
    path: &CanonPath,
    route: &str,
) -> Result<Option<String>, Refusal> {
    let Ok((namespace, mount, rest)) = namespaces::find_mount(txn, Arc::clone(scope), path)? else {
        return Ok(None);
    };
    let root = format!("{}{}", namespace.below(&scope.path).unwrap_or_default(), mount.path);
    let is_secret = match rest.as_str().split_once('/') {
        Some((first, _)) => first == "config" || !KV2_ROUTES.contains(&first),
        None => !rest.as_str().is_empty() && !KV2_ROUTES.contains(&rest.as_str()),
    };
    let is_versioned = mount.kind == "kv" && mount.option("version") == Some("2");
    let end = if path.is_directory() { "/" } else { "" };
    Ok((is_secret && is_versioned && acl.grants_below(&root))
        .then(|| format!("{root}{route}/{}{end}", rest.as_str())))
}
