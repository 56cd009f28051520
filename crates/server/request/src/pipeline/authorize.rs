//! Checks a request against the caller's ACL policies.

use holdfast_access::Capability::{Create, Update};
use holdfast_access::{Acl, Capability, ControlGroup, Inputs, Missing};
use holdfast_audit::PolicyResult;
use holdfast_barrier::Barrier;
use holdfast_contract::{Call, Guard, Matched, Operation, Refusal, SysContext};
use holdfast_core::create_update;
use holdfast_core::request::takes_directory;
use holdfast_types::CanonPath;

const READ_PARAMETERS: &str = "allowed_parameters, denied_parameters or required_parameters of the policy's rule for this path do not allow the query of this read";
const WRITE_PARAMETERS: &str = "allowed_parameters, denied_parameters or required_parameters of the policy's rule for this path do not allow this write; unlike Vault, Holdfast checks each entry of a list, every notation of a value, and the query: change the request or the rule";
const NEEDS_CREATE: &str = "a first write to this path needs `create`; whether it needs `create` or `update` depends on the cluster setting vault_create_update";
const NEEDS_UPDATE: &str = "every write to this path needs `update`; whether the first needs `create` or `update` depends on the cluster setting vault_create_update";

const NEEDS_SUDO: &str =
    "unlike in Vault, this path also needs `sudo`; add that capability to the policy's rule for it";
/// The patterns of the routes that need no `sudo` in Vault.
const SUDO_UNLIKE_VAULT: [&str; 9] = [
    "audit-hash/{path*}",
    "create-orphan",
    "issuer/{issuer_ref}/sign-self-issued",
    "locked-users",
    "locked-users/{mount_accessor}/unlock/{alias_identifier}",
    "storage/raft/autopilot/configuration",
    "storage/raft/remove-peer",
    "storage/raft/snapshot",
    "storage/raft/snapshot-force",
];

/// Checks the caller's policies on the normalized path that the handler uses. Returns
/// the approvals that the request needs, and fills in `audited`.
pub(super) fn authorize(
    barrier: &Barrier,
    ctx: &mut SysContext<'_>,
    acl: &Acl,
    matched: &Matched,
    call: &Call,
    mut audited: Option<&mut PolicyResult>,
) -> Result<ControlGroup, Refusal> {
    // A key holder needs no token.
    if matched.route.guard == Guard::KeyHolder
        && let Some(share) = call.fields.text("key")
        && barrier.check_share(share).is_ok()
    {
        return Ok(ControlGroup::default());
    }
    if !matched.route.guard.needs_policy() || acl.is_root() && audited.is_none() {
        return Ok(ControlGroup::default());
    }
    let is_checked = match (call.operation, matched.route.exists_if_as_vault) {
        (Operation::Write, Some(value)) => Some(create_update::is_as_vault(ctx.txn)? == value),
        _ => None,
    };
    let exists = match (call.operation, matched.route.exists) {
        (Operation::Write, Some(check)) if is_checked != Some(false) => check.exists(ctx, call),
        _ => Ok(true),
    };
    if let Some(result) = &mut audited {
        result.creates = matches!(exists, Ok(false));
        if acl.is_root() && !ctx.lookups.is_waiting() {
            result.granting.push("root".to_owned());
            return Ok(ControlGroup::default());
        }
    }
    let sudo = matched.route.guard != Guard::Token;
    let listing = matches!(call.operation, Operation::List | Operation::Scan);
    let is_directory = listing || call.path.is_directory() && takes_directory(matched);
    let path = full_path(&ctx.mount.path, call, is_directory)?;
    let inputs =
        Inputs { route: matched.route, fields: &call.fields, wrap_ttl: ctx.client.wrap_ttl };
    let permit = |any: &[Capability]| {
        let permitted = any.iter().find_map(|capability| {
            let found = acl.explain(&path, *capability, &inputs);
            (found.missing.is_none() && (!sudo || found.sudo)).then_some((*capability, found))
        });
        permitted.ok_or_else(|| denial(acl, &path, &inputs, call.operation, any))
    };
    // The advice tells nothing about the record that the refusal itself does not.
    let advising = |needed, other, advice| {
        permit(&[needed]).or_else(|_| permit(&[other]).and(Err(Refusal::DeniedWith(advice))))
    };
    let (used, explanation) = match exists {
        Ok(true) if is_checked == Some(false) => advising(Update, Create, NEEDS_UPDATE)?,
        Ok(false) if is_checked == Some(true) => advising(Create, Update, NEEDS_CREATE)?,
        Ok(true) => permit(&capabilities(call.operation)[..1])?,
        Ok(false) => permit(&[Create])?,
        Err(Refusal::Txn(fault)) => return Err(fault.into()),
        // The path is invalid, or a plugin must be asked. Only callers who may write there get that far.
        Err(refusal) => {
            permit(capabilities(call.operation))
                .inspect_err(|_| drop(ctx.lookups.take_waiting()))?;
            ctx.lookups.precedes_audit = ctx.lookups.is_waiting();
            return Err(refusal);
        }
    };
    if let Some(result) = audited {
        result.granting = explanation.granting(used).map(str::to_owned).collect();
    }
    let used = [used, Capability::Sudo];
    let used = if sudo { &used[..] } else { &used[..1] };
    let (mfa_methods, approvals) = acl.demands(&path, listing, used);
    holdfast_identity::check_request(ctx, &mfa_methods)?;
    Ok(approvals)
}

/// Why none of the capabilities is enough, if Vault would not refuse the request for that reason.
fn denial(
    acl: &Acl,
    path: &CanonPath,
    inputs: &Inputs<'_>,
    operation: Operation,
    any: &[Capability],
) -> Refusal {
    let missing = |needed: &Capability| acl.explain(path, *needed, inputs).missing;
    if SUDO_UNLIKE_VAULT.contains(&inputs.route.pattern)
        && any.iter().any(|needed| missing(needed).is_none())
    {
        return Refusal::DeniedWith(NEEDS_SUDO);
    }
    // All of the operation's capabilities, so that the text does not tell whether the target exists.
    let is_constrained = capabilities(operation)
        .iter()
        .any(|needed| matches!(missing(needed), Some(Missing::Parameter(_) | Missing::Value(_))));
    match operation {
        _ if !is_constrained => Refusal::Denied,
        Operation::Read => Refusal::DeniedWith(READ_PARAMETERS),
        _ => Refusal::DeniedWith(WRITE_PARAMETERS),
    }
}

pub(super) fn full_path(
    mount: &str,
    call: &Call,
    is_directory: bool,
) -> Result<CanonPath, Refusal> {
    match CanonPath::parse(format!("{mount}{}", call.path).trim_end_matches('/')) {
        Ok(path) if is_directory => Ok(path.into_directory()),
        parsed => parsed.map_err(|why| Refusal::Invalid(why.to_string())),
    }
}

/// The capabilities that an operation may require. The first one applies if the target exists.
pub(super) const fn capabilities(operation: Operation) -> &'static [Capability] {
    match operation {
        Operation::Read => &[Capability::Read],
        Operation::List => &[Capability::List],
        Operation::Scan => &[Capability::Scan],
        Operation::Patch => &[Capability::Patch],
        Operation::Delete => &[Capability::Delete],
        Operation::Write => &[Update, Create],
    }
}
