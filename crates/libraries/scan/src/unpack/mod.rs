//! Scans one file with everything that is packed in it.
//!
//! All formats are read as streams, so memory depends only on the depth, never on a size that an
//! archive claims. Whatever is not read completely is named in the report.

use crate::format::{Format, START_BYTES};
use crate::input::Input;
use crate::report::{Place, Report};
use crate::scanner::{Found, Scanner};
use crate::tar_files::for_each_file;
use crate::zip::{self, Header, Until};
use flate2::CrcReader;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use std::cell::Cell;
use std::io::{self, Read};

/// Maximum number of bytes scanned per file or archive entry. The rest is reported as skipped.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// Maximum nesting depth of scanned archives and compression formats. A `.tar.gz` counts as two.
const DEPTH_MAX: u8 = 16;
/// Maximum number of archive entries per scanned file, including nested archives.
const ENTRIES_MAX: u32 = 1_000_000;
/// Minimum decompressed size in bytes at which the scanner limits a file's compression ratio.
const EXPANDED_BYTES_MIN: u64 = 128 << 20;
/// Maximum decompressed size of a scanned file in bytes.
const EXPANDED_BYTES_MAX: u64 = 16 << 30;
/// Maximum compression ratio of a large scanned file, against decompression bombs.
const RATIO_MAX: u64 = 250;

/// Scans a file and passes on its secrets. An entry's place is `archive!/name`.
pub(crate) fn scan_file(
    scanner: &Scanner,
    report: &Report,
    place: &Place,
    from: &mut dyn Read,
    found: &mut dyn FnMut(&Place, Found<'_>),
) -> io::Result<()> {
    let budget = Budget::default();
    let mut unpacker = Unpacker { scanner, report, budget: &budget, entries: 0, found };
    let mut packed = Metered {
        from,
        count: |read| {
            budget.packed.set(budget.packed.get() + read);
            report.add_bytes(read);
            Ok(())
        },
    };
    unpacker.file(place, &mut packed, 0)
}

/// Bytes that were read of a file, and that all its decoders have produced.
#[derive(Default)]
struct Budget {
    packed: Cell<u64>,
    expanded: Cell<u64>,
}

impl Budget {
    /// Makes a decoder fail when the file exceeds its limits.
    fn limit(&self, from: impl Read) -> impl Read {
        let count = move |read: u64| {
            let expanded = self.expanded.get() + read;
            let most = self.packed.get().saturating_mul(RATIO_MAX);
            if expanded > most.clamp(EXPANDED_BYTES_MIN, EXPANDED_BYTES_MAX) {
                return Err(io::Error::other(format!(
                    "it expands to more than {RATIO_MAX} times its size or {} GiB; unpack it first",
                    EXPANDED_BYTES_MAX >> 30
                )));
            }
            self.expanded.set(expanded);
            Ok(())
        };
        Metered { from, count }
    }
}

/// Tells `count` how many bytes each read returns, and fails if that does.
struct Metered<R, F: FnMut(u64) -> io::Result<()>> {
    from: R,
    count: F,
}

impl<R: Read, F: FnMut(u64) -> io::Result<()>> Read for Metered<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buffer)?;
        (self.count)(read as u64)?;
        Ok(read)
    }
}

struct Unpacker<'a> {
    scanner: &'a Scanner,
    report: &'a Report,
    budget: &'a Budget,
    entries: u32,
    found: &'a mut dyn FnMut(&Place, Found<'_>),
}

