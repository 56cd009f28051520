//! Output files on macOS and Windows, with the methods that `linux` documents.
//!
//! These go by paths, so they resist no race with another user who can write to the directory.

use super::{HAS_TAKEN_STDOUT, OutputFile, WriteMode, exists, foreign};
use crate::system::{access, create_private, is_device_path, user};
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

/// The path at the end of a path's links.
#[derive(Debug)]
pub struct Destination(PathBuf);

impl Destination {
    pub fn find(path: &Path) -> io::Result<Self> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.contains(crate::NOT_IN_FILE_NAMES) {
            return Err(ErrorKind::InvalidFilename.into());
        }
        match (!is_device_path(path)).then(|| path.symlink_metadata()) {
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => Err(error),
            Some(Ok(found)) if !found.is_file() => match access(&found) {
                Some(it) if it.user != 0 && Some(it.user) != user() => Err(foreign(path.as_ref())),
                _ => path.canonicalize().map(Self),
            },
            _ => Ok(Self(path.to_owned())),
        }
    }

    pub fn read(&self) -> io::Result<Option<File>> {
        self.0.is_file().then(|| File::open(&self.0)).transpose()
    }

    pub fn is_shared(&self) -> io::Result<bool> {
        let directory = self.0.with_file_name(".").metadata()?;
        Ok(access(&directory).is_none_or(|it| it.mode & 0o002 != 0))
    }
}

impl OutputFile {
    pub fn open(path: &Path, mode: WriteMode) -> io::Result<Self> {
        let destination = Destination::find(path)?;
        let (path, mut temporary) = (&destination.0, None);
        let file = match mode {
            _ if Self::is_stream(path) => {
                let is_stdout = matches!(path.to_str(), Some("/dev/stdout" | "/dev/fd/1"));
                HAS_TAKEN_STDOUT.fetch_or(is_stdout, Ordering::Relaxed);
                File::options().write(true).open(path)?
            }
            WriteMode::Public => File::create(path)?,
            WriteMode::Append => File::options().append(true).create(true).open(path)?,
            WriteMode::New if path.exists() => return Err(exists()),
            WriteMode::New | WriteMode::Replace | WriteMode::Unattended => {
                let name = format!("holdfast-{:x}.part", RandomState::new().hash_one(path));
                create_private(&path.with_file_name(temporary.insert(name)))?
            }
        };
        Ok(Self { file, destination, mode, temporary })
    }

    pub fn finish(mut self) -> io::Result<()> {
        let (Some(temporary), path) = (&self.temporary, &self.destination.0) else {
            return Ok(());
        };
        self.file.sync_all()?;
        if self.mode == WriteMode::New {
            // An empty file claims the name, which also works on removable drives.
            create_private(path)?;
        }
        fs::rename(path.with_file_name(temporary), path)?;
        self.temporary = None;
        // Windows cannot sync a directory, but commits the new name with the file.
        self.file.sync_all()
    }

    pub fn remove(path: &Path) -> io::Result<()> {
        if Self::is_stream(path) {
            return Ok(());
        }
        fs::remove_file(Destination::find(path)?.0)
    }

    pub fn rename(path: &Path, to: &Path) -> io::Result<()> {
        fs::rename(Destination::find(path)?.0, to)
    }

    pub fn is_stream(path: &Path) -> bool {
        is_device_path(path) || (path.exists() && !path.is_file() && !path.is_dir())
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            let _best_effort = fs::remove_file(self.destination.0.with_file_name(temporary));
        }
    }
}
