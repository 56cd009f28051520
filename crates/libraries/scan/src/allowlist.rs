//! Findings that are no secrets: a file with their fingerprints, and with patterns of files as in `.gitignore`.

use crate::Error;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

/// Name of the file.
pub const FILE_NAME: &str = ".holdfast-scan";
/// Maximum size of the scanner's allowlist file in bytes.
const BYTES_MAX: u64 = 1 << 20;
/// Characters of a fingerprint.
const FINGERPRINT_LEN: usize = 16;

/// What is not reported.
pub struct Allowed {
    fingerprints: BTreeSet<String>,
    files: Gitignore,
}

impl Default for Allowed {
    fn default() -> Self {
        Self { fingerprints: BTreeSet::new(), files: Gitignore::empty() }
    }
}

impl Allowed {
    /// Reads the file in a directory. Nothing is allowed if there is none.
    pub fn read(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(FILE_NAME);
        // In a hostile repository, it can be a link to a device, or to a file whose lines would appear in an error.
        let text = std::fs::symlink_metadata(&path).and_then(|file| {
            if !file.is_file() || file.len() > BYTES_MAX {
                return Err(io::Error::other("it must be a regular file of at most 1 MiB"));
            }
            holdfast_text::read(&path)
        });
        match text {
            Ok(text) => Self::parse(&text),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(Self::default())
            }
            Err(error) => Err(Error::read(path.display().to_string())(error)),
        }
    }

    fn parse(text: &str) -> Result<Self, Error> {
        let mut fingerprints = BTreeSet::new();
        let mut files = GitignoreBuilder::new("");
        let invalid = |line: usize| {
            move |error: ignore::Error| Error::Allowed { line, problem: error.to_string() }
        };
        for (number, line) in (1..).zip(text.lines()) {
            let first = line.split_whitespace().next().unwrap_or_default();
            if first.len() == FINGERPRINT_LEN && first.bytes().all(|byte| byte.is_ascii_hexdigit())
            {
                fingerprints.insert(first.to_owned());
            } else {
                files.add_line(None, line).map_err(invalid(number))?;
            }
        }
        let files = files.build().map_err(invalid(0))?;
        Ok(Self { fingerprints, files })
    }

    pub(crate) fn contains(&self, fingerprint: &str) -> bool {
        self.fingerprints.contains(fingerprint)
    }

    pub(crate) fn contains_file(&self, file: &str) -> bool {
        let parts = Path::new(file).components();
        // `tests/../etc/passwd` in an image is not below `tests`.
        if self.files.is_empty() || parts.clone().any(|part| part == Component::ParentDir) {
            return false;
        }
        // The search panics if a path is absolute in any spelling.
        let relative: PathBuf = parts.filter(|part| matches!(part, Component::Normal(_))).collect();
        self.files.matched_path_or_any_parents(relative, false).is_ignore()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_and_patterns_are_read() {
        let text = "# tests\n/fixtures/\n*.golden\n!keep.golden\n0123456789abcdef in the README\n";
        let allowed = Allowed::parse(text).unwrap();
        assert!(allowed.contains("0123456789abcdef") && !allowed.contains("0123456789abcdee"));
        for file in ["fixtures/a/b.txt", "a/b.golden", "/fixtures/a", "/.///fixtures/a"] {
            assert!(allowed.contains_file(file), "{file}");
        }
        for file in ["a/fixtures/b", "keep.golden", "README.md", "fixtures/../etc/passwd"] {
            assert!(!allowed.contains_file(file), "{file}");
        }
    }

    #[test]
    fn invalid_pattern_is_reported_with_its_line() {
        let error = Allowed::parse("a\n{b\n").err().unwrap().to_string();
        assert!(error.starts_with("line 2 of .holdfast-scan"), "{error}");
    }
}
