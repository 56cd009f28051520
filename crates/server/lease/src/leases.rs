//! Stores leases, with an index by token.
//!
//! ```text
//! Lease       mount id, path components          → Lease
//! TokenLease  token key, "mount id/path"       → empty (in the root namespace, like all tokens)
//! Expiry      time, "lease", "mount id/path"   → empty
//! ```
//! One transaction changes all three.

use crate::index::{Expiring, reschedule};
use crate::limits::{self, Counted};
use holdfast_barrier::{Bounded, Name, ScanGuard, Txn, TxnError};
use holdfast_contract::{Lease, LeaseState};
use holdfast_types::{Class, MountId, NamespaceId};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Identifies a lease within a namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId {
    /// The mount that issued it.
    pub mount: MountId,
    /// See [`Lease::path`].
    pub path: String,
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.mount, self.path)
    }
}

impl FromStr for LeaseId {
    type Err = TxnError;

    fn from_str(text: &str) -> Result<Self, TxnError> {
        let corrupt = TxnError::Corrupt("lease id");
        let (mount, path) = text.split_once('/').ok_or_else(|| corrupt.clone())?;
        Ok(Self { mount: mount.parse().map_err(|_| corrupt)?, path: path.to_owned() })
    }
}

impl LeaseId {
    /// The id of a stored lease.
    #[must_use]
    pub fn of(lease: &Lease) -> Self {
        Self { mount: lease.mount, path: lease.path.clone() }
    }

    fn expiring(&self) -> Expiring {
        Expiring::Lease { id: self.to_string() }
    }
}

/// The parent name of a mount's leases below a path.
fn below(namespace: NamespaceId, mount: MountId, path: &str) -> Name {
    let components = path.split('/').filter(|component| !component.is_empty());
    Name::new(namespace, Class::Lease).with(mount.to_string()).with_all(components)
}

fn lease_name(namespace: NamespaceId, id: &LeaseId) -> Name {
    below(namespace, id.mount, &id.path)
}

fn of_token(token_key: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::TokenLease).with(token_key)
}

/// The link from a token to its lease. In other namespaces than the root it has the namespace as a further component.
fn link(namespace: NamespaceId, token_key: &str, id: &LeaseId) -> Name {
    let name = of_token(token_key).with(id.to_string());
    if namespace == NamespaceId::ROOT {
        return name;
    }
    name.with(namespace.to_string())
}

/// Loads a lease.
pub fn load(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &LeaseId,
) -> Result<Option<Arc<Lease>>, TxnError> {
    txn.load(&lease_name(namespace, id))
}

/// Creates or replaces a lease and moves its entry in the expiry index to `due_ms`.
pub fn store(
    txn: &mut Txn,
    namespace: NamespaceId,
    lease: &mut Lease,
    due_ms: Option<u64>,
) -> Result<(), TxnError> {
    let id = LeaseId::of(lease);
    reschedule(txn, namespace, lease.due_ms, due_ms, &id.expiring())?;
    lease.due_ms = due_ms;
    for owner in lease.token_key.lines() {
        let link = link(namespace, owner, &id);
        txn.put(&link, Zeroizing::new(Vec::new()))?;
    }
    txn.store(&lease_name(namespace, &id), lease)
}

/// Deletes the links from the owners of a lease. After a restore, it can have two, each on a line of its `token_key`.
pub fn unlink(txn: &mut Txn, namespace: NamespaceId, lease: &Lease) -> Result<(), TxnError> {
    lease
        .token_key
        .lines()
        .try_for_each(|owner| txn.delete(&link(namespace, owner, &LeaseId::of(lease))))
}

/// Deletes the records of a revoked lease.
pub fn delete(txn: &mut Txn, namespace: NamespaceId, lease: &Lease) -> Result<(), TxnError> {
    let id = LeaseId::of(lease);
    reschedule(txn, namespace, lease.due_ms, None, &id.expiring())?;
    unlink(txn, namespace, lease)?;
    let counted = Counted::Lease(lease.mount, &lease.path);
    limits::give_back(txn, namespace, counted)?;
    txn.delete(&lease_name(namespace, &id))
}

