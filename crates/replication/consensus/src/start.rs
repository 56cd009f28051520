//! Starts and stops a node's consensus.

use crate::acknowledgments::Acknowledged;
use crate::batcher::{Batcher, Batches};
use crate::clock::{SystemClock, WallClock};
use crate::copied_keys::CopiedKeys;
use crate::disk::{self, LOG_BYTES_MAX, SpaceQuery};
use crate::durability_reports::DurabilityReports;
use crate::election::{self, Patience};
use crate::freshness::Freshness;
use crate::host::{self, Host, SystemHost, hosted};
use crate::inner::{Inner, Phase};
use crate::leader_rank::HomeRegion;
use crate::lease::{self, Leases, ReadLeases};
use crate::link::{KnownStores, Link};
use crate::member::{Member, MemberInfo};
use crate::network::Network;
use crate::panic_alarm::{PanicAlarm, watched};
use crate::propose::IN_FLIGHT_KIB_MAX;
use crate::propose_batch::{self, Attempt, Queued};
use crate::quorum_gate::QuorumGate;
use crate::raft_types::{Metrics, Raft, TypeConfig};
use crate::reservations::{self, Reservations, WantedKeys};
use crate::role_log::{self, LastTransfer};
use crate::server::Server;
use crate::storage::applied_index::AppliedIndex;
use crate::storage::damage;
use crate::storage::digest_check;
use crate::storage::erasure;
use crate::storage::log_adapter::LogAdapter;
use crate::storage::reconcile::reconcile;
use crate::storage::state_adapter::StateAdapter;
use crate::storage::stored_members::StoredMembers;
use crate::timing::{Preset, Snapshots, Timing, TimingError};
use crate::trace::TraceLinks;
use crate::unknown_peers::UnknownPeers;
use crate::{disk_stall, duties, format, join, peer_sync, quarantine, read_index};
use holdfast_machine::{BoxFuture, Formats, StorageFault, Unavailable};
use holdfast_store::Stores;
use holdfast_transport::Transport;
use holdfast_types::NodeId;
use holdfast_types::limits::NODES_MAX;
use openraft::Instant as _;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// What consensus needs to start. [`Options::new`] sets the defaults.
pub struct Options {
    /// This node.
    pub node: NodeId,
    /// Name of the cluster. Messages from other clusters are refused.
    pub cluster: String,
    /// The configured members, including this node. Used until there is a replicated membership.
    pub members: Vec<Member>,
    /// Those of them that replicate and serve but have no vote when the cluster is created; default none.
    pub learners: BTreeSet<NodeId>,
    /// The region in which the leader should be; default none.
    pub home_region: Option<HomeRegion>,
    /// Turns read leases on, and says who holds them; default off.
    pub read_leases: Option<ReadLeases>,
    /// The open data directory.
    pub stores: Stores,
    /// Connections to the peers. Consensus sets its handler and its peers.
    pub transport: Arc<dyn Transport>,
    /// Heartbeat and election intervals; default [`Preset::Lan`].
    pub timing: Timing,
    /// When to make snapshots.
    pub snapshots: Snapshots,
    /// This machine's clock.
    pub clock: Arc<dyn WallClock>,
    /// Largest difference between clocks that agree; default 5 s. A node whose clock is further off the majority's must
    /// not lead.
    pub clock_skew_max: Duration,
    /// Interval of checkpoints, at which nodes compare their state; default 10 s.
    pub checkpoint_every: Duration,
    /// Time from the start to the first check of the rows against the digest; default 5 minutes.
    pub digest_check_after: Duration,
    /// Interval at which deleted keys are erased from the data directory; default one hour.
    pub erase_every: Duration,
    /// Whether something can expire now, so that the leader must advance the clock even without writes; default always
    /// true.
    pub needs_tick: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Space of the disk with the data directory.
    pub disk_space: SpaceQuery,
    /// Size of the log at which it is purged; default 256 MiB.
    pub log_bytes_max: u64,
    /// Version of the software, for the node record.
    pub version: String,
    /// The commit of the software, which is only shown; empty if it is not known.
    pub commit: String,
    /// The formats of the state that this version supports; default [`Formats::SUPPORTED`].
    pub formats: Formats,
    /// Where its tasks run; default [`SystemHost`].
    pub host: Arc<dyn Host>,
    /// Connects traces of several nodes; default none.
    pub traces: TraceLinks,
}

