//! Reads applied transactions from the log, and cuts them into segments. It never pins the log, and commits nothing.

use super::name::{SegmentName, Timeline, time_text};
use super::segment::{
    ArchivedTxn, ChainLinks, SEGMENT_BYTES_MAX, Segment, SegmentHeader, SegmentKey, append,
    is_record, next_link,
};
use crate::instance::Instance;
use crate::probe;
use crate::snapshot::Snapshot;
use crate::snapshot::format::fingerprint;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{
    AppliedIndexes, Calendar, Key, Position, Replica, StorageFault, SystemKey, Transaction, View,
    Write,
};
use holdfast_types::limits::TXN_BYTES_MAX;
use holdfast_types::{ClusterId, TxnId};
use serde_bytes::Bytes;

/// Size in bytes of the part of the log that is read at once.
const LOG_PART_BYTES: usize = 256 * 1024;
/// A segment is full at this size in bytes.
const FULL_BYTES: usize = 2 * 1024 * 1024;

const _: () = assert!(2 * FULL_BYTES + TXN_BYTES_MAX < SEGMENT_BYTES_MAX);

/// The system rows whose change ends a chain: those that a snapshot contains or depends on. Segments cannot carry
/// system rows, because `NextRootKeys` leads from retired root keys to new ones.
const ENDING_ROWS: [SystemKey; 8] = [
    SystemKey::SealConfig,
    SystemKey::Keyring,
    SystemKey::Format,
    SystemKey::Calendar,
    SystemKey::Restore,
    SystemKey::Restored,
    SystemKey::RecoveredAt,
    SystemKey::EndedBefore,
];

/// What all segments of a chain share.
#[derive(Clone)]
pub struct ArchiveChain {
    id: u64,
    /// An index up to which none of [`ENDING_ROWS`] has changed since the chain began.
    valid_at: u64,
    cluster: ClusterId,
    timeline: Timeline,
    calendar: Calendar,
    key: SegmentKey,
}

/// A file for the archive.
pub struct NewSegment {
    pub name: SegmentName,
    pub bytes: Vec<u8>,
}

/// The result of reading a part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogProgress {
    /// More entries are applied.
    Behind,
    CaughtUp,
    /// The next entry needs a new chain with a new base.
    ChainEnded,
    /// The next entry was purged, or its outcome is forgotten.
    Gap,
}

/// Builds the next segment of a chain.
pub struct SegmentCollector {
    chain: ArchiveChain,
    predecessor: Option<SegmentName>,
    /// The index at which the previous segment ended.
    after: u64,
    /// How far the log has been read.
    position: Position,
    links: ChainLinks,
    last_txn: Option<(TxnId, u64)>,
    /// The encoded transactions since the previous segment.
    transactions: Vec<u8>,
    changed_ms: Option<u64>,
    probe_key: Key,
}

impl Txn {
    /// See [`crate::snapshot::SnapshotHeader::fingerprint`].
    pub fn cluster_fingerprint(&self) -> Result<String, TxnError> {
        Ok(fingerprint(self.keys.cluster, Instance::of(&*self.view)?.id))
    }

    fn timeline(&self) -> Result<Timeline, StorageFault> {
        let mut history = blake3::Hasher::new_derive_key("holdfast timeline v1");
        history.update(&self.calendar().changed_ms().to_be_bytes());
        for key in [SystemKey::Restored, SystemKey::RecoveredAt] {
            history.update(
                &self.view.get(&key.to_bytes())?.map(|row| row.encode()).unwrap_or_default(),
            );
        }
        let halves = [blake3::hash(&self.keys.cluster.0), history.finalize()];
        Ok(Timeline(u64::from_be_bytes(std::array::from_fn(|at| halves[at / 4].as_bytes()[at]))))
    }

