//! The registry of namespaces, stored in the root namespace.
//!
//! ```text
//! path/<components>      Namespace   the namespace at this path
//! id/<namespace id>    its path
//! locker/<id>          who has locked it
//! removed/<id>         empty: a removed namespace whose data is being deleted
//! ```

use crate::mounts::{self, MountEntry};
use crate::refusal::Refusal;
use crate::settings::NamespaceLimits;
use holdfast_barrier::{Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_types::{CanonPath, Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum nesting depth of namespaces.
const DEPTH_MAX: usize = 16;
/// Maximum size of one component of a namespace path in bytes.
const COMPONENT_BYTES_MAX: usize = 128;
/// Maximum number of namespaces per cluster.
const NAMESPACES_MAX: usize = 10_000;
/// Names that a namespace cannot have, because they are mounts of every namespace or mean the root.
const RESERVED: [&str; 7] = ["sys", "auth", "audit", "cubbyhole", "identity", "root", "v1"];

/// A namespace: an own set of mounts, policies, identities and tokens.
#[derive(Clone, Serialize, Deserialize)]
pub struct Namespace {
    /// The id. It does not change.
    pub id: NamespaceId,
    /// The path with a trailing slash; empty for the root namespace.
    pub path: String,
    /// Metadata from the operator.
    pub custom_metadata: Vec<(String, String)>,
    /// Keyed hash of the key that unlocks the API of this namespace and those below it; empty if it is not locked.
    pub lock: String,
}

impl Stored for Namespace {
    const VERSION: u8 = 1;
}

#[derive(Serialize, Deserialize)]
struct Place(String);

impl Stored for Place {
    const VERSION: u8 = 1;
}

/// Who has locked a namespace.
#[derive(Serialize, Deserialize)]
struct Locker {
    /// [`Namespace::lock`]. Earlier releases lock and unlock without changing this record.
    lock: String,
    /// The path of the namespace of the locker's token.
    home: String,
}

impl Stored for Locker {
    const VERSION: u8 = 1;
}

impl Namespace {
    /// The root namespace.
    #[must_use]
    pub const fn root() -> Self {
        Self {
            id: NamespaceId::ROOT,
            path: String::new(),
            custom_metadata: Vec::new(),
            lock: String::new(),
        }
    }

    /// The path relative to a namespace above it; `None` if the other one is not above it.
    #[must_use]
    pub fn below(&self, above: &str) -> Option<&str> {
        self.path.strip_prefix(above)
    }
}

fn registry(part: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::Namespace).with(part)
}

/// The list of removed namespaces that still have data, by id.
#[must_use]
pub fn removed() -> Name {
    registry("removed")
}

fn path_name(path: &str) -> Name {
    registry("path").with_all(path.split('/').filter(|component| !component.is_empty()))
}

/// The namespace at a path; slashes around the path are ignored.
pub fn at(txn: &mut Txn, path: &str) -> Result<Option<Arc<Namespace>>, TxnError> {
    if path.trim_matches('/').is_empty() {
        return Ok(Some(Arc::new(Namespace::root())));
    }
    txn.load(&path_name(path))
}

/// The namespace with this id.
pub fn by_id(txn: &mut Txn, id: NamespaceId) -> Result<Option<Arc<Namespace>>, TxnError> {
    if id == NamespaceId::ROOT {
        return at(txn, "");
    }
    match txn.load::<Place>(&registry("id").with(id.to_string()))? {
        Some(place) => at(txn, &place.0),
        None => Ok(None),
    }
}

/// A mount with its namespace, and the rest of the path.
pub type Located = (Arc<Namespace>, Arc<MountEntry>, CanonPath);

/// Finds the mount of a path, which may begin with namespaces below the given one. Mounts and namespaces cannot have the
/// same path. If there is no mount, returns the last namespace of the path.
pub fn find_mount(
    txn: &mut Txn,
    mut namespace: Arc<Namespace>,
    path: &CanonPath,
) -> Result<Result<Located, Arc<Namespace>>, TxnError> {
    let mut path = path.clone();
    loop {
        if let Some((mount, rest)) = mounts::find(txn, namespace.id, &path)? {
            return Ok(Ok((namespace, mount, rest)));
        }
        let Some(first) = path.components().next().map(str::to_owned) else {
            return Ok(Err(namespace));
        };
        let below = format!("{}{first}", namespace.path);
        let Some(below) = at(txn, &below)? else {
            return Ok(Err(namespace));
        };
        namespace = below;
        path = path.strip_prefix(&first).ok_or(TxnError::Corrupt("namespace"))?;
    }
}

/// Refuses requests that concern a locked namespace or one below it.
///
/// # Errors
/// [`Refusal::Unavailable`] when it is locked; otherwise as [`at`].
pub fn check_lock(txn: &mut Txn, namespace: &Namespace) -> Result<(), Refusal> {
    if is_locked(txn, namespace)? {
        let text = "API access to this namespace has been locked by an administrator";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    Ok(())
}

/// Whether a namespace or one above it is locked.
pub fn is_locked(txn: &mut Txn, namespace: &Namespace) -> Result<bool, TxnError> {
    for (end, _) in namespace.path.match_indices('/') {
        let above = namespace.path.get(..end).unwrap_or_default();
        if at(txn, above)?.is_some_and(|found| !found.lock.is_empty()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn locker_name(namespace: &Namespace) -> Name {
    registry("locker").with(namespace.id.to_string())
}

/// Locks a namespace for a caller whose token belongs to the namespace with the path `home`.
pub fn lock(
    txn: &mut Txn,
    namespace: &Namespace,
    lock: String,
    home: &str,
) -> Result<(), TxnError> {
    let locker = Locker { lock: lock.clone(), home: home.to_owned() };
    txn.store(&locker_name(namespace), &locker)?;
    let locked = Namespace { lock, ..namespace.clone() };
    replace(txn, &locked)
}

/// The path of the namespace from which this one was locked; `None` if it has no lock. A lock of an earlier release counts as
/// that of the root namespace.
pub fn locked_from(txn: &mut Txn, namespace: &Namespace) -> Result<Option<String>, TxnError> {
    if namespace.lock.is_empty() {
        return Ok(None);
    }
    let locker = txn.load::<Locker>(&locker_name(namespace))?;
    let locker = locker.filter(|locker| locker.lock == namespace.lock);
    Ok(Some(locker.map_or_else(String::new, |locker| locker.home.clone())))
}

/// A namespace and all above it, from the inside out; empty if it was removed.
pub fn with_above(txn: &mut Txn, id: NamespaceId) -> Result<Vec<Arc<Namespace>>, TxnError> {
    let Some(own) = by_id(txn, id)? else {
        return Ok(Vec::new());
    };
    let mut found = vec![Arc::clone(&own)];
    let mut path = own.path.trim_end_matches('/');
    while !path.is_empty() {
        path = path.rsplit_once('/').map_or("", |(above, _)| above);
        found.extend(at(txn, path)?);
    }
    Ok(found)
}

/// The ids of all namespaces below this one. The commit does not verify that there are no others.
pub fn all_below(txn: &mut Txn, id: NamespaceId) -> Result<Vec<NamespaceId>, TxnError> {
    let Some(own) = by_id(txn, id)? else {
        return Ok(Vec::new());
    };
    let names = path_name(&own.path);
    let found = txn.read_all_below::<Namespace>(&names, ScanGuard::PointInTime)?;
    let ids = found.into_iter().map(|(_, namespace)| namespace.id);
    Ok(ids.filter(|found| *found != id).collect())
}

/// All namespaces, beginning with the root namespace. The commit does not verify these reads.
pub fn with_root(txn: &mut Txn) -> Result<Vec<Namespace>, TxnError> {
    let found = txn.read_all_below::<Namespace>(&path_name(""), ScanGuard::PointInTime)?;
    let below = found.into_iter().map(|(_, namespace)| namespace);
    Ok(std::iter::once(Namespace::root()).chain(below).collect())
}

/// The namespaces directly below a path, by name.
pub fn children(txn: &mut Txn, path: &str, guard: ScanGuard<'_>) -> Result<Vec<String>, TxnError> {
    let found = txn.list(&path_name(path), guard)?;
    Ok(found.into_iter().map(|child| child.component).collect())
}

/// Creates a namespace and its keys. The caller creates its mounts.
///
/// # Errors
/// [`Refusal::Invalid`] when the path is invalid or in use, or there are too many namespaces.
pub fn create(
    txn: &mut Txn,
    path: &str,
    custom_metadata: Vec<(String, String)>,
    limits: NamespaceLimits,
) -> Result<Namespace, Refusal> {
    let components: Vec<&str> = path.split('/').collect();
    let is_valid = |component: &&str| {
        !component.is_empty()
            && component.len() <= COMPONENT_BYTES_MAX
            && !RESERVED.contains(component)
            && !component.starts_with(' ')
            && !component.ends_with(' ')
    };
    if components.len() > DEPTH_MAX || !components.iter().all(is_valid) {
        let text = format!(
            "must have at most {DEPTH_MAX} segments, none of which is reserved, such as sys or auth"
        );
        return Err(Refusal::field("path", &text));
    }
    if txn.has_at_least(&registry("id"), NAMESPACES_MAX, ScanGuard::SoftLimit)? {
        let text = format!("a cluster can have at most {NAMESPACES_MAX} namespaces");
        return Err(Refusal::Invalid(text));
    }
    let most = limits.max_per_tree;
    if let Some((top, _)) = path.split_once('/')
        && txn.has_at_least(&path_name(top), most, ScanGuard::SoftLimit)?
    {
        return Err(Refusal::Invalid(format!(
            "{top}/ can have at most {most} namespaces, including itself; an operator can raise namespaces.max_per_tree in the node configuration"
        )));
    }
    let mut id = [0; 16];
    txn.fill_random(&mut id);
    let namespace = Namespace {
        id: NamespaceId(id),
        path: format!("{path}/"),
        custom_metadata,
        lock: String::new(),
    };
    txn.create_namespace(namespace.id)?;
    let id_name = registry("id").with(namespace.id.to_string());
    txn.store(&id_name, &Place(path.to_owned()))?;
    replace(txn, &namespace)?;
    Ok(namespace)
}

/// Replaces the settings of a namespace.
pub fn replace(txn: &mut Txn, namespace: &Namespace) -> Result<(), TxnError> {
    txn.store(&path_name(&namespace.path), namespace)
}

/// Removes a namespace from its path. Its data is deleted afterwards: see [`removed`].
pub fn remove(txn: &mut Txn, namespace: &Namespace) -> Result<(), TxnError> {
    txn.delete(&path_name(&namespace.path))?;
    txn.delete(&registry("id").with(namespace.id.to_string()))?;
    txn.delete(&locker_name(namespace))?;
    let entry = removed().with(namespace.id.to_string());
    txn.put(&entry, Zeroizing::new(Vec::new()))
}

/// Ends the removal of a namespace, after its data was deleted.
pub fn forget(txn: &mut Txn, id: NamespaceId) -> Result<(), TxnError> {
    txn.delete(&removed().with(id.to_string()))
}
