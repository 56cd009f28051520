//! The state table. It keeps old versions of each row as long as a view or a crash may need them.
//!
//! A version is numbered by its batch. A crash can return to any batch since the last flush, so those versions are
//! kept until the next flush.

use super::crash::{CrashKind, CrashSeed};
use super::incarnation::Incarnation;
use super::log::{Edit, pieces};
use crate::disk::{Fill, Rows, StateMode, StateTable, Visitor};
use crate::fault::failed;
use bytes::Bytes;
use holdfast_machine::{DiskSpace, StorageFault};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Batch number and row, oldest first; `None` if it was deleted.
type Versions = Vec<(u64, Option<Bytes>)>;

#[derive(Default)]
pub(super) struct StateRows {
    rows: BTreeMap<Vec<u8>, Versions>,
    /// Number of the last batch.
    batch: u64,
    /// Number of the last flushed batch.
    flushed: u64,
    /// Bytes written since the last flush.
    unflushed_bytes: usize,
    /// Number of views per batch.
    pinned: BTreeMap<u64, usize>,
    /// Keys whose rows are unreadable.
    damaged: BTreeSet<Vec<u8>>,
}

fn at(versions: &Versions, batch: u64) -> Option<&Bytes> {
    let newer = versions.partition_point(|(number, _)| *number <= batch);
    versions[..newer].last()?.1.as_ref()
}

impl StateRows {
    fn write(&mut self, batch: Vec<Edit>) {
        self.batch += 1;
        self.unflushed_bytes += pieces(&batch).map(<[u8]>::len).sum::<usize>();
        for edit in batch {
            match edit {
                Edit::Put(key, value) => self.set(key, Some(value)),
                Edit::Delete(key) => self.set(key, None),
                Edit::DeleteRange(from, to) => {
                    let inside: Vec<_> =
                        self.rows.range(from..to).map(|(k, _)| k.clone()).collect();
                    inside.into_iter().for_each(|key| self.set(key, None));
                }
            }
        }
    }

    /// Adds a version of a row.
    fn set(&mut self, key: Vec<u8>, row: Option<Bytes>) {
        self.damaged.remove(&key);
        let needed = self.oldest_needed();
        let versions = self.rows.entry(key).or_default();
        versions.retain(|(number, _)| *number != self.batch);
        versions.push((self.batch, row));
        prune(versions, needed);
    }

    fn oldest_needed(&self) -> u64 {
        let read = self.pinned.keys().next().copied();
        read.map_or(self.flushed, |read| read.min(self.flushed))
    }

    fn flush(&mut self) {
        self.flushed = self.batch;
        self.unflushed_bytes = 0;
        let needed = self.oldest_needed();
        self.rows.retain(|_, versions| {
            prune(versions, needed);
            !matches!(versions.as_slice(), [(number, None)] if *number <= needed)
        });
    }

    fn get(&self, key: &[u8], batch: u64) -> Result<Option<Vec<u8>>, StorageFault> {
        self.readable(key)?;
        let versions = self.rows.get(key);
        Ok(versions.and_then(|versions| at(versions, batch)).map(|row| row.to_vec()))
    }

    fn readable(&self, key: &[u8]) -> Result<(), StorageFault> {
        if self.damaged.contains(key) {
            let text = "reading the state: simulated corruption";
            return Err(StorageFault(text.to_owned()));
        }
        Ok(())
    }

    /// The rows as of a batch.
    pub(super) fn rows_at(&self, batch: u64) -> impl Iterator<Item = (&Vec<u8>, &Bytes)> {
        self.rows.iter().filter_map(move |(key, versions)| Some((key, at(versions, batch)?)))
    }

    pub(super) const fn newest(&self) -> u64 {
        self.batch
    }

    pub(super) fn damage(&mut self, key: &[u8]) -> bool {
        let there = self.rows.get(key).is_some_and(|row| at(row, u64::MAX).is_some());
        there && self.damaged.insert(key.to_vec())
    }

