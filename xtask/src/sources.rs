//! Lists the files of a source tree, with or without git.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// What `.gitignore` lists, and git's own directory.
const IGNORED: [&str; 5] = [".git", "target", "chaos-reports", "fuzz/artifacts", "fuzz/corpus"];

/// The paths of all files relative to the root, sorted. Links are not followed.
pub(crate) fn list(root: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        let absolute = root.join(&directory);
        let entries = fs::read_dir(&absolute);
        for entry in entries.with_context(|| format!("cannot list {}", absolute.display()))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            if IGNORED.iter().any(|ignored| path == Path::new(ignored)) {
                continue;
            }
            if !entry.file_type()?.is_dir() {
                files.push(path);
            } else if !is_separate(&entry.path()) {
                directories.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Whether a directory is another checkout, or holds build results.
fn is_separate(directory: &Path) -> bool {
    let marks = [".git", "CACHEDIR.TAG"];
    marks.iter().any(|mark| directory.join(mark).exists())
}