impl Options {
    /// Creates options with defaults.
    #[must_use]
    pub fn new(
        node: NodeId,
        cluster: impl Into<String>,
        members: Vec<Member>,
        stores: Stores,
        transport: Arc<dyn Transport>,
    ) -> Self {
        let state = Arc::clone(&stores.state);
        Self {
            node,
            cluster: cluster.into(),
            members,
            learners: BTreeSet::new(),
            home_region: None,
            read_leases: None,
            stores,
            transport,
            timing: Preset::default().timing(),
            snapshots: Snapshots::default(),
            clock: Arc::new(SystemClock),
            clock_skew_max: Duration::from_secs(5),
            checkpoint_every: Duration::from_secs(10),
            digest_check_after: Duration::from_secs(5 * 60),
            erase_every: Duration::from_secs(60 * 60),
            needs_tick: Arc::new(|| true),
            disk_space: Arc::new(move || state.disk_space()),
            log_bytes_max: LOG_BYTES_MAX,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: String::new(),
            formats: Formats::SUPPORTED,
            host: Arc::new(SystemHost),
            traces: TraceLinks::default(),
        }
    }
}

/// Why consensus cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The intervals are invalid.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// The configured members are invalid.
    #[error("invalid configured members: {0}")]
    Members(&'static str),
    /// The transport has the identity of another node.
    #[error("the transport has the identity of node {0}")]
    Transport(NodeId),
    /// Raft cannot start from the stored log and state.
    #[error(
        "cannot start from the stored log and state: {0}. Delete nothing; if storage failed, see \
         docs/operations/disaster-recovery.md#damaged-data"
    )]
    Storage(String),
}

/// A node's consensus. Implements [`holdfast_machine::Replica`]. Clones refer to the same node.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) inner: Arc<Inner>,
    tasks: Arc<Mutex<JoinSet<()>>>,
}

