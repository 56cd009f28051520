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

/// Number of encrypted segments that a transaction remembers.
const RECENT_SEGMENTS: usize = 8;

/// The fingerprint of a name's key, its namespace and its class.
type NameRoot = ([u8; 16], NamespaceId, Class);
/// With the first of [`Name::segments`].
type Flat = (NameRoot, Box<[u8]>);

/// Hashes as [`Flat`] does.
#[derive(Hash)]
struct BorrowedFlat<'a>(NameRoot, &'a [u8]);

impl Equivalent<Flat> for BorrowedFlat<'_> {
    fn equivalent(&self, other: &Flat) -> bool {
        self.0 == other.0 && self.1 == &*other.1
    }
}

/// The last segments that a transaction has encrypted below the cached ones, each between its parent and the result. A write
/// names its record three times: for the policy check, to load it and to store it.
#[derive(Default)]
pub(crate) struct RecentSegments(Vec<(Arc<KeyPath>, Box<str>, Arc<KeyPath>)>);

impl RecentSegments {
    fn child(
        &mut self,
        keys: &NamespaceKeys,
        parent: Arc<KeyPath>,
        segment: &str,
    ) -> Result<Arc<KeyPath>, TxnError> {
        // Equal paths can have different keys, but one allocation cannot.
        if let Some((.., child)) =
            self.0.iter().find(|(known, text, _)| Arc::ptr_eq(known, &parent) && **text == *segment)
        {
            return Ok(Arc::clone(child));
        }
        let child = Arc::new(parent.child(&keys.names, segment)?);
        if self.0.len() == RECENT_SEGMENTS {
            self.0.remove(0);
        }
        self.0.reserve_exact(RECENT_SEGMENTS - self.0.len());
        self.0.push((parent, segment.into(), Arc::clone(&child)));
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

    /// Encrypts the segments after the longest prefix of the name that is known.
    pub(crate) fn encrypt(
        &self,
        keys: &NamespaceKeys,
        name: &Name,
        recent: &mut RecentSegments,
    ) -> Result<Arc<KeyPath>, TxnError> {
        let root = (keys.fingerprint, name.namespace, name.class);
        let first = |count| {
            let lengths = name.segment_bytes().take(count).map(|it| LENGTH_BYTES + it.len());
            &name.segments[..lengths.sum()]
        };
        let count = name.segment_bytes().count();
        let cached = depth(name).min(count);
        let (known, mut path) = (1..=cached)
            .rev()
            .find_map(|known| Some((known, self.0.get(&BorrowedFlat(root, first(known)))?)))
            .unwrap_or_else(|| (0, Arc::new(KeyPath::root(&keys.names, name))));
        for (at, segment) in name.segment_bytes().enumerate().skip(known) {
            let segment = str::from_utf8(segment).expect("segments are text");
            if at < cached {
                path = Arc::new(path.child(&keys.names, segment)?);
                self.0.insert((root, first(at + 1).into()), Arc::clone(&path));
            } else {
                path = recent.child(keys, path, segment)?;
            }
        }
        Ok(path)
    }
}

/// How many segments of a name are cached. The others are too many to be found again, and adding one to the cache costs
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
        /// Few and short segments, so that names share prefixes and differ only in where they are divided.
        #[test]
        fn cached_name_equals_the_one_encrypted_afresh(
            names in prop::collection::vec((0..2_u8, 0..2_u8, 0..5_u64, prop::collection::vec("[ab]{0,2}", 0..6)), 1..60),
        ) {
            let (cache, mut recent) = (NameCache::new(), RecentSegments::default());
            for (key, namespace, order, segments) in names {
                let keys = NamespaceKeys::new(&SecretKey::from_bytes(&mut [key; 32]), None);
                let namespace = NamespaceId([namespace; 16]);
                let name = match order {
                    0 => Name::new(namespace, Class::Engine),
                    1 => Name::new(namespace, Class::Namespace),
                    2 => Name::new(namespace, Class::Engine).recurring(),
                    order => Name::ordered(namespace, Class::Expiry, order),
                };
                let name = name.with_all(segments.iter().map(String::as_str));
                prop_assert!(name.segments().eq(&segments));
                let mut afresh = KeyPath::root(&keys.names, &name);
                for segment in &segments {
                    afresh = afresh.child(&keys.names, segment).unwrap();
                }
                let cached = cache.encrypt(&keys, &name, &mut recent).unwrap();
                prop_assert_eq!((&cached.key, cached.iv), (&afresh.key, afresh.iv));
            }
        }
    }
}
