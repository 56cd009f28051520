//! Makes the members follow `replicas`, and delays a pod's stop while the cluster needs it.
//!
//! A StatefulSet without replicas is switched off, and keeps its members.

use super::{LastReport, NodePod, ROUND};
use holdfast_node::{Ended, NodeAddress, RunningNode};
use holdfast_readiness::health::{ClusterHealth, NodeFault, answers};
use holdfast_wire::HaMember;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Time without a leader after which a pod says how to replace its volume.
const ALONE_TIME: Duration = Duration::from_secs(30);
/// Time for which a node must count as removed. It does at its start if it did before, until a peer accepts it.
const REMOVED_TIME: Duration = Duration::from_secs(3);

/// What a pod does after SIGTERM.
#[derive(Debug, PartialEq, Eq)]
enum NextStep {
    Stop,
    /// It leaves the cluster. This member stays, and can lead.
    Leave(u64),
    Wait(String),
}

/// `surplus` are the members whose pods are scaled away.
fn next_step(own: u64, members: &[HaMember], surplus: &[u64]) -> NextStep {
    let health = ClusterHealth::of(members);
    let staying = || members.iter().filter(|one| one.voter && !surplus.contains(&one.node_id));
    let has_leader = members.iter().any(|one| one.active_node && answers(one));
    if !surplus.contains(&own) {
        // Waiting helps neither a cluster that is down, nor one that can never spare a node.
        if !has_leader || staying().count() < 3 {
            return NextStep::Stop;
        }
        let reason = health.without(&[&[own], surplus].concat()).reason;
        return reason.map_or(NextStep::Stop, NextStep::Wait);
    }
    let works = |one: &&HaMember| matches!(health.fault(one), None | Some(NodeFault::Sealed));
    let working: Vec<_> = staying().filter(works).collect();
    let best = working.iter().max_by_key(|one| one.sealed == Some(false));
    match best.filter(|_| has_leader && working.len() * 2 > staying().count()) {
        Some(successor) => NextStep::Leave(successor.node_id),
        None => NextStep::Wait("the remaining pods would have no quorum".to_owned()),
    }
}

impl NodePod {
    /// The number in the name of a member's pod; `None` for a member outside the StatefulSet.
    fn ordinal(&self, member: &HaMember) -> Option<u64> {
        let address: NodeAddress = member.api_address.parse().ok()?;
        let (pod, domain) = address.host().split_once('.')?;
        let ordinal = pod.strip_prefix(&self.statefulset)?.strip_prefix('-')?.parse().ok();
        ordinal.filter(|_| domain == self.name_and_domain().1)
    }

    fn is_surplus(&self, member: &HaMember, replicas: u64) -> bool {
        replicas > 0 && self.ordinal(member).is_some_and(|ordinal| ordinal >= replicas)
    }

    /// The pod has left the Service by now. The kubelet kills it at the end of its grace period.
    pub(super) async fn before_stop(&self, node: &RunningNode) -> Ended {
        let (since, mut last) = (Instant::now(), LastReport::default());
        loop {
            let replicas = match self.release.replicas().await {
                Ok(0) => return Ended::Asked,
                // If it was scaled away, the leader removes it later.
                replicas => replicas.unwrap_or(u64::MAX),
            };
            let members = node.members();
            let surplus = members.iter().filter(|one| self.is_surplus(one, replicas));
            let surplus: Vec<_> = surplus.map(|one| one.node_id).collect();
            // A pod that has just stopped must not count.
            let waited_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
            let is_current = ClusterHealth::of(&members).is_observed_within(waited_ms);
            match next_step(node.id(), &members, &surplus) {
                _ if node.is_removed() || !node.is_initialized() => return Ended::Asked,
                NextStep::Stop if is_current => return Ended::Asked,
                NextStep::Leave(successor) => {
                    node.hand_over(Some(successor)).await;
                    return Ended::Left;
                }
                NextStep::Wait(reason) if last.is_new(&reason) => {
                    tracing::warn!(reason, "not stopping until the cluster can spare this node");
                }
                NextStep::Stop | NextStep::Wait(_) => {}
            }
            sleep(ROUND / 2).await;
        }
    }

