//! Applies commands: clock, deduplication, compare-and-set, digest.
//!
//! Invariants, checked by `tests/machine/model/`:
//! - The digest equals that of a full scan.
//! - The same log gives the same rows, however it is divided into batches.
//! - A transaction keeps its first outcome as long as it is remembered.
//! - No encrypted record is written twice, except by restoring a snapshot, which seals the cluster.
//! - The clock never goes back.
//! - A refused transaction changes nothing but the remembered outcomes.

use crate::attempt::AttemptMark;
use crate::batch::{Batch, Table};
use crate::calendar::{Calendar, PAUSE_MS};
use crate::command::{ANY_INDEX, Command, Malformed, Outcome, Put, Transaction, Write};
use crate::dedupe::{OutcomeIndex, Outcomes, Remembered};
use crate::digest::Digest;
use crate::format_gate::FormatGate;
use crate::replica::StorageFault;
use crate::revision::{REVISION, is_revised};
use crate::row::{Row, Space, SystemKey, earlier_seal, encode_row, split_row};
use crate::scalars::{CheckpointMark, Scalars};
use crate::{format, validate};
use holdfast_types::TxnId;
use holdfast_types::limits::DEDUPE_ENTRIES;

/// What the machine keeps in memory. The rows are in the table.
pub struct Machine {
    scalars: Scalars,
    outcomes: Outcomes,
    /// Whether the row [`REVISION`] exists. It is created together with the ring of outcomes.
    has_revision: bool,
}

impl Machine {
    /// Loads the scalars from a table. An empty table gives those of a new cluster.
    pub fn load(table: &impl Table) -> Result<Self, StorageFault> {
        let scalars = match table.get(&Scalars::key())? {
            Some(row) => Scalars::decode(split_row(&row)?.1)?,
            None => Scalars::new(Digest::empty()),
        };
        let has_revision = table.get(REVISION)?.is_some();
        Ok(Self {
            outcomes: Outcomes::load(table, has_revision, scalars.txn_count)?,
            scalars,
            has_revision,
        })
    }

    /// Applies the entry at `index` and adds its changes to `batch`. Entries must be applied in order.
    ///
    /// # Errors
    /// If the disk fails, a row is corrupt, or entries are out of order. Do not use the machine afterwards.
    pub fn apply(
        &mut self,
        table: &impl Table,
        batch: &mut Batch,
        index: u64,
        command: &Command<impl AsRef<[u8]>>,
    ) -> Result<Outcome, StorageFault> {
        let last = self.scalars.last_index;
        if index <= last {
            return Err(StorageFault(format!(
                "entry {index} cannot be applied after entry {last}"
            )));
        }
        self.scalars.last_index = index;
        self.advance_time(table, batch, command.proposed_at_ms())?;
        assert!(
            self.time_ms() >= command.proposed_at_ms(),
            "the clock is not behind an applied entry"
        );
        match command {
            Command::Transaction(txn) => self.transact(table, batch, index, txn),
            Command::Tick { .. } => Ok(Outcome::Applied { index }),
            Command::Checkpoint { .. } => {
                self.scalars.note_checkpoint();
                Ok(Outcome::Applied { index })
            }
        }
    }

    /// Adds the scalars to the batch. Call it once, before writing the batch.
    pub fn save(&self, batch: &mut Batch) {
        if self.scalars.last_index > 0 {
            let row = encode_row(self.scalars.last_index, &self.scalars.encode());
            batch.put(Scalars::key(), row);
        }
    }

    /// The clock, milliseconds since the Unix epoch.
    #[must_use]
    pub const fn time_ms(&self) -> u64 {
        self.scalars.time_ms
    }

    /// Index of the last command applied; 0 before the first.
    #[must_use]
    pub const fn last_index(&self) -> u64 {
        self.scalars.last_index
    }

    /// The digest of all record and system rows.
    #[must_use]
    pub const fn digest(&self) -> &Digest {
        &self.scalars.digest
    }

    /// A hash of digest, clock and counters. Healthy nodes have equal summaries at equal indexes.
    #[must_use]
    pub fn summary(&self) -> [u8; 32] {
        self.scalars.summary()
    }

    /// The latest checkpoints, oldest first, at most [`crate::CHECKPOINTS_KEPT`].
    #[must_use]
    pub fn checkpoints(&self) -> &[CheckpointMark] {
        &self.scalars.checkpoints
    }

    /// What views of this machine's rows need to find outcomes.
    #[must_use]
    pub const fn outcomes(&self) -> &OutcomeIndex {
        &self.outcomes.index
    }

