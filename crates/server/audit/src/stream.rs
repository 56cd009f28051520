//! The node's standard output or standard error as the target of a device.
//!
//! A stream cannot be read back, so a small file keeps the position of its last line. The hash
//! chain then continues after a restart, and captured output can be verified like a file.

use crate::chain::Link;
use crate::log::lock;
use std::fs::{File, OpenOptions};
use std::io::{Read, Result, Write, stderr, stdout};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

/// Size of the position file. It is overwritten in place, which also works on a full disk.
const POSITION_BYTES: usize = 128;

/// A standard stream of the process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standard {
    Output,
    Error,
}

/// A stream to which one thread writes lines.
pub(crate) struct Stream {
    to: Standard,
    path: PathBuf,
    position: Option<File>,
}

impl Stream {
    /// `path` is the file for the position.
    pub(crate) const fn new(to: Standard, path: PathBuf) -> Self {
        Self { to, path, position: None }
    }

    /// Returns the position of the last line that was written, the first time only.
    pub(crate) fn open(&mut self) -> Result<Option<Link>> {
        if self.position.is_some() {
            return Ok(None);
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
            .open(&self.path)?;
        lock(&file)?;
        let mut stored = Vec::new();
        (&file).take(POSITION_BYTES as u64).read_to_end(&mut stored)?;
        let is_null = match self.to {
            Standard::Output => is_null_device(stdout().as_fd()),
            Standard::Error => is_null_device(stderr().as_fd()),
        };
        if is_null.unwrap_or(false) {
            tracing::warn!("audit records are lost: the device's stream is /dev/null");
        }
        self.position = Some(file);
        Ok(Some(parse(&stored).unwrap_or_default()))
    }

    /// Writes lines, of which `last` is the position. Blocks while nobody reads the stream.
    pub(crate) fn append(&self, lines: &[u8], last: &Link) -> Result<()> {
        match self.to {
            Standard::Output => {
                let mut out = stdout().lock();
                out.write_all(lines)?;
                out.flush()?;
            }
            Standard::Error => stderr().write_all(lines)?,
        }
        let position = format!("{} {}", last.seq, last.hash);
        let position = format!("{position:POSITION_BYTES$}");
        // The records are written, so their requests must not fail.
        if let Some(file) = &self.position
            && let Err(error) = file.write_all_at(position.as_bytes(), 0)
        {
            tracing::warn!(%error, "cannot save the position of an audit stream");
        }
        Ok(())
    }
}

fn parse(stored: &[u8]) -> Option<Link> {
    let (seq, hash) = str::from_utf8(stored).ok()?.trim_end().split_once(' ')?;
    Some(Link { seq: seq.parse().ok()?, hash: hash.to_owned() })
}

fn is_null_device(stream: BorrowedFd<'_>) -> Result<bool> {
    let own = File::from(stream.try_clone_to_owned()?).metadata()?;
    Ok(own.file_type().is_char_device() && own.rdev() == std::fs::metadata("/dev/null")?.rdev())
}
