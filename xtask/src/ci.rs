//! `cargo xtask ci`: runs the steps in order, also after one has failed, and prints a summary.
//!
//! Invariants: CI runs the same code as a developer. Each step can run alone. No result depends on the date.

use std::mem::take;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::args::Args;
use crate::cargo::Profile;
use crate::child::{Progress, duration};
use crate::install::install;
use crate::places::Places;
use crate::rocksdb::Need;
use crate::suite::{Count, Suite};
use crate::{cargo, chaos, deny, dist, sim, tidy};

/// A name, a description, and a function that returns a note for the summary.
type Step = (&'static str, &'static str, fn(&mut Ci, &mut Progress) -> Result<String>);

/// Steps run in this order: fast ones first.
const STEPS: [Step; 23] = [
    ("setup", "install missing build requirements", Ci::setup),
    ("fmt", "check the formatting", Ci::fmt),
    ("tidy", "check the repository's conventions", Ci::tidy),
    ("shell", "run shellcheck on scripts", Ci::shell),
    ("actions", "check the GitHub workflows", Ci::actions),
    ("go", "run gofmt and go vet on the Go modules", Ci::go),
    ("python", "run ruff on the Python clients", Ci::python),
    ("js", "lint, type-check and test JavaScript", Ci::js),
    ("rocksdb", "build RocksDB", Ci::rocksdb),
    ("clippy", "run clippy on all targets", Ci::clippy),
    ("laptops", "run clippy for macOS and Windows", Ci::laptops),
    ("deny", "check bans, licenses, sources", Ci::deny),
    ("compile", "build the tests", Ci::compile),
    ("simbuild", "build the simulator", Ci::simbuild),
    ("tests", "run the tests that `test` has left", Ci::tests),
    ("interop", "run the tests with large programs of others", Ci::interop),
    ("packages", "make and install the packages", Ci::packages),
    ("chaos", "run fault-injection scenarios", Ci::chaos),
    ("mutants", "check that seeded bugs are found", Ci::mutants),
    ("binary", "check the server as users build it", Ci::binary),
    ("doctests", "package the SDK, test its documentation", Ci::doctests),
    ("docs", "check the crates' documentation", Ci::docs),
    ("sim", "run simulations, check determinism", Ci::sim),
];

/// These steps run only with `--full`, or by name.
const FULL: [&str; 4] = ["laptops", "interop", "packages", "mutants"];
/// The steps of `--interop`.
const INTEROP: [&str; 2] = ["setup", "interop"];
/// These steps often wait for timers and other processes.
const WAITING: [&str; 4] = ["tests", "interop", "packages", "chaos"];
/// These steps only compute, so a busy machine cannot change their results.
const COMPUTING: [&str; 8] =
    ["clippy", "laptops", "docs", "binary", "doctests", "simbuild", "mutants", "sim"];

/// The scripts that shellcheck checks.
const SCRIPTS: [&str; 7] = [
    "fuzz/instrument.sh",
    "packaging/deb/postinst",
    "packaging/deb/postrm",
    "packaging/deb/prerm",
    "tests/clients/windows.sh",
    "tests/kubelet/bed.sh",
    "xtask/src/dist/entrypoint.sh",
];

/// The Go modules of the tests.
const GO_MODULES: [&str; 2] = ["tests/clients/go", "tests/plugins"];

/// No later step can run without these.
const PREREQUISITES: [&str; 2] = ["setup", "rocksdb"];

struct Ci {
    places: Places,
    /// The tests, once a step has built them.
    suite: Option<Suite>,
    /// The simulator, once a step has built it.
    simulator: Option<PathBuf>,
    count: Count,
    is_full: bool,
}

/// The result of a step.
struct Ended {
    name: &'static str,
    success: bool,
    /// Its line in the summary.
    line: String,
}

/// Runs the chosen steps.
pub(crate) fn run(places: &Places, mut args: Args) -> Result<()> {
    if args.flag("--list") {
        args.finish()?;
        for (name, what, _) in STEPS {
            let when = if name == "interop" {
                " (with --interop or --full)"
            } else if FULL.contains(&name) {
                " (with --full)"
            } else {
                ""
            };
            println!("{name:<8}  {what}{when}");
        }
        return Ok(());
    }
    let mut ci = Ci::new(places);
    ci.is_full = args.flag("--full");
    let steps = choose(&mut args, ci.is_full)?;
    args.finish()?;
    let started = Instant::now();
    let results = if steps.len() >= STEPS.len() - FULL.len() {
        ci.run_overlapping(&steps)
    } else {
        ci.run_in_order(&steps)
    };
    if results.len() > 1 {
        let lines: Vec<&str> = results.iter().map(|ended| ended.line.as_str()).collect();
        println!("\n{}", lines.join("\n"));
        println!("  total    {:>14}", duration(started.elapsed()));
    }
    let failed: Vec<&str> =
        results.iter().filter(|ended| !ended.success).map(|ended| ended.name).collect();
    if ci.count != Count::default() {
        println!("\n{}", ci.count);
    }
    ensure!(failed.is_empty(), "failed steps: {}", failed.join(", "));
    Ok(())
}

