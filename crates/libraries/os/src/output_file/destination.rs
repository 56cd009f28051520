//! Finds what a path leads to, without following a link that another user may have planted.
//!
//! Each component is opened relative to its parent's descriptor, so what was checked is what is used.

use super::foreign;
use rustix::fs::{CWD, Mode, OFlags, PROC_SUPER_MAGIC, fstatfs, openat, readlinkat};
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

/// Maximum number of symbolic links in the path of an output file, as in Linux.
const LINKS_MAX: usize = 40;

/// The directory entry at the end of a path's links.
#[derive(Debug)]
pub struct Destination {
    pub(super) directory: File,
    pub(super) name: OsString,
    pub(super) entry: Entry,
}

#[derive(Debug)]
pub(super) enum Entry {
    Absent,
    Regular(Metadata),
    /// A FIFO, a device or a socket.
    Special(Metadata),
    /// A link such as `/proc/self/fd/1`, which only the kernel can follow.
    Descriptor(Metadata),
    /// A link or a FIFO of another user.
    Foreign,
}

pub(super) fn open_in(
    directory: impl AsFd,
    name: &OsStr,
    flags: OFlags,
    mode: u32,
) -> io::Result<File> {
    let flags = flags | OFlags::CLOEXEC | OFlags::NOCTTY;
    Ok(openat(directory, name, flags, Mode::from_raw_mode(mode))?.into())
}

/// Whether this user or root has made an entry. In a user namespace, root appears as the owner of `/`.
fn is_trusted(entry: &Metadata) -> bool {
    [0, rustix::process::geteuid().as_raw()].contains(&entry.uid())
        || std::fs::metadata("/").is_ok_and(|root| root.uid() == entry.uid())
}

/// The components of a path, last one first.
fn components(path: &OsStr) -> impl Iterator<Item = OsString> {
    let must_be_directory = path.as_bytes().ends_with(b"/").then(|| ".".into());
    must_be_directory.into_iter().chain(Path::new(path).iter().rev().map(OsStr::to_owned))
}

impl Destination {
    pub fn find(path: &Path) -> io::Result<Self> {
        // The working directory may be inaccessible.
        let start = if path.is_absolute() { "/" } else { "." };
        let mut directory = open_in(CWD, start.as_ref(), OFlags::PATH, 0)?;
        let mut rest: Vec<OsString> = components(path.as_os_str()).collect();
        let mut links = 0;
        while let Some(name) = rest.pop() {
            let mut opened = match open_in(&directory, &name, OFlags::PATH | OFlags::NOFOLLOW, 0) {
                Err(error) if error.kind() == ErrorKind::NotFound && rest.is_empty() => {
                    return Ok(Self { directory, name, entry: Entry::Absent });
                }
                opened => opened?,
            };
            let is_of_kernel =
                opened.metadata()?.is_symlink() && fstatfs(&directory)?.f_type == PROC_SUPER_MAGIC;
            if is_of_kernel {
                opened = open_in(&directory, &name, OFlags::PATH, 0)?;
            }
            let found = opened.metadata()?;
            if found.is_symlink() {
                // The owner of a directory decides where its subdirectories are, with or without links.
                let parent = directory.metadata()?;
                let is_of_parent = found.uid() == parent.uid() || parent.mode() & 0o022 == 0;
                if is_trusted(&found) || (is_of_parent && !rest.is_empty()) {
                    links += 1;
                    if links > LINKS_MAX {
                        return Err(rustix::io::Errno::LOOP.into());
                    }
                    let target = readlinkat(&opened, "", Vec::new())?;
                    rest.extend(components(OsStr::from_bytes(target.as_bytes())));
                    continue;
                } else if !rest.is_empty() {
                    return Err(foreign(&name));
                }
            }
            if !rest.is_empty() || found.is_dir() {
                directory = opened;
                continue;
            }
            let kind = found.file_type();
            let entry = if is_of_kernel {
                Entry::Descriptor(found)
            } else if kind.is_file() {
                Entry::Regular(found)
            } else if kind.is_char_device() || is_trusted(&found) {
                Entry::Special(found)
            } else {
                Entry::Foreign
            };
            return Ok(Self { directory, name, entry });
        }
        Err(rustix::io::Errno::ISDIR.into())
    }

    /// Opens the file for reading, if it is a regular one.
    pub fn read(&self) -> io::Result<Option<File>> {
        let Entry::Regular(found) = &self.entry else {
            return Ok(None);
        };
        self.reopen(found, OFlags::NONBLOCK).map(Some)
    }

    /// Whether everybody can create files beside it, as in `/tmp`.
    pub fn is_shared(&self) -> io::Result<bool> {
        Ok(self.directory.metadata()?.mode() & 0o002 != 0)
    }

    /// Opens what was found, unless it was exchanged since.
    pub(super) fn reopen(&self, found: &Metadata, mut flags: OFlags) -> io::Result<File> {
        flags.set(OFlags::NOFOLLOW, !matches!(self.entry, Entry::Descriptor(_)));
        let file = open_in(&self.directory, &self.name, flags, 0)?;
        if !is_same(&file, found) {
            return Err(io::Error::other("another program has replaced it"));
        }
        Ok(file)
    }
}

pub(super) fn is_same(file: &File, found: &Metadata) -> bool {
    // The number of a removed inode can be reused.
    let identity = |of: &Metadata| (of.dev(), of.ino(), of.uid());
    file.metadata().is_ok_and(|own| identity(&own) == identity(found))
}
