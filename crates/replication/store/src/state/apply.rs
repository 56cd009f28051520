//! Applies committed entries. Each call writes one batch with rows, scalars, applied position and membership, so
//! after a crash the state is always at the end of a call.
//!
//! The store's own rows begin with byte 0, which no space of the machine uses:
//! ```text
//! 0 ‖ "applied"     index (8, big endian) ‖ the caller's log id
//! 0 ‖ "membership"  the caller's membership
//! 0 ‖ "format"      1
//! ```

use super::cache::Lookup;
use super::generation::Generation;
use crate::disk::{Edits, StateMode, StateTable};
use crate::failpoint::step;
use bytes::Bytes;
use holdfast_machine::{Batch, Command, Machine, Outcome, Position, Row, StorageFault, Table};
use std::sync::Arc;

const APPLIED: &[u8] = b"\0applied";
const MEMBERSHIP: &[u8] = b"\0membership";
const FORMAT_KEY: &[u8] = b"\0format";
const FORMAT: &[u8] = b"1";

/// One committed entry.
pub struct ApplyEntry {
    /// Its log index.
    pub index: u64,
    /// The caller's log id, stored as the last applied one.
    pub log_id: Bytes,
    /// What it does.
    pub payload: Payload,
}

/// The effect of an entry on the state.
pub enum Payload {
    /// Only advances the applied position.
    Blank,
    /// Stores the caller's membership.
    Membership(Bytes),
    /// Passes an encoded [`Command`] to the machine.
    Command(Bytes),
}

/// The applied position.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Applied {
    /// The caller's log id of the last entry applied.
    pub log_id: Option<Bytes>,
    /// The caller's last membership applied.
    pub membership: Option<Bytes>,
    /// Index and clock.
    pub position: Position,
}

/// The newest rows of a generation, which has applied the log up to an index.
struct Latest<'a>(&'a Generation, u64);

impl Table for Latest<'_> {
    /// The machine gets only rows that it is about to replace, so they are not added to the cache.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        let Self(generation, index) = self;
        match generation.cache.read(key, *index, <[u8]>::to_vec) {
            Lookup::Hit(row) => Ok(row),
            Lookup::Miss => generation.table.get(key),
        }
    }

    fn written_at(&self, key: &[u8]) -> Result<u64, StorageFault> {
        let Self(generation, index) = self;
        if let Lookup::Hit(written_at) = generation.cache.read(key, *index, Row::written_at) {
            return written_at.unwrap_or(Ok(0));
        }
        let row = generation.table.get(key)?;
        generation.cache.add(key, row.as_deref(), *index);
        row.map_or(Ok(0), |row| Row::written_at(&row))
    }
}

/// The only writer of the state, with everything it keeps in memory.
pub(crate) struct Applier {
    pub(crate) generation: Arc<Generation>,
    pub(crate) machine: Machine,
    pub(crate) applied: Applied,
}

impl Applier {
    /// Reads the applied position of a generation. Writes the format into a new one.
    pub(crate) fn load(generation: Generation) -> Result<Self, StorageFault> {
        let table = Latest(&generation, 0);
        match table.get(FORMAT_KEY)?.as_deref() {
            Some(FORMAT) => {}
            Some(_) => {
                let text = "the state was written by another version".to_owned();
                return Err(StorageFault(text));
            }
            None if generation.mode == StateMode::Inspect => {}
            None => {
                step("write the state");
                let fill = &mut |batch: &mut dyn Edits| batch.put(FORMAT_KEY, FORMAT);
                generation.table.write(fill)?;
            }
        }
        let machine = Machine::load(&table)?;
        let applied = load_applied(&table, &machine)?;
        generation.cache.replace(Batch::new(), applied.position.index);
        Ok(Self { machine, applied, generation: Arc::new(generation) })
    }

    /// Applies entries and writes the result.
    pub(crate) fn apply(
        &mut self,
        entries: Vec<ApplyEntry>,
    ) -> Result<Vec<Option<Outcome>>, StorageFault> {
        let mut rows = Batch::new();
        let mut outcomes = Vec::with_capacity(entries.len());
        let mut moved = self.applied.clone();
        for entry in entries {
            if moved.log_id.is_some() && entry.index != moved.position.index + 1 {
                return Err(StorageFault(format!(
                    "entry {} cannot be applied after entry {}",
                    entry.index, moved.position.index
                )));
            }
            moved.position.index = entry.index;
            moved.log_id = Some(entry.log_id);
            outcomes.push(match entry.payload {
                Payload::Blank => None,
                Payload::Membership(membership) => {
                    moved.membership = Some(membership);
                    None
                }
                Payload::Command(encoded) => {
                    let command = Command::borrow_from(&encoded).ok_or_else(|| {
                        StorageFault(format!("entry {} cannot be decoded", entry.index))
                    })?;
                    let table = Latest(&self.generation, self.applied.position.index);
                    let applied = self.machine.apply(&table, &mut rows, entry.index, &command);
                    Some(applied?)
                }
            });
        }
        self.machine.save(&mut rows);
        moved.position.time_ms = self.machine.time_ms();
        step("write the state");
        let fill = &mut |batch: &mut dyn Edits| collect(batch, &rows, &self.applied, &moved);
        self.generation.table.write(fill)?;
        self.generation.cache.replace(rows, moved.position.index);
        self.applied = moved;
        Ok(outcomes)
    }
}

fn collect(batch: &mut dyn Edits, rows: &Batch, before: &Applied, applied: &Applied) {
    for (key, row) in rows.iter() {
        match row {
            Some(row) => batch.put(key, row),
            None => batch.delete(key),
        }
    }
    if let Some(log_id) = &applied.log_id {
        let mut value = applied.position.index.to_be_bytes().to_vec();
        value.extend_from_slice(log_id);
        batch.put(APPLIED, &value);
    }
    if let Some(membership) = &applied.membership
        && applied.membership != before.membership
    {
        batch.put(MEMBERSHIP, membership);
    }
}

fn load_applied(table: &impl Table, machine: &Machine) -> Result<Applied, StorageFault> {
    let mut applied =
        Applied { membership: table.get(MEMBERSHIP)?.map(Bytes::from), ..Applied::default() };
    applied.position.time_ms = machine.time_ms();
    if let Some(value) = table.get(APPLIED)? {
        let (index, log_id) = split_applied(&value)?;
        applied.position.index = index;
        applied.log_id = Some(Bytes::copy_from_slice(log_id));
    }
    if applied.position.index < machine.last_index() {
        let text = "the applied position is behind the machine's".to_owned();
        return Err(StorageFault(text));
    }
    Ok(applied)
}

/// The index of the last applied entry, without loading the machine.
pub(super) fn applied_index(table: &dyn StateTable) -> Result<Option<u64>, StorageFault> {
    table.get(APPLIED)?.map(|it| Ok(split_applied(&it)?.0)).transpose()
}

fn split_applied(value: &[u8]) -> Result<(u64, &[u8]), StorageFault> {
    let (index, log_id) = value
        .split_first_chunk::<8>()
        .ok_or_else(|| StorageFault("the applied position is corrupt".to_owned()))?;
    Ok((u64::from_be_bytes(*index), log_id))
}
