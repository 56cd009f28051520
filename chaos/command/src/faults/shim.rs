//! Faults through a preloaded library, the shim, which changes the disk calls and the wall clock of a process.

use super::{Effect, Evidence, Target};
use anyhow::{Context, bail, ensure};
use holdfast_shim_layout::{self as layout, calls, clock, effect, rule};
use rustix::io::Errno;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(super) use layout::{CUT, CUT_ENV};

/// Path of the library, if it is not beside the program.
const LIBRARY_ENV: &str = "HOLDFAST_SHIM";
const LIBRARY: &str = "libholdfast_shim.so";

/// The library named by the environment, else the one that cargo built beside this program.
pub(super) fn find_library() -> anyhow::Result<PathBuf> {
    if let Some(named) = std::env::var_os(LIBRARY_ENV) {
        let path = PathBuf::from(named);
        ensure!(path.is_file(), "{LIBRARY_ENV} is set, but not to a file");
        return Ok(path);
    }
    let program = std::env::current_exe().context("finding this program")?;
    // Programs are in cargo's target directory, and tests in `build/PACKAGE/HASH/out` below it.
    for dir in program.ancestors().skip(1).step_by(4).take(2) {
        let path = dir.join(LIBRARY);
        if path.is_file() {
            return Ok(path);
        }
    }
    bail!(
        "{LIBRARY} is not beside {}: set {LIBRARY_ENV}, or use `cargo xtask chaos`, which builds it",
        program.display()
    )
}

/// Controls the shim of one process.
pub(crate) struct Shim {
    file: File,
    /// Environment variables for the process.
    pub(crate) environment: Vec<(OsString, OsString)>,
}

impl Shim {
    /// Creates a control file. Only files in the directory `dir` will be affected.
    pub(crate) fn create(control: &Path, dir: &Path) -> anyhow::Result<Self> {
        let mut options = File::options();
        let created = options.read(true).write(true).create_new(true).open(control);
        let file = created.with_context(|| format!("creating {}", control.display()))?;
        file.set_len(layout::PAGE_BYTES as u64)?;
        let shim = Self {
            file,
            environment: vec![
                ("LD_PRELOAD".into(), find_library()?.into()),
                (layout::CONTROL_ENV.into(), control.into()),
                (layout::DIR_ENV.into(), dir.canonicalize()?.into()),
            ],
        };
        shim.set(layout::MAGIC_AT, layout::MAGIC)?;
        Ok(shim)
    }

    /// Writes a word in one call, so that the shim never reads half of it.
    fn set(&self, at: usize, word: u64) -> anyhow::Result<()> {
        self.file.write_all_at(&word.to_ne_bytes(), at as u64 * 8).context("writing a control file")
    }

    fn get(&self, at: usize) -> anyhow::Result<u64> {
        let mut word = [0; 8];
        self.file.read_exact_at(&mut word, at as u64 * 8).context("reading a control file")?;
        Ok(u64::from_ne_bytes(word))
    }
}

/// A part of the control file that is active.
pub(crate) struct ShimFault {
    shim: Arc<Shim>,
    active: usize,
    hits: usize,
    words: Vec<(usize, u64)>,
}

impl ShimFault {
    fn on_files(target: &Target, calls: u64, effect: u64, value: u64) -> anyhow::Result<Self> {
        target.process()?;
        Ok(Self {
            shim: target.shim()?,
            active: rule::ACTIVE,
            hits: rule::HITS,
            words: vec![
                (rule::CALLS, calls),
                (rule::EFFECT, effect),
                (rule::VALUE, value),
                (rule::SKIP, 0),
                (rule::SEEN, 0),
                (rule::HITS, 0),
            ],
        })
    }

    /// Each sync takes longer.
    pub(crate) fn slow_syncs(target: &Target, delay: Duration) -> anyhow::Result<Self> {
        let delay = u64::try_from(delay.as_micros())?;
        Self::on_files(target, calls::SYNC, effect::DELAY, delay)
    }

    /// Syncs do nothing and report success.
    pub(crate) fn ignored_syncs(target: &Target) -> anyhow::Result<Self> {
        Self::on_files(target, calls::SYNC, effect::IGNORE, 0)
    }

    /// Writes and syncs fail with this error.
    pub(crate) fn failed_calls(target: &Target, error: Errno) -> anyhow::Result<Self> {
        let all = calls::SYNC | calls::WRITE | calls::ALLOCATE;
        Self::on_files(target, all, effect::FAIL, number(error))
    }

    /// Reads fail, from one on that the random number selects among those of a start.
    pub(crate) fn failed_reads(target: &Target, random: u64) -> anyhow::Result<Self> {
        /// A start with tables has more.
        const READS: u64 = 24;
        let mut fault = Self::on_files(target, calls::READ, effect::FAIL, number(Errno::IO))?;
        fault.words.push((rule::SKIP, random % READS));
        Ok(fault)
    }

    /// One write writes only its first half, then fails.
    pub(crate) fn torn_write(target: &Target) -> anyhow::Result<Self> {
        Self::on_files(target, calls::WRITE, effect::TEAR, number(Errno::IO))
    }

    /// The wall clock is shifted by some seconds and runs at another speed, where 1 is normal. Timers are unaffected.
    pub(crate) fn clock(target: &Target, offset_s: i64, speed: f64) -> anyhow::Result<Self> {
        target.process()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
        let speed = Duration::from_secs_f64(speed).as_micros();
        Ok(Self {
            shim: target.shim()?,
            active: clock::ACTIVE,
            hits: clock::HITS,
            words: vec![
                (clock::OFFSET_NS, (offset_s * 1_000_000_000).cast_unsigned()),
                (clock::SPEED_PPM, u64::try_from(speed)?),
                (clock::ANCHOR_NS, u64::try_from(now.as_nanos())?),
                (clock::HITS, 0),
            ],
        })
    }
}

fn number(error: Errno) -> u64 {
    error.raw_os_error().unsigned_abs().into()
}

impl Effect for ShimFault {
    fn install(&mut self) -> anyhow::Result<()> {
        ensure!(self.shim.get(self.active)? == 0, "the shim has another fault of this kind");
        for (at, word) in &self.words {
            self.shim.set(*at, *word)?;
        }
        self.shim.set(self.active, 1)
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        let hits = self.shim.get(self.hits)?;
        Ok(Evidence::new(hits > 0, format!("{hits} calls were affected")))
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        self.shim.set(self.active, 0)
    }
}
