//! The server processes.
//!
//! Each has its own process group, so that Ctrl-C reaches only this process, which then stops them in order.

use super::DevArgs;
use super::files::Files;
use anyhow::Context;
use holdfast_cli::new_file::{OutputFile, WriteMode};
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Maximum duration of the shutdown of a dev node. Transferring leadership takes up to two seconds.
const STOP_MAX: Duration = Duration::from_secs(10);
const STOP_POLL: Duration = Duration::from_millis(20);
/// Lines of the log that are printed if a server exits by itself.
const TAIL_LINES: usize = 5;

/// The server processes, killed when dropped.
pub(super) struct Nodes(Vec<Node>);

struct Node {
    id: u64,
    /// `None` for standard error.
    log: Option<PathBuf>,
    child: Child,
    exited: bool,
}

impl Nodes {
    /// Starts all servers. Call this on the main thread: the servers exit with the thread that started them.
    pub(super) fn start(files: &mut Files, args: &DevArgs) -> anyhow::Result<Self> {
        let mut started = Self(Vec::new());
        for node in &mut files.state.nodes {
            let id = node.id;
            let own = (!args.dialect.is_vault()).then(|| files.dir.join(format!("node{id}.log")));
            let log = args.vault.log_file.clone().or(own);
            let child = spawn(
                &files.dir.join(format!("node{id}.toml")),
                log.as_deref(),
                args.read_leases || node.region.is_some(),
                args,
            )
            .with_context(|| format!("cannot start node {id}"))?;
            node.pid = Some(child.id());
            started.0.push(Node { id, log, child, exited: false });
        }
        Ok(started)
    }

    /// Describes each server that exited since the last call, with the last lines of its log.
    pub(super) fn newly_exited(&mut self) -> Vec<String> {
        let mut exited = Vec::new();
        for node in self.0.iter_mut().filter(|node| !node.exited) {
            if let Ok(Some(status)) = node.child.try_wait() {
                node.exited = true;
                let Some(log) = &node.log else {
                    exited.push(format!("node {} exited ({status})", node.id));
                    continue;
                };
                let text = std::fs::read_to_string(log).unwrap_or_default();
                let lines: Vec<&str> = text.lines().collect();
                exited.push(format!(
                    "node {} exited ({status}); log: {}\n{}",
                    node.id,
                    log.display(),
                    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
                ));
            }
        }
        exited
    }

    pub(super) fn all_exited(&self) -> bool {
        self.0.iter().all(|node| node.exited)
    }

    /// Sends a signal to all servers that run.
    pub(super) fn signal(&self, signal: Signal) {
        for node in self.0.iter().filter(|node| !node.exited) {
            let pid = i32::try_from(node.child.id()).ok().and_then(Pid::from_raw);
            if let Some(pid) = pid {
                // The ID cannot have been reused: this process has not waited for the child yet.
                let _may_have_exited = kill_process(pid, signal);
            }
        }
    }

    /// Sends SIGTERM and waits. Kills servers that do not exit in time.
    pub(super) async fn stop(&mut self) {
        self.signal(Signal::TERM);
        let deadline = Instant::now() + STOP_MAX;
        while !self.all_exited() && Instant::now() < deadline {
            tokio::time::sleep(STOP_POLL).await;
            drop(self.newly_exited());
        }
        self.kill();
    }

    /// Kills all servers and waits for them to exit.
    pub(super) fn kill(&mut self) {
        for node in self.0.iter_mut().filter(|node| !node.exited) {
            drop(node.child.kill());
        }
        for node in self.0.iter_mut().filter(|node| !node.exited) {
            drop(node.child.wait());
            node.exited = true;
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(
    config: &Path,
    log: Option<&Path>,
    read_leases: bool,
    args: &DevArgs,
) -> anyhow::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    // A node is ready before the cluster is.
    command.env_remove(holdfast_cli::systemd::NOTIFY_SOCKET);
    // The variables of a real node must not give these nodes its data directory or its ports.
    for name in holdfast_node::variables_in_use() {
        if holdfast_node::key_of_variable(&name).is_some_and(|key| !key.starts_with("log.")) {
            command.env_remove(name);
        }
    }
    // Not in the configuration, which later runs reuse.
    args.vault.configure(&mut command)?;
    if read_leases {
        command.env("HOLDFAST_CLUSTER_READ_LEASES", "true");
    }
    if let Some(log) = log {
        let log =
            OutputFile::open(log, WriteMode::Append).with_context(|| log.display().to_string())?;
        command.stdout(log.as_file().try_clone()?);
        command.stderr(log.as_file().try_clone()?);
    }
    let child = command
        .args(["server", "--die-with-parent", "--config"])
        .arg(config)
        .args((args.drill.as_deref() == Some("restore")).then_some("--restore-drill"))
        .stdin(Stdio::null())
        .process_group(0)
        .spawn()?;
    Ok(child)
}
