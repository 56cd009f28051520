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

/// A pod gives advice that has applied at both ends of this interval.
const ADVICE_INTERVAL: Duration = Duration::from_secs(10);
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
        // Waiting helps neither a cluster that is down or sealed, nor one that can never spare a node.
        if !health.without(&[]).can_stop || staying().count() < 3 {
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
                Ok(0) => {
                    tracing::info!(
                        "stopping at once: the StatefulSet has no replicas, is deleted, or this pod may not read it"
                    );
                    return Ended::Asked;
                }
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

    /// Returns when the cluster has removed this node.
    pub(super) async fn until_removed(node: &RunningNode) {
        let mut accepted = Instant::now();
        while accepted.elapsed() < REMOVED_TIME || !node.is_removed() {
            sleep(ROUND).await;
            if !node.is_removed() {
                accepted = Instant::now();
            }
        }
    }

    /// Logs what to do while a member does not serve. The log is all that a pod which is not ready shows.
    pub(super) async fn advise(&self, node: &RunningNode) -> Infallible {
        let (mut before, mut last) = (String::new(), LastReport::default());
        loop {
            sleep(ADVICE_INTERVAL).await;
            let advice = self.advice(node).await.unwrap_or_default();
            if advice == before && last.is_new(&advice) {
                tracing::warn!(advice, "this node does not serve");
            }
            before = advice;
        }
    }

    async fn advice(&self, node: &RunningNode) -> Option<String> {
        let (members, pod) = (node.members(), self.name_and_domain().0);
        if matches!(self.dir.is_forming(), Ok(true)) || !node.is_initialized() {
            return None;
        }
        let voters = || members.iter().filter(|one| one.voter);
        let (all, running) = (voters().count(), voters().filter(|one| answers(one)).count());
        if node.has_leader() && running * 2 > all {
            let is_sealed =
                members.iter().any(|one| one.node_id == node.id() && one.sealed == Some(true));
            return is_sealed
                .then(|| "it is sealed; key holders run `holdfast operator unseal`".to_owned());
        }
        // Without a quorum, this volume may be needed for a recovery.
        Some(if matches!(self.release.has_ready_majority().await, Ok(true)) {
            format!(
                "the cluster serves without it. Unless UDP between the pods is blocked, its volume is outdated or of another cluster: `kubectl delete pvc/data-{pod} pod/{pod}`"
            )
        } else {
            format!(
                "it has no quorum, and reaches {running} of {all} voters. Start their pods, also those beyond `replicas`. If most volumes are lost, use `holdfast operator recover`"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_wire::MemberView;

    /// One voter for each letter: `L` leads, `l` does so sealed, `u` is unsealed, `s` is sealed, and `-` is down. Node IDs start at 0.
    fn step(own: u64, states: &str, replicas: u64) -> NextStep {
        let all = || (0..).zip(states.chars());
        let heard = || all().filter(|(_, state)| *state != '-').map(|(id, _)| (id, 0)).collect();
        let member = |(node_id, state)| HaMember {
            node_id,
            voter: true,
            active_node: "Ll".contains(state),
            sealed: Some("sl".contains(state)),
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
            (2, "lss", 3, false),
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
