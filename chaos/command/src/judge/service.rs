//! Checks the service during faults that the cluster must ride out: it keeps its leader, and a lost lease holder delays
//! writes only once.

use holdfast_check::{
    Action, Consistency, Fault, History, NodeState, Operation, Outcome, Verdict, VerdictBuilder,
    Violation,
};
use holdfast_report::figures::Quantiles;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MS: u64 = 1_000_000;
/// How much longer than a read lease a write may wait, for scheduling on a shared machine.
const SLACK_NS: u64 = 300 * MS;

pub(super) fn violation(fault: &Fault, what: &str, operations: &[&Operation]) -> Violation {
    Violation {
        what: format!("during {} of nodes {:?}, {what}", fault.kind, fault.nodes),
        at_ns: Some(fault.from_ns),
        operations: operations.iter().map(|one| one.id).collect(),
        nodes: fault.nodes.clone(),
    }
}

pub(super) fn healed_ns(fault: &Fault, history: &History) -> u64 {
    fault.until_ns.unwrap_or(history.ended_ns)
}

fn first_fault_ns(history: &History) -> u64 {
    history.faults.first().map_or(u64::MAX, |one| one.from_ns)
}

/// Checks that there is no election from the first fault on, and that nodes serve during each fault: those that it does
/// not affect, or all if it affects all.
pub(super) fn stability(history: &History) -> Verdict {
    let mut judge = VerdictBuilder::new("stability");
    let from_ns = first_fault_ns(history);
    let leading = history.samples.iter().filter(|one| one.state == NodeState::Leader);
    let (before, after): (Vec<_>, Vec<_>) = leading.partition(|one| one.at_ns < from_ns);
    let first = before.iter().map(|one| (one.term, one.node)).max();
    let mut leaders: BTreeSet<(u64, u64)> = after.iter().map(|one| (one.term, one.node)).collect();
    leaders.extend(first);
    if first.is_none() || history.faults.is_empty() {
        judge.set_inconclusive("there was no leader before the first fault, or no fault");
    }
    if leaders.len() > 1 {
        let elections = leaders.len() - 1;
        let what = format!("the cluster did not keep its leader (elections: {elections})");
        judge.add_violation(what.into());
    }
    let all: BTreeSet<u64> = history.samples.iter().map(|one| one.node).collect();
    for fault in &history.faults {
        let mut serving = all.clone();
        if fault.nodes.len() < all.len() {
            serving.retain(|node| !fault.nodes.contains(node));
        }
        judge.add_checked(serving.len());
        for node in serving {
            if let Some(missing) = missing_service(history, fault, node) {
                let what = format!("node {node} acknowledged no {missing}");
                judge.add_violation(violation(fault, &what, &[]));
            }
        }
    }
    let operations = history.operations.iter();
    let failed = operations
        .filter(|one| matches!(one.outcome, Outcome::Unavailable | Outcome::Unknown))
        .count();
    judge.finish(format!(
        "one node led and served throughout; {failed} operations failed or timed out"
    ))
}

/// What a node never completed during a fault.
fn missing_service(history: &History, fault: &Fault, node: u64) -> Option<&'static str> {
    let until_ns = healed_ns(fault, history);
    let has_served = |consistency: Option<Consistency>| {
        history.operations.iter().any(|one| {
            let is_during = one.invoked_ns >= fault.from_ns && one.end_ns() <= until_ns;
            let is_wanted = one.is_linearizable() && one.consistency() == consistency;
            one.node == node && one.is_ok() && is_during && is_wanted
        })
    };
    if !has_served(None) {
        return Some("write");
    }
    (!has_served(Some(Consistency::Linearizable))).then_some("linearizable read")
}

