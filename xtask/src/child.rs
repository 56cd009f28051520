//! Runs programs. Their output goes to a log file, and its last line to a progress line on standard error.
//!
//! Invariants: a program that exceeds its time limit is killed. A step prints nothing in its first second, then without
//! a terminal at most one line every 15 s, and exactly one line when it ends.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Seek, SeekFrom, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::places::Places;

/// How often a program is checked for its end.
const POLL: Duration = Duration::from_millis(20);
/// No progress is shown before this time.
const QUIET: Duration = Duration::from_secs(1);
/// How often progress is shown on a terminal, where the line is redrawn, and elsewhere.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const PLAIN_INTERVAL: Duration = Duration::from_secs(15);
/// Longest progress line. A wrapped line cannot be erased.
const WIDTH_MAX: usize = 78;
/// How much of a log is read for the progress line.
const LAST_LINE_BYTES_MAX: i64 = 4096;
/// Most lines shown of a failed program.
const SHOWN_LINES_MAX: usize = 200;

thread_local! {
    /// The processor time of the programs that this thread has run. Steps that overlap are in different threads.
    static COMPUTED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// A step in progress.
pub(crate) struct Progress {
    label: String,
    logs: PathBuf,
    started: Instant,
    /// [`COMPUTED`] at its start.
    computed_before: Duration,
    shown: Instant,
    terminal: bool,
    appended: String,
}

/// What a program printed, and how it ended.
pub(crate) struct Outcome {
    pub(crate) success: bool,
    pub(crate) output: String,
    /// The exit status and the path of the log.
    pub(crate) status: String,
}

impl Progress {
    pub(crate) fn start(places: &Places, label: impl Into<String>) -> Self {
        Self {
            label: label.into(),
            logs: places.target.join("xtask-logs"),
            started: Instant::now(),
            computed_before: COMPUTED.get(),
            shown: Instant::now(),
            terminal: io::stderr().is_terminal(),
            appended: String::new(),
        }
    }

    /// Does the work of a step, which returns a note, and prints the result.
    pub(crate) fn step(
        places: &Places,
        label: &str,
        work: impl FnOnce(&mut Self) -> Result<String>,
    ) -> Result<()> {
        let mut progress = Self::start(places, label);
        let ended = work(&mut progress);
        progress.end(ended.is_ok(), ended.as_deref().unwrap_or_default());
        ended.map(drop)
    }

    /// Runs a program to its end. `name` is that of its log.
    pub(crate) fn run(
        &mut self,
        name: &str,
        limit: Duration,
        command: &mut Command,
    ) -> Result<Outcome> {
        let log = self.create(&format!("{name}.log"))?;
        command.stdout(log.try_clone()?).stderr(log);
        self.wait(name, limit, command)
    }

    /// Runs a program that must succeed, and returns its standard output. Only the rest is logged.
    pub(crate) fn output(
        &mut self,
        name: &str,
        limit: Duration,
        command: &mut Command,
    ) -> Result<String> {
        // Concurrent commands in one checkout must not read each other's output.
        let out = format!("{name}-{}.out", std::process::id());
        command.stdout(self.create(&out)?).stderr(self.create(&format!("{name}.log"))?);
        let outcome = self.wait(name, limit, command);
        let file = self.logs.join(&out);
        let output =
            fs::read_to_string(&file).and_then(|text| fs::remove_file(&file).map(|()| text));
        outcome?.require_success()?;
        output.with_context(|| format!("cannot read {out}"))
    }

    /// Prints the compiler's warnings in a log.
    pub(crate) fn print_warnings(&self, name: &str) {
        let log = fs::read_to_string(self.logs.join(format!("{name}.log"))).unwrap_or_default();
        let lines = log.lines().skip_while(|line| !line.starts_with("warning"));
        let is_status = |line: &&str| {
            ["Compiling ", "Executable ", "Finished "]
                .iter()
                .any(|it| line.trim_start().starts_with(it))
        };
        print_end(&lines.filter(|line| !is_status(line)).collect::<Vec<_>>().join("\n"));
    }

    fn create(&self, name: &str) -> Result<File> {
        let file = self.logs.join(name);
        fs::create_dir_all(&self.logs)
            .and_then(|()| File::create(&file))
            .with_context(|| format!("cannot write {}", file.display()))
    }

    fn wait(&mut self, name: &str, limit: Duration, command: &mut Command) -> Result<Outcome> {
        let log = self.logs.join(format!("{name}.log"));
        let program = command.get_program().to_string_lossy().into_owned();
        let mut child = command
            .stdin(Stdio::null())
            .spawn()
            .with_context(|| format!("cannot run {program}"))?;
        let started = Instant::now();
        let ended = loop {
            if has_ended(&child)? {
                count_processor_time(&child);
                break Some(child.wait()?);
            }
            if started.elapsed() > limit {
                child.kill()?;
                child.wait()?;
                break None;
            }
            self.show(|| last_line(&log).unwrap_or_default());
            thread::sleep(POLL);
        };
        self.clear();
        let status = match ended {
            Some(status) => status.to_string(),
            None => format!("killed after {}", duration(limit)),
        };
        Ok(Outcome {
            success: ended.is_some_and(|status| status.success()),
            output: remove_progress_bars(&log)?,
            status: format!("{name}: {status} (complete output: {})", log.display()),
        })
    }

    /// Adds text to a log. The first call of a step replaces the log.
    pub(crate) fn append_log(&mut self, name: &str, text: &str) -> Result<()> {
        self.appended.push_str(text);
        let mut log = self.create(&format!("{name}.log"))?;
        Ok(log.write_all(self.appended.as_bytes())?)
    }

    /// Erases the progress line, so that something else can be printed.
    pub(crate) fn clear(&self) {
        if self.terminal {
            eprint!("\r\x1b[K");
        }
    }

    /// Updates the progress line if it is due.
    pub(crate) fn show(&mut self, detail: impl FnOnce() -> String) {
        let interval = if self.terminal { TERMINAL_INTERVAL } else { PLAIN_INTERVAL };
        if self.started.elapsed() < QUIET || self.shown.elapsed() < interval {
            return;
        }
        self.shown = Instant::now();
        let took = duration(self.started.elapsed());
        let line = format!("  {}  {took}  {}", self.label, detail());
        let line: String = line.chars().take(WIDTH_MAX).collect();
        if self.terminal {
            eprint!("\r\x1b[K{line}");
        } else {
            eprintln!("{}", line.trim_end());
        }
    }

    /// Runs a program that must succeed as the only one of this step, and prints the result.
    pub(crate) fn finish(mut self, log: &str, limit: Duration, run: &mut Command) -> Result<()> {
        let outcome = self.run(log, limit, run)?;
        self.end(outcome.success, "");
        outcome.require_success()
    }

    /// Ends the step and prints its result. Returns the printed line.
    pub(crate) fn end(self, success: bool, note: &str) -> String {
        self.clear();
        let took = duration(self.started.elapsed());
        let computed = (COMPUTED.get() - self.computed_before).as_secs();
        let line =
            format!("{} {:<8} {took:>14} {computed:>5} CPU s  {note}", mark(success), self.label);
        let line = line.trim_end().to_owned();
        eprintln!("{line}");
        line
    }
}

impl Outcome {
    pub(crate) fn last_line(&self) -> &str {
        self.output.lines().next_back().unwrap_or_default()
    }

    /// If the program failed, prints the end of its output and returns an error that names the log.
    pub(crate) fn require_success(&self) -> Result<()> {
        if self.success {
            return Ok(());
        }
        print_end(&self.output);
        bail!("{}", self.status)
    }
}

/// Whether a process has ended. It is not reaped, so its times can still be read.
pub(crate) fn has_ended(process: &Child) -> io::Result<bool> {
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Ok(waitid(WaitId::Pid(Pid::from_child(process)), peek)?.is_some())
}

/// Adds the processor time of a process and of those that it has waited for to this thread's steps, and returns it.
pub(crate) fn count_processor_time(process: &Child) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", process.id())).ok()?;
    // `utime`, `stime`, `cutime` and `cstime` in proc(5), which count hundredths of a second.
    let fields = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: Option<u64> = fields.map(|it| it.parse::<u64>().ok()).sum();
    let time = Duration::from_millis(ticks? * 10);
    COMPUTED.set(COMPUTED.get() + time);
    Some(time)
}

