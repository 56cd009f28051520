//! Finds the files in a directory of configuration, and accounts for everything else in it.
//!
//! What is not read is either *ignored*, because it cannot be configuration, or *left out*. After
//! anything was left out, a command deletes nothing and does not exit with 0.

use crate::cli::EXIT_INCOMPLETE;
use crate::failure::Failure;
use crate::output::{print_stderr, printable};
use clap::Args;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Maximum number of files and subdirectories in a directory tree that a command reads.
const ENTRIES_MAX: usize = 100_000;
/// Directories of other programs. They are not opened.
const TOOL_DIRECTORIES: [&str; 9] =
    [".circleci", ".git", ".github", ".gitlab", ".hg", ".idea", ".jj", ".svn", ".vscode"];
const DOCUMENTATION_EXTENSIONS: [&str; 4] = ["adoc", "markdown", "md", "rst"];
/// Files that repositories and file managers add, in lower case and without `.txt`.
const USUAL_FILES: [&str; 8] = [
    "changelog",
    "codeowners",
    "desktop.ini",
    "license",
    "makefile",
    "notice",
    "readme",
    "thumbs.db",
];

#[derive(Args, Default)]
pub(crate) struct Exclude {
    /// Ignore files and directories that match this .gitignore-style pattern. Can be repeated.
    #[arg(long = "exclude", value_name = "PATTERN")]
    patterns: Vec<String>,
}

impl Exclude {
    fn matcher(&self, root: &Path) -> Result<Gitignore, Failure> {
        let invalid = |error| Failure::caused_by("--exclude is not valid", &error);
        let mut builder = GitignoreBuilder::new(root);
        for pattern in &self.patterns {
            builder.add_line(None, pattern).map_err(invalid)?;
        }
        builder.build().map_err(invalid)
    }
}

/// Whether a file has one of these extensions, in any case.
pub(crate) fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    let is_among =
        |own: &std::ffi::OsStr| extensions.iter().any(|one| own.eq_ignore_ascii_case(one));
    file.extension().is_some_and(is_among)
}

/// What a command did not read.
#[derive(Default)]
pub(crate) struct Unread {
    /// With the reason.
    pub(crate) left_out: Vec<(PathBuf, String)>,
    /// Files without any content. The program that wrote them may have failed.
    pub(crate) empty: Vec<PathBuf>,
    ignored: Vec<PathBuf>,
    /// Whether there was something to delete.
    has_withheld: bool,
}

impl Unread {
    /// Returns the files with these extensions in a directory and its subdirectories, sorted, and
    /// notes the others. Follows symbolic links.
    pub(crate) fn walk(
        &mut self,
        root: &Path,
        extensions: &[&str],
        exclude: &Exclude,
    ) -> Result<Vec<PathBuf>, Failure> {
        let excluded = exclude.matcher(root)?;
        let real_root = root.canonicalize().map_err(|error| unreadable(root, &error))?;
        let mut visited = BTreeSet::from([real_root.clone()]);
        let (mut files, mut count) = (Vec::new(), 0);
        // With whether the directory is hidden, or inside one that is.
        let mut directories = vec![(root.to_owned(), false)];
        while let Some((directory, is_in_hidden)) = directories.pop() {
            for path in entries(&directory)? {
                count += 1;
                if count > ENTRIES_MAX {
                    let text = format!("{} has more than {ENTRIES_MAX} files", root.display());
                    return Err(Failure::local(text));
                }
                let name = name_of(&path);
                let is_dir = path.is_dir();
                // Kubernetes keeps the content of a volume in `..data`, and links to it.
                let is_of_tool = TOOL_DIRECTORIES.contains(&&*name) || name.starts_with("..");
                if is_of_tool || excluded.matched(&path, is_dir).is_ignore() {
                    continue;
                }
                if !is_dir {
                    files.extend(self.file(path, extensions, is_in_hidden));
                    continue;
                }
                let real = path.canonicalize().map_err(|error| unreadable(&path, &error))?;
                if real != real_root && real_root.starts_with(&real) {
                    self.leave_out(path, "it links to a parent directory");
                } else if is_in_hidden || name.starts_with('.') {
                    // Not marked as visited, because another link may make it visible.
                    if !visited.contains(&real) && !path.is_symlink() {
                        directories.push((path, true));
                    } else if !visited.contains(&real) {
                        self.leave_out(path, "it is a hidden link to a directory");
                    }
                } else if visited.insert(real) {
                    directories.push((path, false));
                }
            }
        }
        files.sort_unstable();
        Ok(files)
    }

