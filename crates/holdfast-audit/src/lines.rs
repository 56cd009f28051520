//! Reads the lines of audit files from a time backwards, without reading what is newer.

use serde::Deserialize;
use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Size of the parts in which a file is read.
const BLOCK_BYTES: u64 = 256 * 1024;
/// Maximum length in bytes of a line that an audit search reads. Every valid record is shorter.
const LINE_BYTES_MAX: usize = 8 * 1024 * 1024;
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

/// The lines of a file, from a position backwards.
pub(crate) struct Lines {
    file: File,
    /// Everything from here on was read.
    at: u64,
    /// The beginning of what was read, which continues a line from before it.
    rest: Vec<u8>,
}

impl Lines {
    /// Begins after the last line that is not newer than `until_ms`, or somewhat later.
    pub(crate) fn until(path: &Path, until_ms: u64) -> Result<Self> {
        let file = File::open(path)?;
        let (mut low, mut high) = (0, file.metadata()?.len());
        while high - low > BLOCK_BYTES {
            let middle = low.midpoint(high);
            match line_after(&file, middle, high)? {
                Some((start, time_ms)) if time_ms > until_ms => high = start,
                Some((start, _)) => low = start,
                None => break,
            }
        }
        Ok(Self {
            file,
            at: high,
            rest: Vec::new(),
        })
    }

    /// The next complete lines before those that were read, oldest first. At the end of the file, the last one may be incomplete.
    pub(crate) fn before(&mut self) -> Result<Option<Vec<u8>>> {
        while self.at > 0 {
            let length = self.at.min(BLOCK_BYTES);
            self.at -= length;
            let mut block = read(&self.file, self.at, length)?;
            let end = block.iter().position(|byte| *byte == b'\n');
            block.append(&mut self.rest);
            let start = match end {
                _ if self.at == 0 => 0,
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

/// Position and time of the first record that begins after `at`. `None` if there is none soon.
fn line_after(file: &File, at: u64, end: u64) -> Result<Option<(u64, u64)>> {
    #[derive(Deserialize)]
    struct Stamp {
        time: String,
    }
    let block = read(file, at, (end - at).min(BLOCK_BYTES))?;
    let mut start = at;
    for (number, line) in block.split_inclusive(|byte| *byte == b'\n').enumerate() {
        // The first line began earlier.
        if number > 0
            && let Ok(stamp) = serde_json::from_slice::<Stamp>(line)
            && let Some(time_ms) = parse_time(&stamp.time)
        {
            return Ok(Some((start, time_ms)));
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
            let mut lines = Lines::until(&path, until * 1_000).unwrap();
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
        let names = [
            "audit.log",
            "audit.log.1",
            "audit.log-20260504.gz",
            "audit.log.other",
            "audit.logs",
        ];
        for name in names {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        std::os::unix::fs::symlink("audit.logs", dir.path().join("audit.log.2")).unwrap();
        let found = rotated(&dir.path().join("audit.log")).unwrap();
        assert_eq!(found[0].name, "audit.log");
        let mut rest: Vec<_> = found[1..]
            .iter()
            .map(|file| (&*file.name, file.is_compressed))
            .collect();
        rest.sort_unstable();
        assert_eq!(
            rest,
            [("audit.log-20260504.gz", true), ("audit.log.1", false)]
        );
    }
}
