//! Writes a file that contains a key.

use std::fs::{OpenOptions, Permissions};
use std::io::{self, Write};
use std::path::Path;

/// Creates `path` with mode 0600, writes `bytes` and syncs the file. Fails with `AlreadyExists` if the file exists,
/// so that no key is overwritten. An incomplete file is removed.
pub fn write_secret_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if written.is_err() {
        // The error of the write is more useful than one from here.
        drop(std::fs::remove_file(path));
    }
    written
}

/// Replaces `path` by a file with mode 0600. After a crash it has either the old or the new content.
pub fn replace_secret_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_file(path, bytes, None)
}

/// Like [`replace_secret_file`], but keeps the permissions of the existing file.
pub fn replace_public_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_file(path, bytes, Some(path.metadata()?.permissions()))
}

fn replace_file(path: &Path, bytes: &[u8], permissions: Option<Permissions>) -> io::Result<()> {
    let new = path.with_added_extension("new");
    match std::fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    write_secret_file(&new, bytes)?;
    if let Some(permissions) = permissions {
        std::fs::set_permissions(&new, permissions)?;
    }
    std::fs::rename(&new, path)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    std::fs::File::open(folder.unwrap_or_else(|| Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_private_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        write_secret_file(&path, b"first").unwrap();
        let again = write_secret_file(&path, b"second").unwrap_err();
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&path).unwrap(), b"first");
        replace_secret_file(&path, b"third").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"third");
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt;
            let mode = std::fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }
}
