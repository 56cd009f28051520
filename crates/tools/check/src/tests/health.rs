//! Tests of `digests`, `coverage`, `liveness` and `wgl`.

use crate::fixtures::{Shape, correct, expect, history, sample};
use crate::{
    Claims, Fault, History, LivenessBounds, NodeSample, NodeState, Outcome, Ruling, coverage,
    digests, liveness, throughput_recovered, wgl,
};

const SECOND: u64 = 1_000_000_000;

fn kill(verified: bool) -> Fault {
    Fault {
        kind: "kill".to_owned(),
        nodes: vec![1],
        detail: String::new(),
        from_ns: 5 * SECOND,
        until_ns: Some(10 * SECOND),
        verified,
        hit_leader: true,
    }
}

#[test]
fn digests_finds_different_states_at_one_index() {
    let with = |third: &str| {
        let digests = [(1, "ab"), (2, "ab"), (3, third)];
        let samples = digests.map(|(node, digest)| NodeSample {
            digests: vec![(100, digest.to_owned())],
            ..sample(node, node)
        });
        digests_of(samples.to_vec())
    };
    expect(&with("ab"), "");
    expect(&with("cd"), "nodes 1 and 3 have different states at index 100");
    assert_eq!(digests_of(Vec::new()).ruling, Ruling::Inconclusive);
}

fn digests_of(samples: Vec<NodeSample>) -> crate::Verdict {
    digests(&History { samples, ..History::default() })
}

#[test]
fn coverage_is_inconclusive_below_claimed_counts() {
    let mut history = correct(Shape::default(), 3);
    history.faults = vec![kill(true), kill(false)];
    let missing = |claims: &Claims| {
        let verdict = coverage(&history, claims);
        assert_eq!(verdict.ruling == Ruling::Inconclusive, !verdict.violations.is_empty());
        verdict.violations.len()
    };
    let claims = |operations, leader_changes, kills| Claims {
        operations,
        leader_changes,
        faults: [("kill".to_owned(), kills)].into(),
        ..Claims::default()
    };
    assert_eq!(missing(&claims(100, 0, 1)), 0);
    assert_eq!(missing(&claims(10_000, 1, 2)), 3);
    let more =
        Claims { seals: 1, revocations: 1, follower_reads: 1, local_reads: 1, ..Claims::default() };
    assert_eq!(missing(&more), 4);
}

/// Ten writes per second for 20 s, with a fault from 5 to 10 s. After healing only every `slow`th write remains.
fn recovering(slow: u64) -> History {
    let write = |at: u64| format!("{} put {at} ={at} -> i{} v1;", 1 + at % 3, at + 1);
    let mut run = history(&(0..200).map(write).collect::<String>());
    for (op, at) in run.operations.iter_mut().zip(0_u64..) {
        op.invoked_ns = at * SECOND / 10;
        op.returned_ns = Some(op.invoked_ns + 1_000_000);
    }
    run.operations.retain(|op| {
        op.invoked_ns < 5 * SECOND || op.invoked_ns >= 10 * SECOND && op.id % slow == 0
    });
    run.faults.push(kill(true));
    (run.healed_ns, run.ended_ns) = (Some(10 * SECOND), 50 * SECOND);
    let samples = [1, 2, 3].map(|node| NodeSample {
        committed: 200,
        applied: 200,
        ..sample(node, 49 * SECOND)
    });
    run.samples = samples.to_vec();
    run
}

#[test]
fn liveness_finds_low_throughput() {
    let bounds = LivenessBounds::default();
    let judge = |history: &History, recovered: bool| {
        let wrong = if recovered { "" } else { "less than 50 %" };
        expect(&liveness(history, bounds), wrong);
        assert_eq!(throughput_recovered(history, bounds), recovered);
    };
    judge(&recovering(1), true);
    judge(&recovering(7), false);
    let without = |from: u64, to: u64| {
        let mut history = recovering(1);
        let gap = from * SECOND..to * SECOND;
        history.operations.retain(|op| !gap.contains(&op.invoked_ns));
        history
    };
    // A stall is no violation if throughput recovers before the end.
    judge(&without(13, 17), true);
    let mut at_once = without(13, 17);
    at_once.operations.retain(|op| op.invoked_ns < 35 * SECOND / 2);
    judge(&at_once, false);
    // No client gets a response, so none sends another request.
    let mut hangs = without(13, 20);
    hangs.load_until_ns = Some(20 * SECOND);
    judge(&hangs, false);
    hangs.load_until_ns = Some(13 * SECOND);
    judge(&hangs, true);
    let mut refuses = recovering(1);
    let late = refuses.operations.iter_mut().filter(|op| op.invoked_ns >= 12 * SECOND);
    late.for_each(|op| op.outcome = Outcome::Unavailable);
    judge(&refuses, false);
}

#[test]
fn liveness_finds_unavailable_and_lagging_nodes() {
    let bounds = LivenessBounds { first_write_ms: 2_000, throughput_percent: 50 };
    let judge = |change: fn(&mut History), wrong: &str| {
        let mut history = recovering(1);
        change(&mut history);
        expect(&liveness(&history, bounds), wrong);
    };
    judge(
        |silent| {
            let all = silent.operations.iter_mut();
            let late = all.filter(|op| op.node == 2 && op.invoked_ns >= 10 * SECOND);
            late.for_each(|op| op.outcome = Outcome::Unavailable);
        },
        "node 2 acknowledged no write within 2000 ms",
    );
    judge(
        |behind| {
            let mut earlier = behind.samples[2].clone();
            earlier.at_ns = SECOND;
            behind.samples.insert(0, earlier);
            behind.samples[2].applied = 150;
        },
        "node 2 had applied only up to index 150 at the end",
    );
    judge(|down| down.samples[2].state = NodeState::Down, "node 3 is down at the end");
    for change in [|run: &mut History| run.faults.clear(), |run: &mut History| run.healed_ns = None]
    {
        let mut history = recovering(1);
        change(&mut history);
        assert_eq!(liveness(&history, bounds).ruling, Ruling::Inconclusive);
        assert!(!throughput_recovered(&history, bounds));
    }
}

#[test]
fn wgl_is_inconclusive_on_empty_history() {
    assert_eq!(wgl(&History::default()).ruling, Ruling::Inconclusive);
}
