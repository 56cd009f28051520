//! Decides whether a namespace may call external systems now, and gives connectors its scope.
//!
//! - After the restore of another cluster's snapshot, all background work and all changes of other
//!   systems wait until an operator resumes them.
//! - The background work of a locked namespace waits until it is unlocked. Its leases are still
//!   revoked: a lock must not keep credentials valid.
//!
//! Work that waits stays due and commits nothing, so it uses up no retries.

use crate::{Core, migration, suspension};
use holdfast_barrier::{Barrier, Name, Stored, Txn, TxnError};
use holdfast_connectors::outbound::{Asker, Trust};
use holdfast_connectors::plugin::PluginSettings;
use holdfast_contract::{
    Answered, BoxFuture, Lease, Lookups, MountEntry, Operation, Purpose, Refusal, Route,
    SysContext, Work, mounts, namespaces,
};
use holdfast_host::plugin_mounts::PluginMounts;
use holdfast_types::{MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const MOVING: &str = "the mount's plugin waits until `holdfast migrate` has moved its records; if that command was interrupted, run it again";
pub const PAUSED: &str = "outgoing work is paused, because the snapshot of another cluster was restored; when that cluster is out of service, run `holdfast operator resume` (compatibility.resume_after_restore in the node configuration restores without this pause)";

impl Core {
    /// The scope for connections of a namespace.
    pub fn asker(&self, namespace: NamespaceId, purpose: Purpose) -> Asker {
        let trust = match purpose {
            _ if namespace == NamespaceId::ROOT => Trust::Root,
            Purpose::OldRevocation => Trust::OldLease,
            Purpose::Revocation | Purpose::Other => Trust::Tenant,
        };
        Asker::new(namespace.to_string(), trust, Arc::clone(&self.outbound))
    }

    /// Lets a lookup of the root namespace use external plugins. Their connections bypass the rules
    /// for tenants.
    pub(crate) fn with_plugins(
        &self,
        namespace: NamespaceId,
        work: BoxFuture<'static, Answered>,
    ) -> BoxFuture<'static, Answered> {
        if namespace != NamespaceId::ROOT {
            return work;
        }
        Arc::clone(&self.plugins).scope(work)
    }
}

/// The external plugins of a node. They run only while it is unsealed.
pub fn plugins(barrier: &Arc<Barrier>, settings: PluginSettings) -> Arc<PluginMounts> {
    PluginMounts::new(barrier, settings, check_unpaused)
}

/// A secrets plugin does not run during any pause. Its start alone can rotate a password that another server still uses.
///
/// An auth plugin does, so that operators can log in. It only waits until a migration has brought all of its records.
fn check_unpaused(txn: &mut Txn, mount: &MountEntry) -> Result<(), Refusal> {
    if mount.is_auth() {
        let is_moving = suspension::last_run(txn)?.is_some_and(|run| run.outcome == "begun");
        if is_moving && migration::is_held(txn, mount.id)? {
            return Err(Refusal::Unavailable(MOVING.to_owned()));
        }
        return Ok(());
    }
    if txn.is_outbound_paused()? {
        return Err(Refusal::Unavailable(PAUSED.to_owned()));
    }
    mount.check_resumed()?;
    migration::check(txn, mount.id)
}

/// Why such work must wait; `None` if it can run.
fn hold(
    txn: &mut Txn,
    namespace: NamespaceId,
    purpose: Purpose,
) -> Result<Option<&'static str>, TxnError> {
    if txn.is_outbound_paused()? {
        return Ok(Some(PAUSED));
    }
    if purpose == Purpose::Other
        && let Some(namespace) = namespaces::by_id(txn, namespace)?
        && namespaces::is_locked(txn, &namespace)?
    {
        return Ok(Some("the namespace is locked, so it calls no other system"));
    }
    Ok(None)
}

/// Whether such work must wait.
pub fn is_held(txn: &mut Txn, namespace: NamespaceId, purpose: Purpose) -> Result<bool, TxnError> {
    Ok(hold(txn, namespace, purpose)?.is_some())
}

/// Refuses the waiting lookup if it must not run now.
pub fn check(txn: &mut Txn, lookups: &Lookups) -> Result<(), Refusal> {
    let (Some(Work::Network | Work::Change), Some(asker)) = (lookups.work(), lookups.asker) else {
        return Ok(());
    };
    match hold(txn, asker, lookups.purpose)? {
        Some(why) => Err(Refusal::Unavailable(why.to_owned())),
        None => Ok(()),
    }
}

/// Which leases of a tenant's mount are subject to the defaults for tenants when they are revoked.
///
/// Earlier releases issued leases at any address, and these must stay revocable. A mount without
/// this record has only such leases. The exception ends when the tenant changes the mount's
/// connection settings, because it could otherwise aim a revocation at the node.
#[derive(Serialize, Deserialize)]
struct Restricted {
    /// Milliseconds since the Unix epoch.
    issued_from_ms: u64,
}

impl Stored for Restricted {
    const VERSION: u8 = 1;
}

fn restricted_name(namespace: NamespaceId, mount: MountId) -> Name {
    mounts::prefix(namespace, mount).with("outbound restriction")
}

fn is_tenant_with_leases(ctx: &SysContext<'_>) -> bool {
    ctx.namespace != NamespaceId::ROOT
        && (ctx.mount.kind(ctx.kinds)).is_some_and(|kind| kind.leases.is_some())
}

/// Applies the defaults for tenants to all leases of a mount. A tenant of another server has chosen its settings.
pub fn restrict(ctx: &mut SysContext<'_>) -> Result<(), TxnError> {
    if !is_tenant_with_leases(ctx) {
        return Ok(());
    }
    let name = restricted_name(ctx.namespace, ctx.mount.id);
    ctx.txn.store(&name, &Restricted { issued_from_ms: 0 })
}

/// Updates the mount's record of its restriction after a handler has succeeded.
pub fn note(
    ctx: &mut SysContext<'_>,
    route: &Route,
    operation: Operation,
    issues_lease: bool,
) -> Result<(), TxnError> {
    if !is_tenant_with_leases(ctx) {
        return Ok(());
    }
    let configures = matches!(operation, Operation::Write | Operation::Patch)
        && route.pattern.starts_with("config")
        && !["config/lease", "config/rotate-root"].contains(&route.pattern);
    let issued_from_ms = if configures {
        0
    } else if issues_lease {
        ctx.now_ms()
    } else {
        return Ok(());
    };
    let name = restricted_name(ctx.namespace, ctx.mount.id);
    let known = ctx.txn.load::<Restricted>(&name)?;
    if known.is_none_or(|known| known.issued_from_ms > issued_from_ms) {
        ctx.txn.store(&name, &Restricted { issued_from_ms })?;
    }
    Ok(())
}

/// The purpose of the lookups that revoke a lease.
pub fn revocation(
    txn: &mut Txn,
    namespace: NamespaceId,
    lease: &Lease,
) -> Result<Purpose, TxnError> {
    if namespace == NamespaceId::ROOT {
        return Ok(Purpose::Revocation);
    }
    let known = txn.load::<Restricted>(&restricted_name(namespace, lease.mount))?;
    Ok(match known {
        Some(known) if lease.issued_ms >= known.issued_from_ms => Purpose::Revocation,
        _ => Purpose::OldRevocation,
    })
}
