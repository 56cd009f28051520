//! A cluster for tests. Its nodes can be started, stopped, disconnected and wiped.

use super::simulation::{self, SimulatedHost};
use crate::host::hosted;
use crate::member::{Member, MemberInfo};
use crate::members::{MemberChange, MembersError};
use crate::start::{Consensus, Options};
use crate::timing::{Preset, Timing};
use futures::future::join_all;
use holdfast_machine::{
    Command, Outcome, ProposeError, Put, Replica as _, Role, Space, Transaction, Unavailable, Write,
};
use holdfast_store::memory::{Image, MemoryDisk};
use holdfast_transport::{
    Channel, ClusterAuthority, Identity, MemoryNetwork, QuicTransport, Settings, Transport, Verdict,
};
use holdfast_types::{NodeId, TxnId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::Instant;

pub(super) const CLUSTER: &str = "test";
/// Longest wait for anything that is expected to happen.
pub(super) const SOON: Duration = Duration::from_secs(15);
/// Time between two looks at a condition. A loop that never waits would stop paused time.
pub(super) const POLL: Duration = Duration::from_millis(5);
/// Intervals of a [stable](Cluster::stable) cluster.
pub(super) const STABLE_TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(50),
    election_min: Duration::from_secs(5),
    election_max: Duration::from_secs(10),
};

/// The network between the nodes.
pub(super) enum Net {
    Memory(MemoryNetwork),
    Quic(Box<ClusterAuthority>),
}

/// What the nodes run on, with their disks by node id.
enum Platform {
    Simulated(Arc<SimulatedHost>, BTreeMap<u64, MemoryDisk>),
    /// RocksDB in temporary directories, and the system's threads and clocks.
    Real(BTreeMap<u64, TempDir>),
}

type SetOptions = Box<dyn Fn(&mut Options) + Send + Sync>;

pub(super) struct Cluster {
    pub(super) net: Net,
    pub(super) members: Vec<Member>,
    platform: Platform,
    pub(super) nodes: BTreeMap<u64, Consensus>,
    set_options: SetOptions,
}

impl Cluster {
    /// Nodes 1 to `size` with simulated disks and a network in memory, none started. The test must pause time.
    pub(super) fn memory(size: u64) -> Self {
        let host = Arc::new(SimulatedHost::new());
        Self { platform: Platform::Simulated(host, BTreeMap::new()), ..Self::rocksdb(size) }
    }

    /// Nodes 1 to `size` with RocksDB and a network in memory, none started. They need real time.
    pub(super) fn rocksdb(size: u64) -> Self {
        Self::new(Net::Memory(MemoryNetwork::default()), size, |id| {
            SocketAddr::from(([127, 0, 0, 1], u16::try_from(9000 + id).unwrap()))
        })
    }

    /// Nodes 1 to `size` with RocksDB and QUIC on loopback, none started. They need real time.
    pub(super) fn quic(size: u64) -> Self {
        let authority = ClusterAuthority::generate(CLUSTER).unwrap();
        let addresses: Vec<_> = (0..size).map(|_| holdfast_ports::free_address()).collect();
        Self::new(Net::Quic(Box::new(authority)), size, |id| {
            addresses[usize::try_from(id).unwrap() - 1]
        })
    }

    fn new(net: Net, size: u64, address: impl Fn(u64) -> SocketAddr) -> Self {
        let member = |id| Member {
            id: NodeId(id),
            info: MemberInfo {
                peer_addr: address(id).to_string(),
                api_addr: format!("https://node-{id}:8200"),
                region: format!("region-{id}"),
                zone: String::new(),
            },
        };
        Self {
            net,
            members: (1..=size).map(member).collect(),
            platform: Platform::Real(BTreeMap::new()),
            nodes: BTreeMap::new(),
            set_options: Box::new(|_| {}),
        }
    }

    pub(super) fn with_options(
        mut self,
        set: impl Fn(&mut Options) + Send + Sync + 'static,
    ) -> Self {
        self.set_options = Box::new(set);
        self
    }

    /// With long election timeouts, so that the leader stays while a test delays or drops its messages.
    pub(super) fn stable(self) -> Self {
        self.with_options(|options| options.timing = STABLE_TIMING)
    }

    /// Starts all members and waits for a leader that has committed an entry.
    pub(super) async fn up(mut self) -> Self {
        for id in self.ids() {
            self.start(id).await;
        }
        self.leader().await;
        self
    }

    /// Starts all members but the last, which the others do not know yet. The test can start and add it.
    pub(super) async fn up_without_last(mut self) -> (Self, Member) {
        let last = self.members.pop().expect("a member to leave out");
        let mut cluster = self.up().await;
        cluster.members.push(last.clone());
        (cluster, last)
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.members.iter().map(|member| member.id.0).collect()
    }

    pub(super) fn node(&self, id: u64) -> &Consensus {
        &self.nodes[&id]
    }

    pub(super) fn memory_net(&self) -> &MemoryNetwork {
        match &self.net {
            Net::Memory(network) => network,
            Net::Quic(_) => panic!("this cluster is not in memory"),
        }
    }

