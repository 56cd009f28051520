//! The log's public interface. Calls are checked, update the in-memory tail at once, and are queued for the
//! committer.

use super::committer::Committer;
use super::keys;
use super::progress::{Batches, Progress};
use super::queue::{Op, Queue};
use super::tail::Source;
use super::{DurableCallback, LogBounds, Purged};
use crate::delays::read_files;
use crate::disk::{CommitterHandle, Disk, LogTable};
use crate::fault::{FaultHook, Faults};
use bytes::Bytes;
use holdfast_machine::{StorageFault, SyncTimes};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The Raft log. One committer performs all writes, in call order.
pub struct LogStore {
    table: Arc<dyn LogTable>,
    queue: Arc<Queue>,
    faults: Arc<Faults>,
    progress: Arc<Progress>,
    unsynced_votes: Arc<AtomicUsize>,
    handle: Mutex<Option<Box<dyn CommitterHandle>>>,
}

impl LogStore {
    /// Starts the log. Without a committer it is read-only.
    pub(crate) fn start(
        disk: &dyn Disk,
        (table, queue, progress): (Arc<dyn LogTable>, Arc<Queue>, Arc<Progress>),
        faults: Arc<Faults>,
        committer: Option<Committer>,
    ) -> std::io::Result<Self> {
        let handle = committer.map(|committer| disk.run_committer(committer)).transpose()?;
        Ok(Self {
            table,
            queue,
            faults,
            progress,
            unsynced_votes: Arc::default(),
            handle: Mutex::new(handle),
        })
    }

    /// Appends consecutive entries. They are readable when this returns and durable when `on_durable` receives `Ok`.
    /// Blocks while the queue is full.
    ///
    /// # Errors
    /// If the store has failed or is quarantined, or the entries do not follow the last one. The callback is then
    /// dropped.
    pub fn append(
        &self,
        entries: Vec<(u64, Bytes)>,
        on_durable: DurableCallback,
    ) -> Result<(), StorageFault> {
        self.faults.check()?;
        self.queue.push(|tail| {
            if !tail.accepts(&entries) {
                let end = tail.end();
                return Err(StorageFault(format!(
                    "appended entries are not consecutive: the next index is {end}"
                )));
            }
            tail.append(&entries);
            Ok(Op::Append { entries, epoch: tail.epoch(), done: on_durable })
        })
    }

    /// Saves the vote. [`LogStore::vote`] returns it at once; it is durable when the callback receives `Ok`.
    ///
    /// # Errors
    /// If the store has failed or is quarantined. The callback is then dropped.
    pub fn save_vote(&self, vote: Bytes, on_durable: DurableCallback) -> Result<(), StorageFault> {
        self.faults.check()?;
        self.queue.push(|tail| {
            tail.vote = Some(vote.clone());
            let unsynced = Arc::clone(&self.unsynced_votes);
            unsynced.fetch_add(1, Ordering::Relaxed);
            let done = Box::new(move |result| {
                unsynced.fetch_sub(1, Ordering::Relaxed);
                on_durable(result);
            });
            Ok(Op::Vote { vote, done })
        })
    }

    /// Whether a vote is waiting for the disk.
    #[must_use]
    pub fn is_saving_vote(&self) -> bool {
        self.unsynced_votes.load(Ordering::Relaxed) > 0
    }

    /// Removes every entry after `index`, or all entries for `None`. Ordered with appends; not synced by itself.
    ///
    /// # Errors
    /// If the store has failed or is quarantined.
    pub fn truncate_after(&self, index: Option<u64>) -> Result<(), StorageFault> {
        self.faults.check()?;
        self.queue.push(|tail| {
            let keep = index.map_or(0, |index| index.saturating_add(1));
            tail.truncate(keep);
            // Truncating at the end must remove nothing, on disk as in memory.
            Ok(Op::Truncate { from: tail.end() })
        })
    }

    /// Removes every entry up to and including `upto.index`, which may be greater than the last index. Not synced by
    /// itself. Does nothing if these entries are already purged.
    ///
    /// # Errors
    /// If the store has failed or is quarantined.
    pub fn purge(&self, upto: Purged) -> Result<(), StorageFault> {
        self.faults.check()?;
        if upto.index < self.queue.lock().tail.first() {
            return Ok(());
        }
        self.queue.push(|tail| {
            tail.purge(upto.clone());
            Ok(Op::Purge { upto })
        })
    }

    /// Removes all entries from the journal's file, after the table has synced them. When the callback receives `Ok`, all
    /// earlier calls have reached the table.
    ///
    /// # Errors
    /// If the store has failed or is quarantined. The callback is then dropped.
    pub fn erase_journal(&self, done: DurableCallback) -> Result<(), StorageFault> {
        self.faults.check()?;
        self.queue.push(|_| Ok(Op::EraseJournal { done }))
    }

    /// Removes purged entries from the table's files. Call it after [`LogStore::erase_journal`] has finished, because a
    /// purge is only queued before. Blocks on the disk, but does not delay writes.
    ///
    /// # Errors
    /// If the store has failed or is quarantined, or the disk fails.
    pub fn erase_purged(&self) -> Result<(), StorageFault> {
        self.faults.check()?;
        let first = self.queue.lock().tail.first();
        self.table
            .erase(&keys::entry_key(0), &keys::entry_key(first))
            .map_err(|fault| self.faults.raise(fault))
    }

