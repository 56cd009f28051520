//! Tests both linearizability checkers on correct histories, on planted anomalies, and against each other on random
//! changes.

use super::linearizability;
use crate::fixtures::{Rng, Shape, correct, expect, history};
use crate::keys::by_key;
use crate::{Action, History, Operation, Outcome, Ruling, Seen, wgl_key};
use std::time::Instant;

const STEPS: u64 = 2_000_000;

fn run_both(history: &History) -> (Ruling, Ruling) {
    let keys = by_key(history);
    let rulings: Vec<Ruling> = keys.keys().map(|key| wgl_key(history, *key, STEPS)).collect();
    let wgl = if rulings.contains(&Ruling::Violation) {
        Ruling::Violation
    } else if rulings.contains(&Ruling::Inconclusive) {
        Ruling::Inconclusive
    } else {
        Ruling::Ok
    };
    (linearizability(history).ruling, wgl)
}

#[test]
fn correct_histories_pass_both_checkers() {
    for seed in 0..300 {
        let shape = Shape {
            unknown: seed % 7 * 20,
            indexes: seed % 3 == 0,
            returns_deleted_version: seed % 2 == 0,
            ..Shape::default()
        };
        let history = correct(shape, seed);
        let verdict = linearizability(&history);
        assert_eq!(verdict.ruling, Ruling::Ok, "seed {seed}: {}", verdict.summary);
        assert_ne!(run_both(&history).1, Ruling::Violation, "seed {seed}");
    }
}

/// Changes one response of a history, as a bug would. Returns the new one.
fn corrupt(history: &mut History, kind: u64, rng: &mut Rng) -> Option<Seen> {
    let fits = |op: &Operation, seen: &Seen| {
        let read = matches!(op.action, Action::Get { .. }) && op.is_linearizable();
        match kind {
            0 | 1 => read && seen.version.is_some_and(|v| v > 6),
            2 => matches!(op.action, Action::Put { .. }) && seen.version.is_some(),
            3 => matches!(op.action, Action::Put { cas: Some(_), .. }),
            4 => read && seen.value.is_some(),
            _ => read,
        }
    };
    let places: Vec<usize> = history
        .operations
        .iter()
        .enumerate()
        .filter(|(_, op)| op.seen().is_some_and(|seen| fits(op, seen)))
        .map(|(place, _)| place)
        .collect();
    let (place, from) = (rng.pick(&places)?, rng.pick(&places)?);
    let donor = history.operations[from].clone();
    let op = &mut history.operations[place];
    let mut seen = op.seen().unwrap().clone();
    match kind {
        0 => (seen.version, seen.value) = (None, None),
        1 => seen.value = Some(u64::MAX),
        2 => seen.version = seen.version.map(|version| version + 1),
        3 => {
            if let Action::Put { cas: Some(cas), .. } = &mut op.action {
                *cas += 1;
            }
        }
        4 => seen.value = None,
        // A response from another operation, perhaps for another secret. It may be right or wrong; both checkers must
        // agree.
        _ => {
            let theirs = donor.seen().unwrap();
            (seen.version, seen.value) = (theirs.version, theirs.value);
        }
    }
    op.outcome = Outcome::Ok(seen.clone());
    Some(seen)
}

#[test]
fn both_checkers_agree_on_corrupted_histories() {
    let (mut corrupted, mut violations, mut missed) = (0, 0, 0);
    for seed in 0..1_200 {
        let shape = Shape {
            operations: 120,
            keys: 2,
            unknown: seed % 5 * 15,
            indexes: false,
            stale: false,
            ..Shape::default()
        };
        let mut history = correct(shape, seed);
        let kind = seed % 8;
        let Some(seen) = corrupt(&mut history, kind, &mut Rng(seed)) else {
            continue;
        };
        corrupted += 1;
        let (first, second) = run_both(&history);
        if second == Ruling::Inconclusive {
            continue;
        }
        let empty = seen.version.is_none() && seen.value.is_none();
        if empty && first == Ruling::Ok && second == Ruling::Violation {
            // A known limit: reads that return neither value nor version are not checked exactly if there are
            // deletes.
            missed += 1;
            continue;
        }
        assert_eq!(
            first,
            second,
            "seed {seed}, kind {kind}: {}",
            linearizability(&history).summary
        );
        violations += u32::from(first == Ruling::Violation);
    }
    assert!(missed < 15, "{missed} missed");
    assert!(corrupted > 1_000, "only {corrupted} histories were corrupted");
    assert!(violations > 600, "{violations} violations among {corrupted}");
}

#[test]
fn anomalies_are_found() {
    for (steps, wrong) in [
        (
            "1 put 7 =1 -> i5 v1; 1 put 7 =2 -> i6 v2; 2 get 7 -> i6 v1 =1",
            "secret 7: read 2 returned version 1, although version 2 was already visible",
        ),
        (
            "1 put 7 =1 -> i5 v1; 2 get 8 -> i4",
            "index 4, although operation 0 had returned index 5",
        ),
        // The write has not returned yet when the read is answered, so only the index shows that the value is too old.
        (
            "1 put 7 =1 -> i5 v1; 1 put 7 =2 to=1000 -> i6 v2; 2 get 7 -> i6 v1 =1",
            "at index 6 returned version 1",
        ),
        // Only a write with unknown outcome explains a gap.
        ("1 put 7 =2 -> unknown; 1 put 7 =3 -> i9 v2", ""),
        ("1 put 7 =2 -> unavailable; 1 put 7 =3 -> i9 v2", "version 1 exists"),
        ("1 put 7 =1 -> v18446744073709551615", "version 1 exists"),
        (
            "1 put 7 =1 -> i5 v1; 1 put 7 =2 cas=1 -> mismatch",
            "refused by check-and-set on version 1",
        ),
        ("1 put 7 =1 -> i5 v1; 1 delete 7; 1 get 7 -> i7 v1 =1", "delete 1 was acknowledged"),
    ] {
        expect(&linearizability(&history(steps)), wrong);
    }
    let empty = linearizability(&History::default());
    assert_eq!(empty.ruling, Ruling::Inconclusive);
}

/// Prints the time for 100 000 operations. Only checks that they pass.
#[test]
#[expect(clippy::print_stdout, reason = "the measured times are for the reader")]
fn hundred_thousand_operations_pass() {
    for (keys, unknown) in [(100, 5), (10, 5), (1, 2)] {
        let shape = Shape { operations: 100_000, keys, unknown, at_once: 16, ..Shape::default() };
        let history = correct(shape, 42);
        let began = Instant::now();
        let verdict = linearizability(&history);
        println!("{keys} secrets, {} operations: {:?}", verdict.checked, began.elapsed());
        assert_eq!(verdict.ruling, Ruling::Ok, "{}", verdict.summary);
    }
}
