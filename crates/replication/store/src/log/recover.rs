//! Opens the log: compares the table with the journal, and writes the journal's batches to the table again.
//!
//! The table is first opened read-only, so that a log that has lost data stays unchanged for diagnosis.

use super::committer::{Committer, Extent};
use super::edits;
use super::keys;
use super::progress::{Batches, Progress};
use super::queue::Queue;
use super::store::LogStore;
use super::tail::Tail;
use crate::disk::{Disk, Edits, LogTable};
use crate::fault::Faults;
use crate::journal::{Found, Kept, Mark};
use crate::open::{OpenError, Quarantine};
use crate::options::Options;
use bytes::Bytes;
use holdfast_machine::StorageFault;
use std::path::Path;
use std::sync::Arc;

/// An open log and the result of recovery.
pub(crate) struct Recovered {
    pub(crate) log: LogStore,
    pub(crate) quarantine: Option<Quarantine>,
    /// Nothing was ever written.
    pub(crate) pristine: bool,
}

/// Opens the log in the existing directory `dir`. `found` is the journal.
pub(crate) fn recover(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &Options,
    found: Found,
    faults: &Arc<Faults>,
) -> Result<Recovered, OpenError> {
    let table = disk.open_log_read_only(dir).map_err(OpenError::of)?;
    let mark = load_mark(&*table).map_err(OpenError::of)?;
    let quarantine = compare(&found, mark);
    let durable = match &found {
        Found::Journal(_, kept) => kept.durable().batch,
        Found::Nothing | Found::Damaged(_) => 0,
    };
    let (table, loaded, journal) = match (found, &quarantine) {
        (Found::Journal(mut journal, kept), None) => {
            drop(table);
            // Otherwise a power cut could leave the table with a batch that the journal has lost, and the next replay
            // would set the table's mark back.
            journal.sync()?;
            let table = disk.open_log(dir, faults).map_err(OpenError::of)?;
            replay(&*table, &kept, mark).map_err(OpenError::of)?;
            let loaded = load(&*table).map_err(OpenError::of)?;
            journal.reopen(loaded.mark)?;
            (table, loaded, Some(journal))
        }
        _ => {
            // Without the journal's batches, the table may be inconsistent.
            let empty = || Loaded { mark, ..Loaded::default() };
            let loaded = load(&*table).unwrap_or_else(|_| empty());
            (table, loaded, None)
        }
    };
    let progress = Arc::new(Progress::new(Batches { found: loaded.mark.batch, durable }));
    let mut tail = Tail::new(loaded.purged, loaded.mark.end, options.log_tail_bytes);
    tail.vote = loaded.vote;
    tail.committed = loaded.committed;
    let first = tail.first();
    let queue = Arc::new(Queue::new(tail, options.log_queue_bytes, disk.can_block()));
    let committer = journal.map(|journal| Committer {
        table: Arc::clone(&table),
        queue: Arc::clone(&queue),
        faults: Arc::clone(faults),
        journal,
        extent: Extent { mark: loaded.mark, first },
        progress: Arc::clone(&progress),
    });
    let pristine = loaded.mark.batch == 0;
    let log = LogStore::start(&**disk, (table, queue, progress), Arc::clone(faults), committer)
        .map_err(|error| OpenError::Io(error.to_string()))?;
    Ok(Recovered { log, quarantine, pristine })
}

/// Compares the journal with the last batch in the table.
fn compare(found: &Found, mark: Mark) -> Option<Quarantine> {
    let what = match found {
        Found::Journal(_, kept) if kept.synced.batch > mark.batch => format!(
            "batch {} of the log was durable with entries up to {}, but the log on disk ends at batch {} with entries up to {}",
            kept.synced.batch,
            last_of(kept.synced.end),
            mark.batch,
            last_of(mark.end)
        ),
        Found::Journal(_, kept) => format!(
            "batch {} of the log was durable with entries up to {}, but not all between it and batch {} are on disk",
            kept.durable().batch,
            last_of(kept.durable().end),
            kept.gap_after?
        ),
        Found::Nothing => "the watermark file is missing".to_owned(),
        Found::Damaged(Some(id)) => {
            format!("the watermark file has the ID {id}, but store-id has another")
        }
        Found::Damaged(None) => "the watermark file is damaged".to_owned(),
    };
    Some(Quarantine::lost(&what))
}

/// Writes the journal's batches to the table. It may have some of them already.
fn replay(table: &dyn LogTable, kept: &Kept, found: Mark) -> Result<(), StorageFault> {
    if kept.batches.is_empty() {
        return Ok(());
    }
    let mut is_valid = true;
    let mut fill = |into: &mut dyn Edits| {
        for (_, edits) in &kept.batches {
            is_valid &= edits::replay(edits, into).is_some();
        }
        // The table can have later batches that were not journaled. If their numbers were used again, a table that lost
        // the new batches would pass for complete.
        let mut mark = kept.durable();
        mark.batch = mark.batch.max(found.batch);
        into.put(keys::MARK, &keys::encode_mark(mark));
    };
    table.write(&mut fill, true)?;
    match is_valid {
        true => Ok(()),
        false => Err(StorageFault("the log's journal is corrupt".to_owned())),
    }
}

fn last_of(end: u64) -> String {
    end.checked_sub(1).map_or_else(|| "none".to_owned(), |last| last.to_string())
}

#[derive(Default)]
struct Loaded {
    mark: Mark,
    purged: Option<super::Purged>,
    vote: Option<Bytes>,
    committed: Option<Bytes>,
}

fn load_mark(table: &dyn LogTable) -> Result<Mark, StorageFault> {
    let Some(stored) = table.get(keys::MARK)? else {
        return Ok(Mark::default());
    };
    let mark = keys::decode_mark(&stored);
    mark.ok_or_else(|| StorageFault("the log's batch mark is corrupt".to_owned()))
}

fn load(table: &dyn LogTable) -> Result<Loaded, StorageFault> {
    let corrupt = |what: &str| StorageFault(format!("the log's {what} is corrupt"));
    let mark = load_mark(table)?;
    let purged = match table.get(keys::PURGED)? {
        Some(stored) => Some(keys::decode_purged(&stored).ok_or_else(|| corrupt("purge mark"))?),
        None => None,
    };
    let first = purged.as_ref().map_or(0, |purged| purged.index + 1);
    check_ends(table, first, mark.end)?;
    Ok(Loaded {
        mark,
        purged,
        vote: table.get(keys::VOTE)?.map(Bytes::from),
        committed: table.get(keys::COMMITTED)?.map(Bytes::from),
    })
}

/// Checks that the first and last entry are where the marks say. Entries between them are checked when read.
fn check_ends(table: &dyn LogTable, first: u64, end: u64) -> Result<(), StorageFault> {
    let found = table
        .ends(&keys::entry_key(first), &keys::ENTRIES_END)?
        .map(|ends| ends.map(|key| keys::entry_index(&key)));
    let expected = (end > first).then(|| [Some(first), Some(end - 1)]);
    if end < first || found != expected {
        return Err(StorageFault(format!(
            "the log does not contain exactly the entries {first} to {}",
            last_of(end)
        )));
    }
    Ok(())
}
