//! Access control: tokens and policies.
//!
//! # Caller contract
//! 1. [`authenticate`] comes first in every evaluation. It validates the token and all its ancestors in the
//!    transaction's own view, so a revoked token is invalid on every node that has applied the revocation. It takes one
//!    use of a token with limited uses; commit that before any effect outside the transaction.
//! 2. Get the caller's rights from [`acl_of`], and call [`Acl::check`] with the normalised path and the decoded
//!    parameters.
//! 3. The leader calls [`expire_token`] for every token that the expiry index names as due.

mod acl;
pub mod create_update;
#[cfg(test)]
mod fixture;
mod foreign_revocations;
mod policy;
mod routes;
mod token;
pub mod token_leases;
pub mod tokens;

pub use acl::{Acl, Decision, Explanation, acl_of, acl_of_caller, acl_with};
pub use foreign_revocations::{TargetSearch, refuse_in_other_namespace};
pub use policy::{
    Capability, CapabilitySet, ControlGroup, DEFAULT_POLICY, Factor, Finding, Inputs, KV2_ROUTES,
    Missing, Pattern, PatternError, Policy, PolicyError, PolicyName, Rule, VariableRule,
    format as format_policy, lint as lint_policy, lint_kv2, parse as parse_policy,
};
pub use routes::{
    OWN_TOKEN, POLICY_ROUTES, TOKENS, add_identity_policies, auth_reply, policies_of_role,
    versioned_mounts,
};
pub use token::{
    Budget, Created, RestoredTokenSweep, Revoked, TOKEN_LEN, TokenRecord, authenticate,
    create_expiring_root_token, create_login_token, create_mount_root, create_namespace_root,
    create_root_token, create_root_token_as, create_setup_token, create_wrapping_token,
    delete_marked as delete_marked_tokens, expire as expire_token, extend_restored_lease,
    find_wrapping_token, token_end_ms, wrapped_name,
};

use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::MountEntry;
use holdfast_types::NamespaceId;

/// Revokes all tokens that an auth method issued.
pub fn revoke_mount_tokens(txn: &mut Txn, mount: &MountEntry) -> Result<(), TxnError> {
    token::revoke(txn, &token::mount_anchor(mount))
}

/// Revokes one token, given by its text.
pub fn revoke_token(txn: &mut Txn, token: &str) -> Result<(), TxnError> {
    token::stored_key(txn, token).and_then(|key| token::revoke(txn, &key))
}

/// Revokes all tokens of a namespace.
pub fn revoke_namespace_tokens(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    match token::namespace_anchor(namespace) {
        Some(key) => token::revoke(txn, &key),
        None => Ok(()),
    }
}

/// Reading and writing policies in a transaction.
pub mod policies {
    pub use crate::policy::{PolicyVersion, StoredPolicy, delete, expire, list, load, page, store};
}

/// Password policies: generating passwords for other systems.
pub mod passwords {
    pub use crate::policy::password::generate;
}

/// Writes the initial `default` policy: part of a cluster's first records.
pub fn write_default_policy(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    policy::write_default(txn, namespace)
}
