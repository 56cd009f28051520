//! Output files on Linux, where every step is relative to the descriptor of a checked directory.

use super::destination::{Destination, Entry, is_same, open_in};
use super::{HAS_TAKEN_STDOUT, OutputFile, WriteMode, exists, foreign};
use rustix::fs::{AtFlags, OFlags, RenameFlags, fcntl_setfl, renameat, renameat_with, unlinkat};
use rustix::io::Errno;
use std::fs::{File, Metadata};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::atomic::Ordering;

impl OutputFile {
    /// Opens a path for writing.
    ///
    /// # Errors
    /// When it cannot be written, leads through another user's link, or exists although it must be new.
    pub fn open(path: &Path, mode: WriteMode) -> io::Result<Self> {
        let destination = Destination::find(path)?;
        let (directory, name) = (&destination.directory, &destination.name);
        let create = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let append = OFlags::WRONLY | OFlags::APPEND;
        let mut temporary = None;
        let file = match (&destination.entry, mode) {
            (Entry::Regular(found) | Entry::Special(found), WriteMode::New)
                if found.is_file() || found.file_type().is_block_device() =>
            {
                return Err(exists());
            }
            (Entry::Special(found) | Entry::Descriptor(found), _) => {
                open_stream(&destination, found, mode)?
            }
            (Entry::Foreign, _) if mode != WriteMode::Unattended => return Err(foreign(name)),
            (Entry::Regular(found), WriteMode::Append) => destination.reopen(found, append)?,
            (Entry::Regular(found), WriteMode::Public) => {
                let file = destination.reopen(found, OFlags::WRONLY)?;
                file.set_len(0)?;
                file
            }
            (_, WriteMode::Append) => open_in(directory, name, create | append, 0o640)?,
            (_, WriteMode::Public) => open_in(directory, name, create, 0o666)?,
            (_, WriteMode::New | WriteMode::Replace | WriteMode::Unattended) => {
                // Applications must not load the agent's, and users must see what a killed command leaves.
                let dot = if mode == WriteMode::Unattended { "." } else { "" };
                let random = RandomState::new().hash_one(name);
                let name = temporary.insert(format!("{dot}holdfast-{random:x}.part"));
                open_in(directory, name.as_ref(), create, 0o600)?
            }
        };
        Ok(Self { file, destination, mode, temporary })
    }

    /// Whether other names of the file keep its old content.
    #[must_use]
    pub fn leaves_hard_links(&self) -> bool {
        self.is_atomic()
            && matches!(&self.destination.entry, Entry::Regular(found) if found.nlink() > 1)
    }

    /// Waits until the content is on disk under its name.
    ///
    /// # Errors
    /// When the disk fails, or the name of a new file was taken in the meantime.
    pub fn finish(mut self) -> io::Result<()> {
        if self.mode != WriteMode::Public {
            sync(&self.file)?;
        }
        let Some(temporary) = &self.temporary else {
            return Ok(());
        };
        let (directory, name) = (&self.destination.directory, &self.destination.name);
        if self.mode == WriteMode::New {
            match renameat_with(directory, temporary, directory, name, RenameFlags::NOREPLACE) {
                // NFS and many FUSE file systems lack the flag, so an empty file claims the name.
                Err(Errno::INVAL | Errno::NOSYS) => {
                    open_in(
                        directory,
                        name,
                        OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
                        0o600,
                    )?;
                    renameat(directory, temporary, directory, name)?;
                }
                renamed => renamed?,
            }
        } else {
            renameat(directory, temporary, directory, name)?;
        }
        self.temporary = None;
        // A directory can be writable without being readable.
        open_in(directory, ".".as_ref(), OFlags::RDONLY, 0)
            .map_or(Ok(()), |directory| sync(&directory))
    }

    /// Removes the regular file that a path leads to. Links and streams stay.
    pub fn remove(path: &Path) -> io::Result<()> {
        let Destination { directory, name, entry } = Destination::find(path)?;
        match entry {
            Entry::Special(_) | Entry::Descriptor(_) => Ok(()),
            Entry::Foreign => Err(foreign(&name)),
            Entry::Absent | Entry::Regular(_) => Ok(unlinkat(directory, name, AtFlags::empty())?),
        }
    }

    /// Renames the regular file that a path leads to, for the rotation of logs.
    pub fn rename(path: &Path, to: &Path) -> io::Result<()> {
        let from = Destination::find(path)?;
        Ok(renameat(from.directory, from.name, rustix::fs::CWD, to)?)
    }

    /// Whether a path leads to a stream, whose name must not get an extension.
    #[must_use]
    pub fn is_stream(path: &Path) -> bool {
        Destination::find(path)
            .is_ok_and(|found| matches!(found.entry, Entry::Special(_) | Entry::Descriptor(_)))
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            let _best_effort = unlinkat(&self.destination.directory, temporary, AtFlags::empty());
        }
    }
}

