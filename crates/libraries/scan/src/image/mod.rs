//! Scans a container image as `docker save` writes it: a tar archive of layers, each an archive too, and of settings, which
//! contain environment variables. Files that a later layer deletes are scanned as well.

use crate::Error;
use crate::format::{Format, START_BYTES};
use crate::report::{Place, Report};
use crate::scanner::Scanner;
use crate::tar_files::for_each_file;
use flate2::read::MultiGzDecoder;
use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

/// Maximum decompressed size in bytes of all layers of a scanned container image.
const BYTES_MAX: u64 = 64 << 30;
/// Maximum number of files per scanned container image.
const ENTRIES_MAX: u32 = 4_000_000;
const LAYER_CHARS: usize = 12;

/// Scans the files in all layers.
///
/// # Errors
/// When the file is no image. Parts of an image that cannot be read are listed in the report.
pub fn scan_image(scanner: &Scanner, path: &Path, report: &Report) -> Result<(), Error> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(Error::read(&*name))?;
    let image = Image { scanner, report, entries: Cell::new(0), bytes: Cell::new(0) };
    match image.scan_archive(&mut BufReader::new(file), None) {
        Err(error) if image.entries.get() > 0 => report.skip(&name, &error.to_string()),
        scanned => scanned.map_err(Error::read(name))?,
    }
    Ok(())
}

struct Image<'a> {
    scanner: &'a Scanner,
    report: &'a Report,
    entries: Cell<u32>,
    bytes: Cell<u64>,
}

impl Image<'_> {
    fn scan_archive(&self, from: &mut dyn Read, layer: Option<&str>) -> io::Result<()> {
        for_each_file(from, &mut |name, content| {
            self.entries.set(self.entries.get() + 1);
            if self.entries.get() > ENTRIES_MAX {
                return Err(io::Error::other("it has more than 4 million files"));
            }
            if layer.is_some() {
                return self.scan_plain(content, name, layer);
            }
            if let Err(error) = self.scan_blob(content, &name, true) {
                self.report.skip(&name, &error.to_string());
            }
            Ok(())
        })
    }

    /// Scans a layer, or a file with settings.
    fn scan_blob(&self, from: &mut dyn Read, file: &str, can_be_gzip: bool) -> io::Result<()> {
        let mut limited = Limited { from, bytes: &self.bytes };
        let start = beginning(&mut limited)?;
        let mut whole = start.as_slice().chain(limited);
        match Format::of(&start) {
            Format::Tar => self.scan_archive(&mut whole, Some(&layer_name(file))),
            Format::Gzip if can_be_gzip => {
                self.scan_blob(&mut MultiGzDecoder::new(whole), file, false)
            }
            _ => self.scan_plain(&mut whole, file.to_owned(), None),
        }
    }

    fn scan_plain(&self, from: &mut dyn Read, file: String, layer: Option<&str>) -> io::Result<()> {
        let place = Place { file, commit: None, layer: layer.map(str::to_owned) };
        self.report.scan(self.scanner, &place, from)
    }
}

/// Stops at the limit for all layers, so that a small file cannot decompress without end.
struct Limited<'a> {
    from: &'a mut dyn Read,
    bytes: &'a Cell<u64>,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buffer)?;
        let bytes = self.bytes.get() + u64::try_from(read).unwrap_or(u64::MAX);
        self.bytes.set(bytes);
        if bytes > BYTES_MAX {
            return Err(io::Error::other("it has more than 64 GiB"));
        }
        Ok(read)
    }
}

/// Enough of a file to recognise its format.
fn beginning(from: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::with_capacity(START_BYTES);
    from.take(START_BYTES as u64).read_to_end(&mut start)?;
    Ok(start)
}

/// `ID/layer.tar` or `blobs/sha256/ID`, shortened as Docker shows it.
fn layer_name(file: &str) -> String {
    let id = file.strip_suffix("/layer.tar").unwrap_or(file);
    id.rsplit('/').next().unwrap_or(id).chars().take(LAYER_CHARS).collect()
}

#[cfg(test)]
mod tests;
