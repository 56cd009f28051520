//! Runs the tests with cargo-nextest, and counts them. `.config/nextest.toml` has its settings.
//!
//! Every command selects the whole workspace. Selecting packages would change the features of
//! shared dependencies, and cargo would compile many of them twice.

use std::collections::BTreeMap;
use std::process::Command;
use std::{fmt, fs};

use anyhow::{Context, Result};

use crate::cargo;
use crate::child::Progress;
use crate::install::install;
use crate::places::Places;

/// Numbers of tests.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: u64,
    failed: u64,
    /// The tests that could not run here, each with the reason.
    pub(crate) skipped: Vec<String>,
}

impl Count {
    /// Adds the numbers from the summaries of nextest, or from libtest's for documentation tests.
    fn add(&mut self, output: &str, summary: &str) {
        let summaries = output
            .lines()
            .filter(|line| line.trim_start().starts_with(summary));
        for part in summaries.flat_map(|line| line.split([':', '.', ',', ';'])) {
            let mut words = part.split_whitespace();
            match (words.next().map(str::parse::<u64>), words.next()) {
                (Some(Ok(number)), Some("passed")) => self.passed += number,
                (Some(Ok(number)), Some("failed" | "timed" | "exec")) => self.failed += number,
                _ => {}
            }
        }
    }

    /// Counts the tests that `holdfast-skip` has reported as skipped, and not as passed.
    fn skip(&mut self, reports: &str) {
        let reports = reports.lines();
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

/// Builds every test of the workspace, and the programs that tests start.
pub(crate) fn build(places: &Places, progress: &mut Progress) -> Result<()> {
    let mut command = cargo::ready(places)?;
    command.args(["test", "--locked", "--workspace", "--no-run"]);
    progress
        .run("test-build", cargo::LIMIT, &mut command)?
        .require_success()
}

/// The command that runs the system tests, or all others. `args` are those of libtest.
pub(crate) fn nextest(
    places: &Places,
    system_tests: bool,
    args: &[String],
    progress: &mut Progress,
) -> Result<Command> {
    let tool = install(places, "cargo-nextest", progress)?;
    let cargo = cargo::ready(places)?;
    let mut command = Command::new(tool);
    for (name, value) in cargo.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    // For the commands that tests start. The nodes of test clusters get it in any case.
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.env_remove("GOOGLE_APPLICATION_CREDENTIALS");
    command.env("CLOUDSDK_CONFIG", "/dev/null");
    command.env("NO_GCE_CHECK", "true");
    command.env("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential");
    command.env_remove("AZURE_CLIENT_SECRET");
    let not = if system_tests { "" } else { "not " };
    command
        .current_dir(&places.root)
        .args("nextest run --locked --workspace --no-tests=pass --filterset".split(' '))
        .arg(format!("{not}package(holdfast-tests)"))
        .arg("--")
        .args(args);
    Ok(command)
}

/// Runs a command of [`nextest`].
pub(crate) fn run(
    places: &Places,
    log: &str,
    command: &mut Command,
    total: &mut Count,
    progress: &mut Progress,
) -> Result<()> {
    let skipped = places.target.join("skipped-tests");
    fs::write(&skipped, "").context("cannot write to the target directory")?;
    let outcome = progress.run(log, cargo::LIMIT, command.env("HOLDFAST_SKIPPED", &skipped))?;
    total.add(&outcome.output, "Summary [");
    total.skip(&fs::read_to_string(skipped)?);
    outcome.require_success()
}

/// Runs the tests in documentation, which nextest does not support.
pub(crate) fn documentation(
    places: &Places,
    total: &mut Count,
    progress: &mut Progress,
) -> Result<()> {
    let mut command = cargo::ready(places)?;
    command.args(["test", "--locked", "--workspace", "--doc"]);
    let outcome = progress.run("test-documentation", cargo::LIMIT, &mut command)?;
    total.add(&outcome.output, "test result: ");
    outcome.require_success()
}

/// `cargo xtask reference`: runs the tests that generate `docs/reference`, and lets them rewrite it.
pub(crate) fn update_reference(places: &Places) -> Result<()> {
    let mut command = cargo::ready(places)?;
    command.args("test --locked --workspace --tests reference_is_current".split(' '));
    command.env("HOLDFAST_UPDATE_DOCS", "1");
    let mut progress = Progress::start(places, "reference");
    match install(places, "kubernetes", &mut progress) {
        Ok(programs) => {
            command.env("HOLDFAST_KUBERNETES", programs);
        }
        Err(error) => eprintln!("  – skipping the Kubernetes manifests, which need Helm: {error}"),
    }
    progress.finish("reference", cargo::LIMIT, &mut command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_are_added() {
        let mut count = Count::default();
        let output = "    test result: FAILED. 0 passed; 1 failed\n     Summary [ 350.704s] 9 tests run: \
            5 passed (1 slow, 2 leaky), 3 failed, 1 timed out, 3 skipped\n";
        count.add(output, "Summary [");
        assert_eq!(count.to_string(), "5 passed, 4 failed");
        count.add(
            "test result: ok. 2 passed; 0 failed; 1 ignored",
            "test result: ",
        );
        assert_eq!(count.to_string(), "7 passed, 4 failed");
    }

    #[test]
    fn test_that_could_not_run_is_skipped_and_not_passed() {
        let mut count = Count::default();
        count.add("Summary [ 1.0s] 3 tests run: 3 passed", "Summary [");
        count.skip("\nSKIPPED a::b: no slapd\n\nSKIPPED a::b: no slapd\n");
        assert_eq!(count.to_string(), "2 passed, 0 failed, 1 skipped");
        assert_eq!(count.skipped, ["a::b: no slapd"]);
    }
}
