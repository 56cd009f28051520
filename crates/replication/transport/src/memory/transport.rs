//! One node's end of the in-memory network.

use super::Hub;
use super::frames::{self, StreamConnection};
use super::links::Packet;
use crate::contract::{
    CallError, Channel, Handler, Part, PeerState, PeerStatus, Refused, Transport,
};
use crate::frames::{Frames, OpenError};
use crate::inbound_limits::InboundLimits;
use crate::settings::Settings;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_types::NodeId;
use holdfast_types::limits::PEER_FRAME_BYTES_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The source address of every node. In memory, nodes are found by id.
const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The part of a node that other nodes use.
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) settings: Settings,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    handler: Mutex<Option<Arc<dyn Handler>>>,
    tasks: TaskTracker,
    /// Cancelled when the node stops accepting work.
    closing: CancellationToken,
    /// Cancelled when its handlers have to end.
    stopped: CancellationToken,
}

#[derive(Clone)]
struct Peer {
    address: SocketAddr,
    limits: Arc<InboundLimits>,
    /// Cancelled when the peer is removed or this node stops.
    removed: CancellationToken,
}

impl Node {
    pub(super) fn new(id: NodeId, settings: Settings) -> Self {
        Self {
            id,
            settings,
            peers: Mutex::default(),
            handler: Mutex::default(),
            tasks: TaskTracker::new(),
            closing: CancellationToken::new(),
            stopped: CancellationToken::new(),
        }
    }

    pub(super) fn stop(&self) {
        self.closing.cancel();
        self.stopped.cancel();
        self.handler.lock().take();
    }

    fn peer(&self, id: NodeId) -> Option<Peer> {
        self.peers.lock().get(&id).cloned()
    }
}

/// One node's transport on a [`super::MemoryNetwork`].
pub struct MemoryTransport {
    node: Arc<Node>,
    hub: Arc<Hub>,
}

/// Two nodes that are each other's peers.
struct Ends {
    target: Arc<Node>,
    /// The target, as this node's peer.
    ours: Peer,
    /// This node, as the target's peer.
    theirs: Peer,
}

impl MemoryTransport {
    pub(super) fn new(node: Arc<Node>, hub: Arc<Hub>) -> Self {
        Self { node, hub }
    }

    fn ends(&self, to: NodeId) -> Option<Ends> {
        let ours = self.node.peer(to)?;
        let target = self.hub.nodes.lock().get(&to)?.clone();
        let theirs = target.peer(self.node.id)?;
        (!target.closing.is_cancelled()).then_some(Ends { target, ours, theirs })
    }

    async fn call_inner(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        if self.node.closing.is_cancelled() {
            return Err(CallError::Closed);
        }
        if body.len() > PEER_FRAME_BYTES_MAX {
            return Err(CallError::TooLarge { what: Part::Message });
        }
        let Some(ends) = self.ends(to) else {
            self.report_unknown_peer(to, channel).await;
            return Err(CallError::Unreachable(to));
        };
        let exchange = self.exchange(&ends, channel, body, deadline);
        let exchange = tokio::time::timeout(deadline, exchange);
        tokio::select! {
            // If the answer has arrived, a removal at the same time does not discard it.
            biased;
            answer = exchange => answer.unwrap_or(Err(CallError::Timeout(to))),
            () = ends.ours.removed.cancelled() => Err(CallError::Lost(to)),
            () = ends.theirs.removed.cancelled() => Err(CallError::Lost(to)),
        }
    }

    async fn exchange(
        &self,
        ends: &Ends,
        channel: Channel,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let (here, there) = (self.node.id, ends.target.id);
        let mut packet = Packet {
            from: here,
            to: there,
            channel: Some(channel),
            answer: false,
            size: body.len(),
        };
        self.hub.transmit(&packet).await;
        let answer = serve(here, ends, channel, body, deadline).map_err(CallError::Refused)?.await;
        let answer = match answer {
            Ok(Ok(answer)) if answer.len() > PEER_FRAME_BYTES_MAX => {
                Err(CallError::TooLarge { what: Part::Answer })
            }
            Ok(answer) => answer.map_err(CallError::Refused),
            Err(_) => Err(CallError::Lost(there)),
        };
        (packet.from, packet.to, packet.answer) = (there, here, true);
        packet.size = answer.as_ref().map_or(0, Bytes::len);
        self.hub.transmit(&packet).await;
        answer
    }

    /// Calls [`Handler::on_unknown_peer`] at `to` if this node is not its peer and the link delivers packets.
    async fn report_unknown_peer(&self, to: NodeId, channel: Channel) {
        let target = self.hub.nodes.lock().get(&to).cloned();
        let target = target.filter(|target| target.peer(self.node.id).is_none());
        let (Some(target), Some(_)) = (target, self.node.peer(to)) else {
            return;
        };
        let packet =
            Packet { from: self.node.id, to, channel: Some(channel), answer: false, size: 0 };
        let transmitted = self.hub.transmit(&packet);
        let handler = target.handler.lock().clone();
        if tokio::time::timeout(self.node.settings.connect_wait, transmitted).await.is_ok()
            && let Some(handler) = handler
            && !target.closing.is_cancelled()
        {
            let from = self.node.id;
            target.tasks.spawn(async move { handler.on_unknown_peer(from, NO_ADDRESS).await });
        }
    }