    pub(super) fn has_damage(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Replaces all versions of a row.
    pub(super) fn forge(&mut self, key: &[u8], row: Option<Bytes>) {
        self.rows.insert(key.to_vec(), vec![(0, row)]);
    }

    pub(super) fn visit(&self, see: &mut dyn FnMut(&[u8])) {
        for (key, versions) in &self.rows {
            see(key);
            versions.iter().filter_map(|(_, row)| row.as_ref()).for_each(|row| see(row));
        }
    }

    pub(super) fn after_crash(&self, _kind: CrashKind, seed: &mut CrashSeed) -> Self {
        let lost = usize::try_from(self.batch - self.flushed).expect("batches fit in memory");
        let left = self.flushed + seed.up_to(lost) as u64;
        let rows = self.rows_at(left);
        let is_left = |key: &&Vec<u8>| self.rows.get(*key).is_some_and(|it| at(it, left).is_some());
        Self {
            rows: rows.map(|(key, row)| (key.clone(), vec![(0, Some(row.clone()))])).collect(),
            damaged: self.damaged.iter().filter(is_left).cloned().collect(),
            ..Self::default()
        }
    }

    /// Serializes the rows: length and bytes of each key, its row, and whether that is damaged. As with hard links, a
    /// checkpoint has the damage of its state.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (key, row) in self.rows_at(self.batch) {
            for piece in [key.as_slice(), row, &[u8::from(self.damaged.contains(key))]] {
                out.extend_from_slice(&(piece.len() as u64).to_be_bytes());
                out.extend_from_slice(piece);
            }
        }
        out
    }

    pub(super) fn decode(mut file: &[u8]) -> Option<Self> {
        let (mut rows, mut damaged) = (BTreeMap::new(), BTreeSet::new());
        let mut piece = || {
            let (len, rest) = file.split_first_chunk::<8>()?;
            let len = usize::try_from(u64::from_be_bytes(*len)).ok()?;
            let (piece, rest) = rest.split_at_checked(len)?;
            file = rest;
            Some(piece)
        };
        while let Some(key) = piece() {
            rows.insert(key.to_vec(), vec![(0, Some(Bytes::copy_from_slice(piece()?)))]);
            if piece()? != [0] {
                damaged.insert(key.to_vec());
            }
        }
        file.is_empty().then(|| Self { rows, damaged, ..Self::default() })
    }
}

/// Removes versions that no view at or after `needed` can read.
fn prune(versions: &mut Versions, needed: u64) {
    let seen = versions.partition_point(|(number, _)| *number <= needed);
    versions.drain(..seen.saturating_sub(1));
}

/// The state of one incarnation.
pub(super) struct MemoryState {
    pub(super) incarnation: Arc<Incarnation>,
    pub(super) rows: Arc<Mutex<StateRows>>,
    pub(super) mode: StateMode,
    /// Unflushed bytes that trigger a flush.
    pub(super) buffer_bytes: usize,
}

impl StateTable for MemoryState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        self.incarnation.on_table_read()?;
        self.rows.lock().get(key, u64::MAX)
    }

    fn write(&self, fill: Fill<'_>) -> Result<(), StorageFault> {
        let mut batch = Vec::new();
        fill(&mut batch);
        self.incarnation
            .on_write(pieces(&batch))
            .map_err(|error| failed("writing the state", &error))?;
        let mut rows = self.rows.lock();
        rows.write(batch);
        if rows.unflushed_bytes >= self.buffer_bytes {
            rows.flush();
        }
        Ok(())
    }

    fn pin(self: Arc<Self>) -> Box<dyn Rows> {
        let mut rows = self.rows.lock();
        let batch = rows.batch;
        *rows.pinned.entry(batch).or_default() += 1;
        drop(rows);
        Box::new(Pinned { state: self, batch })
    }

    fn flush(&self) -> Result<(), StorageFault> {
        let nothing = std::iter::empty::<&[u8]>();
        self.incarnation.on_write(nothing).map_err(|error| failed("flushing the state", &error))?;
        self.rows.lock().flush();
        Ok(())
    }

    fn erase(&self, _prefix: &[u8]) -> Result<(), StorageFault> {
        self.flush()
    }

    fn reclaim(&self, _space: DiskSpace) -> Result<bool, StorageFault> {
        Ok(false)
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StorageFault> {
        self.flush()?;
        let file = self.rows.lock().encode();
        let made: io::Result<()> = self.incarnation.make_checkpoint(dir, file);
        made.map_err(|error| failed("making a checkpoint", &error))
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

/// RocksDB without a write-ahead log also flushes when it is closed.
impl Drop for MemoryState {
    fn drop(&mut self) {
        if self.mode != StateMode::Inspect {
            let _nothing_more_to_tell = StateTable::flush(self);
        }
    }
}

/// A view of the rows as of a batch.
struct Pinned {
    state: Arc<MemoryState>,
    batch: u64,
}

impl Rows for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        self.state.incarnation.on_table_read()?;
        self.state.rows.lock().get(key, self.batch)
    }

    fn walk(&self, prefix: &[u8], from: &[u8], visit: Visitor<'_>) -> Result<(), StorageFault> {
        self.state.incarnation.on_table_read()?;
        let rows = self.state.rows.lock();
        let inside = rows.rows.range(from.max(prefix).to_vec()..);
        for (key, versions) in inside.take_while(|(key, _)| key.starts_with(prefix)) {
            rows.readable(key)?;
            let Some(row) = at(versions, self.batch) else {
                continue;
            };
            if !visit(key, row)? {
                break;
            }
        }
        Ok(())
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        let mut rows = self.state.rows.lock();
        if let Some(readers) = rows.pinned.get_mut(&self.batch) {
            *readers -= 1;
            if *readers == 0 {
                rows.pinned.remove(&self.batch);
            }
        }
    }
}
