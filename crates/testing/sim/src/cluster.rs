//! The simulated cluster: nodes, network, disks, and the recorded operations.

use crate::holders::{Keys, ShareSet};
use crate::host::NodeClock;
use crate::layout::Layout;
use crate::members::Members;
use crate::network::NetworkConditions;
use crate::node::{self, Node, NodeHandle, Setup};
use crate::operator::OperatorLog;
use crate::trace::Trace;
use crate::unsealing::{self, SimulatedKms};
use holdfast_consensus::{Member, Snapshots};
use holdfast_machine::Role;
use holdfast_transport::MemoryNetwork;
use holdfast_workload::{Recorder, Request, Rng, Secret, SetupError, insist, unseal};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Number of key shares, and how many are needed to unseal.
const SHARES: usize = 5;
const THRESHOLD: usize = 3;

/// The state of one run. Clones share it.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) setup: Setup,
    pub(crate) conditions: NetworkConditions,
    pub(crate) trace: Trace,
    pub(crate) nodes: Arc<Mutex<BTreeMap<u64, Node>>>,
    /// The intended members.
    pub(crate) members: Arc<Members>,
    /// Records client operations.
    pub(crate) recorder: Recorder,
    /// The deletions of policies so far.
    pub(crate) policies: Arc<Mutex<Vec<crate::policies::Deletion>>>,
    /// Number of tokens that were tried on all nodes just after they had expired.
    pub(crate) expiries: Arc<AtomicU64>,
    /// What went wrong, with the checker that reports it.
    findings: Arc<Mutex<Vec<(&'static str, String)>>>,
    /// Indexes of the faults that had an observable effect.
    pub(crate) effective_faults: Arc<Mutex<BTreeSet<usize>>>,
    /// Key shares and root token, after initialisation.
    pub(crate) keys: Arc<Mutex<Keys>>,
    /// What the operator did.
    pub(crate) operator: Arc<OperatorLog>,
    pub(crate) kms: Arc<SimulatedKms>,
    rng: Arc<Rng>,
}

impl Cluster {
    /// Creates stopped nodes with empty disks.
    pub(crate) fn new(seed: u64, layout: Layout, trace: Trace) -> Self {
        let (voters, size, geography) = (layout.voters, layout.nodes(), layout.geography);
        let network = MemoryNetwork::default();
        let conditions = NetworkConditions::default();
        conditions.attach(&network, seed, geography, &trace);
        let rng = Rng::new(seed, "cluster");
        let setup = Setup {
            bucket: Arc::new(crate::backup::SimulatedBucket::new(seed)),
            seed,
            network,
            snapshots: Snapshots {
                every: rng.number(layout.snapshot_every.clone()),
                keep_behind: rng.number(5..60),
            },
            checkpoint_every: Duration::from_millis(rng.number(500..3000)) * geography.pace(),
            layout,
        };
        let events = trace.clone();
        let recorder = Recorder::observed(trace.began(), usize::MAX, move |op| {
            let (client, node) = (op.client, op.node);
            let (action, outcome) = (&op.action, &op.outcome);
            events.event(&format!("client {client} to node {node}: {action:?} -> {outcome:?}"));
        });
        let members: Vec<Member> = (1..=size).map(|id| geography.member(id)).collect();
        let nodes: BTreeMap<u64, Node> =
            (1..=size).map(|id| (id, new_node(&setup, &trace, id, members.clone()))).collect();
        Self {
            conditions,
            members: Arc::new(Members::of(voters, size)),
            nodes: Arc::new(Mutex::new(nodes)),
            recorder,
            policies: Arc::default(),
            expiries: Arc::default(),
            findings: Arc::default(),
            effective_faults: Arc::default(),
            keys: Arc::default(),
            operator: Arc::default(),
            kms: Arc::default(),
            rng: Arc::new(rng),
            trace,
            setup,
        }
    }

    /// A number of milliseconds at the pace of the cluster's geography.
    pub(crate) fn paced(&self, millis: u64) -> Duration {
        Duration::from_millis(millis) * self.setup.layout.geography.pace()
    }

    /// Nodes that are not retired.
    pub(crate) fn ids(&self) -> Vec<u64> {
        let nodes = self.nodes.lock();
        nodes.values().filter(|node| !node.retired).map(|node| node.id).collect()
    }

