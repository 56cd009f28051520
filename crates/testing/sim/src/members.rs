//! A simulated operator that brings the actual membership to the intended one. It makes one change at a time and
//! retries until the change is done.

use crate::cluster::Cluster;
use crate::request::run_on;
use holdfast_consensus::MemberChange;
use holdfast_machine::Role;
use holdfast_types::NodeId;
use holdfast_workload::Rng;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(150);
/// Time limit for one change.
const DEADLINE: Duration = Duration::from_secs(4);

/// Part of the error text for adding a node whose data directory is not empty.
const NOT_EMPTY: &str = "data directory is not empty";

/// The intended membership of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberTarget {
    Voter,
    Learner,
    Removed,
}

/// The intended membership of all nodes.
pub(crate) struct Members {
    targets: Mutex<BTreeMap<u64, Target>>,
    /// Whether a change was requested and its result is not known yet.
    change_pending: AtomicBool,
    /// Nodes that received part of the log in a failed attempt to add them.
    to_wipe: Mutex<BTreeSet<u64>>,
    /// When the removal of each removed node was acknowledged, in nanoseconds.
    removed: Mutex<BTreeMap<u64, u64>>,
}

#[derive(Clone, Copy)]
struct Target {
    part: MemberTarget,
    /// The fault that caused the change.
    fault: Option<usize>,
    /// Whether the node may be retired once it is removed.
    retire: bool,
}

impl Members {
    /// The nodes are numbered from 1, and the first `voters` of them vote.
    pub(crate) fn of(voters: u64, nodes: u64) -> Self {
        let target = |id: u64| Target {
            part: if id <= voters { MemberTarget::Voter } else { MemberTarget::Learner },
            fault: None,
            retire: false,
        };
        Self {
            targets: Mutex::new((1..=nodes).map(|id| (id, target(id))).collect()),
            change_pending: AtomicBool::new(false),
            to_wipe: Mutex::default(),
            removed: Mutex::default(),
        }
    }

    /// When the removal of each removed node was acknowledged, in nanoseconds.
    pub(crate) fn removed(&self) -> BTreeMap<u64, u64> {
        self.removed.lock().clone()
    }

    pub(crate) fn set_target(&self, id: u64, part: MemberTarget, fault: usize) {
        let target = Target { part, fault: Some(fault), retire: false };
        self.targets.lock().insert(id, target);
    }

    pub(crate) fn allow_retirement(&self, id: u64) {
        if let Some(target) = self.targets.lock().get_mut(&id) {
            target.retire = true;
        }
    }

    /// Returns the nodes that must be wiped before they can be added. Returns none while a change is pending, because
    /// the node may already be wiped and about to become a member.
    pub(crate) fn take_nodes_to_wipe(&self) -> BTreeSet<u64> {
        if self.change_pending.load(Ordering::Relaxed) {
            return BTreeSet::new();
        }
        std::mem::take(&mut *self.to_wipe.lock())
    }

    /// Records the result of adding a node. A leader with outdated information may refuse a node that was just wiped.
    /// A node that became a member must not be wiped.
    fn record_add_result(&self, id: u64, result: &Result<(), String>) {
        let mut to_wipe = self.to_wipe.lock();
        match result {
            Ok(()) => {
                to_wipe.remove(&id);
            }
            Err(why) if why.contains(NOT_EMPTY) => {
                to_wipe.insert(id);
            }
            Err(_) => {}
        }
    }

    fn targets(&self) -> Vec<(u64, Target)> {
        let targets = self.targets.lock();
        targets.iter().map(|(id, target)| (*id, *target)).collect()
    }
}

/// Runs the operator until it is stopped.
pub(crate) async fn run_operator(cluster: Cluster) {
    let rng = Rng::new(cluster.setup.seed, "operator");
    loop {
        tokio::time::sleep(PAUSE).await;
        retire(&cluster);
        let mut changes = required_changes(&cluster).unwrap_or_default();
        rng.shuffle(&mut changes);
        let Some((change, target)) = changes.pop() else {
            continue;
        };
        let Some(via) = rng.pick(&cluster.ids()) else {
            continue;
        };
        let request = format!("request to node {via}: {change:?}");
        let (mut added, mut removed) = (None, None);
        match &change {
            MemberChange::Add(member) => added = Some(member.id.0),
            MemberChange::Remove(id) => removed = Some(id.0),
            _ => {}
        }
        cluster.members.change_pending.store(true, Ordering::Relaxed);
        let done = change_members(&cluster, via, change).await;
        cluster.members.change_pending.store(false, Ordering::Relaxed);
        cluster.trace.event(&format!("{request}: {done:?}"));
        if let Some(id) = added {
            cluster.members.record_add_result(id, &done);
        }
        if let Some(id) = removed.filter(|_| done.is_ok()) {
            let now_ns = cluster.trace.now_ns();
            cluster.members.removed.lock().insert(id, now_ns);
        }
        if done.is_ok_and(|()| target.part != MemberTarget::Voter)
            && let Some(fault) = target.fault
        {
            cluster.effective_faults.lock().insert(fault);
        }
    }
}