    /// Records a jump in the entry that makes it, so that no view has the one without the other.
    fn advance_time(
        &mut self,
        table: &impl Table,
        batch: &mut Batch,
        to_ms: u64,
    ) -> Result<(), StorageFault> {
        let from_ms = self.scalars.time_ms;
        self.scalars.time_ms = from_ms.max(to_ms);
        if from_ms == 0 || to_ms.saturating_sub(from_ms) <= PAUSE_MS {
            return Ok(());
        }
        let Some(format) = batch.get(table, &SystemKey::Format.to_bytes())? else {
            return Ok(());
        };
        if !format::parse(split_row(&format)?.1)
            .is_some_and(|format| FormatGate::CALENDAR.is_open_at(format))
        {
            return Ok(());
        }
        let key = SystemKey::Calendar.to_bytes();
        let old = batch.get(table, &key)?;
        let before = match &old {
            Some(row) => Calendar::decode(split_row(row)?.1)?.0,
            None => Calendar::default(),
        };
        let mut calendar = before.clone();
        calendar.note_jump((from_ms, to_ms), (to_ms - from_ms).cast_signed());
        if calendar != before {
            let put = Put { key, replaces: ANY_INDEX, value: calendar.encode() };
            self.write(batch, self.scalars.last_index, &Write::Put(put), old.as_deref());
        }
        Ok(())
    }

    fn transact(
        &mut self,
        table: &impl Table,
        batch: &mut Batch,
        index: u64,
        txn: &Transaction<impl AsRef<[u8]>>,
    ) -> Result<Outcome, StorageFault> {
        assert!(
            self.has_revision == self.outcomes.is_ring(),
            "the revision and the ring of outcomes begin together"
        );
        let id = txn.txn_id;
        if let Some(outcome) = self.outcomes.find(table, batch, id)? {
            return Ok(outcome);
        }
        let outcome =
            match check(table, batch, index, self.scalars.time_ms, txn, self.has_revision)? {
                Check::Refused(outcome) => outcome,
                Check::Passed(replaced) => {
                    assert!(id.view_index() < index, "a transaction takes effect after its view");
                    assert!(replaced.len() == txn.writes.len(), "every write has been checked");
                    for (write, old) in txn.writes.iter().zip(replaced) {
                        self.write(batch, index, write, old.as_deref());
                    }
                    if let Some(format) = txn.raises_format() {
                        self.raise_format(table, batch, index, format)?;
                    }
                    Outcome::Applied { index }
                }
            };
        let number = self.scalars.txn_count;
        self.scalars.txn_count += 1;
        let new = Remembered { id, index, outcome };
        self.outcomes.store(table, batch, number, new)
    }

    fn raise_format(
        &mut self,
        table: &impl Table,
        batch: &mut Batch,
        index: u64,
        format: u32,
    ) -> Result<(), StorageFault> {
        if FormatGate::FASTER_DIGEST.is_open_at(format) && self.scalars.digest.fast_after() == 0 {
            self.scalars.digest.set_fast_after(index);
        }
        if FormatGate::RING_AND_REVISION.is_open_at(format) {
            self.begin_revisions(table, batch, index)?;
        }
        Ok(())
    }

    pub(crate) fn begin_revisions(
        &mut self,
        table: &impl Table,
        batch: &mut Batch,
        index: u64,
    ) -> Result<(), StorageFault> {
        if !self.has_revision {
            self.outcomes.migrate(table, batch, self.scalars.txn_count)?;
            batch.put(REVISION.to_vec(), encode_row(index, &[]));
            self.has_revision = true;
        }
        Ok(())
    }

    fn write(
        &mut self,
        batch: &mut Batch,
        index: u64,
        write: &Write<impl AsRef<[u8]>>,
        old: Option<&[u8]>,
    ) {
        assert!(
            validate::is_writable(write.key()),
            "only records and system rows enter the digest"
        );
        if let Some(old) = old {
            self.scalars.digest.subtract(write.key(), old);
        }
        if self.has_revision && is_revised(write.key()) {
            batch.put(REVISION.to_vec(), encode_row(index, &[]));
        }
        match write {
            Write::Put(put) => {
                if SystemKey::Calendar.is(write.key())
                    && let Ok((calendar, _)) = Calendar::decode(put.value.as_ref())
                {
                    self.scalars.time_ms = self.scalars.time_ms.max(calendar.not_before_ms);
                }
                let row = encode_row(index, put.value.as_ref());
                self.scalars.digest.add(write.key(), &row);
                batch.put(write.key().to_vec(), row);
            }
            Write::Delete(_) => batch.delete(write.key().to_vec()),
        }
    }
}

enum Check {
    Refused(Outcome),
    /// The old row of each write.
    Passed(Vec<Option<Vec<u8>>>),
}

