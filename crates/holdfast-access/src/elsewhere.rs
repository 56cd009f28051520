//! Revocations whose target is in a child namespace. They must not succeed as those of an unknown target do.

use crate::acl::acl_of_caller;
use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{Namespace, Refusal, SysContext, namespaces};

/// Fails if `has_target` holds for a namespace below the request's in which the caller has any rights.
///
/// # Errors
/// Also when the state cannot be read.
pub fn refuse_in_child_namespace(
    ctx: &mut SysContext<'_>,
    target: &str,
    has_target: impl Fn(&mut Txn, &Namespace) -> Result<bool, TxnError>,
) -> Result<(), Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    for id in namespaces::all_below(ctx.txn, ctx.namespace)? {
        // For each namespace, because the reads of all would exceed the limit of a transaction.
        ctx.unverified(|ctx| {
            if let Some(child) = namespaces::by_id(ctx.txn, id)?
                && has_target(ctx.txn, &child)?
                && acl_of_caller(ctx.txn, caller, &child.path)?.grants_below("")
            {
                return Err(Refusal::Invalid(format!(
                    "nothing was revoked: {target} is in the namespace {}; send the request there (--namespace)",
                    child.path
                )));
            }
            Ok(())
        })?;
    }
    Ok(())
}
