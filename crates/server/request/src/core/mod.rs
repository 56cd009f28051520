//! What all other folders build on: the barrier, the node's settings, transactions and lookups.

pub(crate) mod bootstrap;
mod contention;
pub(crate) mod create_update;
pub(crate) mod fair_queue;
pub mod index;
pub(crate) mod load;
mod lookups;
pub(crate) mod metrics;
pub(crate) mod migration;
pub(crate) mod mount_copies;
pub(crate) mod mount_retention;
pub(crate) mod outbound;
pub(crate) mod own_token;
pub(crate) mod request;
pub(crate) mod restore_gate;
mod shared_step;
pub(crate) mod shedding;
pub(crate) mod suspension;
pub(crate) mod tenants;
pub(crate) mod transactions;
pub(crate) mod vault_metrics;
pub(crate) mod waiting;

use fair_queue::FairQueue;
use holdfast_barrier::Barrier;
use holdfast_connectors::database::plugin::Plugins;
use holdfast_connectors::outbound::Rules;
use holdfast_contract::{Client, KeyModules, Kinds, NoModules, NodeSettings};
use holdfast_machine::KeyQueues;
use metrics::Metrics;
use std::path::PathBuf;
use std::sync::Arc;
use waiting::{WaitLane, WaitLimits};

/// Information about the node for clients.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// The version in strict SemVer. Clients enable features depending on it.
    pub version: String,
    /// Display name for a new cluster.
    pub cluster_name: String,
    /// Directory for the files of audit devices. Without one, no device can run on this node.
    pub audit_directory: Option<PathBuf>,
    /// Directory for snapshots. Without one, this node cannot restore any.
    pub snapshot_directory: Option<PathBuf>,
}

/// The parts of a node that belong to no feature.
pub(crate) struct Core {
    pub(crate) barrier: Arc<Barrier>,
    pub(crate) info: NodeInfo,
    pub(crate) metrics: Metrics,
    pub(crate) kinds: Kinds,
    pub(crate) modules: Arc<dyn KeyModules>,
    pub(crate) settings: NodeSettings,
    pub(crate) outbound: Arc<Rules>,
    pub(crate) plugins: Arc<Plugins>,
    pub(crate) wait_limits: WaitLimits,
    pub(crate) waiting: FairQueue<WaitLane>,
    pub(crate) tenants: tenants::KnownTenants,
    key_queues: KeyQueues,
    /// The client of background work.
    pub(crate) own_client: Client,
    step_locks: shared_step::StepLocks,
}

impl Core {
    pub(crate) fn new(barrier: Arc<Barrier>, info: NodeInfo, kinds: Kinds) -> Self {
        let wait_limits = WaitLimits::default();
        Self {
            plugins: outbound::plugins(&barrier, None),
            barrier,
            info,
            metrics: Metrics::new(),
            kinds,
            modules: Arc::new(NoModules),
            settings: NodeSettings::DEFAULT,
            outbound: Arc::default(),
            wait_limits,
            waiting: FairQueue::new(wait_limits.requests),
            key_queues: KeyQueues::default(),
            tenants: tenants::KnownTenants::default(),
            own_client: Client::default(),
            step_locks: shared_step::StepLocks::default(),
        }
    }
}