/// Checks that each fault delays the writes on the other nodes by at most one read lease, and only once.
pub(super) fn lease_waits(history: &History, lease: Duration) -> Verdict {
    let mut judge = VerdictBuilder::new("lease-waits");
    let lease_ns = u64::try_from(lease.as_nanos()).unwrap_or(u64::MAX);
    let allowed_ns = lease_ns.saturating_add(SLACK_NS);
    let usual = usual_latencies(history);
    let mut longest_ns = 0;
    if history.faults.is_empty() {
        judge.set_inconclusive("there was no fault");
    }
    for fault in &history.faults {
        let writes = delays(history, fault, &usual, allowed_ns);
        judge.add_checked(writes.len());
        let Some(&(slowest, delay_ns)) = writes.iter().max_by_key(|(_, delay_ns)| *delay_ns) else {
            let kind = &fault.kind;
            judge.set_inconclusive(format!(
                "no credential was issued both before the first fault and during {kind}"
            ));
            continue;
        };
        longest_ns = longest_ns.max(delay_ns);
        if !slowest.is_ok() {
            judge.add_violation(violation(fault, "a write failed", &[slowest]));
        } else if delay_ns > allowed_ns {
            let what = format!("a write was delayed by {} ms", delay_ns / MS);
            judge.add_violation(violation(fault, &what, &[slowest]));
        }
        // Writes that wait for the same lease overlap.
        let waited: Vec<&Operation> =
            writes.iter().filter(|write| write.1 > lease_ns / 2).map(|write| write.0).collect();
        let first = waited.iter().copied().min_by_key(|one| one.end_ns());
        let last = waited.iter().copied().max_by_key(|one| one.invoked_ns);
        if let Some((first, last)) = first.zip(last)
            && first.is_before(last)
        {
            let what = "writes waited more than once";
            judge.add_violation(violation(fault, what, &[first, last]));
        }
    }
    judge.finish(format!(
        "no fault delayed writes twice; the longest delay was {} ms, and a read lease lasts at most {} ms",
        longest_ns / MS,
        lease_ns / MS
    ))
}

/// Writes that conflict with no other. The latency of the others includes their retries.
fn independent_writes(history: &History) -> impl Iterator<Item = &Operation> {
    history.operations.iter().filter(|one| matches!(one.action, Action::Issue { .. }))
}

/// The 95th percentile of each node's writes before the first fault.
fn usual_latencies(history: &History) -> BTreeMap<u64, u64> {
    let until_ns = first_fault_ns(history);
    let mut latencies: BTreeMap<u64, Vec<Option<u64>>> = BTreeMap::new();
    for one in independent_writes(history).filter(|one| one.is_ok() && one.end_ns() < until_ns) {
        let took_ns = one.end_ns().saturating_sub(one.invoked_ns);
        latencies.entry(one.node).or_default().push(Some(took_ns));
    }
    latencies.into_iter().filter_map(|(node, all)| Some((node, Quantiles::of(all).p95?))).collect()
}

