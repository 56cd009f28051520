//! Finds a lease by the ID that its client was given: the path of its mount at that time, and its own path.
//!
//! Since then, the mount can have been moved or disabled. A lease's own path ends in a random name, so it identifies the
//! lease whatever precedes it.

use super::tokens;
use holdfast_access::token_leases::TokenLeases;
use holdfast_access::{TargetSearch, refuse_in_other_namespace};
use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{Call, Lease, Matched, MountEntry, Refusal, SysContext, mounts};
use holdfast_lease::{LeaseId, leases};
use holdfast_types::{CanonPath, NamespaceId};
use std::sync::Arc;

/// A lease with its mount.
pub(crate) type MountedLease = (Arc<MountEntry>, Arc<Lease>);

pub(super) fn parse(id: &str) -> Result<CanonPath, Refusal> {
    CanonPath::parse(id.trim_matches('/'))
        .map_err(|why| Refusal::field("lease_id", &why.to_string()))
}

/// The lease ID in the call, without slashes around it.
pub(super) fn given(call: &Call) -> Result<&str, Refusal> {
    let in_body = call.fields.text("lease_id").unwrap_or_default();
    match (call.param("id"), in_body.trim_end_matches(['\r', '\n'])) {
        ("", "") => Err(Refusal::field("lease_id", "is required: lease_id must be specified")),
        ("", id) | (id, "") => Ok(id.trim_matches('/')),
        (id, in_body) if id == in_body => Ok(id),
        // Policies were checked on the path.
        _ => Err(Refusal::field(
            "lease_id",
            "differs from the id in the path; unlike Vault, Holdfast does not let the body replace it: send only one of them",
        )),
    }
}

pub(crate) fn find(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &CanonPath,
) -> Result<Option<MountedLease>, TxnError> {
    let load = |txn: &mut Txn, mount: &MountEntry, path: &str| {
        let id = LeaseId { mount: mount.id, path: path.to_owned() };
        leases::load(txn, namespace, &id)
    };
    if let Some((mount, path)) = mounts::find(txn, namespace, id)?
        && let Some(lease) = load(txn, &mount, path.as_str())?
    {
        return Ok(Some((mount, lease)));
    }
    let mut former = mounts::committed(txn, namespace)?;
    former.retain(|mount| !mount.moved_from.is_empty());
    former.extend(mounts::removed(txn, namespace)?);
    let id = id.as_str();
    for mount in former {
        // Only the last of several moves is recorded, so the path can begin after any slash.
        let paths = id.match_indices('/').map(|(at, _)| id.split_at(at + 1));
        for (_, path) in
            paths.filter(|(above, _)| !mount.moved_from.is_empty() || *above == mount.path)
        {
            if Txn::unverified(txn, |txn| load(txn, &mount, path))?.is_some() {
                let found = mounts::by_id(txn, namespace, mount.id)?.map(|(mount, _)| mount);
                return Ok(found.zip(load(txn, &mount, path)?));
            }
        }
    }
    Ok(None)
}

/// The ID that the lease has now.
fn present(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &CanonPath,
) -> Result<Option<String>, TxnError> {
    if tokens::is_of_tokens(id.as_str()) {
        return Ok(TokenLeases::of(txn, namespace)?.find(txn, id.as_str())?.map(|lease| lease.id));
    }
    Ok(find(txn, namespace, id)?.map(|(mount, lease)| format!("{}{}", mount.path, lease.path)))
}

/// Gives a call about one lease the ID that the lease has now, so that policies are checked on the present path of its mount.
pub(crate) fn follow_move(
    txn: &mut Txn,
    namespace: NamespaceId,
    matched: &Matched,
    call: &mut Call,
) -> Result<(), Refusal> {
    if !matched.route.fields.iter().any(|field| field.name == "lease_id") {
        return Ok(());
    }
    // The handler reports a malformed ID, after the policy check.
    let Ok(id) = given(call).and_then(parse) else {
        return Ok(());
    };
    let Some(now) = present(txn, namespace, &id)?.filter(|now| now != id.as_str()) else {
        return Ok(());
    };
    if let Some((_, in_path)) =
        call.params.iter_mut().find(|(name, id)| *name == "id" && !id.is_empty())
    {
        call.path = parse(&matched.route.pattern.replace("{id*}", &now))?;
        in_path.clone_from(&now);
    }
    call.fields.replace_text("id", &now);
    call.fields.replace_text("lease_id", &now);
    Ok(())
}

/// A path as a child namespace would have it: the client may have put that namespace in front.
pub(super) fn within(child: &str, own: &str, path: &CanonPath) -> CanonPath {
    let below = child.strip_prefix(own).unwrap_or_default();
    path.strip_prefix(below.trim_end_matches('/')).unwrap_or_else(|| path.clone())
}

/// Fails if the lease is in another namespace.
pub(super) fn refuse_elsewhere(ctx: &mut SysContext<'_>, id: &CanonPath) -> Result<(), Refusal> {
    let own = ctx.namespace_path;
    refuse_in_other_namespace(ctx, TargetSearch::Everywhere, "the lease", |txn, other| {
        Ok(present(txn, other.id, &within(&other.path, own, id))?.is_some())
    })
}