fn open_stream(destination: &Destination, found: &Metadata, mode: WriteMode) -> io::Result<File> {
    // Opening these again would lose their position, and fail for a socket or another user's pipe.
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if is_same(&stdout, found) {
        HAS_TAKEN_STDOUT.fetch_or(!found.file_type().is_char_device(), Ordering::Relaxed);
        return Ok(stdout);
    }
    let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    if is_same(&stderr, found) {
        return Ok(stderr);
    }
    let mut flags = OFlags::WRONLY;
    flags.set(OFlags::APPEND, found.is_file());
    if mode != WriteMode::Unattended {
        return destination.reopen(found, flags);
    }
    let file = destination.reopen(found, flags | OFlags::NONBLOCK)?;
    fcntl_setfl(&file, flags)?;
    Ok(file)
}

fn sync(file: &File) -> io::Result<()> {
    match rustix::fs::fsync(file) {
        // Pipes and terminals have no disk.
        Err(Errno::INVAL | Errno::NOTSUP) => Ok(()),
        synced => Ok(synced?),
    }
}

#[cfg(test)]
mod tests {
    use super::WriteMode::{Append, New, Public, Replace, Unattended};
    use super::*;
    use rustix::fs::{CWD, Mode, mkfifoat};
    use std::fs;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};

    #[test]
    fn every_mode_writes_through_links_fifos_and_descriptors() {
        for mode in [New, Replace, Unattended, Public, Append] {
            let dir = tempfile::tempdir().unwrap();
            let at = |name: &str| dir.path().join(name);
            let save = |name| OutputFile::save(&at(name), mode, "data");
            let (pipe, writer) = io::pipe().unwrap();
            symlink(format!("/proc/self/fd/{}", writer.as_raw_fd()), at("pipe")).unwrap();
            mkfifoat(CWD, at("fifo"), Mode::RWXU).unwrap();
            OutputFile::save(&at("fifo"), Unattended, "no reader").unwrap_err();
            let fifo = open_in(CWD, at("fifo").as_os_str(), OFlags::NONBLOCK, 0).unwrap();
            for (target, link) in [(".", "here"), ("here/file", "dangling"), ("loop", "loop")] {
                symlink(target, at(link)).unwrap();
            }
            for name in ["pipe", "fifo", "dangling"] {
                save(name).unwrap();
                let written = fs::read(at("file")).is_ok_and(|text| text == b"data");
                assert_eq!(written, name == "dangling");
                OutputFile::remove(&at(name)).unwrap();
            }
            drop(writer);
            assert_eq!(io::read_to_string(pipe).unwrap(), "data");
            assert_eq!(io::read_to_string(fifo).unwrap(), "data");
            for name in ["loop", "here", "absent/", "absent/file"] {
                save(name).unwrap_err();
            }
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 5, "{mode:?}");
        }
    }

    #[test]
    fn secrets_are_written_atomically_and_privately() {
        let dir = tempfile::tempdir().unwrap();
        let [file, other] = ["file", "other"].map(|name| dir.path().join(name));
        let contents = || [&file, &other].map(|path| fs::read_to_string(path).unwrap());
        let late = OutputFile::open(&file, New).unwrap();
        fs::write(&file, "the first").unwrap();
        fs::hard_link(&file, &other).unwrap();
        late.finish().unwrap_err();
        OutputFile::open(&file, New).unwrap_err();
        OutputFile::save(&file, Public, "old").unwrap();
        assert!(OutputFile::open(&file, Replace).unwrap().leaves_hard_links());
        assert_eq!(contents(), ["old", "old"]);
        OutputFile::save(&file, Replace, "new").unwrap();
        assert_eq!(contents(), ["new", "old"]);
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    }

    #[test]
    fn links_and_fifos_of_other_users_get_nothing() {
        // Only root can give files away. CI runs as root.
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("victim"), "kept").unwrap();
        symlink("victim", at("link")).unwrap();
        symlink(".", at("folder")).unwrap();
        mkfifoat(CWD, at("fifo"), Mode::RWXU).unwrap();
        for (planted, path) in [("link", "link"), ("fifo", "fifo"), ("folder", "folder/victim")] {
            lchown(at(planted), Some(4321), None).unwrap();
            let read = Destination::find(&at(path)).and_then(|found| found.read());
            assert!(!matches!(read, Ok(Some(_))));
            for mode in [New, Replace, Public, Append] {
                let error = OutputFile::open(&at(path), mode).unwrap_err();
                assert!(error.to_string().contains("another user"), "{error}");
            }
            let replaced = OutputFile::save(&at(path), Unattended, "secret");
            assert_eq!(replaced.is_ok(), planted == path);
            assert!(at(path).symlink_metadata().unwrap().is_file());
        }
        assert_eq!(fs::read(at("victim")).unwrap(), b"kept");
    }
}
