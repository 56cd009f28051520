//! A file to which one thread appends lines.

use crate::chain::Link;
use crate::lines::rotated;
use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{Error, ErrorKind, Read, Result, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Maximum number of bytes read from the end of an audit file to find its last record.
const TAIL_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Longest time to wait until another writer closes the file.
const LOCK_TIME: Duration = Duration::from_secs(1);

/// A file of lines.
pub(crate) struct Log {
    pub(crate) path: PathBuf,
    /// The permissions that the file gets when it is opened.
    pub(crate) mode: Option<u32>,
    open: Option<Open>,
}

struct Open {
    file: File,
    /// Device and inode.
    id: (u64, u64),
    /// Its length after the last line.
    length: u64,
}

impl Log {
    pub(crate) const fn new(path: PathBuf) -> Self {
        Self { path, mode: None, open: None }
    }

    /// Opens the file if that is necessary: at first, after an error, and when it was deleted, renamed or emptied. Then
    /// returns its last line's position, or the start if it is empty.
    pub(crate) fn open(&mut self) -> Result<Option<Link>> {
        if let Some(open) = &self.open {
            let meta = std::fs::symlink_metadata(&self.path);
            if meta
                .is_ok_and(|meta| (meta.dev(), meta.ino()) == open.id && meta.len() >= open.length)
            {
                return Ok(None);
            }
        }
        self.open = None;
        if let Some(directory) = self.path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        // `O_NONBLOCK`: opening a named pipe must not block.
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
            .open(&self.path)?;
        let meta = file.metadata()?;
        if !meta.is_file() || meta.nlink() != 1 || meta.mode() & 0o111 != 0 {
            let text = "not a regular file with one name and without execute permission";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        lock(&file)?;
        if let Some(mode) = self.mode.filter(|mode| *mode != meta.mode() & 0o777)
            && let Err(error) = file.set_permissions(Permissions::from_mode(mode))
        {
            // Another user may own the file. The records matter more.
            tracing::warn!(%error, "cannot set the mode of an audit file");
        }
        let (last, length) = last_line(&mut file)?;
        if length < meta.len() {
            // A crash while it was written. It was not acknowledged.
            file.set_len(length)?;
        }
        sync_directory(&self.path)?;
        let id = (meta.dev(), meta.ino());
        self.open = Some(Open { file, id, length });
        Ok(Some(last.unwrap_or_default()))
    }

    /// The position at the end of the rotated files, as far as they can be read.
    pub(crate) fn rotated_end(&self) -> Option<Link> {
        let files = rotated(&self.path).ok()?;
        let newest =
            files.iter().find(|file| file.path != self.path).filter(|file| !file.is_compressed)?;
        last_line(&mut File::open(&newest.path).ok()?).ok()?.0
    }

    /// Appends lines and waits until they are on disk. After an error none of them is in the file, if the disk allows
    /// removing them.
    pub(crate) fn append(&mut self, lines: &[u8]) -> Result<u64> {
        let mut open = self.open.take().ok_or(ErrorKind::NotConnected)?;
        #[cfg(feature = "testing")]
        let lines = crate::testing::writable(&self.path, lines);
        let written = open.file.write_all(lines);
        #[cfg(feature = "testing")]
        let written = written.and_then(|()| crate::testing::result(&self.path));
        if let Err(error) = written.and_then(|()| open.file.sync_data()) {
            // If this fails too, the next `open` removes an incomplete line.
            let _removed = open.file.set_len(open.length);
            return Err(error);
        }
        open.length += lines.len() as u64;
        let length = open.length;
        self.open = Some(open);
        Ok(length)
    }
}

/// Two writers would break the chain. A device that was disabled may still write its last records.
pub(crate) fn lock(file: &File) -> Result<()> {
    let start = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) if start.elapsed() < LOCK_TIME => {
                std::thread::sleep(Duration::from_millis(5));
            }
            Err(TryLockError::WouldBlock) => {
                return Err(Error::new(ErrorKind::ResourceBusy, "used by another device"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

/// Makes a new file's name durable.
pub(crate) fn sync_directory(path: &Path) -> Result<()> {
    path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

/// The position after the last complete line, and where that line ends.
fn last_line(file: &mut File) -> Result<(Option<Link>, u64)> {
    let from = file.metadata()?.len().saturating_sub(TAIL_BYTES_MAX);
    file.seek(SeekFrom::Start(from))?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES_MAX).read_to_end(&mut tail)?;
    let Some(end) = tail.iter().rposition(|byte| *byte == b'\n') else {
        return Ok((None, from));
    };
    let lines = &tail[..end];
    let start = lines.iter().rposition(|byte| *byte == b'\n');
    let line = &lines[start.map_or(0, |at| at + 1)..];
    Ok((Link::after(line), from + end as u64 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_line_is_removed_when_reopened() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::new(dir.path().join("a/log"));
        assert_eq!(log.open().unwrap(), Some(Link::default()));
        let (mut link, mut lines) = (Link::default(), Vec::new());
        link.append(r#"{"a":1}"#, &mut lines);
        log.append(&lines).unwrap();
        assert_eq!(log.open().unwrap(), None);
        let mut other = OpenOptions::new().append(true).open(&log.path).unwrap();
        other.write_all(b"{\"half").unwrap();
        let path = log.path.clone();
        drop(log);
        assert_eq!(Log::new(path.clone()).open().unwrap(), Some(link));
        assert_eq!(std::fs::read(&path).unwrap(), lines);
    }

    #[test]
    fn deleted_renamed_and_emptied_files_are_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let changes: [&dyn Fn(); 3] = [
            &|| std::fs::remove_file(&path).unwrap(),
            &|| std::fs::rename(&path, dir.path().join("log.1")).unwrap(),
            &|| File::create(&path).map(drop).unwrap(),
        ];
        for change in changes {
            let mut log = Log::new(path.clone());
            log.open().unwrap();
            log.append(b"{\"a\":1}\n").unwrap();
            change();
            assert_eq!(log.open().unwrap(), Some(Link::default()));
            log.append(b"{}\n").unwrap();
            assert_eq!(std::fs::read(&path).unwrap(), b"{}\n");
        }
    }

    #[test]
    fn links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("target");
        std::fs::write(&target, "").unwrap();
        std::os::unix::fs::symlink(&target, dir.path().join("symbolic")).unwrap();
        std::fs::hard_link(&target, dir.path().join("hard")).unwrap();
        for name in ["symbolic", "hard"] {
            assert!(Log::new(dir.path().join(name)).open().is_err(), "{name}");
        }
    }
}
