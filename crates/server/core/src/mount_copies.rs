//! The list of the mounts that were restored from snapshots, in all namespaces, by their original.
//!
//! Two such mounts have the same CA keys and manage the same external accounts, so only one runs unless an operator insists.

use holdfast_barrier::{Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::{
    MountEntry, Namespace, RecordMeaning, RecordTopic, RestoreEffect, mounts, namespaces,
};
use holdfast_types::{Class, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use zeroize::Zeroizing;

#[derive(Serialize, Deserialize)]
struct ListedCopy {
    namespace: NamespaceId,
    mount: MountId,
    /// The time of its snapshot. It lacks the others' later changes.
    saved_ms: u64,
}

impl Stored for ListedCopy {
    const VERSION: u8 = 1;
}

/// A mount of any namespace.
pub struct RelatedMount {
    pub namespace: Arc<Namespace>,
    pub entry: Arc<MountEntry>,
    pub is_disabled: bool,
}

fn all() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("mount copy")
}

fn family(entry: &MountEntry) -> Name {
    all().with(entry.original.map_or(entry.id, |(_, id)| id).to_string())
}

pub fn name(entry: &MountEntry) -> Name {
    family(entry).with(entry.id.to_string())
}

/// Pauses a mount whose records are from an earlier time. The caller stores the entry.
pub fn pause(
    txn: &mut Txn,
    namespace: NamespaceId,
    entry: &mut MountEntry,
    saved_ms: u64,
) -> Result<(), TxnError> {
    (entry.is_paused, entry.history_lost_ms) = (true, txn.now_ms().max(1));
    txn.store(&name(entry), &ListedCopy { namespace, mount: entry.id, saved_ms })
}

/// The time that [`pause`] was given.
pub fn saved_ms(txn: &mut Txn, entry: &MountEntry) -> Result<u64, TxnError> {
    Ok(txn.load::<ListedCopy>(&name(entry))?.ok_or(TxnError::Corrupt("mount copy"))?.saved_ms)
}

fn find(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
) -> Result<Option<RelatedMount>, TxnError> {
    let Some(namespace) = namespaces::by_id(txn, namespace)? else {
        return Ok(None);
    };
    Ok(mounts::by_id(txn, namespace.id, mount)?.map(|(entry, is_disabled)| RelatedMount {
        namespace,
        entry,
        is_disabled,
    }))
}

/// The original of a mount and its other copies. The commit verifies their entries.
pub fn relatives(txn: &mut Txn, entry: &MountEntry) -> Result<Vec<RelatedMount>, TxnError> {
    let listed = txn.read_all_below::<ListedCopy>(
        &family(entry),
        ScanGuard::Tolerated("a new copy is paused"),
    )?;
    let places: BTreeSet<_> =
        listed.iter().map(|(_, copy)| (copy.namespace, copy.mount)).chain(entry.original).collect();
    places
        .into_iter()
        .filter(|(_, id)| *id != entry.id)
        .filter_map(|(namespace, id)| find(txn, namespace, id).transpose())
        .collect()
}

/// Called when a mount is disabled. What it has done in other systems is lost history to its relatives, also after its purge.
pub fn outdate_relatives(txn: &mut Txn, entry: &MountEntry) -> Result<(), TxnError> {
    if entry.is_paused || entry.is_auth() {
        return Ok(());
    }
    for other in relatives(txn, entry)? {
        let outdated =
            MountEntry { history_lost_ms: txn.now_ms().max(1), ..(*other.entry).clone() };
        if other.is_disabled {
            mounts::store_removed(txn, other.namespace.id, &outdated)?;
        } else {
            mounts::replace(txn, other.namespace.id, &outdated)?;
            holdfast_lease::jobs::wake(txn, other.namespace.id, outdated.id)?;
        }
    }
    Ok(())
}

/// The full paths of the mounts that wait to be resumed.
pub fn paused(txn: &mut Txn) -> Result<Vec<String>, TxnError> {
    let mut paths = Vec::new();
    for (_, copy) in txn.read_all_below::<ListedCopy>(&all(), ScanGuard::PointInTime)? {
        let found = Txn::unverified(txn, |txn| find(txn, copy.namespace, copy.mount))?;
        paths.extend(
            found
                .filter(|one| one.entry.is_paused && !one.is_disabled)
                .map(|one| format!("{}{}", one.namespace.path, one.entry.path)),
        );
    }
    paths.sort_unstable();
    Ok(paths)
}

/// What an earlier record undoes of a later one.
pub fn undone(
    meaning: RecordMeaning,
    path: &[String],
    then: Option<Zeroizing<Vec<u8>>>,
    now: Option<Zeroizing<Vec<u8>>>,
) -> Result<Vec<(RecordTopic, RestoreEffect, String)>, TxnError> {
    match then.zip(now).filter(|(then, now)| then != now) {
        Some((then, now)) => meaning(path, &then, &now).ok_or(TxnError::Corrupt("value")),
        None => Ok(Vec::new()),
    }
}
