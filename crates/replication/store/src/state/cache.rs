//! The newest versions of rows that are used often: those of tokens, policies and mounts are needed by every request, and
//! checked by every node that applies a write.
//!
//! Invariant: an entry is the newest version in its generation. The thread that applies entries replaces the rows that it has
//! written before it publishes them. Others add a row only while nothing newer than their view was written. So an entry
//! is also right for each view that is not older than the row.
//!
//! Only reads add rows. Most rows that are written, such as the versions of a secret that nobody reads, would only displace
//! others.

use holdfast_machine::{Batch, Key, REVISION, Space, SystemKey};
use parking_lot::RwLock;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum size of a node's row cache in bytes, including estimated overhead. The latest versions
/// of about 40,000 secrets fit; an idle node uses little of it.
const BYTES_MAX: usize = 48 << 20;
const OVERHEAD_BYTES: usize = 128;
/// Each part has its own lock.
const PARTS: usize = 16;
/// Maximum size of a cached row in bytes. Larger rows are read from RocksDB.
const ROW_BYTES_MAX: usize = 16 << 10;

#[derive(Clone)]
struct Entry {
    /// Index of a log entry from which on the row is like this.
    since: u64,
    /// `None` if there is no such row.
    row: Option<Box<[u8]>>,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Key, Entry> for ByBytes {
    fn weight(&self, key: &Key, entry: &Entry) -> u64 {
        // Entries without weight are never evicted.
        if is_resident(key) {
            return 0;
        }
        let row = entry.row.as_ref().map_or(0, |row| row.len());
        (key.len() + row + OVERHEAD_BYTES) as u64
    }
}

pub(crate) struct RowCache {
    parts: Vec<RwLock<Cache<Key, Entry, ByBytes>>>,
    /// Index of the last entry whose rows were written.
    written: AtomicU64,
}

/// What the cache knows of a key.
pub(crate) enum Lookup<T> {
    /// The row, or `None` if the key has none.
    Hit(Option<T>),
    /// The table must be asked.
    Miss,
}

impl RowCache {
    pub(crate) fn new() -> Self {
        let bytes = BYTES_MAX / PARTS;
        let part = || Cache::with_weighter(bytes as u64, ByBytes);
        Self {
            parts: (0..PARTS).map(|_| RwLock::new(part())).collect(),
            written: AtomicU64::new(0),
        }
    }

    fn part(&self, key: &[u8]) -> &RwLock<Cache<Key, Entry, ByBytes>> {
        // The key of a record ends with ciphertext, which is as good as a hash.
        &self.parts[usize::from(key.last().copied().unwrap_or(0)) % PARTS]
    }

    /// Decodes the row as a view at `index` shows it.
    pub(crate) fn read<T>(
        &self,
        key: &[u8],
        index: u64,
        decode: impl FnOnce(&[u8]) -> T,
    ) -> Lookup<T> {
        let part = self.part(key).read();
        match part.get(key).filter(|entry| entry.since <= index) {
            Some(entry) => Lookup::Hit(entry.row.as_deref().map(decode)),
            None => Lookup::Miss,
        }
    }

    /// Adds a row that was read from a view at `index`.
    pub(crate) fn add(&self, key: &[u8], row: Option<&[u8]>, index: u64) {
        if !is_cached(key) || row.is_some_and(|row| row.len() > ROW_BYTES_MAX && !is_resident(key))
        {
            return;
        }
        let entry = Entry { since: index, row: row.map(Box::from) };
        let mut part = self.part(key).write();
        // The writer changes this before it takes the lock, so it replaces what is added here.
        if self.written.load(Ordering::SeqCst) == index {
            part.insert(key.to_vec(), entry);
        }
    }

    /// Replaces the cached rows that were changed up to the entry at `index`, and forgets those that were created or
    /// deleted. Only the thread that applies entries calls this.
    pub(crate) fn replace(&self, rows: Batch, index: u64) {
        self.written.store(index, Ordering::SeqCst);
        for (key, row) in rows.into_rows() {
            if !is_cached(&key) {
                continue;
            }
            let mut part = self.part(&key).write();
            let was_there = || part.peek(&key).is_some_and(|entry| entry.row.is_some());
            let fits = row.as_ref().is_some_and(|row| row.len() <= ROW_BYTES_MAX);
            if is_resident(&key) || (fits && was_there()) {
                let row = row.map(Vec::into_boxed_slice);
                part.insert(key, Entry { since: index, row });
            } else {
                part.remove(&key);
            }
        }
    }
}

/// The other rows are the machine's own. It reads each of them once.
fn is_cached(key: &[u8]) -> bool {
    let is_in = |space: Space| key.first() == Some(&(space as u8));
    is_in(Space::Record) || is_in(Space::System) || key == REVISION
}

/// The rows that health checks read. They stay in memory, so that a node with a hung disk can report it.
fn is_resident(key: &[u8]) -> bool {
    use SystemKey::{SealConfig, SealEpoch, SealLifted};
    static KEYS: LazyLock<[Key; 3]> =
        LazyLock::new(|| [SealConfig, SealEpoch, SealLifted].map(SystemKey::to_bytes));
    key.first() == Some(&(Space::System as u8)) && KEYS.iter().any(|resident| resident == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl RowCache {
        fn get(&self, key: &[u8], index: u64) -> Option<Option<Vec<u8>>> {
            match self.read(key, index, <[u8]>::to_vec) {
                Lookup::Hit(row) => Some(row),
                Lookup::Miss => None,
            }
        }
    }

    fn cache() -> RowCache {
        let cache = RowCache::new();
        cache.replace(Batch::new(), 5);
        cache
    }

    #[test]
    fn views_older_than_an_entry_do_not_use_it() {
        let cache = cache();
        cache.add(b"\x01k", Some(b"row"), 5);
        assert!(cache.get(b"\x01k", 4).is_none());
        assert_eq!(cache.get(b"\x01k", 5).flatten().as_deref(), Some(&b"row"[..]));
        assert_eq!(cache.get(b"\x01k", 9).flatten().as_deref(), Some(&b"row"[..]));
    }

    #[test]
    fn row_from_an_older_view_is_not_added() {
        let cache = cache();
        cache.replace(Batch::new(), 6);
        cache.add(b"\x01k", Some(b"old"), 5);
        assert!(cache.get(b"\x01k", 6).is_none());
    }

    #[test]
    fn absent_row_is_known_too() {
        let cache = cache();
        cache.add(b"\x01k", None, 5);
        assert_eq!(cache.get(b"\x01k", 5), Some(None));
    }

    #[test]
    fn size_is_limited_but_the_seal_stays() {
        let cache = cache();
        let seal = SystemKey::SealConfig.to_bytes();
        cache.add(&seal, Some(&vec![7; ROW_BYTES_MAX + 1]), 5);
        let key = |number: u32| [&[1], &number.to_be_bytes()[..]].concat();
        let row = vec![7; ROW_BYTES_MAX];
        for number in 0..10_000 {
            cache.add(&key(number), Some(&row), 5);
        }
        assert!(cache.get(&seal, 5).is_some());
        let held: u64 = cache.parts.iter().map(|part| part.read().weight()).sum();
        assert!(held <= BYTES_MAX as u64, "{held} bytes");
        cache.add(b"\x01large", Some(&vec![7; ROW_BYTES_MAX + 1]), 5);
        assert!(cache.get(b"\x01large", 5).is_none());
    }
}