/// Runs a brief program that must succeed, without a log or a time limit. Returns its standard output.
pub(crate) fn capture(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    let (status, errors) = (output.status, String::from_utf8_lossy(&output.stderr));
    ensure!(status.success(), "{program}: {status}\n{}", errors.trim_end());
    Ok(String::from_utf8(output.stdout)?)
}

/// Prints the last lines of a failed program's output.
pub(crate) fn print_end(output: &str) {
    let lines: Vec<&str> = output.lines().collect();
    for line in &lines[lines.len().saturating_sub(SHOWN_LINES_MAX)..] {
        eprintln!("    {line}");
    }
}

/// Reads a log, and removes the progress bars that cargo has overwritten.
fn remove_progress_bars(log: &Path) -> Result<String> {
    let bytes = fs::read(log).with_context(|| format!("cannot read {}", log.display()))?;
    let mut text = String::new();
    for line in String::from_utf8_lossy(&bytes).lines() {
        text.push_str(line.rsplit('\r').next().unwrap_or_default());
        text.push('\n');
    }
    fs::write(log, &text).with_context(|| format!("cannot write {}", log.display()))?;
    Ok(text)
}

/// The last line of a log; of a progress bar, only the text after it.
fn last_line(log: &Path) -> Option<String> {
    let mut file = File::open(log).ok()?;
    // Fails for a shorter log, which is then read from its start.
    file.seek(SeekFrom::End(-LAST_LINE_BYTES_MAX)).ok();
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.trim_end().rsplit(['\n', '\r']);
    Some(lines.next()?.rsplit("] ").next()?.trim().to_owned())
}

