//! Finds the policies of a caller.

use super::Acl;
use crate::policy::{Policy, PolicyName, load_all};
use holdfast_barrier::Txn;
use holdfast_contract::{Caller, Identity, Refusal};
use holdfast_types::{Date, NamespaceId};
use std::sync::Arc;

/// The rights of a caller in a namespace, which is the caller's own one or below it.
///
/// # Errors
/// [`Refusal::Denied`] in other namespaces; otherwise as [`acl_of`].
pub fn acl_of_caller(txn: &mut Txn, caller: &Caller, namespace_path: &str) -> Result<Acl, Refusal> {
    let prefix = namespace_path.strip_prefix(caller.home.path.as_str()).ok_or(Refusal::Denied)?;
    let identity = caller.identity.as_deref();
    let acl = acl_of(txn, caller.home.id, &caller.policies, identity)?;
    Ok(acl.below(prefix))
}

/// The rights that the policies with these names give to a caller. Names of missing policies grant nothing.
///
/// # Errors
/// When the state cannot be read, or a stored policy cannot be parsed: it might contain a denial.
pub fn acl_of(
    txn: &mut Txn,
    namespace: NamespaceId,
    names: &[String],
    identity: Option<&Identity>,
) -> Result<Acl, Refusal> {
    acl_with(txn, namespace, names, identity, None)
}

/// Like [`acl_of`], as if the caller also had the given policy. It replaces a stored one with the same name.
pub fn acl_with(
    txn: &mut Txn,
    namespace: NamespaceId,
    names: &[String],
    identity: Option<&Identity>,
    given: Option<(PolicyName, Arc<Policy>)>,
) -> Result<Acl, Refusal> {
    if names.iter().any(|name| name == "root") {
        return Ok(Acl::root());
    }
    let mut policies = Vec::with_capacity(names.len() + 1);
    let is_given = |name: &str| given.as_ref().is_some_and(|(given, _)| given.as_str() == name);
    for (name, stored) in load_all(txn, namespace, names)? {
        if !is_given(&name) {
            let policy = stored.policy().ok_or(Refusal::DeniedWith(
                "a policy of this token is invalid; an administrator must write it again",
            ))?;
            policies.push((name, Arc::clone(policy)));
        }
    }
    policies.extend(given.map(|(name, policy)| (name.as_str().into(), policy)));
    // The last end that has passed gives the same rights as the exact time, which every pending entry would change.
    let rules = policies.iter().flat_map(|(_, policy)| policy.variable_rules());
    let ends = rules.filter_map(|rule| rule.ends_ms);
    let passed_ms = ends
        .filter(|end_ms| txn.has_passed(txn.calendar().indicated_ms(Date::from_unix_ms(*end_ms))))
        .max();
    Ok(Acl::of_caller(policies, identity, passed_ms.unwrap_or(0)))
}
