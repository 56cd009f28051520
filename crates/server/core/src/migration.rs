//! The state of an unfinished migration, and the work that waits for its end.
//!
//! Until `holdfast migrate finish`, the source still rotates and revokes the credentials of the mounts that have moved.
//! Work that waits stays due and commits nothing, so it uses up no retries. Logins, renewals and new dynamic credentials
//! do not wait.

use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_contract::{
    Class as KindClass, Kind, Kinds, Operation, Refusal, Route, SysContext, mounts,
};
use holdfast_types::{Class, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

const HELD: &str = "this mount is being migrated, so Holdfast rotates and revokes nothing of it in other systems yet; when clients no longer use the source, run `holdfast migrate finish`";
/// The name of the jobs that rotate keys or credentials. Keys that both servers rotate would differ afterwards.
const ROTATE: &str = "rotate";

/// An unfinished migration.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The source's cluster ID.
    pub source: String,
    /// The Raft index of its latest snapshot.
    pub index: u64,
    /// When it began, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Whether it is ending: nothing waits any more, and the ledger is being deleted.
    pub is_finishing: bool,
}

impl Stored for Migration {
    const VERSION: u8 = 1;
}

/// The name of the [`Migration`].
pub fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("migration")
}

pub fn load(txn: &mut Txn) -> Result<Option<Arc<Migration>>, TxnError> {
    txn.load(&name())
}

/// The parent name of all records that end with the migration.
pub fn ledger() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("migration ledger")
}

/// The record that marks a mount as migrated. It also outlasts the mount's removal.
pub fn mount_name(mount: MountId) -> Name {
    ledger().with("mount").with(mount.to_string())
}

/// An empty record that says that a migrated mount may contain records that the source does not have.
pub fn own_data_name(mount: MountId) -> Name {
    ledger().with("own data").with(mount.to_string())
}

/// Notes that a client has written to a migrated mount.
pub fn note_write(ctx: &mut SysContext<'_>, operation: Operation) -> Result<(), TxnError> {
    // A plugin writes later. That of a secrets engine does not run yet.
    let may_write = ctx.txn.has_writes() || ctx.mount.plugin.is_some() && ctx.mount.is_auth();
    let writes = matches!(operation, Operation::Write | Operation::Patch) && may_write;
    if !writes || ctx.mount.is_builtin() {
        return Ok(());
    }
    // This adds nothing to the log entries of a cluster without a migration. A migration writes the mount's entry.
    if ctx.txn.peek(&name())?.is_none() || !is_held(ctx.txn, ctx.mount.id)? {
        return Ok(());
    }
    let own = own_data_name(ctx.mount.id);
    if !ctx.txn.contains(&own)? {
        ctx.txn.put(&own, Zeroizing::default())?;
    }
    Ok(())
}

pub fn is_held(txn: &mut Txn, mount: MountId) -> Result<bool, TxnError> {
    let is_running = load(txn)?.is_some_and(|migration| !migration.is_finishing);
    Ok(is_running && txn.contains(&mount_name(mount))?)
}

/// Refuses a rotation or a revocation in another system, if it must wait.
pub fn check(txn: &mut Txn, mount: MountId) -> Result<(), Refusal> {
    if is_held(txn, mount)? {
        return Err(Refusal::Invalid(HELD.to_owned()));
    }
    Ok(())
}

/// Refuses the first of several steps of a request that changes another system. Once it is committed, clients cannot
/// read the credential until the change has ended.
pub fn check_steps(ctx: &mut SysContext<'_>, route: &Route) -> Result<(), Refusal> {
    let changes = ctx.mount.kind(ctx.kinds).is_some_and(|kind| {
        kind.class == KindClass::Auth || has_accounts(kind) || route.pattern.starts_with(ROTATE)
    });
    if changes {
        ctx.mount.check_resumed()?;
        return check(ctx.txn, ctx.mount.id);
    }
    Ok(())
}

/// Whether a due job must wait, or without one, a due lease.
pub fn must_wait(
    txn: &mut Txn,
    kinds: &Kinds,
    (namespace, mount): (NamespaceId, MountId),
    job: Option<&str>,
) -> Result<bool, TxnError> {
    if !is_held(txn, mount)? {
        return Ok(false);
    }
    let kind = mounts::by_id(txn, namespace, mount)?.and_then(|(entry, _)| entry.kind(kinds));
    // A token that has expired here may have been renewed in the source, and no import takes a certificate off the CRL.
    let revokes_certificate = job.is_none() && kind.is_some_and(|kind| kind.name == "pki");
    Ok(job == Some(ROTATE) || revokes_certificate || kind.is_some_and(has_accounts))
}

/// Whether the secrets of a kind's leases are in another system.
fn has_accounts(kind: &Kind) -> bool {
    kind.leases.is_some_and(|leases| leases.create.is_some()) || kind.name == Kind::PLUGIN
}