/// Checks a transaction against the state. The order of the checks determines which refusal is returned, so it must
/// not change.
fn check(
    table: &impl Table,
    batch: &Batch,
    index: u64,
    time_ms: u64,
    txn: &Transaction<impl AsRef<[u8]>>,
    has_revision: bool,
) -> Result<Check, StorageFault> {
    if let Err(malformed) = validate::check(txn, has_revision) {
        return Ok(Check::Refused(Outcome::Malformed(malformed)));
    }
    if !is_in_window(index, txn.txn_id) {
        return Ok(Check::Refused(Outcome::OutsideWindow));
    }
    let mark = AttemptMark::of(txn);
    if mark.is_some_and(|mark| time_ms >= mark.deadline_ms) {
        return Ok(Check::Refused(Outcome::late()));
    }
    for (key, written_at) in &txn.asserts[usize::from(mark.is_some())..] {
        let key = key.as_ref();
        if batch.written_at(table, key)? != *written_at {
            return Ok(conflict(key));
        }
    }
    let mut replaced = Vec::with_capacity(txn.writes.len());
    for write in &txn.writes {
        let row = batch.get(table, write.key())?;
        if written_at_of(row.as_deref())? != write.replaces() && !is_blind(table, batch, write)? {
            return Ok(conflict(write.key()));
        }
        if let Write::Put(put) = write
            && SystemKey::SealEpoch.is(write.key())
            && hides_seal(put.value.as_ref(), row.as_deref())?
        {
            return Ok(Check::Refused(Outcome::Malformed(Malformed::Rows)));
        }
        replaced.push(row);
    }
    Ok(Check::Passed(replaced))
}

/// Whether this is a blind write of a record. In an earlier format it conflicts, as it does on nodes of that version.
fn is_blind(
    table: &impl Table,
    batch: &Batch,
    write: &Write<impl AsRef<[u8]>>,
) -> Result<bool, StorageFault> {
    let is_record = write.key().first() == Some(&(Space::Record as u8));
    if !is_record || write.replaces() != ANY_INDEX {
        return Ok(false);
    }
    // The replica of tests has no such row, and the newest format.
    let Some(row) = batch.get(table, &SystemKey::Format.to_bytes())? else {
        return Ok(true);
    };
    let format = format::parse(split_row(&row)?.1);
    let gate = match write {
        Write::Put(_) => FormatGate::UNSHARED_ROWS,
        Write::Delete(_) => FormatGate::BLIND_DELETES,
    };
    Ok(format.is_some_and(|format| gate.is_open_at(format)))
}

/// Whether a new value of the row [`SystemKey::SealEpoch`] names another last seal than the old row. Nodes that have not
/// seen that seal yet would keep their keys.
fn hides_seal(value: &[u8], old: Option<&[u8]>) -> Result<bool, StorageFault> {
    let last = old.map(Row::decode).transpose()?.map_or(0, |row| row.last_seal());
    Ok(earlier_seal(value).is_some_and(|named| named != last))
}

/// Whether the transaction's outcome would still be remembered if it had been applied before `index`. It can only
/// have been applied after the index of its view, and each entry has at most one transaction, so outcomes are kept
/// for at least `DEDUPE_ENTRIES` entries.
fn is_in_window(index: u64, txn_id: TxnId) -> bool {
    let age = index.checked_sub(txn_id.view_index());
    age.is_some_and(|age| (1..=DEDUPE_ENTRIES).contains(&age))
}

fn conflict(key: &[u8]) -> Check {
    Check::Refused(Outcome::Conflict { key: key.to_vec() })
}

fn written_at_of(row: Option<&[u8]>) -> Result<u64, StorageFault> {
    row.map_or(Ok(0), |row| Ok(split_row(row)?.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Delete;
    use crate::scalars::CHECKPOINTS_KEPT;
    use crate::testing::MemoryTable;

    fn empty() -> Machine {
        Machine::load(&MemoryTable::default()).unwrap()
    }

    #[test]
    #[should_panic = "only records and system rows enter the digest"]
    fn write_of_the_scalars_fails_an_assertion() {
        let write: Write = Write::Delete(Delete { key: Scalars::key(), replaces: 1 });
        empty().write(&mut Batch::new(), 2, &write, None);
    }

    #[test]
    #[should_panic = "only the latest checkpoints are kept"]
    fn surplus_checkpoint_fails_an_assertion() {
        let mut scalars = empty().scalars;
        scalars.checkpoints =
            vec![CheckpointMark { index: 0, summary: [0; 32] }; CHECKPOINTS_KEPT + 1];
        scalars.note_checkpoint();
    }
}
