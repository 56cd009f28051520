//! The plan for recovering a cluster that lost its majority for good.

use holdfast_types::NodeId;

/// What would become of the cluster if this node formed a new one. Key holders agree to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// Changes with the nodes that are left and with this node's log, so that nobody agrees to another plan than the one
    /// shown.
    pub id: String,
    /// The node that made the plan. It has the most complete log of those that are left.
    pub node: NodeId,
    /// Its last log entry. All later ones are lost.
    pub last_index: u64,
    /// The cluster's clock when this node last applied an entry, milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// All members, ordered by id.
    pub members: Vec<RecoveryMember>,
}

/// A member in a [`RecoveryPlan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryMember {
    /// Node id.
    pub id: NodeId,
    /// Region label.
    pub region: String,
    /// Whether it votes now.
    pub voter: bool,
    /// It answers and stays a member. The others are shut out for good.
    pub stays: bool,
    /// Its last log entry when it last answered.
    pub last_index: Option<u64>,
}
