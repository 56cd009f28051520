//! [`NodeService`] owns the state of all features of a node, and gives each the parts that it needs.

use crate::background::read_times::ReadTimes;
use crate::background::{failures, leader};
use crate::features::anomalies::Accesses;
use crate::features::audit_search;
use crate::features::events::Feed;
use crate::features::quotas::Limiter;
use crate::gameday::injector::FaultInjector;
use crate::sys::cors::Cors;
use crate::sys::diagnostics::Process;
use crate::sys::ui_headers::UiHeaders;
use crate::sys::{self, versions};
use crate::telemetry::in_flight::InFlight;
use crate::telemetry::inventory::Inventory;
use crate::telemetry::log_stream::LogStreams;
use crate::telemetry::probe::Probes;
use futures::future::BoxFuture;
use holdfast_audit::Devices;
use holdfast_backup::destination::BackupDestination;
use holdfast_backup::download;
use holdfast_backup::restore::jobs_after_restore;
use holdfast_backup::snapshots::Snapshots;
use holdfast_barrier::{Barrier, PLUGIN_CALL, RELAYED};
use holdfast_ceremonies::holders::relay::{self, CeremonyHost, PeerProgress};
use holdfast_ceremonies::holders::webhook::{self, HolderSettings, HolderWebhook};
use holdfast_ceremonies::keyring;
use holdfast_connectors::outbound::Rules;
use holdfast_connectors::plugin::PluginSettings;
use holdfast_contract::{Incoming, KeyModules, Kind, Kinds, NodeSettings, Refusal, Reply};
use holdfast_core::fair_queue::FairQueue;
use holdfast_core::load::Load;
use holdfast_core::wait_lanes::WaitLimits;
use holdfast_core::{Core, NodeInfo};
use holdfast_machine::PeerHandler;
use holdfast_membership::ca::authority::{self, Authority};
use holdfast_membership::ca::cross_certificates;
use holdfast_membership::ca::follower::{self, NodeTrust};
use holdfast_membership::carry_over;
use holdfast_membership::members::{self, Observed};
use holdfast_membership::own_state::{Certificates, OwnState, SettingsReport, StartSettings};
use holdfast_membership::settings::{self, SettingsRevision};
use holdfast_types::NodeId;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// One node above the barrier: it answers requests ([`NodeService::handle`]) and does background work.
///
/// Its fields outlive a restore. What is derived from the state belongs to a [`holdfast_barrier::Unseal`].
pub struct NodeService {
    pub(crate) core: Core,
    pub(crate) accesses: Accesses,
    pub(crate) devices: Devices,
    pub(crate) faults: Arc<FaultInjector>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) holder_webhook: HolderWebhook,
    pub(crate) in_flight: InFlight,
    pub(crate) is_drill_copy: bool,
    pub(crate) limiter: Limiter,
    pub(crate) log_streams: Arc<LogStreams>,
    pub(crate) observed: Observed,
    pub(crate) own_state: OwnState,
    pub(crate) peer_progress: PeerProgress,
    pub(crate) process: Option<Box<dyn Process>>,
    pub(crate) snapshots: Snapshots,
    /// Makes a span the child of the one that a `traceparent` header names.
    pub(crate) set_trace_parent: fn(&tracing::Span, &str),
}