    /// Whether the chain of this segment can still be continued.
    pub fn continues_chain(&self, name: &SegmentName) -> Result<bool, TxnError> {
        Ok(self.timeline()? == name.timeline && ending_after(&*self.view, name.upto)?.is_none())
    }

    /// Begins a chain after the state of this transaction.
    pub fn begin_chain(&mut self) -> Result<SegmentCollector, TxnError> {
        let (mut id, position) = ([0; 8], self.view.position());
        self.keys.environment.fill(&mut id);
        Ok(SegmentCollector {
            chain: ArchiveChain {
                id: u64::from_be_bytes(id),
                valid_at: position.index,
                cluster: self.keys.cluster,
                timeline: self.timeline()?,
                calendar: self.calendar().clone(),
                key: SegmentKey::of(&self.keys.root_key),
            },
            predecessor: None,
            after: position.index,
            position,
            links: ChainLinks::at([0; 32]),
            last_txn: None,
            transactions: Vec::new(),
            changed_ms: None,
            probe_key: self.encrypt_name(&probe::name())?.key.clone(),
        })
    }

    /// Continues a chain after one of its segments. `None` unless that is authentic and part of this state's history,
    /// which it is not after all disks were rolled back.
    pub fn resume_chain(
        &mut self,
        last: &Segment<'_>,
    ) -> Result<Option<SegmentCollector>, TxnError> {
        let (mut collector, header) = (self.begin_chain()?, &last.signed.header);
        let is_own = match header.last_txn {
            Some((id, index)) => {
                AppliedIndexes::new(&*self.view).took_effect(id, index)? == Some(true)
            }
            None => false,
        };
        if !is_own
            || header.name.upto > collector.after
            || !collector.chain.key.accepts(&last.signed)
            || !self.continues_chain(&header.name)?
        {
            return Ok(None);
        }
        collector.chain.id = header.name.chain;
        collector.continue_after(header);
        Ok(Some(collector))
    }
}

/// An index after this one at which the chain has ended at the latest.
fn ending_after(view: &dyn View, index: u64) -> Result<Option<u64>, StorageFault> {
    let written: Result<Vec<u64>, _> =
        ENDING_ROWS.iter().map(|row| view.written_at(&row.to_bytes())).collect();
    Ok(written?.into_iter().filter(|at| *at > index).min())
}

impl ArchiveChain {
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Whether a snapshot that was taken before this transaction began can be a base of the chain.
    pub fn lasts_until(&self, txn: &Txn) -> Result<bool, TxnError> {
        Ok(ending_after(&*txn.view, self.valid_at)?.is_none())
    }

    /// The file that makes a saved snapshot a base of the chain.
    #[must_use]
    pub fn anchor(&self, base: &Snapshot) -> NewSegment {
        let (index, time_ms) = (base.header.index, base.header.time_ms);
        assert!(index >= self.valid_at, "a base is not older than its chain");
        self.sign(
            self.header(index, Position { index, time_ms }, ChainLinks::at(base.end.digest)),
            &[],
        )
    }

    fn header(&self, after: u64, end: Position, links: ChainLinks) -> SegmentHeader {
        let name = SegmentName {
            time: time_text(end.time_ms),
            date_ms: self.calendar.date(end.time_ms).unix_ms(),
            upto: end.index,
            after,
            timeline: self.timeline,
            chain: self.id,
        };
        SegmentHeader {
            name,
            cluster: self.cluster,
            time_ms: end.time_ms,
            predecessor: None,
            links,
            last_txn: None,
        }
    }

    fn sign(&self, header: SegmentHeader, transactions: &[u8]) -> NewSegment {
        NewSegment { name: header.name.clone(), bytes: self.key.sign(header, transactions) }
    }
}

impl SegmentCollector {
    #[must_use]
    pub const fn chain(&self) -> &ArchiveChain {
        &self.chain
    }

    /// The cluster time up to which the log was read.
    #[must_use]
    pub const fn time_ms(&self) -> u64 {
        self.position.time_ms
    }

