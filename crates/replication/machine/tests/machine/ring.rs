//! What format 5 changes: the ring of outcomes, the migration to it, and the revision.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

use holdfast_machine::testing::MemoryTable;
use holdfast_machine::{
    Batch, Command, Key, Machine, Malformed, Outcome, OutcomeIndex, Position, Put, REVISION, Row,
    Space, StorageFault, SystemKey, Table as _, Transaction, View, Write, outcome_of,
};
use holdfast_types::limits::DEDUPE_ENTRIES;
use holdfast_types::{Class, RECORD_OVERHEAD, RecordHeader, Suite, TxnId};

struct Node {
    machine: Machine,
    table: MemoryTable,
}

impl Node {
    fn load(table: MemoryTable) -> Self {
        let machine = Machine::load(&table).unwrap();
        Self { machine, table }
    }

    fn index(&self) -> u64 {
        self.machine.last_index()
    }

    /// Applies transactions in one batch. Returns their outcomes, and how many rows were changed.
    fn apply_all(&mut self, all: &[Transaction]) -> (Vec<Outcome>, usize) {
        let mut batch = Batch::new();
        let apply = |txn: &Transaction| {
            let (index, command) = (self.index() + 1, Command::Transaction(txn.clone()));
            self.machine.apply(&self.table, &mut batch, index, &command).unwrap()
        };
        let outcomes = all.iter().map(apply).collect();
        self.machine.save(&mut batch);
        self.table.write(&batch);
        (outcomes, batch.iter().count())
    }

    fn apply(&mut self, txn: &Transaction) -> Outcome {
        self.apply_all(std::slice::from_ref(txn)).0.remove(0)
    }

    fn fill(&mut self, count: u64) -> usize {
        let all: Vec<_> = (self.index()..self.index() + count).map(numbered).collect();
        self.apply_all(&all).1
    }

    fn view(&self) -> Frozen {
        Frozen(self.table.clone(), self.machine.outcomes().clone())
    }
}

/// A transaction that was evaluated at this index. Every third one conflicts.
fn numbered(index: u64) -> Transaction {
    let read = (index % 3 == 2).then(|| (vec![Space::Record as u8; 20], 1));
    Transaction {
        txn_id: TxnId::new(index, [0; 8]),
        proposed_at_ms: 0,
        asserts: Vec::from_iter(read),
        writes: Vec::new(),
    }
}

fn first_outcome(index: u64) -> Outcome {
    match numbered(index).asserts.pop() {
        Some((key, _)) => Outcome::Conflict { key },
        None => Outcome::Applied { index: index + 1 },
    }
}

fn writing(index: u64, key: Key, value: Vec<u8>) -> Transaction {
    let replaces = 0;
    Transaction {
        txn_id: TxnId::new(index, [1; 8]),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put { key, replaces, value })],
    }
}

fn raising(index: u64) -> Transaction {
    writing(index, SystemKey::Format.to_bytes(), 5_u32.to_be_bytes().into())
}

/// A new cluster of format 5.
fn raised() -> Node {
    let mut node = Node::load(MemoryTable::default());
    node.apply(&raising(0));
    node
}

struct Frozen(MemoryTable, OutcomeIndex);

