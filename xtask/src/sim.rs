//! `cargo xtask sim`, and the steps `sim` and `mutants` of CI.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;

use crate::args::Args;
use crate::cargo::{self, Profile};
use crate::child::{Progress, capture, exec};
use crate::places::Places;
use crate::{checkout, sources};

/// The simulator.
pub(crate) const PROGRAM: &str = "holdfast-sim";
/// In the dev profile, optimizes the crates in which simulations spend most of their time. openraft is generic, so it is
/// compiled in `holdfast-consensus`.
const HOT_CRATES: [&str; 3] = ["holdfast-check", "holdfast-consensus", "holdfast-sim"];
/// They have no debug assertions of their own, and those of the standard library hinder the optimizer.
const HOT_SETTINGS: [&str; 2] = ["opt-level=2", "debug-assertions=false"];
/// The seeds that CI runs, without and with read leases, and those that it runs again in a second process, to check
/// determinism. These are the last ones of the first run, so that the two processes have different histories.
const SEEDS: [[&str; 2]; 2] = [["0..20", "17..20"], ["0..10", "8..10"]];
/// The same with `--full`.
const SEEDS_FULL: [[&str; 2]; 2] = [["0..50", "40..50"], ["0..30", "25..30"]];
/// Seeds within which a mutant must be found.
const MUTANT_SEEDS: &str = "0..200";
/// The simulator maps each number below this to a sample of the seeded bugs.
const SAMPLES: u64 = 1000;
/// The seeded bugs. The product's source does not contain them.
const MUTANTS: &str = "xtask/mutants.patch";
/// Only against a hang: in CI, simulations get what the system tests leave of the processors.
const LIMIT: Duration = Duration::from_mins(40);
/// xtask is compiled with the same flags as the simulator, so it can check its own.
const NOT_DETERMINISTIC: &str =
    "determinism requires `--cfg tokio_unstable`: add it to RUSTFLAGS, or unset RUSTFLAGS";

/// Builds the simulator and replaces this process with it.
pub(crate) fn run(places: &Places, mut args: Args) -> Result<ExitCode> {
    let profile = Profile::from_flags(&mut args)?;
    let args = args.rest();
    ensure!(cfg!(tokio_unstable), NOT_DETERMINISTIC);
    let program = if args.iter().any(|arg| arg.starts_with("--mutant")) {
        build_with_mutants(places, profile)?
    } else {
        build(places, profile)?
    };
    exec(Command::new(program).args(args))
}

/// Builds the simulator. Returns its path.
pub(crate) fn build(places: &Places, profile: Profile) -> Result<PathBuf> {
    let args = with_hot_crates(format!("--workspace --bin {PROGRAM}"));
    cargo::build(places, "simulator", &args, profile)?;
    Ok(places.built(PROGRAM, profile))
}

/// Adds the settings that optimize [`HOT_CRATES`] to cargo's arguments.
pub(crate) fn with_hot_crates(mut args: String) -> String {
    for name in HOT_CRATES {
        args.extend(HOT_SETTINGS.map(|it| format!(" --config profile.dev.package.{name}.{it}")));
    }
    args
}

/// Has a target directory of its own, so that a build with [`HOT_CRATES`] replaces no program that tests use.
pub(crate) fn places_beside_tests(places: &Places) -> Places {
    Places { target: places.target.join("sim"), ..places.clone() }
}

/// Builds the simulator without replacing the one that running tests use, and checks that the seeded bugs still apply.
pub(crate) fn build_beside_tests(places: &Places) -> Result<PathBuf> {
    add_mutants(places)?;
    build(&places_beside_tests(places), Profile::Dev)
}

/// Searches for every seeded bug. Writes the results to `into`, in the format that `holdfast-chaos sweep --mutants`
/// reads.
pub(crate) fn find_all_mutants(program: &Path, into: File) -> Command {
    let mut command = Command::new(program);
    command.args(["--mutant", "all", "--seeds", MUTANT_SEEDS, "--json"]);
    command.stdout(into);
    command
}

/// Builds the simulator with the seeded bugs, which change nothing until one is activated. Returns its path.
pub(crate) fn build_with_mutants(places: &Places, profile: Profile) -> Result<PathBuf> {
    build(&add_mutants(places)?, profile)
}

