//! The process of a plugin: its start, the handshake of HashiCorp's `go-plugin`, and its end.
//!
//! The plugin listens on a Unix socket in a directory that only the node's user can enter. It gets
//! no client certificate, so it serves without TLS: a process of that user could read the plugin's
//! memory anyway.
//!
//! Once the plugin could have seen a password, its output is discarded.

use super::rpc::{Channel, OutputPace};
use super::{PluginNode, PluginSettings, Program, sandbox};
use parking_lot::Mutex;
use std::fs::{File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{self, AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// Maximum time from the start of a plugin to its handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum size in bytes of a plugin's handshake, and of the output that explains a
/// failed start.
const OUTPUT_BYTES_MAX: u64 = 64 * 1024;
/// Maximum time that the process of a database plugin is kept without a task.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// How often a process checks whether the node is sealed.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

const OLD_SDK: &str = "it was built with a version of Vault's SDK before 0.6.0; rebuild it with github.com/hashicorp/vault/sdk 0.6.0 and vault/api 1.8.0, or newer";
const OTHER_TYPE: &str = "it is a plugin of another type; register a database plugin as `database`, and others as `secret` or `auth`";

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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PluginProtocol {
    Database,
    /// That of secrets and auth plugins.
    Backend,
}

impl PluginProtocol {
    const fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Database => {
                &[(COOKIE, "926a0820-aea2-be28-51d6-83cdf00e8edb"), (VERSIONS, "5,6")]
            }
            Self::Backend => &[
                ("VAULT_BACKEND_PLUGIN", "6669da05-b1c8-4f49-97d9-c8e5bed98e20"),
                (VERSIONS, "5"),
                // Without a client certificate, this selects no TLS at all.
                ("VAULT_PLUGIN_AUTOMTLS_ENABLED", "true"),
                ("VAULT_PLUGIN_METADATA_MODE", "false"),
            ],
        }
    }
}

/// What to start.
#[derive(Clone)]
pub(super) struct Launch {
    pub(super) node: u64,
    pub(super) program: Program,
    pub(super) protocol: PluginProtocol,
    pub(super) sandbox: Option<PluginSettings>,
}

/// When the last task began; `None` once the process is being stopped.
type LastUse = Arc<Mutex<Option<Instant>>>;

/// A plugin that has completed its handshake. It is killed when this is dropped.
pub(crate) struct Process {
    /// It speaks version 6 of the database handshake, which is version 5 with several instances.
    pub(super) multiplexes: bool,
    pub(crate) node: u64,
    pub(crate) channel: Channel,
    pub(super) pid: Option<u32>,
    /// Its private directory.
    pub(super) home: PathBuf,
    revision: String,
    is_sandboxed: bool,
    last_use: LastUse,
    is_retired: AtomicBool,
    /// Its receiver exists until the process has ended.
    stop: watch::Sender<()>,
}

impl Process {
    /// `copy` gives the file to execute. The error may contain values of the program's environment.
    pub(super) async fn start(
        launch: Launch,
        copy: impl FnOnce() -> Result<Arc<File>, String> + Send + 'static,
        state: Arc<dyn PluginNode>,
    ) -> Result<Self, String> {
        let mut running = Running::start(launch.clone(), copy).await?;
        let (socket, multiplexes) = running.handshake().await?;
        let (pid, home) = (running.child.id(), running.home.path().to_owned());
        let failed = |error: io::Error| format!("cannot connect to it: {error}");
        let stream = UnixStream::connect(&socket).await.map_err(failed)?;
        if launch.protocol == PluginProtocol::Backend && !is_from(&stream, pid) {
            return Err("another process listens on its socket".to_owned());
        }
        // Landlock would let other plugins connect to it.
        std::fs::remove_file(&socket).map_err(failed)?;
        let channel = Channel::open(stream).await.map_err(failed)?;
        let last_use = Arc::new(Mutex::new(Some(Instant::now())));
        let (stop, stopped) = watch::channel(());
        let watch = Watch {
            plugin: launch.program.name,
            protocol: launch.protocol,
            channel: channel.clone(),
            last_use: Arc::clone(&last_use),
            state,
        };
        tokio::spawn(watch.run(running, stopped));
        Ok(Self {
            multiplexes,
            node: launch.node,
            channel,
            pid,
            home,
            revision: launch.program.revision,
            is_sandboxed: launch.sandbox.is_some(),
            last_use,
            is_retired: AtomicBool::new(false),
            stop,
        })
    }

