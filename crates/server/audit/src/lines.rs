//! Reads the lines of audit files from a time backwards, without reading what is newer.

use serde::Deserialize;
use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Size of the parts in which a file is read.
const BLOCK_BYTES: u64 = 256 * 1024;
/// Maximum length in bytes of a line that an audit search reads. Every valid record is shorter.
const LINE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Number of records on each side of a clock step that can have been queued during it, and so have either time.
const QUEUED_RECORDS: u64 = if cfg!(test) { 10 } else { 10_000 };
const COMPRESSED: [&str; 4] = [".gz", ".xz", ".zst", ".bz2"];

/// An audit file.
pub(crate) struct AuditFile {
    pub(crate) path: PathBuf,
    pub(crate) name: String,
    /// Time of the last change, milliseconds since the Unix epoch.
    pub(crate) modified_ms: u64,
    pub(crate) is_compressed: bool,
}

/// A device's file and those that were renamed by a rotation, such as `audit.log.1` or `audit.log-20260504`. Newest first.
pub(crate) fn rotated(path: &Path) -> Result<Vec<AuditFile>> {
    let current = path.file_name().unwrap_or_default().to_string_lossy();
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path.parent().ok_or(ErrorKind::NotFound)?)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let rest = name.strip_prefix(&*current);
        let is_rotated = |rest: &str| {
            let rest = rest.strip_prefix(['.', '-']);
            rest.is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
        };
        if !rest.is_some_and(|rest| rest.is_empty() || is_rotated(rest)) {
            continue;
        }
        let meta = entry.metadata()?;
        if !meta.is_file() {
            continue;
        }
        files.push(AuditFile {
            path: entry.path(),
            modified_ms: milliseconds(meta.modified()?),
            is_compressed: COMPRESSED.iter().any(|end| name.ends_with(end)),
            name,
        });
    }
    files.sort_by_key(|file| (file.name != current, u64::MAX - file.modified_ms));
    Ok(files)
}

fn milliseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Parses the time of a record, milliseconds since the Unix epoch.
pub(crate) fn parse_time(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

/// The number and the time of a record.
#[derive(Clone, Copy)]
pub(crate) struct Stamp {
    pub(crate) seq: u64,
    pub(crate) time_ms: u64,
}

impl Stamp {
    fn of(line: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Members {
            #[serde(default)]
            seq: u64,
            time: String,
        }
        let Members { seq, time } = serde_json::from_slice(line).ok()?;
        Some(Self { seq, time_ms: parse_time(&time)? })
    }
}

impl AuditFile {
    /// Its last record, unless it is empty or compressed.
    pub(crate) fn last(&self) -> Result<Option<Stamp>> {
        if self.is_compressed {
            return Ok(None);
        }
        let file = File::open(&self.path)?;
        let block = Lines::new(&file, 0..file.metadata()?.len()).before()?.unwrap_or_default();
        Ok(block.rsplit(|byte| *byte == b'\n').find_map(Stamp::of))
    }
}

/// When the last record of a device was written; 0 if there is none.
pub(crate) fn last_time_ms(path: &Path) -> Result<u64> {
    for file in rotated(path)? {
        match file.last()? {
            Some(last) => return Ok(last.time_ms),
            None if file.is_compressed => return Ok(file.modified_ms),
            None => {}
        }
    }
    Ok(0)
}

/// Whole lines of a file.
pub(crate) struct Section {
    pub(crate) bytes: Range<u64>,
    /// Their times ascend.
    pub(crate) is_ordered: bool,
}

/// Divides a file around the records at which the clock went back. Oldest first.
pub(crate) fn sections(file: &File, steps: &[u64]) -> Result<Vec<Section>> {
    let (mut at, length, mut all) = (0, file.metadata()?.len(), Vec::new());
    for step in steps {
        let start =
            bisect(file, at..length, |line| line.seq >= step.saturating_sub(QUEUED_RECORDS))?.start;
        let end =
            bisect(file, start..length, |line| line.seq > step.saturating_add(QUEUED_RECORDS))?.end;
        all.extend([(at..start, true), (start..end, false)]);
        at = end;
    }
    all.push((at..length, true));
    all.retain(|(bytes, _)| !bytes.is_empty());
    Ok(all.into_iter().map(|(bytes, is_ordered)| Section { bytes, is_ordered }).collect())
}

/// Narrows whole lines to a few, such that `is_later` holds for all lines after them, and for none before.
pub(crate) fn bisect(
    file: &File,
    mut bytes: Range<u64>,
    is_later: impl Fn(Stamp) -> bool,
) -> Result<Range<u64>> {
    while bytes.end - bytes.start > BLOCK_BYTES {
        match line_after(file, bytes.start.midpoint(bytes.end), bytes.end)? {
            Some((start, line)) if is_later(line) => bytes.end = start,
            Some((start, _)) => bytes.start = start,
            None => break,
        }
    }
    Ok(bytes)
}

/// Lines of a file, from the last one backwards.
pub(crate) struct Lines<'a> {
    file: &'a File,
    unread: Range<u64>,
    /// The beginning of what was read, which continues a line from before it.
    rest: Vec<u8>,
}

