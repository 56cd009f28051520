//! Which faults this machine supports: each one is tried on a child process and a small disk.

use crate::catalogue::{self, Action, Fault, Params};
use crate::faults::disk::NodeDisk;
use crate::faults::process::Process;
use crate::faults::shim::Shim;
use crate::faults::{Effect, Evidence, Target, until};
use crate::scenario::{Disk, Scenario};
use anyhow::{Context, anyhow, ensure};
use serde::Serialize;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tempfile::TempDir;

/// Time limit for a fault to take effect.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(5);
const DISK_BYTES: u64 = 32 << 20;
/// The capability to mount disk images.
const DISK_IMAGE: &str = "disk-image";
/// What a child process repeats: it writes and syncs a file, reads the clock and computes.
const WORK: &str = "while kill -0 $PPID; do
    dd if=/proc/version of=log/1.log conv=fsync; date
    i=0; while [ $i -lt 5000 ]; do i=$((i+1)); done
done";

/// The result of a test.
#[derive(Serialize)]
pub(crate) struct Capability {
    #[serde(rename = "fault")]
    pub(crate) name: &'static str,
    /// Whether the fault was injected, took effect and was healed.
    pub(crate) works: bool,
    /// The observed effect, or why it does not work.
    pub(crate) why: String,
}

impl Capability {
    fn new(name: &'static str, seen: anyhow::Result<String>) -> Self {
        Self { name, works: seen.is_ok(), why: seen.unwrap_or_else(|error| format!("{error:#}")) }
    }
}

/// Whether a fault must be tried. Ending and pausing child processes and network faults work everywhere.
fn needs_test(fault: &Fault) -> bool {
    matches!(fault.action, Action::Change(_) | Action::Affect(_)) && fault.name != "pause"
}

/// The results of all tests, which take a few seconds and leave nothing behind. Each process of this program does them
/// once.
pub(crate) fn capabilities() -> &'static [Capability] {
    static FOUND: OnceLock<Vec<Capability>> = OnceLock::new();
    FOUND.get_or_init(|| {
        let disk = SmallDisk::create();
        let mounted = disk
            .as_ref()
            .map(|_| "an image was mounted".to_owned())
            .map_err(|error| anyhow!("{error:#}"));
        let faults = catalogue::ALL.iter().filter(|fault| needs_test(fault));
        let tested = faults.map(|fault| Capability::new(fault.name, attempt(fault, &disk)));
        let first = Capability::new(DISK_IMAGE, mounted);
        std::iter::once(first).chain(tested).collect()
    })
}

/// Why this machine cannot run a scenario; `None` if it can.
pub(crate) fn missing(scenario: &Scenario) -> Option<String> {
    if scenario.expect.agent_operations.is_some()
        && let Err(error) = crate::agent::programs()
    {
        return Some(error.to_string());
    }
    if let Err(error) = crate::plugin::find(scenario) {
        return Some(error.to_string());
    }
    let mut needs = scenario.faults();
    needs.retain(|name| catalogue::find(name).is_some_and(needs_test));
    if scenario.cluster.disk == Disk::Image {
        needs.push(DISK_IMAGE);
    }
    if needs.is_empty() {
        return None;
    }
    let failed = capabilities().iter().filter(|one| !one.works);
    let why: Vec<String> = failed
        .filter(|one| needs.contains(&one.name))
        .map(|one| format!("{} is not supported here: {}", one.name, one.why))
        .collect();
    (!why.is_empty()).then(|| why.join("; "))
}

/// A small disk image.
pub(crate) struct SmallDisk {
    pub(crate) disk: Arc<NodeDisk>,
    _dir: TempDir,
}

impl SmallDisk {
    pub(crate) fn create() -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let disk = Arc::new(NodeDisk::create(&dir.path().join("disk"), DISK_BYTES)?);
        Ok(Self { disk, _dir: dir })
    }
}

/// A child process as target for faults. It ends when this is dropped.
pub(crate) struct Worker {
    child: Child,
    pub(crate) target: Target,
    /// The file with its output.
    pub(crate) output: PathBuf,
    _dir: TempDir,
}

