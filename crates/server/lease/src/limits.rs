//! Limits on the number of leases of a mount, of a path in it, of a namespace, or of a namespace with all those below it. For an
//! auth method, limits on the number of tokens that it has issued.
//!
//! ```text
//! Auth    mount id, "lease limit"                  → LeaseLimits   deleted with the mount, like all below it
//! Auth    mount id, "lease limit", "path", path    → LeaseLimits   for the leases of a path
//! Auth    mount id, "lease limit", "role", role    → LeaseLimits   for the tokens of a role
//! Auth    mount id, "lease limit", "paths"         → LimitedPaths  all paths with a limit
//! Config  "lease limit"                            → LeaseLimits   for all leases of the namespace
//! Config  "lease limit below"                      → LeaseLimits   also for those of the namespaces below it
//! ```
//! Such a record contains a limit of each namespace that has set one, and the settled count of a [`ShardedCounter`]. Each transaction
//! that creates or deletes a lease changes that count, so the limit is never exceeded. Without a limit there is no record.
//! Limits of namespaces do not count tokens.

use holdfast_barrier::{Name, ScanGuard, ShardedCounter, Stored, Txn, TxnError};
use holdfast_contract::{Issuer, Namespace, namespaces};
use holdfast_types::{Class, MountId, NamespaceId};
use serde::{Deserialize, Serialize};

/// Number of leases whose paths are decrypted at once.
const PAGE: usize = 1_000;

/// The leases that a limit counts, within a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// Those of a mount. For an auth method, the tokens of all logins.
    Mount(MountId),
    /// Those of the namespace.
    Namespace,
    /// Those of the namespace and all below it.
    Tree,
    /// Those of a path in a mount, in lower case. `*` at the end stands for any characters.
    Path(MountId, String),
    /// The tokens of logins with a role, in lower case.
    Role(MountId, String),
}

impl Scope {
    /// The mount, unless it is a whole namespace.
    #[must_use]
    pub const fn mount(&self) -> Option<MountId> {
        match self {
            Self::Mount(mount) | Self::Path(mount, _) | Self::Role(mount, _) => Some(*mount),
            Self::Namespace | Self::Tree => None,
        }
    }
}