/// The writes on other nodes that had to complete during a fault, each with how much longer than usual it took;
/// `u64::MAX` if it failed.
fn delays<'a>(
    history: &'a History,
    fault: &Fault,
    usual: &BTreeMap<u64, u64>,
    allowed_ns: u64,
) -> Vec<(&'a Operation, u64)> {
    let during = fault.from_ns..healed_ns(fault, history).saturating_sub(allowed_ns);
    let mut delays = Vec::new();
    for one in independent_writes(history).filter(|one| !fault.nodes.contains(&one.node)) {
        let due_ns = usual.get(&one.node).map(|took_ns| one.invoked_ns + took_ns);
        match due_ns.filter(|due_ns| during.contains(due_ns)) {
            Some(due_ns) if one.is_ok() => delays.push((one, one.end_ns().saturating_sub(due_ns))),
            Some(_) => delays.push((one, u64::MAX)),
            None => {}
        }
    }
    delays
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_check::{NodeSample, Ruling, Seen, SingleUse};

    const LEASE: Duration = Duration::from_secs(1);

    fn write(node: u64, invoked_ms: u64, returned_ms: u64) -> Operation {
        Operation {
            id: invoked_ms,
            client: invoked_ms,
            node,
            invoked_ns: invoked_ms * MS,
            returned_ns: Some(returned_ms * MS),
            action: Action::Issue { credential: invoked_ms, kind: SingleUse::SecretId },
            outcome: Outcome::Ok(Seen::default()),
        }
    }

    fn read(node: u64, invoked_ms: u64, returned_ms: u64) -> Operation {
        Operation {
            action: Action::Get { key: 1, consistency: Consistency::Linearizable },
            ..write(node, invoked_ms, returned_ms)
        }
    }

    fn sample(node: u64, at_ms: u64, state: NodeState, term: u64) -> NodeSample {
        NodeSample {
            node,
            life: 1,
            at_ns: at_ms * MS,
            state,
            sealed: false,
            term,
            leader: None,
            committed: 0,
            applied: 0,
            digests: Vec::new(),
        }
    }

    /// Node 1 leads, and its writes take 200 ms. Node 2 is paused from 1 s to 9 s.
    fn history(operations: &[Operation]) -> History {
        History {
            operations: [&[write(1, 0, 200)][..], operations].concat(),
            samples: vec![
                sample(2, 0, NodeState::Leader, 1),
                sample(1, 500, NodeState::Leader, 2),
                sample(1, 5_000, NodeState::Leader, 2),
            ],
            faults: vec![Fault {
                kind: "pause".to_owned(),
                nodes: vec![2],
                detail: String::new(),
                from_ns: 1_000 * MS,
                until_ns: Some(9_000 * MS),
                verified: true,
                hit_leader: false,
            }],
            ended_ns: 12_000 * MS,
            ..History::default()
        }
    }

    #[test]
    fn writes_may_wait_for_one_lease_once() {
        let unknown = Operation { outcome: Outcome::Unknown, ..write(1, 4_000, 4_100) };
        for (more, ruling, summary) in [
            (write(1, 1_300, 2_200), Ruling::Ok, "delay was 1000 ms"),
            (write(1, 4_000, 4_300), Ruling::Ok, "delay was 1000 ms"),
            (write(2, 4_000, 9_100), Ruling::Ok, "delay was 1000 ms"),
            (write(1, 8_900, 9_900), Ruling::Ok, "delay was 1000 ms"),
            (write(1, 1_100, 3_000), Ruling::Violation, "by 1700 ms"),
            (write(1, 4_000, 5_000), Ruling::Violation, "more than once"),
            (unknown, Ruling::Violation, "a write failed"),
        ] {
            let verdict = lease_waits(&history(&[write(1, 1_000, 2_200), more]), LEASE);
            assert_eq!(verdict.ruling, ruling, "{}", verdict.summary);
            assert!(verdict.summary.contains(summary), "{}", verdict.summary);
        }
        let idle = lease_waits(&history(&[]), LEASE);
        assert_eq!(idle.ruling, Ruling::Inconclusive);
    }

    #[test]
    fn deadlines_are_enforced() {
        let mut history =
            history(&[write(1, 5_000, 6_000), read(1, 3_000, 3_001), write(1, 9_500, 11_000)]);
        history.faults[0].hit_leader = true;
        for (field, seconds) in [("outage", 5), ("takeover", 5), ("resumption", 2)] {
            for (limit, ruling) in [(seconds, Ruling::Ok), (seconds - 1, Ruling::Violation)] {
                let expect = toml::from_str(&format!("{field} = '{limit}s'")).unwrap();
                let verdict = crate::judge::deadlines::check(&history, &expect).unwrap();
                assert_eq!(verdict.ruling, ruling, "{}", verdict.summary);
            }
        }
    }

    #[test]
    fn stable_cluster_keeps_its_leader_and_serves() {
        let serving = history(&[write(1, 2_000, 2_200), read(1, 3_000, 3_001)]);
        assert_eq!(stability(&serving).ruling, Ruling::Ok);
        let mut elected = serving.clone();
        elected.samples.push(sample(1, 6_000, NodeState::Leader, 3));
        let mut throttled = serving;
        throttled.faults[0].nodes = vec![1, 2];
        let late = history(&[write(1, 2_000, 9_200), read(1, 3_000, 3_001)]);
        let unread = history(&[write(1, 2_000, 2_200)]);
        for (broken, summary) in [
            (elected, "did not keep its leader (elections: 1)"),
            (throttled, "node 2 acknowledged no write"),
            (late, "node 1 acknowledged no write"),
            (unread, "node 1 acknowledged no linearizable read"),
        ] {
            let verdict = stability(&broken);
            assert_eq!(verdict.ruling, Ruling::Violation, "{summary}");
            assert!(verdict.summary.contains(summary), "{}", verdict.summary);
        }
    }
}
