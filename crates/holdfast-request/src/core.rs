//! The shared parts of a node's request pipeline.

use crate::background::read_times::ReadTimes;
use crate::base::lookups::Workers;
use crate::cluster::members::{self, Observed};
use crate::cluster::own_state::OwnState;
use crate::cluster::snapshots::Snapshots;
use crate::features::anomalies::Accesses;
use crate::features::events::Feed;
use crate::features::quotas::Limiter;
use crate::sys;
use crate::telemetry::probe::Probes;
use crate::telemetry::{Inventory, Load, Metrics};
use holdfast_audit::Devices;
use holdfast_barrier::Barrier;
use holdfast_connectors::outbound::Rules;
use holdfast_contract::{Client, KeyModules, Kind, Kinds, NoModules, NodeSettings};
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

/// The request pipeline of one node.
pub struct Core {
    barrier: Arc<Barrier>,
    info: NodeInfo,
    metrics: Metrics,
    kinds: Kinds,
    modules: Arc<dyn KeyModules>,
    settings: NodeSettings,
    outbound: Arc<Rules>,
    workers: Workers,
    read_times: ReadTimes,
    accesses: Accesses,
    inventory: Inventory,
    devices: Devices,
    limiter: Limiter,
    observed: Observed,
    snapshots: Snapshots,
    own_state: OwnState,
    probes: Probes,
    /// Makes a span the child of the one that a header `traceparent` names.
    set_trace_parent: fn(&tracing::Span, &str),
    /// The client of the node's own work.
    own_client: Client,
    feed: Arc<Feed>,
}

impl Core {
    /// A pipeline with all secrets engines and auth methods.
    #[must_use]
    pub fn new(barrier: Arc<Barrier>, info: NodeInfo) -> Self {
        Self::with_kinds(barrier, info, &[])
    }

    /// Like [`Core::new`], with additional kinds, for tests.
    #[must_use]
    pub fn with_kinds(barrier: Arc<Barrier>, info: NodeInfo, more: &[&'static Kind]) -> Self {
        let builtin = [
            &sys::SYSTEM,
            &holdfast_access::TOKENS,
            &holdfast_identity::IDENTITY,
        ];
        let kinds = [
            &builtin,
            holdfast_engines::KINDS,
            holdfast_auth::KINDS,
            more,
        ]
        .concat();
        barrier.carry(members::carry);
        let kinds = Kinds::new(kinds);
        Self {
            feed: Feed::new(Arc::clone(&barrier), &kinds),
            barrier,
            devices: Devices::new(info.audit_directory.clone()),
            snapshots: Snapshots::new(info.snapshot_directory.clone()),
            info,
            metrics: Metrics::new(),
            kinds,
            modules: Arc::new(NoModules),
            settings: NodeSettings::DEFAULT,
            outbound: Arc::default(),
            workers: Workers::new(),
            limiter: Limiter::default(),
            observed: Observed::default(),
            read_times: ReadTimes::default(),
            accesses: Accesses::default(),
            inventory: Inventory::default(),
            own_state: OwnState::default(),
            probes: Probes::default(),
            set_trace_parent: |_, _| {},
            own_client: Client::default(),
        }
    }

    /// Lets engines use keys in the node's hardware security modules.
    #[must_use]
    pub fn with_modules(self, modules: Arc<dyn KeyModules>) -> Self {
        Self { modules, ..self }
    }

    /// Applies the node's configuration.
    #[must_use]
    pub fn with_settings(self, settings: NodeSettings, outbound: Rules) -> Self {
        Self {
            settings,
            outbound: Arc::new(outbound),
            ..self
        }
    }

    /// Connects traces of requests with those of their clients.
    #[must_use]
    pub fn with_traces(self, set_trace_parent: fn(&tracing::Span, &str)) -> Self {
        Self {
            set_trace_parent,
            ..self
        }
    }

    /// The node's barrier.
    #[must_use]
    pub fn barrier(&self) -> &Barrier {
        &self.barrier
    }

    pub(crate) fn shared_barrier(&self) -> Arc<Barrier> {
        Arc::clone(&self.barrier)
    }

    pub(crate) const fn info(&self) -> &NodeInfo {
        &self.info
    }

    pub(crate) const fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The kinds of mounts, with their routes.
    #[must_use]
    pub const fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    pub(crate) const fn modules(&self) -> &Arc<dyn KeyModules> {
        &self.modules
    }

    pub(crate) const fn settings(&self) -> &NodeSettings {
        &self.settings
    }

    pub(crate) const fn outbound(&self) -> &Arc<Rules> {
        &self.outbound
    }

    pub(crate) const fn own_client(&self) -> &Client {
        &self.own_client
    }

    pub(crate) const fn devices(&self) -> &Devices {
        &self.devices
    }

    pub(crate) const fn read_times(&self) -> &ReadTimes {
        &self.read_times
    }

    pub(crate) const fn accesses(&self) -> &Accesses {
        &self.accesses
    }

    pub(crate) const fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    pub(crate) const fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    pub(crate) const fn workers(&self) -> &Workers {
        &self.workers
    }

    pub(crate) const fn observed(&self) -> &Observed {
        &self.observed
    }

    pub(crate) const fn own_state(&self) -> &OwnState {
        &self.own_state
    }

    pub(crate) const fn probes(&self) -> &Probes {
        &self.probes
    }

    pub(crate) fn set_trace_parent(&self, span: &tracing::Span, traceparent: &str) {
        (self.set_trace_parent)(span, traceparent);
    }

    /// How busy the node's listener is. The listener updates it.
    #[must_use]
    pub const fn load(&self) -> &Load {
        self.metrics.load()
    }

    pub(crate) const fn feed(&self) -> &Arc<Feed> {
        &self.feed
    }

    pub(crate) const fn limiter(&self) -> &Limiter {
        &self.limiter
    }
}
