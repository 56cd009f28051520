//! Writes the files that users name, for the agent and for every command. `cargo xtask tidy` refuses other ways.
//!
//! Symbolic links are followed and stay in place. Pipes, devices and descriptors such as `/dev/stdout` are streams: they
//! get the bytes directly, and are never replaced or removed.

#[cfg(target_os = "linux")]
mod destination;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

#[cfg(target_os = "linux")]
pub use destination::Destination;
#[cfg(not(target_os = "linux"))]
pub use portable::Destination;

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

static HAS_TAKEN_STDOUT: AtomicBool = AtomicBool::new(false);

/// How a regular file is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Atomically, with mode 0600. An existing file is an error.
    New,
    /// Atomically, with mode 0600. Other hard links keep the old content, because they may be backups.
    Replace,
    /// Like [`Self::Replace`], for a daemon: it also replaces another user's link, and does not wait for a FIFO's reader.
    Unattended,
    /// In place, so that mode, owner and hard links stay. Not for secrets.
    Public,
    /// At its end, for logs. A new file has mode 0640.
    Append,
}

/// An open file or stream. Dropping it before [`Self::finish`] discards an atomic write.
#[derive(Debug)]
pub struct OutputFile {
    file: File,
    destination: Destination,
    mode: WriteMode,
    /// The name under which an atomic write collects the content.
    temporary: Option<String>,
}

impl OutputFile {
    /// Writes a whole file.
    ///
    /// # Errors
    /// As [`Self::open`] and [`Self::finish`], and when the write fails.
    pub fn save(path: &Path, mode: WriteMode, content: impl AsRef<[u8]>) -> io::Result<()> {
        let output = Self::open(path, mode)?;
        output.as_file().write_all(content.as_ref())?;
        output.finish()
    }

    /// What to write to.
    #[must_use]
    pub const fn as_file(&self) -> &File {
        &self.file
    }

    /// Whether the content goes into a new file, which gets its name in [`Self::finish`].
    #[must_use]
    pub const fn is_atomic(&self) -> bool {
        self.temporary.is_some()
    }

    /// Where a command prints: standard output, or standard error once an output file has taken its place.
    #[must_use]
    pub fn messages() -> Box<dyn Write> {
        if HAS_TAKEN_STDOUT.load(Ordering::Relaxed) {
            Box::new(io::stderr().lock())
        } else {
            Box::new(io::stdout().lock())
        }
    }
}

fn foreign(name: &std::ffi::OsStr) -> io::Error {
    let text = format!(
        "{} is a link or a pipe of another user; remove it, or name its target",
        name.display()
    );
    io::Error::new(ErrorKind::PermissionDenied, text)
}

fn exists() -> io::Error {
    let text = "it already exists; choose another name";
    io::Error::new(ErrorKind::AlreadyExists, text)
}
