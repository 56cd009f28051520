//! What the process around a node can see of it and ask of it, so that the members can follow an orchestrator.

use holdfast_consensus::Consensus;
use holdfast_machine::{MemberChange, MemberChangeError, Replica as _, Role};
use holdfast_membership::status::{CLUSTER_ACTION_TIME, member, member_facts};
use holdfast_request::NodeService;
use holdfast_types::NodeId;
use holdfast_wire::HaMember;
use std::sync::Arc;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A node whose API accepts connections.
pub struct RunningNode {
    pub(crate) service: Arc<NodeService>,
    pub(crate) consensus: Consensus,
}

impl RunningNode {
    #[must_use]
    pub fn id(&self) -> u64 {
        self.consensus.status().node.0
    }

    /// The input of the health model.
    #[must_use]
    pub fn members(&self) -> Vec<HaMember> {
        member_facts(self.service.barrier(), &self.consensus.status())
    }

    #[must_use]
    pub fn leads(&self) -> bool {
        self.consensus.status().role == Role::Leader
    }

    /// Whether it follows or is a leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        let status = self.consensus.status();
        status.leader.is_some() && !matches!(status.role, Role::Quarantined | Role::Stopped)
    }

    /// Whether most of its peers refuse it as a former member.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.consensus.is_removed()
    }

    /// Whether its cluster has keys. A state that cannot be read has none.
    #[must_use]
    pub fn is_initialized(&self) -> bool {
        self.service.barrier().config().is_ok_and(|config| config.is_some())
    }

    /// Consensus refuses this if the other voters would lack a quorum.
    pub async fn remove(&self, id: u64) -> Result<(), MemberChangeError> {
        let change = MemberChange::Remove(NodeId(id));
        self.service.barrier().replica().change_members(change, CLUSTER_ACTION_TIME).await
    }

    /// Transfers the leadership, if this node has it. A failure leaves it where it is.
    pub async fn hand_over(&self, to: Option<u64>) {
        if self.leads() {
            let transferred = self.consensus.step_down(to.map(NodeId), CLUSTER_ACTION_TIME).await;
            tracing::info!(transferred = transferred.is_ok(), "leadership transfer before leaving");
        }
    }

    /// Returns when this node is no member any more. Until then it votes, so the others keep their quorum.
    pub(crate) async fn leave(&self) {
        let (id, mut reported) = (self.id(), String::new());
        while member(&self.consensus.status(), NodeId(id)).is_some() && !self.is_removed() {
            self.hand_over(None).await;
            let Err(error) = self.remove(id).await else { break };
            if error.to_string() != reported {
                reported = error.to_string();
                tracing::warn!(%error, "cannot leave the cluster yet, will retry");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        tracing::info!(node = id, "left the cluster");
    }
}
