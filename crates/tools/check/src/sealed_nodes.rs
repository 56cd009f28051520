//! Checks that a sealed node returns no data.
//!
//! The response to a seal request means that the seal is committed and that the node has dropped its keys. From then
//! until the next unseal request, that node must not answer, and no other node may answer anything that must be up to
//! date: writes, linearizable reads, and bounded reads whose bound has passed. A partitioned node may not know of the
//! seal yet, so its other responses prove nothing, unless the node itself reported being sealed at the time.
//!
//! A node must not be unsealed without an unseal request: keys do not survive a seal or a restart. The request can go to
//! any node, which passes the shares on.

use crate::verdict::{VerdictBuilder, by_nodes, by_operations};
use crate::{Action, History, NodeSample, NodeState, Operation, Verdict};
use std::collections::BTreeMap;

/// Checks the responses after seals and by sealed nodes.
#[must_use]
pub fn sealed(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("sealed");
    let mut nodes: BTreeMap<u64, Node<'_>> = BTreeMap::new();
    for op in &history.operations {
        let node = nodes.entry(op.node).or_default();
        match op.action {
            Action::Unseal | Action::Seal => {}
            _ if op.is_ok() => node.answered.push(op),
            _ => {}
        }
    }
    for sample in &history.samples {
        nodes.entry(sample.node).or_default().samples.push(sample);
    }
    let seal = |op: &&Operation| matches!(op.action, Action::Seal) && op.is_ok();
    let seals: Vec<&Operation> = history.operations.iter().filter(seal).collect();
    let unseal = |op: &&Operation| matches!(op.action, Action::Unseal);
    let mut unseals: Vec<&Operation> = history.operations.iter().filter(unseal).collect();
    unseals.sort_by_key(|op| (op.invoked_ns, op.id));
    for (id, node) in &mut nodes {
        node.id = *id;
        // A request that fails counts too. If a disk fails, for example, the node still passes on valid shares, and may have been
        // unsealed before.
        node.unseals.clone_from(&unseals);
        node.samples.sort_by_key(|sample| sample.at_ns);
        node.answered.sort_by_key(|op| (op.invoked_ns, op.id));
        for seal in &seals {
            verdict.add_checked(1);
            node.check_seal(seal, &mut verdict);
        }
        node.check_samples(&mut verdict);
        node.check_unseals(&mut verdict);
    }
    let summary = format!(
        "{} seals, sealed samples and unseals checked; sealed nodes returned no data",
        verdict.total()
    );
    verdict.finish(summary)
}

/// A node can still process shares from another one this long after the request was answered.
const PASSED_ON_NS: u64 = 5_000_000_000;

#[derive(Default)]
struct Node<'a> {
    id: u64,
    unseals: Vec<&'a Operation>,
    answered: Vec<&'a Operation>,
    samples: Vec<&'a NodeSample>,
}

impl<'a> Node<'a> {
    /// The earliest time at or after `since_ns` at which the node may have been unsealed by a request still in
    /// progress then or sent later.
    fn unsealed_from_ns(&self, since_ns: u64) -> u64 {
        let unsealed = self.unseals.iter().find(|op| self.unseal_end_ns(op) >= since_ns);
        unsealed.map_or(u64::MAX, |op| op.invoked_ns.max(since_ns))
    }

    /// The time after which an unseal request can no longer take effect here.
    fn unseal_end_ns(&self, unseal: &Operation) -> u64 {
        if unseal.node != self.id {
            // The other node passes on all its shares, also to a process that has started since.
            return unseal.end_ns().saturating_add(PASSED_ON_NS);
        }
        // Its response, or the replacement of the process that received it. The process may have started since the last
        // sample, so the first sample after the request identifies it. A sample at exactly the time of the request may
        // predate that process.
        let requested = self.samples.partition_point(|sample| sample.at_ns <= unseal.invoked_ns);
        let after = &self.samples[requested..];
        let replaced = after
            .first()
            .and_then(|requested| after.iter().find(|sample| sample.life > requested.life));
        unseal.end_ns().min(replaced.map_or(u64::MAX, |sample| sample.at_ns))
    }

