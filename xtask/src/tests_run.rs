//! Builds all test binaries with one cargo command and runs them one by one.
//!
//! Separate `cargo test` commands for unit tests and system tests would select different packages. That changes the
//! features of shared dependencies, and cargo would compile many of them twice.
//! cargo-nextest starts a process per test, which took 27 to 56 % more CPU time for `request`.
//!
//! Invariants: a step that runs no test fails. After a failure, the remaining binaries still run.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::cargo;
use crate::child::{Progress, duration, mark};
use crate::places::Places;

/// Time limit for one test binary.
const BINARY_LIMIT: Duration = Duration::from_mins(15);

/// Numbers of tests.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: u64,
    failed: u64,
    /// The tests that could not run here, each with the reason.
    pub(crate) skipped: Vec<String>,
}

impl Count {
    /// Adds the numbers from libtest's last lines: `test result: ok. 5 passed; 0 failed; 1 ignored; …`.
    ///
    /// libtest counts those that `holdfast-skip` reports as passed. Ignored ones are child processes of other tests.
    pub(crate) fn add(&mut self, output: &str) {
        let results = output
            .lines()
            .filter(|line| line.starts_with("test result: "));
        for part in results.flat_map(|line| line.split(['.', ';'])) {
            match part.trim().split_once(' ') {
                Some((number, "passed")) => self.passed += number.parse().unwrap_or(0),
                Some((number, "failed")) => self.failed += number.parse().unwrap_or(0),
                _ => {}
            }
        }
        let reports = output.lines();
        let reports = reports.filter_map(|line| line.strip_prefix("SKIPPED ")?.split_once(": "));
        for (test, reason) in reports.collect::<BTreeMap<_, _>>() {
            self.passed = self.passed.saturating_sub(1);
            self.skipped.push(format!("{test}: {reason}"));
        }
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed)?;
        if !self.skipped.is_empty() {
            write!(f, ", {} skipped", self.skipped.len())?;
        }
        Ok(())
    }
}

/// A test binary that cargo has built.
pub(crate) struct Built {
    /// The main source file, relative to the clone.
    source: String,
    program: PathBuf,
    package: PathBuf,
}

/// Builds every test of the workspace, and the programs that tests start.
pub(crate) fn build(places: &Places, progress: &mut Progress) -> Result<Vec<Built>> {
    let mut command = cargo::ready(places)?;
    command.args(["test", "--locked", "--workspace", "--no-run"]);
    command.arg("--message-format=json-render-diagnostics");
    let messages = progress.output("test-build", cargo::LIMIT, &mut command)?;
    let built = messages.lines().filter_map(|line| read(line, &places.root));
    Ok(built.collect())
}

/// Reads one of cargo's messages. Returns `None` if it is not about a test binary.
fn read(message: &str, root: &Path) -> Option<Built> {
    let message: Value = serde_json::from_str(message).ok()?;
    (message["profile"]["test"] == true).then_some(())?;
    let source = Path::new(message["target"]["src_path"].as_str()?);
    let manifest = Path::new(message["manifest_path"].as_str()?);
    Some(Built {
        source: source.strip_prefix(root).ok()?.display().to_string(),
        program: message["executable"].as_str()?.into(),
        package: manifest.parent()?.to_owned(),
    })
}

/// The commands for the system tests, or for all others, with their names.
pub(crate) fn commands(built: &[Built], system_tests: bool) -> Vec<(&str, Command)> {
    built
        .iter()
        .filter(|one| one.source.starts_with("tests/") == system_tests)
        .map(|one| {
            let mut command = Command::new(&one.program);
            command.current_dir(&one.package);
            (one.source.as_str(), command)
        })
        .collect()
}

/// Runs the commands, prints one line for each, and counts their tests.
pub(crate) fn run(
    tests: Vec<(&str, Command)>,
    total: &mut Count,
    progress: &mut Progress,
) -> Result<()> {
    let mut failed = Vec::new();
    for (name, mut command) in tests {
        let started = Instant::now();
        let log = format!("test-{}", name.replace('/', "-"));
        let outcome = progress.run(&log, BINARY_LIMIT, &mut command)?;
        let mut count = Count::default();
        count.add(&outcome.output);
        total.add(&outcome.output);
        if count != Count::default() || !outcome.success {
            let (mark, took) = (mark(outcome.success), duration(started.elapsed()));
            eprintln!("    {mark} {name:<56} {took:>8}  {count}");
        }
        if let Err(error) = outcome.require_success() {
            eprintln!("    {error}");
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "tests failed in {}", failed.join(", "));
    Ok(())
}

/// `cargo xtask reference`: runs the tests that generate `docs/reference`, and lets them rewrite it.
pub(crate) fn update_reference(places: &Places) -> Result<()> {
    let mut command = cargo::ready(places)?;
    command.args("test --locked --workspace --tests reference_is_current".split(' '));
    command.env("HOLDFAST_UPDATE_DOCS", "1");
    Progress::start(places, "reference").finish("reference", cargo::LIMIT, &mut command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_several_binaries_are_added() {
        let mut count = Count::default();
        count.add(
            "test a ... ok\ntest result: ok. 5 passed; 0 failed; 1 ignored; 0 measured; \
             2 filtered out; finished in 0.02s\n",
        );
        count.add("test result: FAILED. 1 passed; 2 failed; 0 ignored");
        assert_eq!(count.to_string(), "6 passed, 2 failed");
    }

    #[test]
    fn test_that_could_not_run_is_skipped_and_not_passed() {
        let mut count = Count::default();
        count.add(
            "SKIPPED a::b: no slapd\nSKIPPED a::b: no slapd\ntest a::b ... ok\n\
             test result: ok. 3 passed; 0 failed; 0 ignored",
        );
        assert_eq!(count.to_string(), "2 passed, 0 failed, 1 skipped");
        assert_eq!(count.skipped, ["a::b: no slapd"]);
    }

    #[test]
    fn test_binaries_are_read_from_cargo_messages() {
        let message = |source: &str, test: bool, executable: &str| {
            let text = format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"/c/a/Cargo.toml",
                "target":{{"src_path":"/c/{source}"}},"profile":{{"test":{test}}},"executable":{executable}}}"#
            );
            read(&text, Path::new("/c"))
        };
        let built: Vec<Built> = [
            message("a/src/lib.rs", true, "\"/t/deps/a-1\""),
            message("a/src/main.rs", false, "\"/t/a\""),
            message("tests/tests/system/main.rs", true, "\"/t/deps/system-1\""),
            message("a/src/lib.rs", false, "null"),
            read("not json", Path::new("/c")),
        ]
        .into_iter()
        .flatten()
        .collect();
        assert_eq!(built.len(), 2);
        assert_eq!(commands(&built, false)[0].0, "a/src/lib.rs");
        assert_eq!(commands(&built, true)[0].0, "tests/tests/system/main.rs");
    }
}
