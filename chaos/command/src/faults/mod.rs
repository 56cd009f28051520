//! What faults do to nodes.
//!
//! All calls block, usually for milliseconds, but for seconds when a disk is mounted.
//!
//! Nothing outlasts this program for long: the nodes end together with it, a watchdog process removes their disks, and
//! [`sweep`] removes what is left after that.

pub(crate) mod data;
pub(crate) mod disk;
pub(crate) mod names;
pub(crate) mod process;
pub(crate) mod relay;
pub(crate) mod shim;
#[cfg(test)]
mod tests;

use anyhow::{Context, bail};
use disk::NodeDisk;
use process::Process;
use shim::Shim;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Polling interval.
const POLL: Duration = Duration::from_millis(5);

/// What a fault does to one node, or to the links between nodes, until it is healed.
pub(crate) trait Effect: Send {
    /// Begins it.
    fn install(&mut self) -> anyhow::Result<()>;

    /// Whether it can be observed. That may need a while, or something that the node does.
    fn verify(&mut self) -> anyhow::Result<Evidence>;

    /// Ends it. Can be repeated after an error.
    fn heal(&mut self) -> anyhow::Result<()>;

    /// Whether the process must be stopped before [`Self::heal`].
    fn heals_stopped_nodes(&self) -> bool {
        false
    }
}

/// An observation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    /// Whether the fault takes effect.
    pub(crate) effective: bool,
    /// What was observed.
    pub(crate) text: String,
}

impl Evidence {
    pub(crate) fn new(effective: bool, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { effective, text }
    }
}

/// A node as target for faults: always a child process and a temporary directory of this program.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) node: u64,
    /// `None` if it is not running.
    pub(crate) process: Option<Process>,
    pub(crate) data: PathBuf,
    /// The disk image that contains the data directory.
    pub(crate) disk: Option<Arc<NodeDisk>>,
    /// The shim that the process was started with.
    pub(crate) shim: Option<Arc<Shim>>,
}

impl Target {
    pub(crate) fn process(&self) -> anyhow::Result<Process> {
        let running = self.process.filter(Process::is_running);
        running.with_context(|| format!("node {} is not running", self.node))
    }

    pub(crate) fn disk(&self) -> anyhow::Result<Arc<NodeDisk>> {
        self.disk.clone().with_context(|| format!("node {} has no disk image", self.node))
    }

    fn shim(&self) -> anyhow::Result<Arc<Shim>> {
        self.shim.clone().with_context(|| format!("node {} runs without the shim", self.node))
    }
}

/// Waits until the condition holds.
pub(crate) fn until(
    what: &str,
    within: Duration,
    mut holds: impl FnMut() -> bool,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + within;
    while !holds() {
        if Instant::now() >= deadline {
            bail!("timed out waiting for {what}");
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Removes disks and control groups of programs that have died. Returns their paths. Call it at the start of a run.
pub(crate) fn sweep() -> Vec<PathBuf> {
    let (images, groups) = (disk::image_dirs(), process::group_dirs());
    let disks = left_in(&images).filter(|dir| disk::remove(dir).is_ok());
    let groups = left_in(&groups).filter(|dir| fs::remove_dir(dir).is_ok());
    disks.chain(groups).collect()
}

/// What programs that have died have left in some directories.
fn left_in(dirs: &[PathBuf]) -> impl Iterator<Item = PathBuf> {
    let entries = dirs.iter().flat_map(fs::read_dir).flatten().flatten();
    entries
        .filter(|entry| {
            let name = entry.file_name();
            let owner = name.to_str().and_then(Process::owner_of);
            owner.is_some_and(|owner| !owner.is_running())
        })
        .map(|entry| entry.path())
}