    /// A node id that was never used.
    pub(crate) fn next_id(&self) -> u64 {
        let nodes = self.nodes.lock();
        nodes.last_key_value().map_or(1, |(id, _)| id + 1)
    }

    /// Adds a node with an empty disk. Its configuration names the current nodes.
    pub(crate) fn add_node(&self, id: u64) {
        let member = |id| self.setup.layout.geography.member(id);
        let members = self.ids().into_iter().chain([id]).map(member).collect();
        let node = new_node(&self.setup, &self.trace, id, members);
        self.nodes.lock().insert(id, node);
    }

    /// Retires a node permanently.
    pub(crate) fn retire(&self, id: u64) {
        self.kill(id);
        self.trace.event(&format!("node {id} is retired"));
        if let Some(node) = self.nodes.lock().get_mut(&id) {
            node.retired = true;
        }
    }

    /// Whether another node named in its configuration still exists.
    pub(crate) fn knows_remaining_peer(&self, id: u64) -> bool {
        let nodes = self.nodes.lock();
        let current = |other: u64| other != id && nodes.get(&other).is_some_and(|it| !it.retired);
        let named = nodes.get(&id).map(|node| &node.members);
        named.is_some_and(|named| named.iter().any(|member| current(member.id.0)))
    }

    pub(crate) fn handle(&self, id: u64) -> Option<NodeHandle> {
        self.nodes.lock().get(&id)?.handle()
    }

    /// Nodes that are quarantined because their data cannot be trusted.
    pub(crate) fn quarantined(&self) -> Vec<u64> {
        let nodes = self.nodes.lock();
        let quarantined = nodes.values().filter(|node| {
            let running = node.running.as_ref();
            running.is_some_and(|running| running.glance().role == Role::Quarantined)
        });
        quarantined.map(|node| node.id).collect()
    }

    /// Nodes that are neither retired nor quarantined.
    pub(crate) fn active_nodes(&self) -> Vec<u64> {
        let quarantined = self.quarantined();
        self.ids().into_iter().filter(|id| !quarantined.contains(id)).collect()
    }

