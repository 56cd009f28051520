//! Files in memory that exist only while this process runs. The system may swap them to disk.
//!
//! The directory is locked while it is in use. Directories of processes that were killed have no lock, and the next
//! process removes them.

use crate::error::Error;
use holdfast_os::{create_private_dir, is_in_memory, runtime_dir};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use tempfile::{NamedTempFile, TempDir};

const PREFIX: &str = "holdfast-run-";
/// The subdirectory with the files. It proves that `holdfast run` created its parent, and no secret exists without it.
const FILES: &str = "holdfast-run-files";

/// A directory that only its owner can read. It is removed when dropped.
pub(crate) struct MemoryFiles {
    files: PathBuf,
    _dir: TempDir,
    _lock: File,
}

impl MemoryFiles {
    pub(crate) fn create() -> Result<Self, Error> {
        let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let mut candidates = runtime.into_iter().chain([PathBuf::from("/dev/shm")]);
        let parent = candidates.find(|dir| is_in_memory(dir)).ok_or_else(|| {
            Error::invalid("there is no directory in memory for --files: mount a tmpfs at /dev/shm, or set XDG_RUNTIME_DIR")
        })?;
        remove_abandoned(&parent);
        Self::create_in(&parent)
    }

    fn create_in(parent: &Path) -> Result<Self, Error> {
        let failed = Error::io("create a directory for secrets");
        let dir = runtime_dir(parent, PREFIX).map_err(&failed)?;
        let lock = File::open(dir.path()).map_err(&failed)?;
        lock.lock().map_err(&failed)?;
        let files = dir.path().join(FILES);
        create_private_dir(&files, false).map_err(failed)?;
        Ok(Self { files, _dir: dir, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.files
    }

    /// Replaces a file atomically. Only its owner can read it.
    pub(crate) fn write(&self, name: &str, content: &str) -> Result<PathBuf, Error> {
        let path = self.path().join(name);
        let write = || -> std::io::Result<()> {
            let mut file = NamedTempFile::new_in(self.path())?;
            file.write_all(content.as_bytes())?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(Error::io("write a secret to memory"))?;
        Ok(path)
    }

    /// Removes files whose names the condition does not accept.
    pub(crate) fn keep_only(&self, keeps: impl Fn(&str) -> bool) {
        let entries = std::fs::read_dir(self.path()).into_iter().flatten();
        for entry in entries.flatten() {
            if !keeps(&entry.file_name().to_string_lossy()) {
                // If it cannot be removed now, it is removed with the directory.
                drop(std::fs::remove_file(entry.path()));
            }
        }
    }
}

fn remove_abandoned(parent: &Path) {
    let Ok(entries) = std::fs::read_dir(parent) else {
        return;
    };
    for entry in entries.flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.path().join(FILES).is_dir();
        // Those of other users cannot be opened.
        if is_ours
            && let Ok(dir) = File::open(entry.path())
            && dir.try_lock().is_ok()
            && std::fs::remove_dir_all(entry.path()).is_ok()
        {
            tracing::info!("removed secret files left by a killed process");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn files_are_private_and_removed() {
        let parent = tempfile::tempdir().unwrap();
        let files = MemoryFiles::create_in(parent.path()).unwrap();
        let path = files.write("password", "one").unwrap();
        assert_eq!(files.write("password", "two").unwrap(), path);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "two");
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(files.path())), (0o600, 0o700));
        drop(files);
        assert!(!path.exists());
    }

    #[test]
    fn abandoned_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let used = MemoryFiles::create_in(parent.path()).unwrap();
        let abandoned = parent.path().join(format!("{PREFIX}x"));
        std::fs::create_dir(&abandoned).unwrap();
        remove_abandoned(parent.path());
        assert!(abandoned.exists(), "its name alone proves nothing");
        std::fs::create_dir(abandoned.join(FILES)).unwrap();
        remove_abandoned(parent.path());
        assert!(used.path().exists() && !abandoned.exists());
    }
}
