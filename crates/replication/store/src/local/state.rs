//! The state table in RocksDB.
#![expect(
    clippy::mem_forget,
    reason = "the macro `self_cell` uses it to handle panics during construction"
)]

use super::tuning;
use crate::delays::{Delays, read_files};
use crate::disk::{Fill, Rows, StateMode, StateTable, Visitor};
use crate::fault::failed;
use crate::options::Options;
use holdfast_machine::{DiskRoom, DiskSpace, StorageFault};
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    Cache, DB, ErrorKind, ReadOptions, ReadTier, SnapshotWithThreadMode, WriteBatch, WriteOptions,
};
use self_cell::self_cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

struct RocksState {
    db: DB,
    /// Whether one flushed file starts a compaction.
    is_eager: AtomicBool,
    reads: Delays,
}

type Snapshot<'a> = SnapshotWithThreadMode<'a, DB>;

self_cell!(
    /// A RocksDB snapshot together with its database, which it keeps open.
    struct Pinned {
        owner: Arc<RocksState>,
        #[not_covariant]
        dependent: Snapshot,
    }
);

/// Opens the state in `dir`.
pub(super) fn open(
    dir: &Path,
    options: &Options,
    cache: &Cache,
    mode: StateMode,
) -> Result<Arc<dyn StateTable>, StorageFault> {
    let opened = if mode == StateMode::Inspect {
        // The copies of a table share their entries in a cache.
        let mut tuning = tuning::state_options(options, &Cache::new_lru_cache(1 << 20));
        // A seek could pass a damaged block of replaced rows, on which a compaction would fail.
        tuning.set_max_sequential_skip_in_iterations(u64::MAX);
        DB::open_for_read_only(&tuning, dir, false)
    } else {
        let mut tuning = tuning::state_options(options, cache);
        tuning.create_if_missing(mode == StateMode::Create);
        tuning.set_disable_auto_compactions(mode == StateMode::Salvage);
        DB::open(&tuning, dir)
    };
    let db = opened.map_err(|error| failed("opening the state", &error))?;
    Ok(Arc::new(RocksState { db, is_eager: AtomicBool::new(false), reads: Delays::default() }))
}

impl RocksState {
    fn compact_eagerly(&self, eagerly: bool) -> Result<(), StorageFault> {
        // Each change writes a file.
        if self.is_eager.swap(eagerly, Ordering::Relaxed) == eagerly {
            return Ok(());
        }
        let trigger = if eagerly { 1 } else { tuning::STATE_FILES }.to_string();
        self.db
            .set_options(&[("level0_file_num_compaction_trigger", &trigger)])
            .map_err(|error| failed("tuning the state", &error))
    }
}

/// Whether files with this many tombstones are worth rewriting.
const fn is_many(tombstones: u64, entries: u64) -> bool {
    tombstones * 4 > entries
}

impl StateTable for RocksState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        // The row is about to be replaced or goes into the row cache, and its neighbors are random.
        let mut how = ReadOptions::default();
        how.fill_cache(false);
        self.db.get_opt(key, &how).map_err(|error| reading(&error))
    }

    fn write(&self, fill: Fill<'_>) -> Result<(), StorageFault> {
        let mut batch = WriteBatch::default();
        fill(&mut batch);
        let mut how = WriteOptions::default();
        // Writes lost in a crash are replayed from the Raft log.
        how.disable_wal(true);
        self.db.write_opt(batch, &how).map_err(|error| failed("writing the state", &error))
    }

    fn pin(self: Arc<Self>) -> Box<dyn Rows> {
        Box::new(Pinned::new(self, |state| state.db.snapshot()))
    }

    fn flush(&self) -> Result<(), StorageFault> {
        self.db.flush().map_err(|error| failed("flushing the state", &error))
    }

    fn erase(&self, prefix: &[u8]) -> Result<(), StorageFault> {
        self.flush()?;
        self.db.compact_range_opt(Some(prefix), end_of(prefix), &tuning::rewrite_all_levels());
        Ok(())
    }

    fn reclaim(&self, space: DiskSpace) -> Result<bool, StorageFault> {
        if space.room() == DiskRoom::Exhausted {
            return Ok(false);
        }
        self.flush()?;
        let files = self
            .db
            .live_files()
            .map_err(|error| failed("listing the files of the state", &error))?;
        let mut flushed = files.iter().filter(|file| file.level == 0);
        let deletes = flushed.any(|file| is_many(file.num_deletions, file.num_entries));
        self.compact_eagerly(deletes && space.room() >= DiskRoom::Low)?;
        let entries = files.iter().map(|file| file.num_entries).sum();
        let tombstones = files.iter().map(|file| file.num_deletions).sum();
        // The last snapshot keeps the old files, and a compaction that runs out of space stops the node.
        let fits = self.disk_bytes() < space.free / 2;
        let is_due = fits && is_many(tombstones, entries);
        if is_due {
            let all = None::<&[u8]>;
            self.db.compact_range_opt(all, all, &tuning::rewrite_all_levels());
        }
        Ok(is_due)
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StorageFault> {
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(dir))
            .map_err(|error| failed("making a checkpoint", &error))
    }

    fn read_delay(&self) -> Duration {
        self.reads.longest()
    }

    fn disk_bytes(&self) -> u64 {
        self.db.property_int_value("rocksdb.live-sst-files-size").ok().flatten().unwrap_or(0)
    }
}

