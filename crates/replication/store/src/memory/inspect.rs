//! Reads and damages a disk without opening it.

use super::ROOT;
use super::incarnation::Incarnation;
use super::log::Stored;
use super::state::StateRows;
use crate::disk::Edits;
use crate::journal::{self, Kept};
use crate::log::{Purged, keys, replay};
use crate::open::JOURNAL_FILE;
use bytes::Bytes;
use holdfast_types::StoreId;
use parking_lot::Mutex;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Distance between the copies of a mark in the log's journal; see the module `journal`.
const MARK_COPY_BYTES: usize = 2048;

/// Rows that are not entries, and the entries in a range of keys.
struct Wanted {
    rows: Stored,
    entries: Range<Vec<u8>>,
}

impl Edits for Wanted {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        if key.first() == Some(&0) || self.entries.contains(&key.to_vec()) {
            let value = Bytes::copy_from_slice(value);
            self.rows.insert(key.to_vec(), value);
        }
    }

    fn delete(&mut self, key: &[u8]) {
        self.rows.remove(key);
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.rows.retain(|key, _| !(from..to).contains(&key.as_slice()));
    }
}

/// What the log contains after any crash. The values are the caller's bytes, as in `LogStore`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DurableLog {
    /// Indexes and entries, in order, without damaged entries.
    pub entries: Vec<(u64, Bytes)>,
    /// The last vote.
    pub vote: Option<Bytes>,
    /// The last committed log id.
    pub committed: Option<Bytes>,
    /// The purged part.
    pub purged: Option<Purged>,
    /// Number of the last batch; 0 before the first.
    pub batch: u64,
}

impl Incarnation {
    pub(super) fn durable_log(&self, store_id: StoreId, indexes: Range<u64>) -> DurableLog {
        let kept = self.durable_journal(store_id);
        let logs = self.logs.lock();
        let Some(rows) = logs.get(&log_dir()) else {
            return DurableLog::default();
        };
        let rows = rows.lock();
        let (from, to) = (keys::entry_key(indexes.start), keys::entry_key(indexes.end));
        let (from, to) = (from.to_vec(), to.to_vec());
        // Only what is asked for: the log can be long.
        let mut found = Wanted { rows: Stored::new(), entries: from.clone()..to.clone() };
        let entries = rows.synced().range(from.clone()..to.clone());
        let others = rows.synced().range(vec![0]..vec![1]);
        for (key, value) in others.chain(entries) {
            found.put(key, value);
        }
        let mark = found.rows.get(keys::MARK);
        let batch = mark.and_then(|stored| keys::decode_mark(stored)).map_or(0, |mark| mark.batch);
        // As in recovery, a table that has lost batches stays as it is.
        let kept = kept.filter(|kept| kept.synced.batch <= batch && kept.gap_after.is_none());
        for (_, edits) in kept.iter().flat_map(|kept| &kept.batches) {
            replay(edits, &mut found).expect("the journal was checked");
        }
        let synced = found.rows;
        let entries = synced.range(from..to).filter_map(|(key, stored)| {
            let index = keys::entry_index(key)?;
            Some((index, keys::decode_entry(index, stored)?))
        });
        DurableLog {
            entries: entries.collect(),
            vote: synced.get(keys::VOTE).cloned(),
            committed: synced.get(keys::COMMITTED).cloned(),
            purged: synced.get(keys::PURGED).and_then(|stored| keys::decode_purged(stored)),
            batch: synced
                .get(keys::MARK)
                .and_then(|stored| keys::decode_mark(stored))
                .map_or(0, |mark| mark.batch),
        }
    }

    /// The log's journal after a power loss.
    fn durable_journal(&self, store_id: StoreId) -> Option<Kept> {
        let names = self.names.lock();
        let file = names.file(&Path::new(ROOT).join(JOURNAL_FILE)).ok()?;
        let content = Arc::clone(&file.lock().synced);
        let (kept, _) = journal::kept(&content, store_id)?;
        Some(kept)
    }

    pub(super) fn flip_log_entry(&self, index: u64) -> bool {
        let logs = self.logs.lock();
        logs.get(&log_dir()).is_some_and(|rows| rows.lock().flip(&keys::entry_key(index)))
    }

    pub(super) fn state_rows(&self) -> Vec<(Vec<u8>, Bytes)> {
        let Some(rows) = self.current_state() else {
            return Vec::new();
        };
        let rows = rows.lock();
        rows.rows_at(rows.newest()).map(|(key, row)| (key.clone(), row.clone())).collect()
    }

    pub(super) fn damage_row(&self, key: &[u8]) -> bool {
        // On a real disk, snapshots have hard links to the state's tables.
        let snapshots = Path::new(ROOT).join("snapshots");
        for (path, file) in self.names.lock().files() {
            let mut file = file.lock();
            if path.starts_with(&snapshots)
                && let Some(mut rows) = StateRows::decode(&file.written)
                && rows.damage(key)
            {
                file.written = Arc::new(rows.encode());
            }
        }
        self.current_state().is_some_and(|rows| rows.lock().damage(key))
    }

    pub(super) fn has_damaged_row(&self) -> bool {
        self.current_state().is_some_and(|rows| rows.lock().has_damage())
    }

    pub(super) fn forge_row(&self, key: &[u8], stored: Option<&[u8]>) {
        if let Some(rows) = self.current_state() {
            rows.lock().forge(key, stored.map(Bytes::copy_from_slice));
        }
    }

    pub(super) fn flip_journal(&self) -> bool {
        let names = self.names.lock();
        let Ok(file) = names.file(&Path::new(ROOT).join(JOURNAL_FILE)) else {
            return false;
        };
        file.lock().flip_every(MARK_COPY_BYTES);
        true
    }

    pub(super) fn visit_bytes(&self, see: &mut dyn FnMut(&[u8])) {
        for (_, file) in self.names.lock().files() {
            let file = file.lock();
            see(&file.written);
            see(&file.synced);
        }
        for rows in self.logs.lock().values() {
            rows.lock().visit(see);
        }
        for rows in self.states.lock().values() {
            rows.lock().visit(see);
        }
    }

    /// The current generation of the state.
    fn current_state(&self) -> Option<Arc<Mutex<StateRows>>> {
        let root = Path::new(ROOT).join("state");
        let named = Arc::clone(&self.names.lock().file(&root.join("current")).ok()?.lock().written);
        let dir = root.join(std::str::from_utf8(&named).ok()?);
        self.states.lock().get(&dir).cloned()
    }
}

fn log_dir() -> PathBuf {
    Path::new(ROOT).join("log")
}