/// The steps that the arguments choose: with `--only` these, with `--from` this and all later ones, else all.
fn choose(args: &mut Args, is_full: bool) -> Result<Vec<Step>> {
    let mut only: Vec<String> = Vec::new();
    while let Some(name) = args.value("--only")? {
        only.push(name);
    }
    if args.flag("--interop") && !is_full {
        only.extend(INTEROP.map(str::to_owned));
    }
    let from: Option<String> = args.value("--from")?;
    let is_known = |asked: &String| STEPS.iter().any(|(name, ..)| name == asked);
    if let Some(name) = only.iter().chain(&from).find(|name| !is_known(name)) {
        bail!("there is no command or step `{name}`; see `cargo xtask help`");
    }
    let steps =
        STEPS.into_iter().skip_while(|(name, ..)| from.as_ref().is_some_and(|from| from != name));
    let is_chosen = |(name, ..): &Step| match only.as_slice() {
        [] => is_full || !FULL.contains(name) || from.as_deref() == Some(name),
        only => only.iter().any(|only| only == name),
    };
    let steps: Vec<Step> = steps.filter(is_chosen).collect();
    if let Some(name) = only.iter().find(|only| steps.iter().all(|(name, ..)| name != only)) {
        bail!("`--from` leaves out the step `{name}`; pass only one of the two");
    }
    Ok(steps)
}

/// Runs a command that must succeed. Returns an empty note for the summary.
fn check(progress: &mut Progress, log: &str, command: &mut Command) -> Result<String> {
    progress.run(log, cargo::LIMIT, command)?.require_success().map(|()| String::new())
}

impl Ci {
    fn new(places: &Places) -> Self {
        Self {
            places: places.clone(),
            suite: None,
            simulator: None,
            count: Count::default(),
            is_full: false,
        }
    }

    fn run_in_order(&mut self, steps: &[Step]) -> Vec<Ended> {
        let mut results = Vec::new();
        for &(name, _, step) in steps {
            let mut progress = Progress::start(&self.places, name);
            let ended = step(self, &mut progress);
            let success = ended.is_ok();
            let line = progress.end(success, ended.as_deref().unwrap_or_default());
            results.push(Ended { name, success, line });
            if let Err(error) = ended {
                eprintln!("error: step `{name}` failed: {error:#}");
                if PREREQUISITES.contains(&name) {
                    break;
                }
            }
        }
        results
    }

    /// Runs the computing steps beside the waiting ones, with the lowest priority.
    fn run_overlapping(&mut self, steps: &[Step]) -> Vec<Ended> {
        let (mut computing, others): (Vec<Step>, Vec<Step>) =
            steps.iter().partition(|(name, ..)| COMPUTING.contains(name));
        computing.sort_by_key(|(name, ..)| COMPUTING.iter().position(|other| other == name));
        let (waiting, first): (Vec<Step>, Vec<Step>) =
            others.iter().partition(|(name, ..)| WAITING.contains(name));
        let mut results = self.run_in_order(&first);
        if results.iter().any(|ended| !ended.success && PREREQUISITES.contains(&ended.name)) {
            return results;
        }
        let mut beside = Self::new(&self.places);
        beside.is_full = self.is_full;
        thread::scope(|scope| {
            let computed = scope.spawn(|| {
                // On Linux, this concerns only this thread and the programs that it starts.
                let _best_effort = rustix::process::nice(19);
                beside.run_in_order(&computing)
            });
            results.extend(self.run_in_order(&waiting));
            results.extend(computed.join().unwrap_or_else(|panic| resume_unwind(panic)));
        });
        results
    }

    /// Runs cargo with everything needed to compile the workspace. The arguments are separated by spaces.
    fn cargo(&self, progress: &mut Progress, log: &str, args: &str) -> Result<String> {
        let mut command = cargo::ready(&self.places, Need::Optimised)?;
        command.args(args.split(' '));
        check(progress, log, &mut command)
    }

