//! Tests of the checkers that only exist for real processes.

use super::*;
use crate::evidence::{NodeData, RecordSeen};
use crate::runner::ProcessExit;
use holdfast_check::{Action, NodeLog, NodeSample, Operation, Outcome, Seen, overall};

fn evidence(digest_holds: bool, quarantine: Option<&str>) -> Evidence {
    let data = NodeData {
        log: NodeLog::default(),
        digests: Vec::new(),
        digest_holds,
        records: Vec::new(),
        quarantine: quarantine.map(str::to_owned),
    };
    Evidence {
        nodes: [(2, data)].into(),
        canaries: VerdictBuilder::new("canaries").finish(""),
        earlier_records: Vec::new(),
        panics: Vec::new(),
        unreadable: Vec::new(),
    }
}

fn fault(kind: &str) -> Fault {
    Fault {
        kind: kind.to_owned(),
        nodes: vec![2],
        detail: String::new(),
        from_ns: 10,
        until_ns: Some(20),
        verified: true,
        hit_leader: false,
    }
}

/// A fault of node 2, and its states afterwards.
fn history(kind: &str, states: &[NodeState]) -> History {
    let sample = |(at_ns, state): (u64, &NodeState)| NodeSample {
        node: 2,
        life: 2,
        at_ns,
        state: *state,
        sealed: true,
        term: 3,
        leader: None,
        committed: 0,
        applied: 0,
        digests: Vec::new(),
    };
    History {
        faults: vec![fault(kind)],
        samples: (30..).zip(states).map(sample).collect(),
        healed_ns: Some(100),
        ..History::default()
    }
}

#[test]
fn unexplained_responses_are_violations() {
    let ruling = |kind, node, status, invalid_body, at_ns| {
        let mut facts = Facts::default();
        facts.unexpected.kept.push(UnexpectedResponse {
            node,
            request: "read",
            status,
            invalid_body,
            invoked_ns: at_ns,
            returned_ns: at_ns + 2,
            operation: Some(7),
        });
        answers(&facts, &history(kind, &[])).ruling
    };
    for status in [200, 404, 500] {
        assert_eq!(ruling("io-error", 2, status, true, 15), Ruling::Violation);
    }
    assert_eq!(ruling("io-error", 2, 400, false, 15), Ruling::Violation);
    for (kind, node, at_ns, expected) in [
        ("io-error", 2, 15, Ruling::Ok),
        ("fd-exhaustion", 2, 15, Ruling::Ok),
        ("io-error", 2, 9, Ruling::Ok),
        ("io-error", 2, 2, Ruling::Violation),
        ("io-error", 2, 21, Ruling::Violation),
        ("io-error", 1, 15, Ruling::Violation),
        ("kill", 2, 15, Ruling::Violation),
        ("isolate", 2, 15, Ruling::Violation),
        ("bit-flip", 2, 101, Ruling::Ok),
    ] {
        let found = ruling(kind, node, 500, false, at_ns);
        assert_eq!(found, expected, "n{node} at {at_ns} under {kind}");
    }
    let mut missed = Facts::default();
    missed.unexpected.missed = 1;
    assert_eq!(answers(&missed, &History::default()).ruling, Ruling::Inconclusive);
}

#[test]
fn unexplained_exit_is_a_violation() {
    let (mut facts, mut evidence) = (Facts::default(), evidence(true, None));
    let ruling = |facts: &Facts, evidence: &Evidence| processes(facts, evidence).ruling;
    assert_eq!(ruling(&facts, &evidence), Ruling::Ok);
    evidence.panics.push("node 2 panicked".to_owned());
    assert_eq!(ruling(&facts, &evidence), Ruling::Violation);
    evidence.panics.clear();
    facts.exits.push(ProcessExit { node: 2, how: "code 101".to_owned(), explained_by: Vec::new() });
    assert_eq!(ruling(&facts, &evidence), Ruling::Violation);
    facts.exits[0].explained_by.push("memory-pressure");
    assert_eq!(ruling(&facts, &evidence), Ruling::Ok, "a fault explains it");
    facts.exits[0].explained_by.clear();
    facts.damaged.insert(2);
    assert_eq!(ruling(&facts, &evidence), Ruling::Ok, "its disk was damaged");
}