/// Copies the repository into the cache and applies the patch with the seeded bugs to the copy.
///
/// Both share cargo's build results, except those of `holdfast-machine` and all crates that use it: the patch adds a
/// dependency to that crate, so cargo keeps two versions. The patch must not change other crates. Files keep their
/// modification times, or cargo would compile everything again.
pub(crate) fn add_mutants(places: &Places) -> Result<Places> {
    // Below the checkout, cargo would add the flags of both `.cargo/config.toml`, and compile every dependency again.
    // Below the build directory, it would record the copy's files as the sources of the shared crates, and then miss
    // every edit in the checkout.
    let (home, build) = (&places.checkout.home, &places.checkout.build);
    let copies = places.cache.join("mutants");
    let copy = copies.join(home.file_name().unwrap_or_default());
    ensure!(!copy.starts_with(build), "HOLDFAST_CACHE must not be below CARGO_TARGET_DIR");
    checkout::remove(&copy)?;
    places.checkout.own(&copy)?;
    fs::create_dir_all(&copy).with_context(|| format!("cannot create {}", copy.display()))?;
    let mut cp = Command::new("cp");
    cp.args(["-a", "--parents", "--target-directory"]).arg(&copy);
    let files = sources::list(&places.root)?;
    capture(cp.args(&files).current_dir(&places.root))?;
    // A build script can depend on a directory.
    let directories: BTreeSet<&Path> = files.iter().flat_map(|it| it.ancestors().skip(1)).collect();
    for directory in directories {
        let modified = fs::metadata(places.root.join(directory))?.modified()?;
        File::open(copy.join(directory))?.set_modified(modified)?;
    }
    let mut apply = Command::new("git");
    apply.args(["apply", "--apply", "--reject", "--numstat", MUTANTS]);
    // The cache can be in a repository. Git must not take the copy for a part of it.
    apply.env("GIT_CEILING_DIRECTORIES", &copies);
    let patched = capture(apply.current_dir(&copy)).map_err(|why| {
        let (why, copy) = (why.to_string(), copy.display());
        let errors: Vec<&str> = why.lines().filter_map(|line| line.strip_prefix("error: ")).filter(|error| error.contains("patch")).collect();
        let errors = errors.join("\n");
        anyhow!(
            "{errors}\n{MUTANTS} does not apply. Make the changes in its `.rej` files by hand in the copy, then \
             regenerate it. The next `cargo xtask` replaces the copy.\n\n  \
             git add . && git --work-tree {copy} diff -- crates Cargo.lock > {MUTANTS}\n"
        )
    })?;
    let modified = |path: &str| fs::metadata(places.root.join(path))?.modified();
    for path in patched.lines().filter_map(|line| line.rsplit('\t').next()) {
        let newest = modified(path)?.max(modified(MUTANTS)?);
        let file = File::options().append(true).open(copy.join(path))?;
        file.set_modified(newest)?;
    }
    Ok(Places { root: copy, target: places.target.join("mutants"), ..places.clone() })
}

/// The CI step `sim`: runs seeds and checks determinism. Returns a note for the table.
pub(crate) fn ci(program: &Path, is_full: bool, progress: &mut Progress) -> Result<String> {
    ensure!(cfg!(tokio_unstable), NOT_DETERMINISTIC);
    let (mut seeds, mut virtual_ns, mut same) = (0, 0, 0);
    let ranges = if is_full { SEEDS_FULL } else { SEEDS };
    for ([all, twice], flag) in ranges.into_iter().zip([None, Some("--read-leases")]) {
        let mut run = |seeds: &str| -> Result<Value> {
            let mut command = Command::new(program);
            command.args(["--seeds", seeds, "--traces", "--json"]);
            let output = progress.output("sim", LIMIT, command.args(flag))?;
            serde_json::from_str(&output).context("the simulator printed invalid JSON")
        };
        let total = run(all)?;
        same += compare_traces(&total, &run(twice)?)?;
        seeds += total["seeds"].as_u64().unwrap_or(0);
        virtual_ns += total["virtual_ns"].as_u64().unwrap_or(0);
    }
    let hours = virtual_ns / 3_600_000_000_000;
    Ok(format!("{seeds} seeds ({hours} h simulated), {same} repeated with equal traces"))
}

/// The CI step `mutants`: checks that some of the seeded bugs are found. The source decides which, so a commit always
/// gets the same ones, and the next commit gets others. Returns a note for the table.
pub(crate) fn ci_mutants(
    places: &Places,
    program: &Path,
    progress: &mut Progress,
) -> Result<String> {
    let mut hasher = DefaultHasher::new();
    for path in sources::list(&places.root)? {
        if path.extension().is_some_and(|it| it == "rs") {
            hasher.write(&fs::read(places.root.join(path))?);
        }
    }
    let mut command = Command::new(program);
    command.args(["--mutant", &format!("sample-{}", hasher.finish() % SAMPLES)]);
    command.args(["--seeds", MUTANT_SEEDS]);
    let outcome = progress.run("mutants", LIMIT, &mut command)?;
    outcome.require_success()?;
    let lines = outcome.output.lines();
    let found: Vec<&str> = lines.filter(|line| line.contains(" found by ")).collect();
    eprintln!("{}", found.join("\n"));
    Ok(format!("{} found", found.len()))
}

/// Checks that each seed of the second run has the same trace as in the first. Returns their number.
fn compare_traces(first: &Value, second: &Value) -> Result<usize> {
    let traces = |run: &Value| run["traces"].as_array().cloned().unwrap_or_default();
    let (first, again) = (traces(first), traces(second));
    if let Some(other) = again.iter().find(|trace| !first.contains(trace)) {
        bail!("not deterministic: the trace of a seed differs in a second process: {other}");
    }
    if again.is_empty() || second["seeds"].as_u64() != u64::try_from(again.len()).ok() {
        bail!("the simulator did not print a trace for each seed");
    }
    Ok(again.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_or_missing_trace_is_an_error() {
        use serde_json::json;
        let run = |traces: &[(u64, &str)]| {
            let traces: Vec<_> = traces
                .iter()
                .map(|(seed, trace)| json!({ "seed": seed, "trace": trace }))
                .collect();
            json!({ "seeds": traces.len(), "traces": traces })
        };
        let first = run(&[(0, "a"), (1, "b"), (2, "c")]);
        assert_eq!(compare_traces(&first, &run(&[(0, "a"), (1, "b")])).unwrap(), 2);
        let error = compare_traces(&first, &run(&[(0, "a"), (1, "c")])).unwrap_err();
        assert!(error.to_string().contains(r#""seed":1"#), "{error}");
        assert!(compare_traces(&first, &run(&[(3, "d")])).is_err());
        let mut incomplete = run(&[(0, "a")]);
        incomplete["seeds"] = json!(2);
        assert!(compare_traces(&first, &incomplete).is_err());
        assert!(compare_traces(&first, &json!({})).is_err());
    }
}