    fn setup(&mut self, progress: &mut Progress) -> Result<String> {
        install(&self.places, "build", progress)?;
        install(&self.places, "components", progress)?;
        Ok(String::new())
    }

    fn fmt(&mut self, progress: &mut Progress) -> Result<String> {
        let mut command = cargo::plain(&self.places);
        command.args(["fmt", "--all", "--check"]);
        check(progress, "fmt", &mut command).context("not formatted; run `cargo fmt --all`")
    }

    fn laptops(&mut self, _: &mut Progress) -> Result<String> {
        crate::laptops::lint(&self.places).map(|()| String::new())
    }

    fn tidy(&mut self, _: &mut Progress) -> Result<String> {
        tidy::run(&self.places)
    }

    fn shell(&mut self, progress: &mut Progress) -> Result<String> {
        let mut command = Command::new(install(&self.places, "shellcheck", progress)?);
        command.current_dir(&self.places.root).args(SCRIPTS);
        check(progress, "shell", &mut command)
    }

    fn actions(&mut self, progress: &mut Progress) -> Result<String> {
        const VERSION: &str = env!("CARGO_PKG_RUST_VERSION");
        for (name, key) in [
            ("job", "image: rust:"),
            ("release", "image: rust:"),
            ("release", "RUSTUP_TOOLCHAIN: "),
        ] {
            let file = format!(".github/workflows/{name}.yml");
            let workflow = dist::read(&self.places.root.join(&file))?;
            ensure!(
                workflow.contains(&format!("{key}{VERSION}")),
                "{file} does not use the workspace's `rust-version`; set `{key}{VERSION}`"
            );
        }
        let programs = install(&self.places, "actionlint", progress)?;
        let mut command = Command::new(format!("{programs}/actionlint"));
        check(progress, "actions", command.current_dir(&self.places.root))
    }

    fn python(&mut self, progress: &mut Progress) -> Result<String> {
        let python = install(&self.places, "api-clients", progress)?;
        let mut ruff = |task: &[&str]| {
            let mut command = Command::new(&python);
            command
                .current_dir(self.places.root.join("tests/clients/python"))
                .args(["-m", "ruff"])
                .args(task)
                .arg("--no-cache");
            check(progress, "python", &mut command)
        };
        ruff(&["format", "--check"])?;
        ruff(&["check"])
    }

    fn js(&mut self, progress: &mut Progress) -> Result<String> {
        let modules = install(&self.places, "js-linters", progress)?;
        let mut node = |arguments: [&str; 2]| {
            let mut command = Command::new("node");
            command.current_dir(self.places.root.join("crates/server/ui"));
            command.env("NODE_PATH", &modules).args(arguments);
            check(progress, "js", &mut command)
        };
        node([&format!("{modules}/.bin/eslint"), "--max-warnings=0"])?;
        node([&format!("{modules}/.bin/tsc"), "--noEmit"])?;
        node(["--test", "tests/holders.test.js"])
    }

    fn go(&mut self, progress: &mut Progress) -> Result<String> {
        let go = match install(&self.places, "go", progress) {
            Err(error) if std::env::var_os("CI").is_none() => {
                return Ok(format!("skipped: {error}"));
            }
            installed => installed?,
        };
        for module in GO_MODULES {
            let directory = self.places.root.join(module);
            let mut gofmt = Command::new(PathBuf::from(&go).with_file_name("gofmt"));
            gofmt.current_dir(&directory).args(["-l", "."]);
            let outcome = progress.run("gofmt", cargo::LIMIT, &mut gofmt)?;
            outcome.require_success()?;
            let is_formatted = !outcome.output.lines().any(|line| line.ends_with(".go"));
            ensure!(is_formatted, "not formatted; run `gofmt -w {module}`");
            let mut vet = Command::new(&go);
            vet.current_dir(&directory);
            check(progress, "go-vet", vet.args(["vet", "-mod=readonly", "./..."]))?;
        }
        Ok(String::new())
    }

    fn rocksdb(&mut self, _: &mut Progress) -> Result<String> {
        cargo::ready(&self.places, Need::Optimised)?;
        Ok(String::new())
    }

    fn clippy(&mut self, progress: &mut Progress) -> Result<String> {
        let mut command = cargo::ready(&self.places, Need::Optimised)?;
        self.places.checkout.use_clippy(&mut command);
        command.args(["check", "--locked", "--workspace", "--all-targets", "--keep-going"]);
        check(progress, "clippy", &mut command)
    }

    fn deny(&mut self, progress: &mut Progress) -> Result<String> {
        let mut command = deny::command(&self.places, progress)?;
        check(progress, "deny", command.args(["bans", "licenses", "sources"]))
    }