// Futures that contain Raft are boxed here, because an async function is compiled again in every crate that awaits it.
impl Consensus {
    /// Starts answering and pinging peers, and takes part in Raft as soon as that is allowed, which may be after this
    /// returns. A node without peers is the leader when this returns.
    ///
    /// # Errors
    /// When the options are invalid or Raft cannot start from the stored log. A quarantined data directory is not an
    /// error: the node starts and reports that it is quarantined.
    pub fn start(options: Options) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            check(&options)?;
            let host = Arc::clone(&options.host);
            hosted(host, Self::start_here(options)).await
        })
    }

    async fn start_here(options: Options) -> Result<Self, StartError> {
        let transport = Arc::clone(&options.transport);
        let quarantine = options.stores.quarantine.clone();
        let damage = options.stores.damage.clone();
        let is_sole_voter =
            damage.is_some() && StoredMembers::read(&options.stores).is_sole_voter(options.node.0);
        let (check_after, erase_every) = (options.digest_check_after, options.erase_every);
        let (inner, queues, mut tasks) = serve_peers(options);
        role_log::start(&inner, &mut tasks);
        if let Some(quarantine) = quarantine {
            let text = quarantine::with_remedy(&quarantine.to_string(), inner.node());
            inner.set_phase(Phase::Quarantined(text));
        } else if let Some(error) = damage {
            damage::contain(&inner, &error, is_sole_voter);
            if is_sole_voter {
                start_raft(&inner).await;
            }
        } else if !inner.is_pristine() {
            start_raft(&inner).await;
        } else if inner.configured.len() == 1 {
            join::join(Arc::clone(&inner)).await;
        } else {
            tasks.spawn(watched(&inner, join::join(Arc::clone(&inner))));
        }
        let fatal = inner.fatal.borrow().clone();
        if let Some(why) = fatal {
            transport.close().await;
            return Err(StartError::Storage(why));
        }
        elect_sole_voter(&inner).await;
        tasks.spawn(watched(&inner, run_reads(Arc::clone(&inner), queues.0)));
        tasks.spawn(watched(&inner, run_writes(Arc::clone(&inner), queues.1)));
        tasks.spawn(watched(&inner, reservations::run(Arc::clone(&inner), queues.2)));
        tasks.spawn(watched(&inner, disk::reclaim(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, election::run(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, lease::run(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, duties::run(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, watch_raft(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, disk::run(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, disk_stall::run(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, digest_check::run(Arc::clone(&inner), check_after)));
        tasks.spawn(watched(&inner, damage::check_doubted_snapshots(Arc::clone(&inner))));
        tasks.spawn(watched(&inner, erasure::run(Arc::clone(&inner), erase_every)));
        tasks.spawn(watched(&inner, stop_on_fault(Arc::clone(&inner))));
        let tasks = Arc::new(Mutex::new(tasks));
        Ok(Self { inner, tasks })
    }

    /// Resolves when the process should exit (code 74), because storage failed, Raft shut down or a
    /// task panicked. The text is for operators.
    pub async fn fatal(&self) -> String {
        let mut fatal = self.inner.fatal.subscribe();
        loop {
            if let Some(why) = fatal.borrow_and_update().clone() {
                return why;
            }
            // Cannot fail: `self` owns the sender.
            if fatal.changed().await.is_err() {
                return "consensus has stopped".to_owned();
            }
        }
    }

    /// Stops the connections to peers, then Raft, then the log. Call `step_down` first to save the cluster an election.
    /// Can be called again. The data directory is released when the last clone is dropped.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let inner = &self.inner;
            let raft = inner.raft();
            inner.set_phase(Phase::Stopped("shutting down".to_owned()));
            inner.link.transport.close().await;
            let mut tasks = std::mem::take(&mut *self.tasks.lock());
            tasks.shutdown().await;
            if let Ok(raft) = raft
                && raft.shutdown().await.is_err()
            {
                tracing::warn!("raft did not stop cleanly");
            }
            let log = Arc::clone(&inner.log);
            if host::blocking(move || log.close()).await.is_err() {
                tracing::warn!("the log did not close cleanly");
            }
        })
    }
}

fn check(options: &Options) -> Result<(), StartError> {
    options.timing.check()?;
    let ids: BTreeSet<u64> = options.members.iter().map(|member| member.id.0).collect();
    if ids.len() != options.members.len() {
        return Err(StartError::Members("two members have the same id"));
    }
    if ids.contains(&0) {
        return Err(StartError::Members("a member has the id 0"));
    }
    if ids.len() > NODES_MAX {
        return Err(StartError::Members("too many members"));
    }
    if !ids.contains(&options.node.0) {
        return Err(StartError::Members("this node is missing"));
    }
    if ids.iter().all(|id| options.learners.contains(&NodeId(*id))) {
        return Err(StartError::Members("no member has a vote"));
    }
    if options.transport.local_id() != options.node {
        return Err(StartError::Transport(options.transport.local_id()));
    }
    Ok(())
}

type Rounds = Batches<(), Result<u64, Unavailable>>;
/// The receiving ends of [`Inner::reads`], [`Inner::writes`] and [`Inner::reservations`].
type Queues = (Rounds, Batches<Queued, Attempt>, tokio::sync::mpsc::Receiver<WantedKeys>);

/// Assembles the parts and starts answering and pinging peers. Raft is not started yet.
pub(crate) fn serve_peers(options: Options) -> (Arc<Inner>, Queues, JoinSet<()>) {
    let transport = Arc::clone(&options.transport);
    let (inner, queues) = assemble(options);
    let mut tasks = JoinSet::new();
    // Before the first message, so that a peer with another data directory than recorded is not believed.
    peer_sync::read_known_stores(&inner);
    transport.serve(Arc::new(Server { inner: Arc::clone(&inner) }));
    tasks.spawn(watched(&inner, peer_sync::run(Arc::clone(&inner))));
    (inner, queues, tasks)
}

fn link(options: &Options, own_info: &MemberInfo) -> Link {
    let (node, timing) = (options.node, &options.timing);
    let leases = Leases::new(Arc::clone(&options.host), node.0, timing.election_max);
    leases.configure(options.read_leases.as_ref(), &own_info.region);
    Link {
        node: node.0,
        cluster: options.cluster.clone(),
        store_id: options.stores.store_id,
        transport: Arc::clone(&options.transport),
        clock: Arc::clone(&options.clock),
        known: KnownStores::default(),
        snapshot_doubted: tokio::sync::Notify::new(),
        panic_alarm: PanicAlarm::default(),
        acknowledged: Acknowledged::default(),
        durability: DurabilityReports::new(&options.stores),
        gate: QuorumGate::new(timing.election_max, timing.quorum_loss_pause()),
        leases: Arc::new(leases),
    }
}

fn assemble(options: Options) -> (Arc<Inner>, Queues) {
    let node = options.node;
    let own = options.members.iter().find(|member| member.id == node);
    let own_info = own.map_or_else(MemberInfo::default, |member| member.info.clone());
    let ((reads, rounds), (writes, batches)) = (Batcher::new(), Batcher::new());
    let (reservations, wanted) = Reservations::new();
    let applied = options.stores.state.applied().position.index;
    let stored = StoredMembers::read(&options.stores);
    let last_members = stored.last(&options.members);
    let inner = Inner {
        link: Arc::new(link(&options, &own_info)),
        own_info,
        configured: options.members,
        learners: options.learners.iter().map(|id| id.0).collect(),
        home_region: options.home_region,
        last_members: Mutex::new(last_members),
        removed_before: stored.removed,
        pending_members: Mutex::default(),
        membership_lock: tokio::sync::Mutex::default(),
        unknown_peers: UnknownPeers::default(),
        copied_keys: CopiedKeys::default(),
        last_transfer: LastTransfer::default(),
        version: options.version,
        commit: options.commit,
        formats: options.formats,
        host: options.host,
        traces: options.traces,
        timing: options.timing,
        patience: Patience::default(),
        snapshots: options.snapshots,
        clock: options.clock,
        clock_skew_max: options.clock_skew_max,
        checkpoint_every: options.checkpoint_every,
        needs_tick: options.needs_tick,
        log: options.stores.log,
        state: options.stores.state,
        vote_floor: options.stores.vote_floor,
        applied: Arc::new(AppliedIndex::new(applied)),
        phase: watch::Sender::new(Phase::Joining("starting".to_owned())),
        peers: Arc::default(),
        far_since: Mutex::default(),
        running_clock: Mutex::default(),
        has_current_time: false.into(),
        clock_check: Mutex::default(),
        unsealed: AtomicBool::new(false),
        disk_space: options.disk_space,
        log_bytes_max: options.log_bytes_max,
        disks: Mutex::default(),
        digest_checks: Mutex::default(),
        recovery: Mutex::default(),
        peer_handler: Mutex::default(),
        freshness: Freshness::default(),
        reads,
        writes,
        reservations,
        proposals: Semaphore::new(IN_FLIGHT_KIB_MAX),
        warnings: Mutex::default(),
        fatal: watch::Sender::new(None),
    };
    (Arc::new(inner), (rounds, batches, wanted))
}

/// Starts Raft from the stored log and state. Returns `None` if that fails; then the node has failed too.
pub(crate) async fn start_raft(inner: &Arc<Inner>) -> Option<Raft> {
    let config = inner.timing.config(&inner.link.cluster, inner.snapshots);
    let config = match config.validate() {
        Ok(config) => Arc::new(config),
        Err(error) => {
            inner.fail(&error.to_string());
            return None;
        }
    };
    let prepared = format::check(inner).and_then(|()| reconcile(&inner.log, &inner.state));
    if let Err(why) = prepared {
        inner.fail(&why);
        return None;
    }
    let network = Network {
        link: Arc::clone(&inner.link),
        log: Arc::clone(&inner.log),
        peers: Arc::clone(&inner.peers),
        fast_append: inner.timing.election_max,
        heartbeat: inner.timing.heartbeat,
    };
    let log = LogAdapter::new(Arc::clone(&inner.log)).with_leases(&inner.link.leases);
    let state =
        StateAdapter::new(Arc::clone(&inner.state), Arc::clone(&inner.applied), inner.formats);
    let started = Raft::new(inner.node(), config, network, log, state).await;
    lease::resume(inner);
    match started {
        Ok(raft) if inner.set_phase(Phase::Running(raft.clone())) => Some(raft),
        // The node was stopped meanwhile.
        Ok(raft) => {
            if raft.shutdown().await.is_err() {
                tracing::warn!("raft did not stop cleanly");
            }
            None
        }
        Err(fatal) => {
            inner.fail(&fatal.to_string());
            None
        }
    }
}

/// Stops the node when its storage fails, even in a write that no caller waits for. After a failed purge, for example,
/// the node could neither vote nor write, and would not notice until it had to. A failed assertion stops it too.
async fn stop_on_fault(inner: Arc<Inner>) {
    let (send, fault) = oneshot::channel();
    // The hook may run on any thread, so it only forwards the fault.
    inner.log.on_fault(Box::new(move |fault: &StorageFault| {
        // The receiver is gone once the node has stopped.
        let _ = send.send(fault.to_string());
    }));
    tokio::select! {
        biased;
        Ok(fault) = fault => inner.fail(&fault),
        () = inner.link.panic_alarm.raised() => inner.fail("a task of consensus panicked"),
    }
}

/// Elects the only voter without waiting for an election timeout. Returns when it has applied its log, whose last
/// entries may have been acknowledged although the stored committed id is older.
pub(crate) async fn elect_sole_voter(inner: &Inner) {
    let Ok(raft) = inner.raft() else {
        return;
    };
    if !election::elect_if_alone(inner, &raft).await {
        return;
    }
    let until = Instant::now() + inner.timing.failover();
    let mut metrics = raft.metrics();
    while !metrics.borrow_watched().state.is_leader() {
        // The channel closes if Raft stops, for example because it cannot save the vote.
        let Ok(Ok(())) = tokio::time::timeout_at(until, metrics.changed()).await else {
            return;
        };
    }
    let last = inner.log.bounds().last.unwrap_or(0);
    let left = until.saturating_duration_since(Instant::now());
    // After a timeout, linearizable reads still wait for their read index.
    let _behind = inner.applied.reach(last, left).await;
}

async fn run_reads(inner: Arc<Inner>, rounds: Rounds) {
    let inner = &*inner;
    let round = |reads: Vec<()>, time| async move {
        vec![read_index::leased_round(inner, time).await; reads.len()]
    };
    rounds.run(round).await;
}

async fn run_writes(inner: Arc<Inner>, batches: Batches<Queued, Attempt>) {
    let send = |batch, time| propose_batch::send(&inner, batch, time);
    batches.run(send).await;
}

/// When a quorum last acknowledged this leader; `None` if this node does not lead or is the only voter.
fn quorum_acked_at(metrics: &Metrics, leads_since: Instant) -> Option<Instant> {
    let mut voters = metrics.membership_config.membership().voter_ids();
    if !metrics.state.is_leader() || voters.all(|voter| voter == metrics.id) {
        return None;
    }
    let acked = metrics.last_quorum_acked.as_ref();
    let acked_at = acked.and_then(|at| Instant::now().checked_sub(at.elapsed()));
    Some(acked_at.unwrap_or(leads_since))
}

/// Updates the quorum gate, and fails the node when Raft stops by itself. A recovery starts Raft again.
async fn watch_raft(inner: Arc<Inner>) {
    let mut phase = inner.phase.subscribe();
    loop {
        let running = match &*phase.borrow_and_update() {
            Phase::Running(raft) => Some(raft.metrics()),
            _ => None,
        };
        if let Some(metrics) = running {
            watch_metrics(&inner, metrics).await;
            // After a panic, Raft reports an ordinary stop or nothing. An intended stop changes the phase first.
            if let Ok(raft) = inner.raft()
                && let Err(fatal) = raft.with_raft_state(|_| ()).await
            {
                inner.fail(&fatal.to_string());
            }
        }
        if phase.changed().await.is_err() {
            return;
        }
    }
}

/// Returns when Raft has stopped.
async fn watch_metrics(inner: &Inner, mut metrics: WatchReceiverOf<TypeConfig, Metrics>) {
    let (mut term, mut leads_since) = (0, Instant::now());
    loop {
        let stopped = {
            let now = metrics.borrow_watched();
            if now.current_term != term {
                (term, leads_since) = (now.current_term, Instant::now());
            }
            let acked_at = quorum_acked_at(&now, leads_since);
            inner.link.gate.set_acked_at(acked_at);
            now.running_state.clone().err()
        };
        match stopped {
            None => {}
            Some(Fatal::Stopped) => return,
            Some(fatal) => return inner.fail(&fatal.to_string()),
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