fn all_kinds(more: &[&'static Kind]) -> Kinds {
    let builtin = [&sys::SYSTEM, &holdfast_access::TOKENS, &holdfast_identity::IDENTITY];
    let plugins = holdfast_host::plugin_mounts::KINDS;
    Kinds::new([&builtin, holdfast_engines::KINDS, holdfast_auth::KINDS, plugins, more].concat())
}

/// The OpenAPI document that a node would serve.
#[must_use]
pub fn openapi_document() -> serde_json::Value {
    sys::openapi::document(&all_kinds(&[]), &holdfast_contract::Fields::default())
}

impl NodeService {
    /// A node with all secrets engines and auth methods.
    #[must_use]
    pub fn new(barrier: Arc<Barrier>, info: NodeInfo) -> Self {
        Self::with_kinds(barrier, info, &[])
    }

    /// Like [`NodeService::new`], with additional kinds, for tests.
    #[must_use]
    pub fn with_kinds(barrier: Arc<Barrier>, info: NodeInfo, more: &[&'static Kind]) -> Self {
        let kinds = all_kinds(more);
        barrier.carry(carry_over::collect);
        Self {
            accesses: Accesses::default(),
            devices: Devices::new(info.audit_directory.clone()),
            faults: FaultInjector::new(Arc::clone(&barrier)),
            feed: Feed::new(Arc::clone(&barrier), &kinds),
            holder_webhook: HolderWebhook::default(),
            in_flight: InFlight::default(),
            is_drill_copy: false,
            limiter: Limiter::default(),
            log_streams: LogStreams::new(Arc::clone(&barrier)),
            observed: Observed::default(),
            own_state: OwnState::default(),
            peer_progress: PeerProgress::default(),
            process: None,
            snapshots: Snapshots::new(info.snapshot_directory.clone()),
            set_trace_parent: |_, _| {},
            core: Core::new(barrier, info, kinds),
        }
    }

    /// Makes all schedules save there, for simulations.
    #[must_use]
    pub fn with_backup_destination(mut self, destination: Arc<dyn BackupDestination>) -> Self {
        self.snapshots.simulated = Some(destination);
        self
    }

    /// Makes rotations derive their CA from a seed, for simulations.
    #[must_use]
    pub const fn with_ca_generator(mut self, generate: fn([u8; 32]) -> Authority) -> Self {
        self.own_state.ca_generator = Some(generate);
        self
    }

    /// Serves only the node's actions that need no token, such as unsealing, so that nobody can log in.
    #[must_use]
    pub const fn for_restore_drill(mut self) -> Self {
        self.is_drill_copy = true;
        self
    }

    /// Whose turn a request takes. It reads no state.
    #[must_use]
    pub fn tenant_of(&self, namespace: &str, path: &str) -> holdfast_core::tenants::Tenant {
        self.core.tenants.of(namespace, path)
    }

    /// Lets engines use keys in the node's HSMs.
    #[must_use]
    pub fn with_modules(mut self, modules: Arc<dyn KeyModules>) -> Self {
        self.core.modules = modules;
        self
    }

    /// Applies the node's configuration.
    #[must_use]
    pub fn with_settings(mut self, settings: NodeSettings, outbound: Rules) -> Self {
        self.core.settings = settings;
        self.core.outbound = Arc::new(outbound);
        self
    }

    /// Also exports metrics under Vault's names.
    #[must_use]
    pub fn with_vault_metrics(mut self, is_on: bool) -> Self {
        self.core.metrics.vault = is_on.then(Box::default);
        self
    }

    /// Says how key holders are called, and whether peers unseal a node without them.
    #[must_use]
    pub fn with_holders(mut self, settings: HolderSettings, unseals_from_peers: bool) -> Self {
        self.holder_webhook.settings = settings;
        self.holder_webhook.unseals_from_peers = unseals_from_peers;
        self
    }

    /// Sets the limits of slow work.
    #[must_use]
    pub fn with_wait_limits(mut self, limits: WaitLimits) -> Self {
        self.core.wait_limits = limits;
        self.core.waiting = FairQueue::new(limits.requests);
        self
    }

    /// Lets the root namespace run the registered plugins.
    #[must_use]
    pub fn with_plugins(mut self, settings: PluginSettings) -> Self {
        self.core.plugins = holdfast_core::outbound::plugins(&self.core.barrier, settings);
        self
    }

    /// Lets audit devices have absolute paths in these directories.
    #[must_use]
    pub fn with_audit_directories(mut self, directories: Vec<PathBuf>) -> Self {
        self.devices.allow(directories);
        self
    }

    /// Keeps autopilot from promoting these members.
    #[must_use]
    pub fn with_non_voters(mut self, nodes: Vec<u64>) -> Self {
        self.observed.non_voters = nodes;
        self
    }

    /// Lets operators inspect the node's process.
    #[must_use]
    pub fn with_process(mut self, process: impl Process + 'static) -> Self {
        self.process = Some(Box::new(process));
        self
    }

    /// Connects traces of requests with those of their clients.
    #[must_use]
    pub fn with_traces(mut self, set_trace_parent: fn(&tracing::Span, &str)) -> Self {
        self.set_trace_parent = set_trace_parent;
        self
    }

    /// The parts that belong to no feature.
    #[must_use]
    pub const fn core(&self) -> &Core {
        &self.core
    }

    /// The node's barrier.
    #[must_use]
    pub fn barrier(&self) -> &Barrier {
        &self.core.barrier
    }

    /// The faults of game days.
    #[must_use]
    pub const fn faults(&self) -> &Arc<FaultInjector> {
        &self.faults
    }

    /// The kinds of mounts, with their routes.
    #[must_use]
    pub const fn kinds(&self) -> &Kinds {
        &self.core.kinds
    }

    /// The load metrics, which the node's listener updates.
    #[must_use]
    pub const fn load(&self) -> &Load {
        &self.core.metrics.load
    }

    /// The CORS settings in the local state; `None` if CORS is disabled or the node is sealed.
    #[must_use]
    pub fn cors(&self) -> Option<Arc<Cors>> {
        Cors::load(&mut self.core.begin_local().ok()?).ok()?
    }

    /// The web UI's custom headers in the local state; `None` also while the node is sealed.
    #[must_use]
    pub fn ui_headers(&self) -> Option<Arc<UiHeaders>> {
        UiHeaders::load(&mut self.core.begin_local().ok()?).ok()?
    }

    /// Adds this node's version to `sys/version-history`, unless it is there.
    pub async fn record_version(&self) -> Result<(), Refusal> {
        versions::record(&self.core).await
    }

    /// Reports when this node's certificates expire.
    pub fn set_certificates(&self, certificates: Certificates) {
        self.own_state.set_certificates(certificates);
    }

    /// Ends the streams of `sys/monitor`, for which a listener that stops would wait in vain.
    pub fn end_log_streams(&self) {
        self.log_streams.stop();
    }

    /// Closes audit files that were rotated, and creates new ones.
    pub fn reopen_audit_files(&self) {
        self.devices.reopen();
    }

    /// Reports the settings that new nodes inherit. Only the first call has an effect.
    pub fn set_start_settings(&self, settings: StartSettings) {
        let _already_set = self.own_state.settings.set(settings);
    }

    /// The cluster settings, on an unsealed node. `copy` is the previous result, which outlives a restore.
    pub async fn cluster_settings(
        &self,
        copy: &SettingsRevision,
    ) -> Result<SettingsRevision, Refusal> {
        settings::follow(&self.core, copy).await
    }

    /// Reports the settings that this node applies, and the state of its configuration file.
    pub fn report_settings(&self, report: SettingsReport) {
        *self.own_state.report.lock() = report;
    }

    /// Has the cluster CA stored before any response says that this node is unsealed.
    pub async fn offer_authority(&self, authority: Authority) {
        *self.own_state.offered_authority.lock().await = Some(authority);
    }

    /// Stores the CA of [`NodeService::offer_authority`], if this node is unsealed.
    pub async fn store_offered_authority(&self) {
        authority::store_offered_authority(&self.core, &self.own_state).await;
    }

    /// The cross-certificates that [`NodeService::certify_node`] appends after disaster recovery, in PEM.
    pub fn cross_certificates(&self) -> Result<String, Refusal> {
        cross_certificates::cross_certificates(&self.core)
    }

    /// The certificate of the CA that [`NodeService::certify_node`] uses, in PEM.
    pub fn issuing_ca(&self) -> Result<String, Refusal> {
        members::authority_certificate(&mut self.core.begin_local()?)
    }

    /// Does this node's part of a change of the cluster CA.
    pub async fn follow_ca(&self, files: &mut dyn NodeTrust) -> Result<(), Refusal> {
        Box::pin(follower::follow(&self.core, files)).await
    }

    /// Stores the cluster CA that this node trusts, unless it is stored already.
    pub async fn store_authority(&self, authority: &Authority) -> Result<(), Refusal> {
        authority::store_authority(&self.core, &self.own_state, authority).await?;
        // An offer that is left would later undo a replacement of the CA.
        *self.own_state.offered_authority.lock().await = None;
        Ok(())
    }

    /// Issues a certificate for this node, also without a leader. `None` without the CA's key.
    pub fn certify_node(
        &self,
        request_pem: &str,
        node: NodeId,
        names: &[String],
        validity: Duration,
    ) -> Result<Option<String>, Refusal> {
        authority::certify_node(&self.core, request_pem, node, names, validity)
    }

    /// After a restore, restores the cluster's membership data.
    pub async fn restore_members(&self, trusted_pem: &str) -> Result<(), Refusal> {
        carry_over::restore_members(&self.core, &self.own_state, trusted_pem).await
    }
}

/// The background loops. They never return. Those with `leads` act only while it returns true.
impl NodeService {
    /// Runs a loop, and restarts it after a panic.
    pub async fn supervise<F: Future<Output = ()>>(
        &self,
        name: &'static str,
        start: impl Fn() -> F,
    ) {
        failures::supervise(&self.core, name, start).await;
    }

    /// Expires tokens and leases, runs jobs, syncs secrets, and rotates the keyring.
    pub async fn run_leader(&self, leads: impl Fn() -> bool + Send + Sync) {
        leader::run_leader(&self.core, leads).await;
    }

    /// Saves scheduled snapshots and continuous backups.
    pub async fn run_snapshots(&self, leads: impl Fn() -> bool + Send + Sync) {
        self.snapshots.run_snapshots(&self.core, leads).await;
    }

    /// Promotes and removes members.
    pub async fn run_autopilot(&self, leads: impl Fn() -> bool + Send) {
        members::run_autopilot(&self.core, &self.observed, leads).await;
    }

    /// Probes all nodes every minute, for the metrics.
    pub async fn run_probe(&self, leads: impl Fn() -> bool + Send + Sync) {
        let start = || Probes::run_probe(self.barrier(), &leads);
        self.barrier().during_each_unseal(start).await;
    }

    /// Tells the peers whether this node can audit.
    pub async fn run_audit_health(&self) {
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            self.barrier().replica().set_audit_failing(self.is_audit_failing());
        }
    }

    pub(crate) fn is_audit_failing(&self) -> bool {
        // A load balancer sends no request from which this node would learn that the devices have changed.
        self.devices.is_failing() && {
            self.follow_stored_devices();
            self.devices.is_failing()
        }
    }

    /// Calls the key holders through their webhook.
    pub async fn run_holder_webhook(&self) {
        webhook::run(self).await;
    }

    /// Stores when secrets were last read.
    pub async fn run_read_times(&self) {
        let start = || ReadTimes::run_read_times(&self.core);
        self.barrier().during_each_unseal(start).await;
    }

    /// Detects anomalies in reads.
    pub async fn run_unusual_access(&self) {
        let start = || self.accesses.run_unusual_access(&self.core);
        self.barrier().during_each_unseal(start).await;
    }
}

/// Single rounds of those loops, for tests and the simulator.
impl NodeService {
    /// Does the leader's due work and waits for it. Returns whether anything was due.
    pub async fn leader_round(&self) -> Result<bool, Refusal> {
        leader::leader_round(&self.core).await
    }

    /// Does all due work on the keyring, without pauses.
    pub async fn keyring_round(&self) -> Result<(), Refusal> {
        keyring::keyring_round(self.barrier()).await
    }

    /// Makes all jobs due, if a snapshot was restored since this was last done.
    pub async fn run_jobs_after_restore(&self) -> Result<(), Refusal> {
        jobs_after_restore::run_jobs_after_restore(&self.core).await
    }

    /// Counts the secrets of all engines for the metrics.
    pub async fn count_secrets(&self) -> Result<(), Refusal> {
        self.barrier().memory::<Inventory>().count_secrets(&self.core).await
    }

    /// Stores the times of all reads since the last call.
    pub async fn write_read_times(&self) -> Result<(), Refusal> {
        ReadTimes::write_read_times(&self.core).await
    }

    /// Checks all reads since the last call for anomalies.
    pub async fn compare_accesses(&self) -> Result<(), Refusal> {
        self.accesses.compare_accesses(&self.core).await
    }
}

impl CeremonyHost for NodeService {
    fn core(&self) -> &Core {
        &self.core
    }

    fn peer_progress(&self) -> &PeerProgress {
        &self.peer_progress
    }

    fn webhook(&self) -> &HolderWebhook {
        &self.holder_webhook
    }

    fn holder_address(&self) -> Option<String> {
        let stored = self.core.begin_local().and_then(|mut txn| settings::current(&mut txn));
        let address = stored.map_or_else(
            |_| self.own_state.report.lock().holder_address.clone(),
            |stored| stored.holder_address,
        );
        address.or_else(|| {
            settings::holder_address(self.holder_webhook.settings.address.as_ref()?).ok()
        })
    }

    fn process(&self, incoming: Incoming) -> BoxFuture<'_, Result<Reply, Refusal>> {
        Box::pin(async move { self.handle(incoming).await.result })
    }
}

impl PeerHandler for NodeService {
    fn handle(&self, from: NodeId, question: Vec<u8>) -> BoxFuture<'_, Vec<u8>> {
        Box::pin(async move {
            if question.starts_with(PLUGIN_CALL) {
                return self.core.plugins.answer_peer(from, &question).await;
            }
            match question.strip_prefix(RELAYED) {
                Some(relayed) => relay::answer(self, relayed).await,
                None if question.starts_with(download::FILE_PART) => {
                    download::file_part(self.snapshots.directory.clone(), question).await
                }
                None => audit_search::answer_peer(self.barrier(), &self.devices, question).await,
            }
        })
    }
}