impl View for Frozen {
    fn position(&self) -> Position {
        Position::default()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Row>, StorageFault> {
        self.0.get(key)?.as_deref().map(Row::decode).transpose()
    }

    fn outcomes(&self) -> Option<&OutcomeIndex> {
        Some(&self.1)
    }

    fn scan(&self, _: &[u8], _: &[u8], _: usize) -> Result<Vec<(Key, Row)>, StorageFault> {
        Err(StorageFault("finding an outcome needs no scan".to_owned()))
    }
}

#[test]
fn migration_keeps_every_outcome_for_new_and_older_views() {
    for count in [0, 70, DEDUPE_ENTRIES + 70] {
        let mut node = Node::load(MemoryTable::default());
        node.fill(count);
        let before = node.view();
        let raised = Outcome::Applied { index: count + 1 };
        assert_eq!(node.apply(&raising(count)), raised);
        let is_old = |key: &[u8]| [Space::Dedupe as u8, Space::DedupeRing as u8].contains(&key[0]);
        assert!(!node.table.rows().any(|(key, _)| is_old(key)));

        let mut restarted = Node::load(node.table.clone());
        let views = [before, node.view(), restarted.view()];
        let remembered = (count + 1).saturating_sub(DEDUPE_ENTRIES)..count;
        for index in remembered.clone().step_by(61).chain(remembered.last()) {
            for view in &views {
                let found = outcome_of(view, numbered(index).txn_id).unwrap();
                assert_eq!(found, Some((index + 1, first_outcome(index))));
            }
            assert_eq!(restarted.apply(&numbered(index)), first_outcome(index));
        }
        assert_eq!(restarted.apply(&raising(count)), raised);
    }
}

#[test]
fn outcome_is_kept_as_long_as_its_transaction_could_be_applied() {
    let mut node = raised();
    node.fill(DEDUPE_ENTRIES);
    for round in 0..130 {
        if round % 50 == 0 {
            node = Node::load(node.table);
        }
        node.fill(1);
        let oldest = node.index() - DEDUPE_ENTRIES;
        let found = outcome_of(&node.view(), numbered(oldest).txn_id).unwrap();
        assert_eq!(found, Some((oldest + 1, first_outcome(oldest))));
    }
    assert_eq!(node.apply(&numbered(1)), Outcome::OutsideWindow, "evicted");
    let rows = node.table.rows();
    assert_eq!(rows.filter(|row| row.0[0] == Space::Outcomes as u8).count(), 1025);
}

#[test]
fn view_does_not_show_later_outcomes() {
    let mut node = raised();
    let before = node.view();
    node.fill(1);
    assert_eq!(outcome_of(&before, numbered(1).txn_id), Ok(None));
    assert!(outcome_of(&node.view(), numbered(1).txn_id).unwrap().is_some());
}

#[test]
fn rows_do_not_depend_on_batches_or_restarts() {
    let log: Vec<_> =
        (0..70).map(numbered).chain([raising(70)]).chain((60..300).map(numbered)).collect();
    let tables = [1, 7, 64, log.len()].map(|size| {
        log.chunks(size).fold(MemoryTable::default(), |table, part| {
            let mut node = Node::load(table);
            node.apply_all(part);
            node.table
        })
    });
    assert!(tables.iter().all(|table| *table == tables[0]));
}

#[test]
fn batch_changes_few_rows_for_its_outcomes() {
    assert_eq!(raised().fill(64), 3, "two rows of the ring, and the scalars");
}

#[test]
fn ring_that_lacks_outcomes_does_not_load() {
    let mut node = raised();
    node.fill(200);
    let empty = 1_u64.to_be_bytes().to_vec();
    node.table.tamper(&[Space::Outcomes as u8, 0, 1], empty);
    assert!(Machine::load(&node.table).is_err());
}

#[test]
fn long_key_of_a_conflict_is_cut_the_same_each_time() {
    let mut node = raised();
    let mut txn = numbered(1);
    txn.asserts = vec![(vec![Space::Record as u8; 9000], 1)];
    let key = vec![Space::Record as u8; 32];
    let expected = Outcome::Conflict { key };
    assert_eq!(node.apply_all(&[txn.clone(), txn]).0, [expected.clone(), expected]);
}

#[test]
fn revision_changes_with_mounts_policies_and_namespaces_only() {
    let mut node = raised();
    for class in (1..).map_while(Class::from_number) {
        let revision = node.view().written_at(REVISION).unwrap();
        let key = [&[Space::Record as u8; 17][..], &(class as u16).to_be_bytes(), b"name"].concat();
        let header = RecordHeader {
            suite: Suite::XChaCha20Poly1305,
            term: 1,
            txn: writing(node.index(), key.clone(), Vec::new()).hash(),
            nonce: [7; 24],
        };
        let mut value = header.to_bytes().to_vec();
        value.resize(RECORD_OVERHEAD, 0);
        let written = node.apply(&writing(node.index(), key, value));
        assert!(matches!(written, Outcome::Applied { .. }));

        let mut asserting = numbered(node.index());
        asserting.asserts = vec![(REVISION.to_vec(), revision)];
        let conflicts = matches!(node.apply(&asserting), Outcome::Conflict { .. });
        let is_covered = matches!(class, Class::Mount | Class::Policy | Class::Namespace);
        assert_eq!(conflicts, is_covered, "{class:?}");
    }
}

#[test]
fn revision_cannot_be_written_nor_asserted_before_format_5() {
    let refused = Outcome::Malformed(Malformed::Key);
    assert_eq!(raised().apply(&writing(1, REVISION.to_vec(), Vec::new())), refused);
    let mut asserting = numbered(0);
    asserting.asserts = vec![(REVISION.to_vec(), 0)];
    assert_eq!(Node::load(MemoryTable::default()).apply(&asserting), refused);
}
