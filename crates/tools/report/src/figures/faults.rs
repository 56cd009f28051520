//! Measures the effect of each fault: time until it was detected, a leader was elected, a write was acknowledged and
//! the affected nodes had caught up.
//!
//! Samples are taken at intervals. If a time is uncertain, the later one is used, so that no figure looks better than
//! reality.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_check::{Fault, History, NodeSample, NodeState, Operation};
use serde::Serialize;

use super::Quantiles;
use super::clients::is_write;

/// Measured times of a fault. `None` if the event did not happen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FaultTimes {
    /// Index in the history, starting at 0.
    pub fault: usize,
    /// Whether the cluster lost its leader: the fault affected it, and another node noticed.
    pub leader_lost: bool,
    /// Whether more than half of the sampled nodes were unaffected. Otherwise no leader can be elected before healing.
    pub quorum_left: bool,
    /// How long the affected leader still accepted writes; a full disk, for example, does not stop it at once. The next
    /// three times start after this. Zero if the logs do not show it.
    pub led_on_ns: u64,
    /// Until a node other than the leader campaigns or knows no leader.
    pub detected_ns: Option<u64>,
    /// Until a node leads in a later term, or else until a node that noticed the loss follows the old leader again.
    pub elected_ns: Option<u64>,
    /// Until the first acknowledged write. If the leader was lost, the write must be accepted by a later leader, or
    /// acknowledged after the old one returned.
    pub first_ack_ns: Option<u64>,
    /// From healing until all affected nodes have applied what was committed at healing.
    pub caught_up_ns: Option<u64>,
}

/// Statistics over all faults. Times are in nanoseconds.
#[derive(Clone, Debug, Serialize)]
pub struct Recovery {
    /// Faults that affected the leader.
    pub leader_hits: u64,
    /// Faults after which the cluster lost its leader.
    pub leader_losses: u64,
    /// The same with a quorum left; the next three statistics include only these. Without a quorum, the time depends on
    /// the duration of the fault.
    pub leader_losses_with_quorum: u64,
    /// Until the loss was detected.
    pub detected: Quantiles,
    /// Until a new leader was elected.
    pub elected: Quantiles,
    /// Until a write was acknowledged by a new leader.
    pub first_ack: Quantiles,
    /// From healing until the affected nodes had caught up.
    pub caught_up: Quantiles,
}

impl Recovery {
    pub(super) fn of(history: &History, times: &[FaultTimes]) -> Self {
        let hits = history.faults.iter().filter(|fault| fault.hit_leader);
        let losses = times.iter().filter(|times| times.leader_lost);
        let counted: Vec<_> = losses.clone().filter(|times| times.quorum_left).collect();
        let healed = history.faults.iter().zip(times).filter(|(fault, _)| can_catch_up(fault));
        Self {
            leader_hits: hits.count() as u64,
            leader_losses: losses.count() as u64,
            leader_losses_with_quorum: counted.len() as u64,
            detected: Quantiles::of(counted.iter().map(|times| times.detected_ns)),
            elected: Quantiles::of(counted.iter().map(|times| times.elected_ns)),
            first_ack: Quantiles::of(counted.iter().map(|times| times.first_ack_ns)),
            caught_up: Quantiles::of(healed.map(|(_, times)| times.caught_up_ns)),
        }
    }
}

/// Whether the fault was healed and affected nodes, so that these should catch up.
pub(crate) const fn can_catch_up(fault: &Fault) -> bool {
    fault.until_ns.is_some() && !fault.nodes.is_empty()
}

/// The times of all faults, in order.
pub(super) fn times(history: &History) -> Vec<FaultTimes> {
    let done = history.operations.iter().filter(|one| is_write(one)).filter(|one| one.is_ok());
    let mut acknowledged: Vec<_> = done.filter_map(|one| Some((one.returned_ns?, one))).collect();
    acknowledged.sort_by_key(|(returned_ns, write)| (*returned_ns, write.id));
    let committed = history
        .logs
        .iter()
        .flat_map(|log| log.records.iter().filter(|record| record.index <= log.committed));
    let nodes: BTreeSet<u64> = history.samples.iter().map(|one| one.node).collect();
    let view = View {
        nodes: nodes.len(),
        samples: &history.samples,
        acknowledged,
        terms: committed.map(|record| (record.index, record.term)).collect(),
    };
    let times = |(place, fault): (usize, &Fault)| {
        // Effects of a later fault on a leader are not attributed to this one.
        let later =
            history.faults.iter().filter(|other| other.hit_leader).map(|other| other.from_ns);
        let next_ns = later.filter(|from_ns| *from_ns > fault.from_ns).min();
        FaultTimes {
            fault: place,
            quorum_left: fault.nodes.len() * 2 < view.nodes,
            caught_up_ns: view.caught_up_ns(fault),
            ..view.times(fault, next_ns.unwrap_or(u64::MAX))
        }
    };
    history.faults.iter().enumerate().map(times).collect()
}

/// The times at which a loss of the leader began and ended.
#[derive(Default)]
struct LeaderLoss {
    detected: Option<u64>,
    elected: Option<u64>,
    /// When the old leader was followed again, if no other was elected.
    resumed: Option<u64>,
}

