//! What an engine or auth method can ask of the server beyond its own records.

use crate::context::Object;
use crate::lease::Lease;
use crate::refusal::Refusal;
use crate::route::Operation;
use crate::sys_context::SysContext;
use holdfast_barrier::TxnError;
use holdfast_keys::{Hash, ModuleTask, PublicKey};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Makes the host of a context's mount.
pub type NewHost = for<'a> fn(SysContext<'a>) -> Box<dyn Host + 'a>;

/// The server's services for one mount, in the handler's transaction. No method takes a mount or a namespace, and all
/// paths are relative to the mount. Times are milliseconds since the Unix epoch.
pub trait Host {
    /// Runs a job at this time, unless its next run is earlier.
    fn run_job_by(&mut self, job: &str, at_ms: u64) -> Result<(), TxnError>;
    /// Shows an error for a job in `sys/jobs`, and makes the job due.
    fn report_job_failure(&mut self, job: &str, error: &str) -> Result<(), TxnError>;
    /// Moves the time at which the leader deletes the records at and below a path. `None` stands for never.
    fn expire(&mut self, path: &str, from: Option<u64>, to: Option<u64>) -> Result<(), TxnError>;

    /// Whether there are leases, which need the mount's settings to be revoked.
    fn has_leases(&mut self) -> Result<bool, TxnError>;
    /// The names of the leases and directories in a directory.
    fn list_leases(&mut self, directory: &str) -> Result<Vec<String>, TxnError>;
    /// The lease with this [`Lease::path`].
    fn lease(&mut self, path: &str) -> Result<Option<Arc<Lease>>, TxnError>;
    /// Marks a lease as revoked. The leader removes its secret, unless [`crate::FollowUp::Revoke`] does so first.
    fn end_lease(&mut self, path: &str) -> Result<(), TxnError>;

    /// A new password. An empty name selects the default password policy, and an unknown one is [`Refusal::NotFound`].
    fn generate_password(&mut self, policy: &str) -> Result<Zeroizing<String>, Refusal>;
    /// Whether the caller could send this read, update or deletion without MFA, an approval or response wrapping.
    fn allows(&mut self, operation: Operation, path: &str, body: Object) -> Result<bool, Refusal>;
    /// Tells secrets sync that a secret was deleted. Returns where copies remain.
    fn secret_deleted(&mut self, path: &str, with_copies: bool) -> Result<Vec<String>, Refusal>;

    /// If the mount may use a managed key: its public key, and the hash with which it decrypts RSA-OAEP.
    fn managed_key(&mut self, name: &str) -> Result<(PublicKey, Option<Hash>), Refusal>;
    /// Runs tasks in the node's HSMs, as one lookup. An item that is an error stays one.
    fn use_managed_keys(&mut self, tasks: ManagedTasks) -> Result<Arc<ManagedResults>, Refusal>;
    /// The registered version that a connection gets if it asks for this one, which may be empty.
    fn plugin_version(&mut self, name: &str, asked: &str) -> Result<Option<String>, Refusal>;
    /// The database plugin with exactly this version.
    fn plugin(&mut self, name: &str, version: &str) -> Result<Option<PluginEntry>, Refusal>;

    /// Only for the cubbyhole: the keyed hash of the valid token with this accessor.
    fn token_key(&mut self, accessor: &str) -> Result<Option<String>, Refusal>;
    /// Only for auth methods: lets [`Host::revoke_user_tokens`] find the tokens of a user's later logins.
    fn create_user_anchor(&mut self, alias: &str) -> Result<(), Refusal>;
    /// Only for auth methods: revokes those tokens.
    fn revoke_user_tokens(&mut self, alias: &str) -> Result<(), Refusal>;
    /// Only for auth methods: whether the entity with this alias is enabled. `None` if there is no such entity.
    fn is_user_enabled(&mut self, alias: &str) -> Result<Option<bool>, Refusal>;
    /// Only for auth methods: updates a user's external groups at a renewal.
    fn update_groups(&mut self, alias: &str, groups: &[String]) -> Result<(), Refusal>;
    /// Only for auth methods: what the caller's invitation of a user may do.
    fn invitation_rights(&mut self, alias: &str) -> Result<InvitationRights, Refusal>;
    /// Only for auth methods: checks that the inviter still has access, and returns the TOTP keys that it creates.
    fn accept_invitation(
        &mut self,
        alias: &str,
        by: &InvitationRights,
    ) -> Result<Vec<Json>, Refusal>;
    /// Only for auth methods: checks a user's MFA codes outside a login. They are in `passcode` or in headers.
    fn check_user_factors(&mut self, alias: &str, passcode: &str) -> Result<(), Refusal>;
}

/// What an invitation may do besides setting a password. It is stored with the invitation.
#[derive(Clone, Serialize, Deserialize)]
pub struct InvitationRights {
    /// The namespace and ID of the inviter's entity, if there is one.
    pub inviter: Option<(NamespaceId, String)>,
    /// The ID of the invited user's entity; empty if there was none.
    pub entity: String,
    /// The IDs of the MFA methods for which the inviter could create that entity's key.
    pub totp_methods: Vec<String>,
}

/// The items of a batch, each with the name of its managed key.
pub type ManagedTasks = Vec<Result<(String, ModuleTask), String>>;
/// The signature or plaintext of each item.
pub type ManagedResults = Vec<Result<Zeroizing<Vec<u8>>, String>>;

/// A version of a database plugin, as the catalog stores it. Has no `Debug`, because `env` may contain secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct PluginEntry {
    pub version: String,
    pub command: String,
    pub sha256: String,
    pub args: Vec<String>,
    pub env: Vec<String>,
    pub revision: String,
}