    /// On the leader: removes the members whose pods were scaled away without leaving.
    pub(super) async fn remove_surplus(&self, node: &RunningNode) -> Infallible {
        let mut last = LastReport::default();
        loop {
            sleep(ROUND).await;
            let silent: Vec<_> = node.members().into_iter().filter(|one| !answers(one)).collect();
            if silent.is_empty() || !node.leads() {
                continue;
            }
            let replicas = self.release.replicas().await.unwrap_or(0);
            for member in silent.iter().filter(|one| self.is_surplus(one, replicas)) {
                let id = member.node_id;
                match node.remove(id).await {
                    Ok(()) => tracing::info!(node = id, "removed a node whose pod was scaled away"),
                    Err(error) if last.is_new(&error.to_string()) => {
                        tracing::warn!(node = id, %error, "cannot remove a node whose pod was scaled away, will retry");
                    }
                    Err(_) => {}
                }
            }
        }
    }

    /// Returns when the cluster has removed this node. Says what to do if the node has no part in it for another reason.
    pub(super) async fn until_removed(&self, node: &RunningNode) {
        let (mut accepted, mut led) = (Instant::now(), Instant::now());
        while accepted.elapsed() < REMOVED_TIME || !node.is_removed() {
            sleep(ROUND).await;
            if !node.is_removed() {
                accepted = Instant::now();
            }
            if node.has_leader() {
                led = Instant::now();
            } else if led.elapsed() >= ALONE_TIME {
                led = Instant::now();
                let pod = self.name_and_domain().0;
                // Without a quorum, this volume may be needed for a recovery.
                if matches!(self.release.has_ready_majority().await, Ok(true)) {
                    tracing::warn!(
                        command = format!("kubectl delete pvc/data-{pod} pod/{pod}"),
                        "the cluster serves without this node; unless UDP between the pods is blocked, its volume is outdated or of another cluster, so replace it"
                    );
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_wire::MemberView;

    /// One voter for each letter: `L` leads, `u` is unsealed, `s` is sealed, and `-` is down. Node IDs start at 0.
    fn step(own: u64, states: &str, replicas: u64) -> NextStep {
        let all = || (0..).zip(states.chars());
        let heard = || all().filter(|(_, state)| *state != '-').map(|(id, _)| (id, 0)).collect();
        let member = |(node_id, state)| HaMember {
            node_id,
            voter: true,
            active_node: state == 'L',
            sealed: Some(state == 's'),
            last_contact_ms: (state != '-').then_some(0),
            view: Some(MemberView {
                peer_contact_ms: heard(),
                staleness_ms: Some(0),
                ..Default::default()
            }),
            ..HaMember::default()
        };
        let members: Vec<_> = all().map(member).collect();
        next_step(own, &members, &(replicas..members.len() as u64).collect::<Vec<_>>())
    }

    #[test]
    fn pod_waits_only_while_a_working_cluster_needs_it() {
        for (own, states, replicas, waits) in [
            (2, "Luu", 3, false),
            (2, "-Lu", 3, true),
            (0, "Lss", 3, true),
            (2, "--u", 3, false),
            (1, "Lu", 2, false),
            (4, "-Luuu", 5, false),
            // The others are about to leave.
            (2, "Luuuu", 3, true),
        ] {
            let next = step(own, states, replicas);
            assert_eq!(next != NextStep::Stop, waits, "{states}: {next:?}");
        }
    }

    #[test]
    fn pod_leaves_only_if_the_rest_has_a_quorum() {
        assert_eq!(step(4, "su-uL", 3), NextStep::Leave(1));
        assert_eq!(step(2, "uuL", 1), NextStep::Leave(0));
        assert!(matches!(step(4, "u--uL", 3), NextStep::Wait(_)));
        assert!(matches!(step(2, "-uL", 1), NextStep::Wait(_)));
    }
}
