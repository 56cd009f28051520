//! Checks that the cluster recovers after all faults are healed: every node accepts writes, all nodes converge, and
//! throughput is about as high as before.

use crate::verdict::{VerdictBuilder, by_nodes, count};
use crate::{Action, History, NodeSample, NodeState, Operation, Ruling, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Requirements for a healed cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessBounds {
    /// Every node must acknowledge a write within this time after healing, in milliseconds.
    pub first_write_ms: u64,
    /// Minimum throughput in the last third after healing, in percent of the throughput before the first fault; 0
    /// disables the check.
    pub throughput_percent: u64,
}

impl Default for LivenessBounds {
    fn default() -> Self {
        Self { first_write_ms: 30_000, throughput_percent: 50 }
    }
}

/// Minimum period for measuring throughput.
const SPAN_NS_MIN: u64 = 500_000_000;
/// Minimum number of writes before the first fault for measuring throughput.
const WRITES_MIN: u64 = 20;

/// Time that the news of a commit may take to reach a node in another region.
const TRANSIT_NS: u64 = 250_000_000;

/// Checks what happened after healing. Inconclusive if the run ended too soon or the time before the first fault was
/// too short.
#[must_use]
pub fn liveness(history: &History, bounds: LivenessBounds) -> Verdict {
    let mut verdict = VerdictBuilder::new("liveness");
    let Some(healed_ns) = history.healed_ns else {
        verdict.set_inconclusive("the run ended before the faults were healed");
        return verdict.finish("");
    };
    first_writes(history, healed_ns, bounds, &mut verdict);
    convergence(history, healed_ns, &mut verdict);
    if bounds.throughput_percent > 0 {
        throughput(history, healed_ns, bounds, &mut verdict);
    }
    let summary = format!(
        "after healing, {} nodes accepted writes, all nodes converged, and throughput recovered",
        verdict.total()
    );
    verdict.finish(summary)
}

/// Whether throughput has recovered by the end of the history. A harness that is still recording can use this to
/// extend a run after a temporary stall.
#[must_use]
pub fn throughput_recovered(history: &History, bounds: LivenessBounds) -> bool {
    let mut verdict = VerdictBuilder::new("liveness");
    match history.healed_ns {
        Some(healed_ns) => throughput(history, healed_ns, bounds, &mut verdict),
        None => verdict.set_inconclusive("not healed"),
    }
    verdict.finish("").ruling == Ruling::Ok
}

fn is_write(op: &Operation) -> bool {
    matches!(op.action, Action::Put { .. } | Action::Delete { .. } | Action::CreateToken { .. })
}

fn first_writes(
    history: &History,
    healed_ns: u64,
    bounds: LivenessBounds,
    verdict: &mut VerdictBuilder,
) {
    let after =
        || history.operations.iter().filter(|op| is_write(op) && op.invoked_ns >= healed_ns);
    let asked: BTreeSet<u64> = after().map(|op| op.node).collect();
    let mut first: BTreeMap<u64, u64> = BTreeMap::new();
    for op in after().filter(|op| op.is_ok()) {
        let at = first.entry(op.node).or_insert(u64::MAX);
        *at = (*at).min(op.end_ns());
    }
    verdict.add_checked(asked.len());
    let deadline_ns = bounds.first_write_ms.saturating_mul(1_000_000);
    for node in &asked {
        let took_ns = first.get(node).map(|at| at - healed_ns);
        if took_ns.is_some_and(|took| took <= deadline_ns) {
            continue;
        }
        if took_ns.is_none() && history.ended_ns.saturating_sub(healed_ns) < deadline_ns {
            verdict.set_inconclusive(format!(
                "node {node} acknowledged no write, but the run ended before the deadline"
            ));
            continue;
        }
        let what = format!(
            "node {node} acknowledged no write within {} ms after healing",
            bounds.first_write_ms
        );
        verdict.add_violation(by_nodes(what, Some(healed_ns), &[*node]));
    }
    if asked.is_empty() {
        verdict.set_inconclusive("no write was sent after healing");
    }
}

/// In its last sample every active node must have applied everything that was known to be committed shortly before.
fn convergence(history: &History, healed_ns: u64, verdict: &mut VerdictBuilder) {
    let mut last: BTreeMap<u64, &NodeSample> = BTreeMap::new();
    for sample in &history.samples {
        last.insert(sample.node, sample);
    }
    last.retain(|_, sample| sample.at_ns >= healed_ns);
    if last.is_empty() {
        verdict.set_inconclusive("no node was sampled after healing");
        return;
    }
    let first_of_last = last.values().map(|sample| sample.at_ns).min().unwrap_or(0);
    // Clock entries are committed continuously, and the last samples of the nodes are not taken at the same time.
    let before = first_of_last.saturating_sub(TRANSIT_NS);
    let earlier = history.samples.iter().filter(|s| s.at_ns < before);
    let known = earlier.map(|sample| sample.committed).max().unwrap_or(0);
    for (node, sample) in last {
        let what = match sample.state {
            NodeState::Down => format!("node {node} is down at the end"),
            NodeState::Quarantined => continue,
            _ if sample.applied < sample.committed.min(known) || sample.applied < known => {
                format!(
                    "node {node} had applied only up to index {} at the end, but index {known} was committed before",
                    sample.applied
                )
            }
            _ => continue,
        };
        verdict.add_violation(by_nodes(what, Some(sample.at_ns), &[node]));
    }
}

fn throughput(
    history: &History,
    healed_ns: u64,
    bounds: LivenessBounds,
    verdict: &mut VerdictBuilder,
) {
    let writes = |from: u64, to: u64| {
        let within =
            |op: &&Operation| is_write(op) && op.is_ok() && (from..to).contains(&op.end_ns());
        count(history.operations.iter().filter(within).count())
    };
    let acknowledged = |op: &&Operation| is_write(op) && op.is_ok();
    let began = history.operations.iter().filter(acknowledged).map(|op| op.invoked_ns).min();
    // Measure until the end of the load, not until the last acknowledged write: a service that stopped responding is
    // slow, not finished early.
    let asked = history.operations.iter().filter(|op| is_write(op));
    let last_asked = asked.map(|op| op.invoked_ns).max();
    let ended = history.load_until_ns.or(last_asked);
    let fault = history.faults.iter().map(|fault| fault.from_ns).min();
    let (Some(began), Some(ended), Some(fault)) = (began, ended, fault) else {
        verdict.set_inconclusive("there is nothing to compare throughput with");
        return;
    };
    let third = ended.saturating_sub(healed_ns) / 3;
    let before = writes(began, fault);
    if fault.saturating_sub(began) < SPAN_NS_MIN || third < SPAN_NS_MIN || before < WRITES_MIN {
        verdict.set_inconclusive("the times before the first fault and after healing are too short to compare throughput");
        return;
    }
    let after = writes(ended - third, ended);
    // after / third ≥ percent / 100 × before / (fault − began), without fractions.
    let is = u128::from(after) * u128::from(fault - began) * 100;
    let least = u128::from(before) * u128::from(third) * u128::from(bounds.throughput_percent);
    if is < least {
        let rate = |writes: u64, span: u64| u128::from(writes) * 1_000_000_000 / u128::from(span);
        let what = format!(
            "{} writes/s in the last third after healing and {} writes/s before the first fault: less than {} %",
            rate(after, third),
            rate(before, fault - began),
            bounds.throughput_percent
        );
        verdict.add_violation(by_nodes(what, Some(ended), &[]));
    }
}
