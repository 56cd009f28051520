//! A node under test, with a handler that follows the commands in the messages.

use super::fabric::Fabric;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_transport::{
    CallError, Channel, FrameSink, FrameSource, Frames, Handler, PeerState, Refused, Transport,
};
use holdfast_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};

pub(crate) use holdfast_transport::testing::{DEADLINE, eventually};

/// Follows the command in the message, and echoes everything else.
pub(crate) struct CommandHandler {
    id: u64,
    /// Number of "stuck" and "hold" commands in progress.
    pub(crate) running: AtomicUsize,
    /// Makes every "hold" answer.
    pub(crate) release: Notify,
    streams: mpsc::UnboundedSender<Frames>,
    /// Number of streams being served.
    pub(crate) serving: AtomicUsize,
    pub(crate) unknown_peers: Mutex<BTreeSet<NodeId>>,
}

/// Counts up until dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl CommandHandler {
    async fn answer(&self, from: NodeId, channel: Channel, body: Bytes) -> Result<Bytes, Refused> {
        match &body[..] {
            b"stuck" => {
                let _running = Counted::new(&self.running);
                futures::future::pending().await
            }
            b"hold" => {
                let _running = Counted::new(&self.running);
                self.release.notified().await;
                Ok(body)
            }
            b"refuse" => Err(Refused::new("refused by the test")),
            b"panic" => panic!("requested by the test"),
            b"long" => Ok(Bytes::from(vec![0; holdfast_types::limits::PEER_FRAME_BYTES_MAX + 1])),
            b"who" => Ok(Bytes::from(format!("{}<{from}:{channel:?}", self.id))),
            _ => Ok(body),
        }
    }
}

impl Handler for CommandHandler {
    fn handle(
        &self,
        from: NodeId,
        channel: Channel,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>> {
        self.answer(from, channel, body).boxed()
    }

    fn accept_stream(
        &self,
        _from: NodeId,
        sink: Box<dyn FrameSink>,
        source: Box<dyn FrameSource>,
    ) -> BoxFuture<'_, ()> {
        async move {
            let _serving = Counted::new(&self.serving);
            self.streams.send((sink, source)).ok().unwrap();
            futures::future::pending().await
        }
        .boxed()
    }

    fn on_unknown_peer(&self, from: NodeId, _address: SocketAddr) -> BoxFuture<'_, ()> {
        self.unknown_peers.lock().unwrap().insert(from);
        futures::future::ready(()).boxed()
    }
}

pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) handler: Arc<CommandHandler>,
    streams: mpsc::UnboundedReceiver<Frames>,
}

impl Node {
    /// Starts a node with a handler.
    pub(crate) fn start(fabric: &impl Fabric, id: u64) -> Self {
        let transport = fabric.start(id);
        let (sender, streams) = mpsc::unbounded_channel();
        let handler = Arc::new(CommandHandler {
            id,
            running: AtomicUsize::new(0),
            release: Notify::new(),
            streams: sender,
            serving: AtomicUsize::new(0),
            unknown_peers: Mutex::default(),
        });
        transport.serve(handler.clone());
        Self { id, transport, handler, streams }
    }

    pub(crate) async fn call(
        &self,
        to: u64,
        channel: Channel,
        body: impl Into<Bytes>,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        self.transport.call(NodeId(to), channel, body.into(), deadline).await
    }

    /// Sends a heartbeat and requires an answer. Returns the time it took.
    pub(crate) async fn ping(&self, to: u64) -> Duration {
        let begun = Instant::now();
        let answer = self.call(to, Channel::Heartbeat, "ping", DEADLINE).await;
        assert_eq!(answer.unwrap(), "ping");
        begun.elapsed()
    }

    pub(crate) fn state(&self, of: u64) -> Option<PeerState> {
        self.transport.peer_state(NodeId(of))
    }

    /// The next stream opened by a peer.
    pub(crate) async fn accepted(&mut self) -> Frames {
        let next = tokio::time::timeout(DEADLINE, self.streams.recv()).await;
        next.expect("a stream is opened in time").unwrap()
    }

    pub(crate) async fn open(&self, to: u64) -> Frames {
        self.transport.open_stream(NodeId(to)).await.unwrap()
    }
}

/// Makes all `nodes` peers of each other and waits until they are connected.
pub(crate) async fn introduce(fabric: &impl Fabric, nodes: &[&Node]) {
    let ids: Vec<u64> = nodes.iter().map(|node| node.id).collect();
    for node in nodes {
        set_peers(fabric, node, &ids);
    }
    for node in nodes {
        for &id in ids.iter().filter(|&&id| id != node.id) {
            eventually("the nodes are connected", || node.state(id) == Some(PeerState::Connected))
                .await;
        }
    }
}

pub(crate) fn set_peers(fabric: &impl Fabric, node: &Node, ids: &[u64]) {
    let peers: BTreeMap<_, _> =
        ids.iter().map(|&id| (NodeId(id), vec![fabric.address(id)])).collect();
    node.transport.set_peers(peers);
}

/// Starts nodes 1 and 2 as peers of each other.
pub(crate) async fn two(fabric: &impl Fabric) -> (Node, Node) {
    let (one, two) = (Node::start(fabric, 1), Node::start(fabric, 2));
    introduce(fabric, &[&one, &two]).await;
    (one, two)
}
