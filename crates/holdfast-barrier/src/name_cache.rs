//! A cache of encrypted names and of their prefixes. Every request needs those of its token, its policies and its mount.
//!
//! Encryption of names is deterministic, so an entry never becomes wrong, whatever is written.

use crate::keys::KeyPath;
use crate::name::Name;
use crate::namespace::NamespaceKeys;
use crate::txn::TxnError;
use holdfast_types::Class;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// Maximum size in bytes of a node's cache of encrypted names.
const BYTES_MAX: usize = 4 << 20;
/// Estimated overhead of an entry.
const OVERHEAD_BYTES: usize = 192;

/// A name as bytes: the fingerprint of its key, namespace, class, and each segment after its length.
type Flat = Box<[u8]>;

#[derive(Clone)]
struct ByBytes;

impl Weighter<Flat, Arc<KeyPath>> for ByBytes {
    fn weight(&self, name: &Flat, path: &Arc<KeyPath>) -> u64 {
        (name.len() + path.key.len() + OVERHEAD_BYTES) as u64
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
    ) -> Result<Arc<KeyPath>, TxnError> {
        let (cached, rest) = name
            .segments
            .split_at(depth(name.class).min(name.segments.len()));
        let flat = flatten(keys, name, cached);
        let (mut known, mut end) = (cached.len(), flat.len());
        let mut path = loop {
            let Some(last) = known.checked_sub(1) else {
                break Arc::new(KeyPath::root(&keys.names, name));
            };
            if let Some(path) = self.0.get(&flat[..end]) {
                break path;
            }
            (known, end) = (last, end - flat_len(&cached[last]));
        };
        for segment in &cached[known..] {
            path = Arc::new(path.child(&keys.names, segment)?);
            end += flat_len(segment);
            self.0.insert(flat[..end].into(), Arc::clone(&path));
        }
        for segment in rest {
            path = Arc::new(path.child(&keys.names, segment)?);
        }
        Ok(path)
    }
}

/// How many segments of a name are cached. The others are too many to be found again, and adding one to the cache costs
/// as much as encrypting it.
const fn depth(class: Class) -> usize {
    match class {
        // The mount and the kind of record, but not the names of secrets.
        Class::Engine => 2,
        _ if class.is_ordered() => 0,
        _ => usize::MAX,
    }
}

const fn flat_len(segment: &str) -> usize {
    size_of::<usize>() + segment.len()
}

fn flatten(keys: &NamespaceKeys, name: &Name, segments: &[String]) -> Vec<u8> {
    let bytes: usize = segments.iter().map(|segment| flat_len(segment)).sum();
    let mut flat = Vec::with_capacity(keys.fingerprint.len() + 16 + 2 + bytes);
    flat.extend_from_slice(&keys.fingerprint);
    flat.extend_from_slice(&name.namespace.0);
    flat.extend_from_slice(&(name.class as u16).to_ne_bytes());
    for segment in segments {
        flat.extend_from_slice(&segment.len().to_ne_bytes());
        flat.extend_from_slice(segment.as_bytes());
    }
    flat
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_memory::SecretKey;
    use holdfast_types::NamespaceId;
    use proptest::prelude::*;

    proptest! {
        /// Few and short segments, so that names share prefixes and differ only in where they are divided.
        #[test]
        fn cached_name_equals_the_one_encrypted_afresh(
            names in prop::collection::vec((0..2_u8, 0..2_u8, 0..4_u64, prop::collection::vec("[ab]{0,2}", 0..4)), 1..60),
        ) {
            let cache = NameCache::new();
            for (key, namespace, order, segments) in names {
                let keys = NamespaceKeys::new(&SecretKey::from_bytes(&mut [key; 32]), None);
                let namespace = NamespaceId([namespace; 16]);
                let name = match order {
                    0 => Name::new(namespace, Class::Engine),
                    1 => Name::new(namespace, Class::Namespace),
                    order => Name::ordered(namespace, Class::Expiry, order),
                };
                let name = name.with_all(segments.iter().map(String::as_str));
                let mut afresh = KeyPath::root(&keys.names, &name);
                for segment in &segments {
                    afresh = afresh.child(&keys.names, segment).unwrap();
                }
                let cached = cache.encrypt(&keys, &name).unwrap();
                prop_assert_eq!((&cached.key, cached.iv), (&afresh.key, afresh.iv));
            }
        }
    }
}
