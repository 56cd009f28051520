//! Faults of disks, and changes of the files of nodes.

use super::disk::{NodeDisk, run};
use super::shim::{CUT, CUT_ENV, ShimFault, find_library};
use super::{Effect, Evidence, Target, until};
use anyhow::{Context, bail, ensure};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

const BALLAST: &str = ".holdfast-ballast";
const PROBE: &str = ".holdfast-probe";
/// Large enough to need new blocks.
const PROBE_BYTES: usize = 64 << 10;
/// Smallest allocation.
const BLOCK_BYTES: u64 = 1 << 10;
/// A write that takes longer than this is blocked.
const BLOCKED_TIME: Duration = Duration::from_millis(200);
/// Time limit for a blocked write after healing.
const THAW_TIMEOUT: Duration = Duration::from_secs(10);

/// A power cut: shuts down the file system without flushing its journal. Nothing is written from then on, and unsynced
/// data is lost when it is mounted again. The node must be killed.
pub(crate) struct CutPower(pub(crate) Arc<NodeDisk>);

impl Effect for CutPower {
    fn install(&mut self) -> anyhow::Result<()> {
        let output = Command::new("true")
            .env("LD_PRELOAD", find_library()?)
            .env(CUT_ENV, &self.0.mount_point)
            .stdin(Stdio::null())
            .output()
            .context("running a process to cut the power")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(CUT), "cutting the power failed: {}", error.trim());
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        Ok(match File::create(self.0.mount_point.join(PROBE)) {
            Ok(_) => Evidence::new(false, "creating a file succeeds"),
            Err(error) => Evidence::new(true, format!("creating a file fails: {error}")),
        })
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        self.0.remount()
    }

    fn heals_stopped_nodes(&self) -> bool {
        true
    }
}

/// A disk that reports successful syncs without writing, until the power is cut and the data is lost. No cluster survives
/// this on all nodes, so it tests the checkers.
pub(crate) struct LyingSync {
    pub(crate) ignored: ShimFault,
    pub(crate) cut: CutPower,
}

impl Effect for LyingSync {
    fn install(&mut self) -> anyhow::Result<()> {
        self.ignored.install()
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        self.ignored.verify()
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        self.cut.install()?;
        self.ignored.heal()?;
        self.cut.heal()
    }

    fn heals_stopped_nodes(&self) -> bool {
        true
    }
}

/// A full disk: a ballast file takes all free blocks.
pub(crate) struct FillDisk(pub(crate) Arc<NodeDisk>);

impl Effect for FillDisk {
    /// Allocates as much as possible, halving the size after each failure.
    fn install(&mut self) -> anyhow::Result<()> {
        let ballast = File::create(self.0.mount_point.join(BALLAST))?;
        let (mut bytes, mut end) = (1 << 40, 0);
        while bytes >= BLOCK_BYTES {
            match fallocate(&ballast, FallocateFlags::empty(), end, bytes) {
                Ok(()) => end += bytes,
                Err(Errno::NOSPC | Errno::FBIG) => bytes /= 2,
                Err(error) => return Err(error).context("filling a disk"),
            }
        }
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        let path = self.0.mount_point.join(PROBE);
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&[1; PROBE_BYTES])?;
            file.sync_all()
        });
        drop(fs::remove_file(path));
        Ok(match written {
            Ok(()) => Evidence::new(false, "writing a file succeeds"),
            Err(error) => {
                let is_full = error.kind() == ErrorKind::StorageFull;
                Evidence::new(is_full, format!("writing a file fails: {error}"))
            }
        })
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        fs::remove_file(self.0.mount_point.join(BALLAST)).context("removing ballast")
    }
}

/// A disk that blocks all writes. This program must not write to it meanwhile, because it would block as well.
pub(crate) struct HangDisk {
    disk: Arc<NodeDisk>,
    /// A process that writes to the disk.
    probe: Option<Child>,
}

impl HangDisk {
    pub(crate) const fn new(disk: Arc<NodeDisk>) -> Self {
        Self { disk, probe: None }
    }

    fn has_written(&mut self) -> bool {
        let probe = self.probe.as_mut().map(Child::try_wait);
        !matches!(probe, Some(Ok(None)))
    }
}

