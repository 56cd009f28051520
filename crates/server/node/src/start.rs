//! Starts a node from its configuration and stops it in reverse order.
//!
//! Consensus, its storage adapters and the peer transport run on threads of their own ([`RaftThreads`]); requests run
//! on the caller's runtime. So heavy requests cannot delay heartbeats and cost the node its leadership.

use crate::assembly::Assembly;
use crate::certificates::{Renewal, api_files};
use crate::config::{Config, ConfigError, DescriptorBudget, OPEN_FILES_MIN, TimingPreset};
use crate::forming::Founder;
use crate::join;
use crate::node_dir::first_display_name;
use crate::running::RunningNode;
use crate::settings::LiveSettings;
use crate::standing::Standing;
use crate::traces::{LINKS, follow_client};
use crate::upkeep::Upkeep;
use holdfast_api::{BindError as ApiBindError, Limits, Listener, ListenerOptions, Security};
use holdfast_barrier::{Barrier, SystemEnvironment};
use holdfast_connectors::seal::Modules;
use holdfast_consensus::{
    Consensus, HomeRegion, Host, Member, MemberInfo, Options, Preset, StartError as ConsensusError,
    SystemHost, TraceLinks,
};
use holdfast_core::NodeInfo;
use holdfast_core::wait_lanes::WaitLimits;
use holdfast_format0::NeedsMigration;
use holdfast_machine::{Replica, Role};
use holdfast_request::{NodeService, NodeSettings};
use holdfast_store::{OpenError, Options as StoreOptions, Stores};
use holdfast_transport::{
    BindError as PeerBindError, Identity, IdentityError, QuicTransport, Settings,
};
use holdfast_types::NodeId;
use rustix::process::{Resource, getrlimit};
use std::future::Future;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate or key file cannot be read.
    #[error("{key}: cannot read {path}")]
    File {
        /// The configuration key that names the file.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// Other users can read the key file.
    #[error("peer.key_file {0} can be read by others; run: chmod 600 {0}")]
    KeyFileOpen(PathBuf),
    /// The node certificate is not usable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory cannot be opened.
    #[error("node.data_dir {dir}")]
    Store {
        /// The data directory.
        dir: PathBuf,
        /// The cause.
        source: OpenError,
    },
    /// The data must be migrated first.
    #[error(transparent)]
    Format0(#[from] NeedsMigration),
    /// The process may open too few files.
    #[error(
        "the open file limit is {0}, but a node needs at least {OPEN_FILES_MIN}; raise it to 65536 with `ulimit -n`, or LimitNOFILE= in the systemd unit"
    )]
    OpenFiles(usize),
    /// The threads for consensus cannot be started.
    #[error("cannot start the threads for consensus")]
    Threads(#[source] std::io::Error),
    /// The peer port cannot be opened.
    #[error("peer.listen")]
    Peer(#[source] PeerBindError),
    /// Consensus did not start.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The API port cannot be opened.
    #[error(transparent)]
    Api(#[from] ApiBindError),
}

/// Why a node stopped.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was asked to stop.
    Asked,
    /// It can no longer take part, because its storage failed for example. The process should exit with code 74 and be
    /// restarted.
    Fatal(String),
    /// The cluster did not add it, and will not. It needs another node id and an empty store.
    NotAdded(String),
    /// Its invitation has expired before it became a member.
    NotInvited,
    /// It was asked to leave the cluster and stop.
    Left,
    /// The cluster has removed it.
    Removed,
}

/// A node with its peer transport.
struct Started {
    node: Assembly,
    transport: Arc<QuicTransport>,
    identity: Identity,
}

/// Longest time to transfer leadership before a requested stop.
const TRANSFER_WAIT: Duration = Duration::from_secs(2);
/// Longest time to wait for the port of a former process that is still stopping.
const FORMER_PROCESS_WAIT: Duration = Duration::from_secs(20);
/// Consensus and the peer transport get a second thread from this many processors on. They only pass messages, and on
/// a small machine two threads mostly wake each other.
const PROCESSORS_FOR_TWO_RAFT_THREADS: usize = 8;
/// Longest time for work on these threads to finish after consensus has stopped.
const RAFT_THREADS_WAIT: Duration = Duration::from_secs(10);

/// The tokio runtime of consensus, its storage adapters and the peer transport.
struct RaftThreads(Option<Runtime>);

impl RaftThreads {
    fn start() -> Result<Self, StartError> {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads((1 + processors / PROCESSORS_FOR_TWO_RAFT_THREADS).min(2))
            .thread_name("raft")
            .enable_all()
            .build();
        Ok(Self(Some(runtime.map_err(StartError::Threads)?)))
    }

    /// Runs a future there. What it spawns stays there.
    async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let runtime = self.0.as_ref().expect("only `stop` takes the runtime");
        let done = runtime.spawn(work).await;
        done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    /// Ends the threads. A runtime must not be dropped in async code, because that blocks.
    async fn stop(mut self) {
        if let Some(runtime) = self.0.take() {
            let stop = move || runtime.shutdown_timeout(RAFT_THREADS_WAIT);
            if tokio::task::spawn_blocking(stop).await.is_err() {
                tracing::error!("consensus threads did not stop cleanly");
            }
        }
    }
}

impl Drop for RaftThreads {
    /// For a node whose future was dropped before it was stopped.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs a node until `asked` returns or the node fails, then stops it in order. When `reload` is
/// notified, it reopens its audit files and reloads its certificates. `asked` is first polled when the
/// API accepts connections.
///
/// # Errors
/// When it cannot start; nothing is left running then.
pub async fn run(
    config: Config,
    founder: Option<Arc<Founder>>,
    asked: impl AsyncFnOnce(&RunningNode) -> Ended,
    reload: Arc<Notify>,
) -> Result<Ended, StartError> {
    config.check()?;
    config.outbound.install_proxy().map_err(ConfigError::from)?;
    // Open until the databases are closed. Otherwise a new process could start in an emptied directory while this one still
    // writes files there.
    let port = open_peer_port(&config).await?;
    let raft_threads = RaftThreads::start()?;
    let ended = run_with(&raft_threads, config, founder, &port, asked, reload).await;
    raft_threads.stop().await;
    ended
}

/// Opens the port for other nodes. Waits while a former process is stopping.
async fn open_peer_port(config: &Config) -> Result<UdpSocket, StartError> {
    let address = config.peer_listen();
    let until = Instant::now() + FORMER_PROCESS_WAIT;
    let mut waiting = false;
    loop {
        match UdpSocket::bind(address) {
            Ok(port) => return Ok(port),
            Err(source) if source.kind() != ErrorKind::AddrInUse || Instant::now() > until => {
                return Err(StartError::Peer(PeerBindError::Socket { address, source }));
            }
            Err(_) if !waiting => {
                waiting = true;
                tracing::info!(%address, "waiting for another process to close the peer port");
            }
            Err(_) => {}
        }
        tokio::time::sleep(FORMER_PROCESS_WAIT / 100).await;
    }
}

async fn run_with(
    raft_threads: &RaftThreads,
    config: Config,
    founder: Option<Arc<Founder>>,
    port: &UdpSocket,
    asked: impl AsyncFnOnce(&RunningNode) -> Ended,
    reload: Arc<Notify>,
) -> Result<Ended, StartError> {
    let budget = reserve_descriptors(&config)?;
    let options = ListenerOptions { limits: budget.listener, ..listener_options(&config) };
    let listener = Listener::bind(options).await?;
    let standing = Standing::new(&config)?;
    let started = start_node(raft_threads, config.clone(), budget.waiting, port).await?;
    tracing::info!(node = config.node.id, api = %listener.local_addr(), "started");
    let (joining, join_identity) = (config.joining.clone(), config.join_identity.clone());
    let Started { node, transport, identity } = started;
    let mut listeners = loopback_listeners(&config, &budget.loopback).await;
    listeners.push(listener);
    let mut background = server_loops(&node, &config);
    let tls = listeners.iter().filter_map(Listener::tls).collect();
    let proxies = listeners.iter().map(Listener::proxies).collect();
    let upkeep = Upkeep {
        settings: LiveSettings::new(&config, node.consensus.clone(), proxies),
        renewal: Renewal::new(&config, &node.service, &transport, tls, identity),
        standing,
        config,
        service: Arc::clone(&node.service),
        consensus: node.consensus.clone(),
        transport,
    };
    upkeep.prepare().await;
    if let Some(founder) = founder {
        background.spawn(founder.attach(&node.service, &upkeep.config));
    }
    background.spawn(upkeep.run(reload));

    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(serve(listeners, Arc::clone(&node.service), stopped));
    let running =
        RunningNode { service: Arc::clone(&node.service), consensus: node.consensus.clone() };
    let ended = tokio::select! {
        ended = asked(&running) => ended,
        why = node.consensus.fatal() => Ended::Fatal(why),
        ended = become_member(joining.as_deref(), &join_identity, &node.consensus) => ended,
    };
    // A node that leaves needs its upkeep to notice its removal.
    if ended != Ended::Left {
        background.shutdown().await;
    }
    stop_serving(&ended, &node, stop, serving).await;
    if ended == Ended::Left {
        running.leave().await;
        background.shutdown().await;
    }
    drop(running);
    node.stop().await;
    Ok(ended)
}

fn reserve_descriptors(config: &Config) -> Result<DescriptorBudget, StartError> {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let open_files = usize::try_from(limit).unwrap_or(usize::MAX);
    let budget = DescriptorBudget::new(&config.limits, open_files, loopback_ips(config).count())
        .ok_or(StartError::OpenFiles(open_files))?;
    holdfast_connectors::outbound::set_descriptor_ceiling(budget.outgoing_ceiling);
    Ok(budget)
}

fn loopback_ips(config: &Config) -> impl Iterator<Item = IpAddr> {
    let own = config.api.listen.ip();
    let is_wanted = config.api.loopback && !own.is_unspecified();
    let ips: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    ips.into_iter().filter(move |ip| is_wanted && *ip != own)
}

/// The listeners of `api.loopback`. The node runs without one that is not available: the machine may lack the address, or
/// another node on it may have the port.
async fn loopback_listeners(config: &Config, limits: &Limits) -> Vec<Listener> {
    let mut listeners = Vec::new();
    for ip in loopback_ips(config) {
        let options = ListenerOptions {
            addr: SocketAddr::new(ip, config.api.listen.port()),
            limits: limits.clone(),
            ..listener_options(config)
        };
        match Listener::bind(options).await {
            Ok(listener) => listeners.push(listener.secondary()),
            Err(ApiBindError::Address { addr, source }) => {
                tracing::info!(%addr, error = %source, "not listening on this loopback address");
            }
            Err(error) => tracing::warn!(%ip, %error, "cannot listen on this loopback address"),
        }
    }
    listeners
}

async fn serve(
    listeners: Vec<Listener>,
    service: Arc<NodeService>,
    stopped: tokio::sync::oneshot::Receiver<()>,
) {
    let (stop, stopping) = tokio::sync::watch::channel(());
    let mut serving = JoinSet::new();
    for listener in listeners {
        let mut stopping = stopping.clone();
        serving.spawn(listener.serve(Arc::clone(&service), async move {
            let _dropped = stopping.changed().await;
        }));
    }
    // An error means that the sender was dropped, which also ends the listeners.
    let _stop = stopped.await;
    drop(stop);
    serving.join_all().await;
}

async fn become_member(
    joining: Option<&Path>,
    identity: &[PathBuf],
    consensus: &Consensus,
) -> Ended {
    match joining {
        Some(file) => join::become_member(file, identity, consensus).await,
        None => std::future::pending().await,
    }
}

async fn stop_serving(
    ended: &Ended,
    node: &Assembly,
    stop: tokio::sync::oneshot::Sender<()>,
    serving: tokio::task::JoinHandle<()>,
) {
    let consensus = &node.consensus;
    match ended {
        Ended::Asked => {
            tracing::info!("shutting down");
            if consensus.status().role == Role::Leader && consensus.status().members.len() > 1 {
                let transferred = consensus.step_down(None, TRANSFER_WAIT).await.is_ok();
                tracing::info!(transferred, "leadership transfer before shutdown");
            }
        }
        Ended::Fatal(why) => tracing::error!(why, "node failed, shutting down"),
        Ended::NotAdded(why) => tracing::warn!(why, "the cluster did not add this node"),
        Ended::NotInvited => tracing::error!("the invitation has expired, shutting down"),
        Ended::Left => tracing::info!("leaving the cluster"),
        Ended::Removed => tracing::warn!("the cluster has removed this node"),
    }
    node.service.end_log_streams();
    let _already_ended = stop.send(());
    if serving.await.is_err() {
        tracing::error!("API listener did not stop cleanly");
    }
}

pub(crate) fn listener_options(config: &Config) -> ListenerOptions {
    let security = api_files(config).map_or(Security::PlainLoopback, Security::Tls);
    ListenerOptions {
        addr: config.api.listen,
        security,
        limits: config.limits.of_listener(),
        // `LiveSettings` replaces them before the listener serves.
        proxies: holdfast_api::TrustedProxies::default(),
    }
}

/// Starts consensus on its own threads and everything above it on the current runtime.
async fn start_node(
    raft_threads: &RaftThreads,
    config: Config,
    wait_limits: WaitLimits,
    port: &UdpSocket,
) -> Result<Started, StartError> {
    let port = port.try_clone().map_err(|source| {
        let address = config.peer_listen();
        StartError::Peer(PeerBindError::Socket { address, source })
    })?;
    let info = NodeInfo {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_name: first_display_name(&config),
        audit_directory: Some(config.audit_directory()),
        snapshot_directory: Some(config.snapshot_directory()),
    };
    let seals = crate::seals::providers(&config.seals);
    let modules = Arc::new(Modules::of(&config.seals));
    let settings =
        NodeSettings { compatibility: config.compatibility, namespaces: config.namespaces };
    let vault_metrics = config.telemetry.vault_metrics;
    let outbound = config.outbound.clone();
    let holders = config.holders.clone();
    let plugins = config.plugins.clone();
    let audit_directories = config.audit.allowed_directories.clone();
    let process = crate::process::OwnProcess(config.clone());
    let unseal_from_peers = config.cluster.unseal_from_peers;
    let non_voters =
        config.cluster.members.iter().filter(|one| !one.voter).map(|one| one.id).collect();
    let (consensus, transport, identity) = raft_threads.run(start_consensus(config, port)).await?;
    let host: Arc<dyn Host> = Arc::new(SystemHost);
    let environment = Arc::new(SystemEnvironment);
    let service = |barrier: Arc<Barrier>| {
        barrier.use_seals(seals);
        let service = NodeService::new(barrier, info).with_modules(modules);
        service
            .with_settings(settings, outbound)
            .with_audit_directories(audit_directories)
            .with_wait_limits(wait_limits)
            .with_vault_metrics(vault_metrics)
            .with_plugins(plugins)
            .with_holders(holders, unseal_from_peers)
            .with_non_voters(non_voters)
            .with_process(process)
            .with_traces(follow_client)
    };
    let mut node = Assembly::above(consensus, &host, environment, service);
    if unseal_from_peers {
        node.unseal_from_peers(&host);
    }
    Ok(Started { node, transport, identity })
}

/// Without a collector, nothing is spent on traces.
fn links(config: &Config) -> TraceLinks {
    let is_traced = config.telemetry.otlp_endpoint.is_some();
    if is_traced { LINKS } else { TraceLinks::default() }
}

pub(crate) async fn start_consensus(
    config: Config,
    port: UdpSocket,
) -> Result<(Consensus, Arc<QuicTransport>, Identity), StartError> {
    let identity = load_identity(&config)?;
    let stores = open_stores(&config.node.data_dir).await?;
    let transport =
        QuicTransport::over(&identity, port, Settings::default()).map_err(StartError::Peer)?;
    let mut options = Options::new(
        config.node_id(),
        config.cluster.name.clone(),
        members(&config),
        stores,
        Arc::clone(&transport) as _,
    );
    options.timing = match config.cluster.timing {
        TimingPreset::Lan => Preset::Lan,
        TimingPreset::Wan => Preset::Wan,
    }
    .timing();
    let learners = config.cluster.members.iter().filter(|one| !one.voter);
    options.learners = learners.map(|one| NodeId(one.id)).collect();
    let home = Some(&config.cluster.home_region).filter(|name| !name.is_empty());
    options.home_region = home.map(HomeRegion::new);
    options.traces = links(&config);
    env!("CARGO_PKG_VERSION").clone_into(&mut options.version);
    config.commit.clone_into(&mut options.commit);
    let consensus = Consensus::start(options).await?;
    Ok((consensus, transport, identity))
}

async fn open_stores(dir: &Path) -> Result<Stores, StartError> {
    let at = dir.to_owned();
    let opened = tokio::task::spawn_blocking(move || {
        // Parent directories are created, so that a first start needs no preparation.
        if let Some(parent) = at.parent() {
            std::fs::create_dir_all(parent)?;
        }
        match holdfast_format0::detect(&at)? {
            Some(needed) => Ok(Err(needed)),
            None => holdfast_store::open(&at, &StoreOptions::default()).map(Ok),
        }
    })
    .await
    .unwrap_or_else(|_| Err(OpenError::Io("opening the data directory panicked".to_owned())))
    .map_err(|source| StartError::Store { dir: dir.to_owned(), source });
    Ok(opened??)
}

fn members(config: &Config) -> Vec<Member> {
    let member = |member: &crate::config::Member| Member {
        id: NodeId(member.id),
        info: MemberInfo {
            peer_addr: member.peer_addr.clone(),
            api_addr: member.api_addr.clone(),
            region: member.region.clone(),
            zone: member.zone.clone(),
        },
    };
    config.cluster.members.iter().map(member).collect()
}

pub(crate) fn load_identity(config: &Config) -> Result<Identity, StartError> {
    let read = |key: &'static str, path: &PathBuf| {
        holdfast_text::read_pem(path).map_err(|source| StartError::File {
            key,
            path: path.clone(),
            source,
        })
    };
    let key_file = &config.peer.key_file;
    let ca = read("peer.ca_file", &config.peer.ca_file)?;
    let cert = read("peer.cert_file", &config.peer.cert_file)?;
    let key = read("peer.key_file", key_file)?;
    if std::fs::metadata(key_file).is_ok_and(|file| !holdfast_text::is_private(&file)) {
        return Err(StartError::KeyFileOpen(key_file.clone()));
    }
    let (id, name) = (config.node_id(), &config.cluster.name);
    match Identity::load(&ca, &cert, &key, id, name) {
        Err(IdentityError::Expired(_) | IdentityError::NotYetValid(_))
            if config.certificate_lifetime().is_some() =>
        {
            tracing::error!(
                "this node's certificate has expired or is not valid yet, so other nodes refuse it; check the clock, then unseal this node to renew it"
            );
            Ok(Identity::load_at_any_time(&ca, &cert, &key, id, name)?)
        }
        loaded => Ok(loaded?),
    }
}

/// The loops that the simulator does not run by default.
fn server_loops(node: &Assembly, config: &Config) -> JoinSet<()> {
    let mut background = JoinSet::new();
    let (service, replica) = (Arc::clone(&node.service), node.consensus.clone());
    background.spawn(async move {
        let leads = || replica.raft_status().role == Role::Leader;
        service.supervise("autopilot", || service.run_autopilot(leads)).await;
    });
    if config.telemetry.probe {
        let (service, replica) = (Arc::clone(&node.service), node.consensus.clone());
        background.spawn(async move {
            let leads = || replica.raft_status().role == Role::Leader;
            service.supervise("probe", || service.run_probe(leads)).await;
        });
    }
    if config.holders.webhook_url_file.is_some() {
        let service = Arc::clone(&node.service);
        background.spawn(async move {
            service.supervise("holders' webhook", || service.run_holder_webhook()).await
        });
    }
    background
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{
        ApiSection, AuditSection, ClusterSection, LogSection, NodeSection, PeerSection,
        SnapshotSection, TelemetrySection, TlsChoice, TlsWord,
    };
    use holdfast_transport::{ClusterAuthority, write_secret_file};
    use std::sync::mpsc;

    const REQUEST_THREADS: usize = 2;

    /// A cluster of one node in `dir`.
    fn single_node(dir: &Path) -> Config {
        let authority = ClusterAuthority::generate("test").unwrap();
        let issued = authority.issue_node(NodeId(1), &[]).unwrap();
        let file = |name: &str, text: &str| {
            let path = dir.join(name);
            write_secret_file(&path, text.as_bytes()).unwrap();
            path
        };
        let peer = holdfast_ports::free_address();
        Config {
            node: NodeSection { id: 1, data_dir: dir.join("data"), invitation: None },
            cluster: ClusterSection {
                name: "test".to_owned(),
                timing: TimingPreset::Lan,
                home_region: String::new(),
                read_leases: false,
                read_lease_holders: Vec::new(),
                read_lease_regions: Vec::new(),
                unseal_from_peers: false,
                members: vec![crate::config::Member {
                    id: 1,
                    peer_addr: peer.to_string(),
                    api_addr: "http://127.0.0.1:8200".to_owned(),
                    region: String::new(),
                    zone: String::new(),
                    voter: true,
                }],
                members_file: None,
            },
            peer: PeerSection {
                listen: None,
                ca_key_file: None,
                certificate_lifetime: None,
                tls_names: Vec::new(),
                discard_restored_ca: false,
                ca_file: file("ca.pem", authority.cert_pem()),
                cert_file: file("node.pem", &issued.cert_pem),
                key_file: file("node.key", &issued.key_pem),
            },
            api: ApiSection::new(
                SocketAddr::from(([127, 0, 0, 1], 0)),
                TlsChoice::Word(TlsWord::Off),
            ),
            log: LogSection::default(),
            audit: AuditSection::default(),
            joining: None,
            join_identity: Vec::new(),
            ignored_variables: Vec::new(),
            commit: "",
            file: None,
            snapshots: SnapshotSection::default(),
            telemetry: TelemetrySection::default(),
            outbound: Default::default(),
            holders: Default::default(),
            plugins: Default::default(),
            gameday: Default::default(),
            limits: Default::default(),
            namespaces: Default::default(),
            compatibility: Default::default(),
            seals: Vec::new(),
        }
    }

    #[tokio::test]
    async fn start_waits_for_the_port_of_a_former_process() {
        let dir = tempfile::tempdir().unwrap();
        let config = single_node(dir.path());
        let former = UdpSocket::bind(config.peer_listen()).unwrap();
        let mut opening = std::pin::pin!(open_peer_port(&config));
        let early = tokio::time::timeout(FORMER_PROCESS_WAIT / 50, &mut opening);
        assert!(early.await.is_err());
        drop(former);
        opening.await.unwrap();
    }

    /// The leader commits an entry every second that advances the cluster's clock.
    #[test]
    fn raft_commits_while_request_threads_are_blocked() {
        let dir = tempfile::tempdir().unwrap();
        let requests = Builder::new_multi_thread()
            .worker_threads(REQUEST_THREADS)
            .enable_all()
            .build()
            .unwrap();
        let raft_threads = RaftThreads::start().unwrap();
        let config = single_node(dir.path());
        let port = requests.block_on(open_peer_port(&config)).unwrap();
        let node = requests
            .block_on(start_node(&raft_threads, config, WaitLimits::default(), &port))
            .unwrap()
            .node;
        let wait_for_time = |ms| {
            let start = Instant::now();
            while node.consensus.view().unwrap().position().time_ms < ms {
                assert!(start.elapsed() < Duration::from_secs(20), "no commits");
                std::thread::sleep(Duration::from_millis(10));
            }
        };
        wait_for_time(1);

        let all_blocked = Arc::new(std::sync::Barrier::new(REQUEST_THREADS + 1));
        let (releases, blocked): (Vec<_>, Vec<_>) = (0..REQUEST_THREADS)
            .map(|_| {
                let (release, released) = mpsc::channel::<()>();
                let all_blocked = Arc::clone(&all_blocked);
                let block = async move {
                    all_blocked.wait();
                    let _released = released.recv();
                };
                (release, requests.spawn(block))
            })
            .unzip();
        all_blocked.wait();

        let before = node.consensus.view().unwrap().position().time_ms;
        wait_for_time(before + 2_000);
        assert_eq!(node.consensus.status().role, Role::Leader);

        drop(releases);
        requests.block_on(async {
            for task in blocked {
                task.await.unwrap();
            }
            node.stop().await;
            raft_threads.stop().await;
        });
    }
}
