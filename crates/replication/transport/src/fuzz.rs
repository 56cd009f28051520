//! The fuzz target of the messages between nodes.

use crate::wire::{self, ANSWER_HEADER_LEN, Kind};
use holdfast_types::limits::PEER_FRAME_BYTES_MAX;

/// Reads the input as a stream and as an answer. Returns the body of the message or first frame, if it is complete.
///
/// # Panics
/// When an accepted header does not encode to the same bytes.
#[must_use]
pub fn frame(input: &[u8]) -> Option<&[u8]> {
    if let Some(status) = wire::parse_answer(input) {
        let (header, body) = input.split_at(ANSWER_HEADER_LEN);
        assert_eq!(wire::answer_header(status, body.len()), header);
    }
    let (first, rest) = input.split_first()?;
    let kind = Kind::from_byte(*first)?;
    assert_eq!(kind.to_byte(), *first);
    let (header, size, body) = match kind {
        Kind::Greeting => return None,
        Kind::Message(channel) => {
            let (header, body) = rest.split_first_chunk()?;
            let (deadline, size) = wire::parse_message_header(*header);
            let size = Some(size).filter(|size| *size <= PEER_FRAME_BYTES_MAX)?;
            (wire::message_header(channel, deadline, size).to_vec(), size, body)
        }
        Kind::Frames => {
            let (header, body) = rest.split_first_chunk()?;
            let size = Some(wire::parse_size(*header));
            let size = size.filter(|size| *size <= PEER_FRAME_BYTES_MAX)?;
            ([&[*first][..], &wire::frame_header(size)].concat(), size, body)
        }
    };
    assert!(input.starts_with(&header));
    body.get(..size)
}
