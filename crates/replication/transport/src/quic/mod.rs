//! The transport over QUIC. A node uses one UDP port. It has one connection to each peer for calls, and one more for
//! each framed stream.

mod accept;
mod codes;
mod core;
mod dial;
mod exchange;
mod frames;
mod handshakes;
mod isolation;
mod link;
mod serve;
mod socket;
mod tls;

use self::core::{Core, Parts, Peer, close_when_distrusted};
use crate::certs::Identity;
use crate::contract::{CallError, Channel, Handler, Part, PeerState, PeerStatus, Transport};
use crate::frames::{Frames, OpenError};
use crate::settings::Settings;
use crate::wire::Kind;
use bytes::Bytes;
use frames::Owner;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_types::NodeId;
use holdfast_types::limits::{NODES_MAX, PEER_FRAME_BYTES_MAX};
use quinn::{AsyncUdpSocket, Endpoint, EndpointConfig, Runtime, TokioRuntime};
use socket::SteadySocket;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

/// Longest wait for the connections to close, and then for the port to be released. A closed QUIC connection remains
/// for three of its timeouts: 0.1 s on a LAN, up to a second between continents.
const RELEASE_WAIT: Duration = Duration::from_secs(2);

/// Why the peer port could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address cannot be bound.
    #[error("cannot bind the peer address {address}")]
    Socket {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// The identity or the settings do not give a valid TLS or QUIC configuration.
    #[error("cannot configure QUIC for the peer port")]
    Configuration(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// One node's connections to its peers. Dropping it without [`Transport::close`] ends them at once, as in a crash.
pub struct QuicTransport {
    core: Arc<Core>,
    local_address: SocketAddr,
    socket: Arc<SteadySocket>,
    /// Resolves when the port is free. The first close takes it, and later ones wait for the first.
    released: Mutex<Option<oneshot::Receiver<()>>>,
}

impl QuicTransport {
    /// How long connections stay open after a CA was removed.
    pub const DISTRUST_DELAY: Duration = Duration::from_secs(2);

    /// Opens the peer port and accepts connections. Must be called within a tokio runtime. Connections are refused
    /// until [`Transport::set_peers`] is called, and messages until [`Transport::serve`].
    pub fn bind(
        identity: &Identity,
        address: SocketAddr,
        settings: Settings,
    ) -> Result<Arc<Self>, BindError> {
        let udp = std::net::UdpSocket::bind(address)
            .map_err(|source| BindError::Socket { address, source })?;
        Self::over(identity, udp, settings)
    }

    /// Like [`Self::bind`], with a port that is already open.
    pub fn over(
        identity: &Identity,
        port: std::net::UdpSocket,
        settings: Settings,
    ) -> Result<Arc<Self>, BindError> {
        let configuration = |source: std::io::Error| BindError::Configuration(source.into());
        let udp = TokioRuntime.wrap_udp_socket(port).map_err(configuration)?;
        Self::start(identity, udp, settings)
    }

    fn start(
        identity: &Identity,
        udp: Arc<dyn AsyncUdpSocket>,
        settings: Settings,
    ) -> Result<Arc<Self>, BindError> {
        let configuration = |source: std::io::Error| BindError::Configuration(source.into());
        let server = tls::server_config(identity, &settings).map_err(BindError::Configuration)?;
        let client = tls::client_config(identity, &settings).map_err(BindError::Configuration)?;
        let (socket, released) = SteadySocket::new(udp).map_err(configuration)?;
        let endpoint = Endpoint::new_with_abstract_socket(
            EndpointConfig::default(),
            Some(server),
            socket.clone(),
            Arc::new(TokioRuntime),
        )
        .map_err(configuration)?;
        let local_address = endpoint.local_addr().map_err(configuration)?;
        let core = Arc::new(Core::new(Parts {
            node: identity.node,
            cluster: identity.cluster.clone(),
            settings,
            client,
            provider: identity.provider.clone(),
            roots: Arc::clone(&identity.roots),
            endpoint: endpoint.clone(),
        }));
        core.tasks.spawn(accept::run(core.clone(), endpoint));
        Ok(Arc::new(Self { core, local_address, socket, released: Mutex::new(Some(released)) }))
    }

    /// Uses another certificate of the same node for new connections. Existing ones go on, unless a CA is no longer trusted:
    /// then all are replaced.
    pub fn renew(&self, identity: &Identity) -> Result<(), BindError> {
        let core = &self.core;
        let server =
            tls::server_config(identity, &core.settings).map_err(BindError::Configuration)?;
        let client = tls::client_config(identity, &core.settings);
        *core.client.lock() = client.map_err(BindError::Configuration)?;
        if let Some(endpoint) = core.endpoint() {
            endpoint.set_server_config(Some(server));
        }
        let (known, distrusted) = &mut *core.trust.lock();
        if known.roots.iter().any(|root| !identity.roots.roots.contains(root)) {
            std::mem::take(distrusted).cancel();
        }
        *known = Arc::clone(&identity.roots);
        Ok(())
    }

    /// The bound address, with the actual port if port 0 was requested.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    async fn call_inner(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let until = Instant::now() + deadline;
        if self.core.closing.is_cancelled() {
            return Err(CallError::Closed);
        }
        if body.len() > PEER_FRAME_BYTES_MAX {
            return Err(CallError::TooLarge { what: Part::Message });
        }
        let peer = self.core.peer(to).ok_or(CallError::Unreachable(to))?;
        let wait = deadline.min(self.core.settings.connect_wait);
        if self.core.is_isolated() && !body.starts_with(isolation::CONTROL) {
            Box::pin(tokio::time::sleep(wait)).await;
            return Err(CallError::Unreachable(to));
        }
        let admitted = peer.link().admitted(wait).await;
        let connection = admitted.ok_or(CallError::Unreachable(to))?.connection;
        let left = until.saturating_duration_since(Instant::now());
        let exchange = exchange::exchange(&connection, to, channel, body, left);
        timeout_at(until, exchange).await.unwrap_or(Err(CallError::Timeout(to)))
    }

    async fn open_inner(&self, to: NodeId) -> Result<Frames, OpenError> {
        let core = &self.core;
        if core.closing.is_cancelled() {
            return Err(OpenError::Closed);
        }
        let unreachable = || OpenError::Unreachable(to);
        let peer = core.peer(to).filter(|_| !core.is_isolated()).ok_or_else(unreachable)?;
        let dialled = dial::dial(core, to, &peer.link().addresses()).await;
        let dial::Admitted { connection, distrusted, .. } = dialled.map_err(|_| unreachable())?;
        let (mut send, recv) = connection.open_bi().await.map_err(|_| unreachable())?;
        let kind = [Kind::Frames.to_byte()];
        send.write_all(&kind).await.map_err(|_| unreachable())?;
        let (watched, own) = (connection.clone(), Arc::clone(core));
        core.tasks.spawn(async move {
            tokio::select! {
                _ = watched.closed() => {}
                () = close_when_distrusted(&distrusted, &watched) => {}
                () = peer.removed.cancelled() => watched.close(codes::NOT_A_PEER, b"removed"),
                () = own.until_isolated_is(true) => watched.close(codes::CLOSING, b"isolated"),
                () = own.closing.cancelled() => watched.close(codes::CLOSING, b"shutting down"),
            }
        });
        let owner = Owner::Dialler(connection);
        Ok(frames::halves(send, recv, owner, core.settings.stream_stall))
    }

    fn set_peers_inner(&self, mut peers: BTreeMap<NodeId, Vec<SocketAddr>>) {
        let core = &self.core;
        peers.remove(&core.node);
        if peers.len() >= NODES_MAX {
            tracing::warn!(peers = peers.len(), "too many peers for one cluster");
        }
        let mut known = core.peers.lock();
        if core.closing.is_cancelled() {
            return;
        }
        known.retain(|id, peer| {
            let stays = peers.contains_key(id);
            if !stays {
                peer.removed.cancel();
            }
            stays
        });
        for (id, addresses) in peers {
            let (peer, link) = if let Some(peer) = known.get(&id) {
                if peer.link().update(&addresses) {
                    continue;
                }
                (peer.clone(), peer.relink(addresses))
            } else {
                let peer = Arc::new(Peer::new(core, id, addresses));
                known.insert(id, peer.clone());
                let link = peer.link();
                (peer, link)
            };
            core.tasks.spawn(link::keep_connected(core.clone(), peer, link));
        }
    }

    async fn close_inner(&self) {
        let core = &self.core;
        core.closing.cancel();
        let mut released = self.released.lock().await;
        let Some(released) = released.take() else {
            return;
        };
        core.handlers.close();
        if timeout(core.settings.drain, core.handlers.wait()).await.is_err() {
            tracing::warn!(running = core.handlers.len(), "canceled running handlers at shutdown");
        }
        core.stopped.cancel();
        core.set_handler(None);
        core.handlers.wait().await;
        core.tasks.close();
        core.tasks.wait().await;
        core.peers.lock().clear();
        let Some(endpoint) = core.take_endpoint() else {
            return;
        };
        endpoint.close(codes::CLOSING, b"shutting down");
        // Shutdown does not depend on either wait: they only let peers see a clean close and the next process bind.
        let idle = timeout(RELEASE_WAIT, endpoint.wait_idle()).await.is_ok();
        drop(endpoint);
        self.socket.release();
        let free = timeout(RELEASE_WAIT, released).await.is_ok();
        if !(idle && free) {
            tracing::warn!("peer port not released in time");
        }
    }
}

impl Drop for QuicTransport {
    fn drop(&mut self) {
        self.core.closing.cancel();
        self.core.stopped.cancel();
        self.core.set_handler(None);
        if let Some(endpoint) = self.core.take_endpoint() {
            endpoint.close(codes::CLOSING, b"shutting down");
        }
    }
}

impl Transport for QuicTransport {
    fn local_id(&self) -> NodeId {
        self.core.node
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        if !self.core.closing.is_cancelled() {
            self.core.set_handler(Some(handler));
        }
    }

    fn call(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        self.call_inner(to, channel, body, deadline).boxed()
    }

    fn open_stream(&self, to: NodeId) -> BoxFuture<'_, Result<Frames, OpenError>> {
        self.open_inner(to).boxed()
    }

    fn set_peers(&self, peers: BTreeMap<NodeId, Vec<SocketAddr>>) {
        self.set_peers_inner(peers);
    }

    fn rtt(&self, to: NodeId) -> Option<Duration> {
        self.core.peer(to)?.link().rtt()
    }

    fn peer_state(&self, to: NodeId) -> Option<PeerState> {
        Some(self.core.peer(to)?.link().state())
    }

    fn status(&self) -> Vec<PeerStatus> {
        let peers: Vec<_> = self.core.peers.lock().values().cloned().collect();
        peers
            .iter()
            .map(|peer| {
                let link = peer.link();
                let history = link.history();
                PeerStatus {
                    id: peer.id,
                    address: link.address(),
                    state: link.state(),
                    rtt: link.rtt(),
                    connects: history.connects,
                    last_error: history.last_error,
                }
            })
            .collect()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.close_inner().boxed()
    }
}
