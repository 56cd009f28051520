//! One server process.

use crate::process::Process;
use anyhow::{Context, ensure};
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

/// The path of the `holdfast` binary under test: `HOLDFAST_BIN`, or the one in this test's target directory.
///
/// # Panics
/// If it was not built.
#[must_use]
pub fn binary() -> PathBuf {
    // Every test that starts a server passes here.
    holdfast_skip::keep_logs_on_panic();
    built("HOLDFAST_BIN", "holdfast", "holdfast")
}

/// The path of the library that injects faults: `HOLDFAST_SHIM`, or the one in this test's target directory.
///
/// # Panics
/// If it was not built.
#[must_use]
pub fn shim_library() -> PathBuf {
    built("HOLDFAST_SHIM", "libholdfast_shim.so", "holdfast-shim")
}

fn built(variable: &str, file: &str, package: &str) -> PathBuf {
    if let Some(path) = std::env::var_os(variable) {
        return path.into();
    }
    let test = std::env::current_exe().expect("a test has a path");
    let found = test.ancestors().map(|dir| dir.join(file)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("build {file} first: cargo build -p {package}"))
}

/// A server without a key must find neither the user's cloud credentials nor a metadata service.
pub(crate) fn without_cloud_identity(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let prefixes = ["AWS_", "AZURE_", "IDENTITY_", "MSI_"];
        let text = name.to_string_lossy();
        if prefixes.iter().any(|prefix| text.starts_with(prefix)) {
            command.env_remove(&name);
        }
    }
    command.env("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential");
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.env("AWS_CONFIG_FILE", "/dev/null");
    command.env("AWS_SHARED_CREDENTIALS_FILE", "/dev/null");
    command.env_remove("GOOGLE_APPLICATION_CREDENTIALS");
    command.env("CLOUDSDK_CONFIG", "/dev/null");
    command.env("NO_GCE_CHECK", "true");
}

/// A node: its files and its process, if running.
pub struct Node {
    /// Id, from 1.
    pub id: usize,
    /// Base URL of its API.
    pub api: String,
    /// Its configuration file.
    pub config: PathBuf,
    /// Its data directory.
    pub data: PathBuf,
    /// The parent of the data directory. Nothing else is there, so it can be a file system of its own.
    pub disk: PathBuf,
    /// Log file with its output.
    pub log: PathBuf,
    /// The server's program.
    pub binary: PathBuf,
    /// Additional environment variables of its process.
    pub variables: Vec<(OsString, OsString)>,
    /// A program that runs the server, with its arguments. By default the server runs by itself.
    pub launcher: Vec<String>,
    /// When the process was started.
    pub started: Instant,
    pub(crate) process: Option<Process>,
}

impl Node {
    /// Starts the process. It ends with the thread that calls this.
    ///
    /// # Errors
    /// If it is already running or cannot be started.
    pub fn try_start(&mut self) -> anyhow::Result<()> {
        ensure!(!self.runs(), "node {} is already running", self.id);
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("cannot open {}", self.log.display()))?;
        let mut command = match &self.launcher[..] {
            [] => Command::new(&self.binary),
            [launcher, arguments @ ..] => {
                let mut command = Command::new(launcher);
                command.args(arguments).arg(&self.binary);
                command
            }
        };
        without_cloud_identity(&mut command);
        let process = command
            .args(["server", "--die-with-parent", "--config"])
            .arg(&self.config)
            .envs(self.variables.iter().cloned())
            // Ctrl-C in the terminal must reach only this program, which ends the nodes itself.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start node {}", self.id))?;
        self.process = Some(Process(process));
        self.started = Instant::now();
        Ok(())
    }

    /// Starts the process.
    ///
    /// # Panics
    /// If it is already running or cannot be started.
    pub fn start(&mut self) {
        self.try_start().expect("the process must start");
    }

    /// Appends sections to the configuration.
    pub fn configure(&self, sections: &str) {
        let text = std::fs::read_to_string(&self.config).expect("a configuration");
        std::fs::write(&self.config, format!("{text}\n{sections}")).expect("a configuration");
    }

    /// Kills the process (SIGKILL) and waits for its end.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Stops the process (SIGTERM) and waits for its end.
    ///
    /// # Panics
    /// If it is not running.
    pub fn stop(&mut self) {
        self.signal("TERM");
        let process = self.process.take();
        let _status = process.map(|mut process| process.0.wait());
    }

    /// How the process ended, once, if it has ended since the last call.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.ended()?;
        self.process = None;
        Some(status)
    }

    /// Waits until the process exits by itself, for at most twenty seconds. Returns the exit code.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn wait_for_exit(&mut self) -> Option<i32> {
        self.process.take().expect("the process is not running").exit_code().await
    }

    /// Sends a signal by name.
    ///
    /// # Panics
    /// If it is not running.
    pub fn signal(&self, name: &str) {
        self.process.as_ref().expect("the process is not running").signal(name);
    }

    /// The process id.
    ///
    /// # Panics
    /// If it is not running.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the process is not running").0.id()
    }

    /// Whether the process is running, as far as is known.
    #[must_use]
    pub const fn runs(&self) -> bool {
        self.process.is_some()
    }
}
