//! The UDP socket of the endpoint. It adds two guarantees to quinn's own:
//!
//! - A send that fails counts as a lost datagram and does not stop the endpoint. A firewall can cause EPERM, and a
//!   network card EIO.
//! - The port can be released while connections or streams still exist. In quinn, they keep the socket open.

use parking_lot::RwLock;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use tokio::sync::oneshot;

/// A socket whose sends do not fail and that can be closed at any time.
#[derive(Debug)]
pub(super) struct SteadySocket {
    live: RwLock<Option<Arc<Live>>>,
    local_address: SocketAddr,
    max_transmit_segments: usize,
    max_receive_segments: usize,
    may_fragment: bool,
    send_errors: AtomicU64,
}

/// The open socket. `_released` is dropped after `socket`, when the port is free.
#[derive(Debug)]
struct Live {
    socket: Arc<dyn AsyncUdpSocket>,
    _released: oneshot::Sender<()>,
}

impl SteadySocket {
    /// Wraps a socket. The receiver resolves, with an error, when the socket is closed.
    pub(super) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
    ) -> io::Result<(Arc<Self>, oneshot::Receiver<()>)> {
        let (sender, released) = oneshot::channel();
        let steady = Self {
            local_address: socket.local_addr()?,
            max_transmit_segments: socket.max_transmit_segments(),
            max_receive_segments: socket.max_receive_segments(),
            may_fragment: socket.may_fragment(),
            live: RwLock::new(Some(Arc::new(Live { socket, _released: sender }))),
            send_errors: AtomicU64::new(0),
        };
        Ok((Arc::new(steady), released))
    }

    /// Closes the socket. Nothing is sent or received after this.
    pub(super) fn release(&self) {
        let live = self.live.write().take();
        drop(live);
    }

    fn live(&self) -> Option<Arc<Live>> {
        self.live.read().clone()
    }
}

impl AsyncUdpSocket for SteadySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller { socket: self, waiting: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Some(live) = self.live() else {
            return Ok(());
        };
        match live.socket.try_send(transmit) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                let count = self.send_errors.fetch_add(1, Ordering::Relaxed) + 1;
                // Logged at 1, 2, 4, 8 and so on, because an interruption affects thousands of datagrams.
                if count.is_power_of_two() {
                    tracing::warn!(%error, count, "cannot send datagrams to peers");
                }
                Ok(())
            }
            other => other,
        }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        match self.live() {
            Some(live) => live.socket.poll_recv(cx, bufs, meta),
            None => Poll::Pending,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local_address)
    }

    fn max_transmit_segments(&self) -> usize {
        // Not cached: quinn reduces it to 1 when segmentation offload does not work.
        self.live().map_or(self.max_transmit_segments, |live| live.socket.max_transmit_segments())
    }

    fn max_receive_segments(&self) -> usize {
        self.max_receive_segments
    }

    fn may_fragment(&self) -> bool {
        self.may_fragment
    }
}

/// One wait of a [`Poller`]. It keeps the port open.
#[derive(Debug)]
struct Waiting {
    poller: Pin<Box<dyn UdpPoller>>,
    _live: Arc<Live>,
}

/// Uses the socket only while waiting for it to become writable.
#[derive(Debug)]
struct Poller {
    socket: Arc<SteadySocket>,
    waiting: Option<Waiting>,
}

impl UdpPoller for Poller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(live) = self.socket.live() else {
            self.waiting = None;
            return Poll::Ready(Ok(()));
        };
        let waiting = self.waiting.get_or_insert_with(|| Waiting {
            poller: live.socket.clone().create_io_poller(),
            _live: live,
        });
        let polled = waiting.poller.as_mut().poll_writable(cx);
        if polled.is_ready() {
            self.waiting = None;
        }
        polled
    }
}

#[cfg(test)]
mod tests;