    /// Returns a file if it is to be read.
    fn file(&mut self, path: PathBuf, extensions: &[&str], is_in_hidden: bool) -> Option<PathBuf> {
        let name = name_of(&path).to_lowercase();
        // macOS and Emacs put such files beside others, with the same extension.
        let is_companion = name.starts_with("._") || name.starts_with(".#");
        let is_wanted = has_extension(&path, extensions) && !is_companion;
        let is_harmless = is_in_hidden
            || name.starts_with('.')
            || has_extension(&path, &DOCUMENTATION_EXTENSIONS)
            || USUAL_FILES.contains(&name.trim_end_matches(".txt"));
        if !is_wanted && is_harmless {
            self.ignored.push(path);
        } else if !path.is_file() {
            self.leave_out(path, "it is a broken link or not a regular file");
        } else if !is_wanted {
            let why = format!("its extension is not .{}", extensions.join(", ."));
            self.leave_out(path, &why);
        } else if is_in_hidden {
            self.leave_out(path, "it is in a hidden directory");
        } else {
            return Some(path);
        }
        None
    }

    pub(crate) fn leave_out(&mut self, path: PathBuf, why: &str) {
        self.left_out.push((path, why.to_owned()));
    }

    pub(crate) fn report(&self) {
        let print = |text: String| print_stderr(&printable(&text));
        for path in &self.ignored {
            print(format!("ignored: {}", path.display()));
        }
        for path in &self.empty {
            print(format!("warning: {} is empty", path.display()));
        }
        for (path, why) in &self.left_out {
            print(format!("left out: {}: {why}", path.display()));
        }
    }

    /// Whether an object without a file can be deleted. If not, says so.
    pub(crate) fn allows_deleting(&mut self, object: &str) -> bool {
        if self.left_out.is_empty() && self.empty.is_empty() {
            return true;
        }
        print_stderr(&printable(&format!(
            "not deleted, because a file that is left out or empty may declare it: {object}"
        )));
        self.has_withheld = true;
        false
    }

    /// The paths that were left out, with the reasons.
    pub(crate) fn as_json(&self) -> Json {
        let entry = |(path, why): &(PathBuf, String)| (path.display().to_string(), why.clone());
        self.left_out.iter().map(entry).collect()
    }

    /// The failure with which a command ends if its result is incomplete.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.left_out.is_empty() && !self.has_withheld {
            return Ok(());
        }
        let text =
            "some files are left out or empty: rename or remove them, or pass --exclude PATTERN";
        Err(Failure::new(EXIT_INCOMPLETE, text))
    }
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn unreadable(directory: &Path, error: &std::io::Error) -> Failure {
    let attempted = format!("cannot read directory {}", directory.display());
    Failure::caused_by(&printable(&attempted), error)
}

fn entries(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let failed = |error| unreadable(directory, &error);
    let entries = std::fs::read_dir(directory).map_err(failed)?;
    let mut paths: Vec<PathBuf> = entries
        .take(ENTRIES_MAX + 1)
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()
        .map_err(failed)?;
    paths.sort_unstable();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn each_file_is_read_ignored_or_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("config");
        let names = "A.HCL sub/deep/b.hcl ../shared/c.hcl README.md .gitignore ._A.HCL .git/d.hcl \
            .old/e.hcl f.hcl.txt run.sh staging/g.hcl";
        for file in names.split(' ').map(|name| root.join(name)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        for (target, link) in
            [("../shared", "linked"), (".", "loop"), ("..", "up"), ("none", "broken.hcl")]
        {
            symlink(target, root.join(link)).unwrap();
        }
        let exclude = Exclude { patterns: vec!["*.sh".to_owned(), "/staging/".to_owned()] };
        let mut unread = Unread::default();
        let files = unread.walk(&root, &["hcl"], &exclude).ok().unwrap();
        assert_eq!(files, ["A.HCL", "linked/c.hcl", "sub/deep/b.hcl"].map(|name| root.join(name)));
        let left_out: Vec<PathBuf> = unread.left_out.iter().map(|(path, _)| path.clone()).collect();
        assert_eq!(
            left_out,
            ["broken.hcl", "f.hcl.txt", "up", ".old/e.hcl"].map(|name| root.join(name))
        );
        assert_eq!(
            unread.ignored,
            ["._A.HCL", ".gitignore", "README.md"].map(|name| root.join(name))
        );
        assert!(!unread.allows_deleting("a") && unread.check().is_err());
    }
}
