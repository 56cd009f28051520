//! A simulated node: a disk and a clock that outlive its processes, and the current process, if any.

use crate::accounts::ACCOUNTS;
use crate::backup::SimulatedBucket;
use crate::host::{NodeClock, Process};
use crate::layout::Layout;
use bytes::Bytes;
use holdfast_barrier::Barrier;
use holdfast_consensus::{
    Consensus, Host, Member, Options, RaftStatus, ReadLeases, Snapshots, hosted,
};
use holdfast_machine::BoxFuture;
use holdfast_node::Assembly;
use holdfast_request::NodeService;
use holdfast_store::memory::{DiskOp, IgnoredSyncs, MemoryDisk};
use holdfast_transport::MemoryNetwork;
use holdfast_types::{NodeId, StoreId};
use holdfast_workload::Rng;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// The name of every simulated cluster.
pub(crate) const CLUSTER: &str = "simulated";

/// Settings shared by all nodes of a run.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) seed: u64,
    pub(crate) network: MemoryNetwork,
    pub(crate) snapshots: Snapshots,
    pub(crate) checkpoint_every: Duration,
    pub(crate) layout: Layout,
    pub(crate) bucket: Arc<SimulatedBucket>,
}

/// A node.
pub(crate) struct Node {
    pub(crate) id: u64,
    /// The members named in its configuration.
    pub(crate) members: Vec<Member>,
    /// The setting in its configuration. It takes effect at the next start.
    pub(crate) read_leases: Option<ReadLeases>,
    pub(crate) disk: MemoryDisk,
    pub(crate) clock: Arc<NodeClock>,
    /// Additional delay of its syncs.
    pub(crate) sync_delay: Arc<SyncDelay>,
    /// Whether its disk ever acknowledged a sync without doing it, or was damaged, rolled back or replaced.
    pub(crate) disk_unreliable: AtomicBool,
    /// Whether its disk was replaced while it was a member. It must not rejoin under its old number.
    pub(crate) disk_replaced: bool,
    /// Whether the node is retired. Its disk is still checked at the end.
    pub(crate) retired: bool,
    /// Number of processes started so far.
    pub(crate) starts: u64,
    pub(crate) running: Option<Running>,
    /// Decides what a disk loses when its process ends.
    rng: Rng,
}

/// Additional delay of disk syncs.
#[derive(Default)]
pub(crate) struct SyncDelay {
    /// Additional delay per sync in microseconds.
    us: AtomicU64,
    /// Number of delayed syncs.
    delayed: AtomicU64,
    /// When the last of them ends.
    last_end: Mutex<Option<Instant>>,
}

impl SyncDelay {
    /// Sets the additional delay per sync.
    pub(crate) fn set(&self, by: Duration) {
        let us = u64::try_from(by.as_micros()).unwrap_or(u64::MAX);
        self.us.store(us, Ordering::Relaxed);
    }

    /// Number of delayed syncs so far.
    pub(crate) fn delayed_syncs(&self) -> u64 {
        self.delayed.load(Ordering::Relaxed)
    }

    /// Whether a delayed sync is in progress. It keeps its delay when the delay is removed.
    pub(crate) fn is_delaying(&self) -> bool {
        self.last_end.lock().is_some_and(|end| Instant::now() < end)
    }

    fn next_delay_us(&self) -> u64 {
        let us = self.us.load(Ordering::Relaxed);
        if us > 0 {
            self.delayed.fetch_add(1, Ordering::Relaxed);
            let mut last_end = self.last_end.lock();
            *last_end = (*last_end).max(Some(Instant::now() + Duration::from_micros(us)));
        }
        us
    }
}

/// A running process.
pub(crate) struct Running {
    pub(crate) process: Arc<Process>,
    assembly: Assembly,
    /// The fatal error of the process, once it has reported one.
    fatal: Arc<OnceLock<String>>,
}

/// What a client needs to send requests to a node.
#[derive(Clone)]
pub(crate) struct NodeHandle {
    pub(crate) process: Arc<Process>,
    pub(crate) service: Arc<NodeService>,
    pub(crate) consensus: Consensus,
}

impl Node {
    pub(crate) fn new(seed: u64, id: u64, members: Vec<Member>, clock: Arc<NodeClock>) -> Self {
        let sync_delay = Arc::<SyncDelay>::default();
        // Readings of two machines' monotonic clocks cannot be compared.
        clock.set_uptime(Duration::from_secs(id * 1000));
        Self {
            id,
            members,
            read_leases: None,
            disk: disk(seed, &format!("disk of node {id}"), Arc::clone(&sync_delay)),
            clock,
            sync_delay,
            disk_unreliable: AtomicBool::new(false),
            disk_replaced: false,
            retired: false,
            starts: 0,
            running: None,
            rng: Rng::new(seed, &format!("ends of node {id}")),
        }
    }

    /// Creates the next process for the same disk, to be started with [`start`].
    pub(crate) fn next_process(&mut self, seed: u64) -> Arc<Process> {
        self.starts += 1;
        let clock = Arc::clone(&self.clock);
        Process::new(seed, self.id, self.starts, clock)
    }

