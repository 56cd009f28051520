//! Checks a request against the caller's ACL policies.

use crate::base::request::takes_directory;
use holdfast_access::{Acl, Capability, ControlGroup, Inputs, Missing};
use holdfast_barrier::Barrier;
use holdfast_contract::{Call, Context, Guard, Matched, Operation, Refusal};
use holdfast_types::CanonPath;

const READ_PARAMETERS: &str = "allowed_parameters, denied_parameters or required_parameters of the policy's rule for this path do not allow the query of this read";

/// Checks the caller's policies on the normalized path that the handler uses. Returns
/// the approvals that the request needs.
pub(super) fn authorize(
    barrier: &Barrier,
    ctx: &mut Context<'_>,
    acl: &Acl,
    matched: &Matched,
    call: &Call,
) -> Result<ControlGroup, Refusal> {
    let no_approval = ControlGroup::default();
    // A key holder needs no token.
    if matched.route.guard == Guard::KeyHolder
        && let Some(share) = call.fields.text("key")
        && barrier.check_share(share).is_ok()
    {
        return Ok(no_approval);
    }
    if !matched.route.guard.needs_policy() || acl.is_root() {
        return Ok(no_approval);
    }
    let sudo = matched.route.guard != Guard::Token;
    let path = format!("{}{}", ctx.mount.path, call.path);
    let path = CanonPath::parse(path.trim_end_matches('/'))
        .map_err(|why| Refusal::Invalid(why.to_string()))?;
    let listing = matches!(call.operation, Operation::List | Operation::Scan);
    let path = if listing || call.path.is_directory() && takes_directory(matched) {
        path.into_directory()
    } else {
        path
    };
    let inputs = Inputs {
        route: matched.route,
        fields: &call.fields,
        wrap_ttl: ctx.client.wrap_ttl,
    };
    let permit = |any: &[Capability]| {
        let permitted = any.iter().find(|capability| {
            let decision = acl.check(&path, **capability, &inputs);
            decision.allowed && (!sudo || decision.sudo)
        });
        permitted.copied().ok_or_else(|| {
            let is_read = call.operation == Operation::Read;
            match is_read.then(|| acl.explain(&path, Capability::Read, &inputs).missing) {
                Some(Some(Missing::Parameter(_) | Missing::Value(_))) => {
                    Refusal::DeniedWith(READ_PARAMETERS)
                }
                _ => Refusal::Denied,
            }
        })
    };
    let exists = match (call.operation, matched.route.exists) {
        (Operation::Write, Some(exists)) => exists(ctx, call),
        _ => Ok(true),
    };
    let used = match exists {
        Ok(true) => permit(&capabilities(call.operation)[..1])?,
        Ok(false) => permit(&[Capability::Create])?,
        Err(Refusal::Txn(fault)) => return Err(fault.into()),
        // The path is invalid. Only callers who may write there learn why.
        Err(refusal) => {
            permit(capabilities(call.operation))?;
            return Err(refusal);
        }
    };
    let used = [used, Capability::Sudo];
    let used = if sudo { &used[..] } else { &used[..1] };
    let (mfa_methods, approvals) = acl.demands(&path, listing, used);
    holdfast_identity::check_request(ctx, &mfa_methods)?;
    Ok(approvals)
}

/// The capabilities that an operation may require. The first one applies if the target exists.
pub(super) const fn capabilities(operation: Operation) -> &'static [Capability] {
    match operation {
        Operation::Read => &[Capability::Read],
        Operation::List => &[Capability::List],
        Operation::Scan => &[Capability::Scan],
        Operation::Patch => &[Capability::Patch],
        Operation::Delete => &[Capability::Delete],
        Operation::Write => &[Capability::Update, Capability::Create],
    }
}
