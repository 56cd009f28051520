//! One dial: the handshake, the check of the peer's identity, and the greeting.
//!
//! In TLS 1.3 the client's handshake ends before the server has checked the client's certificate. So a connection is
//! usable only when the peer has answered the greeting, which it does only for members.

use super::codes;
use super::core::Core;
use crate::wire::{self, BOOT_LEN};
use futures::stream::{FuturesUnordered, StreamExt as _};
use holdfast_types::NodeId;
use quinn::{ConnectError, Connection, ConnectionError, ReadExactError, WriteError};
use std::net::SocketAddr;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// A connection that the peer has admitted.
#[derive(Clone)]
pub(super) struct Admitted {
    pub(super) connection: Connection,
    pub(super) address: SocketAddr,
    /// The boot id of the peer's process.
    pub(super) boot: u64,
    /// See [`Core::distrusted`].
    pub(super) distrusted: tokio_util::sync::CancellationToken,
}

/// Why a dial failed. Operators read the text in the peer's status.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("the transport is closed")]
    Closed,
    #[error("no answer over UDP within {0} ms")]
    TimedOut(u128),
    #[error("cannot dial: {}", describe_connect(.0))]
    Connect(#[from] ConnectError),
    #[error("{}", describe(.0))]
    Connection(#[from] ConnectionError),
    #[error("another node answered at this address")]
    WrongNode,
    #[error("the peer did not admit this node")]
    NotAdmitted,
}

/// Quinn calls an IPv6 address invalid if the socket has only IPv4.
fn describe_connect(error: &ConnectError) -> String {
    match error {
        ConnectError::InvalidRemoteAddress(SocketAddr::V6(address))
            if address.port() != 0 && !address.ip().is_unspecified() =>
        {
            "the peer has an IPv6 address, but this node's peer.listen has only IPv4".to_owned()
        }
        other => other.to_string(),
    }
}

impl From<WriteError> for DialError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::ConnectionLost(error) => Self::Connection(error),
            _ => Self::NotAdmitted,
        }
    }
}

impl From<ReadExactError> for DialError {
    fn from(error: ReadExactError) -> Self {
        match error {
            ReadExactError::ReadError(quinn::ReadError::ConnectionLost(error)) => {
                Self::Connection(error)
            }
            _ => Self::NotAdmitted,
        }
    }
}

/// Why a peer refuses a node that it does not know.
pub(super) const NOT_A_MEMBER: &str =
    "refused: this node is not a member of the peer's cluster configuration";

/// Describes why a connection ended.
pub(super) fn describe(error: &ConnectionError) -> String {
    match error {
        ConnectionError::ApplicationClosed(close) if close.error_code == codes::NOT_A_PEER => {
            NOT_A_MEMBER.to_owned()
        }
        ConnectionError::ApplicationClosed(close) if close.error_code == codes::SECOND_PROCESS => {
            "refused: another process with this node's certificate runs at the node's address"
                .to_owned()
        }
        ConnectionError::ApplicationClosed(close) if close.error_code == codes::CLOSING => {
            "the peer is shutting down".to_owned()
        }
        ConnectionError::TimedOut => "timed out: no packets received".to_owned(),
        other => other.to_string(),
    }
}

/// Dials a peer at all its addresses, each a moment after the one before, and returns the first connection (RFC 8305).
pub(super) async fn dial(
    core: &Core,
    to: NodeId,
    addresses: &[SocketAddr],
) -> Result<Admitted, DialError> {
    let limit = core.settings.dial_timeout;
    // However many addresses there are, each gets at least half of the time.
    let stagger = limit / 2 / u32::try_from(addresses.len().max(4)).unwrap_or(u32::MAX);
    let until = Instant::now() + limit;
    let mut attempts = FuturesUnordered::new();
    for (place, &address) in (0..).zip(addresses) {
        attempts.push(timeout_at(until, async move {
            if place > 0 {
                sleep(stagger * place).await;
            }
            dial_inner(core, to, address).await
        }));
    }
    let mut failure = DialError::Closed;
    while let Some(attempt) = attempts.next().await {
        match attempt.unwrap_or(Err(DialError::TimedOut(limit.as_millis()))) {
            Ok(admitted) => return Ok(admitted),
            // A peer's refusal tells operators more than another address's silence.
            Err(error) if matches!(failure, DialError::Closed | DialError::Connect(_)) => {
                failure = error
            }
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Like [`dial`], but starts further dials while the first is unanswered. QUIC doubles its retransmission interval, so
/// one dial alone would notice the end of a partition up to a second late.
pub(super) async fn dial_eagerly(
    core: &Core,
    to: NodeId,
    addresses: &[SocketAddr],
) -> Result<Admitted, DialError> {
    let interval = core.settings.dial_timeout / 3;
    let mut dials = FuturesUnordered::new();
    loop {
        dials.push(dial(core, to, addresses));
        if let Ok(Some(result)) = timeout(interval, dials.next()).await {
            return result;
        }
    }
}

async fn dial_inner(core: &Core, to: NodeId, address: SocketAddr) -> Result<Admitted, DialError> {
    let distrusted = core.distrusted();
    let connecting = {
        let endpoint = core.endpoint().ok_or(DialError::Closed)?;
        let name = core.cluster.node_name(to);
        let client = core.client.lock().clone();
        endpoint.connect_with(client, address, &name)?
    };
    let connection = connecting.await?;
    // TLS has checked the name. This also refuses a certificate that names several nodes.
    if core.identity_of(&connection) != Some(to) {
        connection.close(codes::NOT_A_PEER, b"not the node dialled");
        return Err(DialError::WrongNode);
    }
    let (mut send, mut recv) = connection.open_bi().await?;
    send.write_all(&wire::greeting(core.boot)).await?;
    // Fails if the peer has already read the greeting and stopped the stream.
    drop(send.finish());
    let mut boot = [0; BOOT_LEN];
    recv.read_exact(&mut boot).await?;
    Ok(Admitted { connection, address, boot: u64::from_be_bytes(boot), distrusted })
}
