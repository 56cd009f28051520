//! A record can be written only once, and only by the transaction it was encrypted for. These tests act as a host that can
//! propose any transaction and has read all records, but has no keys.

use holdfast_machine::testing::MemoryTable;
use holdfast_machine::{
    Batch, Command, Delete, Key, Machine, Malformed, Outcome, Put, Space, SystemKey, Transaction,
    Write,
};
use holdfast_types::limits::DEDUPE_ENTRIES;
use holdfast_types::{RECORD_OVERHEAD, RecordHeader, Suite, TxnId};

struct Node {
    machine: Machine,
    table: MemoryTable,
    index: u64,
}

#[cfg(test)]
impl Node {
    fn new() -> Self {
        let table = MemoryTable::default();
        Self { machine: Machine::load(&table).unwrap(), table, index: 0 }
    }

    fn apply(&mut self, txn: &Transaction) -> Outcome {
        self.index += 1;
        let mut batch = Batch::new();
        let command = Command::Transaction(txn.clone());
        let outcome = self.machine.apply(&self.table, &mut batch, self.index, &command);
        self.table.write(&batch);
        outcome.unwrap()
    }

    /// A transaction evaluated now.
    fn txn(&self, writes: Vec<Write>) -> Transaction {
        Transaction {
            txn_id: TxnId::new(self.index, [1; 8]),
            proposed_at_ms: 0,
            asserts: Vec::new(),
            writes,
        }
    }

    /// A transaction that writes the record, encrypted by a node with keys.
    fn put(&self, replaces: u64) -> Transaction {
        let mut txn = self.txn(vec![put(replaces, Vec::new())]);
        let header = RecordHeader {
            suite: Suite::XChaCha20Poly1305,
            term: 1,
            txn: txn.hash(),
            nonce: [7; 24],
        };
        let mut value = header.to_bytes().to_vec();
        value.resize(RECORD_OVERHEAD, 0);
        txn.writes = vec![put(replaces, value)];
        txn
    }

    fn delete(&mut self, replaces: u64) {
        let delete = Delete { key: key(), replaces };
        let txn = Transaction {
            txn_id: TxnId::new(self.index, [2; 8]),
            ..self.txn(vec![Write::Delete(delete)])
        };
        assert!(matches!(self.apply(&txn), Outcome::Applied { .. }));
    }

    fn has_record(&self) -> bool {
        self.table.rows().any(|(other, _)| other == key())
    }
}

fn key() -> Key {
    vec![Space::Record as u8, 1]
}

fn put(replaces: u64, value: Vec<u8>) -> Write {
    Write::Put(Put { key: key(), replaces, value })
}

/// The record in a transaction, moved into another one.
#[cfg(test)]
fn stolen(from: &Transaction, replaces: u64) -> Vec<Write> {
    match &from.writes[0] {
        Write::Put(record) => vec![put(replaces, record.value.clone())],
        Write::Delete(_) => unreachable!("it writes a record"),
    }
}

#[test]
fn deleted_record_cannot_be_written_by_another_transaction() {
    let mut node = Node::new();
    let original = node.put(0);
    assert_eq!(node.apply(&original), Outcome::Applied { index: 1 });
    node.delete(1);
    let forged = node.txn(stolen(&original, 0));
    assert_eq!(node.apply(&forged), Outcome::Malformed(Malformed::Record));
    assert!(!node.has_record());
}

#[test]
fn replayed_transaction_is_never_applied_twice() {
    let mut node = Node::new();
    let original = node.put(0);
    assert_eq!(node.apply(&original), Outcome::Applied { index: 1 });
    node.delete(1);
    while node.index < DEDUPE_ENTRIES {
        node.apply(&node.txn(Vec::new()));
    }
    assert_eq!(
        node.apply(&original),
        Outcome::Applied { index: 1 },
        "the first outcome is still remembered"
    );
    for _ in 0..3 {
        node.apply(&node.txn(Vec::new()));
        assert_eq!(node.apply(&original), Outcome::OutsideWindow);
    }
    assert!(!node.has_record());
}

