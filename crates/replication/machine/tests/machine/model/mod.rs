//! Compares the machine with a simple oracle: random logs in random batches, with invariants checked after each
//! batch. One test per invariant violates it and checks that this is detected.

mod invariants;
mod oracle;
mod plan;
mod run;

use holdfast_machine::testing::MemoryTable;
use holdfast_machine::{Batch, Command, Machine, Outcome, Space, Write};
use invariants::{
    clock_is_highest_proposed_time, digest_equals_full_scan, outcomes_agree,
    records_are_written_once, repeated_transactions_keep_first_outcome, rows_agree,
};
use plan::{Plan, plans};
use proptest::prelude::*;
use run::{Run, apply_all};

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn machine_agrees_with_oracle(plan in plans(60), cuts in proptest::collection::vec(1usize..9, 1..9)) {
        let log = Plan::to_log(&plan);
        let run = apply_all(&log, &cuts, |run| {
            rows_agree(run)?;
            outcomes_agree(run)?;
            digest_equals_full_scan(run)?;
            clock_is_highest_proposed_time(run)?;
            records_are_written_once(run)?;
            repeated_transactions_keep_first_outcome(run)
        });
        let run = run.map_err(TestCaseError::fail)?;
        let whole = apply_all(&log, &[usize::MAX], |_| Ok(())).map_err(TestCaseError::fail)?;
        let single = apply_all(&log, &[1], |_| Ok(())).map_err(TestCaseError::fail)?;
        prop_assert_eq!(&run.table, &whole.table, "the result does not depend on the batches");
        prop_assert_eq!(&run.table, &single.table, "the result does not depend on the batches");
        prop_assert_eq!(run.machine.summary(), single.machine.summary());
    }
}

/// A run with puts, deletes, conflicts and repeated transactions.
fn busy_run() -> Run {
    use proptest::strategy::ValueTree as _;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let plan = plans(400).new_tree(&mut runner).expect("the strategy has no filters").current();
    let run = apply_all(&Plan::to_log(&plan), &[7], |_| Ok(())).expect("no row is corrupt");
    let applied = |outcome: &&Outcome| matches!(outcome, Outcome::Applied { .. });
    assert!(run.outcomes.iter().filter(applied).count() > 10);
    assert!(run.outcomes.iter().any(|outcome| matches!(outcome, Outcome::Conflict { .. })));
    assert!(run.outcomes.iter().any(|outcome| matches!(outcome, Outcome::Malformed(_))));
    run
}

#[test]
fn modified_row_is_detected() {
    let mut run = busy_run();
    assert_eq!(digest_equals_full_scan(&run), Ok(()));
    let (key, mut row) = run
        .table
        .rows()
        .find(|(key, _)| key[0] == Space::Record as u8)
        .map(|(key, row)| (key.to_vec(), row.to_vec()))
        .unwrap();
    *row.last_mut().unwrap() ^= 1;
    run.table.tamper(&key, row);
    assert!(digest_equals_full_scan(&run).is_err());
    assert!(rows_agree(&run).is_err());
}

#[test]
fn row_of_refused_transaction_is_detected() {
    let mut run = busy_run();
    assert_eq!(rows_agree(&run), Ok(()));
    let mut key = vec![Space::System as u8];
    key.extend_from_slice(b"unexpected");
    run.table.tamper(&key, vec![0, 0, 0, 0, 0, 0, 0, 9, 1]);
    assert!(rows_agree(&run).is_err());
    assert!(digest_equals_full_scan(&run).is_err());
}

#[test]
fn second_outcome_of_a_transaction_is_detected() {
    let mut run = busy_run();
    assert_eq!(repeated_transactions_keep_first_outcome(&run), Ok(()));
    assert_eq!(outcomes_agree(&run), Ok(()));
    let repeated = run.last_repeat().expect("the plan repeats transactions");
    run.outcomes[repeated] = Outcome::Applied { index: 9_999 };
    assert!(repeated_transactions_keep_first_outcome(&run).is_err());
    assert!(outcomes_agree(&run).is_err());
}

#[test]
fn second_write_of_a_record_is_detected() {
    let mut run = busy_run();
    assert_eq!(records_are_written_once(&run), Ok(()));
    let writes_record = |command: &Command| match command {
        Command::Transaction(txn) => {
            let is_record = |write: &Write| matches!(write, Write::Put(put) if put.key[0] == Space::Record as u8);
            txn.writes.iter().any(is_record)
        }
        Command::Tick { .. } | Command::Checkpoint { .. } => false,
    };
    let first = (0..run.log.len()).find(|&at| {
        let index = at as u64 + 1;
        run.outcomes[at] == (Outcome::Applied { index }) && writes_record(&run.log[at])
    });
    run.log.push(run.log[first.unwrap()].clone());
    let index = run.log.len() as u64;
    run.outcomes.push(Outcome::Applied { index });
    assert!(records_are_written_once(&run).is_err());
}

#[test]
fn clock_going_back_is_detected() {
    let mut run = busy_run();
    assert_eq!(clock_is_highest_proposed_time(&run), Ok(()));
    run.oracle.time_ms += 1;
    assert!(clock_is_highest_proposed_time(&run).is_err());
}

#[test]
fn different_order_gives_different_state() {
    let first = plan::put_at(1, 0, 10);
    let second = plan::put_at(2, 0, 20);
    let one = apply_all(&[first.clone(), second.clone()], &[9], |_| Ok(())).unwrap();
    let two = apply_all(&[second, first], &[9], |_| Ok(())).unwrap();
    assert_ne!(one.table, two.table);
    assert_ne!(one.machine.summary(), two.machine.summary());
}

#[test]
fn reloaded_machine_has_the_same_state() {
    let run = busy_run();
    let reloaded = Machine::load(&run.table).unwrap();
    assert_eq!(reloaded.summary(), run.machine.summary());
    assert_eq!(reloaded.checkpoints(), run.machine.checkpoints());
    assert_eq!(reloaded.time_ms(), run.machine.time_ms());
    let fresh = Machine::load(&MemoryTable::default()).unwrap();
    assert_eq!((fresh.last_index(), fresh.time_ms()), (0, 0));
}

#[test]
fn last_eight_checkpoints_are_kept() {
    let mut log: Vec<Command> = Vec::new();
    for round in 0..12 {
        log.push(plan::put_at(round, round, 5));
        log.push(Command::Checkpoint { proposed_at_ms: 7 });
    }
    let mut machine = Machine::load(&MemoryTable::default()).unwrap();
    let (table, mut batch) = (MemoryTable::default(), Batch::new());
    let mut seen = Vec::new();
    for (index, command) in (1..).zip(&log) {
        machine.apply(&table, &mut batch, index, command).unwrap();
        if matches!(command, Command::Checkpoint { .. }) {
            seen.push((index, machine.summary()));
        }
    }
    let kept: Vec<_> =
        machine.checkpoints().iter().map(|mark| (mark.index, mark.summary)).collect();
    assert_eq!(kept, seen[4..]);
}
