//! Scans the files below a directory, and streams.

use crate::Error;
use crate::report::{Place, Report};
use crate::scanner::Scanner;
use ignore::{DirEntry, WalkBuilder, WalkState};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::mpsc::channel;

/// Maximum size in bytes of a `.gitignore` file that the scanner reads.
const IGNORE_BYTES_MAX: u64 = 1 << 20;
const IGNORE_INVALID: &str = "its .gitignore must be a regular file of at most 1 MiB";

/// Scans a file, or all files below a directory except those that `.gitignore` excludes.
///
/// # Errors
/// When the path itself cannot be read. Files below it that cannot be read are listed in the report.
pub fn scan_tree(scanner: &Scanner, root: &Path, report: &Report) -> Result<(), Error> {
    let name = root.display().to_string();
    let metadata = std::fs::metadata(root).map_err(Error::read(&*name))?;
    if !metadata.is_dir() {
        let file = File::open(root).map_err(Error::read(&*name))?;
        return scan_stream(scanner, file, &name, report);
    }
    if !can_read_ignored(root) {
        return Err(Error::read(name)(io::Error::other(IGNORE_INVALID)));
    }
    let (unread, skipped) = channel();
    let mut walk = WalkBuilder::new(root);
    walk.hidden(false).ignore(false).require_git(false).filter_entry(move |entry| {
        let is_directory = entry.file_type().is_some_and(|kind| kind.is_dir());
        if entry.file_name() == ".git" {
            return false;
        }
        if !is_directory || can_read_ignored(entry.path()) {
            return true;
        }
        drop(unread.send(entry.path().display().to_string()));
        false
    });
    walk.build_parallel().run(|| {
        Box::new(move |entry| {
            match entry {
                Ok(entry) => scan_entry(scanner, root, &entry, report),
                Err(error) => report.skip(&root.display().to_string(), &error.to_string()),
            }
            WalkState::Continue
        })
    });
    for directory in skipped.try_iter() {
        report.skip(&directory, IGNORE_INVALID);
    }
    Ok(())
}

/// Whether the walk can read the `.gitignore` in a directory. It reads it whole, and in a hostile repository it can be a
/// link to a device. Git does not follow such links either.
fn can_read_ignored(directory: &Path) -> bool {
    let file = std::fs::symlink_metadata(directory.join(".gitignore"));
    file.ok().is_none_or(|file| file.is_file() && file.len() <= IGNORE_BYTES_MAX)
}

fn scan_entry(scanner: &Scanner, root: &Path, entry: &DirEntry, report: &Report) {
    if !entry.file_type().is_some_and(|kind| kind.is_file()) {
        return;
    }
    let below = entry.path().strip_prefix(root).ok();
    let below = below.filter(|below| !below.as_os_str().is_empty());
    let file = below.unwrap_or(entry.path()).to_string_lossy().into_owned();
    let place = Place { file, ..Place::default() };
    let scanned = File::open(entry.path()).and_then(|file| report.scan(scanner, &place, file));
    if let Err(error) = scanned {
        report.skip(&place.file, &error.to_string());
    }
}

/// Scans a stream to its end.
pub fn scan_stream(
    scanner: &Scanner,
    from: impl Read,
    name: &str,
    report: &Report,
) -> Result<(), Error> {
    let place = Place { file: name.to_owned(), ..Place::default() };
    report.scan(scanner, &place, from).map_err(Error::read(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allowlist::Allowed;

    const SECRET: &str = "api_key = \"Zk3vQ9xTLm2wRt8yPq\"\n";

    fn found(files: &[(&str, &[u8])]) -> Vec<(String, u64)> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let report = Report::new(Allowed::read(dir.path()).unwrap());
        scan_tree(&Scanner::new(None), dir.path(), &report).unwrap();
        assert!(report.skipped().is_empty());
        report.findings().into_iter().map(|finding| (finding.place.file, finding.line)).collect()
    }

    #[test]
    fn ignored_and_allowed_files_are_left_out() {
        let text = SECRET.as_bytes();
        let files = [
            (".gitignore", &b"target/\n"[..]),
            (".holdfast-scan", b"/tests/\n"),
            (".env", text),
            (".git/config", text),
            ("target/a", text),
            ("tests/a", text),
            ("src/a", text),
        ];
        assert_eq!(found(&files), [(".env".to_owned(), 1), ("src/a".to_owned(), 1)]);
    }

    #[test]
    fn secrets_in_binary_files_are_found() {
        let mut bytes = vec![0_u8; 3 << 20];
        bytes.extend_from_slice(format!("\n{SECRET}").as_bytes());
        bytes.resize(5 << 20, 0xff);
        assert_eq!(found(&[("a.bin", &bytes)]), [("a.bin".to_owned(), 2)]);
    }

    #[test]
    fn links_in_place_of_settings_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let below = dir.path().join("below");
        std::fs::create_dir(&below).unwrap();
        std::os::unix::fs::symlink("/dev/zero", below.join(".gitignore")).unwrap();
        let (scanner, report) = (Scanner::new(None), Report::default());
        scan_tree(&scanner, dir.path(), &report).unwrap();
        assert_eq!(report.skipped().len(), 1);
        assert!(scan_tree(&scanner, &below, &report).is_err());
        std::os::unix::fs::symlink("/dev/zero", dir.path().join(".holdfast-scan")).unwrap();
        assert!(Allowed::read(dir.path()).is_err());
    }

    #[test]
    fn unreadable_path_is_an_error() {
        let error = scan_tree(&Scanner::new(None), Path::new("missing"), &Report::default());
        assert!(error.unwrap_err().to_string().contains("cannot read missing"));
    }
}
