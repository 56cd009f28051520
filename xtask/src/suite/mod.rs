//! `cargo xtask test`, and the rest of the tests, which `cargo xtask ci` runs.

mod build;
mod count;
mod interruption;
mod order;
mod parts;
mod runner;
mod scratch;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::num::NonZeroUsize;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, thread};

use anyhow::{Context, Result, bail, ensure};

use crate::args::Args;
use crate::cargo::{self, Profile};
use crate::child::Progress;
use crate::install::{INTEROP_PROGRAMS, PROGRAMS, install_all, install_for_test};
use crate::places::Places;
use crate::rocksdb::Need;
use crate::workspace::{TargetKind, Workspace};
use crate::{checkout, sources};
use build::{BuiltTests, Test};
pub(crate) use count::Count;
use interruption::Interruption;
use order::PastTimes;
use runner::{Finished, Runner, Verdict};

/// Programs that a machine on which `up` works may lack. In the first part, they fail on every machine.
const HIDDEN_PROGRAMS: &str = "curl git go jq micromamba node npm openssl python python3 sudo";
/// The name of the tests that generate code and pages of the manual, and their targets.
const GENERATORS: (&str, [&str; 4]) =
    ("reference_is_current", ["proto", "holdfast", "node", "system"]);

/// Built tests, ready to run.
pub(crate) struct Suite {
    places: Places,
    built: BuiltTests,
    jobs: usize,
    shows_output: bool,
    /// The programs that are not installed for a test that asks for one. The test fails instead.
    refused: &'static [&'static str],
}

/// `cargo xtask test`
pub(crate) fn run(places: &Places, mut args: Args) -> Result<()> {
    let kinds = [
        ("--lib", TargetKind::Library),
        ("--bin", TargetKind::Program),
        ("--integration", TargetKind::Integration),
    ];
    let kinds: Vec<_> = kinds.into_iter().filter(|(flag, _)| args.flag(flag)).collect();
    let (ignored, list) = (args.flag("--ignored"), args.flag("--list"));
    let (exact, shows_output) = (args.flag("--exact"), args.flag("--nocapture"));
    let target = args.first_word();
    let names = args.rest();
    if let Some(flag) = names.iter().find(|name| name.starts_with('-')) {
        bail!("unexpected argument `{flag}`; flags go before `--`, see `cargo xtask help`");
    }
    ensure!(kinds.len() <= 1, "pass only one of `--lib`, `--bin` and `--integration`");
    let kind = kinds.first().map(|(_, kind)| *kind);
    let is_first_part = target.is_none() && names.is_empty() && !ignored && !list;
    let mut suite = match &target {
        Some(target) => Suite::build_target(places, target, kind)?,
        None if kind.is_some() => bail!("name a target, as in `cargo xtask test engines --lib`"),
        None if is_first_part => Suite::build_part(places, parts::is_in_first_part)?,
        None => Suite::build(places, Need::Any)?,
    };
    suite.shows_output = shows_output;
    let mut count = Count::default();
    if is_first_part {
        let ended = Progress::step(places, "test", |it| suite.run_first_part(&mut count, it));
        return report(&count, ended);
    }
    let matches =
        |test: &Test, name: &String| test.name == *name || !exact && test.name.contains(name);
    let mut tests = suite.tests(ignored);
    if let Some(name) = names.iter().find(|name| !tests.iter().any(|it| matches(it, name))) {
        let place = if exact { "as its full" } else { "in its" };
        bail!("no test has `{name}` {place} name; `--list` shows the names");
    }
    tests.retain(|test| names.is_empty() || names.iter().any(|name| matches(test, name)));
    if list {
        tests.iter().for_each(|test| println!("{}", test.id()));
        return Ok(());
    }
    let which = if ignored { "ignored tests" } else { "tests" };
    ensure!(!tests.is_empty(), "the selection has no {which}");
    let ended = Progress::step(places, "test", |it| suite.run_with_programs(tests, &mut count, it));
    report(&count, ended)
}

/// `cargo xtask reference`: runs the tests that generate `docs/reference` and the gRPC code, and lets them rewrite it.
pub(crate) fn update_reference(places: &Places) -> Result<()> {
    let (name, targets) = GENERATORS;
    let mut count = Count::default();
    let ended = targets.into_iter().try_for_each(|target| {
        let mut suite = Suite::build_target(places, target, None)?;
        suite.built.variables.push(("HOLDFAST_UPDATE_DOCS", "1".into()));
        let mut tests = suite.tests(false);
        tests.retain(|test| test.name.contains(name));
        Progress::step(places, target, |it| suite.run_with_programs(tests, &mut count, it))
    });
    report(&count, ended)
}

fn report(count: &Count, ended: Result<()>) -> Result<()> {
    println!("{count}");
    ended
}

impl Suite {
    /// Builds every test of the workspace.
    pub(crate) fn build(places: &Places, need: Need) -> Result<Self> {
        cargo::ready(places, need)?;
        Self::build_with(places, |workspace, progress| {
            let built = build::all(places, workspace, need, progress)?;
            let ids: Vec<String> = built.tests.iter().map(Test::id).collect();
            parts::check_lists(&ids).map(|()| built)
        })
    }

