//! The agent's files: their owners, modes and backups, and whether their content has changed.

use holdfast_os::{Destination, OutputFile, WriteMode, access, set_mode, set_owner};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// User and group of a file; `None` keeps what it has.
#[derive(Clone, Copy, Default)]
pub(crate) struct Owner {
    pub(crate) user: Option<u32>,
    pub(crate) group: Option<u32>,
}

impl Owner {
    /// Names or ids. Empty texts change nothing.
    pub(crate) fn parse(user: &str, group: &str) -> Result<Self, String> {
        Ok(Self {
            user: id(user, "/etc/passwd", "user")?,
            group: id(group, "/etc/group", "group")?,
        })
    }
}

fn id(name: &str, file: &str, kind: &str) -> Result<Option<u32>, String> {
    if name.is_empty() {
        return Ok(None);
    }
    if let Ok(id) = name.parse() {
        return Ok(Some(id));
    }
    let text = fs::read_to_string(file).unwrap_or_default();
    let found = text.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok())?
    });
    found.map(Some).ok_or_else(|| format!("there is no {kind} {name} in {file}"))
}

/// Opens the file that will be replaced, if there is one that can be trusted.
///
/// Others may have put it there, to get access to the new content or to have another file read. So their links are not
/// followed. Where everybody can write, as in `/tmp`, the file must belong to this process or to `owner`.
pub(crate) fn open_present(path: &Path, owner: Option<u32>) -> Option<(File, fs::Metadata)> {
    let destination = Destination::find(path).ok()?;
    let file = destination.read().ok()??;
    let found = file.metadata().ok()?;
    let is_own =
        access(&found).is_some_and(|it| [holdfast_os::user(), owner].contains(&Some(it.user)));
    (is_own || !destination.is_shared().ok()?).then_some((file, found))
}

/// Opens a log, which is created if it is absent.
pub(crate) fn append(path: &Path) -> io::Result<File> {
    OutputFile::open(path, WriteMode::Append)?.as_file().try_clone()
}

/// A file that is replaced when its content changes.
pub(crate) struct Written<'a> {
    pub(crate) path: &'a Path,
    /// By default, that of the present file, and for a new one only the owner has access.
    pub(crate) mode: Option<u32>,
    pub(crate) owner: Owner,
    pub(crate) creates_directories: bool,
    /// Keeps the former content in a file that ends in `.bak`.
    pub(crate) keeps_backup: bool,
}

/// Mode of a new file.
const MODE: u32 = 0o600;

impl Written<'_> {
    /// Returns whether the content is another than before.
    pub(crate) fn replace(&self, content: &[u8]) -> io::Result<bool> {
        if OutputFile::is_stream(self.path) {
            return send(self.path, content);
        }
        let before = open_present(self.path, self.owner.user);
        let had = before.as_ref().and_then(|(_, found)| access(found));
        let mode = self.mode.or_else(|| had.map(|had| had.mode)).unwrap_or(MODE);
        let owner = Owner {
            user: self.owner.user.or_else(|| had.map(|had| had.user)),
            group: self.owner.group.or_else(|| had.map(|had| had.group)),
        };
        let must_own = self.owner.user.is_some() || self.owner.group.is_some();
        if let Some((mut file, found)) = before {
            let has_length = found.len() == content.len() as u64;
            let mut former = Vec::new();
            if has_length || self.keeps_backup {
                file.read_to_end(&mut former)?;
            }
            if has_length && former == content {
                if had.is_some_and(|had| had.mode != mode) {
                    set_mode(&file, mode)?;
                }
                if had.map(|had| (had.user, had.group)).unzip() != (owner.user, owner.group) {
                    set_owner(&file, owner.user, owner.group)?;
                }
                return Ok(false);
            }
            if self.keeps_backup {
                let mut backup = self.path.as_os_str().to_owned();
                backup.push(".bak");
                write(Path::new(&backup), &former, mode, owner, must_own)?;
            }
        }
        if self.creates_directories {
            fs::create_dir_all(parent(self.path))?;
        }
        write(self.path, content, mode, owner, must_own)?;
        Ok(true)
    }
}

/// Writes to a stream, unless that got the same content last. Returns whether it wrote.
fn send(path: &Path, content: &[u8]) -> io::Result<bool> {
    static SENT: Mutex<BTreeMap<PathBuf, u64>> = Mutex::new(BTreeMap::new());
    let sent = || SENT.lock().unwrap_or_else(PoisonError::into_inner);
    let mut hasher = DefaultHasher::new();
    hasher.write(content);
    if sent().get(path) == Some(&hasher.finish()) {
        return Ok(false);
    }
    OutputFile::save(path, WriteMode::Unattended, content)?;
    sent().insert(path.to_owned(), hasher.finish());
    Ok(true)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

fn write(path: &Path, content: &[u8], mode: u32, owner: Owner, must_own: bool) -> io::Result<()> {
    // Only the owner has access until mode and owner are set.
    let file = OutputFile::open(path, WriteMode::Unattended)?;
    file.as_file().write_all(content)?;
    if !file.is_atomic() {
        return file.finish();
    }
    let (user, group) =
        access(&file.as_file().metadata()?).map(|made| (made.user, made.group)).unzip();
    let is_other = |wanted: Option<u32>, has| wanted.is_some() && wanted != has;
    if is_other(owner.user, user) || is_other(owner.group, group) {
        let changed = set_owner(file.as_file(), owner.user, owner.group);
        // Only root can keep the owner of a file that belongs to somebody else.
        if must_own {
            changed?;
        }
    }
    set_mode(file.as_file(), mode)?;
    file.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::prelude::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn files_are_replaced_only_when_they_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/file");
        let mut file = Written {
            path: &path,
            mode: None,
            owner: Owner::default(),
            creates_directories: true,
            keeps_backup: true,
        };
        assert!(file.replace(b"one").unwrap());
        assert_eq!(mode(&path), 0o600);
        assert!(!file.replace(b"one").unwrap());
        file.mode = Some(0o640);
        assert!(!file.replace(b"one").unwrap());
        assert_eq!(mode(&path), 0o640);
        file.mode = None;
        assert!(file.replace(b"two").unwrap());
        assert_eq!(mode(&path), 0o640);
        assert_eq!(fs::read(path.with_extension("bak")).unwrap(), b"one");
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 2);
    }

    #[test]
    fn stream_gets_each_content_once() {
        let (reader, writer) = io::pipe().unwrap();
        let path = format!("/proc/self/fd/{}", writer.as_raw_fd());
        let file = Written {
            path: path.as_ref(),
            mode: None,
            owner: Owner::default(),
            creates_directories: true,
            keeps_backup: true,
        };
        let changes = [b"a", b"a", b"b"].map(|content| file.replace(content).unwrap());
        assert_eq!(changes, [true, false, true]);
        drop(writer);
        assert_eq!(io::read_to_string(reader).unwrap(), "ab");
    }

    #[test]
    fn owners_are_names_or_ids() {
        let root = Owner::parse("root", "7").unwrap();
        assert_eq!((root.user, root.group), (Some(0), Some(7)));
        assert!(Owner::parse("no such user", "").is_err());
    }
}