fn mark(success: bool) -> char {
    if success { '✓' } else { '✗' }
}

/// Formats a duration: `0.4 s`, `48 s`, `13 min 27 s`.
pub(crate) fn duration(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..10 => format!("{:.1} s", time.as_secs_f64()),
        10..60 => format!("{seconds} s"),
        _ => format!("{} min {:02} s", seconds / 60, seconds % 60),
    }
}

/// Replaces this process with another program, so that it handles Ctrl-C itself. Returns only if the program cannot
/// be run.
pub(crate) fn exec(command: &mut Command) -> Result<ExitCode> {
    let program = command.get_program().to_string_lossy().into_owned();
    Err(command.exec()).with_context(|| format!("cannot run {program}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, limit: Duration) -> Outcome {
        let target = tempfile::tempdir().unwrap();
        let places = Places::open(target.path(), target.path(), target.path()).unwrap();
        let mut progress = Progress::start(&places, "test");
        let mut command = Command::new("sh");
        progress.run("step", limit, command.args(["-c", script])).unwrap()
    }

    #[test]
    fn failure_names_status_and_log() {
        let ended = shell("echo out; echo err >&2; exit 3", Duration::from_mins(1));
        assert_eq!(ended.output, "out\nerr\n");
        let error = ended.require_success().unwrap_err().to_string();
        assert!(error.starts_with("step: exit status: 3") && error.contains("step.log"));
    }

    #[test]
    fn processor_time_of_a_programs_children_is_counted() {
        // The kernel ends the loop after one processor second.
        shell("(ulimit -t 1; while :; do :; done); true", Duration::from_mins(1));
        assert!(COMPUTED.get() > Duration::from_millis(500));
    }

    #[test]
    fn program_is_killed_after_its_limit() {
        let ended = shell("exec sleep 600", Duration::from_millis(50));
        assert!(ended.status.contains("killed after") && !ended.success);
    }

    #[test]
    fn progress_bar_is_shown_and_not_logged() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let bar = "   Compiling a v1\n    Building [==>  ] 12/431: serde, tokio\r";
        fs::write(log.path(), bar).unwrap();
        assert_eq!(last_line(log.path()).unwrap(), "12/431: serde, tokio");
        fs::write(log.path(), format!("{bar}   Compiling b v1\n")).unwrap();
        let text = remove_progress_bars(log.path()).unwrap();
        assert_eq!(text, "   Compiling a v1\n   Compiling b v1\n");
        assert_eq!(fs::read_to_string(log.path()).unwrap(), text);
    }
}