    /// Opens the node's directory. Waits until an earlier process of the node has released it.
    pub(super) async fn open(&mut self, id: u64) -> holdfast_store::Stores {
        let start = Instant::now();
        loop {
            let opened = match &mut self.platform {
                Platform::Simulated(_, disks) => {
                    simulation::open(disks.entry(id).or_insert_with(simulation::disk))
                }
                Platform::Real(dirs) => {
                    let dir = dirs.entry(id).or_insert_with(|| TempDir::new().unwrap());
                    holdfast_store::open(dir.path(), &holdfast_store::Options::default())
                }
            };
            match opened {
                Ok(stores) => return stores,
                Err(holdfast_store::OpenError::InUse) if start.elapsed() < SOON => {
                    tokio::time::sleep(POLL).await;
                }
                Err(error) => panic!("node {id} does not open: {error}"),
            }
        }
    }

    fn transport(&self, id: u64) -> Arc<dyn Transport> {
        match &self.net {
            Net::Memory(network) => network.join(NodeId(id)),
            Net::Quic(authority) => {
                let issued = authority.issue_node(NodeId(id), &[]).unwrap();
                let identity = Identity::load(
                    authority.cert_pem().as_bytes(),
                    issued.cert_pem.as_bytes(),
                    issued.key_pem.as_bytes(),
                    NodeId(id),
                    CLUSTER,
                );
                let member = self.members.iter().find(|member| member.id.0 == id).unwrap();
                let address = member.info.peer_addr.parse().unwrap();
                QuicTransport::bind(&identity.unwrap(), address, Settings::default()).unwrap()
            }
        }
    }

    pub(super) async fn options(&mut self, id: u64) -> Options {
        let stores = self.open(id).await;
        let transport = self.transport(id);
        let mut options =
            Options::new(NodeId(id), CLUSTER, self.members.clone(), stores, transport);
        options.timing = Preset::Lan.timing();
        options.needs_tick = Arc::new(|| false);
        if let Platform::Simulated(host, _) = &self.platform {
            options.host = host.clone();
            options.clock = host.clone();
        }
        (self.set_options)(&mut options);
        options
    }

    pub(super) async fn start(&mut self, id: u64) {
        let options = self.options(id).await;
        let node = Consensus::start(options).await.expect("the node starts");
        self.nodes.insert(id, node);
    }

    /// Shuts a node down.
    pub(super) async fn stop(&mut self, id: u64) {
        let node = self.nodes.remove(&id).expect("the node runs");
        hosted(Arc::clone(&node.inner.host), node.shutdown()).await;
    }

    /// Disconnects a node first, so that the others do not notice its shutdown.
    pub(super) async fn crash(&mut self, id: u64) {
        if let Net::Memory(network) = &self.net {
            network.crash(NodeId(id));
        }
        self.stop(id).await;
    }

    /// Empties a stopped node's data directory.
    pub(super) fn wipe(&mut self, id: u64) {
        match &mut self.platform {
            Platform::Simulated(_, disks) => drop(disks.remove(&id)),
            Platform::Real(dirs) => drop(dirs.remove(&id)),
        }
    }

    /// The leader on which all running nodes agree, once it can write.
    pub(super) async fn leader(&self) -> u64 {
        self.leader_among(&self.nodes.keys().copied().collect::<Vec<_>>()).await
    }

    pub(super) async fn leader_among(&self, ids: &[u64]) -> u64 {
        let mut leader = None;
        eventually("a leader", async || {
            let all: Vec<_> = ids.iter().map(|id| self.node(*id).status()).collect();
            leader = all[0].leader.map(|id| id.0).filter(|id| ids.contains(id));
            let Some(id) = leader else {
                return false;
            };
            all.iter().all(|status| status.leader.map(|id| id.0) == leader)
                && self.node(id).status().role == Role::Leader
                && self.node(id).staleness_ms().is_some()
        })
        .await;
        leader.unwrap()
    }

    pub(super) async fn wait_for_role(&self, id: u64, role: Role) {
        let what = format!("node {id} has the role {role:?}");
        eventually(&what, async || self.node(id).status().role == role).await;
    }