    /// Whether the process can take a task of this program. It is then not stopped as idle.
    pub(super) fn claim(&self, program: &Program, is_sandboxed: bool) -> bool {
        let is_same = self.revision == program.revision && self.is_sandboxed == is_sandboxed;
        if !is_same || self.is_retired.load(Ordering::Relaxed) {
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
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(super) fn kill(&self) {
        self.stop.send_replace(());
    }

    pub(super) async fn until_ended(&self) {
        self.stop.closed().await;
    }
}

/// Whether the other end of a connection is this process.
pub(super) fn is_from(stream: &UnixStream, pid: Option<u32>) -> bool {
    let peer = stream.peer_cred().ok().and_then(|peer| u32::try_from(peer.pid()?).ok());
    peer.is_some() && peer == pid
}

/// A child process with what it needs to stay alive.
struct Running {
    child: Child,
    /// Its working directory, with its socket.
    home: TempDir,
    _copy: Arc<File>,
    /// The kernel kills the child when the thread that started it ends, and threads of the runtime
    /// end at any time. So the child has its own thread, which waits for this to be dropped.
    _thread: mpsc::Sender<()>,
}

impl Running {
    async fn start(
        launch: Launch,
        copy: impl FnOnce() -> Result<Arc<File>, String> + Send + 'static,
    ) -> Result<Self, String> {
        let runtime = Handle::current();
        let (report, reported) = oneshot::channel();
        let parent = move || {
            let _runtime = runtime.enter();
            let (thread, dropped) = mpsc::channel();
            drop(report.send(copy().and_then(|copy| Self::spawn(&launch, copy, thread))));
            drop(launch);
            let _ended = dropped.recv();
        };
        let thread = std::thread::Builder::new().name("plugin".to_owned());
        if let Err(error) = thread.spawn(parent) {
            return Err(format!("cannot start a thread: {error}"));
        }
        reported.await.unwrap_or_else(|_| Err("its thread panicked".to_owned()))
    }

    fn spawn(launch: &Launch, copy: Arc<File>, thread: mpsc::Sender<()>) -> Result<Self, String> {
        let program = &launch.program;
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
            .envs(launch.protocol.variables().iter().copied())
            .env(SOCKET_DIRECTORY, home.path())
            // Older plugins put their socket here.
            .env("TMPDIR", home.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let failed = |error: io::Error| format!("cannot execute it: {error}");
        holdfast_memory::confine_child(command.as_std_mut()).map_err(failed)?;
        if let Some(settings) = &launch.sandbox {
            let ruleset = sandbox::ruleset(settings, home.path())?;
            holdfast_memory::sandbox_child(command.as_std_mut(), ruleset);
        }
        let child = command.spawn().map_err(failed)?;
        if let (PluginProtocol::Backend, Some(pid)) = (launch.protocol, child.id()) {
            // Without memory, the kernel should kill a plugin before the node.
            drop(std::fs::write(format!("/proc/{pid}/oom_score_adj"), "1000"));
        }
        Ok(Self { child, home, _copy: copy, _thread: thread })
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
            output if output.contains("error parsing wrapping token") => OLD_SDK.to_owned(),
            output if output.contains("This binary is a plugin") => OTHER_TYPE.to_owned(),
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
        return Err(
            "it does not speak version 5 of Vault's plugin protocol; rebuild it with a current SDK",
        );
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
    protocol: PluginProtocol,
    channel: Channel,
    last_use: LastUse,
    state: Arc<dyn PluginNode>,
}

impl Watch {
    async fn run(self, mut running: Running, mut stopped: watch::Receiver<()>) {
        let (plugin, pid) = (self.plugin.as_str(), running.child.id());
        tracing::debug!(plugin, pid, "plugin started");
        tokio::spawn(discard(running.child.stdout.take()));
        tokio::spawn(discard(running.child.stderr.take()));
        tokio::spawn(self.channel.clone().discard_output());
        let exited = tokio::select! {
            biased;
            status = running.child.wait() => status.ok(),
            _ = stopped.changed() => None,
            () = self.until_idle_or_sealed() => None,
        };
        *self.last_use.lock() = None;
        if let Some(status) = exited {
            tracing::warn!(plugin, pid, %status, "plugin exited");
        } else {
            drop(running.child.kill().await);
            tracing::debug!(plugin, pid, "plugin stopped");
        }
    }

    async fn until_idle_or_sealed(&self) {
        while !self.state.is_sealed() && !self.end_if_idle() {
            sleep(WATCH_INTERVAL).await;
        }
    }

    /// Holds the lock, so that no task claims the process between the check and its end.
    fn end_if_idle(&self) -> bool {
        let mut last_use = self.last_use.lock();
        let may_idle = self.protocol == PluginProtocol::Backend;
        *last_use = last_use.filter(|at| may_idle || at.elapsed() < IDLE_TIME_MAX);
        last_use.is_none()
    }
}

async fn discard(pipe: Option<impl AsyncRead + Unpin>) {
    let Some(mut pipe) = pipe else {
        return;
    };
    let (mut buffer, mut pace) = (vec![0; 8 * 1024], OutputPace::default());
    while let Ok(bytes @ 1..) = pipe.read(&mut buffer).await {
        pace.note(bytes).await;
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