/// What limits count.
#[derive(Clone, Copy, Debug)]
pub enum Counted<'a> {
    /// A lease of a mount, with its path in it.
    Lease(MountId, &'a str),
    /// The token of a login.
    Login(&'a Issuer),
}

/// The role of a login in the form of [`Scope::Role`]; the user's name if the auth method has no roles.
#[must_use]
pub fn role_of(issuer: &Issuer) -> String {
    let name = match issuer.role.as_str() {
        "" => &issuer.alias,
        role => role,
    };
    name.to_lowercase()
}

/// A limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseLimit {
    /// Maximum number of leases.
    pub max: u64,
    /// Current number of leases.
    pub used: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct LeaseLimits {
    /// By the namespace in which the limit was set: a tenant cannot change the operator's.
    limits: Vec<(NamespaceId, u64)>,
    /// See [`ShardedCounter::settled`].
    used: u64,
}

impl LeaseLimits {
    fn counter(&self, txn: &Txn, name: &Name) -> ShardedCounter {
        let mut seed = [0; 2];
        txn.fill_random(&mut seed);
        ShardedCounter::new(name, self.used, seed)
    }

    fn store_settled(&self, txn: &mut Txn, name: &Name, used: u64) -> Result<(), TxnError> {
        if used == self.used {
            return Ok(());
        }
        let limits = self.limits.clone();
        txn.store(name, &Self { limits, used })
    }

    fn store_limits(mut self, txn: &mut Txn, name: &Name) -> Result<(), TxnError> {
        let mut counter = self.counter(txn, name);
        counter.fold(txn)?;
        self.used = counter.settled;
        txn.store(name, &self)
    }
}

impl Stored for LeaseLimits {
    const VERSION: u8 = 2;

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => {
                let (max, used) = postcard::from_bytes(bytes).ok()?;
                let limits = vec![(NamespaceId::ROOT, max)];
                Some(Self { limits, used })
            }
            Self::VERSION => postcard::from_bytes(bytes).ok(),
            _ => None,
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct LimitedPaths(Vec<String>);

impl Stored for LimitedPaths {
    const VERSION: u8 = 1;
}

fn of_mount(namespace: NamespaceId, mount: MountId) -> Name {
    Name::new(namespace, Class::Auth).with(mount.to_string()).with("lease limit")
}

fn name(namespace: NamespaceId, scope: &Scope) -> Name {
    let config = Name::new(namespace, Class::Config);
    match scope {
        Scope::Mount(mount) => of_mount(namespace, *mount),
        Scope::Path(mount, path) => of_mount(namespace, *mount).with("path").with(path),
        Scope::Role(mount, role) => of_mount(namespace, *mount).with("role").with(role),
        Scope::Namespace => config.with("lease limit"),
        Scope::Tree => config.with("lease limit below"),
    }
}

/// Whether a path with a limit contains that of a lease.
fn covers(limited: &str, path: &str) -> bool {
    match limited.strip_suffix('*') {
        Some(start) => path.starts_with(start),
        None => {
            let rest = path.strip_prefix(limited);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        }
    }
}

/// The limit that `owner` has set.
pub fn get(
    txn: &mut Txn,
    owner: NamespaceId,
    namespace: NamespaceId,
    scope: &Scope,
) -> Result<Option<LeaseLimit>, TxnError> {
    let name = name(namespace, scope);
    let Some(found) = txn.load::<LeaseLimits>(&name)? else {
        return Ok(None);
    };
    let own = found.limits.iter().find(|(known, _)| *known == owner);
    let used = found.counter(txn, &name).total(txn)?;
    Ok(own.map(|(_, max)| LeaseLimit { max: *max, used }))
}

/// Sets the limit of `owner`. Existing leases are kept, even if there are more. `count` finds their number.
pub fn set(
    txn: &mut Txn,
    owner: NamespaceId,
    (namespace, scope): (NamespaceId, &Scope),
    max: u64,
    count: impl FnOnce(&mut Txn) -> Result<u64, TxnError>,
) -> Result<(), TxnError> {
    let name = name(namespace, scope);
    let mut limits = match txn.load::<LeaseLimits>(&name)? {
        Some(known) => (*known).clone(),
        None => LeaseLimits { limits: Vec::new(), used: count(txn)? },
    };
    limits.limits.retain(|(known, _)| *known != owner);
    limits.limits.push((owner, max));
    list_path(txn, namespace, scope, true)?;
    limits.store_limits(txn, &name)
}

/// Removes the limit of `owner`.
pub fn remove(
    txn: &mut Txn,
    owner: NamespaceId,
    namespace: NamespaceId,
    scope: &Scope,
) -> Result<(), TxnError> {
    let name = name(namespace, scope);
    let Some(known) = txn.load::<LeaseLimits>(&name)? else {
        return Ok(());
    };
    let mut limits = (*known).clone();
    limits.limits.retain(|(known, _)| *known != owner);
    if limits.limits.is_empty() {
        list_path(txn, namespace, scope, false)?;
        limits.counter(txn, &name).delete(txn)?;
        return txn.delete(&name);
    }
    limits.store_limits(txn, &name)
}

/// Adds a path to the list of those with a limit, or removes it.
fn list_path(
    txn: &mut Txn,
    namespace: NamespaceId,
    scope: &Scope,
    limited: bool,
) -> Result<(), TxnError> {
    let Scope::Path(mount, path) = scope else {
        return Ok(());
    };
    let name = of_mount(namespace, *mount).with("paths");
    let known = txn.load::<LimitedPaths>(&name)?;
    let mut paths = known.map_or_else(LimitedPaths::default, |known| (*known).clone());
    paths.0.retain(|known| known != path);
    if limited {
        paths.0.push(path.clone());
    }
    if paths.0.is_empty() {
        return txn.delete(&name);
    }
    txn.store(&name, &paths)
}

/// The number of existing leases. Does not count the tokens of auth methods.
pub fn count(txn: &mut Txn, namespace: NamespaceId, scope: &Scope) -> Result<u64, TxnError> {
    let leases = Name::new(namespace, Class::Lease);
    let of = |mount: &MountId| leases.clone().with(mount.to_string());
    let mut found = match scope {
        Scope::Mount(mount) => txn.count_below(&of(mount), ScanGuard::SoftLimit)?,
        Scope::Path(mount, path) => {
            let (mut count, mut cursor) = (0, Vec::new());
            while let page @ [_, ..] =
                &txn.next_below(&of(mount), &mut cursor, PAGE, ScanGuard::SoftLimit)?[..]
            {
                let paths = page.iter().map(|components| components.join("/").to_lowercase());
                count += paths.filter(|found| covers(path, found)).count();
            }
            count
        }
        Scope::Namespace | Scope::Tree => txn.count_below(&leases, ScanGuard::SoftLimit)?,
        Scope::Role(..) => 0,
    };
    if *scope == Scope::Tree {
        for below in namespaces::all_below(txn, namespace)? {
            let leases = Name::new(below, Class::Lease);
            found += txn.count_below(&leases, ScanGuard::SoftLimit)?;
        }
    }
    Ok(u64::try_from(found).unwrap_or(u64::MAX))
}

/// The names of all limits that count a lease or token. Those of a removed namespace count only there: see [`leave`].
fn covering(
    txn: &mut Txn,
    namespace: NamespaceId,
    counted: Counted<'_>,
) -> Result<Vec<Name>, TxnError> {
    let (mount, path) = match counted {
        Counted::Login(issuer) => {
            let role = Scope::Role(issuer.mount, role_of(issuer));
            let scopes = [Scope::Mount(issuer.mount), role];
            return Ok(scopes.iter().map(|scope| name(namespace, scope)).collect());
        }
        Counted::Lease(mount, path) => (mount, path.to_lowercase()),
    };
    let mut scopes = vec![Scope::Mount(mount), Scope::Namespace];
    let limited = of_mount(namespace, mount).with("paths");
    if let Some(limited) = txn.load::<LimitedPaths>(&limited)? {
        let paths = limited.0.iter().filter(|limited| covers(limited, &path));
        scopes.extend(paths.map(|limited| Scope::Path(mount, limited.clone())));
    }
    let own = scopes.iter().map(|scope| name(namespace, scope));
    let above = namespaces::with_above(txn, namespace)?;
    let trees = above.iter().map(|above| name(above.id, &Scope::Tree));
    Ok(own.chain(trees).collect())
}

/// Counts a new lease or token. Returns false if a limit is reached; it must then not be created.
pub fn take(txn: &mut Txn, namespace: NamespaceId, counted: Counted<'_>) -> Result<bool, TxnError> {
    increase(txn, namespace, counted, true)
}

/// Counts an imported lease or token, also beyond a limit: it already exists.
pub fn add(txn: &mut Txn, namespace: NamespaceId, counted: Counted<'_>) -> Result<(), TxnError> {
    increase(txn, namespace, counted, false).map(drop)
}

fn increase(
    txn: &mut Txn,
    namespace: NamespaceId,
    counted: Counted<'_>,
    is_limited: bool,
) -> Result<bool, TxnError> {
    for name in covering(txn, namespace, counted)? {
        if let Some(known) = txn.load::<LeaseLimits>(&name)? {
            let max = known.limits.iter().fold(u64::MAX, |lowest, (_, max)| lowest.min(*max));
            let mut counter = known.counter(txn, &name);
            if !is_limited {
                counter.force(txn, max)?;
            } else if !counter.take(txn, max)? {
                return Ok(false);
            }
            known.store_settled(txn, &name, counter.settled)?;
        }
    }
    Ok(true)
}

/// Counts a deleted lease or token.
pub fn give_back(
    txn: &mut Txn,
    namespace: NamespaceId,
    counted: Counted<'_>,
) -> Result<(), TxnError> {
    for name in covering(txn, namespace, counted)? {
        subtract(txn, &name, 1)?;
    }
    Ok(())
}

/// Subtracts the leases of a namespace that is being removed from the limits above it.
pub fn leave(txn: &mut Txn, namespace: &Namespace) -> Result<(), TxnError> {
    let above = namespaces::with_above(txn, namespace.id)?;
    for above in above.iter().filter(|above| above.id != namespace.id) {
        let limit = name(above.id, &Scope::Tree);
        if txn.contains(&limit)? {
            let used = count(txn, namespace.id, &Scope::Namespace)?;
            subtract(txn, &limit, used)?;
        }
    }
    Ok(())
}

fn subtract(txn: &mut Txn, name: &Name, leases: u64) -> Result<(), TxnError> {
    let Some(known) = txn.load::<LeaseLimits>(name)? else {
        return Ok(());
    };
    let mut counter = known.counter(txn, name);
    counter.subtract(txn, leases)?;
    known.store_settled(txn, name, counter.settled)
}
