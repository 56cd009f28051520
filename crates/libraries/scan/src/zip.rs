//! Reads zip archives as a stream, by the header in front of each entry (APPNOTE.TXT, section 4.3).
//!
//! So an archive needs no memory or seeking, and can begin anywhere in a file, such as behind the
//! launch script of a jar. The record at its end tells whether all entries were found.

use crate::input::Input;
use crate::tar_files::NAME_BYTES_MAX;
use std::io::{self, BufRead, Read};

const ENTRY: &[u8] = b"PK\x03\x04";
const END: &[u8] = b"PK\x05\x06";
const DESCRIPTOR: &[u8] = b"PK\x07\x08";
const HEADER_BYTES: usize = 30;
/// Enough to recognise any record.
pub(crate) const RECORD_BYTES: usize = 64;
/// Compression methods, of which the first two can be read.
pub(crate) const STORED: u16 = 0;
pub(crate) const DEFLATED: u16 = 8;
const METHODS: [u16; 11] = [STORED, DEFLATED, 1, 6, 9, 12, 14, 93, 95, 98, 99];
/// The extra field with 64-bit sizes.
const ZIP64: u16 = 1;

fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    number(bytes, at).map(u16::from_le_bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    number(bytes, at).map(u32::from_le_bytes)
}

/// The header of an entry.
pub(crate) struct Header {
    flags: u16,
    pub(crate) method: u16,
    crc: u32,
    /// Bytes of the content in the archive.
    size: u64,
    name_bytes: u16,
    extra_bytes: u16,
}

impl Header {
    /// `None` unless these bytes begin a plausible header. Programs contain its signature too.
    pub(crate) fn parse(record: &[u8]) -> Option<Self> {
        let header = Self {
            flags: u16_at(record, 6)?,
            method: u16_at(record, 8)?,
            crc: u32_at(record, 14)?,
            size: u32_at(record, 18)?.into(),
            name_bytes: u16_at(record, 26)?,
            extra_bytes: u16_at(record, 28)?,
        };
        let name_bytes = usize::from(header.name_bytes);
        let mut name = record.iter().take(RECORD_BYTES).skip(HEADER_BYTES).take(name_bytes);
        let is_plausible = record.starts_with(ENTRY)
            && *record.get(4)? < 64
            && METHODS.contains(&header.method)
            && (1..=NAME_BYTES_MAX).contains(&name_bytes)
            && !name.any(u8::is_ascii_control);
        is_plausible.then_some(header)
    }

    /// Consumes the header, and returns the entry's name.
    pub(crate) fn consume(&mut self, input: &mut Input<'_>) -> io::Result<String> {
        input.consume(HEADER_BYTES);
        let mut name = vec![0; self.name_bytes.into()];
        let mut extra = vec![0; self.extra_bytes.into()];
        input.read_exact(&mut name)?;
        input.read_exact(&mut extra)?;
        let mut at = 0;
        while let Some((id, length)) = u16_at(&extra, at).zip(u16_at(&extra, at + 2)) {
            if id == ZIP64 && self.size == u64::from(u32::MAX) {
                self.size = number(&extra, at + 12).map_or(0, u64::from_le_bytes);
            }
            at += 4 + usize::from(length);
        }
        Ok(String::from_utf8_lossy(&name).into_owned())
    }

    pub(crate) const fn is_encrypted(&self) -> bool {
        self.flags & 1 != 0
    }

    /// Whether checksum and sizes follow the content.
    const fn has_descriptor(&self) -> bool {
        self.flags & 8 != 0
    }

    /// The content of an entry that is not compressed.
    pub(crate) fn stored<'a>(&self, input: &'a mut Input<'_>) -> Box<dyn Read + 'a> {
        if self.size > 0 || !self.has_descriptor() {
            return Box::new(Read::take(input, self.size));
        }
        Box::new(Until::new(input, |record: &[u8], offset: u64| {
            let size = u32_at(record, 8).map(u64::from);
            record.starts_with(DESCRIPTOR) && size == Some(offset)
        }))
    }

    /// The checksum of the content, which was consumed.
    pub(crate) fn crc(&self, input: &mut Input<'_>) -> Option<u32> {
        if !self.has_descriptor() {
            return Some(self.crc);
        }
        let record = input.peek(RECORD_BYTES);
        u32_at(record.strip_prefix(DESCRIPTOR).unwrap_or(record), 0)
    }
}

/// The number of entries, if this record ends an archive. It is 0 if only zip64 records have it.
pub(crate) fn listed_entries(record: &[u8]) -> Option<u64> {
    let count = u16_at(record, 10).filter(|_| record.starts_with(END))?;
    Some(if count == u16::MAX { 0 } else { count.into() })
}

/// Reads up to the first record for which `stops` holds. That gets the record and its offset.
pub(crate) struct Until<'a, 'b, F> {
    input: &'a mut Input<'b>,
    offset: u64,
    stops: F,
}

impl<'a, 'b, F: FnMut(&[u8], u64) -> bool> Until<'a, 'b, F> {
    pub(crate) const fn new(input: &'a mut Input<'b>, stops: F) -> Self {
        Self { input, offset: 0, stops }
    }
}

impl<F: FnMut(&[u8], u64) -> bool> Read for Until<'_, '_, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let next = self.input.peek(2 * RECORD_BYTES);
        // Unless the stream ends here, a record in the last bytes can be incomplete.
        let decided =
            if next.len() < 2 * RECORD_BYTES { next.len() } else { next.len() - RECORD_BYTES };
        let most = decided.min(buffer.len());
        let length = memchr::memmem::find_iter(&next[..next.len().min(most + 1)], b"PK")
            .find(|at| (self.stops)(&next[*at..], self.offset + *at as u64))
            .unwrap_or(most);
        buffer[..length].copy_from_slice(&next[..length]);
        self.input.consume(length);
        self.offset += length as u64;
        Ok(length)
    }
}
