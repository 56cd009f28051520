//! What the in-memory replicas of one cluster share: the log, the state and the network.

use super::table::MemoryTable;
use crate::batch::{Batch, Table as _};
use crate::command::{Command, Key, Outcome, Transaction};
use crate::dedupe::OutcomeIndex;
use crate::format::{Formats, cluster_format};
use crate::machine::Machine;
use crate::replica::{PeerHandler, Position, StorageFault, View};
use crate::row::{Row, SystemKey};
use holdfast_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::task::Waker;

/// A consistent snapshot of a [`super::MemoryReplica`].
#[derive(Clone, Default)]
pub(super) struct MemoryView {
    pub(super) table: Arc<MemoryTable>,
    pub(super) position: Position,
    /// Scans of values fail.
    pub(super) keys_only: bool,
    pub(super) outcomes: OutcomeIndex,
}

impl View for MemoryView {
    fn position(&self) -> Position {
        self.position
    }

    fn get(&self, key: &[u8]) -> Result<Option<Row>, StorageFault> {
        self.table.get(key)?.map(|row| Row::decode(&row)).transpose()
    }

    fn outcomes(&self) -> Option<&OutcomeIndex> {
        Some(&self.outcomes)
    }

    /// The newest, as in a new cluster, unless a test has written the row.
    fn format(&self) -> Result<u32, StorageFault> {
        match self.get(&SystemKey::Format.to_bytes())? {
            Some(_) => cluster_format(self),
            None => Ok(Formats::SUPPORTED.newest),
        }
    }

    fn scan(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        if self.keys_only {
            return Err(StorageFault("values were read in bulk".to_owned()));
        }
        let decode = |key: Key| Ok(self.get(&key)?.map(|row| (key, row)));
        let keys = self.scan_keys(prefix, from, limit)?.into_iter();
        keys.filter_map(|key| decode(key).transpose()).collect()
    }

    fn scan_keys(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Key>, StorageFault> {
        let keys = self.table.rows_from(from.max(prefix)).map(|row| row.0);
        let below = keys.take_while(|key| key.starts_with(prefix));
        Ok(below.take(limit).map(<[u8]>::to_vec).collect())
    }
}

pub(super) struct Cluster {
    machine: Machine,
    /// The committed state.
    pub(super) head: MemoryView,
    pub(super) now_ms: u64,
    pub(super) available: bool,
    pub(super) watchers: Vec<Waker>,
    /// All transactions with their indexes.
    pub(super) log: Vec<(u64, Transaction)>,
    /// Entries up to this index were removed from the log.
    pub(super) purged: u64,
    pub(super) members: BTreeSet<NodeId>,
    pub(super) disconnected: BTreeSet<NodeId>,
    pub(super) handlers: BTreeMap<NodeId, Weak<dyn PeerHandler>>,
    /// All messages and answers that were delivered.
    pub(super) messages: Vec<Vec<u8>>,
}

impl Cluster {
    pub(super) fn new() -> Self {
        Self {
            machine: Machine::load(&MemoryTable::default()).expect("an empty table loads"),
            head: MemoryView::default(),
            now_ms: 1,
            available: true,
            watchers: Vec::new(),
            log: Vec::new(),
            purged: 0,
            members: BTreeSet::from([NodeId(1)]),
            disconnected: BTreeSet::new(),
            handlers: BTreeMap::new(),
            messages: Vec::new(),
        }
    }

    pub(super) fn commit(&mut self, mut command: Command) -> Result<Outcome, StorageFault> {
        self.now_ms = self.now_ms.max(self.machine.time_ms());
        command.stamp(self.now_ms);
        let index = self.head.position.index + 1;
        let mut batch = Batch::new();
        // As in a new cluster.
        self.machine.begin_revisions(&*self.head.table, &mut batch, index)?;
        self.head.outcomes = self.machine.outcomes().clone();
        let outcome = self.machine.apply(&*self.head.table, &mut batch, index, &command)?;
        if let Command::Transaction(transaction) = command {
            self.log.push((index, transaction));
        }
        self.machine.save(&mut batch);
        Arc::make_mut(&mut self.head.table).write(&batch);
        self.head.position = Position { index, time_ms: self.machine.time_ms() };
        self.wake_watchers();
        Ok(outcome)
    }

    pub(super) fn wake_watchers(&mut self) {
        self.watchers.drain(..).for_each(Waker::wake);
    }
}
