//! Runs each test in a process of its own. cargo-nextest does the same, but takes minutes to install from source.
//!
//! Invariants: every test gets exactly one verdict. A test passes only if its binary says that it ran. Nothing in a
//! test's process group outlives it. Only a test that reports a failed set-up is repeated, and only once.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process_group};

use super::build::Test;
use super::order::PastTimes;
use super::scratch::TestScratch;
use crate::child::{self, Progress, duration};

/// A test is killed after this time.
pub(super) const LIMIT: Duration = Duration::from_mins(10);
const POLL: Duration = Duration::from_millis(2);
/// How many of the next tests are tried for a free place.
const LOOKAHEAD: usize = 50;
/// Cloud credential chains must not find this machine's identity, or ask a metadata service.
const NO_CLOUD: [(&str, &str); 4] = [
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential"),
    ("CLOUDSDK_CONFIG", "/dev/null"),
    ("NO_GCE_CHECK", "true"),
];
const CLOUD_SECRETS: [&str; 2] = ["AZURE_CLIENT_SECRET", "GOOGLE_APPLICATION_CREDENTIALS"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    /// With its output.
    Failed(String),
    /// It lacked this program, which is a path or the name of a variable.
    Needs(String),
    /// This machine cannot run it, for this reason.
    Unsupported(String),
}

pub(super) struct Finished {
    pub(super) test: Test,
    pub(super) verdict: Verdict,
    pub(super) took: Duration,
    /// The processor time of the test and of the processes that it waited for.
    pub(super) computed: Duration,
    /// Its first attempt failed in the set-up.
    pub(super) setup_failed: bool,
}

pub(super) struct Runner<'a> {
    /// Gets a directory with the logs of each failure.
    pub(super) failures: &'a Path,
    pub(super) variables: &'a [(&'static str, OsString)],
    /// How many tests compute at once.
    pub(super) jobs: usize,
    pub(super) times: &'a PastTimes,
    /// Whether the output of a test that passes is printed too.
    pub(super) shows_output: bool,
    pub(super) limit: Duration,
    pub(super) interrupted: &'a AtomicBool,
}

struct Running {
    test: Test,
    process: Child,
    started: Instant,
    scratch: TestScratch,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _already_gone = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _status = self.process.wait();
    }
}

