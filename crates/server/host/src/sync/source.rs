//! The secrets that are copied: KV version 2.

use super::association::{self, Association};
use holdfast_access::{Capability, acl_of_caller};
use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{MountEntry, MountTxn, Object, Refusal, SecretRead, SysContext, mounts};
use holdfast_engines::kv_v2;
use holdfast_types::{CanonPath, MountId, NamespaceId};
use std::sync::Arc;

/// Number of the latest version of a secret; 0 if it cannot be read, or its mount was removed.
pub(super) fn version(
    txn: &mut Txn,
    namespace: NamespaceId,
    (mount, path): (MountId, &str),
) -> Result<u64, TxnError> {
    if !matches!(mounts::by_id(txn, namespace, mount)?, Some((_, false))) {
        return Ok(0);
    }
    kv_v2::readable_version(&mut MountTxn::new(txn, namespace, mount), path)
}

fn has_versions(mount: &MountEntry) -> bool {
    mount.kind == "kv" && mount.version == "2"
}

/// The latest version of a secret with its number; `None` if it cannot be read, or its mount was removed.
pub(super) fn latest(
    ctx: &mut SysContext<'_>,
    association: &Association,
) -> Result<Option<(u64, Object)>, Refusal> {
    let (mount, path) = (association.mount, association.path.as_str());
    let found = mounts::by_id(ctx.txn, ctx.namespace, mount)?;
    let Some((entry, false)) = found else {
        return Ok(None);
    };
    let number = version(ctx.txn, ctx.namespace, (mount, path))?;
    let data = kv_v2::latest(&mut ctx.confined_to(&entry), path)?;
    Ok(data.map(|data| (number, data)))
}

/// Finds a secret by its mount and its path there, or by the whole path if the mount is empty. The caller must be allowed to
/// read it.
pub(super) fn find(
    ctx: &mut SysContext<'_>,
    mount: &str,
    path: &str,
    field: &str,
) -> Result<(Arc<MountEntry>, String), Refusal> {
    let whole = format!("{mount}/{}", path.trim_matches('/'));
    let whole = CanonPath::parse(whole.trim_matches('/'))
        .map_err(|why| Refusal::field(field, &why.to_string()))?;
    let found = mounts::find(ctx.txn, ctx.namespace, &whole)?;
    let is_meant = |mount_path: &str| {
        mount.is_empty() || mount_path.trim_matches('/') == mount.trim_matches('/')
    };
    let found = found.filter(|(entry, rest)| {
        is_meant(&entry.path) && has_versions(entry) && !rest.as_str().is_empty()
    });
    let Some((entry, rest)) = found else {
        // Only callers who could read a secret there learn that there is no such engine.
        let first = whole.components().next().unwrap_or_default();
        let meant = match mount.trim_matches('/') {
            "" => first,
            mount => mount,
        };
        let rest = whole.as_str().strip_prefix(meant).unwrap_or_default();
        check_readable(ctx, &format!("{meant}/"), rest.trim_matches('/'))?;
        let text = "is not a secret in a KV engine of version 2";
        return Err(Refusal::field(field, text));
    };
    check_readable(ctx, &entry.path, rest.as_str())?;
    Ok((entry, rest.as_str().to_owned()))
}

/// The caller's read of a secret that is copied, for the reply: whoever has it copied can read it there.
pub(super) fn read_of(
    ctx: &mut SysContext<'_>,
    mount: &Arc<MountEntry>,
    path: &str,
) -> Result<SecretRead, Refusal> {
    let place = CanonPath::parse(&format!("data/{path}"))
        .map_err(|why| Refusal::Invalid(why.to_string()))?;
    Ok(SecretRead {
        place: Some((Arc::clone(mount), place)),
        ..kv_v2::read_of(&ctx.confined_to(mount), path)
    })
}

/// Refuses callers who may not read a secret with a plain request: without a code, an approval or wrapping.
pub(super) fn check_readable(
    ctx: &mut SysContext<'_>,
    mount_path: &str,
    path: &str,
) -> Result<(), Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let path = format!("{mount_path}data/{path}");
    let path = CanonPath::parse(path.trim_end_matches('/')).map_err(|_| Refusal::Denied)?;
    acl.allows(&path, Capability::Read).then_some(()).ok_or(Refusal::Denied)
}

/// Whether a path of the context's mount has an association that is not being removed.
pub(crate) fn is_synced(ctx: &mut SysContext<'_>, path: &str) -> Result<bool, Refusal> {
    let found = association::of_secret(ctx.txn, ctx.namespace, ctx.mount.id, path)?;
    Ok(found.iter().any(|association| !association.ends))
}

/// Called when a secret was deleted. Its copies stay, and the result says where they are, unless the request deletes them too.
/// They are compared at once, because a new secret with this path can get the same version number.
pub(crate) fn on_delete(
    ctx: &mut SysContext<'_>,
    path: &str,
    with_copies: bool,
) -> Result<Vec<String>, Refusal> {
    let mut stay = Vec::new();
    for mut association in association::of_secret(ctx.txn, ctx.namespace, ctx.mount.id, path)? {
        if with_copies {
            association.ends = true;
        } else {
            stay.extend(association.remaining());
        }
        association.due_ms = 0;
        association::store(ctx, &association)?;
    }
    Ok(stay)
}