impl Worker {
    /// Runs a shell script in a new data directory, on this disk if there is one. Returns when it has printed something.
    pub(crate) fn start(
        script: &str,
        disk: Option<&Arc<NodeDisk>>,
        with_shim: bool,
    ) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let data = match disk {
            Some(disk) => disk.mount_point.join(Process::unique_name()),
            None => dir.path().join("data"),
        };
        fs::create_dir_all(data.join("log"))?;
        let shim = with_shim
            .then(|| Shim::create(&dir.path().join("control"), &data))
            .transpose()?
            .map(Arc::new);
        let output = dir.path().join("output");
        let environment = shim.iter().flat_map(|shim| shim.environment.clone());
        let child = Command::new("sh")
            .args(["-c", script])
            .current_dir(&data)
            .envs(environment)
            .stdin(Stdio::null())
            .stdout(File::create(&output)?)
            .stderr(Stdio::null())
            .spawn()
            .context("starting a child process")?;
        let target =
            Target { node: 1, process: Process::find(child.id()), data, disk: disk.cloned(), shim };
        let worker = Self { child, target, output, _dir: dir };
        until("a child process", EFFECT_TIMEOUT, || {
            fs::metadata(&worker.output).is_ok_and(|output| output.len() > 0)
        })?;
        Ok(worker)
    }

    pub(crate) fn kill(&mut self) {
        // Both fail only if it has ended already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Waits until a fault takes effect.
pub(crate) fn observe(effect: &mut dyn Effect) -> anyhow::Result<Evidence> {
    let mut seen = Ok(Evidence::default());
    // After a timeout, the evidence says what was seen instead.
    drop(until("an effect", EFFECT_TIMEOUT, || {
        seen = effect.verify();
        !matches!(&seen, Ok(seen) if !seen.effective)
    }));
    seen
}

/// Tries a fault, with the lowest value of each parameter. Returns its effect.
fn attempt(fault: &Fault, disk: &anyhow::Result<SmallDisk>) -> anyhow::Result<String> {
    let disk = match disk {
        _ if !fault.image => None,
        Ok(small) => Some(&small.disk),
        Err(_) => return Err(anyhow!("disk images are not supported")),
    };
    let params: Params =
        fault.params.iter().map(|param| (param.name.to_owned(), param.least())).collect();
    let mut worker = Worker::start(WORK, disk, fault.shim)?;
    let seen = match fault.action {
        Action::Affect(begin) => {
            let mut effect = begin(&worker.target, &params)?;
            effect.install()?;
            let seen = observe(effect.as_mut());
            if effect.heals_stopped_nodes() {
                worker.kill();
            }
            effect.heal()?;
            seen?
        }
        Action::Change(change) => {
            if let Some(disk) = disk {
                disk.take_snapshot()?;
            }
            worker.kill();
            change(&worker.target, &params, 0)?
        }
        Action::Kill
        | Action::KillAndDemote
        | Action::DeadAddress
        | Action::FailReads
        | Action::SendSnapshot { .. }
        | Action::Stop
        | Action::Link(..) => Evidence::new(true, "not tested"),
    };
    ensure!(seen.effective, "it had no effect: {}", seen.text);
    Ok(seen.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::print_stderr, reason = "shows what this machine supports")]
    fn faults_without_special_needs_work_everywhere() {
        for one in capabilities() {
            eprintln!("{:5} {:16} {}", one.works, one.name, one.why);
        }
        for name in ["memory-pressure", "fd-exhaustion", "wiped-disk", "bit-flip", "clock-jump"] {
            let capability = capabilities().iter().find(|one| one.name == name).unwrap();
            assert!(capability.works, "{name}: {}", capability.why);
        }
        for name in ["leader-kill", "leader-pause", "partition-mix", "rolling-restart"] {
            assert_eq!(missing(&Scenario::find(name).unwrap()), None, "{name}");
        }
        let images = capabilities().iter().find(|one| one.name == DISK_IMAGE);
        let power_cut = missing(&Scenario::find("power-cut-all").unwrap());
        assert_eq!(power_cut.is_none(), images.unwrap().works, "{power_cut:?}");
    }
}
