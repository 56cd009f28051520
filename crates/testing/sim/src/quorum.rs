//! Checks that a committed entry is synced to the disks of a quorum at the moment any node knows it to be committed, and
//! that a leader has the votes of a quorum.

use crate::node::{Node, Running};
use bytes::Bytes;
use holdfast_consensus::read_vote;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// Finds the first entry that too few disks have. `size` is the initial, odd number of voters. Their number
/// falls below it by at most one, and a cluster with one voter fewer needs the same quorum.
pub(crate) fn missing_quorum(
    nodes: &BTreeMap<u64, Node>,
    size: u64,
    committed: &[(u64, Bytes)],
) -> Option<String> {
    let unreliable = |node: &Node| node.disk_unreliable.load(Ordering::Relaxed);
    if nodes.values().any(unreliable) {
        // A lying disk has less than its node was told.
        return None;
    }
    let quorum = size / 2 + 1;
    committed.iter().find_map(|(index, entry)| {
        let holders: Vec<u64> = nodes.values().filter(|node| holds(node, *index, entry)).map(|node| node.id).collect();
        let few = (holders.len() as u64) < quorum;
        few.then(|| {
            format!(
                "entry {index} is committed, but only the disks of nodes {holders:?} out of {size} have it"
            )
        })
    })
}

/// Finds out whether a new leader lacks the votes of a quorum of its cluster's voters. The votes of removed nodes and of
/// learners do not count.
pub(crate) fn missing_votes(
    nodes: &BTreeMap<u64, Node>,
    leader: u64,
    running: &Running,
) -> Option<String> {
    let unreliable = |node: &Node| node.disk_unreliable.load(Ordering::Relaxed);
    let members = running.consensus().members()?;
    // During a change, two sets of voters must agree.
    if !members.settled || nodes.values().any(unreliable) {
        return None;
    }
    let term = running.glance().term;
    let voters: Vec<u64> =
        members.all.iter().filter(|(_, votes)| **votes).map(|(id, _)| *id).collect();
    // A node that voted in a later term may have voted in this one too.
    let has_voted = |id: &&u64| {
        let vote = nodes.get(*id)?.disk.durable_log_within(0..0).vote?;
        let (voted, ..) = read_vote(&vote).ok()?;
        (voted >= term).then_some(())
    };
    let votes = voters.iter().filter(|id| has_voted(id).is_some()).count();
    let few = 2 * votes <= voters.len();
    few.then(|| {
        format!(
            "node {leader} became leader in term {term} with {votes} votes of voters {voters:?}"
        )
    })
}

/// Whether the entry would survive a crash, either in the log or in a state checkpoint that replaced it.
fn holds(node: &Node, index: u64, entry: &Bytes) -> bool {
    let log = node.disk.durable_log_within(index..index + 1);
    let purged = log.purged.is_some_and(|purged| purged.index >= index);
    let mut entries = log.entries.iter();
    purged || entries.any(|(_, bytes)| bytes == entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::NodeClock;
    use holdfast_store::memory::IgnoredSyncs;
    use std::sync::Arc;
    use tokio::time::Instant;

    fn empty(id: u64) -> (u64, Node) {
        let clock = Arc::new(NodeClock::new(Instant::now()));
        (id, Node::new(1, id, Vec::new(), clock))
    }

    #[test]
    fn committed_entry_without_quorum_is_found() {
        let nodes: BTreeMap<u64, Node> = (1..=3).map(empty).collect();
        let found = missing_quorum(&nodes, 3, &[(7, Bytes::new())]);
        assert!(found.is_some_and(|what| what.contains("entry 7 is committed")));
        assert_eq!(missing_quorum(&nodes, 3, &[]), None);
        nodes[&2].set_lies(IgnoredSyncs { log: true, journal: false });
        assert_eq!(missing_quorum(&nodes, 3, &[(7, Bytes::new())]), None);
    }
}
