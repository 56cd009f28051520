//! Clients that start handshakes and never finish them, to use up the server's handshake slots.

use super::connections::{client_config, introduce, ping};
use holdfast_transport::testing::{ANY_PORT, eventually, identity, start, start_with};
use holdfast_transport::{ClusterAuthority, Settings};
use holdfast_types::NodeId;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{
    AsyncUdpSocket, Connecting, Endpoint, EndpointConfig, Runtime, TokioRuntime, UdpPoller,
};
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// More than the server allows at once, however it counts.
const CLIENTS: usize = 140;
/// So few that the buffer of the server's socket does not overflow.
const UNANSWERED_MAX: usize = 20;

/// A socket that receives only Retry packets. Its client proves its address and then never finishes the handshake.
#[derive(Debug)]
struct RetryOnlySocket {
    inner: Arc<dyn AsyncUdpSocket>,
    /// The server has accepted or refused the handshake.
    answered: Arc<AtomicBool>,
}

impl AsyncUdpSocket for RetryOnlySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.inner.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.inner.poll_recv(cx, bufs, meta))?;
        for (buf, meta) in bufs.iter().zip(meta).take(count) {
            // A long header of type 3 (RFC 9000, 17.2.5).
            let is_retry = buf.first().is_some_and(|byte| byte & 0xf0 == 0xf0);
            if !is_retry {
                meta.len = 0;
                self.answered.store(true, Ordering::SeqCst);
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

/// One stalled handshake; it lasts until this is dropped.
struct StalledClient {
    answered: Arc<AtomicBool>,
    _endpoint: Endpoint,
    _connecting: Connecting,
}

impl StalledClient {
    fn start(config: &quinn::ClientConfig, to: SocketAddr) -> Self {
        let socket = UdpSocket::bind(ANY_PORT).unwrap();
        let answered = Arc::new(AtomicBool::new(false));
        let socket = Arc::new(RetryOnlySocket {
            inner: TokioRuntime.wrap_udp_socket(socket).unwrap(),
            answered: answered.clone(),
        });
        let runtime = Arc::new(TokioRuntime);
        let endpoint =
            Endpoint::new_with_abstract_socket(EndpointConfig::default(), None, socket, runtime)
                .unwrap();
        let connecting = endpoint.connect_with(config.clone(), to, "node-1.prod");
        Self { answered, _connecting: connecting.unwrap(), _endpoint: endpoint }
    }
}

#[tokio::test]
async fn member_connects_during_handshake_flood() {
    let authority = ClusterAuthority::generate("prod").unwrap();
    // Stalled handshakes last longer than the test waits for the member.
    let server = start_with(
        &identity(&authority, 1, "prod"),
        Settings {
            dial_timeout: Duration::from_secs(60),
            idle_timeout: Duration::from_secs(60),
            ..Settings::default()
        },
    );
    let member = start(&identity(&authority, 2, "prod"));
    introduce(&server, NodeId(2), member.local_address());

    let config = client_config(&authority, None, "holdfast-peer/1");
    let mut flood: Vec<StalledClient> = Vec::new();
    // Some clients are never answered: a Retry has only 24 random bits in its connection ID, and if a stalled handshake
    // has the same ID, it gets the client's packets. So further clients start until enough were answered.
    eventually("the server has answered enough clients", || {
        let is_answered = |client: &&StalledClient| client.answered.load(Ordering::SeqCst);
        let answered = flood.iter().filter(is_answered).count();
        let started = CLIENTS.min(answered) + UNANSWERED_MAX;
        flood.resize_with(started, || StalledClient::start(&config, server.local_address()));
        answered >= CLIENTS
    })
    .await;

    introduce(&member, NodeId(1), server.local_address());
    ping(&member, 1).await;
}
