//! Sends one message and reads its answer. Each message has its own stream, because streams are cheap and do not
//! block each other.

use super::codes;
use crate::contract::{CallError, Channel, Part, Refused};
use crate::wire::{self, ANSWER_HEADER_LEN, Status};
use bytes::Bytes;
use holdfast_types::NodeId;
use holdfast_types::limits::PEER_FRAME_BYTES_MAX;
use quinn::{Connection, ReadError, ReadToEndError, WriteError};
use std::time::Duration;

/// The priority of a channel's streams when several have data to send.
pub(super) fn priority(channel: Channel) -> i32 {
    match channel {
        Channel::Heartbeat => 10,
        Channel::Log | Channel::Forward => 0,
        Channel::Plugin => -5,
        Channel::Snapshot => -10,
    }
}

/// Sends one message and reads its answer. `deadline` is sent to the peer; the caller enforces it here.
pub(super) async fn exchange(
    connection: &Connection,
    to: NodeId,
    channel: Channel,
    body: Bytes,
    deadline: Duration,
) -> Result<Bytes, CallError> {
    let (mut send, mut recv) =
        connection.open_bi().await.map_err(|_| CallError::Unreachable(to))?;
    // Fails only on a closed stream, and then the write fails too.
    drop(send.set_priority(priority(channel)));
    let header = wire::message_header(channel, deadline, body.len());
    let header = Bytes::copy_from_slice(&header);
    match send.write_all_chunks(&mut [header, body]).await {
        Ok(()) => drop(send.finish()),
        // A peer that refuses the message stops reading it. Its answer has the reason.
        Err(WriteError::Stopped(_)) => {}
        Err(_) => return Err(CallError::Lost(to)),
    }
    let answer = recv.read_to_end(ANSWER_HEADER_LEN + PEER_FRAME_BYTES_MAX);
    let answer = match answer.await {
        Ok(answer) => Bytes::from(answer),
        Err(ReadToEndError::TooLong) => {
            return Err(CallError::TooLarge { what: Part::Answer });
        }
        Err(ReadToEndError::Read(ReadError::Reset(codes::TIMED_OUT))) => {
            return Err(CallError::Timeout(to));
        }
        Err(ReadToEndError::Read(_)) => return Err(CallError::Lost(to)),
    };
    read_answer(to, &answer)
}

fn read_answer(to: NodeId, answer: &Bytes) -> Result<Bytes, CallError> {
    // A truncated answer: the peer's handler panicked.
    let status = wire::parse_answer(answer).ok_or(CallError::Lost(to))?;
    let body = answer.slice(ANSWER_HEADER_LEN..);
    match status {
        Status::Answered => Ok(body),
        Status::Refused => {
            Err(CallError::Refused(Refused::new(String::from_utf8_lossy(&body).into_owned())))
        }
        Status::MessageTooLarge => Err(CallError::TooLarge { what: Part::Message }),
        Status::AnswerTooLarge => Err(CallError::TooLarge { what: Part::Answer }),
    }
}