#[test]
fn incomplete_recovery_is_a_violation() {
    assert_eq!(recovery(&Facts::default()).ruling, Ruling::Ok);
    let wrong: [fn(&mut Facts); 3] = [
        |facts| facts.not_caught_up = Some("there is no leader".to_owned()),
        |facts| facts.final_reads.incomplete = 1,
        |facts| facts.final_reads.undecided = 1,
    ];
    for change in wrong {
        let mut facts = Facts::default();
        change(&mut facts);
        assert_eq!(recovery(&facts).ruling, Ruling::Violation);
    }
}

#[test]
fn wrong_digest_and_quarantine_are_violations_unless_damaged() {
    let mut facts = Facts::default();
    assert_eq!(state_scan(&facts, &evidence(true, None)).ruling, Ruling::Ok);
    let wrong = [evidence(false, None), evidence(true, Some("the watermark is missing"))];
    for evidence in &wrong {
        assert_eq!(state_scan(&facts, evidence).ruling, Ruling::Violation);
    }
    facts.damaged.insert(2);
    for evidence in &wrong {
        assert_eq!(state_scan(&facts, evidence).ruling, Ruling::Ok);
    }
}

#[test]
fn unreadable_data_is_a_violation() {
    let mut evidence = evidence(true, None);
    evidence.unreadable.push("node 3".to_owned());
    let verdict = state_scan(&Facts::default(), &evidence);
    assert_eq!(verdict.ruling, Ruling::Violation);
}

#[test]
fn nonces_are_compared_within_a_namespace() {
    let record = |namespace: u8, hash: u8| RecordSeen {
        namespace: [namespace; 16],
        key_term: 1,
        nonce: [7; 24],
        hash: [hash; 32],
    };
    let ruling = |other| {
        let mut evidence = evidence(true, None);
        evidence.earlier_records = vec![record(1, 1), other];
        nonces(&evidence).ruling
    };
    assert_eq!(ruling(record(1, 1)), Ruling::Ok);
    assert_eq!(ruling(record(2, 2)), Ruling::Ok);
    assert_eq!(ruling(record(1, 2)), Ruling::Violation);
}

#[test]
fn only_damaged_nodes_that_stay_away_are_lost() {
    for (kind, state, expected) in [
        ("bit-flip", NodeState::Quarantined, &[2][..]),
        ("bit-flip", NodeState::Down, &[2]),
        ("bit-flip", NodeState::Follower, &[]),
        ("kill", NodeState::Down, &[]),
    ] {
        let lost = lost(&history(kind, &[state]));
        assert!(lost.iter().eq(expected), "{kind}: {state:?}");
    }
}

#[test]
fn node_with_replaced_disk_must_not_take_part() {
    use NodeState::{Candidate, Down, Follower, Learner, Quarantined};
    for (kind, states, expected) in [
        ("rolled-back-disk", &[Quarantined][..], Ruling::Ok),
        ("rolled-back-disk", &[Follower, Quarantined], Ruling::Ok),
        ("rolled-back-disk", &[Down], Ruling::Ok),
        ("rolled-back-disk", &[Follower], Ruling::Violation),
        ("rolled-back-disk", &[Candidate, Quarantined], Ruling::Violation),
        ("rolled-back-disk", &[], Ruling::Inconclusive),
        ("wiped-disk", &[Learner, Quarantined], Ruling::Ok),
        ("wiped-disk", &[Follower, Quarantined], Ruling::Violation),
        ("wiped-disk", &[Down], Ruling::Violation),
    ] {
        let found = quarantine(&history(kind, states)).unwrap();
        assert_eq!(found.ruling, expected, "{kind}: {states:?}");
    }
    assert_eq!(quarantine(&history("kill", &[Down])), None);
}