/// Marks a lease as revoked, if it exists. The leader or the caller removes its secret afterwards.
pub fn end(txn: &mut Txn, namespace: NamespaceId, id: &LeaseId) -> Result<(), TxnError> {
    let Some(lease) = load(txn, namespace, id)? else {
        return Ok(());
    };
    end_loaded(txn, namespace, (*lease).clone())
}

fn end_loaded(txn: &mut Txn, namespace: NamespaceId, mut lease: Lease) -> Result<(), TxnError> {
    let now_ms = txn.now_ms();
    // A pending lease stays pending: its secret may still be being created, so it must be removed twice.
    if lease.state == LeaseState::Active {
        lease.state = LeaseState::Revoking;
    }
    lease.expires_ms = lease.expires_ms.min(now_ms);
    lease.attempts = 0;
    store(txn, namespace, &mut lease, Some(now_ms))
}

/// The namespace and id in a link from a token to its lease.
fn linked(components: &[String]) -> Result<(NamespaceId, LeaseId), TxnError> {
    let corrupt = || TxnError::Corrupt("lease of a token");
    let id = components.first().ok_or_else(corrupt)?.parse()?;
    let namespace = match components.get(1) {
        None => NamespaceId::ROOT,
        Some(text) => text.parse().map_err(|_| corrupt())?,
    };
    Ok((namespace, id))
}

/// Up to `limit` committed leases of a token, with their namespaces.
pub fn some_of_token(
    txn: &mut Txn,
    token_key: &str,
    limit: usize,
) -> Result<Bounded<Vec<(NamespaceId, LeaseId)>>, TxnError> {
    let found = txn.first_below(&of_token(token_key), limit, ScanGuard::PointInTime)?;
    found.try_map(|found| found.iter().map(|components| linked(components)).collect())
}