impl Effect for HangDisk {
    fn install(&mut self) -> anyhow::Result<()> {
        run("fsfreeze -f \"$1\"", &[&self.disk.mount_point])?;
        let probe = Command::new("touch").arg(self.disk.mount_point.join(PROBE)).spawn();
        self.probe = Some(probe.context("starting a process to test writes")?);
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        Ok(match until("a write", BLOCKED_TIME, || self.has_written()) {
            Ok(()) => Evidence::new(false, "a write succeeded"),
            Err(_) => Evidence::new(true, "a write is blocked"),
        })
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        run("fsfreeze -u \"$1\"", &[&self.disk.mount_point])?;
        until("a write after healing", THAW_TIMEOUT, || self.has_written())
    }
}

/// The data directory of a node becomes empty, as after its machine was replaced.
pub(crate) fn wipe(target: &Target) -> anyhow::Result<Evidence> {
    let had_data = fs::read_dir(&target.data)?.next().is_some();
    // Symbolic links are removed but not followed.
    run("find \"$1\" -mindepth 1 -delete", &[&target.data])?;
    Ok(Evidence::new(had_data, "all files are removed"))
}

/// The disk of a node becomes as it was when the snapshot was taken, as after a restore from a backup.
pub(crate) fn roll_back(target: &Target) -> anyhow::Result<Evidence> {
    let age = target.disk()?.roll_back()?;
    let text = format!("the disk is as it was {} ms ago", age.as_millis());
    Ok(Evidence::new(true, text))
}

/// Whether a file in a data directory has this name in scenarios.
fn is_kind(kind: &str, path: &str) -> bool {
    match kind {
        "log" => path.starts_with("log/") && path.ends_with(".log"),
        "table" => path.ends_with(".sst"),
        "log-manifest" => path.starts_with("log/") && path.contains("/MANIFEST-"),
        "state-manifest" => path.starts_with("state/") && path.contains("/MANIFEST-"),
        kind => kind == path,
    }
}

/// Flips bits in distinct bytes of one file. The seed determines file and bits.
pub(crate) fn flip_bits(
    target: &Target,
    kind: &str,
    bits: usize,
    seed: u64,
) -> anyhow::Result<Evidence> {
    let mut rng = fastrand::Rng::with_seed(seed ^ target.node.rotate_left(32));
    let mut files = Vec::new();
    list(&target.data, &mut files)?;
    files.sort();
    let relative =
        |path: &Path| path.strip_prefix(&target.data).unwrap_or(path).display().to_string();
    // RocksDB preallocates files with zeros, where a flipped bit has no effect.
    let written = |path: &PathBuf| {
        let bytes = fs::read(path).ok()?;
        let end = bytes.iter().rposition(|byte| *byte != 0)? + 1;
        Some((relative(path), path.clone(), bytes, end))
    };
    files.retain(|path| is_kind(kind, &relative(path)));
    let mut files: Vec<_> = files.iter().filter_map(written).collect();
    if files.is_empty() {
        bail!("node {} has no data in a file of the kind `{kind}`", target.node);
    }
    let (name, path, mut bytes, end) = files.swap_remove(rng.usize(..files.len()));
    let mut places = BTreeSet::new();
    while places.len() < bits.min(end) {
        places.insert(rng.usize(..end));
    }
    for place in &places {
        bytes[*place] ^= 1 << rng.u8(..8);
    }
    fs::write(path, bytes).with_context(|| format!("damaging {name}"))?;
    let first: Vec<&usize> = places.iter().take(3).collect();
    let text =
        format!("{name}: {} bits flipped, the first ones in the bytes {first:?}", places.len());
    Ok(Evidence::new(true, text))
}

/// The largest table file below a directory.
pub(crate) fn largest_table(dir: &Path) -> anyhow::Result<PathBuf> {
    let mut files = Vec::new();
    list(dir, &mut files)?;
    files.retain(|path| is_kind("table", &path.to_string_lossy()));
    let bytes = |path: &PathBuf| fs::metadata(path).map_or(0, |file| file.len());
    files.into_iter().max_by_key(bytes).with_context(|| format!("{} has no table", dir.display()))
}

/// Flips a bit of the middle byte in place, so that a running node never sees a shorter file.
pub(crate) fn flip_middle_bit(path: &Path, bit: u8) -> anyhow::Result<()> {
    let file = File::options()
        .read(true)
        .write(true)
        .open(path)
        .with_context(|| format!("damaging {}", path.display()))?;
    let (mut byte, middle) = ([0], file.metadata()?.len() / 2);
    file.read_exact_at(&mut byte, middle)?;
    Ok(file.write_all_at(&[byte[0] ^ (1 << bit)], middle)?)
}

/// All files in a directory. Symbolic links are not followed.
fn list(dir: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            list(&entry.path(), files)?;
        } else if kind.is_file() {
            files.push(entry.path());
        }
    }
    Ok(())
}