    /// Counts the bytes that are sent to a node on the channel of the log from now on.
    pub(super) fn count_log_bytes(&self, to: u64) -> Arc<AtomicUsize> {
        let bytes = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&bytes);
        self.memory_net().filter(move |packet| {
            if packet.channel == Some(Channel::Log) && packet.to == NodeId(to) {
                counter.fetch_add(packet.size, Ordering::Relaxed);
            }
            Verdict::Deliver
        });
        bytes
    }

    pub(super) fn dir(&self, id: u64) -> &Path {
        match &self.platform {
            Platform::Real(dirs) => dirs[&id].path(),
            Platform::Simulated(..) => panic!("this cluster has simulated disks"),
        }
    }

    pub(super) fn disk(&self, id: u64) -> &MemoryDisk {
        match &self.platform {
            Platform::Simulated(_, disks) => &disks[&id],
            Platform::Real(_) => panic!("this cluster has real disks"),
        }
    }

    /// What a node's disk would contain after a power loss.
    pub(super) fn image(&self, id: u64) -> Image {
        self.disk(id).image()
    }

    /// The same, after the log has written the committed id, which otherwise waits for the next batch.
    pub(super) async fn image_with_commits(&self, id: u64) -> Image {
        let (done, written) = tokio::sync::oneshot::channel();
        let answer = Box::new(move |result| drop(done.send(result)));
        self.node(id).inner.log.erase_journal(answer).unwrap();
        written.await.unwrap().unwrap();
        self.image(id)
    }

    /// Restores a stopped node's data directory from an image.
    pub(super) fn restore(&self, id: u64, image: &Image) {
        self.disk(id).restore(image);
    }

    /// Transfers leadership to a node; again if another node became the leader meanwhile.
    pub(super) async fn lead(&self, id: u64) {
        let start = Instant::now();
        let mut leader = self.leader().await;
        while leader != id {
            assert!(start.elapsed() < SOON, "node {id} did not become the leader");
            // If this fails, the next leader is asked.
            let transfer = self.node(leader).step_down(Some(NodeId(id)), SOON);
            if transfer.await.is_err() {
                tokio::time::sleep(POLL).await;
            }
            leader = self.leader().await;
        }
    }

    /// Writes `name`, whatever value it had.
    pub(super) async fn put(&self, via: u64, name: &str, value: u64) {
        let start = Instant::now();
        loop {
            match self.try_put(via, name, value, SOON).await {
                Ok(Outcome::Applied { .. }) => return,
                // The node had not applied the last write when it read the row.
                Ok(Outcome::Conflict { .. }) => {}
                Err(ProposeError::NotProposed(_)) if start.elapsed() < SOON => {
                    tokio::time::sleep(POLL).await;
                }
                failed => panic!("write failed: {failed:?}"),
            }
        }
    }

    /// Makes the log longer by `count` entries. They share rounds of replication, which saves most of the CPU time.
    pub(super) async fn put_many(&self, via: u64, count: u64) {
        let put = async |number| self.put(via, &format!("k{number}"), number).await;
        join_all((0..count).map(put)).await;
    }

    /// Tries once to replace the value of `name` that this node has now.
    pub(super) async fn try_put(
        &self,
        via: u64,
        name: &str,
        value: u64,
        deadline: Duration,
    ) -> Result<Outcome, ProposeError> {
        let node = self.node(via);
        let row = node.view().unwrap().get(&key(name)).unwrap();
        node.propose(put(name, value, row.map_or(0, |row| row.written_at)), deadline).await
    }

    /// A node's local value.
    pub(super) fn local(&self, at: u64, name: &str) -> Option<u64> {
        let row = self.node(at).view().ok()?.get(&key(name)).unwrap()?;
        Some(u64::from_be_bytes(row.value.try_into().unwrap()))
    }

    /// A linearizable read. Repeated while there is no leader.
    pub(super) async fn get(&self, at: u64, name: &str) -> Result<Option<u64>, Unavailable> {
        let start = Instant::now();
        loop {
            match self.node(at).read_index(SOON).await {
                Ok(_) => return Ok(self.local(at, name)),
                Err(Unavailable::NoLeader) if start.elapsed() < SOON => {
                    tokio::time::sleep(POLL).await;
                }
                Err(why) => return Err(why),
            }
        }
    }

    /// Changes the membership through a node. Repeated if the leader was lost meanwhile.
    pub(super) async fn change(&self, via: u64, change: MemberChange) {
        let start = Instant::now();
        while let Err(error) = self.node(via).change_members(change.clone(), SOON).await {
            let members = self.node(via).members();
            let members = members.map(|members| members.all).unwrap_or_default();
            let done = match &change {
                MemberChange::Add(member) => members.contains_key(&member.id.0),
                MemberChange::Promote(id) => members.get(&id.0) == Some(&true),
                MemberChange::Demote(id) => members.get(&id.0) == Some(&false),
                MemberChange::Remove(id) => !members.contains_key(&id.0),
            };
            match error {
                // An earlier attempt succeeded, but its answer was lost.
                MembersError::Refused(_) if done => return,
                MembersError::Unavailable(_) if start.elapsed() < SOON => {}
                error => panic!("{change:?}: {error}"),
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) async fn down(mut self) {
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.stop(id).await;
        }
    }
}

pub(super) fn key(name: &str) -> Vec<u8> {
    let mut key = vec![Space::System as u8];
    key.extend_from_slice(b"test/");
    key.extend_from_slice(name.as_bytes());
    key
}

pub(super) fn put(name: &str, value: u64, replaces: u64) -> Command {
    let mut id = [0; 8];
    getrandom::fill(&mut id).unwrap();
    Command::Transaction(Transaction {
        txn_id: TxnId::new(0, id),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put {
            key: key(name),
            replaces,
            value: value.to_be_bytes().to_vec(),
        })],
    })
}

/// Waits for a condition.
pub(super) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !holds().await {
        assert!(start.elapsed() < SOON, "timed out waiting for: {what}");
        tokio::time::sleep(POLL).await;
    }
}
