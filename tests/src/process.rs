//! A process that ends with its handle.

use crate::wait::until;
use std::fs::File;
use std::future::ready;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// A process. It is killed when this is dropped.
pub struct Process(pub Child);

impl Process {
    /// Starts a program without input, whose errors go to a log file.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(mut command: Command, log: &Path) -> Self {
        let log = File::create(log).expect("a log file");
        command.stdin(Stdio::null()).stderr(log);
        Self(command.spawn().expect("the program must start"))
    }

    /// Sends a signal by name.
    ///
    /// # Panics
    /// If nobody can receive it.
    pub fn signal(&self, name: &str) {
        // Every shell has `kill` built in. The id belongs to this process until somebody has waited for it.
        let kill = format!("kill -{name} {}", self.0.id());
        let sent = Command::new("sh").args(["-c", &kill]).status();
        assert!(sent.is_ok_and(|status| status.success()), "{kill}");
    }

    /// How the process ended, if it has.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    /// Waits until the process ends by itself, for at most twenty seconds. Returns the exit code.
    pub async fn exit_code(&mut self) -> Option<i32> {
        let limit = Duration::from_secs(20);
        let ended =
            until("the process to end", limit, || ready(self.ended().ok_or("it still runs")));
        ended.await.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _already_gone = self.0.kill();
        let _status = self.0.wait();
    }
}
