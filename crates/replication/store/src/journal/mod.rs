//! The latest batches of the log, in a file of their own.
//!
//! A batch can be acknowledged once it is durable here. The log table gets it too, but does not sync it: after a crash, the
//! batches are written to the table again. So each batch costs one `fdatasync`, of blocks that already exist. When the file is
//! full, the table is synced, and the file is used from its start again.
//!
//! The batches also show what the table must contain. RocksDB silently opens a damaged write-ahead log as a shorter one. A
//! node that loses a vote or an acknowledged entry that way could help elect a leader that lacks committed entries. Batches
//! have numbers, so a gap is found.
//!
//! ```text
//! 2 pages     marks, written alternately: the last batch that the table has synced; two copies in each page
//! the rest    the batches after that one, each twice, each from the start of a page
//! ```
//! A torn write can damage only what it writes, on which nothing relies yet; a flipped bit damages only one copy.
//!
//! Invariants, checked by `crash.rs` and `tests/store/memory.rs`:
//! - the table gets a batch after this file, unless the batch only adds what may be lost;
//! - all batches that were written here since the last mark are here, without gaps.

use crate::disk::{Access, Disk, DiskFile};
use crate::failpoint::step;
use crate::files::read_whole;
use holdfast_types::StoreId;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

const PAGE: usize = 4096;
const MARKS: usize = 2 * PAGE;
const COPY_AT: [usize; 2] = [0, PAGE / 2];
/// Begins a mark if no batch follows. Older versions know only such marks, so they refuse a file that is in use.
const CLOSED: &[u8; 8] = b"HFMARK\0\x01";
const IN_USE: &[u8; 8] = b"HFMARK\0\x02";
const SLOT: usize = 8 + 16 + 8 + 8 + 8 + 4;
const BATCH: &[u8; 8] = b"HFBATCH\x01";
/// Magic number, store, the batch before, batch, end, length and checksum.
const HEAD: usize = 8 + 16 + 8 + 8 + 8 + 4 + 4;
/// Maximum size in bytes of the journal's reused write buffer. A larger one is freed after use.
const BUFFER_MAX: usize = 256 << 10;

/// A batch, and what the log contains after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Mark {
    /// Number of the batch; 0 before the first.
    pub(crate) batch: u64,
    /// One more than the last log index at that time; 0 for an empty log.
    pub(crate) end: u64,
}

pub(crate) struct Journal {
    file: Box<dyn DiskFile>,
    store_id: StoreId,
    /// Number of the next mark; its parity selects the page.
    generation: u64,
    /// Bytes for batches.
    room: usize,
    /// Where the next batch begins in them.
    at: usize,
    /// The last batch written here, or that of the mark.
    last: u64,
    buffer: Vec<u8>,
}

/// What the file says about the log.
pub(crate) struct Kept {
    /// The last batch that the table has synced.
    pub(crate) synced: Mark,
    /// The changes of the batches after it, in order.
    pub(crate) batches: Vec<(Mark, Vec<u8>)>,
    /// The last batch before a gap, if there is one.
    pub(crate) gap_after: Option<u64>,
}

impl Kept {
    /// The last batch that is known to have been durable.
    pub(crate) fn durable(&self) -> Mark {
        self.batches.last().map_or(self.synced, |(mark, _)| *mark)
    }
}

/// What was read from the file.
pub(crate) enum Found {
    Journal(Journal, Kept),
    /// There is no file.
    Nothing,
    /// The file has no intact mark of this store. It may have one of another.
    Damaged(Option<StoreId>),
}

impl Journal {
    /// Creates the file with the mark 0.
    pub(crate) fn create(
        disk: &dyn Disk,
        path: &Path,
        store_id: StoreId,
        room: usize,
    ) -> io::Result<Self> {
        let file = disk.file(path, Access::Create)?;
        file.set_len(MARKS as u64)?;
        let mut journal = Self::new(file, store_id, 0, room);
        journal.restart(Mark::default())?;
        if let Some(dir) = path.parent() {
            disk.sync_dir(dir)?;
        }
        Ok(journal)
    }

    const fn new(file: Box<dyn DiskFile>, store_id: StoreId, generation: u64, room: usize) -> Self {
        Self { file, store_id, generation, room, at: 0, last: 0, buffer: Vec::new() }
    }

