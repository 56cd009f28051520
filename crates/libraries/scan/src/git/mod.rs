//! Scans what commits or the index of a Git repository add, with the user's `git`.
//!
//! The repository can be hostile. Only commands that read objects are used, and files are read whole instead of as
//! differences, so attributes, filters and external programs of the repository have no effect. Hooks, monitors and the
//! fetching of missing objects are off.

use crate::Error;
use crate::report::{Finding, Key, Place, Report};
use crate::scanner::Scanner;
use std::collections::{BTreeSet, HashSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// Options of all commands that list changes.
const RAW: [&str; 6] = ["-r", "-c", "-z", "--raw", "--no-renames", "--no-abbrev"];
/// Mode of submodules, which have no content here.
const SUBMODULE: &str = "160000";

/// Scans the files that commits added or changed: those in a range such as `main..HEAD`, or all.
///
/// A secret is reported for the first commit that contains it. Those that a file had before the range are left out.
pub fn scan_history(
    scanner: &Scanner,
    repository: &Path,
    range: Option<&str>,
    report: &Report,
) -> Result<(), Error> {
    let range = range.unwrap_or("--all");
    if range.starts_with('-') && range != "--all" {
        return Err(Error::Git("a range of commits cannot begin with `-`".to_owned()));
    }
    let shallow = git(repository)
        .args(["rev-parse", "--is-shallow-repository"])
        .stdin(Stdio::null())
        .output()
        .map_err(not_started)?;
    if shallow.stdout.starts_with(b"true") {
        let text = "this is a shallow clone; `git fetch --unshallow` gets them";
        report.skip("older commits", text);
    }
    let mut commits = git(repository)
        .args(["rev-list", "--topo-order", "--reverse", range, "--"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(not_started)?;
    let listed = commits.stdout.take().map_or_else(Stdio::null, Stdio::from);
    let changes = git(repository)
        .args(["diff-tree", "--stdin", "--root"])
        .args(RAW)
        .stdin(listed)
        .stdout(Stdio::piped())
        .spawn()
        .map_err(not_started)?;
    scan_changes(scanner, repository, changes, report)?;
    ended(commits, "rev-list")
}

/// Scans the staged files. Secrets that the last commit already has are left out.
pub fn scan_staged(scanner: &Scanner, repository: &Path, report: &Report) -> Result<(), Error> {
    let head = git(repository)
        .args(["rev-parse", "--quiet", "--verify", "HEAD"])
        .stdin(Stdio::null())
        .output()
        .map_err(not_started)?;
    let mut revision = head.stdout;
    if !head.status.success() {
        // There is no commit yet. This prints the id of the empty tree.
        let empty = git(repository)
            .args(["hash-object", "-t", "tree", "--stdin"])
            .stdin(Stdio::null())
            .output();
        revision = empty.map_err(not_started)?.stdout;
    }
    let revision = String::from_utf8_lossy(&revision);
    let changes = git(repository)
        .args(["diff-index", "--cached"])
        .args(RAW)
        .args([revision.trim(), "--"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(not_started)?;
    scan_changes(scanner, repository, changes, report)
}

fn git(repository: &Path) -> Command {
    let mut command = Command::new("git");
    command
        .arg("-C")
        .arg(repository)
        .args(["--no-pager", "-c", "core.fsmonitor=false", "-c", "core.hooksPath=/dev/null"])
        .env("GIT_ALLOW_PROTOCOL", "")
        .env("GIT_NO_LAZY_FETCH", "1")
        .env("GIT_NO_REPLACE_OBJECTS", "1")
        .env("GIT_OPTIONAL_LOCKS", "0")
        .env("GIT_TERMINAL_PROMPT", "0");
    command
}

fn not_started(error: io::Error) -> Error {
    Error::Git(format!("cannot start it: {error}"))
}

/// Git has printed why it failed.
fn ended(mut child: Child, name: &str) -> Result<(), Error> {
    let status = child.wait().map_err(not_started)?;
    if status.success() {
        return Ok(());
    }
    Err(Error::Git(format!("`git {name}` failed ({status})")))
}

/// A file that a commit added or changed.
#[derive(Debug, PartialEq, Eq)]
struct Change {
    /// The former contents; several for a merge.
    old: Vec<String>,
    new: String,
    file: String,
    commit: Option<String>,
}

fn scan_changes(
    scanner: &Scanner,
    repository: &Path,
    mut changes: Child,
    report: &Report,
) -> Result<(), Error> {
    let mut output = changes
        .stdout
        .take()
        .map(BufReader::new)
        .ok_or_else(|| Error::Git("it has no output".to_owned()))?;
    let mut objects = Objects::open(repository)?;
    let mut scanned = HashSet::new();
    let mut reported = BTreeSet::new();
    let mut commit = None;
    while let Some(change) = next_change(&mut output, &mut commit).map_err(Error::read("git"))? {
        // The same content can be allowed in one file, and not in another.
        if report.allows_file(&change.file) || !scanned.insert(change.new.clone()) {
            continue;
        }
        let place = Place { file: change.file, commit: change.commit, layer: None };
        let mut find = |id: &str| objects.find(scanner, &place, id, report);
        let found = find(&change.new).map_err(Error::read("git"))?;
        if found.is_empty() {
            continue;
        }
        let mut known = BTreeSet::new();
        for old in &change.old {
            let before = find(old).map_err(Error::read("git"))?;
            known.extend(before.into_iter().map(|(key, _)| key));
        }
        for (key, finding) in found {
            if known.contains(&key) {
                // It is new if the same content appears in another file.
                scanned.remove(&change.new);
            } else if reported.insert((finding.place.file.clone(), key)) {
                report.add(finding);
            }
        }
    }
    ended(changes, "diff")
}

/// Reads `:MODE MODE ID ID STATUS\0FILE\0`, with one colon, old mode and old id for each parent. Ids of commits are on their
/// own.
fn next_change(from: &mut impl BufRead, commit: &mut Option<String>) -> io::Result<Option<Change>> {
    let mut next = || {
        let mut text = Vec::new();
        from.read_until(0, &mut text)?;
        io::Result::Ok(text.pop().map(|_| String::from_utf8_lossy(&text).into_owned()))
    };
    while let Some(text) = next()? {
        let parents = text.bytes().take_while(|byte| *byte == b':').count();
        if parents == 0 {
            *commit = Some(text);
            continue;
        }
        let file = next()?.unwrap_or_default();
        let fields: Vec<&str> = text.trim_start_matches(':').split(' ').collect();
        let (Some(mode), Some(new)) = (fields.get(parents), fields.get(2 * parents + 1)) else {
            return Err(io::Error::other("git printed an unknown format"));
        };
        if *mode == SUBMODULE || is_null(new) {
            continue;
        }
        let old = fields.get(parents + 1..=2 * parents).unwrap_or_default();
        return Ok(Some(Change {
            old: old.iter().filter(|id| !is_null(id)).map(|id| (*id).to_owned()).collect(),
            new: (*new).to_owned(),
            file,
            commit: commit.clone(),
        }));
    }
    Ok(None)
}

/// Whether an id means that there is no file.
fn is_null(id: &str) -> bool {
    id.bytes().all(|byte| byte == b'0')
}

/// Reads objects through one process.
struct Objects {
    process: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Objects {
    fn open(repository: &Path) -> Result<Self, Error> {
        let mut process = git(repository)
            .args(["cat-file", "--batch"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(not_started)?;
        let pipes = process.stdin.take().zip(process.stdout.take());
        let (requests, answers) = pipes.ok_or_else(|| Error::Git("it has no pipes".to_owned()))?;
        Ok(Self { process, requests, answers: BufReader::new(answers) })
    }

    /// The findings in one object.
    fn find(
        &mut self,
        scanner: &Scanner,
        place: &Place,
        id: &str,
        report: &Report,
    ) -> io::Result<Vec<(Key, Finding)>> {
        writeln!(self.requests, "{id}")?;
        let mut header = String::new();
        self.answers.read_line(&mut header)?;
        let size = header.trim_end().rsplit(' ').next();
        let Some(size) = size.and_then(|size| size.parse().ok()) else {
            if header.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            report.skip(&place.file, "the repository does not contain this version");
            return Ok(Vec::new());
        };
        let mut object = self.answers.by_ref().take(size);
        let found = report.findings_in(scanner, place, &mut object)?;
        io::copy(&mut object, &mut io::sink())?;
        // The line break after each object.
        self.answers.read_exact(&mut [0])?;
        Ok(found)
    }
}

impl Drop for Objects {
    fn drop(&mut self) {
        // It may still be writing. Otherwise it would end with its input.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[cfg(test)]
mod tests;