impl<'a> Lines<'a> {
    pub(crate) const fn new(file: &'a File, unread: Range<u64>) -> Self {
        Self { file, unread, rest: Vec::new() }
    }

    /// The next complete lines before those that were read, oldest first. At the end of the file, the last one may be incomplete.
    pub(crate) fn before(&mut self) -> Result<Option<Vec<u8>>> {
        while !self.unread.is_empty() {
            let length = (self.unread.end - self.unread.start).min(BLOCK_BYTES);
            self.unread.end -= length;
            let mut block = read(self.file, self.unread.end, length)?;
            let end = block.iter().position(|byte| *byte == b'\n');
            block.append(&mut self.rest);
            let start = match end {
                _ if self.unread.is_empty() => 0,
                Some(end) => end + 1,
                None => block.len(),
            };
            let lines = block.split_off(start);
            self.rest = block;
            if self.rest.len() > LINE_BYTES_MAX {
                return Err(Error::new(ErrorKind::InvalidData, "a line is too long"));
            }
            if !lines.is_empty() {
                return Ok(Some(lines));
            }
        }
        Ok(None)
    }
}

fn read(file: &File, at: u64, length: u64) -> Result<Vec<u8>> {
    let mut block = vec![0; usize::try_from(length).map_err(Error::other)?];
    file.read_exact_at(&mut block, at)?;
    Ok(block)
}

/// Position and stamp of the first record that begins after `at`. `None` if there is none soon.
fn line_after(file: &File, at: u64, end: u64) -> Result<Option<(u64, Stamp)>> {
    let block = read(file, at, (end - at).min(BLOCK_BYTES))?;
    let mut start = at;
    for (number, line) in block.split_inclusive(|byte| *byte == b'\n').enumerate() {
        // The first line began earlier.
        if number > 0
            && let Some(stamp) = Stamp::of(line)
        {
            return Ok(Some((start, stamp)));
        }
        start += line.len() as u64;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(second: u64) -> String {
        holdfast_types::rfc3339(holdfast_types::Date::from_unix_s(second))
    }

    /// Lines of different lengths, some longer than a block.
    fn line(second: u64) -> String {
        let length = if second % 50 == 7 { 300_000 } else { 2_000 };
        let text = "x".repeat(length);
        format!("{{\"time\":\"{}\",\"text\":\"{text}\"}}\n", time(second))
    }

    #[test]
    fn every_line_is_read_once_from_the_given_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let all: Vec<String> = (1..=1_500).map(line).collect();
        std::fs::write(&path, all.concat()).unwrap();
        for until in [0, 1, 6, 7, 750, 1_499, 2_000] {
            let file = File::open(&path).unwrap();
            let whole = 0..file.metadata().unwrap().len();
            let around = bisect(&file, whole, |line| line.time_ms > until * 1_000).unwrap();
            let mut lines = Lines::new(&file, 0..around.end);
            let mut found = Vec::new();
            while let Some(mut block) = lines.before().unwrap() {
                assert!(block.ends_with(b"\n"));
                block.append(&mut found);
                found = block;
            }
            let found = String::from_utf8(found).unwrap();
            assert!(all.concat().starts_with(&found));
            let count = u64::try_from(found.lines().count()).unwrap();
            assert!(count >= until.min(1_500), "{count} until {until}");
            assert!(count <= until + 200, "{count} until {until}");
        }
    }

    #[test]
    fn only_rotated_files_belong_to_a_device() {
        let dir = tempfile::tempdir().unwrap();
        let names =
            ["audit.log", "audit.log.1", "audit.log-20260504.gz", "audit.log.other", "audit.logs"];
        for name in names {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        std::os::unix::fs::symlink("audit.logs", dir.path().join("audit.log.2")).unwrap();
        let found = rotated(&dir.path().join("audit.log")).unwrap();
        assert_eq!(found[0].name, "audit.log");
        let mut rest: Vec<_> =
            found[1..].iter().map(|file| (&*file.name, file.is_compressed)).collect();
        rest.sort_unstable();
        assert_eq!(rest, [("audit.log-20260504.gz", true), ("audit.log.1", false)]);
    }
}
