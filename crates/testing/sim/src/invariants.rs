//! Invariants that must hold at every moment, whatever fails. They are checked after each event.

use crate::cluster::Cluster;
use crate::committed_log::{CommittedLog, ProcessId, held_entry};
use crate::holders::CheckedKeys;
use crate::node::{Node, Running};
use crate::quorum;
use crate::read_leases;
use crate::trace::Trace;
use bytes::Bytes;
use holdfast_check::{NodeSample, NodeState};
use holdfast_consensus::{RaftStatus, read_vote};
use holdfast_machine::Role;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// Time between node samples for the checkers, in nanoseconds.
const SAMPLE_NS: u64 = 50_000_000;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvariantViolation {
    /// The checker's name.
    pub checker: &'static str,
    /// A description.
    pub what: String,
    /// The event after which it was detected.
    pub step: u64,
}

/// Checks the invariants and records node samples.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    pub(crate) violations: Vec<InvariantViolation>,
    pub(crate) samples: Vec<NodeSample>,
    pub(crate) leaders: u64,
    sampled_at: Option<u64>,
    pub(crate) committed_log: CommittedLog,
    /// The first state digest reported for each index.
    digests: BTreeMap<u64, [u8; 32]>,
    seen: BTreeMap<u64, LastState>,
    pub(crate) checked_keys: CheckedKeys,
}

/// The last known state of a node.
#[derive(Clone, Copy)]
struct LastState {
    life: u64,
    glance: RaftStatus,
    /// The index up to which its committed entries were compared.
    compared: u64,
    /// The index and digest of its state.
    digest: Option<(u64, [u8; 32])>,
}

/// New facts from checking a node.
#[derive(Default)]
struct NodeChanges {
    /// Whether the node has just become leader.
    leads: bool,
    /// Whether its state may have changed.
    applied: bool,
    /// Newly committed entries, by index.
    committed: Vec<(u64, Bytes)>,
}

impl InvariantChecker {
    /// Checks every node.
    pub(crate) fn check(&mut self, cluster: &Cluster) {
        let now_ns = cluster.trace.now_ns();
        let nodes = cluster.nodes.lock();
        let held = |process: ProcessId, index| {
            let node = nodes.get(&process.node);
            let node = node.filter(|node| node.starts == process.life);
            held_entry(node.and_then(|node| node.running.as_ref()), index)
        };
        for what in self.committed_log.confirm_mismatches(now_ns, held) {
            self.report(&cluster.trace, "committed-immutable", what);
        }
        for node in nodes.values() {
            if let Some(running) = &node.running {
                let process_id = ProcessId { node: node.id, life: node.starts };
                if let Some(what) = rejoined_with_empty_disk(node, running) {
                    self.report(&cluster.trace, "quarantine", what);
                }
                let changes = self.check_node(&cluster.trace, process_id, running);
                let missing_vote = || {
                    let own = missing_durable_vote(node, running);
                    own.or_else(|| quorum::missing_votes(&nodes, node.id, running))
                };
                if let Some(what) = changes.leads.then(missing_vote).flatten() {
                    self.report(&cluster.trace, "election-safety", what);
                }
                if changes.applied {
                    let newest = || {
                        let running = nodes.values().filter_map(|node| node.running.as_ref());
                        running.filter_map(|running| running.barrier().keys_written_at()).max()
                    };
                    self.check_shares(&cluster.trace, &cluster.keys.lock(), running, newest);
                }
                let voters = cluster.setup.layout.voters;
                if let Some(what) = quorum::missing_quorum(&nodes, voters, &changes.committed) {
                    self.report(&cluster.trace, "commit-quorum", what);
                }
            }
        }
        // After all nodes have reported what they know to be committed.
        let missed = nodes.values().find_map(|node| {
            let seen = self.seen.get(&node.id)?;
            // Most events find no node behind, and a view costs more than this.
            self.committed_log.after(seen.glance.applied).next()?;
            read_leases::missed_entry(node.id, node.running.as_ref()?, &self.committed_log)
        });
        if let Some(what) = missed {
            self.report(&cluster.trace, "read-leases", what);
        }
        if self.sampled_at.is_none_or(|at| now_ns >= at + SAMPLE_NS) {
            self.sampled_at = Some(now_ns);
            for node in nodes.values().filter(|node| !node.retired) {
                let digests = self.digest_of(node.id);
                self.samples.push(take_sample(node, now_ns, digests));
            }
        }
    }

    /// Records the first violation per checker. The run continues, because it also matters which effects clients
    /// would see.
    pub(crate) fn report(&mut self, trace: &Trace, checker: &'static str, what: String) {
        if self.violations.iter().all(|violation| violation.checker != checker) {
            trace.event(&format!("VIOLATION {checker}: {what}"));
            let step = trace.steps();
            self.violations.push(InvariantViolation { checker, what, step });
        }
    }

    fn check_node(
        &mut self,
        trace: &Trace,
        process_id: ProcessId,
        running: &Running,
    ) -> NodeChanges {
        let id = process_id.node;
        let glance = running.glance();
        let before = self.seen.get(&id).copied().filter(|seen| seen.life == process_id.life);
        if before.is_some_and(|before| before.glance == glance) {
            return NodeChanges::default();
        }
        for what in before.into_iter().flat_map(|before| decreased_values(&before.glance, &glance))
        {
            self.report(trace, "monotonic", format!("node {id}: {what}"));
        }
        let mut changes = NodeChanges { applied: true, ..NodeChanges::default() };
        let mut compared = before.map_or(0, |before| before.compared);
        if is_active(&glance) && glance.committed > compared {
            let (from, to) = (compared + 1, glance.committed + 1);
            changes.committed =
                self.committed_log.compare(process_id, running, from, to, trace.now_ns());
            compared = glance.committed;
        }
        changes.leads = became_leader(before.map(|before| before.glance).as_ref(), &glance);
        if changes.leads {
            self.leaders += 1;
            trace.event(&format!("node {id} became leader in term {}", glance.term));
            if let Some(what) = self.committed_log.missing(id, running) {
                self.report(trace, "leader-completeness", what);
            }
        }
        let digest = running.consensus().digest();
        if let Some((index, digest)) = digest
            && *self.digests.entry(index).or_insert(digest) != digest
        {
            let what = format!("node {id} has a different state at index {index}");
            self.report(trace, "digests", what);
        }
        let seen = LastState { life: process_id.life, glance, compared, digest };
        self.seen.insert(id, seen);
        changes
    }

