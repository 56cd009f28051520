//! Tenants take turns in the pools of a node. A tenant is a top-level namespace with all below it,
//! because its administrators can create any number of those.

use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::namespaces;
use holdfast_types::NamespaceId;
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher as _};

/// Number of tenants at which a node forgets them, and with them the deleted ones.
const REMEMBERED: usize = 20_000;

/// A top-level namespace, by a hash of its name. It decides only the order of work, never access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant(u64);

impl Tenant {
    /// The root namespace.
    pub const ROOT: Self = Self(0);

    /// The tenant of the namespace with this path.
    #[must_use]
    pub fn at(path: &str) -> Self {
        path.split('/').find(|name| !name.is_empty()).map_or(Self::ROOT, |name| {
            let mut hasher = DefaultHasher::new();
            hasher.write(name.as_bytes());
            Self(hasher.finish())
        })
    }

    pub fn of(txn: &mut Txn, id: NamespaceId) -> Result<Self, TxnError> {
        let found = Txn::unverified(txn, |txn| namespaces::by_id(txn, id))?;
        // The leases of deleted namespaces are still revoked, and share one turn.
        Ok(found.map_or(Self(1), |namespace| Self::at(&namespace.path)))
    }
}

/// The tenants that requests have reached. The listener must not wait for the disk, and an invented
/// name must not get a turn of its own.
#[derive(Default)]
pub struct KnownTenants(RwLock<BTreeSet<Tenant>>);

impl KnownTenants {
    pub fn learn(&self, namespace_path: &str) -> Tenant {
        let tenant = Tenant::at(namespace_path);
        if tenant != Tenant::ROOT && !self.0.read().contains(&tenant) {
            let mut known = self.0.write();
            if known.len() >= REMEMBERED {
                known.clear();
            }
            known.insert(tenant);
        }
        tenant
    }

    pub fn of(&self, namespace: &str, path: &str) -> Tenant {
        let known = self.0.read();
        let tenant = match namespace.trim_matches('/') {
            _ if known.is_empty() => return Tenant::ROOT,
            "" | "root" => Tenant::at(path),
            given => Tenant::at(given),
        };
        known.get(&tenant).copied().unwrap_or(Tenant::ROOT)
    }
}

/// Whether a pool can have `used` places taken, `own` of them by one user, counting the new one.
///
/// Anyone can fill its `size`. A quarter more is reserved for those who hold no more than remains of
/// the reserve, so each leaves some to the next. `is_preferred` doubles the reserve.
pub const fn fits(size: usize, used: usize, own: usize, is_preferred: bool) -> bool {
    let reserve = size.div_ceil(4) * if is_preferred { 2 } else { 1 };
    used <= size || (own < used && used + own <= size + reserve + 1)
}
