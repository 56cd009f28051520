//! Writes the converted records into the Raft log of a new data directory.
//!
//! Each node of a cluster is migrated alone, and nodes have different parts of the old log. So the records are written
//! as uncommitted entries, and an ordinary election decides whose entries all nodes get:
//!
//! ```text
//! index   log id                             content
//! 0, 1    term 0, equal on all nodes         members; seal configuration, key ring, node records. Applied.
//! 2…      term 1, different on each node     the records
//! last    ordered as the old logs are        the clock
//! ```
//! - A leader's log is at least as complete as those of a majority, so it has every acknowledged write.
//! - The leader replaces the other logs in several steps. Meanwhile a log is incomplete, and its end no longer shows
//!   what the node had acknowledged. So each node keeps its last log id as its vote floor: it never votes for a
//!   candidate below it. An incomplete log is below every floor.
//! - Terms continue above the old votes, so a node that is migrated late cannot displace what was committed since.
//! - Each directory gets a new store id, which all nodes derive. So migrated and unmigrated nodes refuse each other.

use crate::convert::Record;
use crate::directory::sync;
use crate::error::{MigrateError, at};
use crate::keys::{Keys, SealConfig};
use crate::replay::{LogId, OldNode};
use bytes::Bytes;
use holdfast_barrier::{Environment as _, SystemEnvironment};
use holdfast_consensus::{MemberInfo, NodeRecord};
use holdfast_machine::{Command, Key, Put, StorageFault, SystemKey, Transaction, Write};
use holdfast_proto::peer::v1 as pb;
use holdfast_store::{Options, Stores, VOTE_FLOOR_FILE};
use holdfast_types::{ClusterId, StoreId, TxnId};
use prost::Message as _;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Index of the last entry that is equal on all nodes.
pub(crate) const SHARED_UP_TO: u64 = 1;
/// Maximum number of records per log entry that the migration from format 0 writes.
const ENTRY_RECORDS_MAX: usize = 1024;
/// An entry ends with the record that reaches this size.
const ENTRY_BYTES: usize = 512 << 10;
/// Each old term becomes this many, one for each possible leader: format 0 allows several leaders in a term.
const TERM_FACTOR: u64 = 256;

pub(crate) struct NewLog<'a> {
    stores: Stores,
    keys: &'a Keys,
    /// The id of the next entry.
    next: LogId,
    /// The log id of the last entry, without its index.
    rank: LogId,
    time_ms: u64,
    pending: Vec<(Key, Record)>,
    pending_bytes: usize,
}

impl<'a> NewLog<'a> {
    pub(crate) fn create(
        dir: &Path,
        node: &OldNode,
        config: &SealConfig,
        keys: &'a Keys,
    ) -> Result<Self, MigrateError> {
        let own_id = node.own_id()?;
        let store_id = store_id(config.cluster, own_id);
        let mut log = Self {
            stores: holdfast_store::create(dir, &Options::default(), store_id)?,
            keys,
            next: LogId::default(),
            rank: LogId::default(),
            time_ms: node.time_ms,
            pending: Vec::new(),
            pending_bytes: 0,
        };
        let term = (node.term.max(node.last.term) + 1) * TERM_FACTOR;
        let leader = Some(pb::LeaderId { term, node: 0 });
        let vote = pb::Vote { leader, committed: false };
        log.stores.log.save_vote(vote.encode_to_vec().into(), Box::new(|_| {}))?;
        log.append(pb::entry::Payload::Membership(node.membership.clone()))?;
        log.append(command(&shared_rows(&node.membership, config, keys)))?;

        let position = |id: u64| {
            let members = node.membership.members.iter();
            members.filter(|member| member.id < id).count() as u64
        };
        // Entries of other nodes, and of other runs on this node, have other ciphertexts and need other log ids.
        let mut random = [0; 2];
        SystemEnvironment.fill(&mut random);
        let unique = (position(own_id) << 16) | u64::from(u16::from_be_bytes(random));
        (log.next.term, log.next.leader) = (1, unique);
        log.rank.leader = (node.last.index << 24) | unique;
        // A node that has lost writes leads only if a majority has.
        log.rank.term = match node.lost {
            0 => node.last.term * TERM_FACTOR + position(node.last.leader),
            _ => 2,
        };
        Ok(log)
    }