impl Runner<'_> {
    /// Runs the tests in their order, and prints the output of each that fails.
    pub(super) fn run(&self, tests: Vec<Test>, progress: &mut Progress) -> Result<Vec<Finished>> {
        let mut finished = self.run_once(tests, progress)?;
        for first in finished.iter_mut().filter(|it| it.setup_failed) {
            eprintln!("  its set-up failed, so it runs again alone: {}", first.test.id());
            let again = self.run_once(vec![first.test.clone()], progress)?;
            first.verdict = again[0].verdict.clone();
        }
        Ok(finished)
    }

    fn run_once(&self, tests: Vec<Test>, progress: &mut Progress) -> Result<Vec<Finished>> {
        let total = tests.len();
        let mut waiting = VecDeque::from(tests);
        let (mut running, mut finished) = (Vec::<Running>::new(), Vec::new());
        // Only the end of a test makes room for another.
        let mut started_after = None;
        while finished.len() < total {
            ensure!(!self.interrupted.load(Ordering::Relaxed), "interrupted");
            if started_after != Some(finished.len()) {
                started_after = Some(finished.len());
                while let Some(next) =
                    waiting.iter().take(LOOKAHEAD).position(|test| self.fits(test, &running))
                    && let Some(test) = waiting.remove(next)
                {
                    running.push(self.start(test)?);
                }
            }
            thread::sleep(POLL);
            for at in (0..running.len()).rev() {
                if let Some(result) = self.result(&mut running[at])? {
                    let ended = running.remove(at);
                    if let Verdict::Failed(output) = &result.verdict {
                        progress.clear();
                        self.show_failure(&ended, output)?;
                    }
                    finished.push(result);
                }
            }
            progress.show(|| {
                let oldest = running.first().map(|it| it.test.id()).unwrap_or_default();
                format!("{}/{total}: {oldest}", finished.len())
            });
        }
        Ok(finished)
    }

    fn fits(&self, test: &Test, running: &[Running]) -> bool {
        let tests = running.iter().map(|it| &it.test).chain([test]);
        self.times.fit(&tests.map(Test::id).collect::<Vec<_>>(), self.jobs)
    }

    fn show_failure(&self, ended: &Running, output: &str) -> Result<()> {
        let id = ended.test.id();
        eprintln!("✗ cargo xtask test {id}");
        child::print_end(output);
        let name = id.replace(" --", "-").replace(' ', "-").replace("::", "-");
        let mut dirs = (1..).map(|attempt| self.failures.join(format!("{name}.{attempt}")));
        let dir = dirs.find(|dir| !dir.exists()).context("no free name")?;
        let excerpts = ended
            .scratch
            .save_logs(&dir)
            .with_context(|| format!("cannot write {}", dir.display()))?;
        eprintln!("{excerpts}    its logs are in {}", dir.display());
        Ok(())
    }

    fn start(&self, test: Test) -> Result<Running> {
        let scratch = TestScratch::create().context("cannot create a temporary directory")?;
        let log = File::create(scratch.output())?;
        let mut command = Command::new(&test.binary.path);
        for name in CLOUD_SECRETS {
            command.env_remove(name);
        }
        let process = command
            .args(["--exact", &test.name, "--nocapture", "--include-ignored"])
            .current_dir(&test.binary.directory)
            .env("CARGO_MANIFEST_DIR", &test.binary.directory)
            .env("HOLDFAST_SKIPPED", scratch.reports())
            .env("HOLDFAST_KEPT", scratch.kept())
            .env("TMPDIR", scratch.temporary())
            .envs(NO_CLOUD)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", test.id()))?;
        Ok(Running { test, process, started: Instant::now(), scratch })
    }

    /// `None` while the test runs.
    fn result(&self, running: &mut Running) -> Result<Option<Finished>> {
        let took = running.started.elapsed();
        if !child::has_ended(&running.process)? && took < self.limit {
            return Ok(None);
        }
        let computed = child::count_processor_time(&running.process).unwrap_or(took);
        let status = running.process.try_wait()?;
        let take = |file: &Path| -> Result<String> {
            let bytes =
                fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let output = take(&running.scratch.output())?;
        if self.shows_output && status.is_some_and(|it| it.success()) {
            print!("{output}");
        }
        let reports = take(&running.scratch.reports())?;
        let reported = |prefix: &str| {
            reports.lines().find_map(|line| Some(line.strip_prefix(prefix)?.to_owned()))
        };
        let verdict = match status {
            None => Verdict::Failed(format!("{output}\nkilled after {}", duration(self.limit))),
            Some(status) if !status.success() => Verdict::Failed(format!("{output}\n{status}")),
            Some(_) if !output.contains("test result: ok. 1 passed") => {
                Verdict::Failed(format!("{output}\nthe test did not run to its end"))
            }
            Some(_) => (reported("needs ").map(Verdict::Needs))
                .or_else(|| reported("unsupported ").map(Verdict::Unsupported))
                .unwrap_or(Verdict::Passed),
        };
        Ok(Some(Finished {
            test: running.test.clone(),
            setup_failed: matches!(verdict, Verdict::Failed(_)) && reported("setup ").is_some(),
            verdict,
            took,
            computed,
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Arc;

    use super::super::build::TestBinary;
    use super::*;
    use crate::places::Places;
    use crate::workspace::TargetKind;

    /// Behaves like a test binary.
    const SCRIPT: &str = r#"#!/bin/sh
        case $2 in
        fails) echo "left: 1"; exit 101 ;;
        asserts) mkdir asserted && echo "role=leader" >"$TMPDIR/node1.log" && exit 1 ;;
        slow-setup) mkdir tried && echo "setup failed" >>"$HOLDFAST_SKIPPED" && exit 1 ;;
        broken-setup) echo "setup failed" >>"$HOLDFAST_SKIPPED"; exit 1 ;;
        exits) exit 0 ;;
        hangs) exec sleep 600 ;;
        needs) echo "needs /usr/bin/x" >>"$HOLDFAST_SKIPPED" ;;
        unsupported) echo "unsupported no root" >>"$HOLDFAST_SKIPPED" ;;
        esac
        echo "test result: ok. 1 passed; 0 failed""#;

    fn verdicts(names: &[&str], limit: Duration) -> Vec<Verdict> {
        let home = tempfile::tempdir().unwrap();
        run_in(home.path(), names, limit).into_iter().map(|it| it.verdict).collect()
    }

    fn run_in(home: &Path, names: &[&str], limit: Duration) -> Vec<Finished> {
        let binary = Arc::new(TestBinary {
            name: "script".to_owned(),
            kind: TargetKind::Integration,
            path: home.join("script"),
            directory: home.to_owned(),
        });
        fs::write(&binary.path, SCRIPT).unwrap();
        fs::set_permissions(&binary.path, Permissions::from_mode(0o755)).unwrap();
        let test = |name: &&str| Test {
            binary: Arc::clone(&binary),
            name: (*name).to_owned(),
            is_ignored: false,
        };
        let runner = Runner {
            failures: home,
            variables: &[],
            jobs: 2,
            times: &PastTimes::default(),
            shows_output: false,
            limit,
            interrupted: &AtomicBool::new(false),
        };
        let mut progress = Progress::start(&Places::open(home, home, home).unwrap(), "test");
        let mut finished = runner.run(names.iter().map(test).collect(), &mut progress).unwrap();
        finished.sort_by_key(|it| names.iter().position(|name| *name == it.test.name));
        finished
    }

    #[test]
    fn only_a_failed_setup_is_repeated_and_logs_are_kept() {
        let home = tempfile::tempdir().unwrap();
        let finished = run_in(home.path(), &["asserts", "slow-setup", "broken-setup"], LIMIT);
        let result = |it: &Finished| (it.verdict == Verdict::Passed, it.setup_failed);
        let results: Vec<_> = finished.iter().map(result).collect();
        assert_eq!(results, [(false, false), (true, true), (false, true)]);
        let is_kept = |name| home.path().join(format!("script-integration-{name}")).exists();
        assert!(is_kept("asserts.1/node1.log") && is_kept("slow-setup.1/output"));
        assert!(is_kept("broken-setup.2") && !is_kept("broken-setup.3"));
    }

    #[test]
    fn only_a_test_that_ran_to_its_end_passes() {
        let names = ["passes", "fails", "exits", "needs", "unsupported"];
        let expected = [
            Verdict::Passed,
            Verdict::Failed("left: 1\n\nexit status: 101".to_owned()),
            Verdict::Failed("\nthe test did not run to its end".to_owned()),
            Verdict::Needs("/usr/bin/x".to_owned()),
            Verdict::Unsupported("no root".to_owned()),
        ];
        assert_eq!(verdicts(&names, LIMIT), expected);
    }

    #[test]
    fn test_is_killed_after_its_limit() {
        let expected = Verdict::Failed("\nkilled after 0.1 s".to_owned());
        assert_eq!(verdicts(&["hangs"], Duration::from_millis(100)), [expected]);
    }
}