    /// Reads the file. Before batches can be written, [`Journal::reopen`] must be called.
    pub(crate) fn load(
        disk: &dyn Disk,
        path: &Path,
        store_id: StoreId,
        room: usize,
    ) -> io::Result<Found> {
        let file = match disk.file(path, Access::Write) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
            Err(error) => return Err(error),
        };
        let content = read_whole(&*file)?;
        Ok(match kept(&content, store_id) {
            Some((kept, generation)) => {
                Found::Journal(Self::new(file, store_id, generation + 1, room), kept)
            }
            None => Found::Damaged(slots(&content).next().map(|slot| slot.store_id)),
        })
    }

    /// Whether the file records a batch, of any store.
    pub(crate) fn is_used(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
        let file = match disk.file(path, Access::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error),
        };
        let content = read_whole(&*file)?;
        Ok(content.len() > MARKS || slots(&content).any(|slot| slot.mark.batch > 0))
    }

    /// Makes a batch durable. False if there is no room for it: then [`Journal::restart`] is due.
    pub(crate) fn append(&mut self, mark: Mark, edits: &[u8]) -> io::Result<bool> {
        let len = (HEAD + edits.len()).next_multiple_of(PAGE);
        if self.at + 2 * len > self.room {
            return Ok(false);
        }
        let buffer = &mut self.buffer;
        buffer.clear();
        buffer.reserve(2 * len);
        buffer.extend_from_slice(BATCH);
        buffer.extend_from_slice(&self.store_id.0);
        for number in [self.last, mark.batch, mark.end] {
            buffer.extend_from_slice(&number.to_be_bytes());
        }
        // Fits, because it fits into the file.
        let edits_len = u32::try_from(edits.len()).map_err(io::Error::other)?;
        buffer.extend_from_slice(&edits_len.to_be_bytes());
        let sum = checksum(buffer, edits);
        buffer.extend_from_slice(&sum.to_be_bytes());
        buffer.extend_from_slice(edits);
        buffer.resize(len, 0);
        buffer.extend_from_within(..);
        step("write a batch");
        let at = (MARKS + self.at) as u64;
        self.file.write_all_at(buffer, at)?;
        step("sync a batch");
        self.file.sync()?;
        if buffer.capacity() > BUFFER_MAX {
            *buffer = Vec::new();
        }
        self.at += 2 * len;
        self.last = mark.batch;
        Ok(true)
    }

    /// Makes the loaded batches durable. The last one may be from a process that ended before its sync.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// Records that the table has synced everything up to a batch, and uses the file from its start again.
    pub(crate) fn restart(&mut self, synced: Mark) -> io::Result<()> {
        self.record(IN_USE, synced)
    }

    /// The same for a file that may have been closed. Replaces both marks: after a crash, an older version would take one that
    /// is left for the newest, and not miss the batches that only this file has.
    pub(crate) fn reopen(&mut self, synced: Mark) -> io::Result<()> {
        self.restart(synced)?;
        self.restart(synced)
    }

    /// The same, and removes the remains of earlier batches, which contain purged entries. Both marks are replaced first,
    /// so that recovery needs none of these batches, whichever mark it finds.
    pub(crate) fn erase(&mut self, synced: Mark) -> io::Result<()> {
        self.reopen(synced)?;
        step("truncate the journal");
        self.file.set_len(MARKS as u64)?;
        self.file.sync()
    }

    /// Like [`Journal::restart`], but no batch follows. Older versions can then open the directory.
    pub(crate) fn close(&mut self, synced: Mark) -> io::Result<()> {
        self.record(CLOSED, synced)
    }

    fn record(&mut self, magic: &[u8; 8], synced: Mark) -> io::Result<()> {
        let page = page_of(magic, self.store_id, self.generation, synced);
        let at = (self.generation % 2) * PAGE as u64;
        step("write a mark");
        self.file.write_all_at(&page, at)?;
        step("sync a mark");
        self.file.sync()?;
        self.generation += 1;
        (self.at, self.last) = (0, synced.batch);
        Ok(())
    }
}

