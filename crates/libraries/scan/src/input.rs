//! A buffered stream whose next bytes can be examined before they are consumed.

use std::io::{self, BufRead, Read};

/// Bytes that are read at once, and the most that can be examined.
const CHUNK_BYTES: usize = 64 << 10;

/// An error ends the stream and is kept for [`Input::finish`], so that what precedes it is scanned.
pub(crate) struct Input<'a> {
    from: &'a mut dyn Read,
    buffer: Vec<u8>,
    consumed: usize,
    /// `None` while there can be more.
    ended: Option<io::Result<()>>,
}

impl<'a> Input<'a> {
    pub(crate) fn new(from: &'a mut dyn Read) -> Self {
        Self { from, buffer: Vec::new(), consumed: 0, ended: None }
    }

    /// The next bytes: at least `wanted`, unless the stream ends before.
    pub(crate) fn peek(&mut self, wanted: usize) -> &[u8] {
        if self.buffer.len() - self.consumed < wanted && self.ended.is_none() {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            let mut chunk = Read::take(&mut *self.from, CHUNK_BYTES as u64);
            match chunk.read_to_end(&mut self.buffer) {
                Ok(CHUNK_BYTES) => {}
                read => self.ended = Some(read.map(drop)),
            }
        }
        &self.buffer[self.consumed..]
    }

    /// The error that ended the stream, if any.
    pub(crate) fn finish(self) -> io::Result<()> {
        self.ended.unwrap_or(Ok(()))
    }
}

impl Read for Input<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.peek(1).read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

impl BufRead for Input<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        Ok(self.peek(1))
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
    }
}
