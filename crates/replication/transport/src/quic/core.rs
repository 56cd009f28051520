//! State shared by all tasks of one transport: the endpoint, the peers, the handler and the two stages of shutdown.

use super::isolation::Isolation;
use super::link::Link;
use crate::certs::{ClusterName, node_of_chain};
use crate::contract::Handler;
use crate::inbound_limits::InboundLimits;
use crate::settings::Settings;
use holdfast_types::NodeId;
use parking_lot::Mutex;
use quinn::{Connection, Endpoint};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::CertificateDer;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum number of inbound connections per peer. Beyond it, the oldest is closed. A peer needs
/// connections for calls and streams, and may have lost some in a crash.
const INBOUND_CONNECTIONS_MAX: usize = 16;
/// A node that joins the cluster is refused until its peers know it. Only after this time is that worth a warning.
pub(super) const JOIN_TIME: Duration = Duration::from_secs(30);

/// Shared by every task. All tasks end once [`Core::stopped`] is cancelled.
pub(super) struct Core {
    pub(super) node: NodeId,
    pub(super) cluster: ClusterName,
    pub(super) settings: Settings,
    /// The boot id: a random number for each process, by which peers notice a restart.
    pub(super) boot: u64,
    /// For new connections to peers. Replaced when the certificate is renewed.
    pub(super) client: Mutex<quinn::ClientConfig>,
    /// The trusted CAs, and a token that is cancelled and replaced when one of them is removed.
    pub(super) trust: Mutex<(Arc<RootCertStore>, CancellationToken)>,
    pub(super) provider: Arc<CryptoProvider>,
    endpoint: Mutex<Option<Endpoint>>,
    pub(super) peers: Mutex<BTreeMap<NodeId, Arc<Peer>>>,
    /// When nodes with a certificate of the cluster were refused first because they were no peers.
    refused: Mutex<BTreeMap<NodeId, Instant>>,
    handler: Mutex<Option<Arc<dyn Handler>>>,
    pub(super) isolation: OnceLock<Isolation>,
    /// Background tasks, which end with [`Self::stopped`].
    pub(super) tasks: TaskTracker,
    /// Messages and streams being handled. Closing waits for them.
    pub(super) handlers: TaskTracker,
    /// Cancelled when the transport stops accepting work.
    pub(super) closing: CancellationToken,
    /// Cancelled when all tasks have to end.
    pub(super) stopped: CancellationToken,
}

/// The arguments of [`Core::new`].
pub(super) struct Parts {
    pub(super) node: NodeId,
    pub(super) cluster: ClusterName,
    pub(super) settings: Settings,
    pub(super) client: quinn::ClientConfig,
    pub(super) roots: Arc<RootCertStore>,
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) endpoint: Endpoint,
}

impl Core {
    pub(super) fn new(parts: Parts) -> Self {
        Self {
            node: parts.node,
            cluster: parts.cluster,
            settings: parts.settings,
            boot: random(&parts.provider),
            client: Mutex::new(parts.client),
            trust: Mutex::new((parts.roots, CancellationToken::new())),
            provider: parts.provider,
            endpoint: Mutex::new(Some(parts.endpoint)),
            peers: Mutex::default(),
            refused: Mutex::default(),
            handler: Mutex::default(),
            isolation: OnceLock::new(),
            tasks: TaskTracker::new(),
            handlers: TaskTracker::new(),
            closing: CancellationToken::new(),
            stopped: CancellationToken::new(),
        }
    }

    pub(super) fn endpoint(&self) -> Option<Endpoint> {
        self.endpoint.lock().clone()
    }

    /// Cancelled when a CA that is trusted now is removed. Take it before the handshake.
    pub(super) fn distrusted(&self) -> CancellationToken {
        self.trust.lock().1.clone()
    }

    pub(super) fn take_endpoint(&self) -> Option<Endpoint> {
        self.endpoint.lock().take()
    }

    pub(super) fn handler(&self) -> Option<Arc<dyn Handler>> {
        self.handler.lock().clone()
    }

    pub(super) fn set_handler(&self, handler: Option<Arc<dyn Handler>>) {
        let earlier = std::mem::replace(&mut *self.handler.lock(), handler);
        // Dropped without holding the lock: the handler may own this transport.
        drop(earlier);
    }

    pub(super) fn peer(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.peers.lock().get(&id).cloned()
    }

