//! Removes mounts and namespaces: revokes their leases and tokens, then deletes their data unless it is `retained`.
//!
//! The mount's path can be reused at once. The mount's entry is kept until all data is deleted,
//! because lease revocation needs its settings. This can take long if another system does not
//! answer, so all removed mounts and namespaces get their turn.

use super::retained_mounts;
use crate::features::anomalies::profiles_of_mount;
use crate::features::quotas;
use crate::features::quotas::mount_quotas::HiddenQuotas;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_ceremonies::keyring;
use holdfast_contract::{MountEntry, Namespace, Refusal, SysContext, mounts, namespaces};
use holdfast_core::mount_copies;
use holdfast_host::plugin_mounts::fence;
use holdfast_lease::{jobs, leases};
use holdfast_types::{Class, MountId, NamespaceId};
use zeroize::Zeroizing;

/// Maximum number of records to delete in one transaction.
const DELETED_AT_ONCE: usize = 1_000;
/// Maximum number of leases to revoke in one transaction.
const ENDED_AT_ONCE: usize = 100;

/// Number of writes after which a transaction removes no more mounts of a removed namespace. One mount can need thousands,
/// because its tokens are revoked.
const BEGUN_WRITES: usize = 500;
/// Maximum number of removed mounts or namespaces to examine in one transaction.
const EXAMINED_AT_ONCE: usize = 50;

const REMOVED: ScanGuard<'_> = ScanGuard::Mark("the mount is removed");

/// A position in a list of removed mounts or namespaces.
#[derive(Clone, Default)]
pub(crate) struct Turn {
    /// The key of the last examined entry; empty at the start of the list.
    last: Vec<u8>,
    /// Whether something was done since the start, so that there may be more to do.
    progress: bool,
}

impl Turn {
    pub(crate) const fn is_at_start(&self) -> bool {
        self.last.is_empty()
    }
}

/// The list of removed mounts of all namespaces. An entry contains the key of the last lease that [`mount_step`] has
/// examined.
fn waiting() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("removal")
}

/// A mount's entry in that list. In other namespaces than the root it has the namespace as a further component.
fn entry(namespace: NamespaceId, mount: MountId) -> Name {
    let name = waiting().with(mount.to_string());
    if namespace == NamespaceId::ROOT {
        return name;
    }
    name.with(namespace.to_string())
}