/// The owners of the next `limit` leases that have one, after `cursor`, which is empty at first.
pub fn next_owners(
    txn: &mut Txn,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<BTreeSet<String>, TxnError> {
    let all = Name::new(NamespaceId::ROOT, Class::TokenLease);
    let links = txn.next_below(&all, cursor, limit, ScanGuard::Repeated)?;
    Ok(links.into_iter().filter_map(|link| link.into_iter().next()).collect())
}

/// Marks up to `limit` leases of a token as revoked, and returns their number. Fewer than `limit` means that none are
/// left.
pub fn end_of_token(
    txn: &mut Txn,
    token_key: &str,
    limit: usize,
    guard: ScanGuard<'_>,
) -> Result<usize, TxnError> {
    let links = of_token(token_key);
    let found = txn.first_below(&links, limit, guard)?.batch();
    for components in &found {
        txn.delete(&links.clone().with_all(components.iter().map(String::as_str)))?;
        let (namespace, id) = linked(components)?;
        if !txn.has_namespace(namespace)? {
            continue;
        }
        if let Some(lease) = load(txn, namespace, &id)? {
            // Detach the lease from the token, so that the token's records can be deleted now.
            let mut lease = (*lease).clone();
            unlink(txn, namespace, &lease)?;
            lease.token_key.clear();
            end_loaded(txn, namespace, lease)?;
        }
    }
    Ok(found.len())
}

/// Marks leases of a removed mount as revoked, and schedules another attempt for those whose revocation failed too often.
/// Examines up to `limit` committed leases after `cursor`, which is empty at first, and sets it to the last one. Returns
/// their number; 0 means that none are left.
pub fn end_of_mount(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<usize, TxnError> {
    let now_ms = txn.now_ms();
    let found = txn.read_below::<Lease>(
        &below(namespace, mount, ""),
        cursor,
        limit,
        ScanGuard::Mark("the mount is removed"),
    )?;
    for (_, lease) in &found {
        if lease.expires_ms > now_ms || lease.due_ms.is_none() {
            end(txn, namespace, &LeaseId::of(lease))?;
        }
    }
    Ok(found.len())
}

/// Up to `limit` committed leases of a mount below a path.
pub fn first_below(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    path: &str,
    limit: usize,
) -> Result<Bounded<Vec<LeaseId>>, TxnError> {
    let mut cursor = Vec::new();
    let found = next_below(txn, namespace, mount, path, &mut cursor, limit + 1)?;
    Ok(Bounded::first(found, limit))
}

/// Like [`first_below`], but starts after `cursor`, which is empty at first, and sets it to the last lease.
pub fn next_below(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    path: &str,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<Vec<LeaseId>, TxnError> {
    let found =
        txn.next_below(&below(namespace, mount, path), cursor, limit, ScanGuard::PointInTime)?;
    let prefix = path.trim_matches('/');
    let id = |components: Vec<String>| {
        let parts: Vec<String> = std::iter::once(prefix.to_owned())
            .chain(components)
            .filter(|part| !part.is_empty())
            .collect();
        LeaseId { mount, path: parts.join("/") }
    };
    Ok(found.into_iter().map(id).collect())
}

/// The names of leases and directories directly below a path. Directories have a trailing slash.
pub fn list(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    path: &str,
) -> Result<Vec<String>, TxnError> {
    let children = txn.list(&below(namespace, mount, path), ScanGuard::PointInTime)?;
    let shown = |child: holdfast_barrier::Child| {
        let slash = if child.folder { "/" } else { "" };
        format!("{}{slash}", child.component)
    };
    Ok(children.into_iter().map(shown).collect())
}

/// The number of committed leases of a mount.
pub fn count(txn: &mut Txn, namespace: NamespaceId, mount: MountId) -> Result<usize, TxnError> {
    txn.count_below(&below(namespace, mount, ""), ScanGuard::PointInTime)
}

/// Whether a mount has committed leases.
pub fn exist(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    guard: ScanGuard<'_>,
) -> Result<bool, TxnError> {
    txn.has_at_least(&below(namespace, mount, ""), 1, guard)
}

/// Whether a mount has leases, which need its settings to be revoked.
pub fn need_settings(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
) -> Result<bool, TxnError> {
    let guard = ScanGuard::Tolerated("revoking the lease fails until the settings are back");
    exist(txn, namespace, mount, guard)
}

/// Reads up to `limit` committed leases of a mount after `cursor`, and sets it to the last one.
pub fn read_next(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<Vec<Lease>, TxnError> {
    let found =
        txn.read_below(&below(namespace, mount, ""), cursor, limit, ScanGuard::PointInTime)?;
    Ok(found.into_iter().map(|(_, lease)| lease).collect())
}

/// The owner of the leases that an entity's tokens had before a restore. An incident finds them there.
#[must_use]
pub fn entity_owner(entity_id: &str) -> String {
    format!("entity {entity_id}")
}

/// Gives up to `limit` leases of a token to other owners, and returns their number. They still end by `end_ms`.
pub fn pass_on(
    txn: &mut Txn,
    token_key: &str,
    owners: &[String],
    end_ms: u64,
    limit: usize,
) -> Result<usize, TxnError> {
    let links = of_token(token_key);
    let found =
        txn.first_below(&links, limit, ScanGuard::Mark("a restore has revoked the token"))?.batch();
    for components in &found {
        txn.delete(&links.clone().with_all(components.iter().map(String::as_str)))?;
        let (namespace, id) = linked(components)?;
        if txn.has_namespace(namespace)?
            && let Some(lease) = load(txn, namespace, &id)?
        {
            let mut lease = Arc::unwrap_or_clone(lease);
            lease.token_key = owners.join("\n");
            lease.last_ms = lease.last_ms.min(end_ms);
            lease.expires_ms = lease.expires_ms.min(end_ms);
            let due_ms = lease.due_ms.map(|due_ms| due_ms.min(end_ms));
            store(txn, namespace, &mut lease, due_ms)?;
        }
    }
    Ok(found.len())
}
