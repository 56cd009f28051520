//! The interface of a transport: the calls that a node makes, and the handler that answers its peers.
//!
//! [`crate::QuicTransport`] implements it for real networks and [`crate::MemoryTransport`] for tests and simulation.
//! The tests in `tests/transport/contract` run against both.

use crate::frames::{FrameSink, FrameSource, Frames, OpenError};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_types::NodeId;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The purpose of a message. Messages on different channels do not wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// Votes, pre-votes, heartbeats, read index and pings. Small, and sent first.
    Heartbeat,
    /// Log entries.
    Log,
    /// Proposals and queries forwarded to the leader.
    Forward,
    /// Small messages about snapshots, sent last. The snapshot itself goes through [`Transport::open_stream`].
    Snapshot,
    /// Calls of the plugins on the leader, which can take long. Since format 23.
    Plugin,
}

impl Channel {
    /// Every channel, most urgent first.
    pub const ALL: [Self; 5] =
        [Self::Heartbeat, Self::Log, Self::Forward, Self::Plugin, Self::Snapshot];
}

/// Why a call has no answer.
///
/// If [`Self::outcome_unknown`] is true, the peer may have acted on the message. Never report such a call as not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no connection to that node, or it is not a peer. Nothing was sent.
    #[error("node {0} cannot be reached")]
    Unreachable(NodeId),
    /// No answer within the deadline. The peer may have acted.
    #[error("node {0} did not answer in time")]
    Timeout(NodeId),
    /// The connection ended before the answer came. The peer may have acted.
    #[error("the connection to node {0} was lost before it answered")]
    Lost(NodeId),
    /// The message or its answer exceeds the frame limit. A message that is too large was not sent. If the answer is
    /// too large, the peer has acted.
    #[error("the {what} exceeds the size limit of a frame between peers")]
    TooLarge {
        /// Which of the two.
        what: Part,
    },
    /// The peer refused the message, because its handler did or because it is busy. It did not act.
    #[error("refused by the peer: {0}")]
    Refused(Refused),
    /// This transport is closed or is closing. Nothing was sent.
    #[error("the transport is closed")]
    Closed,
}

/// One half of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// What the caller sent.
    Message,
    /// What the peer's handler returned.
    Answer,
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Message => "message",
            Self::Answer => "answer",
        })
    }
}

impl CallError {
    /// True when the peer may have acted on the message although no answer came.
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::Timeout(_) | Self::Lost(_) => true,
            Self::TooLarge { what } => *what == Part::Answer,
            Self::Unreachable(_) | Self::Refused(_) | Self::Closed => false,
        }
    }
}

/// A handler refused a message and did not act on it. The reason is sent to the caller, so it must not contain
/// secrets or stored values. It is cut at [`Refused::REASON_BYTES_MAX`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refused {
    reason: Cow<'static, str>,
}

impl Refused {
    /// Maximum size of the reason with which a node refuses a peer's message, in bytes. Longer
    /// reasons are truncated.
    pub const REASON_BYTES_MAX: usize = 256;

    /// A refusal with its reason, for the caller's operator.
    pub fn new(reason: impl Into<Cow<'static, str>>) -> Self {
        let mut reason = reason.into();
        if reason.len() > Self::REASON_BYTES_MAX {
            let cut = reason.floor_char_boundary(Self::REASON_BYTES_MAX);
            reason = Cow::Owned(reason[..cut].to_owned());
        }
        Self { reason }
    }