    fn check_seal(&self, seal: &'a Operation, verdict: &mut VerdictBuilder) {
        let sealed_ns = seal.end_ns();
        // An unseal that overlapped with the seal may have taken effect after it.
        let until_ns = self.unsealed_from_ns(seal.invoked_ns);
        let from = self.answered.partition_point(|op| op.invoked_ns <= sealed_ns);
        for op in &self.answered[from..] {
            if op.invoked_ns >= until_ns {
                break;
            }
            // An operation that ended after the unseal began may have been answered after it.
            if op.end_ns() >= until_ns {
                continue;
            }
            if op.node == seal.node || op.since_ns().is_some_and(|since_ns| sealed_ns < since_ns) {
                let what = format!(
                    "node {} answered operation {} after the cluster had been sealed by operation {}",
                    op.node, op.id, seal.id
                );
                verdict.add_violation(by_operations(what, &[seal, op]));
            }
        }
    }

    /// No response may fall into a period in which the node continuously reported being sealed.
    fn check_samples(&self, verdict: &mut VerdictBuilder) {
        let samples: Vec<&NodeSample> =
            self.samples.iter().filter(|sample| sample.state != NodeState::Down).copied().collect();
        let same = |a: &&NodeSample, b: &&NodeSample| a.sealed == b.sealed && a.life == b.life;
        for run in samples.chunk_by(same).filter(|run| run[0].sealed) {
            verdict.add_checked(run.len());
            // The time of a sample is the start of the query. Its result is certain only when the next query starts.
            let (Some(first), Some(second), Some(last)) = (run.first(), run.get(1), run.last())
            else {
                continue;
            };
            let until_ns = self.unsealed_from_ns(first.at_ns).min(last.at_ns);
            let from = self.answered.partition_point(|op| op.invoked_ns < second.at_ns);
            let within = |op: &&&Operation| op.end_ns() <= until_ns;
            let upto = self.answered.partition_point(|op| op.invoked_ns < until_ns);
            for op in self.answered.get(from..upto).unwrap_or_default().iter().filter(within) {
                let what = format!(
                    "node {} answered operation {} while it reported being sealed",
                    op.node, op.id
                );
                verdict.add_violation(by_operations(what, &[op]));
            }
        }
    }
}

impl Node<'_> {
    /// A node that was sealed or restarted may be unsealed only after an unseal request.
    fn check_unseals(&self, verdict: &mut VerdictBuilder) {
        // A quarantined node may not report whether it is sealed.
        let reports_seal = |sample: &&&NodeSample| {
            !matches!(sample.state, NodeState::Down | NodeState::Quarantined)
        };
        let samples: Vec<&NodeSample> = self.samples.iter().filter(reports_seal).copied().collect();
        for (at, pair) in samples.windows(2).enumerate() {
            let (before, unsealed) = (pair[0], pair[1]);
            if unsealed.sealed || (!before.sealed && before.life == unsealed.life) {
                continue;
            }
            verdict.add_checked(1);
            // The result of a sample is certain only when the next one starts.
            let until_ns = samples.get(at + 2).map_or(u64::MAX, |next| next.at_ns);
            let unseal = |op: &&Operation| {
                op.invoked_ns <= until_ns && self.unseal_end_ns(op) >= before.at_ns
            };
            if !self.unseals.iter().any(unseal) {
                let what = format!(
                    "node {} is unsealed, but no unseal was requested since it {}",
                    unsealed.node,
                    if before.life == unsealed.life { "was sealed" } else { "restarted" }
                );
                verdict.add_violation(by_nodes(what, Some(unsealed.at_ns), &[unsealed.node]));
            }
        }
    }
}
