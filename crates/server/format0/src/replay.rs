//! The rows of a node of format 0 after the last entry of its log.
//!
//! The state has no write-ahead log, so acknowledged writes may be in the Raft log alone. A later release that was
//! started on the directory has refused those entries and advanced the applied index past them. Its stored outcomes show
//! which they are. Both kinds are applied here, in memory, by the rules of format 0.

use crate::error::MigrateError;
use holdfast_consensus::{NodeRecord, read_log_id};
use holdfast_machine::{
    Command, Key, Malformed, Outcome, Row, Space, SystemKey, Transaction, View as _, Write,
};
use holdfast_proto::peer::v1 as pb;
use holdfast_store::{LogStore, Options, StateView, Stores};
use holdfast_types::TxnId;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Maximum number of rows in the read set of a transaction in storage format 0.
const ASSERTS_MAX: usize = 4096;
/// Maximum number of writes per transaction in storage format 0.
const WRITES_MAX: usize = 4096;
/// Maximum size of a transaction in storage format 0 in bytes.
const BYTES_MAX: usize = 8 << 20;

const PAGE_ROWS: usize = 1024;
const PAGE_BYTES: usize = 4 << 20;

/// A log id. Raft compares logs by these fields, in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogId {
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) index: u64,
}

/// A transaction and the index of its entry.
type Logged = (u64, TxnId);

pub(crate) struct OldNode {
    state: StateView,
    /// What the replayed entries changed; `None` for a deletion.
    changes: BTreeMap<Key, Option<Row>>,
    pub(crate) membership: pb::Membership,
    pub(crate) last: LogId,
    /// The term of the node's vote.
    pub(crate) term: u64,
    pub(crate) time_ms: u64,
    /// Refused transactions that the log no longer has.
    pub(crate) lost: usize,
    stores: Stores,
}

impl OldNode {
    pub(crate) fn open(copy: &Path) -> Result<Self, MigrateError> {
        let stores = holdfast_store::open(copy, &Options::default())?;
        if let Some(quarantine) = &stores.quarantine {
            return Err(MigrateError::Quarantined(quarantine.what.clone()));
        }
        let applied = stores.state.applied();
        let membership = applied
            .membership
            .map(pb::StoredMembership::decode)
            .transpose()
            .map_err(|_| MigrateError::Corrupt("the membership"))?;
        let last = applied
            .log_id
            .as_deref()
            .map(read_log_id)
            .transpose()
            .map_err(|_| MigrateError::Corrupt("the applied log id"))?
            .map(|(index, term, leader)| LogId { term, leader, index });
        let vote = stores
            .log
            .vote()
            .as_deref()
            .map(holdfast_consensus::read_vote)
            .transpose()
            .map_err(|_| MigrateError::Corrupt("the vote"))?;
        let mut node = Self {
            state: stores.state.view(),
            changes: BTreeMap::new(),
            membership: membership.and_then(|stored| stored.membership).unwrap_or_default(),
            last: last.unwrap_or_default(),
            term: vote.map_or(0, |(term, ..)| term),
            time_ms: applied.position.time_ms,
            lost: 0,
            stores,
        };
        node.replay(last)?;
        Ok(node)
    }

    fn replay(&mut self, applied: Option<LogId>) -> Result<(), MigrateError> {
        let (mut seen, mut refused) = self.outcomes()?;
        let log = std::sync::Arc::clone(&self.stores.log);
        for_each_entry(&log, |id, payload| {
            let is_applied = applied.is_some_and(|applied| id.index <= applied.index);
            // A crash can leave entries of a former leader behind an applied entry that replaced them.
            if !is_applied && id < self.last {
                return Ok(());
            }
            self.last = self.last.max(id);
            match payload {
                pb::entry::Payload::Membership(members) if !is_applied => self.membership = members,
                pb::entry::Payload::Command(bytes) => {
                    let command =
                        Command::from_bytes(&bytes).ok_or(MigrateError::Corrupt("a log entry"))?;
                    self.time_ms = self.time_ms.max(command.proposed_at_ms());
                    if let Command::Transaction(txn) = command
                        && (refused.remove(&(id.index, txn.txn_id))
                            || !is_applied && seen.insert(txn.txn_id))
                        && self.accepts(&txn)?
                    {
                        self.write(id.index, txn.writes);
                    }
                }
                _ => {}
            }
            Ok(())
        })?;
        self.lost = refused.len();
        Ok(())
    }