fn page_of(magic: &[u8; 8], store_id: StoreId, generation: u64, mark: Mark) -> Vec<u8> {
    let mut slot = Vec::with_capacity(SLOT);
    slot.extend_from_slice(magic);
    slot.extend_from_slice(&store_id.0);
    for number in [generation, mark.batch, mark.end] {
        slot.extend_from_slice(&number.to_be_bytes());
    }
    slot.extend_from_slice(&crc32fast::hash(&slot).to_be_bytes());
    let mut page = vec![0; PAGE];
    for copy in COPY_AT {
        page[copy..copy + SLOT].copy_from_slice(&slot);
    }
    page
}

fn checksum(head: &[u8], edits: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(head);
    hasher.update(edits);
    hasher.finalize()
}

/// What a file says, with the generation of its newest mark. `None` without an intact mark of this store.
///
/// It takes the whole content, so that a failed read cannot pass for a torn write at the end.
pub(crate) fn kept(file: &[u8], store_id: StoreId) -> Option<(Kept, u64)> {
    let ours = slots(file).filter(|slot| slot.store_id == store_id);
    let newest = ours.max_by_key(|slot| slot.generation)?;
    let mut found = BTreeMap::new();
    let mut at = MARKS;
    while at < file.len() {
        let batch = parse_batch(&file[at..], store_id);
        at +=
            batch.as_ref().map_or(PAGE, |batch| (HEAD + batch.edits.len()).next_multiple_of(PAGE));
        // Batches up to the newest mark are left over from before the journal restarted.
        if let Some(batch) = batch.filter(|batch| batch.mark.batch > newest.mark.batch) {
            found.entry(batch.mark.batch).or_insert(batch);
        }
    }
    let mut kept = Kept { synced: newest.mark, batches: Vec::new(), gap_after: None };
    for batch in found.into_values() {
        let last = kept.durable().batch;
        if batch.after != last && kept.gap_after.is_none() {
            kept.gap_after = Some(last);
        }
        kept.batches.push((batch.mark, batch.edits));
    }
    Some((kept, newest.generation))
}

struct Batch {
    /// The batch before.
    after: u64,
    mark: Mark,
    edits: Vec<u8>,
}

fn parse_batch(from: &[u8], store_id: StoreId) -> Option<Batch> {
    let (head, body) = from.split_first_chunk::<HEAD>()?;
    let (described, sum) = head.split_last_chunk::<4>()?;
    let (id, rest) = described.strip_prefix(BATCH)?.split_first_chunk::<16>()?;
    let number = |at: usize| Some(u64::from_be_bytes(rest.get(at..at + 8)?.try_into().ok()?));
    let len = u32::from_be_bytes(rest.get(24..)?.try_into().ok()?);
    let edits = body.get(..usize::try_from(len).ok()?)?;
    if *id != store_id.0 || checksum(described, edits) != u32::from_be_bytes(*sum) {
        return None;
    }
    Some(Batch {
        after: number(0)?,
        mark: Mark { batch: number(8)?, end: number(16)? },
        edits: edits.to_vec(),
    })
}

struct Slot {
    store_id: StoreId,
    generation: u64,
    mark: Mark,
}

/// All intact slots.
fn slots(file: &[u8]) -> impl Iterator<Item = Slot> {
    let places = (0..2).flat_map(|page| COPY_AT.map(|copy| page * PAGE + copy));
    places.filter_map(|at| parse_slot(file.get(at..)?.first_chunk()?))
}

fn parse_slot(slot: &[u8; SLOT]) -> Option<Slot> {
    let (body, sum) = slot.split_last_chunk::<4>()?;
    if crc32fast::hash(body) != u32::from_be_bytes(*sum) {
        return None;
    }
    let marked = body.strip_prefix(IN_USE).or(body.strip_prefix(CLOSED))?;
    let (id, rest) = marked.split_first_chunk::<16>()?;
    let number = |at: usize| {
        let bytes = rest.get(at..at + 8)?.try_into().ok()?;
        Some(u64::from_be_bytes(bytes))
    };
    Some(Slot {
        store_id: StoreId(*id),
        generation: number(0)?,
        mark: Mark { batch: number(8)?, end: number(16)? },
    })
}

#[cfg(test)]
mod tests;