    /// Notes that a node was refused because it is no peer. Returns whether it may be about to join.
    pub(super) fn may_be_joining(&self, id: NodeId) -> bool {
        let mut refused = self.refused.lock();
        refused.entry(id).or_insert_with(Instant::now).elapsed() < JOIN_TIME
    }

    /// The peer that is configured at an address.
    pub(super) fn peer_at(&self, address: SocketAddr) -> Option<NodeId> {
        // A dual-stack socket reports IPv4 addresses as IPv6 ones.
        let canonical = |address: SocketAddr| (address.ip().to_canonical(), address.port());
        let peers = self.peers.lock();
        let mut peers = peers.values();
        peers
            .find(|peer| {
                peer.link().addresses().into_iter().any(|own| canonical(own) == canonical(address))
            })
            .map(|peer| peer.id)
    }

    /// The node named by the other end's certificate.
    pub(super) fn identity_of(&self, connection: &Connection) -> Option<NodeId> {
        let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        node_of_chain(&chain, &self.cluster)
    }

    /// A random number, for jitter.
    pub(super) fn random(&self) -> u64 {
        random(&self.provider)
    }
}

/// Closes a connection that may rest on a removed CA, after its calls had time to end.
pub(super) async fn close_when_distrusted(distrusted: &CancellationToken, connection: &Connection) {
    distrusted.cancelled().await;
    tokio::time::sleep(super::QuicTransport::DISTRUST_DELAY).await;
    connection.close(super::codes::REPLACED, b"the trusted CAs have changed");
}

fn random(provider: &CryptoProvider) -> u64 {
    let mut bytes = [0; 8];
    provider
        .secure_random
        .fill(&mut bytes)
        .expect("the system's random source worked when the keys were loaded");
    u64::from_be_bytes(bytes)
}

/// One peer, from joining to removal.
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) limits: InboundLimits,
    /// Cancelled when the peer is removed, and with [`Core::stopped`].
    pub(super) removed: CancellationToken,
    link: Mutex<Arc<Link>>,
    /// The connections that the peer made, with the boot ids of the processes that did.
    inbound: Mutex<VecDeque<(u64, Connection)>>,
}

impl Peer {
    pub(super) fn new(core: &Core, id: NodeId, addresses: Vec<SocketAddr>) -> Self {
        let removed = core.stopped.child_token();
        Self {
            id,
            limits: InboundLimits::new(&core.settings),
            link: Mutex::new(Arc::new(Link::new(addresses, removed.child_token()))),
            removed,
            inbound: Mutex::default(),
        }
    }

    pub(super) fn link(&self) -> Arc<Link> {
        self.link.lock().clone()
    }

    /// Replaces the link by one to other addresses.
    pub(super) fn relink(&self, addresses: Vec<SocketAddr>) -> Arc<Link> {
        let link = Arc::new(Link::new(addresses, self.removed.child_token()));
        let earlier = std::mem::replace(&mut *self.link.lock(), link.clone());
        earlier.stop.cancel();
        link
    }

    /// Adds a connection made by the peer. If there are too many, the oldest is closed, and before that those of processes
    /// that do not run at the peer's address.
    pub(super) fn add_inbound(&self, boot: u64, connection: Connection) {
        let current = self.link().boot();
        let mut inbound = self.inbound.lock();
        inbound.retain(|(_, known)| known.close_reason().is_none());
        inbound.push_back((boot, connection));
        if inbound.len() > INBOUND_CONNECTIONS_MAX {
            let other = |(boot, _): &(u64, Connection)| current.is_some_and(|own| own != *boot);
            let closed = inbound.iter().position(other).unwrap_or(0);
            if let Some((_, closed)) = inbound.remove(closed) {
                let why = b"too many connections from this node";
                closed.close(super::codes::REPLACED, why);
            }
        }
    }

    pub(super) fn remove_inbound(&self, connection: &Connection) {
        let id = connection.stable_id();
        let mut inbound = self.inbound.lock();
        inbound.retain(|(_, known)| known.stable_id() != id);
    }

    /// Closes the connections of all processes but the one that answers at the peer's address. If the peer has just
    /// restarted, it dials again.
    pub(super) fn close_other_inbound(&self, boot: u64) {
        for (other, connection) in &*self.inbound.lock() {
            if *other != boot {
                let why = b"another process answers at this node's address";
                connection.close(super::codes::REPLACED, why);
            }
        }
    }
}