impl Unpacker<'_> {
    /// Returns errors of `from`, and reports those of the content.
    fn file(&mut self, place: &Place, from: &mut dyn Read, depth: u8) -> io::Result<()> {
        if depth > DEPTH_MAX {
            let text = format!("it is packed more than {DEPTH_MAX} times; unpack it first");
            return Err(io::Error::other(text));
        }
        let budget = self.budget;
        let mut input = Input::new(from);
        let format = Format::of(input.peek(START_BYTES));
        let unpacked = match format {
            Format::Gzip => {
                let decoder = MultiGzDecoder::new(&mut input);
                self.file(place, &mut budget.limit(decoder), depth + 1)
            }
            Format::Zlib => {
                let decoder = ZlibDecoder::new(&mut input);
                self.file(place, &mut budget.limit(decoder), depth + 1)
            }
            Format::Tar => for_each_file(&mut input, &mut |name, content| {
                let entry = self.entry(place, &name)?;
                let scanned = self.content(&entry, content, depth);
                self.skip_if_failed(&entry, scanned);
                Ok(())
            }),
            Format::Unsupported(name) => Err(io::Error::other(format!(
                "the format {name} is not supported; unpack or convert it first"
            ))),
            Format::Zip | Format::Other => Ok(()),
        };
        self.skip_if_failed(place, unpacked);
        // Also after a failure: what is left can contain plain text.
        let rest = self.text_and_zip(place, &mut input, format == Format::Zip, depth);
        self.skip_if_failed(place, rest);
        input.finish()
    }

    fn skip_if_failed(&self, place: &Place, result: io::Result<()>) {
        match result {
            Err(_) if self.report.allows_file(&place.file) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.report.skip(&place.file, "it is truncated");
            }
            Err(error) => self.report.skip(&place.file, &error.to_string()),
            Ok(()) => {}
        }
    }

    /// Counts an entry of an archive, and returns its place.
    fn entry(&mut self, archive: &Place, name: &str) -> io::Result<Place> {
        if self.entries == ENTRIES_MAX {
            let text = format!("it has more than {ENTRIES_MAX} entries; unpack it first");
            return Err(io::Error::other(text));
        }
        self.entries += 1;
        Ok(Place { file: format!("{}!/{name}", archive.file), ..archive.clone() })
    }

    fn content(&mut self, entry: &Place, from: &mut dyn Read, depth: u8) -> io::Result<()> {
        if self.report.allows_file(&entry.file) {
            return Ok(());
        }
        self.file(entry, from, depth + 1)
    }

    /// Scans the rest of a stream as it is, except for the entries of zip archives in it.
    fn text_and_zip(
        &mut self,
        place: &Place,
        input: &mut Input<'_>,
        is_zip: bool,
        depth: u8,
    ) -> io::Result<()> {
        let (mut entries, mut listed, mut lacks_end) = (0, 0, is_zip);
        while !input.peek(1).is_empty() {
            if let Some(mut header) = Header::parse(input.peek(zip::RECORD_BYTES)) {
                (entries, lacks_end) = (entries + 1, true);
                let entry = self.entry(place, &header.consume(input)?)?;
                let scanned = self.zip_entry(&entry, &header, input, depth);
                self.skip_if_failed(&entry, scanned);
                continue;
            }
            let text = Until::new(&mut *input, |record: &[u8], _| {
                if let Some(count) = zip::listed_entries(record).filter(|_| lacks_end) {
                    (listed, lacks_end) = (listed + count, false);
                }
                Header::parse(record).is_some()
            });
            let found = &mut |found: Found<'_>| (self.found)(place, found);
            if !self.scanner.scan(text, FILE_BYTES_MAX, found)? {
                return Err(io::Error::other("only the first GiB was read"));
            }
        }
        if lacks_end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if listed > entries {
            let text = format!("only {entries} of its {listed} zip entries could be read");
            return Err(io::Error::other(text));
        }
        Ok(())
    }

    fn zip_entry(
        &mut self,
        entry: &Place,
        header: &Header,
        input: &mut Input<'_>,
        depth: u8,
    ) -> io::Result<()> {
        let budget = self.budget;
        let crc = {
            let mut content = CrcReader::new(match header.method {
                _ if header.is_encrypted() => return Err(io::Error::other("it is encrypted")),
                zip::STORED => header.stored(input),
                zip::DEFLATED => Box::new(budget.limit(DeflateDecoder::new(&mut *input))),
                method => {
                    let text = format!("zip method {method} is not supported; unpack it first");
                    return Err(io::Error::other(text));
                }
            });
            self.content(entry, &mut content, depth)?;
            io::copy(&mut content, &mut io::sink())?;
            content.crc().sum()
        };
        if header.crc(input) != Some(crc) {
            return Err(io::Error::other("it is damaged or truncated"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
