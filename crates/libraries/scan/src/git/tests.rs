//! Tests with repositories that `git` makes.

use super::*;
use tempfile::TempDir;

const SECRET: &str = "api_key = \"Zk3vQ9xTLm2wRt8yPq\"\n";
const OTHER: &str = "api_key = \"h7Gw2pXc9LkVn4sTzB\"\n";

struct Repository(TempDir);

impl Repository {
    /// `None` if git is not installed.
    fn new() -> Option<Self> {
        holdfast_skip::are_installed(&["/usr/bin/git"]).then(|| {
            let new = Self(tempfile::tempdir().unwrap());
            new.git(&["init", "--quiet", "--initial-branch=main"]);
            new
        })
    }

    fn git(&self, args: &[&str]) -> String {
        let output = Command::new("git")
            .arg("-C")
            .arg(self.0.path())
            .args(["-c", "user.name=a", "-c", "user.email=a@example.com"])
            .args(args)
            .output()
            .unwrap();
        assert!(output.status.success(), "git {args:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.0.path().join(file), text).unwrap();
        self.git(&["add", "--all"]);
    }

    fn commit(&self, file: &str, text: &str) -> String {
        self.write(file, text);
        self.git(&["commit", "--quiet", "--message=a"]);
        self.git(&["rev-parse", "HEAD"])
    }

    fn history(&self, range: Option<&str>) -> Vec<(String, u64, String)> {
        let report = Report::default();
        scan_history(&Scanner::new(None), self.0.path(), range, &report).unwrap();
        let findings = report.findings().into_iter();
        findings.map(|found| (found.place.file, found.line, found.place.commit.unwrap())).collect()
    }

    fn staged(&self) -> Vec<(String, u64)> {
        let report = Report::default();
        scan_staged(&Scanner::new(None), self.0.path(), &report).unwrap();
        report.findings().into_iter().map(|found| (found.place.file, found.line)).collect()
    }
}

#[test]
fn removed_secret_is_found_in_its_first_commit() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository.commit("a", "one\n");
    let added = repository.commit("a", &format!("one\n{SECRET}"));
    repository.commit("a", &format!("zero\none\n{SECRET}"));
    repository.commit("a", "one\n");
    assert_eq!(repository.history(None), [("a".to_owned(), 2, added)]);
}

#[test]
fn range_contains_only_what_its_commits_add() {
    let Some(repository) = Repository::new() else {
        return;
    };
    let first = repository.commit("a", SECRET);
    let second = repository.commit("a", &format!("{SECRET}{OTHER}"));
    let range = format!("{first}..HEAD");
    assert_eq!(repository.history(Some(&range)), [("a".to_owned(), 2, second)]);
}

#[test]
fn older_secret_in_copied_file_is_found() {
    let Some(repository) = Repository::new() else {
        return;
    };
    let first = repository.commit("a", SECRET);
    let text = format!("{SECRET}more\n");
    repository.commit("a", &text);
    let copied = repository.commit("b", &text);
    let range = format!("{first}..HEAD");
    assert_eq!(repository.history(Some(&range)), [("b".to_owned(), 1, copied)]);
}

#[test]
fn secret_that_only_a_merge_adds_is_found() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository.commit("a", "one\n");
    repository.git(&["checkout", "--quiet", "-b", "side"]);
    repository.commit("b", "two\n");
    repository.git(&["checkout", "--quiet", "main"]);
    repository.commit("c", "three\n");
    repository.git(&["merge", "--quiet", "--no-ff", "--no-commit", "side"]);
    let merge = repository.commit("d", SECRET);
    assert_eq!(repository.history(None), [("d".to_owned(), 1, merge)]);
}

#[test]
fn staged_secret_is_found_before_the_first_commit() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository.write("a", SECRET);
    assert_eq!(repository.staged(), [("a".to_owned(), 1)]);
    repository.git(&["commit", "--quiet", "--message=a"]);
    assert_eq!(repository.staged(), []);
    // Only what is staged counts, not the working tree, and not what was there before.
    repository.write("a", &format!("{OTHER}{SECRET}"));
    std::fs::write(repository.0.path().join("b"), SECRET).unwrap();
    assert_eq!(repository.staged(), [("a".to_owned(), 1)]);
}

#[test]
fn programs_of_the_repository_are_not_run() {
    let Some(repository) = Repository::new() else {
        return;
    };
    let marker = repository.0.path().join("marker");
    let program = format!("touch {}; cat", marker.display());
    repository.commit("a", "one\n");
    repository.commit(".gitattributes", "* diff=evil filter=evil\n");
    for setting in [
        "core.fsmonitor",
        "core.pager",
        "core.sshCommand",
        "diff.external",
        "diff.evil.command",
        "diff.evil.textconv",
        "filter.evil.smudge",
        "gpg.program",
        "pager.rev-list",
        "pager.diff-tree",
        "pager.diff-index",
    ] {
        repository.git(&["config", setting, &program]);
    }
    repository.git(&["config", "log.showSignature", "true"]);
    let hidden = repository.0.path().join("a");
    std::fs::write(hidden, SECRET).unwrap();
    let added = Command::new("git")
        .arg("-C")
        .arg(repository.0.path())
        .args(["-c", "core.fsmonitor=false", "add", "a"])
        .status();
    assert!(added.unwrap().success());
    drop(std::fs::remove_file(&marker));
    assert_eq!(repository.staged(), [("a".to_owned(), 1)]);
    assert_eq!(repository.history(None), []);
    assert!(!marker.exists(), "a program of the repository was started");
}

#[test]
fn unknown_range_is_an_error() {
    let Some(repository) = Repository::new() else {
        return;
    };
    repository.commit("a", "one\n");
    for range in ["missing..HEAD", "--output=a"] {
        let scanned =
            scan_history(&Scanner::new(None), repository.0.path(), Some(range), &Report::default());
        assert!(scanned.is_err(), "{range}");
    }
}