    /// Only a check: the tests build the server with the workspace's features, and a second build of all dependencies
    /// takes minutes.
    fn binary(&mut self, progress: &mut Progress) -> Result<String> {
        self.cargo(progress, "binary", "check --locked --package holdfast")
    }

    fn docs(&mut self, progress: &mut Progress) -> Result<String> {
        let args = "doc --locked --workspace --no-deps --document-private-items";
        let mut command = cargo::ready(&self.places, Need::Optimised)?;
        self.places.checkout.lint_docs(&mut command);
        check(progress, "docs", command.args(args.split(' ')))
    }

    fn doctests(&mut self, progress: &mut Progress) -> Result<String> {
        crate::sdk::check_package(&self.places, progress)?;
        crate::sdk::check_example_features(&self.places, progress)?;
        self.cargo(progress, "doctests", "test --locked --workspace --doc")
    }

    fn suite(&mut self) -> Result<&mut Suite> {
        let suite = match self.suite.take() {
            Some(suite) => suite,
            None => {
                let mut suite = Suite::build(&self.places, Need::Optimised)?;
                if self.is_full {
                    suite.try_every_case();
                }
                suite
            }
        };
        Ok(self.suite.insert(suite))
    }

    fn simulator(&mut self) -> Result<PathBuf> {
        let program = match self.simulator.take() {
            Some(program) => program,
            None if self.is_full => sim::build_with_mutants(&self.places, Profile::Dev)?,
            None => sim::build_beside_tests(&self.places)?,
        };
        Ok(self.simulator.insert(program).clone())
    }

    fn compile(&mut self, progress: &mut Progress) -> Result<String> {
        self.suite()?.optimize_simulations(progress)?;
        Ok(String::new())
    }

    fn tests(&mut self, progress: &mut Progress) -> Result<String> {
        let mut count = take(&mut self.count);
        let ended = (self.suite()).and_then(|suite| suite.run_second_part(&mut count, progress));
        self.count = count;
        ended
    }

    fn interop(&mut self, progress: &mut Progress) -> Result<String> {
        match &mut self.suite {
            Some(suite) => suite.run_interop(&mut self.count, progress),
            None => Suite::build_interop(&self.places)?.run_interop(&mut self.count, progress),
        }
    }

    fn packages(&mut self, progress: &mut Progress) -> Result<String> {
        self.suite()?;
        let server = self.places.built("holdfast", Profile::Dev);
        dist::ci(&self.places, &server, progress)
    }

    fn simbuild(&mut self, _: &mut Progress) -> Result<String> {
        self.simulator().map(|_| String::new())
    }

    fn sim(&mut self, progress: &mut Progress) -> Result<String> {
        sim::ci(&self.simulator()?, self.is_full, progress)
    }

    fn mutants(&mut self, progress: &mut Progress) -> Result<String> {
        let program = sim::build_with_mutants(&self.places, Profile::Dev)?;
        sim::ci_mutants(&self.places, &program, progress)
    }

    fn chaos(&mut self, progress: &mut Progress) -> Result<String> {
        let shim = self.suite()?.shim()?.clone();
        chaos::ci(&self.places, &shim, progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(line: &str) -> Result<Vec<&'static str>> {
        let mut args = Args::new(line.split(' ').map(str::to_owned));
        let is_full = args.flag("--full");
        let steps = choose(&mut args, is_full)?;
        Ok(steps.into_iter().map(|(name, ..)| name).collect())
    }

    #[test]
    fn only_and_from_choose_steps() {
        assert_eq!(chosen("--full").unwrap().len(), STEPS.len());
        assert_eq!(chosen("").unwrap().len(), STEPS.len() - FULL.len());
        assert_eq!(chosen("--interop").unwrap(), INTEROP);
        assert_eq!(chosen("--interop --full").unwrap().len(), STEPS.len());
        assert_eq!(chosen("--only mutants").unwrap(), ["mutants"]);
        assert_eq!(chosen("--only sim --only tests").unwrap(), ["tests", "sim"]);
        assert_eq!(chosen("--from docs").unwrap(), ["docs", "sim"]);
        let unknown = chosen("--only dance").unwrap_err();
        assert!(unknown.to_string().contains("dance"));
        assert!(chosen("--from").is_err());
        assert_eq!(chosen("--from interop").unwrap()[..2], ["interop", "chaos"]);
        assert!(chosen("--only fmt --from tidy").is_err());
        assert!(chosen("--interop --from packages").is_err());
    }
}
