//! `cargo xtask chaos`: runs real processes under faults. Without arguments, it runs what CI runs.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::num::NonZeroU16;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use signal_hook::consts::SIGINT;

use crate::args::Args;
use crate::cargo::{self, Profile};
use crate::child::{Progress, exec};
use crate::install::install_for_test;
use crate::places::Places;
use crate::sim;
use crate::workspace::Workspace;

/// The scenarios that CI runs, once each. Those that this machine does not support are reported as skipped.
const CI: [&str; 4] = ["sweep", "--ci", "--seeds", "1..2"];
const CI_LIMIT: Duration = Duration::from_mins(10);

/// Builds the harness and replaces this process with it.
pub(crate) fn run(places: &Places, mut args: Args) -> Result<ExitCode> {
    if args.flag("--nightly") {
        return nightly(places, args);
    }
    let profile = Profile::from_flags(&mut args)?;
    build(places, profile)?;
    let mut harness = harness(places, profile);
    let args = args.rest();
    let may_need_programs = |arg: &String| {
        arg.contains("agent")
            || arg.contains("plugin")
            || ["sweep", "doctor", "reproduce"].contains(&arg.as_str())
    };
    if args.iter().any(may_need_programs) {
        add_clients(places, &mut harness);
    }
    match args.as_slice() {
        [] => harness.args(CI),
        args => harness.args(args),
    };
    exec(&mut harness)
}

/// The CI step `chaos`. Returns a note for the table. Each run overwrites the report of the last one, so that a build
/// server finds it in the same directory.
pub(crate) fn ci(places: &Places, shim: &OsStr, progress: &mut Progress) -> Result<String> {
    let out = places.target.join("chaos").join("ci");
    // All programs were built with the tests. Asking cargo again would wait for the steps that run beside this one.
    let mut harness = harness(places, Profile::Dev);
    harness.env("HOLDFAST_SHIM", shim);
    harness.args(CI).arg("--out").arg(&out);
    let outcome = progress.run("chaos", CI_LIMIT, &mut harness)?;
    let report = out.join("index.html");
    outcome.require_success().with_context(|| format!("see {}", report.display()))?;
    let lines = outcome.output.lines().map(str::trim);
    let notes =
        lines.filter(|line| line.ends_with("scenarios skipped") || line.starts_with("leader lost"));
    Ok(notes.collect::<Vec<_>>().join("; "))
}

/// Installs the clients that run behind the agent, and the plugins. Without them, the harness reports their scenarios as unsupported.
fn add_clients(places: &Places, harness: &mut Command) {
    let mut progress = Progress::start(places, "clients");
    for name in ["HOLDFAST_PYTHON", "HOLDFAST_GO", "HOLDFAST_PLUGINS"] {
        match install_for_test(places, name, &mut progress) {
            Ok(variable) => _ = harness.envs(variable),
            Err(error) => eprintln!("warning: cannot set {name}: {error:#}"),
        }
    }
    progress.clear();
}

fn build(places: &Places, profile: Profile) -> Result<()> {
    cargo::build_server(places, profile)?;
    let packages = Workspace::read(places)?.select(&["holdfast-shim"]);
    let args = format!("{packages} --lib --bin holdfast-chaos");
    cargo::build(places, "chaos harness", &args, profile)
}

/// The harness, with variables for the server to start, the directory for reports, and the command that users type.
fn harness(places: &Places, profile: Profile) -> Command {
    let mut command = Command::new(places.built("holdfast-chaos", profile));
    command
        .env("HOLDFAST_BIN", places.built("holdfast", profile))
        .env("HOLDFAST_CHAOS_REPORTS", places.target.join("chaos"))
        .env("HOLDFAST_CHAOS_COMMAND", "cargo xtask chaos");
    command
}

/// Runs everything that takes too long for CI, one part after the other, even after a failure. Ctrl-C ends the current
/// part, which may clean up first, and skips the rest.
fn nightly(places: &Places, mut args: Args) -> Result<ExitCode> {
    let seeds: Option<String> = args.value("--seeds")?;
    let seeds = seeds.unwrap_or_else(|| "0..20000".to_owned());
    ensure!(is_range(&seeds), "`--seeds` requires A..B with A less than B");
    let minutes: Option<NonZeroU16> = args.value("--minutes")?;
    let minutes = minutes.map_or(180, NonZeroU16::get);
    args.finish()?;

    let stop = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SIGINT, Arc::clone(&stop)).context("cannot catch Ctrl-C")?;
    build(places, Profile::Optimized)?;
    let without_mutants = sim::build(places, Profile::Optimized)?;
    let with_mutants = sim::build_with_mutants(places, Profile::Optimized)?;
    let simulator = |flag: Option<&str>| {
        let mut simulator = Command::new(&without_mutants);
        simulator.args(["--seeds", &seeds]).args(flag);
        simulator
    };
    let reports = places.target.join("chaos");
    let mutants = reports.join("mutants.ndjson");
    let results = fs::create_dir_all(&reports)
        .and_then(|()| File::create(&mutants))
        .with_context(|| format!("cannot write {}", mutants.display()))?;
    let mut scenarios = harness(places, Profile::Optimized);
    scenarios.args(["sweep", "--budget", &format!("{minutes}m"), "--mutants"]);
    scenarios.arg(&mutants);
    add_clients(places, &mut scenarios);
    let parts = [
        simulator(None),
        simulator(Some("--read-leases")),
        sim::find_all_mutants(&with_mutants, results),
        scenarios,
    ];
    let mut codes = Vec::new();
    for mut part in parts {
        let status = part.status().context("cannot start a nightly stage")?;
        codes.push(status.code());
        ensure!(!stop.load(Ordering::Relaxed), "the nightly run was interrupted");
    }
    Ok(ExitCode::from(worst(&codes)))
}

/// Whether this is a range of seeds. Checked here, so that an error is reported at once and not after hours.
fn is_range(seeds: &str) -> bool {
    let ends = seeds
        .split_once("..")
        .and_then(|(from, to)| Some((from.parse::<u64>().ok()?, to.parse().ok()?)));
    ends.is_some_and(|(from, to)| from < to)
}

/// The most severe result: a violation (1), a test that could not run (3, or no code after a signal), an undecided
/// one (2).
fn worst(codes: &[Option<i32>]) -> u8 {
    let could_not_run = |code: &Option<i32>| !matches!(code, Some(0..=2));
    if codes.contains(&Some(1)) {
        1
    } else if codes.iter().any(could_not_run) {
        3
    } else if codes.contains(&Some(2)) {
        2
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_severe_result_is_returned() {
        assert_eq!(worst(&[Some(0), Some(0)]), 0);
        assert_eq!(worst(&[Some(0), Some(2)]), 2);
        assert_eq!(worst(&[Some(2), None]), 3);
        assert_eq!(worst(&[Some(101), Some(2)]), 3);
        assert_eq!(worst(&[Some(3), Some(1), Some(2)]), 1);
    }

    #[test]
    fn invalid_ranges_of_seeds_are_refused() {
        assert!(is_range("5..9"));
        for seeds in ["9..5", "5", "5..5", "a..9", "5..9x"] {
            assert!(!is_range(seeds), "{seeds}");
        }
    }
}