    /// Kills the process, or with equal probability cuts the power. Some or all unsynced data is lost.
    pub(crate) fn kill(&mut self, network: &MemoryNetwork) {
        let choice = self.rng.number(0..u64::MAX);
        let power = self.rng.percent(50);
        self.end(network, |disk| {
            if power {
                disk.crash(choice);
            } else {
                disk.kill(choice);
            }
        });
    }

    /// Cuts the power. All unsynced data is lost.
    pub(crate) fn cut_power(&mut self, network: &MemoryNetwork) {
        self.end(network, |disk| disk.crash(0));
        self.disk.crash(0);
    }

    /// Replaces the disk of a stopped node with an empty one.
    pub(crate) fn replace_disk(&mut self, seed: u64) {
        let name = format!("disk of node {} after life {}", self.id, self.starts);
        self.disk = disk(seed, &name, Arc::clone(&self.sync_delay));
    }

    /// Sets which syncs the disk acknowledges without doing them.
    pub(crate) fn set_lies(&self, lies: IgnoredSyncs) {
        self.disk_unreliable.fetch_or(lies.log, Ordering::Relaxed);
        self.disk.ignore_syncs(lies);
    }

    /// Disconnects the process from the network before it ends.
    fn end(&mut self, network: &MemoryNetwork, lose: impl FnOnce(&MemoryDisk)) {
        let Some(running) = self.running.take() else {
            return;
        };
        network.crash(NodeId(self.id));
        lose(&self.disk);
        running.process.kill();
    }

    pub(crate) fn handle(&self) -> Option<NodeHandle> {
        self.running.as_ref().map(|running| NodeHandle {
            process: Arc::clone(&running.process),
            service: Arc::clone(&running.assembly.service),
            consensus: running.assembly.consensus.clone(),
        })
    }
}

impl Running {
    pub(crate) fn consensus(&self) -> &Consensus {
        &self.assembly.consensus
    }

    pub(crate) fn glance(&self) -> RaftStatus {
        self.assembly.consensus.raft_status()
    }

    pub(crate) fn barrier(&self) -> &Barrier {
        self.assembly.service.barrier()
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.barrier().is_sealed()
    }

    /// The fatal error with which the process would exit, if any.
    pub(crate) fn fatal_error(&self) -> Option<&str> {
        self.fatal.get().map(String::as_str)
    }
}

/// Creates a disk with random latencies.
fn disk(seed: u64, name: &str, sync_delay: Arc<SyncDelay>) -> MemoryDisk {
    let rng = Rng::new(seed, name);
    let mut identity = [0; 16];
    rng.fill(&mut identity);
    let disk = MemoryDisk::new(StoreId(identity));
    disk.set_latency(move |op| {
        let us = match op {
            DiskOp::Write { .. } => rng.number(5..50),
            DiskOp::Sync { .. } => rng.number(100..1500) + sync_delay.next_delay_us(),
        };
        Duration::from_micros(us)
    });
    disk
}

/// Starts a process on a disk.
///
/// # Errors
/// The error that prevents the start, as its log would show it.
pub(crate) async fn start(
    setup: &Setup,
    id: u64,
    members: Vec<Member>,
    read_leases: Option<ReadLeases>,
    disk: &MemoryDisk,
    process: Arc<Process>,
) -> Result<Running, String> {
    let host: Arc<dyn Host> = process.clone();
    let spawner = Arc::clone(&host);
    let spawn = move |task: BoxFuture<'static, ()>| {
        let task = tokio::spawn(hosted(Arc::clone(&spawner), task));
        spawner.adopt(task.abort_handle());
    };
    let options = holdfast_store::Options {
        // Small, so that it is often used from its start again.
        log_journal_bytes: 128 << 10,
        ..holdfast_store::Options::default()
    };
    let stores = disk.open(&options, spawn).map_err(|error| error.to_string())?;
    let transport = setup.network.join(NodeId(id));
    let mut options = Options::new(NodeId(id), CLUSTER, members, stores, transport);
    options.learners = setup.layout.non_voter_ids().map(NodeId).collect();
    options.timing = setup.layout.geography.preset().timing();
    options.read_leases = read_leases;
    options.snapshots = setup.snapshots;
    options.checkpoint_every = setup.checkpoint_every;
    options.clock = process.clock();
    options.host = Arc::clone(&host);
    let assembly =
        Assembly::start(options, process.clone(), CLUSTER.to_owned(), |barrier, info| {
            NodeService::with_kinds(barrier, info, &[&ACCOUNTS])
                .with_backup_destination(setup.bucket.clone())
                .with_ca_generator(crate::ca_rotation::authority)
        })
        .await
        .map_err(|error| error.to_string())?;
    let fatal = Arc::new(OnceLock::new());
    let (consensus, reported) = (assembly.consensus.clone(), Arc::clone(&fatal));
    let watch = tokio::spawn(hosted(Arc::clone(&host), async move {
        let _ = reported.set(consensus.fatal().await);
    }));
    host.adopt(watch.abort_handle());
    Ok(Running { process, assembly, fatal })
}

/// The entries `from..to` of a running node, as stored.
pub(crate) fn stored_entries(running: &Running, from: u64, to: u64) -> Vec<(u64, Bytes)> {
    running.consensus().stored_entries(from, to).unwrap_or_default()
}
