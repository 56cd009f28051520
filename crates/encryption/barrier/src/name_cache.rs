//! A cache of encrypted names and of their prefixes. Every request needs those of its token, its policies and its mount.
//!
//! Encryption of names is deterministic, so an entry never becomes wrong, whatever is written.

use crate::keys::KeyPath;
use crate::name::{LENGTH_BYTES, Name};
use crate::namespace::NamespaceKeys;
use crate::txn::TxnError;
use holdfast_types::{Class, NamespaceId};
use quick_cache::sync::Cache;
use quick_cache::{Equivalent, Weighter};
use std::sync::Arc;

/// Maximum size in bytes of a node's cache of encrypted names.
const BYTES_MAX: usize = 4 << 20;
/// Estimated overhead of an entry.
const OVERHEAD_BYTES: usize = 192;

/// Number of encrypted components that a transaction remembers.
const RECENT_COMPONENTS: usize = 8;

/// The fingerprint of a name's key, its namespace and its class.
type NameRoot = ([u8; 16], NamespaceId, Class);
/// With the first of [`Name::components`].
type Flat = (NameRoot, Box<[u8]>);

/// Hashes as [`Flat`] does.
#[derive(Hash)]
struct BorrowedFlat<'a>(NameRoot, &'a [u8]);

impl Equivalent<Flat> for BorrowedFlat<'_> {
    fn equivalent(&self, other: &Flat) -> bool {
        self.0 == other.0 && self.1 == &*other.1
    }
}

/// The last components that a transaction has encrypted below the cached ones, each between its parent and the result. A write
/// names its record three times: for the policy check, to load it and to store it.
#[derive(Default)]
pub(crate) struct RecentComponents(Vec<(Arc<KeyPath>, Box<str>, Arc<KeyPath>)>);

impl RecentComponents {
    fn child(
        &mut self,
        keys: &NamespaceKeys,
        parent: Arc<KeyPath>,
        component: &str,
    ) -> Result<Arc<KeyPath>, TxnError> {
        // Equal paths can have different keys, but one allocation cannot.
        if let Some((.., child)) = self
            .0
            .iter()
            .find(|(known, text, _)| Arc::ptr_eq(known, &parent) && **text == *component)
        {
            return Ok(Arc::clone(child));
        }
        let child = Arc::new(parent.child(&keys.names, component)?);
        if self.0.len() == RECENT_COMPONENTS {
            self.0.remove(0);
        }
        self.0.reserve_exact(RECENT_COMPONENTS - self.0.len());
        self.0.push((parent, component.into(), Arc::clone(&child)));
        Ok(child)
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Flat, Arc<KeyPath>> for ByBytes {
    fn weight(&self, name: &Flat, path: &Arc<KeyPath>) -> u64 {
        (size_of::<NameRoot>() + name.1.len() + path.key.len() + OVERHEAD_BYTES) as u64
    }
}

/// The cache. It is dropped together with the keys when the node is sealed.
pub(crate) struct NameCache(Cache<Flat, Arc<KeyPath>, ByBytes>);

impl NameCache {
    pub(crate) fn new() -> Self {
        let entries = BYTES_MAX / (2 * OVERHEAD_BYTES);
        Self(Cache::with_weighter(entries, BYTES_MAX as u64, ByBytes))
    }

    /// Encrypts the components after the longest prefix of the name that is known.
    pub(crate) fn encrypt(
        &self,
        keys: &NamespaceKeys,
        name: &Name,
        recent: &mut RecentComponents,
    ) -> Result<Arc<KeyPath>, TxnError> {
        let root = (keys.fingerprint, name.namespace, name.class);
        let first = |count| {
            let lengths = name.component_bytes().take(count).map(|it| LENGTH_BYTES + it.len());
            &name.components[..lengths.sum()]
        };
        let count = name.component_bytes().count();
        let cached = depth(name).min(count);
        let (known, mut path) = (1..=cached)
            .rev()
            .find_map(|known| Some((known, self.0.get(&BorrowedFlat(root, first(known)))?)))
            .unwrap_or_else(|| (0, Arc::new(KeyPath::root(&keys.names, name))));
        for (at, component) in name.component_bytes().enumerate().skip(known) {
            let component = str::from_utf8(component).expect("segments are text");
            if at < cached {
                path = Arc::new(path.child(&keys.names, component)?);
                self.0.insert((root, first(at + 1).into()), Arc::clone(&path));
            } else {
                path = recent.child(keys, path, component)?;
            }
        }
        Ok(path)
    }
}

/// How many components of a name are cached. The others are too many to be found again, and adding one to the cache costs
/// as much as encrypting it.
const fn depth(name: &Name) -> usize {
    match name.class {
        // The mount and the kind of record, but not the names of secrets.
        Class::Engine if !name.recurs => 2,
        class if class.is_ordered() => 0,
        _ => usize::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_memory::SecretKey;
    use proptest::prelude::*;

    proptest! {
        /// Few and short components, so that names share prefixes and differ only in where they are divided.
        #[test]
        fn cached_name_equals_the_one_encrypted_afresh(
            names in prop::collection::vec((0..2_u8, 0..2_u8, 0..5_u64, prop::collection::vec("[ab]{0,2}", 0..6)), 1..60),
        ) {
            let (cache, mut recent) = (NameCache::new(), RecentComponents::default());
            for (key, namespace, order, components) in names {
                let keys = NamespaceKeys::new(&SecretKey::from_bytes(&mut [key; 32]), None);
                let namespace = NamespaceId([namespace; 16]);
                let name = match order {
                    0 => Name::new(namespace, Class::Engine),
                    1 => Name::new(namespace, Class::Namespace),
                    2 => Name::new(namespace, Class::Engine).recurring(),
                    order => Name::ordered(namespace, Class::Expiry, order),
                };
                let name = name.with_all(components.iter().map(String::as_str));
                prop_assert!(name.components().eq(&components));
                let mut afresh = KeyPath::root(&keys.names, &name);
                for component in &components {
                    afresh = afresh.child(&keys.names, component).unwrap();
                }
                let cached = cache.encrypt(&keys, &name, &mut recent).unwrap();
                prop_assert_eq!((&cached.key, cached.iv), (&afresh.key, afresh.iv));
            }
        }
    }
}
