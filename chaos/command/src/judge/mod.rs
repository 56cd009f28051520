//! Selects the checkers for a run, and has those that only exist for real processes.

mod deadlines;
mod service;
#[cfg(test)]
mod tests;

use crate::catalogue::{self, Cost};
use crate::evidence::Evidence;
use crate::runner::Facts;
use crate::scenario::Scenario;
use holdfast_check::{
    Claims, Fault, History, LivenessBounds, NodeState, Nonces, Ruling, Verdict, VerdictBuilder,
    Violation, judge_all,
};
use holdfast_workload::UnexpectedResponse;
use std::collections::{BTreeMap, BTreeSet};

/// Name and description of the checkers that only exist for real processes.
pub(crate) const PROCESS_CHECKERS: &[(&str, &str)] = &[
    (
        "answers",
        "every response was documented, and no internal error occurred without a fault that explains it",
    ),
    (
        "processes",
        "no process panicked, exited without a fault that explains it, or failed to stop properly",
    ),
    (
        "recovery",
        "after healing, all nodes caught up in time, holders had their read leases again, and all keys and tokens could be read",
    ),
    ("state-scan", "a full scan of each node's state matches its stored digest"),
    (
        "control",
        "if a scenario loses writes on purpose, the durability checker reported it, or no node ran afterwards",
    ),
    ("quarantine", "a node whose disk was rolled back or wiped never led or campaigned again"),
    ("lease-waits", "the loss of a lease holder delayed writes by at most one read lease, once"),
    (
        "deadlines",
        "outages, takeovers and the first write after healing stayed within the scenario's limits",
    ),
    (
        "backup",
        "new nodes restored every write that was acknowledged an RPO before the loss of all nodes",
    ),
    ("stability", "the cluster kept its leader and served during each fault"),
    (
        "agent-*",
        "clients behind the agent got no error, no KV write was repeated, and secrets and policies were linearizable",
    ),
];

/// Limits for recovery after healing. They are generous because real machines are shared.
pub(crate) const BOUNDS: LivenessBounds =
    LivenessBounds { first_write_ms: 15_000, throughput_percent: 40 };

/// The checker that must report the loss in a scenario that loses acknowledged writes on purpose.
const REPORTS_LOSS: &str = "durability";
/// Checkers that must pass even then. All others may report violations as a consequence.
const UNAFFECTED_BY_LOSS: [&str; 3] = ["canaries", "sealed", "coverage"];

/// Checks a run.
pub(crate) fn judge(
    scenario: &Scenario,
    history: &History,
    facts: &Facts,
    evidence: &Evidence,
) -> Vec<Verdict> {
    let mut verdicts = check_history(history, scenario, &facts.lost);
    verdicts.extend([
        evidence.canaries.clone(),
        nonces(evidence),
        answers(facts, history),
        processes(facts, evidence),
    ]);
    if scenario.must_recover() {
        verdicts.push(recovery(facts));
    }
    verdicts.push(state_scan(facts, evidence));
    verdicts.extend(quarantine(history));
    if scenario.expect.one_lease_wait {
        let lease = scenario.cluster.preset.read_lease_max();
        verdicts.push(service::lease_waits(history, lease));
    }
    verdicts.extend(deadlines::check(history, &scenario.expect));
    if let Some(minimum) = scenario.expect.agent_operations {
        verdicts.extend(crate::agent::judge(&facts.agent_calls, minimum));
    }
    if scenario.expect.stable {
        verdicts.push(service::stability(history));
    }
    expect_loss(scenario, verdicts, all_stayed_down(history))
}

/// Checks a recorded history again, with its scenario if that is known.
pub(crate) fn judge_history(history: &History, scenario: Option<&Scenario>) -> Vec<Verdict> {
    let Some(scenario) = scenario else {
        return judge_all(history, &Claims::default(), BOUNDS);
    };
    let verdicts = check_history(history, scenario, &lost(history));
    expect_loss(scenario, verdicts, all_stayed_down(history))
}

/// Nodes in `lost` need not recover.
fn check_history(history: &History, scenario: &Scenario, lost: &BTreeSet<u64>) -> Vec<Verdict> {
    let mut verdicts = judge_all(history, &scenario.claims(), BOUNDS);
    if scenario.workload.kv_plugin.is_some() {
        crate::plugin::check_durability(history, &mut verdicts);
    }
    let liveness = verdicts.iter().position(|verdict| verdict.checker == "liveness");
    if let Some(place) = liveness {
        if scenario.must_recover() {
            let mut served = history.clone();
            served.operations.retain(|one| !lost.contains(&one.node));
            served.samples.retain(|one| !lost.contains(&one.node));
            verdicts[place] = holdfast_check::liveness(&served, BOUNDS);
        } else {
            verdicts.remove(place);
        }
    }
    verdicts
}

