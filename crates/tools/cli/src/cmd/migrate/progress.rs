//! Shows on standard error how far a step of a command is.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval if standard error is not a terminal. Each report then has its own line.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Progress {
    what: &'static str,
    total: Option<usize>,
    done: usize,
    is_terminal: bool,
    next: Instant,
    /// The length of the text that the terminal shows.
    shown: usize,
}

impl Progress {
    pub(crate) fn new(what: &'static str, total: Option<usize>) -> Self {
        Self {
            what,
            total,
            done: 0,
            is_terminal: std::io::stderr().is_terminal(),
            next: Instant::now() + INTERVAL,
            shown: 0,
        }
    }

    pub(crate) fn add(&mut self, more: usize) {
        self.set(self.done + more);
    }

    pub(crate) fn set(&mut self, done: usize) {
        self.done = done;
        let now = Instant::now();
        if now < self.next {
            return;
        }
        let of = self.total.map(|total| format!(" of {}", total.max(done)));
        let text = format!("{done}{} {}", of.unwrap_or_default(), self.what);
        if self.is_terminal {
            (self.next, self.shown) = (now + INTERVAL, text.len());
            print(&format!("\r{text}"));
        } else {
            self.next = now + LOG_INTERVAL;
            print(&format!("{text}\n"));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown > 0 {
            print(&format!("\r{}\r", " ".repeat(self.shown)));
        }
    }
}

fn print(text: &str) {
    // If standard error is closed, nobody needs it.
    drop(std::io::stderr().write_all(text.as_bytes()));
}