/// The reason why not every node has the intended membership yet. A change that only some nodes know of may still be
/// committed.
pub(crate) fn pending_change(cluster: &Cluster) -> Option<String> {
    let Some(changes) = required_changes(cluster) else {
        return Some("there is no leader that knows the members".to_owned());
    };
    if let Some((change, _)) = changes.first() {
        return Some(format!("a membership change is outstanding: {change:?}"));
    }
    if cluster.members.change_pending.load(Ordering::Relaxed) {
        return Some("a membership change is in progress".to_owned());
    }
    let of_leader = members(cluster);
    let nodes = cluster.nodes.lock();
    for node in nodes.values().filter(|node| !node.retired) {
        let Some(running) = &node.running else {
            return Some(format!("node {} is not running", node.id));
        };
        if running.glance().role == Role::Quarantined {
            continue;
        }
        let known = running.consensus().members();
        if !known
            .as_ref()
            .is_some_and(|known| known.settled && Some(&known.all) == of_leader.as_ref())
        {
            return Some(format!(
                "node {} has different members: {known:?}, leader has {of_leader:?}",
                node.id
            ));
        }
    }
    let to_retire = |(id, target): &(u64, Target)| {
        target.part == MemberTarget::Removed && nodes.get(id).is_some_and(|node| !node.retired)
    };
    let targets = cluster.members.targets();
    let (id, _) = targets.iter().find(|target| to_retire(target))?;
    Some(format!("node {id} is removed but not yet retired"))
}

/// The members known to the leader, and whether each is a voter.
fn members(cluster: &Cluster) -> Option<BTreeMap<u64, bool>> {
    let leader = cluster.leader()?;
    let nodes = cluster.nodes.lock();
    let members = nodes.get(&leader)?.running.as_ref()?.consensus().members();
    members.map(|members| members.all)
}

fn required_changes(cluster: &Cluster) -> Option<Vec<(MemberChange, Target)>> {
    let members = members(cluster)?;
    let member = |id| cluster.setup.layout.geography.member(id);
    let change = |(id, target): (u64, Target)| {
        let node = NodeId(id);
        let change = match (target.part, members.get(&id)) {
            (MemberTarget::Voter | MemberTarget::Learner, None) => MemberChange::Add(member(id)),
            (MemberTarget::Voter, Some(false)) => MemberChange::Promote(node),
            (MemberTarget::Learner, Some(true)) => MemberChange::Demote(node),
            (MemberTarget::Removed, Some(_)) => MemberChange::Remove(node),
            _ => return None,
        };
        Some((change, target))
    };
    let targets = cluster.members.targets().into_iter();
    Some(targets.filter_map(change).collect())
}

/// Retires removed nodes.
fn retire(cluster: &Cluster) {
    let Some(members) = members(cluster) else {
        return;
    };
    let current = cluster.ids();
    for (id, target) in cluster.members.targets() {
        if target.retire && current.contains(&id) && !members.contains_key(&id) {
            cluster.retire(id);
        }
    }
}

async fn change_members(cluster: &Cluster, via: u64, change: MemberChange) -> Result<(), String> {
    let handle = cluster.handle(via).ok_or("the node is down")?;
    let consensus = handle.consensus.clone();
    let changing = run_on(&handle, async move { consensus.change_members(change, DEADLINE).await });
    match tokio::time::timeout(2 * DEADLINE, changing).await {
        Ok(Some(result)) => result.map_err(|error| error.to_string()),
        Ok(None) | Err(_) => Err("no response".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_not_wiped() {
        let refusal = || Err(format!("the node's {NOT_EMPTY}"));
        let members = Members::of(3, 3);
        members.record_add_result(8, &refusal());
        members.record_add_result(9, &Err("no quorum answered in time".to_owned()));
        members.change_pending.store(true, Ordering::Relaxed);
        assert!(members.take_nodes_to_wipe().is_empty(), "a change is pending");
        members.change_pending.store(false, Ordering::Relaxed);
        assert_eq!(members.take_nodes_to_wipe(), BTreeSet::from([8]));
        assert!(members.take_nodes_to_wipe().is_empty(), "each node is returned once");
        // The node is wiped, refused by a leader with outdated information, and then added.
        members.record_add_result(8, &refusal());
        members.record_add_result(8, &Ok(()));
        assert!(members.take_nodes_to_wipe().is_empty());
    }
}
