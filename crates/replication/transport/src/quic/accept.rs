//! Accepts connections from peers: limits handshakes, checks certificate and membership, then serves streams.
//!
//! While a node runs, its certificate is accepted only from the process at its address. So a copied key is of no use
//! until the node stops.

use super::codes;
use super::core::{Core, Peer};
use super::dial;
use super::handshakes::{Handshakes, Source};
use super::serve;
use crate::wire::{BOOT_LEN, Kind};
use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream};
use std::net::SocketAddr;
use std::sync::Arc;

/// Accepts connections until the transport closes.
pub(super) async fn run(core: Arc<Core>, endpoint: Endpoint) {
    let handshakes = Arc::new(Handshakes::default());
    while let Some(Some(incoming)) = core.closing.run_until_cancelled(endpoint.accept()).await {
        let source = source_of(&core, &incoming);
        let Some(slot) = handshakes.begin(source) else {
            if source == Source::Unverified {
                // Costs no memory. The client starts again with a token that verifies its address. An unverified
                // handshake can always be retried (`Incoming::may_retry`).
                drop(incoming.retry());
            } else {
                tracing::debug!(address = %incoming.remote_address(), "too many handshakes");
                incoming.refuse();
            }
            continue;
        };
        let core = core.clone();
        core.clone().tasks.spawn(async move {
            let distrusted = core.distrusted();
            let admitted = admit(&core, incoming);
            let admitted = tokio::time::timeout(core.settings.dial_timeout, admitted);
            let admitted = core.closing.run_until_cancelled(admitted).await;
            drop(slot);
            if let Some(Ok(Some(inbound))) = admitted {
                tokio::select! {
                    () = inbound.serve(&core) => {}
                    () = super::core::close_when_distrusted(&distrusted, &inbound.connection) => {}
                }
                inbound.peer.remove_inbound(&inbound.connection);
            }
        });
    }
}

fn source_of(core: &Core, incoming: &Incoming) -> Source {
    let address = incoming.remote_address();
    if !incoming.remote_address_validated() {
        return Source::Unverified;
    }
    core.peer_at(address).map_or_else(|| Source::host(address.ip()), Source::Member)
}

/// A connection that a member made.
struct Inbound {
    peer: Arc<Peer>,
    /// The process that made it.
    boot: u64,
    connection: Connection,
}

async fn admit(core: &Core, incoming: Incoming) -> Option<Inbound> {
    let address = incoming.remote_address();
    let connection = match incoming.accept().ok()?.await {
        Ok(connection) => connection,
        Err(error) => {
            tracing::debug!(%address, %error, "peer handshake failed");
            return None;
        }
    };
    let id = core.identity_of(&connection);
    let Some(peer) = id.and_then(|id| core.peer(id)) else {
        let node = id.map(|id| id.0);
        if id.is_some_and(|id| core.may_be_joining(id)) {
            tracing::debug!(%address, node, "refused connection from a node that may be joining");
        } else {
            tracing::warn!(%address, node, "refused connection from unknown node");
        }
        connection.close(codes::NOT_A_PEER, b"not a member of this cluster");
        if let (Some(id), Some(handler)) = (id, core.handler()) {
            handler.on_unknown_peer(id, address).await;
        }
        return None;
    };
    let Some(boot) = greet(core, &connection).await else {
        connection.close(codes::PROTOCOL, b"the first stream must be a greeting");
        return None;
    };
    peer.add_inbound(boot, connection.clone());
    Some(Inbound { peer, boot, connection })
}

/// Reads the greeting and answers it. Returns the boot id of the peer's process.
async fn greet(core: &Core, connection: &Connection) -> Option<u64> {
    let (mut send, mut recv) = connection.accept_bi().await.ok()?;
    if kind_of(&mut recv).await? != Kind::Greeting {
        return None;
    }
    let mut boot = [0; BOOT_LEN];
    recv.read_exact(&mut boot).await.ok()?;
    send.write_all(&core.boot.to_be_bytes()).await.ok()?;
    send.finish().ok()?;
    Some(u64::from_be_bytes(boot))
}

async fn kind_of(recv: &mut RecvStream) -> Option<Kind> {
    let mut kind = [0];
    recv.read_exact(&mut kind).await.ok()?;
    let [kind] = kind;
    Kind::from_byte(kind)
}