    /// The cluster time of the first change in the next segment. The built-in probe does not count, so that an idle cluster
    /// has no changes.
    #[must_use]
    pub const fn changed_ms(&self) -> Option<u64> {
        self.changed_ms
    }

    /// Whether the segment must be cut before more is read.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.transactions.len() >= FULL_BYTES
    }

    /// Adds the next part of the log. It also works on a node that was sealed since.
    pub fn read(&mut self, replica: &dyn Replica) -> Result<LogProgress, StorageFault> {
        let applied = replica.view()?.position().index;
        let Some(log) = replica.read_log(self.position.index, LOG_PART_BYTES)? else {
            return Ok(LogProgress::Gap);
        };
        // It is taken afterwards, so that it has the outcomes of all these entries.
        let view = replica.view()?;
        let mut outcomes = AppliedIndexes::new(&*view);
        // The state machine writes the calendar also without a transaction.
        let ending = ending_after(&*view, self.chain.valid_at)?.unwrap_or(u64::MAX);
        let is_stalled = log.upto == self.position.index;
        for (index, txn) in log.transactions.iter().take_while(|(index, _)| *index < ending) {
            let ends = |write: &Write| ENDING_ROWS.iter().any(|row| row.is(write.key()));
            match outcomes.took_effect(txn.txn_id, *index)? {
                None => return Ok(LogProgress::Gap),
                Some(true) if txn.writes.iter().any(ends) => return Ok(LogProgress::ChainEnded),
                Some(true) => self.add(*index, txn),
                Some(false) => {}
            }
            self.advance(*index, txn.proposed_at_ms);
        }
        if log.upto >= ending {
            return Ok(LogProgress::ChainEnded);
        }
        self.advance(log.upto, log.time_ms);
        Ok(if log.upto >= applied || is_stalled {
            LogProgress::CaughtUp
        } else {
            LogProgress::Behind
        })
    }

    fn advance(&mut self, index: u64, time_ms: u64) {
        assert!(index >= self.position.index, "the log is read in order");
        self.position = Position { index, time_ms: self.position.time_ms.max(time_ms) };
    }

    fn add(&mut self, index: u64, txn: &Transaction) {
        let records = txn.writes.iter().filter(|write| is_record(write.key()));
        let writes: Vec<_> = records
            .map(|write| match write {
                Write::Put(put) => (Bytes::new(&put.key), Some(Bytes::new(&put.value))),
                Write::Delete(delete) => (Bytes::new(&delete.key), None),
            })
            .collect();
        if writes.is_empty() {
            return;
        }
        let (start, time_ms) = (self.transactions.len(), txn.proposed_at_ms);
        if writes.iter().any(|(key, _)| ***key != self.probe_key) {
            self.changed_ms.get_or_insert(time_ms);
        }
        self.transactions =
            append(&ArchivedTxn { index, time_ms, writes }, std::mem::take(&mut self.transactions));
        self.links.end = next_link(&self.links.end, &self.transactions[start..]);
        self.last_txn = Some((txn.txn_id, index));
    }

    /// Ends the segment. `None` if no log entry was read since the last one.
    pub fn cut(&mut self) -> Option<NewSegment> {
        if self.position.index == self.after {
            return None;
        }
        let header = SegmentHeader {
            predecessor: self.predecessor.take(),
            last_txn: self.last_txn,
            ..self.chain.header(self.after, self.position, self.links)
        };
        self.continue_after(&header);
        let segment = self.chain.sign(header, &self.transactions);
        self.transactions.clear();
        Some(segment)
    }

    fn continue_after(&mut self, last: &SegmentHeader) {
        self.predecessor = Some(last.name.clone());
        self.after = last.name.upto;
        self.position = Position { index: self.after, time_ms: last.time_ms };
        self.links = ChainLinks::at(last.links.end);
        (self.last_txn, self.changed_ms) = (last.last_txn, None);
    }
}
