//! Runs each test in a process of its own. cargo-nextest does the same, but takes minutes to install from source.
//!
//! Invariants: every test gets exactly one verdict. A test passes only if its binary says that it ran. Nothing in a
//! test's process group outlives it.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process_group};

use super::build::Test;
use crate::child::{self, Progress, duration};

/// A test is killed after this time.
pub(super) const LIMIT: Duration = Duration::from_mins(10);
const POLL: Duration = Duration::from_millis(2);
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
}

pub(super) struct Runner<'a> {
    /// For the output of running tests.
    pub(super) scratch: &'a Path,
    pub(super) variables: &'a [(&'static str, OsString)],
    /// How many tests run at once.
    pub(super) jobs: usize,
    /// Whether the output of a test that passes is printed too.
    pub(super) shows_output: bool,
    pub(super) limit: Duration,
    pub(super) interrupted: &'a AtomicBool,
}

struct Running {
    test: Test,
    process: Child,
    started: Instant,
    output: PathBuf,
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
        let total = tests.len();
        let mut waiting = VecDeque::from(tests);
        let (mut running, mut finished) = (Vec::<Running>::new(), Vec::new());
        while finished.len() < total {
            ensure!(!self.interrupted.load(Ordering::Relaxed), "interrupted");
            while running.len() < self.jobs
                && let Some(test) = waiting.pop_front()
            {
                running.push(self.start(test, waiting.len())?);
            }
            thread::sleep(POLL);
            for at in (0..running.len()).rev() {
                if let Some(verdict) = self.verdict(&mut running[at])? {
                    let ended = running.remove(at);
                    if let Verdict::Failed(output) = &verdict {
                        progress.clear();
                        eprintln!("✗ cargo xtask test {}", ended.test.id());
                        child::print_end(output);
                    }
                    let (test, took) = (ended.test.clone(), ended.started.elapsed());
                    finished.push(Finished {
                        test,
                        verdict,
                        took,
                    });
                }
            }
            progress.show(|| {
                let oldest = running.first().map(|it| it.test.id()).unwrap_or_default();
                format!("{}/{total}: {oldest}", finished.len())
            });
        }
        Ok(finished)
    }

    fn start(&self, test: Test, number: usize) -> Result<Running> {
        let output = self.scratch.join(format!("{number}.log"));
        let reports = output.with_extension("reports");
        let log = fs::write(&reports, "").and_then(|()| File::create(&output));
        let log = log.with_context(|| format!("cannot write {}", output.display()))?;
        let mut command = Command::new(&test.binary.path);
        for name in CLOUD_SECRETS {
            command.env_remove(name);
        }
        let process = command
            .args(["--exact", &test.name, "--nocapture", "--include-ignored"])
            .current_dir(&test.binary.directory)
            .env("CARGO_MANIFEST_DIR", &test.binary.directory)
            .env("HOLDFAST_SKIPPED", reports)
            .envs(NO_CLOUD)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", test.id()))?;
        Ok(Running {
            test,
            process,
            started: Instant::now(),
            output,
        })
    }

    /// `None` while the test runs.
    fn verdict(&self, running: &mut Running) -> Result<Option<Verdict>> {
        let status = running.process.try_wait()?;
        if status.is_none() && running.started.elapsed() < self.limit {
            return Ok(None);
        }
        let take = |file: &Path| -> Result<String> {
            let bytes = fs::read(file).and_then(|it| fs::remove_file(file).map(|()| it));
            let bytes = bytes.with_context(|| format!("cannot read {}", file.display()))?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let output = take(&running.output)?;
        if self.shows_output && status.is_some_and(|it| it.success()) {
            print!("{output}");
        }
        let reports = take(&running.output.with_extension("reports"))?;
        let reported = |prefix: &str| {
            let mut lines = reports.lines();
            lines.find_map(|line| Some(line.strip_prefix(prefix)?.to_owned()))
        };
        Ok(Some(match status {
            None => Verdict::Failed(format!("{output}\nkilled after {}", duration(self.limit))),
            Some(status) if !status.success() => Verdict::Failed(format!("{output}\n{status}")),
            Some(_) if !output.contains("test result: ok. 1 passed") => {
                Verdict::Failed(format!("{output}\nthe test did not run to its end"))
            }
            Some(_) => (reported("needs ").map(Verdict::Needs))
                .or_else(|| reported("unsupported ").map(Verdict::Unsupported))
                .unwrap_or(Verdict::Passed),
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
        exits) exit 0 ;;
        hangs) exec sleep 600 ;;
        needs) echo "needs /usr/bin/x" >>"$HOLDFAST_SKIPPED" ;;
        unsupported) echo "unsupported no root" >>"$HOLDFAST_SKIPPED" ;;
        esac
        echo "test result: ok. 1 passed; 0 failed""#;

    fn verdicts(names: &[&str], limit: Duration) -> Vec<Verdict> {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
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
            scratch: home,
            variables: &[],
            jobs: 2,
            shows_output: false,
            limit,
            interrupted: &AtomicBool::new(false),
        };
        let mut progress = Progress::start(&Places::open(home, home, home).unwrap(), "test");
        let mut finished = runner
            .run(names.iter().map(test).collect(), &mut progress)
            .unwrap();
        finished.sort_by_key(|it| names.iter().position(|name| *name == it.test.name));
        finished.into_iter().map(|it| it.verdict).collect()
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