struct View<'a> {
    /// Number of sampled nodes.
    nodes: usize,
    samples: &'a [NodeSample],
    /// Acknowledged writes by the time of their acknowledgement.
    acknowledged: Vec<(u64, &'a Operation)>,
    /// Term of every committed entry by index.
    terms: BTreeMap<u64, u64>,
}

impl View<'_> {
    /// Measures the effects before `end_ns`.
    fn times(&self, fault: &Fault, end_ns: u64) -> FaultTimes {
        let from_ns = fault.from_ns;
        // Term and id of the last leader before the fault. If none is known, the loss cannot be measured.
        let leading = self.split(from_ns).0.iter().filter(|one| leads(one));
        let leader = leading.map(|one| (one.term, one.node)).max().filter(|_| fault.hit_leader);
        let LeaderLoss { detected, elected, resumed } =
            leader.map(|leader| self.leader_loss(fault, leader, end_ns)).unwrap_or_default();
        let lost_term = leader.zip(detected).map(|((term, _), _)| term);

        let done_before = |(at_ns, _): &(u64, &Operation)| *at_ns <= from_ns;
        let place = self.acknowledged.partition_point(done_before);
        let after = || self.acknowledged.iter().skip(place);
        let mut counting = after().filter(|(at_ns, write)| match lost_term {
            None => write.invoked_ns >= from_ns,
            Some(_) if resumed.is_some() => Some(*at_ns) >= resumed,
            // If the logs do not show the term of a write, its time decides.
            Some(lost) => match self.term_of(write) {
                Some(term) => term > lost,
                None => Some(*at_ns) >= detected,
            },
        });
        let first_ack = counting.next().map(|(at_ns, _)| *at_ns);
        // When the last write that the old leader accepted was sent. The time of acknowledgement does not count, because a
        // later leader may acknowledge an earlier leader's write.
        let old_until = resumed.map_or(first_ack, |_| detected);
        let old = after()
            .take_while(|(at_ns, _)| Some(*at_ns) <= old_until)
            .filter(|(_, write)| lost_term.is_some() && self.term_of(write) == lost_term);
        let led_until_ns = old.fold(from_ns, |last, (_, write)| last.max(write.invoked_ns));
        let since = |at_ns: u64| at_ns.saturating_sub(led_until_ns);
        FaultTimes {
            leader_lost: detected.is_some(),
            led_on_ns: led_until_ns - from_ns,
            detected_ns: detected.map(since),
            elected_ns: elected.or(resumed).map(since),
            first_ack_ns: first_ack.map(since),
            ..FaultTimes::default()
        }
    }

    fn leader_loss(&self, fault: &Fault, (term, leader): (u64, u64), end_ns: u64) -> LeaderLoss {
        let (before, after) = self.split(fault.from_ns);
        let knows = |one: &NodeSample| (one.node, one.leader.is_some());
        let mut knew_leader: BTreeMap<u64, bool> = before.iter().map(knows).collect();
        let (mut detected, mut resumed, mut noticed) = (None, None, BTreeSet::new());
        for sample in after.iter().take_while(|sample| sample.at_ns <= end_ns) {
            if matches!(sample.state, NodeState::Down | NodeState::Quarantined) {
                continue;
            }
            let now = Some(sample.at_ns);
            if sample.term > term && (leads(sample) || sample.leader.is_some()) {
                return LeaderLoss { detected: detected.or(now), elected: now, resumed: None };
            }
            let healed = fault.until_ns.is_some_and(|until| sample.at_ns >= until);
            if healed && leads(sample) && detected.is_none() {
                // The old leader returned before anyone noticed.
                break;
            }
            let lost_sight = sample.leader.is_none()
                && !leads(sample)
                && knew_leader.get(&sample.node) == Some(&true);
            if sample.node != leader && (lost_sight || sample.state == NodeState::Candidate) {
                detected = detected.or(now);
                noticed.insert(sample.node);
            } else if sample.leader == Some(leader) && noticed.contains(&sample.node) {
                resumed = resumed.or(now);
            }
            if sample.leader.is_some() {
                knew_leader.insert(sample.node, true);
            }
        }
        LeaderLoss { detected, elected: None, resumed }
    }

    fn caught_up_ns(&self, fault: &Fault) -> Option<u64> {
        let healed_ns = fault.until_ns.filter(|_| can_catch_up(fault))?;
        let (before, after) = self.split(healed_ns);
        let target = before.iter().map(|sample| sample.committed).max()?;
        let mut behind = fault.nodes.clone();
        let caught_up = after.iter().find(|sample| {
            if sample.applied >= target && sample.state != NodeState::Down {
                behind.retain(|node| *node != sample.node);
            }
            behind.is_empty()
        });
        Some(caught_up?.at_ns - healed_ns)
    }

    /// The samples until a time, and those after it.
    fn split(&self, at_ns: u64) -> (&[NodeSample], &[NodeSample]) {
        let place = self.samples.partition_point(|one| one.at_ns <= at_ns);
        self.samples.split_at(place)
    }

    /// The term of the leader that accepted this write, if the logs show it.
    fn term_of(&self, write: &Operation) -> Option<u64> {
        self.terms.get(&write.index()?).copied()
    }
}

fn leads(sample: &NodeSample) -> bool {
    sample.state == NodeState::Leader
}
