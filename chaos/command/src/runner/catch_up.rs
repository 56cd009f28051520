//! Waits until all nodes have caught up.

use holdfast_check::{NodeSample, NodeState};
use holdfast_tests::try_until;
use holdfast_workload::Sampler;
use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

/// Time limit for catching up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for a damaged node to recover, if it does.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);

fn is_member(sample: &NodeSample) -> bool {
    matches!(sample.state, NodeState::Leader | NodeState::Follower)
}

/// Waits until every node that is not lost is unsealed, follows the same leader and has applied everything that was
/// committed at the start of the wait. Returns what was still missing at the timeout.
pub(super) async fn wait_for_all(sampler: &Sampler, lost: &BTreeSet<u64>) -> Option<String> {
    let goal = sampler.latest().into_iter().map(|sample| sample.committed).max().unwrap_or(0);
    let waited = try_until("all nodes to catch up", CATCH_UP_TIMEOUT, || {
        ready(lagging(&sampler.latest(), goal, lost).map_or(Ok(()), Err))
    });
    waited.await.err().map(|error| error.to_string())
}

/// Damaged nodes that are still not members after a short wait. A node that is back may be sealed: the final reads unseal
/// it.
pub(super) async fn lost(sampler: &Sampler, damaged: &BTreeSet<u64>) -> BTreeSet<u64> {
    let missing = || -> BTreeSet<u64> {
        let latest = sampler.latest();
        let back: BTreeSet<u64> =
            latest.iter().filter(|it| is_member(it)).map(|it| it.node).collect();
        damaged - &back
    };
    let waited = try_until("damaged nodes", RETURN_TIMEOUT, || {
        ready(missing().is_empty().then_some(()).ok_or("not yet"))
    });
    // A timeout is allowed: these nodes are lost.
    drop(waited.await);
    missing()
}

/// The first node that has not caught up, and why.
fn lagging(latest: &[NodeSample], goal: u64, lost: &BTreeSet<u64>) -> Option<String> {
    let there = || latest.iter().filter(|sample| !lost.contains(&sample.node));
    let Some(leader) = there().find(|sample| sample.state == NodeState::Leader) else {
        return Some("there is no leader".to_owned());
    };
    there().find_map(|sample| {
        let follows = sample.leader == Some(leader.node) && sample.term == leader.term;
        let why = if !is_member(sample) {
            "is not a member".to_owned()
        } else if sample.sealed {
            "is sealed".to_owned()
        } else if !follows {
            format!("does not follow node {}", leader.node)
        } else if sample.applied < goal {
            format!("has applied {} of {goal}", sample.applied)
        } else {
            return None;
        };
        Some(format!("node {} {why}", sample.node))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(node: u64, state: NodeState) -> NodeSample {
        NodeSample {
            node,
            life: 1,
            at_ns: 0,
            state,
            sealed: false,
            term: 2,
            leader: Some(1),
            committed: 9,
            applied: 9,
            digests: Vec::new(),
        }
    }

    #[test]
    fn all_nodes_must_follow_and_catch_up() {
        let none = BTreeSet::new();
        let good = [sample(1, NodeState::Leader), sample(2, NodeState::Follower)];
        assert_eq!(lagging(&good, 9, &none), None);
        assert!(lagging(&good, 10, &none).is_some(), "behind");
        assert!(lagging(&good[1..], 9, &none).is_some(), "no leader");
        let mut sealed = good.clone();
        sealed[1].sealed = true;
        assert!(lagging(&sealed, 9, &none).is_some(), "sealed");
        let mut away = good;
        away[1].state = NodeState::Quarantined;
        assert!(lagging(&away, 9, &none).is_some(), "quarantined");
        assert_eq!(lagging(&away, 9, &BTreeSet::from([2])), None, "lost");
    }
}
