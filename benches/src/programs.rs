//! What a run measures, and how often.

use anyhow::{Context as _, ensure};
use holdfast_tests::{Cluster, binary};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The name of the program that `--previous` gives.
pub(crate) const PREVIOUS: &str = "previous";

pub(crate) struct BenchPlan {
    pub(crate) rounds: u32,
    /// The duration of a phase.
    pub(crate) span: Duration,
    pub(crate) previous: Option<PathBuf>,
    pub(crate) etcd: Option<PathBuf>,
    pub(crate) vault: Option<PathBuf>,
}

impl BenchPlan {
    /// This build, and then any previous one.
    pub(crate) fn builds(&self) -> Vec<(&'static str, PathBuf)> {
        let previous = self.previous.clone().map(|path| (PREVIOUS, path));
        [("Holdfast", binary())].into_iter().chain(previous).collect()
    }
}

/// Nodes of a build with the settings of a new installation, not yet started.
pub(crate) fn cluster_of(program: &Path, nodes: usize) -> Cluster {
    let mut cluster = Cluster::configured_for_load(nodes).with_lan_timing();
    for node in &mut cluster.nodes {
        program.clone_into(&mut node.binary);
    }
    cluster
}

/// The name and version that a program prints, with Holdfast's commit.
pub(crate) fn version(program: &Path) -> anyhow::Result<String> {
    let advice =
        || format!("cannot run {}; `--help` shows how to name or skip it", program.display());
    let output = Command::new(program).arg("--version").output().with_context(advice)?;
    ensure!(output.status.success(), advice());
    let text = String::from_utf8_lossy(&output.stdout).replace(" Version:", "");
    let words = if text.starts_with("holdfast") { usize::MAX } else { 2 };
    Ok(text
        .split_whitespace()
        .take(words)
        .collect::<Vec<_>>()
        .join(" ")
        .trim_end_matches(',')
        .to_owned())
}

pub(crate) fn processors() -> anyhow::Result<String> {
    let text = std::fs::read_to_string("/proc/cpuinfo")?;
    let model = text.lines().find_map(|line| line.strip_prefix("model name\t: "));
    Ok(format!(
        "{} × {}",
        std::thread::available_parallelism()?,
        model.unwrap_or(std::env::consts::ARCH)
    ))
}
