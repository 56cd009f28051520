//! The log table in RocksDB.

use super::tuning;
use crate::disk::{Edits, Fill, LogTable, Visitor};
use crate::fault::{Faults, failed};
use crate::options::Options;
use holdfast_machine::StorageFault;
use parking_lot::Mutex;
use rocksdb::{Cache, DB, Range, ReadOptions, WriteBatch, WriteOptions};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

struct RocksLog {
    db: Arc<DB>,
    reclaimer: Option<Reclaimer>,
}

/// Frees purged space on its own thread, so that compaction does not delay votes.
struct Reclaimer {
    /// Smaller amounts are not reclaimed.
    bytes_min: u64,
    faults: Arc<Faults>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Whether the directory has a database, or data of one. RocksDB deletes the tables that it finds beside a new one.
pub(super) fn is_created(dir: &Path) -> Result<bool, StorageFault> {
    let unlisted = |error| failed("listing the files of the log", &error);
    for entry in std::fs::read_dir(dir).map_err(unlisted)? {
        let path = entry.map_err(unlisted)?.path();
        let has_data = path.extension().is_some_and(|it| it == "sst" || it == "log");
        if has_data || path.ends_with("CURRENT") {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Opens the log read-only. Creates it if it does not exist.
pub(super) fn open_read_only(
    dir: &Path,
    options: &Options,
    cache: &Cache,
) -> Result<Arc<dyn LogTable>, StorageFault> {
    let tuning = tuning::log_options(options, cache);
    let db = if is_created(dir)? {
        DB::open_for_read_only(&tuning, dir, false)
    } else {
        DB::open(&tuning, dir)
    };
    let db = db.map_err(|error| failed("opening the log", &error))?;
    Ok(Arc::new(RocksLog { db: Arc::new(db), reclaimer: None }))
}

/// Opens the log for writing.
pub(super) fn open(
    dir: &Path,
    options: &Options,
    cache: &Cache,
    faults: &Arc<Faults>,
) -> Result<Arc<dyn LogTable>, StorageFault> {
    let mut tuning = tuning::log_options(options, cache);
    // RocksDB takes some errors for the absence of a file.
    tuning.create_if_missing(false);
    let db = DB::open(&tuning, dir).map_err(|error| failed("opening the log", &error))?;
    Ok(Arc::new(RocksLog {
        db: Arc::new(db),
        reclaimer: Some(Reclaimer {
            bytes_min: options.log_reclaim_bytes,
            faults: Arc::clone(faults),
            thread: Mutex::new(None),
        }),
    }))
}

impl LogTable for RocksLog {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        self.db.get(key).map_err(|error| reading(&error))
    }

    fn walk(&self, from: &[u8], to: &[u8], visit: Visitor<'_>) -> Result<(), StorageFault> {
        let mut how = bounded(from, to);
        how.fill_cache(false);
        let mut cursor = self.db.raw_iterator_opt(how);
        cursor.seek(from);
        while let Some((key, value)) = cursor.item() {
            if !visit(key, value)? {
                return Ok(());
            }
            cursor.next();
        }
        cursor.status().map_err(|error| reading(&error))
    }

    fn ends(&self, from: &[u8], to: &[u8]) -> Result<Option<[Vec<u8>; 2]>, StorageFault> {
        let mut cursor = self.db.raw_iterator_opt(bounded(from, to));
        cursor.seek_to_first();
        cursor.status().map_err(|error| reading(&error))?;
        let first = cursor.key().map(<[u8]>::to_vec);
        cursor.seek_to_last();
        cursor.status().map_err(|error| reading(&error))?;
        let last = cursor.key().map(<[u8]>::to_vec);
        Ok(first.zip(last).map(|(first, last)| [first, last]))
    }

    fn write(&self, fill: Fill<'_>, sync: bool) -> Result<(), StorageFault> {
        let mut batch = WriteBatch::default();
        fill(&mut batch);
        let mut how = WriteOptions::default();
        how.set_sync(sync);
        self.db.write_opt(batch, &how).map_err(|error| failed("writing the log", &error))
    }

    fn sync(&self) -> Result<(), StorageFault> {
        self.db.flush_wal(true).map_err(|error| failed("syncing the log", &error))
    }

    fn disk_bytes(&self, from: &[u8], to: &[u8]) -> u64 {
        self.db.get_approximate_sizes(&[Range::new(from, to)]).iter().sum()
    }

    fn erase(&self, from: &[u8], to: &[u8]) -> Result<(), StorageFault> {
        // The flush also deletes the write-ahead log.
        self.db.flush().map_err(|error| failed("flushing the log", &error))?;
        self.db.compact_range_opt(Some(from), Some(to), &tuning::rewrite_all_levels());
        Ok(())
    }

    fn reclaim(&self, from: &[u8], to: &[u8]) {
        let Some(reclaimer) = &self.reclaimer else {
            return;
        };
        let mut thread = reclaimer.thread.lock();
        if thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }
        if self.disk_bytes(from, to) < reclaimer.bytes_min {
            return;
        }
        let (db, faults) = (Arc::clone(&self.db), Arc::clone(&reclaimer.faults));
        let (from, to) = (from.to_vec(), to.to_vec());
        let named = std::thread::Builder::new().name("log-reclaim".to_owned());
        let spawned = named.spawn(move || {
            if let Err(error) = db.flush() {
                faults.raise(failed("flushing the log", &error));
                return;
            }
            db.compact_range(Some(from), Some(to));
        });
        match spawned {
            Ok(spawned) => *thread = Some(spawned),
            Err(error) => tracing::warn!(%error, "cannot start log compaction"),
        }
    }
}

impl Drop for RocksLog {
    fn drop(&mut self) {
        let reclaiming = self.reclaimer.as_ref();
        if let Some(thread) = reclaiming.and_then(|reclaimer| reclaimer.thread.lock().take()) {
            let _panicked = thread.join();
        }
    }
}

fn bounded(from: &[u8], to: &[u8]) -> ReadOptions {
    let mut how = ReadOptions::default();
    how.set_iterate_lower_bound(from);
    how.set_iterate_upper_bound(to);
    how
}

fn reading(error: &rocksdb::Error) -> StorageFault {
    failed("reading the log", error)
}

impl Edits for WriteBatch {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        Self::put(self, key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        Self::delete(self, key);
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        Self::delete_range(self, from, to);
    }
}
