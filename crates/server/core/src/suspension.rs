//! Refuses Vault's clients while a migration may have left them more access than they have in Vault.
//!
//! That applies to all of them from the beginning of a run to its end, because grants and restrictions arrive in separate
//! transactions. Afterwards it applies to those whom a record concerns that the run could not bring up to date.

use crate::migration;
use holdfast_barrier::{Name, Txn, TxnError};
use holdfast_contract::{Identity, Login, Refusal, SysContext, mounts, normal_name};
use holdfast_types::CanonPath;
use serde::{Deserialize, Serialize};

const SUSPENDED: Refusal = Refusal::DeniedWith(
    "the migration from Vault is incomplete; an administrator can see why with `holdfast migrate status`",
);

/// The last run of an unfinished migration. It is stored as JSON.
#[derive(Serialize, Deserialize)]
pub struct LastRun {
    /// `begun`, `incomplete` or `complete`.
    pub outcome: String,
    /// `*`, or the full path of a mount followed by the name of a policy, the ID of an entity or a group, or another key.
    pub suspended: Vec<String>,
    /// The accessor and the entity ID of the operator, who is never refused.
    pub operator: Vec<String>,
}

pub fn name() -> Name {
    migration::ledger().with("last run")
}

/// Reads the last run, without adding to the log entry of a request.
pub fn last_run(txn: &mut Txn) -> Result<Option<LastRun>, TxnError> {
    let decode =
        |bytes: &[u8]| serde_json::from_slice(bytes).map_err(|_| TxnError::Corrupt("last run"));
    txn.peek(&name())?.map(|bytes| decode(&bytes)).transpose()
}

impl LastRun {
    fn keys_in(&self, namespace: &str, mount: &str) -> impl Iterator<Item = &str> {
        self.suspended
            .iter()
            .filter_map(move |path| path.strip_prefix(namespace)?.strip_prefix(mount))
    }

    /// Whether a request is suspended. `name` is that of the role or the user that a request is for.
    fn covers(
        &self,
        ctx: &SysContext<'_>,
        home: &str,
        identity: Option<&Identity>,
        name: &str,
    ) -> bool {
        let is_own = |id: &str| {
            identity
                .is_some_and(|own| own.id == id || own.groups.iter().any(|group| group.id == id))
        };
        let applies = |key: &str| match (key.split_once('/'), ctx.mount.kind.as_str()) {
            (_, "system" | "identity") => false,
            (Some(("role" | "roles" | "certs", own)), _) | (Some(("users", own)), "userpass") => {
                format!("/{}", normal_name(name)).ends_with(&format!("/{}", normal_name(own)))
            }
            _ => true,
        };
        self.suspended.iter().any(|path| path == "*")
            || self.keys_in(home, "identity/").any(is_own)
            || self.keys_in(ctx.namespace_path, &ctx.mount.path).any(applies)
    }
}

/// Checks a request with a token of Vault, or of a user of one of its auth methods.
pub fn check_request(ctx: &mut SysContext<'_>, path: &CanonPath) -> Result<(), Refusal> {
    let Some(caller) = ctx.caller else {
        return Ok(());
    };
    let identity = caller.identity.as_deref();
    let mut is_migrated = holdfast_access::tokens::is_imported(&caller.accessor)
        || ["hvb.", "b."].iter().any(|prefix| caller.token.expose(ctx.txn).starts_with(prefix));
    if (is_migrated || identity.is_some())
        && let Some(run) = last_run(ctx.txn)?
        && !run.operator.contains(&caller.accessor)
        && !run.operator.contains(&caller.entity_id)
    {
        for alias in identity.iter().flat_map(|identity| &identity.aliases) {
            is_migrated |= mounts::is_imported(ctx.txn, caller.home.id, &alias.mount_accessor)?;
        }
        let home = &caller.home.path;
        let has_policy =
            run.keys_in(home, "sys/").any(|name| caller.policies.contains(&normal_name(name)));
        if is_migrated && (has_policy || run.covers(ctx, home, identity, path.as_str())) {
            return Err(SUSPENDED);
        }
    }
    Ok(())
}

pub fn check_login(
    ctx: &mut SysContext<'_>,
    login: &Login,
    identity: Option<&Identity>,
) -> Result<(), Refusal> {
    let name = if login.role.is_empty() { &login.alias } else { &login.role };
    if let Some(run) = last_run(ctx.txn)?
        && identity.is_none_or(|identity| !run.operator.contains(&identity.id))
        && run.covers(ctx, ctx.namespace_path, identity, name)
        && migration::is_held(ctx.txn, ctx.mount.id)?
    {
        return Err(SUSPENDED);
    }
    Ok(())
}
