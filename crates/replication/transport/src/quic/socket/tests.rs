//! Tests with a socket whose sends fail.

use super::super::QuicTransport;
use super::*;
use crate::certs::ClusterAuthority;
use crate::contract::{Channel, PeerState, Transport};
use crate::settings::Settings;
use crate::testing::{Echo, eventually, identity};
use holdfast_types::NodeId;
use quinn::{Runtime, TokioRuntime};
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// A socket whose sends fail while `broken` is set, as with a firewall's output rule.
#[derive(Debug)]
struct Breakable {
    inner: Arc<dyn AsyncUdpSocket>,
    broken: Arc<AtomicBool>,
    failed: Arc<AtomicU64>,
}

impl AsyncUdpSocket for Breakable {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.broken.load(Ordering::SeqCst) {
            self.failed.fetch_add(1, Ordering::SeqCst);
            return Err(io::Error::from(io::ErrorKind::PermissionDenied));
        }
        self.inner.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_recv(cx, bufs, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

fn start(authority: &ClusterAuthority, id: u64) -> (Arc<QuicTransport>, Breaking) {
    let settings = Settings {
        idle_timeout: Duration::from_millis(400),
        keep_alive: Duration::from_millis(100),
        ..Settings::default()
    };
    let udp = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let breaking = Breaking::default();
    let udp = Arc::new(Breakable {
        inner: TokioRuntime.wrap_udp_socket(udp).unwrap(),
        broken: breaking.broken.clone(),
        failed: breaking.failed.clone(),
    });
    let identity = identity(authority, id, "test");
    let transport = QuicTransport::start(&identity, udp, settings).ok().unwrap();
    transport.serve(Arc::new(Echo::default()));
    (transport, breaking)
}

#[derive(Default)]
struct Breaking {
    broken: Arc<AtomicBool>,
    failed: Arc<AtomicU64>,
}

#[tokio::test]
async fn node_reconnects_after_failed_sends() {
    let authority = ClusterAuthority::generate("test").unwrap();
    let (one, breaking) = start(&authority, 1);
    let (two, _) = start(&authority, 2);
    one.set_peers([(NodeId(2), vec![two.local_address()])].into());
    two.set_peers([(NodeId(1), vec![one.local_address()])].into());
    let connected = |a: &QuicTransport, id| a.peer_state(NodeId(id)) == Some(PeerState::Connected);
    let both = || connected(&one, 2) && connected(&two, 1);
    eventually("both are connected", both).await;

    breaking.broken.store(true, Ordering::SeqCst);
    let neither = || !connected(&one, 2) && !connected(&two, 1);
    eventually("both notice", neither).await;
    let failed = breaking.failed.load(Ordering::SeqCst);
    eventually("the node keeps trying", || breaking.failed.load(Ordering::SeqCst) > failed + 3)
        .await;

    breaking.broken.store(false, Ordering::SeqCst);
    eventually("both are connected again", both).await;
    let deadline = Duration::from_secs(5);
    for (from, to) in [(&one, 2), (&two, 1)] {
        let answer = from.call(NodeId(to), Channel::Log, "x".into(), deadline).await;
        assert_eq!(answer.unwrap(), "x");
    }
}