/// Nodes whose disks were damaged and that are not members at the end of the history.
fn lost(history: &History) -> BTreeSet<u64> {
    let is_damage =
        |fault: &&Fault| catalogue::find(&fault.kind).is_some_and(|it| it.cost == Cost::Lost);
    let is_member = |node: &u64| {
        let last = history.samples.iter().rev().find(|one| one.node == *node);
        last.is_some_and(|one| matches!(one.state, NodeState::Leader | NodeState::Follower))
    };
    let damaged = history.faults.iter().filter(is_damage).flat_map(|fault| fault.nodes.clone());
    damaged.filter(|node| !is_member(node)).collect()
}

/// Whether no node ran at the end. Nodes that notice that their disk lost data do not start again.
fn all_stayed_down(history: &History) -> bool {
    let last: BTreeMap<u64, NodeState> =
        history.samples.iter().map(|sample| (sample.node, sample.state)).collect();
    !last.is_empty() && last.values().all(|state| *state == NodeState::Down)
}

/// If a scenario loses acknowledged writes on purpose, the run passes only if a checker reported that, or the nodes noticed it
/// themselves. Otherwise the run is inconclusive: the disk may have kept the data, or the checker does not work.
fn expect_loss(scenario: &Scenario, mut verdicts: Vec<Verdict>, stayed_down: bool) -> Vec<Verdict> {
    if !scenario.expect.loss {
        return verdicts;
    }
    let mut control = VerdictBuilder::new("control");
    let reported = verdicts.iter().find(|verdict| verdict.checker == REPORTS_LOSS);
    control.add_checked(reported.map_or(0, |seen| usize::try_from(seen.checked).unwrap_or(0)));
    let is_reported = reported.is_some_and(|seen| seen.ruling == Ruling::Violation);
    if !is_reported && !stayed_down {
        control.set_inconclusive(format!("a loss was expected, but {REPORTS_LOSS} reported none"));
    }
    verdicts.retain(|verdict| UNAFFECTED_BY_LOSS.contains(&verdict.checker.as_str()));
    let control = control.finish(match is_reported {
        true => format!("{REPORTS_LOSS} reported the loss as expected"),
        false => "no node ran after the loss".to_owned(),
    });
    verdicts.insert(0, control);
    verdicts
}

fn verdict(checker: &'static str, checked: usize, passed: &str, wrong: Vec<String>) -> Verdict {
    let mut judge = VerdictBuilder::new(checker);
    judge.add_checked(checked);
    for what in wrong {
        judge.add_violation(what.into());
    }
    judge.finish(passed)
}

fn nonces(evidence: &Evidence) -> Verdict {
    let mut nonces = Nonces::new();
    let stopped = evidence.nodes.values().flat_map(|data| &data.records);
    for record in stopped.chain(&evidence.earlier_records) {
        let (term, namespace) = (record.key_term, &record.namespace);
        nonces.see(term, namespace, &record.nonce, &record.hash);
    }
    nonces.verdict()
}

/// Checks for responses that contradict the API documentation. One that cannot be parsed or does not fit the request is
/// always a violation; an internal error (5xx except 503) is one unless a fault explains it.
fn answers(facts: &Facts, history: &History) -> Verdict {
    let unexpected = &facts.unexpected;
    let mut judge = VerdictBuilder::new("answers");
    judge.add_checked(history.operations.len());
    let is_excused = |answer: &UnexpectedResponse| {
        let is_internal = !answer.invalid_body && answer.status >= 500;
        is_internal && history.faults.iter().any(|fault| excuses(fault, answer, history))
    };
    for answer in unexpected.kept.iter().filter(|answer| !is_excused(answer)) {
        judge.add_violation(Violation {
            what: format!("node {} answered {}", answer.node, answer.describe()),
            at_ns: Some(answer.returned_ns),
            operations: answer.operation.into_iter().collect(),
            nodes: vec![answer.node],
        });
    }
    if unexpected.missed > 0 {
        let missed = unexpected.missed;
        judge
            .set_inconclusive(format!("{missed} further undocumented responses were not recorded"));
    }
    judge.finish(match unexpected.kept.len() {
        0 => "every response was documented".to_owned(),
        excused => format!("{excused} internal errors were caused by faults"),
    })
}

