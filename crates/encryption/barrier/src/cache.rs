//! A cache of decoded values by stored key. Each value is valid only for the version of the row that it was decoded
//! from.

use holdfast_machine::Key;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Expected number of values. Most are small, such as tokens, policies and mounts.
const VALUES_ESTIMATE: usize = 8_192;
/// Maximum size in bytes of a node's cache of decrypted records. Beyond it, records are evicted.
const BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Estimated overhead of an entry.
const OVERHEAD_BYTES: u64 = 512;

/// A decoded value and the index at which its row was written.
#[derive(Clone)]
pub(crate) struct Cached {
    written_at: u64,
    plain_len: usize,
    value: Arc<dyn Any + Send + Sync>,
}

impl Cached {
    /// Makes an entry. `plain_len` is the length of the plaintext.
    pub(crate) fn new<T: Any + Send + Sync>(
        written_at: u64,
        plain_len: usize,
        value: Arc<T>,
    ) -> Self {
        Self { written_at, plain_len, value }
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Key, Cached> for ByBytes {
    fn weight(&self, key: &Key, cached: &Cached) -> u64 {
        let bytes = key.len().saturating_add(cached.plain_len);
        OVERHEAD_BYTES.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX))
    }
}

/// The cache. It is dropped together with the keys when the node is sealed.
pub(crate) struct ValueCache {
    values: Cache<Key, Cached, ByBytes>,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl ValueCache {
    pub(crate) fn new() -> Self {
        Self {
            values: Cache::with_weighter(VALUES_ESTIMATE, BYTES_MAX, ByBytes),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// How often a value was found, and how often it was not.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        (count(&self.hits), count(&self.misses))
    }

    /// The value of the row that was written at index `written_at`.
    pub(crate) fn get<T: Any + Send + Sync>(&self, key: &Key, written_at: u64) -> Option<Arc<T>> {
        let found = self.find(key, written_at);
        let count = if found.is_some() { &self.hits } else { &self.misses };
        count.fetch_add(1, Ordering::Relaxed);
        found
    }

    fn find<T: Any + Send + Sync>(&self, key: &Key, written_at: u64) -> Option<Arc<T>> {
        let hit = self.values.get(key)?;
        if hit.written_at == written_at { hit.value.downcast().ok() } else { None }
    }

    /// Adds a value. A transaction on an old view may replace a newer value; `get` compares the index.
    pub(crate) fn put(&self, key: Key, value: Cached) {
        self.values.insert(key, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_size_is_limited() {
        let cache = ValueCache::new();
        for at in 1..=1_000u64 {
            let value = Cached::new(at, 1024 * 1024, Arc::new(at));
            cache.put(at.to_be_bytes().to_vec(), value);
        }
        let kept = (1..=1_000u64)
            .filter(|at| cache.get::<u64>(&at.to_be_bytes().to_vec(), *at).is_some())
            .count();
        assert!(kept <= 64, "{kept} megabytes are kept");
    }

    #[test]
    fn values_are_returned_only_for_matching_index_and_type() {
        let cache = ValueCache::new();
        cache.put(vec![1], Cached::new(7, 1, Arc::new("seven")));
        assert!(cache.get::<&str>(&vec![1], 7).is_some());
        assert!(cache.get::<&str>(&vec![1], 8).is_none());
        assert!(cache.get::<&str>(&vec![1], 6).is_none());
        assert!(cache.get::<u64>(&vec![1], 7).is_none());
    }
}
