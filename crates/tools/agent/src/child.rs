//! A child process: started with secrets, signalled, stopped.

use crate::error::Error;
use holdfast_os::{ProcessGroup, Signal};
use holdfast_scan::Masker;
use parking_lot::Mutex;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

/// How long a process may take to end after it was asked to.
pub(crate) const STOP_TIME: Duration = Duration::from_secs(30);
/// How long processes that a child left behind can keep its output open.
const OUTPUT_TIME: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 16 * 1024;

/// What to start.
#[derive(Default)]
pub(crate) struct Program<'a> {
    /// The program and its arguments.
    pub(crate) command: &'a [OsString],
    pub(crate) variables: Vec<(&'a str, &'a str)>,
    /// Variables that the program does not inherit.
    pub(crate) removed: &'a [&'a str],
    /// Files to which standard output and standard error are appended.
    pub(crate) output: [Option<&'a Path>; 2],
    pub(crate) masks_stdout: bool,
    pub(crate) masks_stderr: bool,
    /// Values to hide in masked output.
    pub(crate) hidden: Vec<&'a str>,
}

/// A running process. It is killed when dropped.
pub(crate) struct Child {
    process: tokio::process::Child,
    group: ProcessGroup,
    has_ended: bool,
    outputs: Vec<Output>,
}

struct Output {
    masker: Arc<Mutex<Masker>>,
    /// Dropped when the process has ended.
    running: Option<oneshot::Sender<()>>,
    /// `None` when the output has ended and everything is written.
    written: Option<oneshot::Receiver<()>>,
}

impl Child {
    pub(crate) fn start(program: &Program<'_>) -> Result<Self, Error> {
        let (name, arguments) = program
            .command
            .split_first()
            .ok_or_else(|| Error::invalid("there is no command to start"))?;
        let mut command = holdfast_os::command(name);
        command.args(arguments).kill_on_drop(true);
        for variable in program.removed {
            command.env_remove(variable);
        }
        command.envs(program.variables.iter().copied());
        let append = |path: &Path| {
            crate::file::append(path).map_err(Error::io(format!("write {}", path.display())))
        };
        if let Some(path) = program.output[0] {
            command.stdout(append(path)?);
        }
        if let Some(path) = program.output[1] {
            command.stderr(append(path)?);
        }
        if program.masks_stdout {
            command.stdout(Stdio::piped());
        }
        if program.masks_stderr {
            command.stderr(Stdio::piped());
        }
        let (mut process, group) = ProcessGroup::spawn(&mut command).map_err(|source| {
            Error::Start { program: name.to_string_lossy().into_owned(), source }
        })?;
        let mut outputs = Vec::new();
        if let Some(stdout) = process.stdout.take() {
            outputs.push(Output::relay(stdout, io::stdout(), &program.hidden));
        }
        if let Some(stderr) = process.stderr.take() {
            outputs.push(Output::relay(stderr, io::stderr(), &program.hidden));
        }
        Ok(Self { process, group, has_ended: false, outputs })
    }

    /// Hides further values in the output.
    pub(crate) fn hide(&self, values: &[&str]) {
        for output in &self.outputs {
            output.masker.lock().add(values.iter().copied());
        }
    }

    /// Waits for the end of the process and its output, and returns its exit code. Can be cancelled.
    pub(crate) async fn wait(&mut self) -> u8 {
        let code = self.end().await;
        for output in &mut self.outputs {
            output.running = None;
            if let Some(written) = &mut output.written {
                drop(written.await);
            }
            output.written = None;
        }
        code
    }

    async fn end(&mut self) -> u8 {
        let status = self.process.wait().await;
        self.has_ended = true;
        match status {
            Ok(status) => exit_code(status),
            Err(error) => {
                tracing::error!(%error, "cannot wait for the child process");
                u8::MAX
            }
        }
    }

    /// Whether the process has ended. [`Self::wait`] may still wait until its output is read.
    pub(crate) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.send(signal, true);
    }

    /// Sends a signal to the process alone. What it has started may end by a signal that only the process handles.
    pub(crate) fn notify(&self, signal: Signal) {
        self.send(signal, false);
    }

    fn send(&self, signal: Signal, to_all: bool) {
        if !self.has_ended
            && let Err(error) = self.group.signal(signal, to_all)
        {
            tracing::debug!(%error, "cannot signal the child process");
        }
    }

    /// Passes on a signal that this process received.
    pub(crate) fn pass_on(&self, signal: Signal) {
        // A terminal sends these to the whole group.
        let by_terminal = [Signal::INT, Signal::QUIT, Signal::WINCH];
        if !self.group.shares_terminal || !by_terminal.contains(&signal) {
            self.signal(signal);
        }
    }

    /// Asks the process to end, and kills it if it does not.
    pub(crate) async fn stop(&mut self, signal: Signal, time: Duration) -> u8 {
        self.signal(signal);
        let code = if let Ok(code) = timeout(time, self.end()).await {
            code
        } else {
            tracing::warn!("child process did not exit in time, killing it");
            self.signal(Signal::KILL);
            self.end().await
        };
        // Nobody may read its last output.
        drop(timeout(OUTPUT_TIME, self.wait()).await);
        code
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // `kill_on_drop` does not reach what it has started.
        self.signal(Signal::KILL);
    }
}

