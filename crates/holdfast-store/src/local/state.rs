//! The state table in RocksDB.
#![expect(
    clippy::mem_forget,
    reason = "the macro `self_cell` uses it to handle panics during construction"
)]

use super::tuning;
use crate::disk::{Fill, Rows, StateTable, Visitor};
use crate::fault::failed;
use crate::options::Options;
use holdfast_machine::{DiskRoom, DiskSpace, StorageFault};
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{Cache, DB, ReadOptions, SnapshotWithThreadMode, WriteBatch, WriteOptions};
use self_cell::self_cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

struct RocksState {
    db: DB,
    /// Whether one flushed file starts a compaction.
    is_eager: AtomicBool,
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
    create: bool,
) -> Result<Arc<dyn StateTable>, StorageFault> {
    let mut tuning = tuning::state_options(options, cache);
    tuning.create_if_missing(create);
    let db = DB::open(&tuning, dir).map_err(|error| failed("opening the state", &error))?;
    Ok(Arc::new(RocksState {
        db,
        is_eager: AtomicBool::new(false),
    }))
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
        self.db.get(key).map_err(|error| reading(&error))
    }

    fn write(&self, fill: Fill<'_>) -> Result<(), StorageFault> {
        let mut batch = WriteBatch::default();
        fill(&mut batch);
        let mut how = WriteOptions::default();
        // Writes lost in a crash are replayed from the Raft log.
        how.disable_wal(true);
        self.db
            .write_opt(batch, &how)
            .map_err(|error| failed("writing the state", &error))
    }

    fn pin(self: Arc<Self>) -> Box<dyn Rows> {
        Box::new(Pinned::new(self, |state| state.db.snapshot()))
    }

    fn flush(&self) -> Result<(), StorageFault> {
        self.db
            .flush()
            .map_err(|error| failed("flushing the state", &error))
    }

    fn erase(&self, prefix: &[u8]) -> Result<(), StorageFault> {
        self.flush()?;
        self.db
            .compact_range_opt(Some(prefix), end_of(prefix), &tuning::rewrite_all_levels());
        Ok(())
    }

    fn reclaim(&self, space: DiskSpace) -> Result<bool, StorageFault> {
        if space.room() == DiskRoom::Exhausted {
            return Ok(false);
        }
        self.flush()?;
        let files = self.db.live_files();
        let files = files.map_err(|error| failed("listing the files of the state", &error))?;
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
            self.db
                .compact_range_opt(all, all, &tuning::rewrite_all_levels());
        }
        Ok(is_due)
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StorageFault> {
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(dir))
            .map_err(|error| failed("making a checkpoint", &error))
    }

    fn disk_bytes(&self) -> u64 {
        let size = self.db.property_int_value("rocksdb.live-sst-files-size");
        size.ok().flatten().unwrap_or(0)
    }
}

impl Rows for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        self.with_dependent(|_, snapshot| snapshot.get(key))
            .map_err(|error| reading(&error))
    }

    fn walk(&self, prefix: &[u8], from: &[u8], visit: Visitor<'_>) -> Result<(), StorageFault> {
        let mut how = ReadOptions::default();
        if let Some(upper) = end_of(prefix) {
            how.set_iterate_upper_bound(upper);
        }
        self.with_dependent(|_, snapshot| {
            let mut cursor = snapshot.raw_iterator_opt(how);
            cursor.seek(from.max(prefix));
            while let Some((key, row)) = cursor.item() {
                if !visit(key, row)? {
                    return Ok(());
                }
                cursor.next();
            }
            // An iterator also stops at a damaged block; only its status shows the error.
            cursor
                .status()
                .map_err(|error| failed("scanning the state", &error))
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
    use super::end_of;

    #[test]
    fn end_of_prefix() {
        assert_eq!(end_of(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(end_of(&[1, 0xff, 0xff]), Some(vec![2]));
        assert_eq!(end_of(&[0xff]), None);
        assert_eq!(end_of(&[]), None);
    }
}
