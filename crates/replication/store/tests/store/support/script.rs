//! Generates actions from a seed. They are the same for every disk.

use super::{applied, entry, purged};
use bytes::Bytes;
use holdfast_machine::{Command, Delete, Put, SystemKey, Transaction, Write};
use holdfast_store::{ApplyEntry, Payload, Purged};
use holdfast_types::SplitMix64;
use holdfast_types::TxnId;
use std::collections::BTreeMap;

/// A call on the store, or a fault.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Append(Vec<(u64, Bytes)>),
    Vote(Bytes),
    Truncate(Option<u64>),
    Purge(Purged),
    Committed(Option<Bytes>),
    /// Applies the script's entries up to this index.
    Apply(u64),
    Snapshot,
    /// Installs a peer's snapshot at this index; if true, the transfer is interrupted once.
    Install(u64, bool),
    /// Keeps a view and drops the one kept before.
    KeepView,
    Reopen,
    Kill,
}

/// The position of a node; decides which actions are possible.
pub(crate) struct Bounds {
    pub(crate) first: u64,
    pub(crate) end: u64,
    /// Next index to apply.
    pub(crate) next: u64,
    /// The state is durable below this index.
    pub(crate) flushed: u64,
}

/// The generated actions, and the entry at each index.
pub(crate) struct Script {
    random: SplitMix64,
    entries: Vec<Payload>,
    /// The rows after all entries: node id and the index at which its row was written.
    rows: BTreeMap<u64, u64>,
}

impl Script {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: SplitMix64(seed),
            entries: vec![Payload::Membership("m0".into())],
            rows: BTreeMap::new(),
        }
    }

    pub(crate) fn action(&mut self, at: &Bounds) -> Action {
        let random = &mut self.random;
        match random.below(100) {
            0..25 => {
                let (count, len) = (1 + random.below(4), random.below(600));
                let len = usize::try_from(len).unwrap();
                Action::Append((at.end..at.end + count).map(|i| entry(i, len)).collect())
            }
            25..33 => Action::Vote(Bytes::copy_from_slice(&random.next_u64().to_be_bytes())),
            33..40 => {
                let keep = at.first + random.below(at.end - at.first + 1);
                Action::Truncate(keep.checked_sub(1))
            }
            40..48 if at.next > 0 => {
                // Sometimes purge entries that no snapshot contains. A kill must then lead to quarantine.
                let ahead = random.chance(30);
                let some = random.below(at.flushed);
                Action::Purge(purged(if ahead { at.next - 1 } else { some }))
            }
            48..54 => {
                let some = random.chance(80);
                Action::Committed(
                    some.then(|| Bytes::copy_from_slice(&random.next_u64().to_be_bytes())),
                )
            }
            54..77 => Action::Apply(at.next + random.below(6)),
            77..82 => Action::Snapshot,
            82..86 => Action::Install(at.next + random.below(8), random.chance(50)),
            86..90 => Action::KeepView,
            90..94 => Action::Reopen,
            94.. => Action::Kill,
            _ => Action::KeepView,
        }
    }

    /// Actions that must lead to quarantine: entries are purged from the log before their effects are durable.
    pub(crate) fn lose_applied_entries(at: &Bounds) -> [Action; 3] {
        let upto = at.next + 1;
        [Action::Apply(upto), Action::Purge(purged(upto)), Action::Kill]
    }

    /// The entry at an index.
    pub(crate) fn entry(&mut self, index: u64) -> ApplyEntry {
        let at = usize::try_from(index).unwrap();
        while self.entries.len() <= at {
            let next = self.generate(self.entries.len() as u64);
            self.entries.push(next);
        }
        let payload = match &self.entries[at] {
            Payload::Blank => Payload::Blank,
            Payload::Membership(membership) => Payload::Membership(membership.clone()),
            Payload::Command(command) => Payload::Command(command.clone()),
        };
        applied(index, payload)
    }

    fn generate(&mut self, index: u64) -> Payload {
        let proposed_at_ms = 1_000 + index * 10;
        let command = match self.random.below(20) {
            0 => return Payload::Blank,
            1 => return Payload::Membership(format!("m{index}").into()),
            2 => Command::Tick { proposed_at_ms },
            3 => Command::Checkpoint { proposed_at_ms },
            _ => Command::Transaction(self.transaction(index, proposed_at_ms)),
        };
        Payload::Command(command.to_bytes().into())
    }

    /// Changes one row; sometimes with a wrong `replaces`.
    fn transaction(&mut self, index: u64, proposed_at_ms: u64) -> Transaction {
        let node = self.random.below(12);
        let (key, written_at) = (SystemKey::Node(node).to_bytes(), self.rows.get(&node).copied());
        let replaces = written_at.unwrap_or(0);
        let deletes = written_at.is_some() && self.random.chance(30);
        let write = if deletes {
            self.rows.remove(&node);
            Write::Delete(Delete { key, replaces })
        } else {
            let conflicts = self.random.chance(15);
            if !conflicts {
                self.rows.insert(node, index);
            }
            Write::Put(Put {
                key,
                replaces: replaces + u64::from(conflicts),
                value: self.random.next_u64().to_be_bytes().to_vec(),
            })
        };
        Transaction {
            txn_id: TxnId::new(index - 1, [1; 8]),
            proposed_at_ms,
            asserts: Vec::new(),
            writes: vec![write],
        }
    }
}