    /// The transactions that the state has an outcome for, and those of them that only a later release refuses.
    fn outcomes(&self) -> Result<(BTreeSet<TxnId>, BTreeSet<Logged>), MigrateError> {
        let (mut seen, mut refused) = (BTreeSet::new(), BTreeSet::new());
        self.for_each(&[Space::Dedupe as u8], |key, row| {
            let id = key[1..].try_into().map(TxnId);
            let (Ok(id), Ok(outcome)) = (id, postcard::from_bytes::<Outcome>(&row.value)) else {
                return Err(MigrateError::Corrupt("the outcome of a transaction"));
            };
            seen.insert(id);
            if matches!(outcome, Outcome::OutsideWindow | Outcome::Malformed(Malformed::Record)) {
                refused.insert((row.written_at, id));
            }
            Ok(())
        })?;
        Ok((seen, refused))
    }

    /// Whether the state machine of format 0 applies the transaction.
    fn accepts(&self, txn: &Transaction) -> Result<bool, MigrateError> {
        let asserts = txn.asserts.iter().map(|(key, at)| (key.as_slice(), *at));
        let writes = txn.writes.iter().map(|write| (write.key(), write.replaces()));
        let (mut keys, mut bytes) = (BTreeSet::new(), 0);
        for (key, written_at) in asserts.chain(writes) {
            bytes += key.len();
            if !keys.insert(key) || self.get(key)?.map_or(0, |row| row.written_at) != written_at {
                return Ok(false);
            }
        }
        for write in &txn.writes {
            let Write::Put(put) = write else { continue };
            bytes += put.value.len();
            let before = self.get(&put.key)?.map_or(Some(0), |row| revision(&row.value));
            if put.key.first() == Some(&(Space::Record as u8))
                && revision(&put.value) != before.and_then(|before| before.checked_add(1))
            {
                return Ok(false);
            }
        }
        Ok(txn.asserts.len() <= ASSERTS_MAX && txn.writes.len() <= WRITES_MAX && bytes <= BYTES_MAX)
    }

    fn write(&mut self, written_at: u64, writes: Vec<Write>) {
        self.changes.extend(writes.into_iter().map(|write| match write {
            Write::Put(put) => (put.key, Some(Row { written_at, value: put.value })),
            Write::Delete(delete) => (delete.key, None),
        }));
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Row>, MigrateError> {
        match self.changes.get(key) {
            Some(changed) => Ok(changed.clone()),
            None => Ok(self.state.get(key)?),
        }
    }

    /// Visits the rows whose keys begin with `prefix`, always in the same order.
    pub(crate) fn for_each(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], &Row) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        let mut from = prefix.to_vec();
        loop {
            let page = self.state.scan_bytes(prefix, &from, PAGE_ROWS, PAGE_BYTES)?;
            let Some((last, _)) = page.last() else { break };
            from = [last.as_slice(), &[0]].concat();
            for (key, row) in page.iter().filter(|(key, _)| !self.changes.contains_key(key)) {
                visit(key, row)?;
            }
        }
        for (key, row) in &self.changes {
            if let Some(row) = row.as_ref().filter(|_| key.starts_with(prefix)) {
                visit(key, row)?;
            }
        }
        Ok(())
    }

    /// The id of the member that this directory belongs to.
    pub(crate) fn own_id(&self) -> Result<u64, MigrateError> {
        if let [only] = self.membership.members.as_slice() {
            return Ok(only.id);
        }
        for member in &self.membership.members {
            let row = self.get(&SystemKey::Node(member.id).to_bytes())?;
            let record = row.and_then(|row| NodeRecord::from_bytes(&row.value).ok());
            if record.is_some_and(|record| record.store_id == self.stores.store_id) {
                return Ok(member.id);
            }
        }
        Err(MigrateError::UnknownNode)
    }
}

/// The write counter in the header of a record.
fn revision(record: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(record.get(6..14)?.try_into().ok()?))
}

/// Visits the entries of a log in order. All formats encode them in the same way.
pub(crate) fn for_each_entry(
    log: &LogStore,
    mut visit: impl FnMut(LogId, pb::entry::Payload) -> Result<(), MigrateError>,
) -> Result<(), MigrateError> {
    let corrupt = || MigrateError::Corrupt("a log entry");
    let bounds = log.bounds();
    let mut next = bounds.purged.map_or(0, |purged| purged.index + 1);
    let end = bounds.last.map_or(0, |last| last + 1);
    while next < end {
        let entries = log.read(next, end, PAGE_BYTES)?;
        next = entries.last().ok_or_else(corrupt)?.0 + 1;
        for (index, bytes) in entries {
            let entry = pb::Entry::decode(bytes).map_err(|_| corrupt())?;
            let leader = entry.id.and_then(|id| id.leader).ok_or_else(corrupt)?;
            let id = LogId { term: leader.term, leader: leader.node, index };
            visit(id, entry.payload.ok_or_else(corrupt)?)?;
        }
    }
    Ok(())
}