    /// Saves the committed log id. Never synced: after a crash an older one may be found.
    ///
    /// # Errors
    /// If the store has failed or is quarantined.
    pub fn save_committed(&self, committed: Option<Bytes>) -> Result<(), StorageFault> {
        self.faults.check()?;
        self.queue.push(|tail| {
            tail.committed.clone_from(&committed);
            Ok(Op::Committed { committed })
        })
    }

    /// Registers a hook for the first fault of log or state. It is called once, on the thread where the fault occurs,
    /// or at once if there was one. Some writes have no callback; only the hook reports their failure.
    pub fn on_fault(&self, hook: FaultHook) {
        self.faults.on_first(hook);
    }

    /// The entries in `from..to`, consecutive, at most `max_bytes` but at least one.
    ///
    /// # Errors
    /// If the disk fails or an entry is corrupt or missing. The store then refuses all writes.
    pub fn read(
        &self,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, StorageFault> {
        'again: loop {
            let mut found: Vec<(u64, Bytes)> = Vec::new();
            let mut left = max_bytes;
            let mut next = from;
            let epoch = self.queue.lock().tail.epoch();
            loop {
                let source = self.queue.lock().tail.locate(next, to, left);
                let part = match source {
                    Source::End => Vec::new(),
                    Source::Memory(part) => part,
                    Source::Disk { from, upto } => {
                        let read = read_files(|| self.read_disk(from, upto, left));
                        let inner = self.queue.lock();
                        // Entries that were truncated or purged during the read may be missing on disk.
                        if inner.tail.epoch() != epoch || inner.tail.first() > from {
                            drop(inner);
                            continue 'again;
                        }
                        drop(inner);
                        read.map_err(|fault| self.faults.raise(fault))?
                    }
                };
                let before = found.len();
                for (index, entry) in part {
                    if !found.is_empty() && (entry.len() > left || index != next) {
                        return Ok(found);
                    }
                    left = left.saturating_sub(entry.len());
                    next = index + 1;
                    found.push((index, entry));
                }
                if found.len() == before {
                    return Ok(found);
                }
                if self.queue.lock().tail.epoch() != epoch {
                    continue 'again;
                }
            }
        }
    }

    /// Reads all entries from the disk. Only for a log that has not been written since it was opened.
    pub(crate) fn verify(&self) -> Result<(), StorageFault> {
        const STEP_BYTES: usize = 4 << 20;
        let mut next = self.queue.lock().tail.first();
        let end = self.bounds().last.map_or(0, |last| last + 1);
        while next < end {
            next += self.read_disk(next, end, STEP_BYTES)?.len() as u64;
        }
        Ok(())
    }

    /// Whether [`LogStore::read`] would have to wait for the disk for this entry.
    #[must_use]
    pub fn is_only_on_disk(&self, index: u64) -> bool {
        let source = self.queue.lock().tail.locate(index, u64::MAX, 0);
        matches!(source, Source::Disk { .. })
    }

    fn read_disk(
        &self,
        from: u64,
        upto: u64,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, StorageFault> {
        let _wait = self.queue.delays().begin();
        let missing = |index| StorageFault(format!("log entry {index} is missing"));
        let (mut next, mut bytes, mut full) = (from, 0, false);
        let mut found = Vec::new();
        self.table.walk(&keys::entry_key(from), &keys::entry_key(upto), &mut |key, value| {
            if keys::entry_index(key) != Some(next) {
                return Err(missing(next));
            }
            let entry = keys::decode_entry(next, value)
                .ok_or_else(|| StorageFault(format!("log entry {next} is corrupt")))?;
            full = !found.is_empty() && bytes + entry.len() > max_bytes;
            if full {
                return Ok(false);
            }
            bytes += entry.len();
            found.push((next, entry));
            next += 1;
            Ok(true)
        })?;
        if !full && next < upto {
            return Err(missing(next));
        }
        Ok(found)
    }

    /// The bounds, including entries that are not yet durable.
    #[must_use]
    pub fn bounds(&self) -> LogBounds {
        self.queue.lock().tail.bounds()
    }

    /// The last saved vote.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.queue.lock().tail.vote.clone()
    }

    /// The last saved committed log id.
    #[must_use]
    pub fn committed(&self) -> Option<Bytes> {
        self.queue.lock().tail.committed.clone()
    }

    /// About how many bytes the entries take on the disk. The latest ones may be missing.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let first = self.queue.lock().tail.first();
        let from = keys::entry_key(first);
        self.table.disk_bytes(&from, &keys::ENTRIES_END)
    }

    /// See [`holdfast_machine::DiskTimes::log`]. Does not block.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.queue.delays().longest()
    }

    /// The times of all syncs so far. Does not block.
    #[must_use]
    pub fn sync_times(&self) -> SyncTimes {
        self.queue.delays().syncs()
    }

    /// Batch numbers of the log.
    #[must_use]
    pub fn batches(&self) -> Batches {
        self.progress.batches()
    }

    /// Whether writes are still accepted.
    ///
    /// # Errors
    /// The first fault, or the reason for the quarantine.
    pub fn health(&self) -> Result<(), StorageFault> {
        self.faults.check()
    }

    /// Writes all queued operations, stops the committer and refuses later calls. Blocks.
    pub fn close(&self) {
        self.queue.close();
        if let Some(mut handle) = self.handle.lock().take() {
            handle.close();
        }
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.close();
    }
}
