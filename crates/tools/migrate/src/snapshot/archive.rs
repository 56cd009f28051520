//! The file: a tar archive in gzip, whose `state.bin` contains all keys and their encrypted values.
//!
//! The keys stay in memory. The values go to a temporary file without a name, as they are.

use crate::Error;
use data_encoding::HEXLOWER;
use flate2::read::MultiGzDecoder;
use prost::Message;
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};

/// Maximum size in bytes of the state in a snapshot of Vault, which is that of a file in a plain tar archive.
const STATE_BYTES_MAX: u64 = 8 << 30;
/// Maximum size in bytes of one key and its value in a snapshot of Vault, and of a value after decompression.
pub(super) const ENTRY_BYTES_MAX: u64 = 64 << 20;
/// Maximum size in bytes of the index of a snapshot of Vault, which is in memory. Ten million keys fit.
const INDEX_BYTES_MAX: usize = 2 << 30;
/// Maximum size in bytes of the other files in a snapshot of Vault, and of what follows the last one.
const SMALL_BYTES_MAX: u64 = 1 << 20;

const AGAIN: &str = "save it again with `vault operator raft snapshot save`";
const HOLDFAST: &str = "this is a snapshot of Holdfast; use `holdfast operator snapshot restore`";
const CONSUL: &str = "this is not a snapshot of Vault's Raft storage, but perhaps of Consul; copy the data to Raft storage with `vault operator migrate`, and save a snapshot of that";

/// A message in `state.bin`.
#[derive(Message)]
pub(super) struct Pair {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
}

pub(super) struct Entry {
    pub(super) key: Box<str>,
    offset: u64,
    length: usize,
}

/// Vault's storage, still encrypted.
pub(super) struct State {
    /// Sorted by key.
    pub(super) entries: Vec<Entry>,
    values: File,
}

/// The contents of an archive whose checksums are right.
pub(super) struct Unpacked {
    pub(super) state: State,
    pub(super) index: u64,
    pub(super) sums: Vec<u8>,
    /// The checksums, encrypted by the seal.
    pub(super) sealed_sums: Vec<u8>,
}

impl State {
    pub(super) fn position(&self, key: &str) -> Option<usize> {
        self.entries.binary_search_by(|entry| (*entry.key).cmp(key)).ok()
    }

    pub(super) fn value_at(&self, position: usize) -> Result<Vec<u8>, Error> {
        let entry = &self.entries[position];
        let mut value = vec![0; entry.length];
        let (file, offset) = (&self.values, entry.offset);
        holdfast_os::ReadAt { file, offset }.read_exact(&mut value).map_err(spool_failed)?;
        Ok(value)
    }

    pub(super) fn value(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        self.position(key).map(|at| self.value_at(at)).transpose()
    }
}

/// Shows everything that is read to a function.
pub(super) struct Watched<R, F>(pub(super) R, pub(super) F);

impl<R: Read, F: FnMut(&[u8])> Read for Watched<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        (self.1)(&buffer[..count]);
        Ok(count)
    }
}

fn refused(why: &str) -> Error {
    Error::Snapshot(why.to_owned())
}

pub(super) fn damaged(what: &str) -> Error {
    Error::Snapshot(format!("the snapshot is damaged: {what}; {AGAIN}"))
}

/// The texts of the libraries may repeat parts of the file, so only those of the system are shown.
fn unreadable(why: io::Error) -> Error {
    match (why.raw_os_error(), why.kind()) {
        (Some(_), _) => Error::Snapshot(format!("cannot read the snapshot: {why}")),
        (None, io::ErrorKind::UnexpectedEof) => damaged("it is incomplete"),
        (None, _) => damaged("it cannot be unpacked"),
    }
}

fn spool_failed(why: io::Error) -> Error {
    Error::Snapshot(format!(
        "cannot use a temporary file for the encrypted records: {why}; set TMPDIR to a directory with enough room"
    ))
}

fn start_of(from: impl Read, length: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    from.take(length).read_to_end(&mut bytes).map_err(unreadable)?;
    Ok(bytes)
}

