//! What the user sees on the terminal: exit codes, progress and tables.

use anyhow::bail;
use holdfast_check::Ruling;
use holdfast_os::{Signal, listen};
use holdfast_sanitize::{one_line, printable};
use serde::{Serialize, Serializer};
use std::cell::Cell;
use std::io::{IsTerminal, Write as _};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Interval of progress lines without a terminal.
const PLAIN_EVERY: Duration = Duration::from_secs(10);
/// Maximum length of a progress line without a terminal.
const WIDTH_MAX: usize = 118;

const CLEAR: &str = "\r\x1b[2K";

/// Prints a result. A closed pipe must not keep a rehearsal from cleaning up.
pub(crate) fn say(text: &str) {
    drop(writeln!(std::io::stdout(), "{}", printable(text)));
}

pub(crate) fn warn(text: &str) {
    to_stderr(&format!("warning: {}\n", printable(text)));
}

pub(crate) fn to_stderr(text: &str) {
    drop(std::io::stderr().write_all(text.as_bytes()));
}

/// Runs a future until it completes or is interrupted. The first Ctrl-C asks it to heal and end; the second drops it,
/// which still ends its processes and removes its mounts. SIGHUP only ever asks, because a closing terminal can send two.
///
/// # Errors
/// Those of the work, and at the second interruption.
pub async fn until_interrupted<T, Work>(
    work: impl FnOnce(watch::Receiver<bool>) -> Work,
) -> anyhow::Result<T>
where
    Work: Future<Output = anyhow::Result<T>>,
{
    let mut interrupt = listen(Signal::INT)?;
    let mut terminate = listen(Signal::TERM)?;
    let mut hangup = (!ignores_hangup()).then(|| listen(Signal::HUP)).transpose()?;
    let mut was_interrupted = false;
    let (stop, stopped) = watch::channel(false);
    let work = work(stopped);
    tokio::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _asked = interrupt.recv() => {}
            _asked = terminate.recv() => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {
                stop.send_replace(true);
                continue;
            }
        }
        stop.send_replace(true);
        if std::mem::replace(&mut was_interrupted, true) {
            bail!("interrupted twice");
        }
    }
}

/// Whether the process runs under `nohup`. Only Linux tells.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 1))
}

/// The command that started this program, as messages should show it. `cargo xtask chaos` sets the variable.
pub fn command_name() -> String {
    std::env::var("HOLDFAST_CHAOS_COMMAND").unwrap_or_else(|_| "holdfast-chaos".to_owned())
}

/// The result of a command, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exit {
    /// Every check passed.
    Pass,
    /// Too little happened to judge.
    Inconclusive,
    /// The harness failed, was interrupted or was called with wrong arguments.
    Harness,
    /// A check found a violation.
    Violation,
}

impl Exit {
    /// Scripts depend on these numbers.
    pub const fn code(self) -> u8 {
        match self {
            Self::Pass => 0,
            Self::Violation => 1,
            Self::Inconclusive => 2,
            Self::Harness => 3,
        }
    }

    pub const fn word(self) -> &'static str {
        match self {
            Self::Pass => "PASS",
            Self::Violation => "VIOLATION",
            Self::Inconclusive => "INCONCLUSIVE",
            Self::Harness => "HARNESS ERROR",
        }
    }
}

impl From<Ruling> for Exit {
    fn from(ruling: Ruling) -> Self {
        match ruling {
            Ruling::Ok => Self::Pass,
            Ruling::Violation => Self::Violation,
            Ruling::Inconclusive => Self::Inconclusive,
        }
    }
}

impl Serialize for Exit {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u8(self.code())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The progress line: updated in place on a terminal, printed every 10 seconds elsewhere.
pub struct Progress {
    title: String,
    started: Instant,
    is_wanted: bool,
    is_terminal: bool,
    /// Time of the last line without a terminal.
    printed: Cell<Option<Instant>>,
}

impl Progress {
    pub fn new(is_wanted: bool, title: String) -> Self {
        Self {
            title,
            started: Instant::now(),
            is_wanted,
            is_terminal: std::io::stderr().is_terminal(),
            printed: Cell::default(),
        }
    }

    /// Shows the current step.
    pub fn show(&self, what: &str) {
        if !self.is_wanted {
            return;
        }
        let seconds = self.started.elapsed().as_secs();
        let line = format!("{}  {seconds:>3}s  {what}", self.title);
        let width =
            holdfast_os::terminal_width().map_or(WIDTH_MAX, |width| width.saturating_sub(1));
        let line: String = one_line(&line).chars().take(width).collect();
        let last = self.printed.get();
        if self.is_terminal {
            to_stderr(&format!("{CLEAR}{line}"));
        } else if last.is_none_or(|last| last.elapsed() >= PLAIN_EVERY) {
            self.printed.set(Some(Instant::now()));
            to_stderr(&format!("{line}\n"));
        }
    }

    /// Prints a line that stays above the progress line.
    pub(crate) fn keep(&self, line: &str) {
        if self.is_wanted {
            let clear = if self.is_terminal { CLEAR } else { "" };
            self.printed.set(Some(Instant::now()));
            to_stderr(&format!("{clear}{}\n", printable(line)));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_wanted && self.is_terminal {
            to_stderr(CLEAR);
        }
    }
}

/// Aligns rows in columns, two spaces apart. The last column is not padded.
pub fn table<const N: usize>(indent: usize, rows: &[[String; N]]) -> String {
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let mut line = " ".repeat(indent);
        for (cell, width) in row.iter().zip(&widths) {
            let missing = width - cell.chars().count();
            line = line + cell + &" ".repeat(missing + 2);
        }
        text += line.trim_end();
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_stable_and_violations_outrank_all() {
        let exits = [Exit::Pass, Exit::Violation, Exit::Inconclusive, Exit::Harness];
        assert_eq!(exits.map(Exit::code), [0, 1, 2, 3]);
        assert_eq!(exits.into_iter().max(), Some(Exit::Violation));
        assert_eq!(Exit::Inconclusive.max(Exit::Harness), Exit::Harness);
    }

    #[test]
    fn columns_are_aligned_without_trailing_spaces() {
        let rows = [["a", "long", "x"], ["bbb", "", "y"], ["c", "", ""]];
        let rows = rows.map(|row| row.map(str::to_owned));
        assert_eq!(table(1, &rows), " a    long  x\n bbb        y\n c\n");
    }
}