    fn open(&self, to: NodeId) -> Result<Frames, OpenError> {
        if self.node.closing.is_cancelled() {
            return Err(OpenError::Closed);
        }
        let ends = self.ends(to).ok_or(OpenError::Unreachable(to))?;
        if !self.hub.is_connected(self.node.id, to) {
            return Err(OpenError::Unreachable(to));
        }
        let connection = StreamConnection {
            hub: self.hub.clone(),
            stall: self.node.settings.stream_stall.min(self.node.settings.idle_timeout),
            ends: Arc::new([
                ends.ours.removed,
                ends.theirs.removed.clone(),
                self.node.closing.clone(),
                ends.target.closing.clone(),
            ]),
        };
        let handler = ends.target.handler.lock().clone();
        let permit = ends.theirs.limits.stream();
        let (handler, permit) = match (handler, permit) {
            (Some(handler), Ok(permit)) => (handler, permit),
            (None, _) => return Ok(frames::refused(Refused::new("the node is starting"))),
            (_, Err(refused)) => return Ok(frames::refused(refused)),
        };
        let [(near_sink, near_source), (far_sink, far_source)] =
            frames::pair(connection, self.node.id, to);
        let here = self.node.id;
        let (removed, closing) = (ends.theirs.removed, ends.target.closing.clone());
        ends.target.tasks.spawn(async move {
            let _permit = permit;
            let serving = handler.accept_stream(here, far_sink, far_source);
            tokio::select! {
                () = removed.cancelled() => {}
                () = closing.cancelled() => {}
                () = serving => {}
            }
        });
        Ok((near_sink, near_source))
    }

    fn set_peers_inner(&self, peers: &BTreeMap<NodeId, Vec<SocketAddr>>) {
        let mut known = self.node.peers.lock();
        known.retain(|id, peer| {
            let stays = peers.contains_key(id);
            if !stays {
                peer.removed.cancel();
            }
            stays
        });
        for (&id, addresses) in peers {
            let address = *addresses.first().expect("a peer has an address");
            if id == self.node.id {
                continue;
            }
            let new = || Peer {
                address,
                limits: Arc::new(InboundLimits::new(&self.node.settings)),
                removed: self.node.stopped.child_token(),
            };
            known.entry(id).or_insert_with(new).address = address;
        }
    }

    fn status_of(&self, id: NodeId, peer: &Peer) -> PeerStatus {
        let connected = self.ends(id).is_some() && self.hub.is_connected(self.node.id, id);
        PeerStatus {
            id,
            address: peer.address,
            state: if connected { PeerState::Connected } else { PeerState::Unreachable },
            rtt: connected.then(|| self.hub.round_trip(self.node.id, id)),
            connects: u64::from(connected),
            last_error: None,
        }
    }
}

/// Runs the target's handler in its own task, so that it continues when the caller drops the call, as on a real
/// network.
fn serve(
    from: NodeId,
    ends: &Ends,
    channel: Channel,
    body: Bytes,
    deadline: Duration,
) -> Result<oneshot::Receiver<Result<Bytes, Refused>>, Refused> {
    let permit = ends.theirs.limits.message(channel, body.len())?;
    let handler = ends.target.handler.lock().clone();
    let handler = handler.ok_or_else(|| Refused::new("the node is starting"))?;
    let stopped = ends.target.stopped.clone();
    let (mut sender, receiver) = oneshot::channel();
    ends.target.tasks.spawn(async move {
        let answer = tokio::time::timeout(deadline, handler.handle(from, channel, body));
        let answer = stopped.run_until_cancelled(answer).await;
        drop((permit, handler));
        match answer {
            // Fails if the caller has dropped the call.
            Some(Ok(answer)) => drop(sender.send(answer)),
            // The channel stays open, so that the caller gets a timeout from its own deadline.
            Some(Err(_)) => drop(stopped.run_until_cancelled(sender.closed()).await),
            None => {}
        }
    });
    Ok(receiver)
}

impl Hub {
    /// Returns when the packet has arrived. If it is lost, this never returns, and the caller's deadline applies.
    pub(super) async fn transmit(&self, packet: &Packet) {
        let delay = self.links.lock().judge(packet);
        match delay {
            Some(Duration::ZERO) => {}
            Some(delay) => tokio::time::sleep(delay).await,
            None => futures::future::pending().await,
        }
    }

    fn is_connected(&self, a: NodeId, b: NodeId) -> bool {
        let links = self.links.lock();
        !links.is_cut(a, b) && !links.is_cut(b, a)
    }

    fn round_trip(&self, a: NodeId, b: NodeId) -> Duration {
        let links = self.links.lock();
        links.delay_of(a, b) + links.delay_of(b, a)
    }
}

impl Transport for MemoryTransport {
    fn local_id(&self) -> NodeId {
        self.node.id
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        if !self.node.closing.is_cancelled() {
            *self.node.handler.lock() = Some(handler);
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
        async move { self.open(to) }.boxed()
    }

    fn set_peers(&self, peers: BTreeMap<NodeId, Vec<SocketAddr>>) {
        self.set_peers_inner(&peers);
    }

    fn rtt(&self, to: NodeId) -> Option<Duration> {
        let peer = self.node.peer(to)?;
        self.status_of(to, &peer).rtt
    }

    fn peer_state(&self, to: NodeId) -> Option<PeerState> {
        let peer = self.node.peer(to)?;
        Some(self.status_of(to, &peer).state)
    }

    fn status(&self) -> Vec<PeerStatus> {
        let peers = self.node.peers.lock().clone();
        peers.iter().map(|(&id, peer)| self.status_of(id, peer)).collect()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move {
            self.node.closing.cancel();
            self.node.tasks.close();
            let drained = self.node.tasks.wait();
            if tokio::time::timeout(self.node.settings.drain, drained).await.is_err() {
                tracing::warn!(node = %self.node.id, "canceled running handlers at shutdown");
            }
            self.node.stop();
            self.node.tasks.wait().await;
            let mut nodes = self.hub.nodes.lock();
            if nodes.get(&self.node.id).is_some_and(|node| Arc::ptr_eq(node, &self.node)) {
                nodes.remove(&self.node.id);
            }
        }
        .boxed()
    }
}
