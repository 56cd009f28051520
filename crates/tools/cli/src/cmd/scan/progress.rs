//! Shows on a terminal how far a long command is.

use std::io::{IsTerminal, Write};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Does the work, and prints the text each second meanwhile.
pub(super) fn with_progress<T>(text: impl Fn() -> String + Send, work: impl FnOnce() -> T) -> T {
    if !std::io::stderr().is_terminal() {
        return work();
    }
    std::thread::scope(|scope| {
        let (done, is_done) = channel::<()>();
        scope.spawn(move || {
            let mut shown = 0;
            while is_done.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let text = text();
                shown = shown.max(text.len());
                // If standard error is closed, nobody needs it.
                drop(write!(std::io::stderr(), "\r{text:shown$}"));
            }
            if shown > 0 {
                drop(write!(std::io::stderr(), "\r{:shown$}\r", ""));
            }
        });
        let result = work();
        drop(done);
        result
    })
}
