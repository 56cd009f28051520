//! Tests of `durability`, `duplicates` and `cas`.

use crate::fixtures::{Shape, correct, expect, history, record};
use crate::{Action, History, NodeLog, Outcome, Payload, Ruling, cas, duplicates, durability};

#[test]
fn durability_finds_writes_missing_from_logs() {
    let judged = |damage: fn(&mut History)| {
        let mut history = correct(Shape::default(), 1);
        damage(&mut history);
        durability(&history)
    };
    let short = judged(|history| {
        for log in &mut history.logs {
            log.records.truncate(40);
            log.committed = 40;
        }
    });
    expect(&short, "the committed log ends at 40");
    let empty = judged(|history| {
        let logs = history.logs.iter_mut();
        logs.flat_map(|log| &mut log.records).for_each(|record| record.payload = Payload::Tick);
    });
    expect(&empty, "is not a transaction");
    let replaced = judged(|history| history.logs[1].records[5].hash = "other".to_owned());
    expect(&replaced, "different committed entry at index 6");
    let without_index = judged(|history| {
        let is_put = |action: &Action| matches!(action, Action::Put { .. });
        let mut puts = history.operations.iter_mut().filter(|op| is_put(&op.action));
        if let Some(Outcome::Ok(seen)) = puts.find(|op| op.is_ok()).map(|op| &mut op.outcome) {
            seen.index = None;
        }
    });
    assert_eq!(without_index.ruling, Ruling::Inconclusive);
}

#[test]
fn durability_accepts_majority_and_purged_entries() {
    let mut history = correct(Shape::default(), 1);
    for log in &mut history.logs {
        log.committed = 30;
    }
    expect(&durability(&history), "");
    for log in &mut history.logs {
        log.records.drain(..30);
        log.purged = 30;
    }
    expect(&durability(&history), "");
    history.logs[0].records.truncate(3);
    history.logs[1].records.truncate(3);
    expect(&durability(&history), "the committed log ends at 33");
    let mut whole = correct(Shape::default(), 1);
    let mut puts = whole.operations.iter().filter(|op| matches!(op.action, Action::Put { .. }));
    let hole = puts.find_map(|op| op.index().filter(|index| *index < 20));
    for log in &mut whole.logs {
        log.records.retain(|record| Some(record.index) != hole);
    }
    (whole.logs[0].purged, whole.logs[1].purged) = (30, 30);
    expect(&durability(&whole), "no node has a committed entry there");
    whole.logs[2].purged = 30;
    expect(&durability(&whole), "");
}

#[test]
fn durability_without_logs_checks_final_reads() {
    let written = "1 put 7 =1 -> i5 v1; 1 put 7 =2 -> i6 v2";
    let read = |seen| history(&format!("{written}; 2 get 7 -> i9 {seen}"));
    for (mut history, wrong) in [
        (read("v2 =2"), ""),
        (read("v1 =1"), "found only version 1"),
        (read(""), "found nothing"),
        (read("v2 =9"), "another value at version 2"),
        (
            history("1 put 7 =1 -> i5 v1; 2 put 7 =2 -> i5 v1"),
            "version 1 of acknowledged write 0 was lost",
        ),
        (
            history("1 put 7 =1 -> i5 v1; 1 delete 7; 1 get 7 -> i7 v1 =1"),
            "acknowledged delete 1 is lost",
        ),
    ] {
        history.healed_ns = Some(28);
        expect(&durability(&history), wrong);
    }
    let unhealed = durability(&read("v2 =2"));
    assert_eq!(unhealed.ruling, Ruling::Inconclusive);
}

#[test]
fn durability_checks_old_versions() {
    let two = "1 put 7 =1 -> i1 v1; 1 put 7 =2 -> i2 v2";
    let newer = |count: u64| -> String {
        let puts = (3..3 + count).map(|at| format!("; 1 put 7 ={at} -> i{at} v{at}"));
        two.to_owned() + &puts.collect::<String>()
    };
    let unknown = "no write with unknown outcome";
    for (steps, read, wrong) in [
        (newer(0), "i9 v1 =1", ""),
        (newer(0), "i9 v1 =2", "operation 2 read a different value"),
        (newer(0), "i9 v1", "version 1 of acknowledged write 0 is lost"),
        // Only the latest version was deleted.
        (newer(0) + "; 1 delete 7 -> i3", "i9", "is lost"),
        ("1 put 7 =1 -> i1 v1; 1 delete 7 -> unknown".to_owned(), "i9", ""),
        // Ten versions are kept.
        (newer(8), "i9", "is lost"),
        (newer(9), "i9", ""),
        // A write with unknown outcome may have created a version that was never acknowledged.
        (newer(8) + "; 1 put 7 =50 -> unknown", "i9", ""),
        ("1 put 8 =1 -> i1 v1; 1 put 7 =9 -> unknown".to_owned(), "i9 v1 =9", ""),
        ("1 put 7 =9 -> unavailable".to_owned(), "i9 v1 =9", unknown),
        ("1 put 7 =9 -> i5 v2".to_owned(), "i9 v1 =9", unknown),
    ] {
        let mut history = history(&format!("{steps}; 2 version 7 v1 -> {read}"));
        history.logs = vec![NodeLog {
            node: 1,
            committed: 40,
            records: (1..=40).map(|index| record(index, 1, 1, index)).collect(),
            ..NodeLog::default()
        }];
        expect(&durability(&history), wrong);
    }
}

#[test]
fn duplicates_finds_repeated_values_and_extra_versions() {
    for (steps, wrong) in [
        ("1 put 7 =1 -> i6 v2; 2 get 7 -> i5 v1 =1", "was applied twice"),
        ("1 put 7 =1 -> i6 v2", "version 1 exists, but no write can have created it"),
        ("1 put 7 =1 -> i6 v1; 1 put 8 =2 -> i6 v1", "both acknowledged at index 6"),
    ] {
        expect(&duplicates(&history(steps)), wrong);
    }
}

#[test]
fn cas_finds_double_acceptance_and_wrong_versions() {
    for (steps, wrong) in [
        ("1 put 7 =1 cas=0 -> i5 v1; 2 put 7 =2 cas=0 -> i6 v1", "one of them is lost"),
        ("1 put 7 =1 -> i5 v1; 2 put 7 =2 -> i6 v1", "one of them is lost"),
        ("1 put 7 =1 cas=0 -> i5 v2", "required version 0 but created version 2"),
    ] {
        expect(&cas(&history(steps)), wrong);
    }
}
