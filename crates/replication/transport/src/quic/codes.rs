//! The codes with which connections and streams are closed. They are part of the protocol: never renumber them.

use crate::contract::Refused;
use crate::frames::StreamError;
use quinn::{ConnectionError, VarInt};

/// The node is shutting down.
pub(super) const CLOSING: VarInt = VarInt::from_u32(0);
/// The other end is not a member of the cluster.
pub(super) const NOT_A_PEER: VarInt = VarInt::from_u32(1);
/// The other end violated the protocol.
pub(super) const PROTOCOL: VarInt = VarInt::from_u32(2);
/// A newer connection replaces this one.
pub(super) const REPLACED: VarInt = VarInt::from_u32(3);
/// A framed stream was dropped before its end.
pub(super) const ABANDONED: VarInt = VarInt::from_u32(4);
/// The caller's deadline passed while the handler ran.
pub(super) const TIMED_OUT: VarInt = VarInt::from_u32(5);
/// Too many framed streams.
pub(super) const BUSY: VarInt = VarInt::from_u32(6);
/// The node has no handler yet.
pub(super) const STARTING: VarInt = VarInt::from_u32(7);
/// Both halves of a framed stream are complete.
pub(super) const DONE: VarInt = VarInt::from_u32(8);
/// Another process with the same certificate runs at the node's address.
pub(super) const SECOND_PROCESS: VarInt = VarInt::from_u32(9);

/// The error for a stream that was reset or stopped with a code.
pub(super) fn stream_error(code: VarInt) -> StreamError {
    match code {
        BUSY => StreamError::Refused(Refused::new("too many streams from this node are open")),
        STARTING => StreamError::Refused(Refused::new("the node is starting")),
        CLOSING => StreamError::Lost,
        _ => StreamError::Abandoned,
    }
}

/// The error for a framed stream whose connection was lost.
pub(super) fn stream_error_of_loss(error: &ConnectionError) -> StreamError {
    match error {
        ConnectionError::ApplicationClosed(close) if close.error_code == ABANDONED => {
            StreamError::Abandoned
        }
        _ => StreamError::Lost,
    }
}
