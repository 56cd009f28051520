//! Framed streams between two nodes, for bulk data such as snapshots.
//!
//! Frames arrive whole and in order. A slow receiver slows the sender down, so both use bounded memory. A stream ends
//! either with [`FrameSink::finish`] or with an error. A stream that was dropped never looks complete.

use crate::contract::Refused;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_types::NodeId;
use std::time::Duration;

/// Why a stream could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The node is not a peer, or connecting to it failed.
    #[error("cannot open a stream to node {0}: no connection")]
    Unreachable(NodeId),
    /// This transport is closed or is closing.
    #[error("the transport is closed")]
    Closed,
}

/// Why a framed stream failed. After any error, drop both halves.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The frame is larger than `holdfast_types::limits::PEER_FRAME_BYTES_MAX`.
    #[error("the frame exceeds the size limit of a frame between peers")]
    TooLarge,
    /// No data moved for [`crate::Settings::stream_stall`], or no frame arrived within the given wait.
    #[error("the stream made no progress for too long")]
    Stalled,
    /// The other end dropped the stream, or it ended inside a frame.
    #[error("the other end aborted the stream")]
    Abandoned,
    /// The other end refused the stream, because it has no handler yet or too many streams.
    #[error("the peer refused the stream: {0}")]
    Refused(Refused),
    /// The connection was lost, the peer was removed, or the transport was closed.
    #[error("the stream's connection was lost")]
    Lost,
}

/// The sending half. Dropping it before [`Self::finish`] aborts the stream at the other end.
///
/// Dropping an unfinished future of this trait makes the stream unusable ([`StreamError::Abandoned`]).
pub trait FrameSink: Send {
    /// Sends one frame, and waits while the receiver is behind. Fails with [`StreamError::Stalled`] if the receiver
    /// accepts nothing for [`crate::Settings::stream_stall`].
    fn send(&mut self, frame: Bytes) -> BoxFuture<'_, Result<(), StreamError>>;

    /// Ends the stream, and waits until the other end has received everything.
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<(), StreamError>>;
}

/// The receiving half.
///
/// Dropping an unfinished future of this trait makes the stream unusable ([`StreamError::Abandoned`]).
pub trait FrameSource: Send {
    /// The next frame, or `None` after the other end has finished. `wait` limits the time until the first byte arrives.
    /// After that, [`crate::Settings::stream_stall`] applies.
    fn recv(&mut self, wait: Duration) -> BoxFuture<'_, Result<Option<Bytes>, StreamError>>;
}

/// Both halves of one stream.
pub type Frames = (Box<dyn FrameSink>, Box<dyn FrameSource>);
