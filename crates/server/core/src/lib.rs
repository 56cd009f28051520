//! [`Core`] is what all features of a node build on: the barrier, the node's settings, transactions, lookups, queues and metrics.

mod contention;
pub mod create_update;
pub mod fair_queue;
pub mod first_records;
pub mod forming;
pub mod index;
pub mod kv_path;
pub mod load;
pub mod load_shedding;
mod lookups;
pub mod metrics;
pub mod migration;
pub mod mount_copies;
pub mod mount_retention;
mod node_info;
pub mod outbound;
pub mod own_token;
pub mod request;
pub mod restore_gate;
mod shared_step;
pub mod suspension;
pub mod tenants;
pub mod transactions;
pub mod vault_metrics;
pub mod wait_lanes;

use fair_queue::FairQueue;
use holdfast_barrier::Barrier;
use holdfast_connectors::outbound::Rules;
use holdfast_connectors::plugin::PluginSettings;
use holdfast_contract::{Client, KeyModules, Kinds, NoModules, NodeSettings};
pub use holdfast_host::plugin_catalog;
use holdfast_host::plugin_mounts::PluginMounts;
use holdfast_machine::KeyQueues;
use metrics::Metrics;
pub use node_info::NodeInfo;
use std::sync::Arc;
use wait_lanes::{WaitLane, WaitLimits};

/// The parts of a node that belong to no feature.
pub struct Core {
    pub barrier: Arc<Barrier>,
    pub info: NodeInfo,
    pub metrics: Metrics,
    pub kinds: Kinds,
    pub modules: Arc<dyn KeyModules>,
    pub settings: NodeSettings,
    pub outbound: Arc<Rules>,
    pub plugins: Arc<PluginMounts>,
    pub wait_limits: WaitLimits,
    pub waiting: FairQueue<WaitLane>,
    pub tenants: tenants::KnownTenants,
    pub forming: forming::Forming,
    key_queues: KeyQueues,
    /// The client of background work.
    pub own_client: Client,
    step_locks: shared_step::StepLocks,
}

impl Core {
    pub fn new(barrier: Arc<Barrier>, info: NodeInfo, kinds: Kinds) -> Self {
        let wait_limits = WaitLimits::default();
        Self {
            plugins: outbound::plugins(&barrier, PluginSettings::default()),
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
            forming: forming::Forming::default(),
            own_client: Client::default(),
            step_locks: shared_step::StepLocks::default(),
        }
    }
}
