//! Writes the files of `holdfast debug`, redacted, where only their owner can read them.

use crate::failure::{Failure, cannot};
use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_agent::{OutputFile, WriteMode};
use holdfast_scan::{Masker, Redactor, Scanner};
use std::io;
use std::path::{Path, PathBuf};

const PART_BYTES: usize = 64 * 1024;

/// A new archive or directory. It is created before the collection, so that a wrong path fails at once.
pub(super) struct Archive {
    path: PathBuf,
    /// `None` for a directory.
    file: Option<OutputFile>,
}

/// The name without the extension of an archive.
pub(super) fn stem(name: &str) -> &str {
    name.strip_suffix(".tar.gz").or(name.strip_suffix(".tgz")).unwrap_or(name)
}

impl Archive {
    pub(super) fn create(path: PathBuf, compress: bool) -> Result<Self, Failure> {
        let file = if compress {
            OutputFile::open(&path, WriteMode::New).map(Some)
        } else {
            holdfast_os::create_private_dir(&path, false).map(|()| None)
        };
        let file = file.map_err(cannot("create", &path))?;
        Ok(Self { path, file })
    }

    /// Writes files, given by name and content. Nodes send no secrets, but they quote the errors of
    /// other systems. So `token` and all that `holdfast scan` detects is masked.
    pub(super) fn write(
        self,
        files: Vec<(String, String)>,
        token: Option<&str>,
        time_s: u64,
    ) -> Result<PathBuf, Failure> {
        let mut masker = Masker::default();
        masker.add(token);
        let mut redactor = Redactor::new(masker, Scanner::new(None));
        let mut redacted = Vec::new();
        for (name, text) in files {
            let mut content = Vec::new();
            for part in text.as_bytes().chunks(PART_BYTES) {
                content.extend(redactor.push(part)?);
            }
            content.extend(redactor.finish()?);
            redacted.push((name, content));
        }
        let written = match self.file {
            Some(file) => write_archive(file, &self.path, &redacted, time_s),
            None => write_directory(&self.path, &redacted),
        };
        written.map_err(cannot("write", &self.path))?;
        Ok(self.path)
    }
}

fn write_archive(
    file: OutputFile,
    path: &Path,
    files: &[(String, Vec<u8>)],
    time_s: u64,
) -> io::Result<()> {
    let own_name = path.file_name().unwrap_or_default().to_string_lossy();
    let root = match stem(&own_name) {
        "" | "." | ".." => Path::new("debug"),
        root => Path::new(root),
    };
    let mut archive = tar::Builder::new(GzEncoder::new(file.as_file(), Compression::default()));
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(time_s);
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, root.join(name), content.as_slice())?;
    }
    archive.into_inner()?.finish()?;
    file.finish()
}

fn write_directory(root: &Path, files: &[(String, Vec<u8>)]) -> io::Result<()> {
    for (name, content) in files {
        let path = root.join(name);
        let parent = path.parent().unwrap_or(root);
        holdfast_os::create_private_dir(parent, true)?;
        OutputFile::save(&path, WriteMode::New, content)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_masked_and_nothing_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("report");
        let other = ["hvs", "CAESIJ8kq3Zt7LwXn2Vb9RfYc4MdHs6Pe1Ug"].join(".");
        let files = vec![
            ("a/log".to_owned(), format!("own canary-of-the-caller, other {other}\n")),
            ("b".to_owned(), "second\n".to_owned()),
        ];
        let archive = Archive::create(path.clone(), false).ok().unwrap();
        assert!(archive.write(files, Some("canary-of-the-caller"), 0).is_ok());
        let read = |name: &str| std::fs::read_to_string(path.join(name)).unwrap();
        assert_eq!(read("a/log"), "own *****, other *****\n");
        assert_eq!(read("b"), "second\n");
        assert!(Archive::create(path.clone(), false).is_err());
        assert!(Archive::create(path.join("b"), true).is_err());
    }
}
