//! Reads and checks snapshot files. Needs no keys.

use super::archive::unpacked;
use super::format::{
    BODY_BYTES_MAX, END, END_BYTES, HEADER, MAGIC, PART_ROWS, ROWS, SnapshotEnd, SnapshotError,
    SnapshotHeader,
};
use crate::seal::SealConfig;
use holdfast_machine::{Key, Row, Space, SystemKey, VALUE_BYTES_MAX};
use holdfast_types::RecordHeader;
use holdfast_types::limits::KEY_BYTES_MAX;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};

/// Reads a snapshot part by part, and checks everything that can be checked without keys.
pub struct SnapshotReader<R> {
    source: R,
    hasher: blake3::Hasher,
    beginning: [u8; 32],
    header: SnapshotHeader,
    /// The last key so far.
    last: Key,
    records: u64,
    /// Number of bytes read.
    offset: u64,
    end: Option<SnapshotEnd>,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header. The snapshot must not be in an archive: see [`unpacked`].
    pub fn open(mut source: R) -> Result<Self, SnapshotError> {
        let mut start = Vec::new();
        let length = MAGIC.len() as u64 + 1;
        source.by_ref().take(length).read_to_end(&mut start)?;
        let layout = match start.strip_prefix(MAGIC) {
            Some(&[layout @ (1 | 2)]) => layout,
            Some([_, ..]) => return Err(SnapshotError::Version),
            _ if MAGIC.starts_with(&start) => return Err(SnapshotError::Truncated),
            _ => return Err(SnapshotError::Foreign),
        };
        let mut hasher = blake3::Hasher::new();
        hasher.update(&start);
        let (HEADER, body) = read_part(&mut source, &mut hasher)? else {
            return Err(SnapshotError::Damaged("it has no header"));
        };
        let header = SnapshotHeader::decode(layout, &body);
        let offset = start.len() + PART_HEAD_BYTES + body.len();
        Ok(Self {
            source,
            beginning: *hasher.finalize().as_bytes(),
            hasher,
            header: header.ok_or(SnapshotError::Damaged("the header is malformed"))?,
            last: Key::new(),
            records: 0,
            offset: offset as u64,
            end: None,
        })
    }

    /// The header.
    pub const fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Hash of the file up to the end of the header. Whoever does not have the file cannot know it, because the header
    /// contains random data.
    pub const fn beginning(&self) -> &[u8; 32] {
        &self.beginning
    }

    /// The end of the file, after all rows were read.
    pub const fn end(&self) -> Option<&SnapshotEnd> {
        self.end.as_ref()
    }

    /// Where the next part begins.
    pub(super) const fn offset(&self) -> u64 {
        self.offset
    }

    /// The next rows in key order. None are left after an empty list; the digest was then correct.
    pub fn next_rows(&mut self) -> Result<Vec<(Key, Row)>, SnapshotError> {
        if self.end.is_some() {
            return Ok(Vec::new());
        }
        // The hash of everything before the last part.
        let digest = self.hasher.finalize();
        match read_part(&mut self.source, &mut self.hasher)? {
            (ROWS, body) => self.rows(&body),
            (END, body) => {
                let end = SnapshotEnd::decode(&body)
                    .ok_or(SnapshotError::Damaged("the last part is malformed"))?;
                if end.digest != *digest.as_bytes() {
                    return Err(SnapshotError::Damaged("the digest is wrong"));
                }
                if end.records != self.records {
                    return Err(SnapshotError::Damaged("records are missing"));
                }
                if self.source.read(&mut [0])? != 0 {
                    return Err(SnapshotError::Damaged("it has data after its end"));
                }
                self.end = Some(end);
                Ok(Vec::new())
            }
            _ => Err(SnapshotError::Damaged("a part has an unknown kind")),
        }
    }

    /// Describes a file that was read to its end, and had these system rows.
    pub(super) fn into_snapshot(self, keys: Vec<(Key, Row)>) -> Result<Snapshot, SnapshotError> {
        // No other system rows are valid, and this is their order.
        let (Some(end), Ok([(_, keyring), (_, config)])) = (self.end, <[_; 2]>::try_from(keys))
        else {
            return Err(SnapshotError::Damaged("it has no key ring"));
        };
        let seal = SealConfig::decode(&config.value).ok_or(SnapshotError::Version)?;
        if seal.cluster != self.header.cluster {
            return Err(SnapshotError::Damaged("the header is of another cluster"));
        }
        Ok(Snapshot {
            header: self.header,
            beginning: self.beginning,
            end,
            seal,
            config: config.value,
            keyring: keyring.value,
            unverified: None,
        })
    }

    fn rows(&mut self, body: &[u8]) -> Result<Vec<(Key, Row)>, SnapshotError> {
        self.offset += (PART_HEAD_BYTES + body.len()) as u64;
        let rows = decode(body)?;
        for (key, row) in &rows {
            if *key <= self.last || !self.is_valid(key, row) {
                return Err(SnapshotError::Damaged("a row is malformed"));
            }
            self.last.clone_from(key);
        }
        if rows.is_empty() || rows.len() > PART_ROWS {
            return Err(SnapshotError::Damaged("a part has a wrong number of rows"));
        }
        Ok(rows)
    }

