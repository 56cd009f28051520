//! Files that only their owner can read, for keys and tokens.

use crate::failure::{Failure, cannot};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Replaces a file atomically. Only its owner can read it, whatever mode the old file had.
pub fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    let directory = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    // Temporary files have mode 0600.
    let mut file = tempfile::NamedTempFile::new_in(directory.unwrap_or(Path::new(".")))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

/// A newly created file that only its owner can read.
pub(crate) struct NewFile {
    path: PathBuf,
    file: File,
}

impl NewFile {
    pub(crate) fn create(path: &Path) -> Result<Self, Failure> {
        let created = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path);
        let file = created.map_err(cannot("create", path))?;
        Ok(Self {
            path: path.to_owned(),
            file,
        })
    }

    /// Writes the text, and waits until it is on disk.
    pub(crate) fn write(mut self, text: &str) -> std::io::Result<()> {
        self.file.write_all(text.as_bytes())?;
        self.file.sync_all()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn remove(self) {
        // The file is empty, so a failure to remove it is harmless.
        drop(std::fs::remove_file(&self.path));
    }
}