    /// Builds the targets that have tests of `cargo xtask ci --interop`.
    pub(crate) fn build_interop(places: &Places) -> Result<Self> {
        Self::build_part(places, parts::has_interop)
    }

    /// Builds the targets that are chosen by how the IDs of their tests start.
    fn build_part(places: &Places, is_chosen: fn(&str) -> bool) -> Result<Self> {
        cargo::ready(places, Need::Any)?;
        Self::build_with(places, |workspace, progress| {
            let mut targets = build::targets(workspace);
            targets.retain(|it| is_chosen(&it.id_start()));
            build::selected(places, workspace, &targets, progress)
        })
    }

    fn build_target(places: &Places, name: &str, kind: Option<TargetKind>) -> Result<Self> {
        Self::build_with(places, |workspace, progress| {
            let selection = build::select(workspace, name, kind)?;
            build::selected(places, workspace, &selection, progress)
        })
    }

    fn build_with(
        places: &Places,
        build: impl FnOnce(&Workspace, &mut Progress) -> Result<BuiltTests>,
    ) -> Result<Self> {
        let jobs = jobs()?;
        let workspace = Workspace::read(places)?;
        let mut progress = Progress::start(places, "building tests");
        let built = build(&workspace, &mut progress)?;
        progress.end(true, "");
        let places = places.clone();
        Ok(Self { places, built, jobs, shows_output: false, refused: &[] })
    }

    /// Optimizes the simulations of the second part. Call it before other steps hold cargo's lock.
    pub(crate) fn optimize_simulations(&mut self, progress: &mut Progress) -> Result<()> {
        build::optimize_simulations(&self.places, &mut self.built.tests, progress)
    }

    /// Lets the tests that otherwise take a sample try every case.
    pub(crate) fn try_every_case(&mut self) {
        self.built.variables.push(("HOLDFAST_FULL", "1".into()));
    }

    /// The library that injects disk faults.
    pub(crate) fn shim(&self) -> Result<&OsString> {
        let found = self.built.variables.iter().find(|(name, _)| *name == "HOLDFAST_SHIM");
        Ok(&found.context("cargo did not build the shim")?.1)
    }

    fn tests(&self, ignored: bool) -> Vec<Test> {
        self.built.tests.iter().filter(|it| it.is_ignored == ignored).cloned().collect()
    }

    /// The file that says which tests passed in the first part, and the stamp of the server and of the repository's files,
    /// some of which tests read when they run.
    fn record(&self) -> Result<(PathBuf, u64)> {
        let Places { root, target, .. } = &self.places;
        let mut inputs: Vec<PathBuf> =
            sources::list(root)?.iter().map(|it| root.join(it)).collect();
        inputs.push(self.places.built("holdfast", Profile::Dev));
        Ok((target.join("passed-tests"), parts::stamp(&inputs)?))
    }

    /// Runs the tests that need no other program. Returns a note that says what is left.
    fn run_first_part(&self, count: &mut Count, progress: &mut Progress) -> Result<String> {
        let mut tests = self.tests(false);
        tests.retain(|test| parts::is_in_first_part(&test.id()));
        let (file, inputs) = self.record()?;
        checkout::remove(&file)?;
        let mut variables = self.built.variables.clone();
        variables.push(("HOLDFAST_SELF_CONTAINED", "1".into()));
        variables.push(("PATH", hide_programs(&self.places.target.join("hidden-programs"))?));
        let finished = self.run(tests, &variables, progress)?;
        parts::record(&file, &finished, inputs)?;
        let ran = |it: &&Finished| matches!(it.verdict, Verdict::Passed | Verdict::Failed(_));
        finished.iter().filter(ran).for_each(|it| count.add(it));
        ensure!(count.failed.is_empty(), "{} of the tests failed", count.failed.len());
        Ok("left to `cargo xtask ci`: slow tests, those that need other programs or root, linters, chaos, seeds".to_owned())
    }

    /// Runs every test that has not passed in the first part, except those of `--interop`. `count` then covers both parts.
    pub(crate) fn run_second_part(
        &mut self,
        count: &mut Count,
        progress: &mut Progress,
    ) -> Result<String> {
        let (mut tests, (file, inputs)) = (self.tests(false), self.record()?);
        let all = tests.len();
        let ignored = self.tests(true).len();
        tests.retain(|test| !parts::is_interop(&test.id()));
        let rest = parts::second_part(&file, &tests, inputs)?;
        let (before, now, left) = (tests.len() - rest.len(), rest.len(), all - tests.len());
        count.passed += before;
        self.refused = INTEROP_PROGRAMS;
        let ended = self.run_all(rest, PROGRAMS, count, progress);
        self.refused = &[];
        ended.map(|()| {
            format!(
                "{now} of {all} tests; {before} passed in `test`, {left} are left to `--interop`; {ignored} more are ignored"
            )
        })
    }

