//! Revocations whose target is in another namespace. They must not succeed as those of an unknown target do.

use crate::acl::acl_of_caller;
use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{Namespace, Refusal, SysContext, namespaces};

/// Where the target of a revocation is looked for.
#[derive(Clone, Copy)]
pub enum TargetSearch {
    /// Below the request's namespace. For paths, which unrelated namespaces have too.
    Children,
    /// In all namespaces in which the caller's token works. For IDs.
    Everywhere,
}

/// Fails if `has_target` holds for another namespace than the request's, in which the caller has any rights.
pub fn refuse_in_other_namespace(
    ctx: &mut SysContext<'_>,
    search: TargetSearch,
    target: &str,
    has_target: impl Fn(&mut Txn, &Namespace) -> Result<bool, TxnError>,
) -> Result<(), Refusal> {
    let (caller, own) = (ctx.caller.ok_or(Refusal::Denied)?, ctx.namespace);
    let top = match search {
        TargetSearch::Children => own,
        TargetSearch::Everywhere => caller.home.id,
    };
    let all = std::iter::once(top).chain(namespaces::all_below(ctx.txn, top)?);
    for id in all.filter(|id| *id != own) {
        // For each namespace, because the reads of all would exceed the limit of a transaction.
        ctx.unverified(|ctx| {
            if let Some(other) = namespaces::by_id(ctx.txn, id)?
                && has_target(ctx.txn, &other)?
                && acl_of_caller(ctx.txn, caller, &other.path)?.grants_below("")
            {
                let place = match other.path.as_str() {
                    "" => "the root namespace".to_owned(),
                    path => format!("the namespace {path}"),
                };
                return Err(Refusal::Invalid(format!(
                    "nothing was revoked: {target} is in {place}; send the request there (--namespace)"
                )));
            }
            Ok(())
        })?;
    }
    Ok(())
}