#[test]
fn control_passes_only_if_loss_is_reported() {
    use Ruling::{Inconclusive, Ok, Violation};
    let scenario = Scenario::find("lying-fsync-control").unwrap();
    for (verdicts, expected) in [
        (&[("durability", Violation), ("stale-reads", Violation)][..], Ok),
        (&[("durability", Ok), ("stale-reads", Violation)], Inconclusive),
        (&[("durability", Inconclusive)], Inconclusive),
        (&[("stale-reads", Violation)], Inconclusive),
        (&[("durability", Violation), ("canaries", Violation)], Violation),
    ] {
        let verdict = |(checker, ruling): &(&str, Ruling)| Verdict {
            checker: (*checker).to_owned(),
            ruling: *ruling,
            checked: 7,
            summary: String::new(),
            violations: Vec::new(),
        };
        let found = expect_loss(&scenario, verdicts.iter().map(verdict).collect(), false);
        assert_eq!(overall(&found), expected, "{verdicts:?}");
    }
    for (states, expected) in [
        (&[NodeState::Leader, NodeState::Down][..], Ok),
        (&[NodeState::Down, NodeState::Leader], Inconclusive),
        (&[], Inconclusive),
    ] {
        let found = judge_history(&history("lying-sync", states), Some(&scenario));
        assert_eq!(found[0].ruling, expected, "{states:?}");
    }
}

/// 100 writes per second before the fault, 10 per second during `calm` (4 s), then `then` per second for another 4 s.
fn slow_after_healing(then: u64) -> History {
    let second = 1_000_000_000;
    let spans = [(0, 2, 100), (6, 10, 10), (10, 14, then)];
    let times = spans
        .into_iter()
        .flat_map(|(from, to, rate)| (from * rate..to * rate).map(move |at| at * second / rate));
    let operations = (0_u64..).zip(times).map(|(id, at_ns)| Operation {
        id,
        client: 1,
        node: 1,
        invoked_ns: at_ns,
        returned_ns: Some(at_ns + 1_000),
        action: Action::CreateToken { token: id, parent: None },
        outcome: Outcome::Ok(Seen { index: Some(id + 1), ..Seen::default() }),
    });
    let mut history = history("kill", &[NodeState::Leader]);
    history.operations = operations.collect();
    (history.faults[0].from_ns, history.faults[0].until_ns) = (2 * second, Some(6 * second));
    history.samples[0].at_ns = 14 * second;
    (history.healed_ns, history.ended_ns) = (Some(6 * second), 14 * second);
    history
}

#[test]
fn throughput_is_measured_at_the_end_of_the_load() {
    let text = "name = \"x\"\nabout = \"x\"\nduration = \"4s\"\ncalm = \"4s\"\n\
                [[phase]]\nat = \"1s\"\nfor = \"2s\"\nfault = \"kill\"\n";
    let scenario = Scenario::parse(text).unwrap();
    let liveness = |history: &History| {
        let verdicts = judge_history(history, Some(&scenario));
        verdicts.into_iter().find(|one| one.checker == "liveness").unwrap().ruling
    };
    assert_eq!(liveness(&slow_after_healing(100)), Ruling::Ok);
    assert_eq!(liveness(&slow_after_healing(10)), Ruling::Violation);

    // The final reads take long, and also write.
    let mut with_reads = slow_after_healing(100);
    with_reads.load_until_ns = Some(14_000_000_000);
    let mut last = with_reads.operations.last().cloned().unwrap();
    (last.id, last.invoked_ns) = (last.id + 1, 60_000_000_000);
    last.returned_ns = Some(60_000_001_000);
    with_reads.operations.push(last);
    assert_eq!(liveness(&with_reads), Ruling::Ok);
}

#[test]
fn holder_without_its_read_lease_has_not_recovered() {
    let mut facts = Facts::default();
    assert_eq!(recovery(&facts).ruling, Ruling::Ok);
    facts.without_read_lease = Some("node 2 has no read lease".to_owned());
    assert_eq!(recovery(&facts).ruling, Ruling::Violation);
}