    /// Whether the state machine would accept the row.
    fn is_valid(&mut self, key: &[u8], row: &Row) -> bool {
        let is_record = key.first() == Some(&(Space::Record as u8));
        self.records += u64::from(is_record);
        let keys = [SystemKey::Keyring, SystemKey::SealConfig].map(SystemKey::to_bytes);
        key.len() > 1
            && key.len() <= KEY_BYTES_MAX
            && row.value.len() <= VALUE_BYTES_MAX
            && if is_record {
                RecordHeader::parse(&row.value).is_ok()
            } else {
                keys.iter().any(|known| known == key)
            }
    }
}

/// Length of a part before its body.
const PART_HEAD_BYTES: usize = 5;

/// Decodes the body of a part.
fn decode(mut body: &[u8]) -> Result<Vec<(Key, Row)>, SnapshotError> {
    let malformed = || SnapshotError::Damaged("a row is malformed");
    let mut rows = Vec::new();
    while !body.is_empty() {
        let (length, rest) = body.split_first_chunk::<2>().ok_or_else(malformed)?;
        let (key, rest) = rest
            .split_at_checked(usize::from(u16::from_be_bytes(*length)))
            .ok_or_else(malformed)?;
        let (length, rest) = rest.split_first_chunk::<4>().ok_or_else(malformed)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        let (row, rest) = rest.split_at_checked(length).ok_or_else(malformed)?;
        rows.push((key.to_vec(), Row::decode(row)?));
        body = rest;
    }
    Ok(rows)
}

/// The rows of the part at this offset, in a file that was checked before.
pub(super) fn rows_at(file: &File, offset: u64) -> Result<Vec<(Key, Row)>, SnapshotError> {
    let mut source = holdfast_os::ReadAt { file, offset };
    let (_, body) = read_part(&mut source, &mut blake3::Hasher::new())?;
    decode(&body)
}

fn read_part(
    source: &mut impl Read,
    hasher: &mut blake3::Hasher,
) -> Result<(u8, Vec<u8>), SnapshotError> {
    let mut head = [0; PART_HEAD_BYTES];
    source.read_exact(&mut head)?;
    let [kind, length @ ..] = head;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > BODY_BYTES_MAX {
        return Err(SnapshotError::Damaged("a part is too long"));
    }
    let mut body = vec![0; length];
    source.read_exact(&mut body)?;
    hasher.update(&head);
    hasher.update(&body);
    Ok((kind, body))
}

/// A snapshot that was read to its end and is not damaged.
pub struct Snapshot {
    /// Its header.
    pub header: SnapshotHeader,
    /// Its end.
    pub end: SnapshotEnd,
    /// How the cluster is unsealed after it is restored.
    pub seal: SealConfig,
    /// See [`SnapshotReader::beginning`].
    pub(super) beginning: [u8; 32],
    pub(super) config: Vec<u8>,
    pub(super) keyring: Vec<u8>,
    /// If it was folded without its keys: the MACs that the unseal must check.
    pub(super) unverified: Option<Vec<u8>>,
}

impl Snapshot {
    /// Reads a whole snapshot, which can be in an archive, and checks it.
    pub fn check(source: impl Read) -> Result<Self, SnapshotError> {
        let mut reader = SnapshotReader::open(unpacked(source)?)?;
        let mut keys = Vec::new();
        while let rows = reader.next_rows()?
            && !rows.is_empty()
        {
            keys.extend(
                rows.into_iter().filter(|(key, _)| key.first() == Some(&(Space::System as u8))),
            );
        }
        reader.into_snapshot(keys)
    }

    /// Reads only the header and the end of a file, and does not notice damage in between. Reads all of an archive.
    ///
    /// # Errors
    /// When it is not a snapshot, is incomplete, or cannot be read.
    pub fn peek(
        mut file: impl Read + Seek,
    ) -> Result<(SnapshotHeader, SnapshotEnd), SnapshotError> {
        let header = match SnapshotReader::open(&mut file).map(|reader| reader.header) {
            Err(SnapshotError::Foreign) => {
                file.rewind()?;
                let snapshot = Self::check(file)?;
                return Ok((snapshot.header, snapshot.end));
            }
            header => header?,
        };
        let length = i64::try_from(PART_HEAD_BYTES + END_BYTES).unwrap_or(i64::MAX);
        file.seek(SeekFrom::End(-length))?;
        let mut last = [0; PART_HEAD_BYTES + END_BYTES];
        file.read_exact(&mut last)?;
        let [kind, a, b, c, d, body @ ..] = last;
        let length = u32::from_be_bytes([a, b, c, d]);
        let end = SnapshotEnd::decode(&body)
            .filter(|_| kind == END && usize::try_from(length) == Ok(END_BYTES));
        Ok((header, end.ok_or(SnapshotError::Truncated)?))
    }
}