/// Removes a mount from its path and revokes its tokens. [`mounts_step`] does the rest.
pub(crate) fn begin(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<HiddenQuotas, TxnError> {
    mounts::remove(txn, namespace, mount)?;
    jobs::remove(txn, namespace, mount.id)?;
    mount_copies::outdate_relatives(txn, mount)?;
    if mount.is_auth() {
        holdfast_access::revoke_mount_tokens(txn, mount)?;
    }
    enqueue(txn, namespace, mount.id)?;
    quotas::mount_quotas::hide(txn, namespace, mount)
}

pub(super) fn enqueue(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
) -> Result<(), TxnError> {
    txn.put(&entry(namespace, mount), Zeroizing::default())
}

/// Puts a retained mount that has no leases at its path, and makes its jobs due.
pub(crate) fn undo(
    ctx: &mut SysContext<'_>,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<(), Refusal> {
    retained_mounts::set(ctx.txn, namespace, mount.id, None)?;
    ctx.txn.delete(&entry(namespace, mount.id))?;
    mounts::add(ctx.txn, namespace, mount)?;
    if mount.is_auth() {
        holdfast_access::create_mount_root(ctx.txn, namespace, mount)?;
    }
    super::jobs::run_now(ctx, namespace, mount)
}

/// Removes a namespace from its path and revokes its tokens. [`namespaces_step`] does the rest.
pub(crate) fn begin_namespace(txn: &mut Txn, namespace: &Namespace) -> Result<(), TxnError> {
    quotas::forget_namespace(txn, namespace)?;
    namespaces::remove(txn, namespace)?;
    holdfast_access::revoke_namespace_tokens(txn, namespace.id)
}

/// Calls `step` for the next entries of a list, until it has done something. After the end of the list, the next call
/// begins at the start. Returns whether there may be more to do at once.
fn in_turn(
    txn: &mut Txn,
    list: &Name,
    turn: &mut Turn,
    step: impl Fn(&mut Txn, &[String]) -> Result<bool, TxnError>,
) -> Result<bool, TxnError> {
    for _ in 0..EXAMINED_AT_ONCE {
        let Some(components) = txn.next_below(list, &mut turn.last, 1, ScanGuard::Repeated)?.pop()
        else {
            return Ok(std::mem::take(turn).progress);
        };
        if step(txn, &components)? {
            turn.progress = true;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Does the next step for one removed mount: see [`in_turn`].
pub(crate) fn mounts_step(txn: &mut Txn, turn: &mut Turn) -> Result<bool, TxnError> {
    in_turn(txn, &waiting(), turn, |txn, components| {
        let corrupt = || TxnError::Corrupt("removal");
        let mount: MountId =
            components.first().ok_or_else(corrupt)?.parse().map_err(|_| corrupt())?;
        let namespace = match components.get(1) {
            None => NamespaceId::ROOT,
            Some(text) => text.parse().map_err(|_| corrupt())?,
        };
        mount_step(txn, namespace, mount)
    })
}

/// Does the next step for one removed namespace: see [`in_turn`].
pub(crate) fn namespaces_step(txn: &mut Txn, turn: &mut Turn) -> Result<bool, TxnError> {
    in_turn(txn, &namespaces::removed(), turn, |txn, components| {
        let corrupt = || TxnError::Corrupt("namespace");
        let namespace = components.first().ok_or_else(corrupt)?;
        namespace_step(txn, namespace.parse().map_err(|_| corrupt())?)
    })
}

/// Revokes the leases of a mount, then deletes its data. Returns whether anything was done.
fn mount_step(txn: &mut Txn, namespace: NamespaceId, mount: MountId) -> Result<bool, TxnError> {
    if let Some((_, false)) = mounts::by_id(txn, namespace, mount)? {
        return Err(TxnError::Invariant("it deletes the data of an enabled mount"));
    }
    if !leases::exist(txn, namespace, mount, REMOVED)? {
        if retained_mounts::load(txn, namespace, mount)?.is_some() {
            txn.delete(&entry(namespace, mount))?;
        } else if namespace == NamespaceId::ROOT && fence::is_claimed(txn, mount)? {
            // Its plugin may still write.
            return Ok(false);
        } else if !remove_aliases(txn, namespace, mount)? {
            delete_data(txn, namespace, mount)?;
        }
        return Ok(true);
    }
    // The data is needed until the secrets of all leases are removed.
    let entry = entry(namespace, mount);
    let mut last = txn.get(&entry)?.unwrap_or_default();
    if leases::end_of_mount(txn, namespace, mount, &mut last, ENDED_AT_ONCE)? == 0 {
        return Ok(false);
    }
    txn.put(&entry, last)?;
    Ok(true)
}

/// Removes the mounts of a namespace, then its keys, then its unreadable records. Returns whether anything was done.
fn namespace_step(txn: &mut Txn, namespace: NamespaceId) -> Result<bool, TxnError> {
    if !txn.has_namespace(namespace)? {
        if txn.delete_unreadable(namespace, DELETED_AT_ONCE)? == 0 {
            namespaces::forget(txn, namespace)?;
        }
        return Ok(true);
    }
    retained_mounts::purge_some(txn, namespace)?;
    let all = mounts::all(txn, namespace)?;
    for mount in all.iter().filter(|mount| !mount.is_builtin()) {
        begin(txn, namespace, mount)?;
        if txn.write_count() >= BEGUN_WRITES {
            break;
        }
    }
    if txn.has_writes() {
        return Ok(true);
    }
    // Removed mounts are kept until their leases are revoked.
    if mounts::has_own(txn, namespace)? {
        return Ok(false);
    }
    holdfast_host::sync::forget_namespace(txn, namespace)?;
    keyring::erase_namespace(txn, namespace)?;
    Ok(true)
}

/// Removes some aliases of entities and groups on an auth mount. Returns whether there may be more.
fn remove_aliases(txn: &mut Txn, namespace: NamespaceId, mount: MountId) -> Result<bool, TxnError> {
    match mounts::by_id(txn, namespace, mount)? {
        Some((entry, _)) if entry.is_auth() => {
            holdfast_identity::remove_aliases(txn, namespace, &entry)
        }
        _ => Ok(false),
    }
}

fn delete_data(txn: &mut Txn, namespace: NamespaceId, mount: MountId) -> Result<(), TxnError> {
    let data = |class| Name::new(namespace, class).with(mount.to_string());
    let profiles = profiles_of_mount(namespace, mount);
    for data in [data(Class::Engine), data(Class::Auth), profiles] {
        if txn.delete_below(&data, DELETED_AT_ONCE, REMOVED)? == DELETED_AT_ONCE {
            return Ok(());
        }
    }
    if let Some((entry, _)) = mounts::by_id(txn, namespace, mount)? {
        txn.delete(&mount_copies::name(&entry))?;
    }
    mounts::forget(txn, namespace, mount)?;
    txn.delete(&entry(namespace, mount))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;
    use holdfast_barrier::{Barrier, InitOptions, SystemEnvironment};
    use holdfast_machine::testing::MemoryReplica;
    use std::sync::Arc;
    use std::time::Duration;

    const DEADLINE: Duration = Duration::from_secs(5);

    fn unsealed() -> Barrier {
        let barrier = Barrier::new(Arc::new(MemoryReplica::new()), Arc::new(SystemEnvironment));
        let options = InitOptions { cluster_name: "test".to_owned(), shares: 1, threshold: 1 };
        let made = block_on(barrier.initialize(&options, DEADLINE, |_| Ok(()))).unwrap();
        block_on(barrier.submit_share(&made.shares[0].to_hex(), None)).unwrap();
        barrier
    }

    #[test]
    fn waiting_entries_are_not_examined_without_pause() {
        let barrier = unsealed();
        let mut txn = barrier.begin_local().unwrap();
        for number in 0..=EXAMINED_AT_ONCE {
            let entry = waiting().with(number.to_string());
            txn.put(&entry, Zeroizing::new(Vec::new())).unwrap();
        }
        block_on(barrier.commit(txn, DEADLINE)).unwrap();

        let mut txn = barrier.begin_local().unwrap();
        let mut turn = Turn::default();
        // The list takes two calls. In the third one, something is done.
        for (done, more) in [
            (false, false),
            (false, false),
            (true, true),
            (false, false),
            (false, true),
            (false, false),
            (false, false),
        ] {
            let found = in_turn(&mut txn, &waiting(), &mut turn, |_, _| Ok(done));
            assert_eq!(found, Ok(more));
        }
    }
}
