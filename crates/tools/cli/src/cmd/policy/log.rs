//! Reads an audit log of Holdfast or Vault for a replay, one record at a time.

use crate::failure::{Failure, cannot};
use flate2::bufread::MultiGzDecoder;
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// Maximum size in bytes of a line of an audit log that is replayed against policies.
const LINE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Docker splits longer lines into parts of this size.
const DOCKER_PART_BYTES: usize = 16 * 1024;
/// Where Docker, journald, Google Cloud Logging and log shippers put the original line.
const ENVELOPES: [&str; 5] = ["log", "MESSAGE", "jsonPayload", "textPayload", "message"];

/// The part of an audit record that decides about access.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) auth: Option<Auth>,
    pub(crate) request: Option<Requested>,
    pub(crate) error: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Auth {
    pub(crate) policies: Option<Vec<String>>,
    pub(crate) token_policies: Option<Vec<String>>,
    pub(crate) entity_id: String,
    pub(crate) display_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Requested {
    pub(crate) id: String,
    pub(crate) operation: String,
    pub(crate) path: String,
    pub(crate) remote_address: String,
    pub(crate) namespace: Json,
    pub(crate) data: Json,
    pub(crate) headers: Json,
}

/// Converts UTF-16 to UTF-8.
struct Utf16Reader {
    input: Box<dyn BufRead>,
    unit: fn([u8; 2]) -> u16,
    decoded: VecDeque<u8>,
}

impl Utf16Reader {
    fn boxed(input: Box<dyn BufRead>, unit: fn([u8; 2]) -> u16) -> Box<dyn BufRead> {
        Box::new(BufReader::new(Self { input, unit, decoded: VecDeque::new() }))
    }
}

impl Read for Utf16Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.decoded.is_empty() {
            let mut bytes = Vec::new();
            self.input.by_ref().take(4096).read_to_end(&mut bytes)?;
            let begins_pair = |last: &[u8; 2]| (0xd800..0xdc00).contains(&(self.unit)(*last));
            if bytes.last_chunk().is_some_and(begins_pair) {
                self.input.by_ref().take(2).read_to_end(&mut bytes)?;
            }
            let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(self.unit).collect();
            self.decoded = String::from_utf16_lossy(&units).into_bytes().into();
        }
        self.decoded.read(buffer)
    }
}

pub(crate) struct AuditLog {
    input: Box<dyn BufRead>,
    /// The number of the last line that was read.
    pub(crate) line: u64,
    /// The first line that is not JSON, unless it is the last one and may still be being written.
    pub(crate) first_damaged: Option<u64>,
}

