//! What all other folders build on: the barrier, the node's settings, transactions and lookups.

pub(crate) mod bootstrap;
pub mod index;
pub(crate) mod load;
pub(crate) mod lookups;
pub(crate) mod metrics;
pub(crate) mod migration;
pub(crate) mod outbound;
pub(crate) mod request;
pub(crate) mod transactions;

use holdfast_barrier::Barrier;
use holdfast_connectors::database::plugin::Plugins;
use holdfast_connectors::outbound::Rules;
use holdfast_contract::{Client, KeyModules, Kinds, NoModules, NodeSettings};
use lookups::Workers;
use metrics::Metrics;
use std::path::PathBuf;
use std::sync::Arc;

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
pub(crate) struct Base {
    pub(crate) barrier: Arc<Barrier>,
    pub(crate) info: NodeInfo,
    pub(crate) metrics: Metrics,
    pub(crate) kinds: Kinds,
    pub(crate) modules: Arc<dyn KeyModules>,
    pub(crate) settings: NodeSettings,
    pub(crate) outbound: Arc<Rules>,
    pub(crate) plugins: Arc<Plugins>,
    workers: Workers,
    /// The client of background work.
    own_client: Client,
}

impl Base {
    pub(crate) fn new(barrier: Arc<Barrier>, info: NodeInfo, kinds: Kinds) -> Self {
        Self {
            plugins: outbound::plugins(&barrier, None),
            barrier,
            info,
            metrics: Metrics::new(),
            kinds,
            modules: Arc::new(NoModules),
            settings: NodeSettings::DEFAULT,
            outbound: Arc::default(),
            workers: Workers::new(),
            own_client: Client::default(),
        }
    }
}
