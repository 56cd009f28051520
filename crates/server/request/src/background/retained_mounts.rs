//! Mounts that are at no path, and whose data waits for a purge time: disabled ones, and unfinished copies from a snapshot.
//!
//! `removal` deletes no data while a mount has a record here. Undeleting and purging both delete that record, so only one of
//! them commits, and a mount is either whole or gone.

use super::removal;
use crate::features::quotas::mount_quotas::HiddenQuotas;
use holdfast_barrier::{ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::{MountEntry, mounts};
use holdfast_core::mount_retention::{self, retained as names};
use holdfast_lease::{Expiring, reschedule, unschedule};
use holdfast_types::{MountId, NamespaceId, rfc3339};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of deleted mounts that a namespace retains. Disabling another one purges the oldest, with a warning.
pub(crate) const RETAINED_MAX: usize = 1_000;
/// Number of mounts that one transaction purges.
const PURGED_AT_ONCE: usize = 100;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct RetainedMount {
    pub(crate) deleted_ms: u64,
    /// Orders deletions, which can have the same time.
    pub(crate) deleted_index: u64,
    pub(crate) purge_ms: u64,
    pub(crate) was_imported: bool,
    pub(crate) quotas: HiddenQuotas,
    /// Set while it is copied from a snapshot. Such a mount is not listed, and cannot be undeleted.
    pub(crate) copy: Option<CopyPosition>,
}

impl Stored for RetainedMount {
    const VERSION: u8 = 1;
}

/// How far a mount was copied.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CopyPosition {
    /// The snapshot's digest, and the mount in it.
    pub(crate) source: ([u8; 32], MountId),
    pub(crate) cursor: Vec<u8>,
    pub(crate) records: usize,
}

fn parse(id: &str) -> Result<MountId, TxnError> {
    id.parse().ok().ok_or(TxnError::Corrupt("retained mount"))
}

pub(crate) fn load(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
) -> Result<Option<Arc<RetainedMount>>, TxnError> {
    txn.load(&names(namespace).with(mount.to_string()))
}

/// Replaces or deletes a mount's record, with its entry in the expiry index.
pub(crate) fn set(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    new: Option<&RetainedMount>,
) -> Result<(), TxnError> {
    let old_ms = load(txn, namespace, mount)?.map(|old| old.purge_ms);
    let id = mount.to_string();
    let name = names(namespace).with(&id);
    reschedule(txn, namespace, old_ms, new.map(|new| new.purge_ms), &Expiring::Purge { id })?;
    match new {
        Some(new) => txn.store(&name, new),
        None => txn.delete(&name),
    }
}

/// The mounts that can be undeleted, the latest first. The commit does not verify these reads.
pub(crate) fn deleted(
    txn: &mut Txn,
    namespace: NamespaceId,
) -> Result<Vec<(Arc<MountEntry>, RetainedMount)>, TxnError> {
    let mut found = Vec::new();
    for (id, retained) in
        txn.read_all_below::<RetainedMount>(&names(namespace), ScanGuard::PointInTime)?
    {
        if retained.copy.is_none() {
            let entry = Txn::unverified(txn, |txn| mounts::by_id(txn, namespace, parse(&id)?))?;
            found.push((entry.ok_or(TxnError::Corrupt("retained mount"))?.0, retained));
        }
    }
    found.sort_by_key(|(_, retained)| {
        std::cmp::Reverse((retained.deleted_ms, retained.deleted_index))
    });
    Ok(found)
}

/// Disables a mount, and retains its data for as long as the cluster is set to. Returns a warning for each mount that made room.
pub(crate) fn disable(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<Vec<String>, TxnError> {
    let was_imported = mounts::is_imported(txn, namespace, &mount.accessor)?;
    let quotas = removal::begin(txn, namespace, mount)?;
    let mut warnings = Vec::new();
    let Some(seconds @ 1..) = mount_retention::seconds(txn)? else {
        return Ok(warnings);
    };
    if txn.has_at_least(&names(namespace), RETAINED_MAX, ScanGuard::SoftLimit)? {
        for (oldest, retained) in
            deleted(txn, namespace)?.iter().skip(RETAINED_MAX - 1).rev().take(PURGED_AT_ONCE)
        {
            purge(txn, namespace, oldest.id)?;
            warnings.push(format!("Purged {}, which was deleted at {}, because a namespace retains at most {RETAINED_MAX} deleted mounts.", oldest.path, rfc3339(txn.date(retained.deleted_ms))));
        }
    }
    let retained = RetainedMount {
        deleted_ms: txn.now_ms(),
        deleted_index: txn.index(),
        purge_ms: txn.stamp_ms().saturating_add(seconds * 1000),
        was_imported,
        quotas,
        copy: None,
    };
    set(txn, namespace, mount.id, Some(&retained))?;
    Ok(warnings)
}

/// Makes the leader delete the data of a retained mount.
pub(crate) fn purge(txn: &mut Txn, namespace: NamespaceId, mount: MountId) -> Result<(), TxnError> {
    set(txn, namespace, mount, None)?;
    removal::enqueue(txn, namespace, mount)
}

/// Purges some of the mounts of a removed namespace.
pub(super) fn purge_some(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    for id in txn.some_below(&names(namespace), PURGED_AT_ONCE, ScanGuard::Repeated)?.batch() {
        purge(txn, namespace, parse(&id)?)?;
    }
    Ok(())
}

/// Handles a due entry of the expiry index. It stays due while a jump of time is unconfirmed.
pub(super) fn expire(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &str,
    due_ms: u64,
) -> Result<(), TxnError> {
    let mount = parse(id)?;
    match load(txn, namespace, mount)?.filter(|retained| retained.purge_ms == due_ms) {
        None => unschedule(txn, namespace, due_ms, &Expiring::Purge { id: id.to_owned() }),
        Some(_) if txn.unconfirmed_jump().is_some() => Ok(()),
        Some(_) => purge(txn, namespace, mount),
    }
}
