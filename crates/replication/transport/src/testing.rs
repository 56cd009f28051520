//! Set-up for tests of transports, in this crate and in others.

use crate::{
    Channel, ClusterAuthority, FrameSink, FrameSource, Handler, Identity, QuicTransport, Refused,
    Settings, Transport as _,
};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdfast_types::NodeId;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Longer than any step takes on a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(20);
/// A loopback address whose port the operating system chooses.
pub const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Answers each message with its body.
#[derive(Default)]
pub struct Echo {
    /// Number of messages that it has received.
    pub handled: AtomicUsize,
}

impl Handler for Echo {
    fn handle(&self, _: NodeId, _: Channel, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refused>> {
        self.handled.fetch_add(1, Ordering::SeqCst);
        async { Ok(body) }.boxed()
    }

    fn accept_stream(
        &self,
        _: NodeId,
        _: Box<dyn FrameSink>,
        _: Box<dyn FrameSource>,
    ) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn on_unknown_peer(&self, _: NodeId, _: SocketAddr) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }
}

/// Issues and loads the identity of a node.
#[must_use]
pub fn identity(authority: &ClusterAuthority, node: u64, cluster: &str) -> Identity {
    let issued = authority.issue_node(NodeId(node), &[]).expect("a valid CA");
    let (cert, key) = (issued.cert_pem.as_bytes(), issued.key_pem.as_bytes());
    let ca = authority.cert_pem().as_bytes();
    Identity::load(ca, cert, key, NodeId(node), cluster).expect("a valid certificate")
}

/// Starts a transport with default settings and an [`Echo`] on a loopback port.
#[must_use]
pub fn start(identity: &Identity) -> Arc<QuicTransport> {
    start_with(identity, Settings::default())
}

/// Starts a transport with an [`Echo`] on a loopback port.
#[must_use]
pub fn start_with(identity: &Identity, settings: Settings) -> Arc<QuicTransport> {
    let transport = QuicTransport::bind(identity, ANY_PORT, settings).expect("a free port");
    transport.serve(Arc::new(Echo::default()));
    transport
}

/// Waits until a condition holds. Panics after [`DEADLINE`].
pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
