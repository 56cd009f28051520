//! Random logs for the model test. A plan describes what each transaction reads and writes and where it is wrong. It is
//! turned into commands with the help of the oracle, so that many transactions succeed.

use super::oracle::Oracle;
use holdfast_machine::{Command, Delete, Key, Put, Space, SystemKey, Transaction, Write};
use holdfast_types::{RECORD_OVERHEAD, RecordHeader, Suite, TxnHash, TxnId};
use proptest::prelude::*;
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(crate) enum Plan {
    Transaction {
        id: u8,
        /// Entries between the view and the transaction; 0 claims a view that does not exist yet.
        view_age: u8,
        time_ms: u64,
        steps: Vec<Step>,
    },
    /// An earlier entry, unchanged.
    Repeat(usize),
    Tick(u64),
    Checkpoint(u64),
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    row: u8,
    action: Action,
    /// One of the errors below; none for other numbers.
    error: u8,
    fill: u8,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Assert,
    Put,
    Delete,
}

/// The row's `written_at` is wrong.
const STALE: u8 = 0;
/// The record was encrypted for a transaction that does not exist.
const FOREIGN: u8 = 1;
/// The record was already written by an earlier transaction.
const REPLAYED: u8 = 2;
const ROWS: u8 = 8;

pub(crate) fn plans(count: usize) -> impl Strategy<Value = Vec<Plan>> {
    let action = prop_oneof![
        2 => Just(Action::Assert),
        4 => Just(Action::Put),
        1 => Just(Action::Delete)
    ];
    let step = (0..ROWS, action, 0u8..16, any::<u8>())
        .prop_map(|(row, action, error, fill)| Step { row, action, error, fill });
    let steps = proptest::collection::vec(step, 0..4);
    let transaction =
        (0u8..120, 0u8..20, 0u64..1000, steps).prop_map(|(id, view_age, time_ms, steps)| {
            Plan::Transaction { id, view_age, time_ms, steps }
        });
    let plan = prop_oneof![
        12 => transaction,
        2 => any::<usize>().prop_map(Plan::Repeat),
        1 => (0u64..1000).prop_map(Plan::Tick),
        1 => (0u64..1000).prop_map(Plan::Checkpoint)
    ];
    proptest::collection::vec(plan, count / 2..=count)
}

/// What happened before the next command.
#[derive(Default)]
struct Past {
    oracle: Oracle,
    log: Vec<Command>,
    ids: BTreeMap<u8, TxnId>,
    /// The last record proposed for each key.
    records: BTreeMap<Key, Vec<u8>>,
}

impl Plan {
    pub(crate) fn to_log(plans: &[Self]) -> Vec<Command> {
        let mut past = Past::default();
        for (index, plan) in (1..).zip(plans) {
            let command = plan.to_command(index, &mut past);
            past.oracle.apply(index, &command);
            past.log.push(command);
        }
        past.log
    }

    fn to_command(&self, index: u64, past: &mut Past) -> Command {
        match self {
            Self::Tick(time) => Command::Tick { proposed_at_ms: *time },
            Self::Checkpoint(time) => Command::Checkpoint { proposed_at_ms: *time },
            Self::Repeat(number) => match past.log.len() {
                0 => Command::Tick { proposed_at_ms: 0 },
                len => past.log[number % len].clone(),
            },
            Self::Transaction { id, view_age, time_ms, steps } => {
                let view_index = index.saturating_sub(u64::from(*view_age));
                let txn_id = past.ids.entry(*id);
                let txn_id = *txn_id.or_insert_with(|| TxnId::new(view_index, [*id; 8]));
                Command::Transaction(transaction(txn_id, *time_ms, steps, past))
            }
        }
    }
}

fn transaction(txn_id: TxnId, time_ms: u64, steps: &[Step], past: &mut Past) -> Transaction {
    let mut txn =
        Transaction { txn_id, proposed_at_ms: time_ms, asserts: Vec::new(), writes: Vec::new() };
    let mut by_key = BTreeMap::new();
    for step in steps {
        if by_key.insert(key(step.row), step).is_none() {
            step.add_to(&mut txn, &past.oracle);
        }
    }
    let hash = txn.hash();
    for write in &mut txn.writes {
        if let Write::Put(put) = write {
            put.value = by_key[&put.key].value(hash, past);
        }
    }
    txn
}

impl Step {
    /// Adds the row, without its value.
    fn add_to(&self, txn: &mut Transaction, oracle: &Oracle) {
        let key = key(self.row);
        let mut seen = oracle.rows.get(&key).map_or(0, |row| row.0);
        if self.error == STALE {
            seen += 1;
        }
        match self.action {
            Action::Assert => txn.asserts.push((key, seen)),
            Action::Delete if seen > 0 => {
                txn.writes.push(Write::Delete(Delete { key, replaces: seen }))
            }
            Action::Delete | Action::Put => {
                txn.writes.push(Write::Put(Put { key, replaces: seen, value: Vec::new() }))
            }
        }
    }

    fn value(&self, txn: TxnHash, past: &mut Past) -> Vec<u8> {
        let key = key(self.row);
        if key[0] == Space::System as u8 {
            return vec![self.fill; usize::from(self.fill % 7)];
        }
        let new = match self.error {
            FOREIGN => record(TxnHash([self.fill; 16]), self.fill),
            _ => record(txn, self.fill),
        };
        past.records.insert(key, new.clone()).filter(|_| self.error == REPLAYED).unwrap_or(new)
    }
}

/// The first half are records, the others system rows. The last two are those that matter when a snapshot is restored.
pub(crate) fn key(row: u8) -> Key {
    match ROWS - row {
        1 => return SystemKey::Restore.to_bytes(),
        2 => return SystemKey::SealEpoch.to_bytes(),
        _ => {}
    }
    let space = if row < ROWS / 2 { Space::Record } else { Space::System };
    vec![space as u8, row, row]
}

fn record(txn: TxnHash, fill: u8) -> Vec<u8> {
    let header = RecordHeader { suite: Suite::XChaCha20Poly1305, term: 1, txn, nonce: [fill; 24] };
    let mut out = header.to_bytes().to_vec();
    out.resize(RECORD_OVERHEAD + usize::from(fill % 5), fill);
    out
}

/// A transaction that creates one system row.
pub(crate) fn put_at(id: u8, row: u8, fill: u8) -> Command {
    Command::Transaction(Transaction {
        txn_id: TxnId::new(0, [id; 8]),
        proposed_at_ms: 1,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put {
            key: vec![Space::System as u8, 100, row],
            replaces: 0,
            value: vec![fill],
        })],
    })
}