/// A leader can keep a transaction back, wait until the record is deleted, and then propose the transaction.
#[test]
fn withheld_transaction_cannot_be_changed_to_fit() {
    let mut node = Node::new();
    let first = node.put(0);
    node.apply(&first);
    let withheld = node.put(1);
    node.delete(1);
    let mut changed = withheld.clone();
    changed.writes = stolen(&withheld, 0);
    assert_eq!(node.apply(&changed), Outcome::Malformed(Malformed::Record));
    assert!(!node.has_record());

    let mut node = Node::new();
    node.apply(&first);
    let withheld = node.put(1);
    node.delete(1);
    assert_eq!(node.apply(&withheld), Outcome::Conflict { key: key() });
    assert!(!node.has_record());
}

#[test]
fn transaction_from_a_later_view_is_refused() {
    let mut node = Node::new();
    for view_index in [1, 2, u64::MAX] {
        let txn = Transaction { txn_id: TxnId::new(view_index, [3; 8]), ..node.txn(Vec::new()) };
        assert_eq!(node.apply(&txn), Outcome::OutsideWindow, "{view_index}");
    }
}

/// A restore may write old records, so no node may miss that it has sealed the cluster.
#[test]
fn restore_cannot_hide_its_seal() {
    let mut node = Node::new();
    let system = |key: SystemKey, replaces, value: &[u8]| {
        Write::Put(Put { key: key.to_bytes(), replaces, value: value.to_vec() })
    };
    let refused = Outcome::Malformed(Malformed::Rows);
    let restore = system(SystemKey::Restore, 0, b"");
    // With 16 bytes, the row says that only the keys have changed.
    let changed = system(SystemKey::SealEpoch, 0, &[0; 16]);
    let hidden = node.txn(vec![restore.clone(), changed]);
    assert_eq!(node.apply(&hidden), refused);
    let sealed = node.txn(vec![restore, system(SystemKey::SealEpoch, 0, &[0; 8])]);
    assert_eq!(node.apply(&sealed), Outcome::Applied { index: 2 });

    let hidden = node.txn(vec![system(SystemKey::SealEpoch, 2, &[0; 16])]);
    assert_eq!(node.apply(&hidden), refused);
    let delete = Delete { key: SystemKey::SealEpoch.to_bytes(), replaces: 2 };
    let deleted = node.txn(vec![Write::Delete(delete)]);
    assert_eq!(node.apply(&deleted), refused);
    let value = [[0; 8], 2_u64.to_be_bytes()].concat();
    let changed = node.txn(vec![system(SystemKey::SealEpoch, 2, &value)]);
    assert_eq!(node.apply(&changed), Outcome::Applied { index: 5 });
}

#[test]
fn blind_writes_need_their_formats_and_are_applied_once() {
    let mut node = Node::new();
    let any = holdfast_machine::ANY_INDEX;
    let set_format = |node: &mut Node, replaces, format: u32| {
        let (key, value) = (SystemKey::Format.to_bytes(), format.to_be_bytes().to_vec());
        node.apply(&node.txn(vec![Write::Put(Put { key, replaces, value })]))
    };
    set_format(&mut node, 0, 8);
    assert_eq!(node.apply(&node.put(any)), Outcome::Conflict { key: key() });
    set_format(&mut node, 1, 9);
    let first = node.put(any);
    assert_eq!(node.apply(&first), Outcome::Applied { index: 4 });
    assert_eq!(node.apply(&node.put(any)), Outcome::Applied { index: 5 });
    node.delete(5);
    node.apply(&first);
    assert!(!node.has_record());
    let system = set_format(&mut node, any, 9);
    assert!(matches!(system, Outcome::Conflict { .. }));

    assert_eq!(set_format(&mut node, 3, 11), Outcome::Applied { index: 9 });
    let delete = Write::Delete(Delete { key: key(), replaces: any });
    assert_eq!(node.apply(&node.txn(vec![delete])), Outcome::Conflict { key: key() });
    set_format(&mut node, 9, 12);
    let without_record = node.machine.digest().clone();
    node.apply(&node.put(0));
    assert!(node.has_record());
    for _present_then_absent in 0..2 {
        node.delete(any);
        assert!(!node.has_record());
        assert_eq!(*node.machine.digest(), without_record);
    }
}
