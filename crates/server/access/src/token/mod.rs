//! Tokens: creation, validation, renewal, revocation.
//!
//! ```text
//! Token      keyed hash of the token                  → TokenRecord
//! Accessor   the accessor                             → AccessorRecord (keyed hash of the token)
//! TokenChild keyed hashes of the parent and the child → empty
//! Expiry     time, "token", keyed hash                → empty (holdfast-lease)
//! ```
//! One transaction changes all four. A token is valid only if its own record and the records of all its ancestors are
//! valid. So marking one record as revoked revokes all descendants at once; their records are deleted afterwards.
//!
//! Each auth mount has an anchor, the parent record of all tokens that the mount issues, and so has each namespace except
//! the root. Removing the mount or namespace revokes them all. An auth method can make an anchor for each user.

mod authenticate;
mod batch;
mod child;
mod create;
mod expire;
mod keys;
mod lifetime;
mod record;
mod renew;
mod restore_cleanup;
mod revoke;
pub(crate) mod stranded_cubbyholes;
mod text;
pub(crate) mod vault_tokens;

pub use authenticate::authenticate;
pub use create::{
    Created, create_expiring_root_token, create_login_token, create_mount_root,
    create_namespace_root, create_root_token, create_root_token_as, create_setup_token,
    create_user_root, create_wrapping_token, find_wrapping_token, wrapped_name,
};
pub use expire::{delete_marked, expire};

pub use record::TokenRecord;
pub use restore_cleanup::{RestoredTokenSweep, extend_restored_lease, token_end_ms};
pub use revoke::{Budget, Revoked};
pub use text::TOKEN_LEN;

pub(crate) use authenticate::{Valid, find, validate};
pub(crate) use child::{ChildPolicies, child_policies};
pub(crate) use create::{NewToken, ROOT_PATH, WRAPPING_POLICY, create};
pub(crate) use keys::{
    accessors, by_accessor, children_name, is_anchor, load, mount_anchor, namespace_anchor,
    stored_key, token_key, token_name, tokens_name, user_anchor,
};
pub(crate) use lifetime::{Bounds, Lifetime, LifetimeRequest};
pub(crate) use record::{Expiry, State};
pub(crate) use renew::renew;
pub(crate) use revoke::{revoke, revoke_later, revoke_orphan};
pub(crate) use text::PREFIX;

#[cfg(test)]
mod tests;
