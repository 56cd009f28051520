//! Initialized barriers on in-memory replicas: single nodes, and a cluster that exchanges messages.

use holdfast_barrier::{Barrier, Freshness, InitOptions, Name, SealStatus, SystemEnvironment, Txn};
use holdfast_machine::Replica as _;
use holdfast_machine::testing::MemoryReplica;
use holdfast_types::{Class, NamespaceId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use zeroize::Zeroizing;

pub(crate) const SOON: Duration = Duration::from_secs(10);

pub(crate) const THREE_OF_FIVE: InitOptions =
    InitOptions { cluster_name: String::new(), shares: 5, threshold: 3 };

pub(crate) fn name(components: &[&str]) -> Name {
    Name::new(NamespaceId::ROOT, Class::Engine).with_all(components.iter().copied())
}

pub(crate) fn bytes(text: &str) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(text.as_bytes().to_vec())
}

pub(crate) fn sealed(replica: &Arc<MemoryReplica>) -> Arc<Barrier> {
    Arc::new(Barrier::new(Arc::clone(replica) as _, Arc::new(SystemEnvironment)))
}

/// Initializes the cluster with a threshold of 3, and returns the 5 shares.
pub(crate) async fn initialize(node: &Barrier) -> Vec<String> {
    let made = node.initialize(&THREE_OF_FIVE, SOON, |_| Ok(())).await;
    let shares = &made.unwrap().shares;
    shares.iter().map(|one| one.to_hex().to_string()).collect()
}

/// Gives up to 3 of the shares to a node, which must unseal it.
pub(crate) async fn unseal(node: &Barrier, shares: &[String]) {
    for share in shares.iter().take(3) {
        node.submit_share(share, None).await.unwrap();
    }
    assert!(!node.is_sealed());
}

/// A sealed node of a new cluster, with its replica and the shares.
pub(crate) async fn initialized() -> (Arc<MemoryReplica>, Arc<Barrier>, Vec<String>) {
    let replica = Arc::new(MemoryReplica::new());
    let node = sealed(&replica);
    let shares = initialize(&node).await;
    (replica, node, shares)
}

/// Like [`initialized`], but the node is unsealed.
pub(crate) async fn opened() -> (Arc<MemoryReplica>, Arc<Barrier>, Vec<String>) {
    let (replica, node, shares) = initialized().await;
    unseal(&node, &shares).await;
    (replica, node, shares)
}

pub(crate) async fn begin(node: &Barrier) -> Txn {
    node.begin(Freshness::Linearizable, SOON).await.unwrap()
}

/// A cluster with a threshold of 3 of 5 shares.
pub(crate) struct Cluster {
    pub(crate) replica: MemoryReplica,
    pub(crate) shares: Vec<String>,
    size: u64,
    nodes: Mutex<BTreeMap<u64, Arc<Barrier>>>,
}

impl Cluster {
    pub(crate) async fn sealed(size: u64) -> Self {
        let mut cluster = Self {
            replica: MemoryReplica::new(),
            shares: Vec::new(),
            size,
            nodes: Mutex::default(),
        };
        for id in 1..=size {
            cluster.restart(id);
        }
        cluster.shares = initialize(&cluster.node(1)).await;
        cluster
    }

    /// Starts a new process of a node.
    pub(crate) fn restart(&self, id: u64) -> Arc<Barrier> {
        let replica = self.replica.node(id);
        let node = sealed(&replica);
        let handler: Weak<Barrier> = Arc::downgrade(&node);
        replica.set_peer_handler(handler);
        self.nodes.lock().unwrap().insert(id, Arc::clone(&node));
        node
    }

    pub(crate) fn node(&self, id: u64) -> Arc<Barrier> {
        Arc::clone(&self.nodes.lock().unwrap()[&id])
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Arc<Barrier>> {
        (1..=self.size).map(|id| self.node(id))
    }

    /// Whether a message between nodes contained these bytes.
    pub(crate) fn has_sent(&self, bytes: &[u8]) -> bool {
        let contains = |sent: &Vec<u8>| sent.windows(bytes.len()).any(|window| window == bytes);
        self.replica.messages().iter().any(contains)
    }

    /// Gives a share to a node.
    pub(crate) async fn submit(&self, node: u64, share: usize) -> SealStatus {
        self.node(node).submit_share(&self.shares[share], None).await.unwrap()
    }

    /// Unseals all nodes.
    pub(crate) async fn unseal(&self) {
        for share in 0..3 {
            self.submit(1, share).await;
        }
        assert!(self.nodes().all(|node| !node.is_sealed()));
    }
}
