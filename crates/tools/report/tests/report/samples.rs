//! Operations, faults and whole runs that the tests are about.

pub(crate) use holdfast_check::NodeState::{
    Candidate, Down, Follower, Leader, Learner, Quarantined,
};
pub(crate) use holdfast_check::{
    Action, Consistency, Fault, History, NodeSample, NodeState, Operation, Outcome, Ruling, Seen,
    Verdict, Violation,
};
pub(crate) use holdfast_report::{
    HarnessFailure, Level, MutantRow, NodeInfo, Run, Skipped, SkippedScenario, Summary, Sweep,
};

pub(crate) const MS: u64 = 1_000_000;

/// An acknowledged write with this index in its response.
pub(crate) fn put(invoked_ms: u64, returned_ms: u64, index: u64) -> Operation {
    Operation {
        id: invoked_ms,
        client: 1,
        node: 1,
        invoked_ns: invoked_ms * MS,
        returned_ns: Some(returned_ms * MS),
        action: Action::Put { key: 1, value: index, cas: None },
        outcome: Outcome::Ok(Seen { index: Some(index), ..Seen::default() }),
    }
}

pub(crate) fn get(
    invoked_ms: u64,
    returned_ms: u64,
    consistency: Consistency,
    index: u64,
) -> Operation {
    Operation { action: Action::Get { key: 1, consistency }, ..put(invoked_ms, returned_ms, index) }
}

pub(crate) fn failed(invoked_ms: u64, returned_ms: u64, outcome: Outcome) -> Operation {
    Operation { outcome, ..put(invoked_ms, returned_ms, 1) }
}

pub(crate) fn unanswered(invoked_ms: u64) -> Operation {
    Operation { returned_ns: None, ..failed(invoked_ms, 0, Outcome::Unknown) }
}

/// A sample of a node that knows a leader, unless its state excludes that.
pub(crate) fn sample((node, ms, state, term): (u64, u64, NodeState, u64)) -> NodeSample {
    NodeSample {
        node,
        life: 1,
        at_ns: ms * MS,
        state,
        sealed: false,
        term,
        leader: match state {
            Leader => Some(node),
            Follower | Learner => Some(1),
            Candidate | Quarantined | Down => None,
        },
        committed: 0,
        applied: 0,
        digests: Vec::new(),
    }
}

pub(crate) fn kill(node: u64, from_ms: u64, until_ms: Option<u64>, hit_leader: bool) -> Fault {
    Fault {
        kind: "kill".to_owned(),
        nodes: vec![node],
        detail: String::new(),
        from_ns: from_ms * MS,
        until_ns: until_ms.map(|ms| ms * MS),
        verified: true,
        hit_leader,
    }
}

pub(crate) fn verdict(checker: &str, ruling: Ruling) -> Verdict {
    Verdict {
        checker: checker.to_owned(),
        ruling,
        checked: 10,
        summary: format!("{checker} summary"),
        violations: Vec::new(),
    }
}

/// A run of three seconds. Node 1 leads and is killed after one second; node 2 leads from 1.6 s on.
pub(crate) fn run() -> Run {
    let mut samples = Vec::new();
    for ms in (0..3000).step_by(100) {
        for node in 1..=4 {
            let state = match (node, ms) {
                (1, 1000..2000) => Down,
                (1, 0..1000) | (2, 1600..) => Leader,
                (2, 1400..1600) => Candidate,
                (3, 2500..) => Quarantined,
                (4, _) => Learner,
                _ => Follower,
            };
            samples.push(NodeSample {
                sealed: node == 1 && (2000..2400).contains(&ms),
                ..sample((node, ms, state, if ms < 1600 { 1 } else { 2 }))
            });
        }
    }
    let mut operations: Vec<_> = (0..280).map(|n| put(n * 10, n * 10 + 5, n)).collect();
    for operation in &mut operations[101..170] {
        operation.outcome = Outcome::Unavailable;
    }
    let mut read = get(2810, 2812, Consistency::Stale, 3);
    if let Outcome::Ok(seen) = &mut read.outcome {
        seen.age_ms = Some(120);
    }
    operations.extend([read, failed(2820, 2830, Outcome::Unknown)]);
    let slow_disk = Fault {
        kind: "slow disk".to_owned(),
        detail: "fdatasync +200 ms".to_owned(),
        verified: false,
        ..kill(3, 2200, None, false)
    };
    let node = |id| NodeInfo {
        id,
        name: format!("node-{id}"),
        detail: "10.0.0.1:8300".to_owned(),
        region: if id == 1 { "us-east" } else { "" }.to_owned(),
    };
    Run {
        title: "Kill the leader".to_owned(),
        scenario: "leader-kill".to_owned(),
        seed: 7,
        level: Level::Proc,
        started_at: "2026-11-21T06:00:00.123456789Z".to_owned(),
        duration_ns: 3000 * MS,
        nodes: (1..=3).map(node).collect(),
        environment: vec![("version".to_owned(), "0.1.0".to_owned())],
        history: History {
            operations,
            samples,
            faults: vec![kill(1, 1000, Some(2000), true), slow_disk],
            ended_ns: 3000 * MS,
            ..History::default()
        },
        verdicts: vec![verdict("durability", Ruling::Ok), verdict("linearizability", Ruling::Ok)],
        reproduce: "holdfast-chaos run leader-kill --seed 7".to_owned(),
        skipped: vec![Skipped { fault: "hung disk".to_owned(), reason: "no \"root\"".to_owned() }],
        notes: vec!["node 1 exited: signal 9; caused by kill".to_owned()],
    }
}

/// The same run with a violation.
pub(crate) fn violated() -> Run {
    let violation = Violation {
        what: "a read returned <deleted> data".to_owned(),
        at_ns: Some(2810 * MS),
        operations: vec![2810, 30, 999_999],
        nodes: vec![2],
    };
    let mut run = run();
    run.seed = 99;
    run.verdicts[1].ruling = Ruling::Violation;
    run.verdicts[1].violations = vec![violation; 30];
    run
}

pub(crate) fn sweep(runs: &[Run]) -> Sweep {
    Sweep {
        title: "Chaos sweep".to_owned(),
        runs: runs.iter().map(Summary::of).collect(),
        ..Sweep::default()
    }
}

/// A sweep without runs, with everything else. All names and reasons are this text.
pub(crate) fn full_sweep(text: &str) -> Sweep {
    let bug = |seed: Option<u64>, seeds| MutantRow {
        name: text.to_owned(),
        checker: text.to_owned(),
        killed: seed.is_some(),
        seed,
        seeds,
    };
    Sweep {
        title: text.to_owned(),
        broken: vec![HarnessFailure {
            scenario: text.to_owned(),
            seed: 9,
            level: Level::Proc,
            error: text.to_owned(),
            reproduce: text.to_owned(),
        }],
        left_out: vec![SkippedScenario {
            scenario: text.to_owned(),
            level: Level::Proc,
            reason: text.to_owned(),
        }],
        mutants: vec![bug(Some(4), 5), bug(None, 60), bug(None, 0)],
        unfinished: Some(text.to_owned()),
        ..Sweep::default()
    }
}
