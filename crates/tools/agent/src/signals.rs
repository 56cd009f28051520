//! Signals: names, and those that this process passes on.

use crate::error::Error;
use holdfast_os::Signal;
use tokio::sync::mpsc;

/// Signals with names in configurations and on the command line.
const NAMES: [(&str, Signal); 11] = [
    ("HUP", Signal::HUP),
    ("INT", Signal::INT),
    ("QUIT", Signal::QUIT),
    ("ABRT", Signal::ABORT),
    ("KILL", Signal::KILL),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
    ("TERM", Signal::TERM),
    ("CONT", Signal::CONT),
    ("STOP", Signal::STOP),
    ("WINCH", Signal::WINCH),
];
/// Signals that are passed on to a child process.
const PASSED: [Signal; 7] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::TERM,
    Signal::WINCH,
];

/// A signal by its name, with or without `SIG`.
pub(crate) fn by_name(name: &str) -> Option<Signal> {
    let upper = name.trim().to_ascii_uppercase();
    let short = upper.strip_prefix("SIG").unwrap_or(&upper);
    NAMES.iter().find(|(name, _)| *name == short).map(|(_, signal)| *signal)
}

/// The signals that this process receives.
pub(crate) struct Signals {
    received: mpsc::Receiver<Signal>,
    sender: mpsc::Sender<Signal>,
}

impl Signals {
    /// From now on, these signals no longer end this process.
    pub(crate) fn listen() -> Result<Self, Error> {
        let (sender, received) = mpsc::channel(16);
        for number in PASSED {
            let mut stream =
                holdfast_os::listen(number).map_err(Error::io("listen for signals"))?;
            let sender = sender.clone();
            tokio::spawn(async move {
                while stream.recv().await.is_some() && sender.send(number).await.is_ok() {}
            });
        }
        Ok(Self { received, sender })
    }

    /// What is sent here counts as received.
    pub(crate) fn sender(&self) -> mpsc::Sender<Signal> {
        self.sender.clone()
    }

    pub(crate) async fn next(&mut self) -> Signal {
        match self.received.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }

    /// Completes with a signal that asks this process to end.
    pub(crate) async fn ending(&mut self) {
        while ![Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM].contains(&self.next().await) {
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_names_are_those_of_kill() {
        for name in ["HUP", "sighup", " SIGHUP"] {
            assert_eq!(by_name(name), Some(Signal::HUP));
        }
        assert_eq!(by_name("SIGSIGHUP"), None);
        assert_eq!(by_name(""), None);
    }
}