impl Inbound {
    /// Serves streams until the connection ends, the peer is removed, or the transport stops.
    async fn serve(&self, core: &Arc<Core>) {
        let Self { peer, connection, .. } = self;
        // If no process is known, the check waits for the first stream. Otherwise two nodes that check each other would
        // dial in turns, because a check is a connection without further streams.
        let mut is_checked = false;
        if peer.link().boot().is_some() {
            is_checked = true;
            if !self.is_genuine(core).await {
                return;
            }
        } else {
            peer.link().on_peer_connected(self.boot);
        }
        while let Some((send, recv)) = next_stream(core, peer, connection).await {
            if !std::mem::replace(&mut is_checked, true) && !self.is_genuine(core).await {
                return;
            }
            // The check takes as long as a dial, and the peer may have been removed meanwhile.
            if peer.removed.is_cancelled() {
                break;
            }
            let (core, peer) = (core.clone(), peer.clone());
            core.clone().handlers.spawn(async move {
                serve_stream(&core, &peer, send, recv).await;
            });
        }
        // `removed` is also cancelled at shutdown. The peer must not be told then that it was removed.
        if peer.removed.is_cancelled() && !core.stopped.is_cancelled() {
            connection.close(codes::NOT_A_PEER, b"removed from this cluster");
        }
    }

    /// Refuses a process that has the peer's certificate while the peer itself runs.
    async fn is_genuine(&self, core: &Core) -> bool {
        let runs = self.runs_at_the_address(core);
        match core.stopped.run_until_cancelled(runs).await {
            Some(true) => {
                self.peer.link().on_peer_connected(self.boot);
                true
            }
            Some(false) => {
                let (node, address) = (self.peer.id, self.connection.remote_address());
                tracing::debug!(%node, %address, "refused connection from duplicate node");
                self.connection
                    .close(codes::SECOND_PROCESS, b"another process runs at the node's address");
                if let Some(handler) = core.handler() {
                    handler.on_second_process(node, address);
                }
                false
            }
            None => false,
        }
    }

    /// Whether the process that made this connection is the one at the peer's address, or there is none.
    async fn runs_at_the_address(&self, core: &Core) -> bool {
        let link = self.peer.link();
        if link.boot() == Some(self.boot) {
            return true;
        }
        match dial::dial(core, self.peer.id, &link.addresses()).await {
            Ok(found) => {
                found.connection.close(codes::DONE, b"checked");
                link.learn(None);
                found.boot == self.boot
            }
            Err(_) => {
                // A process that is gone does not keep its connection alive.
                if let Some(known) = link.current().filter(|known| known.boot != self.boot) {
                    let wait = core.settings.idle_timeout;
                    if tokio::time::timeout(wait, known.connection.closed()).await.is_err() {
                        return false;
                    }
                }
                let remote = self.connection.remote_address();
                link.learn(Some(SocketAddr::new(remote.ip().to_canonical(), remote.port())));
                true
            }
        }
    }
}

async fn next_stream(
    core: &Core,
    peer: &Peer,
    connection: &Connection,
) -> Option<(SendStream, RecvStream)> {
    tokio::select! {
        biased;
        () = peer.removed.cancelled() => None,
        // Accepts no new streams, but keeps the connection until the running handlers have answered.
        () = core.closing.cancelled() => {
            peer.removed.cancelled().await;
            None
        }
        stream = connection.accept_bi() => stream.ok(),
    }
}

async fn serve_stream(core: &Arc<Core>, peer: &Arc<Peer>, mut send: SendStream, recv: RecvStream) {
    let mut recv = recv;
    let kind = tokio::time::timeout(core.settings.dial_timeout, kind_of(&mut recv)).await;
    match kind {
        Ok(Some(Kind::Message(channel))) => serve::message(core, peer, channel, send, recv).await,
        Ok(Some(Kind::Frames)) => serve::frames(core, peer, send, recv).await,
        Ok(Some(Kind::Greeting) | None) | Err(_) => {
            // Fails only if the stream is closed already.
            drop(send.reset(codes::PROTOCOL));
            drop(recv.stop(codes::PROTOCOL));
        }
    }
}
