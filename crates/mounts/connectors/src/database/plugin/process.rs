//! The process of a plugin: its start, the handshake of HashiCorp's `go-plugin`, and its end.
//!
//! The plugin listens on a Unix socket in a directory that only the node's user can enter. It gets
//! no client certificate, so it serves without TLS: a process of that user could read the plugin's
//! memory anyway.
//!
//! Once the plugin could have seen a password, its output is discarded.

use super::rpc::{Channel, Message};
use super::{Error, Program, file};
use parking_lot::Mutex;
use std::error::Error as _;
use std::fs::Permissions;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{self, AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// Maximum time from the start of a database plugin to its handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum size in bytes of a database plugin's handshake, and of the output that explains a
/// failed start.
const OUTPUT_BYTES_MAX: u64 = 64 * 1024;
/// Maximum time that the process of a database plugin is kept without a task.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// How often a process checks whether the node is sealed.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

const COOKIE: &str = "VAULT_DATABASE_PLUGIN";
const VERSIONS: &str = "PLUGIN_PROTOCOL_VERSIONS";
const SOCKET_DIRECTORY: &str = "PLUGIN_UNIX_SOCKET_DIR";

/// The variables that decide how a plugin listens.
pub(super) const RESERVED: [&str; 7] = [
    COOKIE,
    VERSIONS,
    SOCKET_DIRECTORY,
    "TMPDIR",
    "PLUGIN_CLIENT_CERT",
    "PLUGIN_MULTIPLEX_GRPC",
    "PLUGIN_UNIX_SOCKET_GROUP",
];

pub(super) type IsSealed = Arc<dyn Fn() -> bool + Send + Sync>;

/// When the last task began; `None` once the process is being stopped.
type LastUse = Arc<Mutex<Option<Instant>>>;

/// A plugin that has completed its handshake. It is killed when this is dropped.
pub(super) struct Process {
    /// It speaks version 6 of the handshake, which is version 5 with several instances.
    pub(super) multiplexes: bool,
    node: u64,
    revision: String,
    channel: Channel,
    last_use: LastUse,
    is_retired: AtomicBool,
    _stop: oneshot::Sender<()>,
}

impl Process {
    /// The error may contain values of the program's environment.
    pub(super) async fn start(
        directory: &Path,
        program: &Program,
        node: u64,
        is_sealed: IsSealed,
    ) -> Result<Self, String> {
        let mut running = Running::start(directory, program).await?;
        let (socket, multiplexes) = running.handshake().await?;
        let connected = Channel::connect(&socket).await;
        let channel = connected.map_err(|error| format!("cannot connect to it: {error}"))?;
        let last_use = Arc::new(Mutex::new(Some(Instant::now())));
        let (stop, stopped) = oneshot::channel();
        let watch = Watch {
            plugin: program.name.clone(),
            channel: channel.clone(),
            last_use: Arc::clone(&last_use),
            is_sealed,
        };
        tokio::spawn(watch.run(running, stopped));
        Ok(Self {
            multiplexes,
            node,
            revision: program.revision.clone(),
            channel,
            last_use,
            is_retired: AtomicBool::new(false),
            _stop: stop,
        })
    }

    /// Whether the process can take a task of this program. It is then not stopped as idle.
    pub(super) fn claim(&self, program: &Program) -> bool {
        if self.revision != program.revision || self.is_retired.load(Ordering::Relaxed) {
            return false;
        }
        let mut last_use = self.last_use.lock();
        *last_use = last_use.map(|_| Instant::now());
        last_use.is_some()
    }

    pub(super) fn runs(&self) -> bool {
        self.last_use.lock().is_some()
    }

    /// Gives later tasks to a new process. Those that have begun continue.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// The text of [`Error::Refused`] may contain secrets.
    pub(super) async fn call<Q: Message, A: Message>(
        &self,
        method: &'static str,
        instance: Option<&str>,
        message: Q,
    ) -> Result<A, Error> {
        let call = self.channel.clone().unary(method, instance, message);
        Box::pin(call).await.map_err(|status| {
            if status.source().is_none() {
                return Error::Refused(status.message().to_owned());
            }
            self.retire();
            Error::Lost(self.node)
        })
    }
}

/// A child process with what it needs to stay alive.
struct Running {
    child: Child,
    /// Its working directory, with its socket.
    home: TempDir,
    /// The kernel kills the child when the thread that started it ends, and threads of the runtime
    /// end at any time. So the child has its own thread, which waits for this to be dropped.
    _thread: mpsc::Sender<()>,
}

impl Running {
    async fn start(directory: &Path, program: &Program) -> Result<Self, String> {
        let (directory, program) = (directory.to_owned(), program.clone());
        let runtime = Handle::current();
        let (report, reported) = oneshot::channel();
        let parent = move || {
            let _runtime = runtime.enter();
            let (thread, dropped) = mpsc::channel();
            drop(report.send(Self::spawn(&directory, &program, thread)));
            drop(program);
            let _ended = dropped.recv();
        };
        let thread = std::thread::Builder::new().name("plugin".to_owned());
        if let Err(error) = thread.spawn(parent) {
            return Err(format!("cannot start a thread: {error}"));
        }
        reported.await.unwrap_or_else(|_| Err("its thread panicked".to_owned()))
    }

    fn spawn(
        directory: &Path,
        program: &Program,
        thread: mpsc::Sender<()>,
    ) -> Result<Self, String> {
        let copy = file::verified_copy(directory, program)?;
        let home = tempfile::Builder::new()
            .prefix("holdfast-plugin-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| format!("it needs a directory in /tmp or TMPDIR: {error}"))?;
        let mut command = Command::new(format!("/proc/self/fd/{}", copy.as_raw_fd()));
        command
            .arg0(&program.command)
            .args(&program.args)
            .current_dir(home.path())
            .env_clear()
            .env("HOME", home.path())
            .env("PATH", "/usr/local/bin:/usr/bin:/bin")
            .envs(program.variables())
            .env(COOKIE, "926a0820-aea2-be28-51d6-83cdf00e8edb")
            .env(VERSIONS, "5,6")
            .env(SOCKET_DIRECTORY, home.path())
            // Older plugins put their socket here.
            .env("TMPDIR", home.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let failed = |error: io::Error| format!("cannot execute it: {error}");
        holdfast_memory::confine_child(command.as_std_mut()).map_err(failed)?;
        Ok(Self { child: command.spawn().map_err(failed)?, home, _thread: thread })
    }

    /// Reads the first line of the output. Returns the socket, and whether the plugin multiplexes.
    async fn handshake(&mut self) -> Result<(PathBuf, bool), String> {
        let stdout = self.child.stdout.as_mut().ok_or("it has no output")?;
        let mut stdout = BufReader::new(stdout.take(OUTPUT_BYTES_MAX));
        let mut line = String::new();
        let read = timeout(HANDSHAKE_TIME_MAX, stdout.read_line(&mut line)).await;
        let why = match read {
            Ok(Ok(0)) => "it exited before the handshake",
            Ok(_) => match parse_handshake(&line, self.home.path()) {
                Ok(parsed) => return Ok(parsed),
                Err(why) => why,
            },
            Err(_) => "it sent no handshake in time",
        };
        drop(self.child.kill().await);
        let mut output = Vec::new();
        if let Some(stderr) = self.child.stderr.take() {
            let mut stderr = stderr.take(OUTPUT_BYTES_MAX);
            // A child of the plugin may keep the pipe open.
            drop(timeout(WATCH_INTERVAL, stderr.read_to_end(&mut output)).await);
        }
        Err(match String::from_utf8_lossy(&output).trim() {
            "" => why.to_owned(),
            output => format!("{why}; it printed: {output}"),
        })
    }
}

fn parse_handshake(line: &str, home: &Path) -> Result<(PathBuf, bool), &'static str> {
    let parts: Vec<&str> = line.trim_end().split('|').collect();
    let ["1", version, network, socket, protocol, ref rest @ ..] = parts[..] else {
        return Err("its output is not the handshake of a Vault plugin");
    };
    if !["5", "6"].contains(&version) || protocol != "grpc" {
        return Err("it does not speak version 5 of the database plugin protocol");
    }
    let has_certificate = rest.first().is_some_and(|text| !text.is_empty());
    if network != "unix" || Path::new(socket).parent() != Some(home) || has_certificate {
        return Err("it does not listen without TLS on a Unix socket in its own directory");
    }
    Ok((socket.into(), version == "6"))
}

/// Decides when a process ends.
struct Watch {
    plugin: String,
    channel: Channel,
    last_use: LastUse,
    is_sealed: IsSealed,
}

impl Watch {
    async fn run(self, mut running: Running, stopped: oneshot::Receiver<()>) {
        let (plugin, pid) = (self.plugin.as_str(), running.child.id());
        tracing::debug!(plugin, pid, "database plugin started");
        tokio::spawn(discard(running.child.stdout.take()));
        tokio::spawn(discard(running.child.stderr.take()));
        tokio::spawn(self.channel.clone().discard_output());
        let exited = tokio::select! {
            biased;
            status = running.child.wait() => status.ok(),
            _ = stopped => None,
            () = self.until_idle_or_sealed() => None,
        };
        *self.last_use.lock() = None;
        if let Some(status) = exited {
            tracing::warn!(plugin, pid, %status, "database plugin exited");
        } else {
            drop(running.child.kill().await);
            tracing::debug!(plugin, pid, "database plugin stopped");
        }
    }

    async fn until_idle_or_sealed(&self) {
        while !(self.is_sealed)() && !self.end_if_idle() {
            sleep(WATCH_INTERVAL).await;
        }
    }

    /// Holds the lock, so that no task claims the process between the check and its end.
    fn end_if_idle(&self) -> bool {
        let mut last_use = self.last_use.lock();
        *last_use = last_use.filter(|at| at.elapsed() < IDLE_TIME_MAX);
        last_use.is_none()
    }
}

async fn discard(pipe: Option<impl AsyncRead + Unpin>) {
    if let Some(mut pipe) = pipe {
        drop(io::copy(&mut pipe, &mut io::sink()).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_must_name_version_5_and_a_socket_in_the_private_directory() {
        for (line, multiplexes) in [
            ("1|6|unix|/tmp/own/plugin1|grpc|\n", Some(true)),
            ("1|5|unix|/tmp/own/plugin1|grpc\n", Some(false)),
            ("1|4|unix|/tmp/own/plugin1|grpc|\n", None),
            ("1|5|unix|/tmp/own/plugin1|netrpc|\n", None),
            ("1|5|unix|/tmp/own/plugin1|grpc|MIIB\n", None),
            ("1|5|unix|/tmp/own/../other/plugin1|grpc|\n", None),
            ("1|5|tcp|127.0.0.1:1234|grpc|\n", None),
            ("usage: plugin\n", None),
        ] {
            let parsed = parse_handshake(line, Path::new("/tmp/own")).ok();
            assert_eq!(parsed.map(|(_, flag)| flag), multiplexes, "{line}");
        }
    }
}