    pub(crate) fn add(&mut self, record: Record) -> Result<(), MigrateError> {
        let key = self.keys.encrypt_name(&record.name);
        self.pending_bytes += key.len() + record.plaintext.len();
        self.pending.push((key, record));
        if self.pending.len() >= ENTRY_RECORDS_MAX || self.pending_bytes >= ENTRY_BYTES {
            self.append_pending()?;
        }
        Ok(())
    }

    fn append_pending(&mut self) -> Result<(), MigrateError> {
        let pending = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        let mut random = [0; 8];
        SystemEnvironment.fill(&mut random);
        let mut txn = Transaction {
            txn_id: TxnId::new(self.next.index - 1, random),
            proposed_at_ms: self.time_ms,
            asserts: Vec::new(),
            writes: pending.iter().map(|(key, _)| put(key.clone(), Vec::new())).collect(),
        };
        // The hash does not cover values, and each record must contain it.
        let hash = txn.hash();
        txn.writes.clear();
        for (key, record) in pending {
            let value = self.keys.encrypt(record.name.class, &key, hash, &record.plaintext);
            txn.writes.push(put(key, value.ok_or(MigrateError::Corrupt("a record"))?));
        }
        self.append(command(&Command::Transaction(txn)))
    }

    /// Writes the last entry and the vote floor, and closes the directory. Verification finds a write that failed.
    pub(crate) fn finish(mut self, dir: &Path) -> Result<(), MigrateError> {
        self.append_pending()?;
        let last = LogId { index: self.next.index, ..self.rank };
        self.next = last;
        self.append(command(&Command::Tick { proposed_at_ms: self.time_ms }))?;
        self.stores.log.close();
        self.stores.log.health()?;
        let path = dir.join(VOTE_FLOOR_FILE);
        let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
        at(&path, file.and_then(|mut file| file.write_all(&encoded(last))))?;
        sync(&path)
    }

    fn append(&mut self, payload: pb::entry::Payload) -> Result<(), MigrateError> {
        let entry = pb::Entry { id: Some(message(self.next)), payload: Some(payload) };
        let entries = vec![(self.next.index, entry.encode_to_vec().into())];
        let (done, durable) = std::sync::mpsc::channel();
        self.stores.log.append(entries, Box::new(move |result| drop(done.send(result))))?;
        durable.recv().map_err(|_| StorageFault("the new log was closed".to_owned()))??;
        self.next.index += 1;
        Ok(())
    }
}

/// The transaction that is equal on all nodes, whichever version migrates them.
fn shared_rows(membership: &pb::Membership, config: &SealConfig, keys: &Keys) -> Command {
    let nodes = membership.members.iter().map(|member| {
        // The first leader fills in the rest.
        let record = NodeRecord {
            store_id: store_id(config.cluster, member.id),
            info: MemberInfo::default(),
            version: String::new(),
            removed: false,
        };
        (SystemKey::Node(member.id), record.to_bytes())
    });
    let rows = keys.rows.iter().cloned().chain(nodes);
    Command::Transaction(Transaction {
        txn_id: TxnId::new(0, [0; 8]),
        proposed_at_ms: config.created_ms,
        asserts: Vec::new(),
        writes: rows.map(|(key, value)| put(key.to_bytes(), value)).collect(),
    })
}

const fn store_id(cluster: ClusterId, node: u64) -> StoreId {
    StoreId((u128::from_be_bytes(cluster.0) ^ node as u128).to_be_bytes())
}

const fn put(key: Key, value: Vec<u8>) -> Write {
    Write::Put(Put { key, replaces: 0, value })
}

fn command(command: &Command) -> pb::entry::Payload {
    pb::entry::Payload::Command(command.to_bytes().into())
}

pub(crate) const fn message(id: LogId) -> pb::LogId {
    let leader = Some(pb::LeaderId { term: id.term, node: id.leader });
    pb::LogId { leader, index: id.index }
}

pub(crate) fn encoded(id: LogId) -> Bytes {
    message(id).encode_to_vec().into()
}