/// Async tasks read rows, so each read first tries the caches alone. See [`read_files`].
impl Rows for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        let mut cached = ReadOptions::default();
        cached.set_read_tier(ReadTier::BlockCache);
        self.with_dependent(|state, snapshot| match snapshot.get_opt(key, cached) {
            Err(error) if error.kind() == ErrorKind::Incomplete => read_files(|| {
                let _wait = state.reads.begin();
                snapshot.get(key)
            }),
            found => found,
        })
        .map_err(|error| reading(&error))
    }

    fn walk(&self, prefix: &[u8], from: &[u8], visit: Visitor<'_>) -> Result<(), StorageFault> {
        let mut next = from.max(prefix).to_vec();
        let mut walk = |tier| self.walk_in(tier, prefix, &mut next, visit);
        match walk(ReadTier::BlockCache) {
            Err(error) if error.kind() == ErrorKind::Incomplete => {
                read_files(|| walk(ReadTier::All))
            }
            walked => walked,
        }
        .map_err(|error| failed("scanning the state", &error))?
    }
}

impl Pinned {
    /// Walks from `next`, and moves it past each visited row. The inner result is the visitor's.
    fn walk_in(
        &self,
        tier: ReadTier,
        prefix: &[u8],
        next: &mut Vec<u8>,
        visit: Visitor<'_>,
    ) -> Result<Result<(), StorageFault>, rocksdb::Error> {
        let mut how = ReadOptions::default();
        how.set_read_tier(tier);
        if let Some(upper) = end_of(prefix) {
            how.set_iterate_upper_bound(upper);
        }
        self.with_dependent(|state, snapshot| {
            // Each step is measured alone, because a long scan does not mean a slow disk.
            let measure = || (tier == ReadTier::All).then(|| state.reads.begin());
            let mut wait = measure();
            let mut cursor = snapshot.raw_iterator_opt(how);
            cursor.seek(&next);
            while let Some((key, row)) = cursor.item() {
                drop(wait);
                match visit(key, row) {
                    Ok(true) => key.clone_into(next),
                    ended => return Ok(ended.map(drop)),
                }
                next.push(0);
                wait = measure();
                cursor.next();
            }
            // An iterator also stops at a damaged block; only its status shows the error.
            cursor.status().map(Ok)
        })
    }
}

fn reading(error: &rocksdb::Error) -> StorageFault {
    failed("reading the state", error)
}

/// The first key after all keys with this prefix; `None` if there is none.
fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            return Some(end);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn partly_cached_table_returns_each_row_once() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache::new_lru_cache(32 << 20);
        let table = open(dir.path(), &Options::default(), &cache, StateMode::Create).unwrap();
        let keys: Vec<Vec<u8>> = (0..200).map(|number| vec![1, number]).collect();
        for version in [1, 2] {
            let fill: Fill<'_> =
                &mut |batch| keys.iter().for_each(|key| batch.put(key, &[version; 1000]));
            table.write(fill).unwrap();
            table.flush().unwrap();
            // Caches the first blocks of each file.
            Arc::clone(&table)
                .pin()
                .walk(&[1], &[], &mut |key, _| Ok(key[1] < 90 / version))
                .unwrap();
        }
        let rows = Arc::clone(&table).pin();
        assert_eq!(rows.get(&[1, 70]).unwrap(), Some(vec![2; 1000]));
        let mut found = Vec::new();
        let visit: Visitor<'_> = &mut |key, row| {
            found.push(key.to_vec());
            Ok(row[0] == 2)
        };
        rows.walk(&[1], &[], visit).unwrap();
        assert_eq!(found, keys);
        assert!(table.read_delay() > Duration::ZERO);
    }

    #[test]
    fn end_of_prefix() {
        assert_eq!(end_of(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(end_of(&[1, 0xff, 0xff]), Some(vec![2]));
        assert_eq!(end_of(&[0xff]), None);
        assert_eq!(end_of(&[]), None);
    }
}