    /// The last known digest of a node's state.
    fn digest_of(&self, id: u64) -> Vec<(u64, String)> {
        let digest = self.seen.get(&id).and_then(|seen| seen.digest);
        digest.map(|(index, digest)| (index, hex::encode(digest))).into_iter().collect()
    }
}

/// Checks that a new leader's vote for itself is on disk. Otherwise it could vote again after a crash.
fn missing_durable_vote(node: &Node, running: &Running) -> Option<String> {
    if node.disk_unreliable.load(Ordering::Relaxed) {
        return None;
    }
    let term = running.glance().term;
    let saved = node.disk.durable_log().vote.and_then(|vote| read_vote(&vote).ok());
    let saved = saved.is_some_and(|(saved, ..)| saved >= term);
    (!saved).then(|| {
        format!("node {} became leader in term {term}, but its vote is not on its disk", node.id)
    })
}

/// Checks that a node whose disk was replaced does not rejoin. It may have voted before and could vote twice.
fn rejoined_with_empty_disk(node: &Node, running: &Running) -> Option<String> {
    let is_active = node.disk_replaced && running.consensus().members().is_some();
    let what =
        || format!("node {} rejoined the cluster under its old number with an empty disk", node.id);
    is_active.then(what)
}

/// Whether the node is active. A quarantined or stopped node no longer reports its term.
const fn is_active(glance: &RaftStatus) -> bool {
    !matches!(glance.role, Role::Quarantined | Role::Stopped)
}

fn became_leader(before: Option<&RaftStatus>, now: &RaftStatus) -> bool {
    now.role == Role::Leader
        && before.is_none_or(|before| before.role != Role::Leader || before.term != now.term)
}

/// Values that must not decrease while a process runs, but did.
fn decreased_values(before: &RaftStatus, now: &RaftStatus) -> Vec<String> {
    let both = is_active(before) && is_active(now);
    [
        ("the term", before.term, now.term, both),
        ("the committed index", before.committed, now.committed, both),
        ("the applied index", before.applied, now.applied, true),
    ]
    .into_iter()
    .filter(|(_, was, is, applicable)| *applicable && is < was)
    .map(|(what, was, is, _)| format!("{what} went from {was} back to {is}"))
    .collect()
}

fn take_sample(node: &Node, at_ns: u64, digests: Vec<(u64, String)>) -> NodeSample {
    let mut sample = NodeSample {
        node: node.id,
        life: node.starts,
        at_ns,
        state: NodeState::Down,
        sealed: true,
        term: 0,
        leader: None,
        committed: 0,
        applied: 0,
        digests,
    };
    // A paused node does not answer queries.
    let responsive = node.running.as_ref().filter(|running| !running.process.is_paused());
    if let Some(running) = responsive {
        let glance = running.glance();
        sample.state = match glance.role {
            Role::Leader => NodeState::Leader,
            Role::Follower => NodeState::Follower,
            Role::Candidate => NodeState::Candidate,
            Role::Learner => NodeState::Learner,
            Role::Quarantined => NodeState::Quarantined,
            Role::Stopped => NodeState::Down,
        };
        sample.sealed = running.is_sealed();
        sample.term = glance.term;
        sample.leader = glance.leader;
        sample.committed = glance.committed;
        sample.applied = glance.applied;
    }
    sample
}

#[cfg(test)]
mod tests {
    use super::*;

    fn glance(role: Role, term: u64, committed: u64, applied: u64) -> RaftStatus {
        RaftStatus { role, term, leader: None, committed, applied }
    }

    #[test]
    fn decreasing_values_are_found() {
        let before = glance(Role::Follower, 3, 20, 18);
        assert!(decreased_values(&before, &before).is_empty());
        for (now, what) in [
            (glance(Role::Follower, 2, 20, 18), "the term"),
            (glance(Role::Leader, 3, 19, 18), "the committed index"),
            (glance(Role::Follower, 3, 20, 17), "the applied index"),
        ] {
            let applicable = decreased_values(&before, &now);
            assert!(applicable.len() == 1 && applicable[0].starts_with(what), "{applicable:?}");
        }
        let left = glance(Role::Quarantined, 0, 0, 18);
        assert!(decreased_values(&before, &left).is_empty(), "a quarantined node reports no term");
        let emptied = glance(Role::Quarantined, 0, 0, 0);
        assert_eq!(decreased_values(&before, &emptied).len(), 1);
    }

    #[test]
    fn each_leadership_is_counted_once() {
        let (follows, leads) = (glance(Role::Follower, 3, 0, 0), glance(Role::Leader, 3, 0, 0));
        assert!(became_leader(None, &leads) && became_leader(Some(&follows), &leads));
        assert!(!became_leader(Some(&leads), &leads) && !became_leader(Some(&leads), &follows));
        assert!(became_leader(Some(&leads), &glance(Role::Leader, 4, 0, 0)));
    }
}
