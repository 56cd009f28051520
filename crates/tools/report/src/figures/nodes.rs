//! The state of each node over time, merged from samples, and leader changes.

use holdfast_check::{NodeSample, NodeState};
use serde::Serialize;

use crate::run::Run;

/// A period in which state, seal and term of a node did not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct StatePeriod {
    /// First sample. If the node stopped responding, the time at which its next sample was due.
    pub from_ns: u64,
    /// Start of the next period, or end of the run.
    pub until_ns: u64,
    pub state: NodeState,
    pub sealed: bool,
    pub term: u64,
}

impl StatePeriod {
    /// Whether both periods show the same.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        // A node that is down reports neither seal nor term.
        let down = self.state == NodeState::Down && other.state == NodeState::Down;
        let facts = |period: &Self| (period.state, period.sealed, period.term);
        down || facts(self) == facts(other)
    }
}

/// The state of a node over time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeTimeline {
    pub node: u64,
    /// Periods in order of time, without gaps after the first sample.
    #[serde(rename = "stretches")]
    pub periods: Vec<StatePeriod>,
}

/// The timelines of all nodes: first those of the run, then other sampled ones.
pub(super) fn timelines(run: &Run, end_ns: u64) -> Vec<NodeTimeline> {
    let mut nodes: Vec<u64> = run.nodes.iter().map(|node| node.id).collect();
    for sample in &run.history.samples {
        if !nodes.contains(&sample.node) {
            nodes.push(sample.node);
        }
    }
    let timeline = |node| {
        let samples = run.history.samples.iter();
        NodeTimeline {
            node,
            periods: periods(samples.filter(|sample| sample.node == node), end_ns),
        }
    };
    nodes.into_iter().map(timeline).collect()
}

fn periods<'a>(samples: impl Iterator<Item = &'a NodeSample>, end_ns: u64) -> Vec<StatePeriod> {
    let mut periods: Vec<StatePeriod> = Vec::new();
    // A node that stops responding counts as down from the time at which its next sample was due, because the timeout
    // of the request takes longer.
    let (mut response_ns, mut due_ns) = (None, u64::MAX);
    for sample in samples {
        let mut period = StatePeriod {
            from_ns: sample.at_ns,
            until_ns: end_ns,
            state: sample.state,
            sealed: sample.sealed,
            term: sample.term,
        };
        if sample.state == NodeState::Down {
            period.from_ns = sample.at_ns.min(due_ns);
        } else {
            due_ns = response_ns.map_or(u64::MAX, |last| 2 * sample.at_ns - last);
            response_ns = Some(sample.at_ns);
        }
        if let Some(last) = periods.last_mut() {
            if last.is_like(&period) {
                continue;
            }
            period.from_ns = period.from_ns.max(last.from_ns);
            last.until_ns = period.from_ns;
        }
        periods.push(period);
    }
    periods
}

/// A new leader, or the same one in a later term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct LeaderChange {
    /// Time of the first sample that shows it.
    pub at_ns: u64,
    pub leader: u64,
    pub term: u64,
}

/// Each time a node was seen leading in a later term than before. The first leader does not count.
pub(super) fn leader_changes(samples: &[NodeSample]) -> Vec<LeaderChange> {
    let mut changes: Vec<LeaderChange> = Vec::new();
    let leading = samples.iter().filter(|one| one.state == NodeState::Leader);
    for sample in leading {
        if changes.last().is_none_or(|last| sample.term > last.term) {
            changes.push(LeaderChange {
                at_ns: sample.at_ns,
                leader: sample.node,
                term: sample.term,
            });
        }
    }
    changes.into_iter().skip(1).collect()
}