/// Whether a fault can cause an internal error and was active on the node during the request. Damaged disks stay damaged
/// after healing, so these faults excuse errors until the end; `recovery` checks that the node returns.
fn excuses(fault: &Fault, answer: &UnexpectedResponse, history: &History) -> bool {
    let Some(entry) = catalogue::find(&fault.kind).filter(|entry| entry.causes_errors()) else {
        return false;
    };
    let healed_ns = fault.until_ns.or(history.healed_ns);
    let until_ns = healed_ns.filter(|_| entry.cost != Cost::Lost).unwrap_or(u64::MAX);
    fault.nodes.contains(&answer.node)
        && answer.invoked_ns <= until_ns
        && answer.returned_ns >= fault.from_ns
}

fn processes(facts: &Facts, evidence: &Evidence) -> Verdict {
    let exits = facts.exits.iter();
    let unexplained = exits
        .filter(|exit| exit.explained_by.is_empty() && !facts.damaged.contains(&exit.node))
        .map(|exit| {
            let (node, how) = (exit.node, &exit.how);
            format!("node {node} exited without a fault that explains it: {how}")
        });
    let wrong = unexplained.chain(evidence.panics.iter().cloned()).collect();
    let passed = "every process ran until a fault or the end of the run";
    verdict("processes", evidence.nodes.len(), passed, wrong)
}

fn recovery(facts: &Facts) -> Verdict {
    let reads = &facts.final_reads;
    let mut wrong: Vec<String> = facts.not_caught_up.iter().cloned().collect();
    wrong.extend(facts.without_read_lease.clone());
    // Lost nodes are left out of these reads.
    if !reads.is_complete() {
        wrong.push(format!(
            "{} keys could not be read and written on every node, {} tokens could not be checked",
            reads.incomplete, reads.undecided
        ));
    }
    let checked = usize::try_from(reads.keys + reads.tokens).unwrap_or(usize::MAX);
    let (keys, tokens) = (reads.keys, reads.tokens);
    let passed = format!("{keys} keys and {tokens} tokens were read on every node");
    verdict("recovery", checked, &passed, wrong)
}

fn state_scan(facts: &Facts, evidence: &Evidence) -> Verdict {
    let nodes = evidence.nodes.iter();
    let undamaged: Vec<_> = nodes.filter(|(node, _)| !facts.damaged.contains(node)).collect();
    let mut wrong = evidence.unreadable.clone();
    for (node, data) in &undamaged {
        if !data.digest_holds {
            wrong.push(format!("the state of node {node} does not match its digest"));
        }
        if let Some(why) = &data.quarantine {
            let what = "is quarantined although its disk was not damaged";
            wrong.push(format!("node {node} {what}: {why}"));
        }
    }
    verdict("state-scan", undamaged.len(), "every state matches its digest", wrong)
}

/// Checks nodes whose disks were rolled back or wiped. They lack acknowledged entries, so they must never lead or
/// campaign again, and must be quarantined at the end, or they would still grant votes. `None` if there was no such
/// fault.
fn quarantine(history: &History) -> Option<Verdict> {
    let mut judge = VerdictBuilder::new("quarantine");
    let mut has_replaced_disk = false;
    for fault in &history.faults {
        // A node with an older image starts as a follower until its peers notice; with an empty disk Raft does not start.
        let is_wiped = fault.kind == "wiped-disk";
        if !is_wiped && fault.kind != "rolled-back-disk" {
            continue;
        }
        has_replaced_disk = true;
        let since = fault.until_ns.unwrap_or(u64::MAX);
        for node in &fault.nodes {
            let samples = history.samples.iter();
            let seen: Vec<NodeState> = samples
                .filter(|sample| sample.node == *node && sample.at_ns >= since)
                .map(|sample| sample.state)
                .collect();
            judge.add_checked(seen.len());
            let takes_part = |state: &NodeState| match state {
                NodeState::Leader | NodeState::Candidate => true,
                NodeState::Follower => is_wiped,
                _ => false,
            };
            let mut add = |what: &str| judge.add_violation(format!("node {node} {what}").into());
            if seen.iter().any(takes_part) {
                add("took part in an election after its disk was replaced");
            }
            match seen.last() {
                Some(NodeState::Quarantined) => {}
                Some(NodeState::Down) if !is_wiped || seen.contains(&NodeState::Quarantined) => {}
                Some(NodeState::Down) => add("never reported that its disk was replaced"),
                Some(_) => add("would still vote although its disk was replaced"),
                None => judge.set_inconclusive(format!(
                    "node {node} was never sampled after its disk was replaced"
                )),
            }
        }
    }
    let passed = "no node with a replaced disk led, campaigned or could vote";
    has_replaced_disk.then(|| judge.finish(passed))
}
