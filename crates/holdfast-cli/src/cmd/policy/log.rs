//! Reads an audit log of Holdfast or Vault for a replay, one record at a time.

use crate::failure::{Failure, cannot};
use flate2::bufread::MultiGzDecoder;
use serde::Deserialize;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// Maximum size in bytes of a line of an audit log that is replayed against policies.
const LINE_BYTES_MAX: u64 = 64 * 1024 * 1024;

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
    pub(crate) namespace: serde_json::Value,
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
        Ok(Self {
            input,
            line: 0,
            first_damaged: None,
        })
    }

    /// The next record, which is empty if its line cannot be read.
    pub(crate) fn read(&mut self) -> io::Result<Option<Record>> {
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
            self.first_damaged.get_or_insert(self.line);
            return Ok(Some(Record::default()));
        }
        // A device's prefix, a syslog header or a byte order mark can precede the record.
        let start = line.windows(2).position(|pair| pair == b"{\"");
        let text = &line[start.unwrap_or(0)..];
        Ok(Some(serde_json::from_slice(text).unwrap_or_else(|_| {
            let is_unfinished = !line.ends_with(b"\n") && text.starts_with(b"{");
            if !is_unfinished && serde_json::from_slice::<serde_json::Value>(text).is_err() {
                self.first_damaged.get_or_insert(self.line);
            }
            Record::default()
        })))
    }
}