fn small(from: impl Read) -> Result<Vec<u8>, Error> {
    let bytes = start_of(from, SMALL_BYTES_MAX + 1)?;
    if bytes.len() as u64 > SMALL_BYTES_MAX {
        return Err(damaged(&format!("a part besides the state exceeds {SMALL_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

pub(super) fn unpack(mut file: impl Read) -> Result<Unpacked, Error> {
    let foreign = || {
        refused(
            "the file is not a snapshot of Vault or OpenBao; save one with `vault operator raft snapshot save`",
        )
    };
    let start = start_of(&mut file, 32)?;
    if start.starts_with(b"holdfast snapshot") {
        return Err(refused(HOLDFAST));
    } else if !start.starts_with(&[0x1f, 0x8b]) {
        return Err(foreign());
    }
    let mut archive = tar::Archive::new(MultiGzDecoder::new(start.as_slice().chain(file)));
    let (mut meta, mut state, mut sums, mut sealed_sums) = (None::<Vec<u8>>, None, None, None);
    // Otherwise the library reads extended headers of any size into memory.
    for member in archive.entries().map_err(unreadable)?.raw(true) {
        let member = member.map_err(unreadable)?;
        let name = member.path_bytes().into_owned();
        match name.as_slice() {
            b"meta.json" if meta.is_none() => meta = Some(small(member)?),
            b"SHA256SUMS" if sums.is_none() => sums = Some(small(member)?),
            b"SHA256SUMS.sealed" if sealed_sums.is_none() => sealed_sums = Some(small(member)?),
            b"state.bin" if state.is_none() => {
                let id = meta.as_deref().map(|meta| parsed(meta)["ID"].take());
                let is_other = id.is_some_and(|id| id.is_string() && id != "bolt-snapshot");
                state = Some(
                    spool(member).map_err(|why| if is_other { refused(CONSUL) } else { why })?,
                );
            }
            b"part-00000001" => return Err(refused(HOLDFAST)),
            // Go describes a file of more than 8 GiB in such a header.
            _ if member.header().entry_type().is_pax_local_extensions() => {
                return Err(refused(
                    "the snapshot has more than 8 GiB of state, or was packed again by another program",
                ));
            }
            _ => return Err(foreign()),
        }
    }
    // The checksum of gzip comes last.
    small(archive.into_inner())?;
    let (Some(meta), Some((state, state_sum)), Some(sums)) = (meta, state, sums) else {
        return Err(damaged("meta.json, state.bin or SHA256SUMS is missing"));
    };
    let meta_sum = HEXLOWER.encode(&Sha256::digest(&meta));
    for (name, sum) in [("meta.json", meta_sum), ("state.bin", state_sum)] {
        let line = format!("{sum}  {name}");
        if !sums.split(|byte| *byte == b'\n').any(|found| found == line.as_bytes()) {
            return Err(damaged(&format!("the checksum of {name} is wrong")));
        }
    }
    let index = parsed(&meta)["Index"].as_u64();
    let sealed_sums = sealed_sums.filter(|sealed| !sealed.is_empty());
    Ok(Unpacked {
        state,
        index: index.ok_or_else(|| damaged("meta.json has no index"))?,
        sums,
        sealed_sums: sealed_sums.ok_or_else(|| damaged("SHA256SUMS.sealed is missing"))?,
    })
}

/// A JSON object; null for anything else.
pub(super) fn parsed(bytes: &[u8]) -> Json {
    serde_json::from_slice(bytes).map_or(Json::Null, Json::Object)
}

/// Also returns the checksum.
fn spool(member: impl Read) -> Result<(State, String), Error> {
    let mut hash = Sha256::new();
    let mut from = BufReader::new(Watched(member, |bytes: &[u8]| hash.update(bytes)));
    let mut values = BufWriter::new(tempfile::tempfile().map_err(spool_failed)?);
    let (mut entries, mut offset, mut index_bytes) = (Vec::new(), 0_u64, 0);
    while let Some(length) = next_length(&mut from)? {
        let message = start_of(&mut from, length)?;
        if message.len() as u64 != length {
            return Err(damaged("it is incomplete"));
        }
        let pair =
            Pair::decode(message.as_slice()).map_err(|_| damaged("state.bin is malformed"))?;
        values.write_all(&pair.value).map_err(spool_failed)?;
        index_bytes += size_of::<Entry>() + pair.key.len();
        entries.push(Entry { key: pair.key.into(), offset, length: pair.value.len() });
        offset += pair.value.len() as u64;
        if index_bytes > INDEX_BYTES_MAX || offset > STATE_BYTES_MAX {
            return Err(Error::Snapshot(format!(
                "the snapshot has more than {INDEX_BYTES_MAX} bytes of keys or {STATE_BYTES_MAX} bytes of values"
            )));
        }
    }
    drop(from);
    entries.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    if entries.windows(2).any(|pair| pair[0].key == pair[1].key) {
        return Err(damaged("state.bin has a key twice"));
    }
    let values = values.into_inner().map_err(|why| spool_failed(why.into_error()))?;
    Ok((State { entries, values }, HEXLOWER.encode(&hash.finalize())))
}

/// The varint before a message; `None` at the end.
fn next_length(from: &mut impl Read) -> Result<Option<u64>, Error> {
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let mut byte = [0];
        match from.read(&mut byte).map_err(unreadable)? {
            0 if shift == 0 => return Ok(None),
            0 => return Err(damaged("it is incomplete")),
            _ => length |= u64::from(byte[0] & 0x7f) << shift,
        }
        if byte[0] < 0x80 && length <= ENTRY_BYTES_MAX {
            return Ok(Some(length));
        }
    }
    Err(damaged(&format!("a record exceeds {ENTRY_BYTES_MAX} bytes")))
}