    /// Runs the tests with large programs of others.
    pub(crate) fn run_interop(
        &mut self,
        count: &mut Count,
        progress: &mut Progress,
    ) -> Result<String> {
        let mut tests = self.tests(false);
        tests.retain(|test| parts::is_interop(&test.id()));
        let note = format!("{} tests", tests.len());
        let programs = [&["servers", "HOLDFAST_MOTO"], INTEROP_PROGRAMS].concat();
        self.run_all(tests, &programs, count, progress).map(|()| note)
    }

    /// Installs the programs first, so that no test runs twice. Fails unless every test gets a verdict.
    fn run_all(
        &mut self,
        tests: Vec<Test>,
        programs: &[&str],
        count: &mut Count,
        progress: &mut Progress,
    ) -> Result<()> {
        let variables = install_all(&self.places, programs, progress)?;
        self.built.variables.extend(variables);
        let (listed, before) = (tests.len(), count.total());
        self.run_with_programs(tests, count, progress)?;
        let judged = count.total() - before;
        ensure!(judged == listed, "{listed} tests were to run, but {judged} have a verdict");
        Ok(())
    }

    /// Runs tests. If one lacks a program, installs that and runs the test again. In CI, it must not lack any in the end.
    fn run_with_programs(
        &mut self,
        mut tests: Vec<Test>,
        count: &mut Count,
        progress: &mut Progress,
    ) -> Result<String> {
        let failed_before = count.failed.len();
        let (mut tried, mut missing) = (BTreeSet::new(), BTreeSet::new());
        while !tests.is_empty() {
            let finished = self.run(std::mem::take(&mut tests), &self.built.variables, progress)?;
            let mut installed = BTreeSet::new();
            for mut it in finished {
                if let Verdict::Needs(program) = &it.verdict
                    && self.refused.contains(&&**program)
                {
                    it.verdict = Verdict::Failed(format!(
                        "it needs {program}; add it to `INTEROP` in xtask/src/suite/parts.rs"
                    ));
                }
                if let Verdict::Needs(program) = &it.verdict {
                    if tried.insert(program.clone()) && self.install(program, progress) {
                        installed.insert(program.clone());
                    }
                    if installed.contains(program) {
                        tests.push(it.test);
                        continue;
                    }
                    missing.insert(program.clone());
                }
                count.add(&it);
            }
        }
        let failed = count.failed.len() - failed_before;
        ensure!(failed == 0, "{failed} of the tests failed");
        let is_ci = env::var_os("CI").is_some();
        ensure!(missing.is_empty() || !is_ci, "tests lack these programs: {missing:?}");
        Ok(String::new())
    }

    fn install(&mut self, program: &str, progress: &mut Progress) -> bool {
        match install_for_test(&self.places, program, progress) {
            Ok(variable) => self.built.variables.extend(variable),
            Err(error) => {
                eprintln!("  – cannot install {program}: {error:#}");
                return false;
            }
        }
        true
    }

    fn run(
        &self,
        mut tests: Vec<Test>,
        variables: &[(&'static str, OsString)],
        progress: &mut Progress,
    ) -> Result<Vec<Finished>> {
        let times = PastTimes::read(&self.places.cache);
        tests.sort_by_cached_key(|test| times.rank(test.id()));
        let interruption = Interruption::catch()?;
        let runner = Runner {
            failures: &self.places.target.join("failed-tests"),
            variables,
            jobs: self.jobs,
            times: &times,
            shows_output: self.shows_output,
            limit: runner::LIMIT,
            interrupted: interruption.flag(),
        };
        let mut finished = runner.run(tests, progress)?;
        PastTimes::update(&self.places.cache, &finished)?;
        finished.sort_by_key(|it| std::cmp::Reverse(it.took));
        let line = |it: &Finished| {
            let [took, computed] = [it.took, it.computed].map(|it| it.as_secs_f64());
            format!("{took:.2}\t{computed:.2}\t{}\n", it.test.id())
        };
        progress.append_log("test-seconds", &finished.iter().map(line).collect::<String>())?;
        Ok(finished)
    }
}

/// How many tests compute at once.
fn jobs() -> Result<usize> {
    let jobs: NonZeroUsize = match env::var("RUST_TEST_THREADS") {
        Ok(text) => text.parse().context("RUST_TEST_THREADS must be a number above 0")?,
        Err(_) => thread::available_parallelism()?,
    };
    Ok(jobs.get())
}

/// Fills a directory with programs that fail, and returns a `PATH` that starts with it.
fn hide_programs(directory: &Path) -> Result<OsString> {
    let script = "#!/bin/sh\necho \"a test must ask holdfast-skip for ${0##*/} before it uses it\" >&2\nexit 127\n";
    fs::create_dir_all(directory)?;
    for name in HIDDEN_PROGRAMS.split(' ') {
        fs::write(directory.join(name), script)?;
        fs::set_permissions(directory.join(name), Permissions::from_mode(0o755))?;
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = [directory.to_owned()].into_iter().chain(env::split_paths(&path));
    env::join_paths(directories).context("the path of the checkout must not contain a colon")
}
