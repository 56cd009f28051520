//! Directories of CA certificates.

use std::io;
use std::path::{Path, PathBuf};

/// The files in a directory of CA certificates and in its subdirectories, as for `VAULT_CAPATH`.
/// Links to files are included; links to directories are not followed.
///
/// # Errors
/// When a directory cannot be read.
pub fn ca_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut files, mut directories) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                directories.push(entry.path());
            } else if entry.path().is_file() {
                files.push(entry.path());
            }
        }
    }
    files.sort();
    Ok(files)
}
