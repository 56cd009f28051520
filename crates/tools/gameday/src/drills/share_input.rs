//! Reads key shares from standard input. Unlike a password prompt, it can be abandoned when holders unseal in another way.

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};
use std::io::{BufRead, Read, stdin};
use std::sync::mpsc::{Receiver, channel};

/// Maximum number of bytes of key shares that the plan `restore` reads.
const INPUT_BYTES_MAX: u64 = 1024 * 1024;

/// The terminal does not echo until this is dropped. The allocator wipes the lines.
pub(super) struct ShareInput {
    pub(super) lines: Receiver<std::io::Result<String>>,
    /// The settings to restore, if people type the shares.
    pub(super) terminal: Option<Termios>,
}

impl ShareInput {
    pub(super) fn open() -> std::io::Result<Self> {
        let (sender, lines) = channel();
        // A background job is stopped if it uses the terminal.
        let may_read = !tcgetpgrp(stdin()).is_ok_and(|group| group != rustix::process::getpgrp());
        let terminal = tcgetattr(stdin()).ok().filter(|_| may_read);
        if let Some(mut hidden) = terminal.clone() {
            hidden.local_modes.remove(LocalModes::ECHO);
            tcsetattr(stdin(), OptionalActions::Now, &hidden)?;
        }
        if may_read {
            let read = || stdin().lock().take(INPUT_BYTES_MAX).lines();
            std::thread::spawn(move || read().try_for_each(|line| sender.send(line)));
        }
        Ok(Self { lines, terminal })
    }
}

impl Drop for ShareInput {
    fn drop(&mut self) {
        if let Some(before) = &self.terminal {
            // Flushing keeps a half-typed share from the shell.
            let _closed = tcsetattr(stdin(), OptionalActions::Flush, before);
        }
    }
}
