//! For each Raft invariant: histories that satisfy it, and minimal ones that violate it.

use super::{committed_immutable, election_safety, log_matching, monotonic};
use crate::fixtures::{expect, record, sample};
use crate::{Fault, History, NodeLog, NodeSample, NodeState, Ruling};
use NodeState::{Candidate, Down, Follower, Leader, Quarantined};

/// Term, leader and content of entries, from index 1.
type Entries<'a> = &'a [(u64, u64, u64)];

/// The logs of nodes 1, 2, …, each with its committed index.
fn logs(all: &[(u64, Entries<'_>)]) -> History {
    let log = |(node, (committed, entries)): (u64, &(u64, Entries<'_>))| {
        let entries = (1..).zip(*entries);
        let records =
            entries.map(|(index, (term, leader, content))| record(index, *term, *leader, *content));
        NodeLog { node, purged: 0, committed: *committed, records: records.collect() }
    };
    History { logs: (1..).zip(all).map(log).collect(), ..History::default() }
}

fn samples(all: &[NodeSample]) -> History {
    let samples = all.iter().cloned().zip(0..);
    History {
        samples: samples.map(|(sample, at_ns)| NodeSample { at_ns, ..sample }).collect(),
        ..History::default()
    }
}

fn is(node: u64, state: NodeState, term: u64) -> NodeSample {
    NodeSample { state, term, ..sample(node, 0) }
}

#[test]
fn conflicting_leaders_in_logs_are_found() {
    let first = (1, 1, 1);
    for (one, other, wrong) in [
        ([first, (2, 1, 2)], [first, (2, 1, 2)], ""),
        ([first, (2, 1, 2)], [first, (2, 1, 3)], "created two different entries at index 2"),
        ([(5, 1, 1), (5, 2, 2)], [(5, 1, 1), (5, 2, 2)], ""),
        ([(5, 2, 1), (5, 1, 2)], [(5, 2, 1), (5, 1, 2)], "follows one from leader 2 of term 5"),
    ] {
        expect(&election_safety(&logs(&[(1, &one), (1, &other)])), wrong);
    }
}

#[test]
fn lost_vote_is_found() {
    let elected = |before| {
        let candidate = [is(1, Follower, before), is(2, Leader, 5), is(1, Candidate, before)];
        let history = samples(&[&candidate[..], &[is(1, Leader, 5)]].concat());
        election_safety(&history)
    };
    expect(&elected(4), "node 1 was elected in term 5 after node 2 had led");
    // Its candidacy in this term began before the other node led. Late votes may still elect it, without effect.
    expect(&elected(5), "");
    let upwards = [is(1, Leader, 5), is(2, Follower, 4), is(2, Leader, 5)];
    expect(&election_safety(&samples(&upwards)), "");
}

#[test]
fn leader_returns_to_earlier_term_only_after_data_loss() {
    let decreased = samples(&[is(1, Leader, 5), is(1, Down, 0), is(1, Follower, 4)]);
    let found = election_safety(&decreased);
    expect(&found, "node 1 led in term 5 and fell back to term 4");
    let after_fault = |kind: &str, from_ns| {
        let mut history = decreased.clone();
        history.faults.push(Fault {
            kind: kind.to_owned(),
            nodes: vec![1],
            detail: String::new(),
            from_ns,
            until_ns: None,
            verified: true,
            hit_leader: true,
        });
        election_safety(&history).ruling
    };
    assert_ne!(after_fault("rolled-back-disk", 0), Ruling::Violation);
    assert_eq!(after_fault("rolled-back-disk", u64::MAX), Ruling::Violation);
    assert_eq!(after_fault("torn-write", 0), Ruling::Violation);
    let quarantined = |life| {
        let mut history = decreased.clone();
        let quarantined = is(1, Quarantined, 4);
        history.samples.push(NodeSample { life, ..quarantined });
        election_safety(&history).ruling
    };
    assert_ne!(quarantined(1), Ruling::Violation);
    assert_eq!(quarantined(2), Ruling::Violation);
}

#[test]
fn logs_differing_before_a_common_entry_are_found() {
    let (first, last) = ((1, 1, 1), (2, 1, 3));
    let one = [first, (1, 1, 2), last];
    let mut both = logs(&[(0, &one), (0, &[first, (1, 2, 9), last])]);
    expect(&log_matching(&both), "agree on entry 3 and differ at entry 2");
    both.logs[1].records[2] = record(3, 1, 2, 8);
    expect(&log_matching(&both), "");
    both.logs[0].records.remove(1);
    expect(&log_matching(&both), "jumps from index 1 to index 3");
    assert_eq!(log_matching(&History::default()).ruling, Ruling::Inconclusive);
}

#[test]
fn changed_committed_entries_are_found() {
    let with = |committed, term| {
        let other = [(1, 1, 1), (term, 2, 9)];
        logs(&[(2, &[(1, 1, 1), (1, 1, 2)]), (committed, &other)])
    };
    let different = "different committed entries at index 2";
    expect(&committed_immutable(&with(2, 2)), different);
    let mut history = with(1, 3);
    let committed = |term| NodeSample { committed: 2, ..is(1, Leader, term) };
    history.samples.push(committed(3));
    expect(&committed_immutable(&history), "");
    history.samples.push(committed(2));
    let overwritten = "leader 2 of term 3 created a different entry at index 2";
    expect(&committed_immutable(&history), overwritten);
}

#[test]
fn decreasing_values_in_one_process_are_found() {
    let at = |life, term, committed, applied| NodeSample {
        life,
        committed,
        applied,
        ..is(2, Follower, term)
    };
    let follows = |leader| NodeSample { leader: Some(leader), ..at(1, 2, 9, 9) };
    let quarantined = NodeSample { applied: 9, ..is(2, Quarantined, 0) };
    for (before, after, wrong) in [
        (at(1, 2, 9, 9), at(2, 2, 5, 5), ""),
        (at(1, 2, 9, 9), quarantined, ""),
        (at(1, 2, 9, 9), at(1, 1, 9, 9), "the term went from 2 back to 1"),
        (at(1, 2, 9, 9), at(1, 2, 8, 9), "committed index went from 9 back to 8"),
        (at(1, 2, 9, 9), at(1, 2, 9, 8), "applied index went from 9 back to 8"),
        (at(1, 2, 9, 9), at(1, 2, 9, 10), "no node ever reported more than 9"),
        (follows(1), follows(3), ""),
        (follows(3), follows(1), "followed node 3 and then node 1 in term 2"),
    ] {
        let history = samples(&[before, is(2, Down, 0), after]);
        expect(&monotonic(&history), wrong);
    }
}