impl AuditLog {
    /// `-` is standard input.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let opened = match path.to_str() {
            Some("-") => Self::new(io::stdin()),
            _ => std::fs::File::open(path).and_then(Self::new),
        };
        opened.map_err(cannot("read", path))
    }

    pub(super) fn new(input: impl Read + 'static) -> io::Result<Self> {
        let mut input: Box<dyn BufRead> = Box::new(BufReader::new(input));
        if input.fill_buf()?.starts_with(b"\x1f") {
            input = Box::new(BufReader::new(MultiGzDecoder::new(input)));
        }
        input = match input.fill_buf()? {
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Utf16Reader::boxed(input, u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Utf16Reader::boxed(input, u16::from_be_bytes),
            _ => input,
        };
        Ok(Self { input, line: 0, first_damaged: None })
    }

    /// The next record, which is empty if its line cannot be read.
    pub(crate) fn read(&mut self) -> io::Result<Option<Record>> {
        let mut inner = Vec::new();
        while let Some(line) = self.next_line()? {
            let record = self.parse(&line, !line.ends_with(b"\n"));
            let Some((name, part)) = record.request.is_none().then(|| unwrapped(&line)).flatten()
            else {
                return Ok(Some(if inner.is_empty() { record } else { self.parse(&inner, false) }));
            };
            inner.extend_from_slice(&part);
            // A character that is cut in two becomes replacement characters.
            let is_part = part.len().abs_diff(DOCKER_PART_BYTES) < 16 && !part.ends_with(b"\n");
            if name != "log" || !is_part || inner.len() as u64 > LINE_BYTES_MAX {
                return Ok(Some(self.parse(&inner, false)));
            }
        }
        Ok((!inner.is_empty()).then(|| self.parse(&inner, true)))
    }

    /// The next line that is not blank. It is empty if it is too long, or cut off in an archive.
    fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            line.clear();
            self.line += 1;
            let mut limited = self.input.by_ref().take(LINE_BYTES_MAX);
            match limited.read_until(b'\n', &mut line) {
                Ok(0) => return Ok(None),
                Ok(_) if limited.limit() > 0 || line.ends_with(b"\n") => continue,
                Ok(_) => _ = self.input.skip_until(b'\n')?,
                Err(cut) if cut.kind() == io::ErrorKind::UnexpectedEof => {
                    self.input = Box::new(io::empty())
                }
                Err(error) => return Err(error),
            }
            return Ok(Some(Vec::new()));
        }
        Ok(Some(line))
    }

    fn parse(&mut self, line: &[u8], is_last: bool) -> Record {
        let text = without_prefix(line);
        serde_json::from_slice(text).unwrap_or_else(|_| {
            let is_unfinished = is_last && text.starts_with(b"{");
            if !is_unfinished && serde_json::from_slice::<Json>(text).is_err() {
                self.first_damaged.get_or_insert(self.line);
            }
            Record::default()
        })
    }
}

/// A device's prefix, a syslog header or a byte order mark can precede the record.
fn without_prefix(line: &[u8]) -> &[u8] {
    let begins =
        |at: &usize| line[*at] == b'{' && line[at + 1..].trim_ascii_start().starts_with(b"\"");
    &line[(0..line.len()).find(begins).unwrap_or(0)..]
}

/// The member of an envelope that has the original line, and that line.
fn unwrapped(line: &[u8]) -> Option<(&'static str, Vec<u8>)> {
    let mut envelope: Json = serde_json::from_slice(without_prefix(line)).ok()?;
    let name = ENVELOPES.into_iter().find(|name| envelope.get(name).is_some())?;
    let mut content = envelope[name].take();
    // Google's agent puts a line that it has not parsed there.
    if let Some(message) = content.get_mut("message") {
        content = message.take();
    }
    let bytes = match content {
        Json::String(text) => text.into_bytes(),
        // journald's form of a text with unprintable characters.
        Json::Array(_) => serde_json::from_value(content).ok()?,
        _ => content.to_string().into_bytes(),
    };
    Some((name, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn records_are_read_in_utf16_and_from_envelopes() {
        let path = format!("é{}", "a".repeat(DOCKER_PART_BYTES));
        let record = json!({ "type": "request", "request": { "path": path } });
        let line = format!("{record}\n");
        let (start, end) = line.split_at(DOCKER_PART_BYTES);
        let lines = [
            json!({ "log": start }),
            json!({ "log": end }),
            json!({ "MESSAGE": line }),
            json!({ "MESSAGE": line.as_bytes() }),
            json!({ "textPayload": line }),
            json!({ "jsonPayload": record }),
            json!({ "jsonPayload": { "message": line } }),
            json!({ "log": start }),
        ];
        let text = lines.map(|line| line.to_string()).join("\r\n");
        let marked = format!("\u{feff}{text}");
        for bytes in [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.into_bytes(),
        ] {
            let mut log = AuditLog::new(io::Cursor::new(bytes)).unwrap();
            for _ in 0..6 {
                assert_eq!(log.read().unwrap().unwrap().request.unwrap().path, path);
            }
            assert!(log.read().unwrap().unwrap().request.is_none());
            assert!(log.read().unwrap().is_none());
        }
    }
}
