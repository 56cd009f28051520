//! The outgoing connection to one peer. It is dialled in the background, so that a call either finds a connection or
//! fails fast.
//!
//! One task for each link dials; others only read its state. When the peer connects to this node, it is known to be
//! up, and the link dials at once. If nobody answers at its listed addresses, the link also dials the one from which it
//! has connected, because DNS can lag behind a restarted pod.

use super::codes;
use super::core::{Core, JOIN_TIME, Peer, close_when_distrusted};
use super::dial::{self, Admitted};
use crate::contract::PeerState;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
enum State {
    Dialling,
    Up(Admitted),
    Down,
}

/// The connection to one peer.
pub(super) struct Link {
    /// Never empty. The one that answered last is first.
    addresses: Mutex<Vec<SocketAddr>>,
    /// See [`Link::learn`].
    learned: Mutex<Option<SocketAddr>>,
    /// Cancelled when the peer is removed or moves to another address.
    pub(super) stop: CancellationToken,
    state: watch::Sender<State>,
    dial_now: Notify,
    history: Mutex<History>,
}

#[derive(Clone, Default)]
pub(super) struct History {
    pub(super) connects: u64,
    pub(super) last_error: Option<String>,
}

impl Link {
    pub(super) fn new(addresses: Vec<SocketAddr>, stop: CancellationToken) -> Self {
        assert!(!addresses.is_empty(), "a peer has an address");
        Self {
            addresses: Mutex::new(addresses),
            learned: Mutex::default(),
            stop,
            state: watch::Sender::new(State::Dialling),
            dial_now: Notify::new(),
            history: Mutex::default(),
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.addresses.lock()[0]
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.addresses.lock().clone()
    }

    /// Sets the address of a peer that does not answer at a listed one. A peer that was never reached there has none: the
    /// leader's first connection confirms the address for which a new node gets a certificate.
    pub(super) fn learn(&self, address: Option<SocketAddr>) {
        let was_reached = self.history.lock().connects > 0;
        *self.learned.lock() = address.filter(|_| was_reached);
    }

    fn addresses_to_dial(&self) -> Vec<SocketAddr> {
        let mut all = self.addresses();
        all.extend(self.learned.lock().filter(|learned| !all.contains(learned)));
        all
    }

    /// Replaces the addresses if the one in use is among them. Returns whether it is.
    pub(super) fn update(&self, listed: &[SocketAddr]) -> bool {
        let current = self.current().map(|admitted| admitted.address);
        let mut addresses = self.addresses.lock();
        let used = current.filter(|current| listed.contains(current)).unwrap_or(addresses[0]);
        let is_listed = listed.contains(&used);
        if is_listed {
            listed.clone_into(&mut addresses);
            addresses.sort_by_key(|address| *address != used);
        }
        is_listed
    }

    /// The connection. Waits up to `wait` for a dial in progress.
    pub(super) async fn admitted(&self, wait: Duration) -> Option<Admitted> {
        let mut state = self.state.subscribe();
        let settled = state.wait_for(|state| !matches!(state, State::Dialling));
        match tokio::time::timeout(wait, settled).await.ok()?.ok()?.clone() {
            State::Up(admitted) => Some(admitted),
            State::Dialling | State::Down => None,
        }
    }

    /// The connection, if there is one now.
    pub(super) fn current(&self) -> Option<Admitted> {
        match &*self.state.borrow() {
            State::Up(admitted) => Some(admitted.clone()),
            State::Dialling | State::Down => None,
        }
    }

    /// The process that answers at the peer's address, if it is connected.
    pub(super) fn boot(&self) -> Option<u64> {
        self.current().map(|admitted| admitted.boot)
    }

    pub(super) fn state(&self) -> PeerState {
        match &*self.state.borrow() {
            State::Dialling => PeerState::Connecting,
            State::Up(_) => PeerState::Connected,
            State::Down => PeerState::Unreachable,
        }
    }

    pub(super) fn rtt(&self) -> Option<Duration> {
        self.current().map(|admitted| admitted.connection.rtt())
    }

    pub(super) fn history(&self) -> History {
        self.history.lock().clone()
    }

    /// Called when the peer has connected to this node. If its boot id has changed, the connection to its previous
    /// process is dead and is closed without waiting for the timeout.
    pub(super) fn on_peer_connected(&self, boot: u64) {
        if let Some(admitted) = self.current()
            && admitted.boot != boot
        {
            admitted.connection.close(codes::REPLACED, b"the peer has restarted");
        }
        self.dial_now.notify_one();
    }
}

/// Dials whenever there is no connection, until the link is stopped.
pub(super) async fn keep_connected(core: Arc<Core>, peer: Arc<Peer>, link: Arc<Link>) {
    link.stop.run_until_cancelled(dial_repeatedly(&core, &peer, &link)).await;
    let last = link.state.send_replace(State::Down);
    if let State::Up(admitted) = last {
        let (code, why): (_, &[u8]) = if core.stopped.is_cancelled() {
            (codes::CLOSING, b"shutting down")
        } else if peer.removed.is_cancelled() {
            (codes::NOT_A_PEER, b"removed")
        } else {
            (codes::REPLACED, b"the peer's address has changed")
        };
        admitted.connection.close(code, why);
    }
}

/// Returns a new connection that the peer has admitted while the current one stayed silent. After a short partition,
/// the current one would wait for a retransmission timer that has grown to seconds.
async fn dial_when_silent(core: &Core, peer: &Peer, link: &Link, current: &Admitted) -> Admitted {
    let keep_alive = core.settings.keep_alive;
    let acks = || current.connection.stats().frame_rx.acks;
    let (mut seen, mut seen_at) = (acks(), Instant::now());
    loop {
        tokio::time::sleep(keep_alive / 4).await;
        if acks() != seen {
            (seen, seen_at) = (acks(), Instant::now());
        } else if seen_at.elapsed() >= keep_alive * 2
            && let Ok(next) = dial::dial_eagerly(core, peer.id, &link.addresses_to_dial()).await
            && acks() == seen
        {
            return next;
        }
    }
}

/// Calls use a distrusted connection until its replacement is ready, and end on it.
fn drain(core: &Core, old: Admitted) {
    let closing = async move { close_when_distrusted(&old.distrusted, &old.connection).await };
    core.tasks.spawn(core.stopped.clone().run_until_cancelled_owned(closing));
}

async fn dial_repeatedly(core: &Core, peer: &Peer, link: &Link) {
    let mut pause = core.settings.backoff_min;
    let mut warned = false;
    let started = Instant::now();
    let mut replacement = None;
    loop {
        link.state.send_replace(State::Dialling);
        let dialled = match replacement.take() {
            Some(admitted) => Ok(admitted),
            None => dial::dial_eagerly(core, peer.id, &link.addresses_to_dial()).await,
        };
        let why = match dialled {
            Ok(admitted) => {
                let since = Instant::now();
                link.addresses.lock().sort_by_key(|address| *address != admitted.address);
                link.history.lock().connects += 1;
                tracing::info!(peer = %peer.id, address = %admitted.address, "connected to peer");
                link.state.send_replace(State::Up(admitted.clone()));
                peer.close_other_inbound(admitted.boot);
                let error = tokio::select! {
                    error = admitted.connection.closed() => error,
                    () = admitted.distrusted.cancelled() => {
                        drain(core, admitted.clone());
                        replacement = dial::dial_eagerly(core, peer.id, &link.addresses_to_dial()).await.ok();
                        continue;
                    }
                    next = dial_when_silent(core, peer, link, &admitted) => {
                        admitted.connection.close(codes::REPLACED, b"no packets received");
                        replacement = Some(next);
                        continue;
                    }
                };
                warned = false;
                // A connection that ends soon counts as a failed dial and does not reset the pause.
                if since.elapsed() >= core.settings.backoff_max {
                    pause = core.settings.backoff_min;
                }
                dial::describe(&error)
            }
            Err(error) => {
                // The timeout was a pause already, and a longer one would delay the recovery from a partition.
                if matches!(error, dial::DialError::TimedOut(_)) {
                    pause = core.settings.backoff_min;
                }
                error.to_string()
            }
        };
        link.state.send_replace(State::Down);
        let may_be_joining = why == dial::NOT_A_MEMBER && started.elapsed() < JOIN_TIME;
        if warned || may_be_joining {
            tracing::debug!(peer = %peer.id, error = %why, "peer still unreachable");
        } else {
            tracing::warn!(peer = %peer.id, address = %link.address(), error = %why, "peer unreachable");
            warned = true;
        }
        link.history.lock().last_error = Some(why);
        // Half fixed, half random, so that nodes that lost each other at the same time do not dial at the same time.
        let jitter = core.random() % 1000;
        let half = pause / 2;
        let jittered = half + half * u32::try_from(jitter).unwrap_or(0) / 1000;
        tokio::select! {
            () = tokio::time::sleep(jittered) => {}
            () = link.dial_now.notified() => {}
        }
        pause = (pause * 2).min(core.settings.backoff_max);
    }
}