    /// The reason, at most [`Self::REASON_BYTES_MAX`] bytes.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

/// Answers the peers of a node. `from` is authenticated and is a peer.
pub trait Handler: Send + Sync + 'static {
    /// Answers one message.
    ///
    /// The future is dropped when the caller's deadline has passed. The handler must spawn work that has to finish.
    fn handle(
        &self,
        from: NodeId,
        channel: Channel,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Refused>>;

    /// Serves one framed stream (a snapshot) that `from` opened. Dropping either half early aborts that half at the
    /// other end.
    ///
    /// The future is dropped when the peer is removed or the transport closes.
    fn accept_stream(
        &self,
        from: NodeId,
        sink: Box<dyn FrameSink>,
        source: Box<dyn FrameSource>,
    ) -> BoxFuture<'_, ()>;

    /// Called after refusing a node that has a certificate of this cluster but is not a peer. The node listens on the
    /// address that it dials from, and it will dial again. If this node missed that `from` has joined, it can make it a
    /// peer before then.
    fn on_unknown_peer(&self, from: NodeId, address: SocketAddr) -> BoxFuture<'_, ()>;

    /// Called after refusing a process that has the certificate of `from`, while the process at the address of `from` runs.
    /// Somebody has copied the node's key, or started a copy of the machine.
    fn on_second_process(&self, _from: NodeId, _address: SocketAddr) {}
}

/// The state of this node's connection to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerState {
    /// A dial is in progress.
    Connecting,
    /// Connected, and admitted by the peer.
    Connected,
    /// The last dial failed. The next one follows within [`crate::Settings::backoff_max`].
    Unreachable,
}

/// One peer as [`Transport::status`] lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer.
    pub id: NodeId,
    /// The address that answered last, or the first one.
    pub address: SocketAddr,
    /// The state of the connection to it.
    pub state: PeerState,
    /// Smoothed round-trip time of the current connection.
    pub rtt: Option<Duration>,
    /// Number of successful connections since it became a peer.
    pub connects: u64,
    /// Why the last connection or dial failed, for an operator. Kept after a reconnect.
    pub last_error: Option<String>,
}

/// The connections of one node to its peers.
///
/// Caller contract:
/// 1. Call [`Self::serve`] once, when the handler can answer. Earlier messages are refused.
/// 2. Call [`Self::set_peers`] after every change of membership. Only peers are dialled and served.
/// 3. Await [`Self::close`] before stopping what the handler uses (Raft, the databases).
pub trait Transport: Send + Sync + 'static {
    /// The id of this node.
    fn local_id(&self) -> NodeId;

    /// Starts to answer peers with `handler`. A later call replaces the handler. [`Self::close`] drops it.
    fn serve(&self, handler: Arc<dyn Handler>);

    /// Sends one message and waits for its answer, for at most `deadline`.
    ///
    /// If there is no connection, this waits [`crate::Settings::connect_wait`] for a dial in progress and then fails
    /// with [`CallError::Unreachable`]. Dropping the future abandons the call, but the peer may still act.
    fn call(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>>;

    /// Opens a framed stream in both directions. It has its own connection, so that bulk data does not delay calls.
    fn open_stream(&self, to: NodeId) -> BoxFuture<'_, Result<Frames, OpenError>>;

    /// Replaces the set of peers. An entry for this node is ignored. Connections to removed peers are closed, and a
    /// peer is dialled again if the address in use is no longer one of its addresses. Each peer needs at least one.
    fn set_peers(&self, peers: BTreeMap<NodeId, Vec<SocketAddr>>);

    /// Smoothed round-trip time to a connected peer.
    fn rtt(&self, to: NodeId) -> Option<Duration>;

    /// The state of the connection to a peer, or `None` if the node is not a peer.
    fn peer_state(&self, to: NodeId) -> Option<PeerState>;

    /// The status of every peer, ordered by id.
    fn status(&self) -> Vec<PeerStatus>;

    /// Stops accepting messages, waits up to [`crate::Settings::drain`] for running handlers, closes every connection,
    /// drops the handler and releases the port. New calls fail with [`CallError::Closed`]. May be called again.
    fn close(&self) -> BoxFuture<'_, ()>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reason_is_cut_between_characters() {
        let refused = Refused::new("é".repeat(200));
        assert!(refused.reason().len() <= Refused::REASON_BYTES_MAX);
        assert!(refused.reason().chars().all(|c| c == 'é'));
    }

    #[test]
    fn outcome_is_unknown_only_after_sending() {
        let node = NodeId(2);
        assert!(CallError::Timeout(node).outcome_unknown());
        assert!(CallError::Lost(node).outcome_unknown());
        assert!(CallError::TooLarge { what: Part::Answer }.outcome_unknown());
        assert!(!CallError::TooLarge { what: Part::Message }.outcome_unknown());
        assert!(!CallError::Unreachable(node).outcome_unknown());
        assert!(!CallError::Refused(Refused::new("busy")).outcome_unknown());
    }
}
