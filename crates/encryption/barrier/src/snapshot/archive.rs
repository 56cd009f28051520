//! Snapshots as archives. Clients of Vault take a download for complete only if it is a tar archive, packed by gzip, with a
//! file `SHA256SUMS.sealed` that is not empty.
//!
//! Each part of the snapshot (see `format.rs`) is a file in the archive, and the last part has that name. So the contents of all
//! files, one after another, are the snapshot. They are encrypted, so gzip stores them without compression.

use super::format::END;
use super::writer::SnapshotWriter;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use holdfast_machine::StorageFault;
use std::io::{self, Cursor, Read, Take, Write};
use tar::{Builder, Header};

/// How data packed by gzip begins.
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// Headers in tar archives have this size, and contents are filled up to a multiple of it.
const BLOCK_BYTES: u64 = 512;

impl SnapshotWriter {
    /// The snapshot as an archive, in pieces that are not empty. Uses memory for one part.
    pub fn archived(self) -> impl Iterator<Item = Result<Vec<u8>, StorageFault>> {
        let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::none()));
        self.zip(1..).map(move |(part, number)| {
            add(&mut archive, &part?, number).map_err(|error| StorageFault(error.to_string()))
        })
    }
}

/// Adds a part. Returns what this adds to the packed archive.
fn add(archive: &mut Builder<GzEncoder<Vec<u8>>>, part: &[u8], number: u64) -> io::Result<Vec<u8>> {
    let is_last = part.first() == Some(&END);
    let name = if is_last { "SHA256SUMS.sealed".to_owned() } else { format!("part-{number:08}") };
    let mut header = Header::new_gnu();
    header.set_size(part.len() as u64);
    header.set_mode(0o600);
    archive.append_data(&mut header, name, part)?;
    if is_last {
        archive.finish()?;
        archive.get_mut().try_finish()?;
    } else {
        archive.get_mut().flush()?;
    }
    Ok(std::mem::take(archive.get_mut().get_mut()))
}

/// The snapshot in a file, which is an archive or the snapshot itself.
pub fn unpacked<'a>(mut file: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    file.by_ref().take(GZIP.len() as u64).read_to_end(&mut start)?;
    let is_archive = start == GZIP;
    let file = Cursor::new(start).chain(file);
    if !is_archive {
        return Ok(Box::new(file));
    }
    Ok(Box::new(Contents {
        archive: Stored { gzip: MultiGzDecoder::new(file.take(u64::MAX)), length: 0 },
        left: 0,
        filling: 0,
    }))
}

/// Unpacks an archive that is not compressed. Others could become much larger than what a client has sent.
struct Stored<R> {
    gzip: MultiGzDecoder<Take<R>>,
    length: u64,
}

impl<R: Read> Read for Stored<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.gzip.read(buffer)?;
        self.length += length as u64;
        let packed = u64::MAX - self.gzip.get_ref().limit();
        if self.length > packed {
            return Err(io::Error::other("the archive is compressed"));
        }
        Ok(length)
    }
}

/// The contents of all files in an archive, one after another.
struct Contents<R> {
    archive: R,
    /// What is left of the current file, and the length of what fills its last block.
    left: u64,
    filling: u64,
}

impl<R: Read> Read for Contents<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.left == 0 {
            let mut filling = self.archive.by_ref().take(self.filling);
            io::copy(&mut filling, &mut io::sink())?;
            self.filling = 0;
            let mut block = Vec::new();
            let mut next = self.archive.by_ref().take(BLOCK_BYTES);
            next.read_to_end(&mut block)?;
            // The end. The checksum was right.
            if block.is_empty() {
                return Ok(0);
            }
            // Only zeros follow the last file.
            if block.iter().any(|byte| *byte != 0) {
                let size = size_after(&block);
                self.left = size.ok_or_else(|| io::Error::other("the archive is malformed"))?;
                self.filling = self.left.wrapping_neg() % BLOCK_BYTES;
            }
        }
        let length = self.archive.by_ref().take(self.left).read(buffer)?;
        self.left -= length as u64;
        Ok(length)
    }
}

/// The size of the file that has this header.
fn size_after(header: &[u8]) -> Option<u64> {
    if header.len() as u64 != BLOCK_BYTES {
        return None;
    }
    Header::from_byte_slice(header).entry_size().ok()
}