    /// The node that considers itself leader in the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let nodes = self.nodes.lock();
        let leaders = nodes.values().filter_map(|node| {
            let glance = node.running.as_ref()?.glance();
            (glance.role == Role::Leader).then_some((glance.term, node.id))
        });
        leaders.max().map(|(_, id)| id)
    }

    /// Starts a node's process. Returns the reason if it does not start.
    pub(crate) async fn start(&self, id: u64) -> Result<(), String> {
        let (process, disk, members, leases) = {
            let mut nodes = self.nodes.lock();
            let startable = |node: &&mut Node| node.running.is_none() && !node.retired;
            let Some(node) = nodes.get_mut(&id).filter(startable) else {
                return Ok(());
            };
            let process = node.next_process(self.setup.seed);
            let (members, leases) = (node.members.clone(), node.read_leases.clone());
            (process, node.disk.clone(), members, leases)
        };
        self.trace.event(&format!("node {id} starts"));
        let running =
            node::start(&self.setup, id, members, leases, &disk, Arc::clone(&process)).await;
        match running {
            Ok(running) => {
                if let Some(node) = self.nodes.lock().get_mut(&id) {
                    node.running = Some(running);
                }
                unsealing::configure(self, id);
                Ok(())
            }
            Err(why) => {
                // The process has ended and releases its disk.
                disk.kill(1);
                process.kill();
                self.trace.event(&format!("node {id} failed to start: {why}"));
                Err(why)
            }
        }
    }

    /// Kills a node's process.
    pub(crate) fn kill(&self, id: u64) {
        if let Some(node) = self.nodes.lock().get_mut(&id) {
            node.kill(&self.setup.network);
        }
    }

    /// Runs a checker, which would take an injected read error for missing data.
    pub(crate) fn without_read_errors(&self, check: impl FnOnce()) {
        let suspend = |node: &Node| Some((node.disk.fail_read(None)?, node.disk.clone()));
        let suspended: Vec<_> = self.nodes.lock().values().filter_map(suspend).collect();
        check();
        for (nth, disk) in suspended {
            disk.fail_read(Some(nth));
        }
    }

    /// Ends the run. The processes and the network reference each other, and would otherwise stay in memory.
    pub(crate) fn kill_all(&self) {
        (1..self.next_id()).for_each(|id| self.kill(id));
    }

    /// Kills a node's process and wipes its disk.
    pub(crate) fn wipe(&self, id: u64) {
        self.kill(id);
        if let Some(node) = self.nodes.lock().get_mut(&id) {
            node.replace_disk(self.setup.seed);
        }
        self.trace.event(&format!("the disk of node {id} is wiped"));
    }

    /// Cuts the power of a member and replaces its disk with an empty one.
    pub(crate) fn replace_disk(&self, id: u64) {
        if let Some(node) = self.nodes.lock().get_mut(&id) {
            node.cut_power(&self.setup.network);
            node.replace_disk(self.setup.seed);
            node.disk_unreliable.store(true, Ordering::Relaxed);
            node.disk_replaced = true;
        }
        self.trace.event(&format!("the disk of node {id} is replaced by an empty one"));
    }

    /// Starts, initialises and unseals a new cluster.
    pub(crate) async fn create(&self) -> Result<(), String> {
        for id in self.ids() {
            self.start(id).await?;
        }
        self.initialize().await.map_err(|why| why.to_string())
    }

    async fn initialize(&self) -> Result<(), SetupError> {
        let mut ids = self.ids();
        self.rng.shuffle(&mut ids);
        let body = json!({ "secret_shares": SHARES, "secret_threshold": THRESHOLD });
        let response = insist(self, &ids, Request::write("sys/init", None, body)).await?;
        let data = response.data();
        let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
        let shares = data["keys"].as_array().into_iter().flatten();
        let set = ShareSet { shares: shares.map(text).collect(), threshold: THRESHOLD };
        self.keys.lock().hold(set);
        self.keys.lock().set_root(text(&data["root_token"]));
        for id in ids {
            self.unseal_soon(id).await;
        }
        Ok(())
    }

    /// Submits key shares to a node until it is unsealed or all sets were tried.
    pub(crate) async fn unseal(&self, id: u64) -> bool {
        let mut sets = self.keys.lock().held().to_vec();
        self.rng.shuffle(&mut sets);
        for mut set in sets {
            self.rng.shuffle(&mut set.shares);
            let shares: Vec<Secret> =
                set.shares.iter().take(set.threshold).map(Secret::new).collect();
            if self.handle(id).is_none() {
                break;
            }
            if unseal(self, &self.recorder, id, &shares, self.rng.percent(50)).await {
                return true;
            }
        }
        false
    }

    /// Unseals a node, with retries.
    pub(crate) async fn unseal_soon(&self, id: u64) {
        for _ in 0..20 {
            if self.handle(id).is_none() || self.unseal(id).await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    /// All keys of the key holders and the keys behind them, which must not appear in plaintext.
    pub(crate) fn canaries(&self) -> Vec<Vec<u8>> {
        let keys = self.keys.lock();
        let mut handles = self.active_nodes().into_iter().filter_map(|node| self.handle(node));
        let protected = handles
            .find_map(|handle| {
                keys.held().iter().find_map(|set| handle.service.barrier().keys_behind(&set.shares))
            })
            .into_iter()
            .flatten()
            .map(|key| key.to_vec());
        protected.chain(keys.canaries()).collect()
    }

    /// Reports what went wrong for a checker that has no other evidence.
    pub(crate) fn report(&self, checker: &'static str, what: String) {
        self.trace.event(&what);
        self.findings.lock().push((checker, what));
    }

    /// What was reported for a checker.
    pub(crate) fn reported(&self, checker: &str) -> Vec<String> {
        let findings = self.findings.lock();
        findings.iter().filter(|(name, _)| *name == checker).map(|(_, what)| what.clone()).collect()
    }

    /// Records whether a fault had an observable effect.
    pub(crate) fn mark_effective(&self, fault: usize, effective: bool) {
        if effective {
            self.effective_faults.lock().insert(fault);
        }
    }
}

fn new_node(setup: &Setup, trace: &Trace, id: u64, members: Vec<Member>) -> Node {
    let clock = Arc::new(NodeClock::new(trace.began()));
    let mut node = Node::new(setup.seed, id, members, clock);
    node.read_leases.clone_from(&setup.layout.read_leases);
    node
}
