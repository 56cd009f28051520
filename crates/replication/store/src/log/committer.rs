//! The only writer of the log.
//!
//! It takes all queued operations, makes them durable in the journal as one batch, unless all of them may be lost, writes them
//! to the table, and then answers them in order. The disk decides what runs the committer: a thread on a server, a task in a
//! simulation.

use super::edits::{self, Encoded};
use super::keys;
use super::progress::Progress;
use super::queue::{Op, Queue};
use super::{DurableCallback, Purged};
use crate::disk::{Edits, LogTable};
use crate::failpoint::step;
use crate::fault::{Faults, failed};
use crate::journal::{Journal, Mark};
use holdfast_machine::StorageFault;
use std::sync::Arc;

pub(crate) struct Committer {
    pub(super) table: Arc<dyn LogTable>,
    pub(super) queue: Arc<Queue>,
    pub(super) faults: Arc<Faults>,
    pub(super) journal: Journal,
    pub(super) extent: Extent,
    pub(super) progress: Arc<Progress>,
}

/// What the table contains after the last write.
pub(super) struct Extent {
    pub(super) mark: Mark,
    /// Index of the first entry.
    pub(super) first: u64,
}

/// The result of writing a batch.
pub(crate) struct Written {
    result: Result<(), StorageFault>,
}

impl Committer {
    pub(crate) const fn queue(&self) -> &Arc<Queue> {
        &self.queue
    }

    pub(crate) const fn faults(&self) -> &Arc<Faults> {
        &self.faults
    }

    /// Writes operations as one batch.
    pub(crate) fn write(&mut self, ops: &[Op]) -> Written {
        let synced = ops.iter().any(Op::must_be_durable);
        let written = self
            .faults
            .check()
            .and_then(|()| self.commit(ops, synced).map_err(|fault| self.faults.raise(fault)));
        Written { result: written }
    }

    fn commit(&mut self, ops: &[Op], durable: bool) -> Result<(), StorageFault> {
        let before = self.extent.mark;
        self.extent.mark.batch += 1;
        let mut edits = Encoded::default();
        // Only for the table: after a crash, the journal would bring back an older value.
        let mut unsynced = Encoded::default();
        for op in ops {
            let into = match op.must_be_durable() {
                true => &mut edits,
                false => &mut unsynced,
            };
            self.extent.collect(into, op);
        }
        let mark = self.extent.mark;
        edits.put(keys::MARK, &keys::encode_mark(mark));
        let mut in_journal = !durable || self.journal.append(mark, &edits.0).map_err(unwritten)?;
        if !in_journal {
            self.table.sync()?;
            self.journal.restart(before).map_err(unwritten)?;
            in_journal = self.journal.append(mark, &edits.0).map_err(unwritten)?;
        }
        step("write the log");
        // What is too large for the journal is synced here.
        self.table.write(
            &mut |batch| {
                for encoded in [&edits, &unsynced] {
                    edits::replay(&encoded.0, batch).expect("the edits were encoded here");
                }
            },
            !in_journal,
        )?;
        if !in_journal {
            self.journal.restart(mark).map_err(unwritten)?;
        }
        if ops.iter().any(|op| matches!(op, Op::EraseJournal { .. })) {
            self.table.sync()?;
            self.journal.erase(mark).map_err(unwritten)?;
        }
        if durable {
            self.progress.set_durable(mark.batch);
            step("acknowledge");
        }
        Ok(())
    }

    /// Makes the table complete, so that the journal is not needed to open it.
    pub(crate) fn finish(&mut self) {
        let finished = self.faults.check().and_then(|()| {
            self.table.sync()?;
            self.journal.close(self.extent.mark).map_err(unwritten)
        });
        if let Err(fault) = finished {
            // Nothing is lost: the journal has it.
            tracing::warn!(%fault, "cannot flush the log at shutdown, the journal has its entries");
        }
    }

    /// Answers operations that were written.
    pub(crate) fn answer(&mut self, ops: Vec<Op>, written: &Written) {
        let mut purged = false;
        let mut answers: Vec<DurableCallback> = Vec::new();
        let mut end = None;
        for op in ops {
            match op {
                Op::Append { entries, epoch, done } => {
                    end = entries.last().map(|(index, _)| (epoch, index + 1)).or(end);
                    answers.push(done);
                }
                Op::Vote { done, .. } | Op::EraseJournal { done } => answers.push(done),
                Op::Purge { .. } => purged = true,
                Op::Truncate { .. } | Op::Committed { .. } => {}
            }
        }
        if written.result.is_ok()
            && let Some((epoch, end)) = end
        {
            self.queue.lock().tail.on_written(epoch, end);
        }
        for done in answers {
            done(written.result.clone());
        }
        if purged && written.result.is_ok() {
            let (from, to) = (keys::entry_key(0), keys::entry_key(self.extent.first));
            self.table.reclaim(&from, &to);
        }
    }
}

fn unwritten(error: std::io::Error) -> StorageFault {
    failed("writing the log's journal", &error)
}

impl Extent {
    /// Adds one operation to the batch.
    fn collect(&mut self, batch: &mut dyn Edits, op: &Op) {
        match op {
            Op::Append { entries, .. } => {
                for (index, entry) in entries {
                    let stored = keys::encode_entry(*index, entry);
                    batch.put(&keys::entry_key(*index), &stored);
                    self.mark.end = index + 1;
                }
            }
            Op::Vote { vote, .. } => batch.put(keys::VOTE, vote),
            Op::Truncate { from } => {
                if *from < self.mark.end {
                    let (from_key, end_key) =
                        (keys::entry_key(*from), keys::entry_key(self.mark.end));
                    batch.delete_range(&from_key, &end_key);
                    self.mark.end = *from;
                }
            }
            Op::Purge { upto } => self.collect_purge(batch, upto),
            Op::Committed { committed } => match committed {
                Some(committed) => batch.put(keys::COMMITTED, committed),
                None => batch.delete(keys::COMMITTED),
            },
            Op::EraseJournal { .. } => {}
        }
    }

    fn collect_purge(&mut self, batch: &mut dyn Edits, upto: &Purged) {
        let first = upto.index + 1;
        let until = first.min(self.mark.end);
        if self.first < until {
            batch.delete_range(&keys::entry_key(self.first), &keys::entry_key(until));
        }
        batch.put(keys::PURGED, &keys::encode_purged(upto));
        self.first = first;
        self.mark.end = self.mark.end.max(first);
    }
}