impl Output {
    /// Copies the output on a thread of its own, because standard output blocks.
    fn relay(
        from: impl AsyncRead + Unpin + Send + 'static,
        to: impl Write + Send + 'static,
        hidden: &[&str],
    ) -> Self {
        let mut masker = Masker::default();
        masker.add(hidden.iter().copied());
        let masker = Arc::new(Mutex::new(masker));
        let (running, ended) = oneshot::channel();
        let (end, written) = oneshot::channel();
        let (runtime, used) = (Handle::current(), Arc::clone(&masker));
        std::thread::spawn(move || {
            relay(from, to, &used, &runtime, ended);
            let _nobody_waits = end.send(());
        });
        Self { masker, running: Some(running), written: Some(written) }
    }
}

/// Copies until either side is closed. If nobody reads the copy, the process gets SIGPIPE as it would without this.
///
/// Processes that are left in the background can keep the output open. Some time after `ended`, only what is already there
/// is copied.
fn relay(
    mut from: impl AsyncRead + Unpin,
    mut to: impl Write,
    masker: &Mutex<Masker>,
    runtime: &Handle,
    ended: oneshot::Receiver<()>,
) {
    let mut buffer = Zeroizing::new(vec![0; READ_BYTES]);
    let mut time_over = Box::pin(async {
        drop(ended.await);
        sleep(OUTPUT_TIME).await;
    });
    loop {
        let length = runtime.block_on(async {
            tokio::select! {
                biased;
                read = from.read(&mut buffer) => read.unwrap_or(0),
                // On Windows, a read is pending even if there is output.
                () = &mut time_over, if cfg!(unix) => 0,
            }
        });
        if length == 0 {
            break;
        }
        let shown = masker.lock().push(buffer.get(..length).unwrap_or_default());
        if to.write_all(&shown).and_then(|()| to.flush()).is_err() {
            return;
        }
    }
    let rest = masker.lock().finish();
    drop(to.write_all(&rest).and_then(|()| to.flush()));
}

/// The exit code as a shell reports it.
fn exit_code(status: ExitStatus) -> u8 {
    let code = holdfast_os::exit_code(status);
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// Runs a command to its end, at most for this time. Returns why it failed.
pub(crate) async fn run_command(command: &[OsString], time: Duration) -> Result<(), String> {
    let program = Program { command, ..Program::default() };
    let mut child = Child::start(&program).map_err(|error| crate::error::chain(&error))?;
    match timeout(time, child.wait()).await {
        Ok(0) => Ok(()),
        Ok(code) => Err(format!("it exited with {code}")),
        Err(_) => {
            child.stop(Signal::TERM, Duration::from_secs(1)).await;
            Err(format!("it did not end within {} seconds", time.as_secs()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(parts: &[&str]) -> Vec<OsString> {
        parts.iter().map(OsString::from).collect()
    }

    #[tokio::test]
    async fn exit_code_is_that_of_a_shell() {
        for (script, code) in [("exit 7", 7), ("kill -TERM $$", 143)] {
            let command = command(&["sh", "-c", script]);
            let program = Program { command: &command, ..Program::default() };
            assert_eq!(Child::start(&program).unwrap().wait().await, code);
        }
    }

    #[tokio::test]
    async fn process_that_ignores_signals_is_killed() {
        let command = command(&["sh", "-c", "trap '' TERM; while :; do sleep 1; done"]);
        let program = Program { command: &command, ..Program::default() };
        let mut child = Child::start(&program).unwrap();
        let code = child.stop(Signal::TERM, Duration::from_millis(300)).await;
        assert!([137, 143].contains(&code), "{code}");
    }

    #[tokio::test]
    async fn command_fails_after_its_time() {
        let slow = run_command(&command(&["sleep", "60"]), Duration::from_millis(50)).await;
        assert!(slow.unwrap_err().contains("did not end"));
        let failed = run_command(&command(&["false"]), STOP_TIME).await;
        assert!(failed.unwrap_err().contains("exited with 1"));
    }
}
