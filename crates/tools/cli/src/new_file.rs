//! Files that only their owner can read, for keys and tokens.

pub use holdfast_agent::{OutputFile, WriteMode};

use crate::failure::{Failure, cannot};
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

/// [`OutputFile::open`], with a warning if the file has other names.
pub(crate) fn open(path: &Path, mode: WriteMode) -> io::Result<OutputFile> {
    let output = OutputFile::open(path, mode)?;
    #[cfg(target_os = "linux")]
    if output.leaves_hard_links() {
        crate::output::print_stderr(&format!(
            "warning: the other hard links of {} keep its old content",
            path.display()
        ));
    }
    Ok(output)
}

/// Replaces a file atomically. Only its owner can read it, whatever mode the old file had.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    let output = open(path, WriteMode::Replace)?;
    output.as_file().write_all(text.as_bytes())?;
    output.finish()
}

/// A new file for content of which there may be no other copy. Dropping it leaves no file.
pub(crate) struct NewFile {
    path: PathBuf,
    output: OutputFile,
}

impl NewFile {
    pub(crate) fn create(path: &Path) -> Result<Self, Failure> {
        let failed = cannot("create", path);
        let output = OutputFile::open(path, WriteMode::New).map_err(failed)?;
        let file = output.as_file();
        if holdfast_os::is_character_device(file).map_err(failed)? && !file.is_terminal() {
            return Err(failed(io::Error::other(
                "this device would not keep the content; name a file or a pipe",
            )));
        }
        Ok(Self { path: path.to_owned(), output })
    }

    /// Writes the text, and waits until it is on disk.
    pub(crate) fn write(self, text: &str) -> io::Result<()> {
        self.output.as_file().write_all(text.as_bytes())?;
        self.output.finish()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}
