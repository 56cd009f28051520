//! Faults of processes: they pause them, or limit what they can use.

use super::{Effect, Evidence, until};
use anyhow::{Context, anyhow};
use rustix::io::Errno;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Time limit for the kernel to pause a process or to remove a control group.
const KERNEL_TIMEOUT: Duration = Duration::from_secs(5);
/// Begins the names of everything that must be removed after this program. Process id and start time follow.
const NAME: &str = "holdfast-chaos-";

/// A process. Never a later one with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pid: Pid,
    /// In clock ticks after boot.
    started: u64,
}

/// State and start time of a process or thread. The program's name comes before them and may contain any character.
fn stat(path: &Path) -> Option<(char, u64)> {
    let text = fs::read_to_string(path).ok()?;
    let fields: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
    Some((fields.first()?.chars().next()?, fields.get(19)?.parse().ok()?))
}

impl Process {
    /// The process that has this id now.
    pub(crate) fn find(pid: u32) -> Option<Self> {
        let pid = Pid::from_raw(pid.cast_signed())?;
        let (_, started) = stat(&PathBuf::from(format!("/proc/{pid}/stat")))?;
        Some(Self { pid, started })
    }

    /// A name for something that [`super::sweep`] removes if this program cannot.
    pub(crate) fn unique_name() -> String {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let (pid, count) = (std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let started = Self::find(pid).map_or(0, |this| this.started);
        format!("{NAME}{pid}-{started}-{count}")
    }

    /// The program that chose this name.
    pub(super) fn owner_of(name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix(NAME)?.split('-');
        Some(Self {
            pid: Pid::from_raw(parts.next()?.parse().ok()?)?,
            started: parts.next()?.parse().ok()?,
        })
    }

    fn file(&self, name: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/{name}", self.pid))
    }

    /// Whether it is running or paused, but not a zombie.
    pub(crate) fn is_running(&self) -> bool {
        stat(&self.file("stat"))
            .is_some_and(|(state, started)| started == self.started && !matches!(state, 'Z' | 'X'))
    }

    /// Whether all threads are stopped.
    fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(self.file("task")).into_iter().flatten();
        let states: Vec<char> = threads
            .flatten()
            .filter_map(|thread| Some(stat(&thread.path().join("stat"))?.0))
            .collect();
        !states.is_empty() && states.iter().all(|state| *state == 'T')
    }

    pub(crate) fn kill(&self) -> anyhow::Result<()> {
        self.signal(Signal::KILL)
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        match kill_process(self.pid, signal) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error).context("sending a signal"),
        }
    }
}

/// SIGSTOP, later SIGCONT.
pub(crate) struct Pause(pub(crate) Process);

impl Effect for Pause {
    fn install(&mut self) -> anyhow::Result<()> {
        self.0.signal(Signal::STOP)?;
        until("a process to stop", KERNEL_TIMEOUT, || self.0.is_stopped())
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        Ok(match self.0.is_stopped() {
            true => Evidence::new(true, "all threads are stopped"),
            false => Evidence::new(false, "it is running"),
        })
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        self.0.signal(Signal::CONT)
    }
}

/// A lowered resource limit. The hard limit stays, because it could not be raised again.
pub(crate) struct Limit {
    process: Process,
    resource: Resource,
    /// How much more can be used.
    left: u64,
    /// If only this much is left, the limit counts as reached.
    slack: u64,
    /// The limit with which this much more can be used.
    with_left: fn(&Process, u64) -> anyhow::Result<u64>,
    lowered: u64,
    before: Option<Rlimit>,
}

impl Limit {
    /// Limits private writable memory, in bytes. Further allocations fail, which ends most programs. This works without
    /// control groups.
    pub(crate) const fn memory(process: Process, left: u64) -> Self {
        Self {
            process,
            resource: Resource::Data,
            left,
            // Too little for another stack or arena.
            slack: 1 << 20,
            with_left: |process, left| {
                let status = fs::read_to_string(process.file("status"))?;
                let used = status.lines().find_map(|line| line.strip_prefix("VmData:"));
                let used: u64 = used
                    .and_then(|used| used.trim().strip_suffix(" kB")?.parse().ok())
                    .context("/proc does not show the memory of a process")?;
                Ok(used * 1024 + left)
            },
            lowered: 0,
            before: None,
        }
    }

    /// Limits the number of file descriptors. Open ones stay open.
    pub(crate) const fn descriptors(process: Process, left: u64) -> Self {
        Self {
            process,
            resource: Resource::Nofile,
            left,
            slack: 0,
            with_left: |process, left| {
                let names = fs::read_dir(process.file("fd"))?.flatten();
                let open: BTreeSet<u64> =
                    names.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
                // A new descriptor gets the lowest free number, and must be below the limit.
                let mut free = (0..).filter(|number| !open.contains(number));
                Ok(free.nth(usize::try_from(left)?).unwrap_or(u64::MAX))
            },
            lowered: 0,
            before: None,
        }
    }
}

impl Effect for Limit {
    fn install(&mut self) -> anyhow::Result<()> {
        // The node has the hard limit of this program.
        let maximum = getrlimit(self.resource).maximum;
        let limit = (self.with_left)(&self.process, self.left)?;
        self.lowered = limit.min(maximum.unwrap_or(u64::MAX));
        let current = Some(self.lowered);
        let set = prlimit(Some(self.process.pid), self.resource, Rlimit { current, maximum });
        self.before = Some(set.context("lowering a resource limit")?);
        Ok(())
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        let needed = (self.with_left)(&self.process, self.slack);
        if !self.process.is_running() {
            return Ok(Evidence::new(true, "the process has ended"));
        }
        let is_reached = needed? >= self.lowered;
        let what = if is_reached { "reached" } else { "not reached" };
        let text = format!("the limit of {} is {what}", self.lowered);
        Ok(Evidence::new(is_reached, text))
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        let Some(before) = self.before.filter(|_| self.process.is_running()) else {
            return Ok(());
        };
        match prlimit(Some(self.process.pid), self.resource, before) {
            Ok(_) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error).context("restoring a resource limit"),
        }
    }
}

/// A control group that contains only this process and those it starts. Existing groups are not changed.
pub(crate) struct Group {
    process: Process,
    /// Files and values. A version of control groups has only some of these files.
    settings: Vec<(&'static str, String)>,
    /// A file, and the number in it that shows the effect.
    observed: (&'static str, &'static str),
    /// The group, and the one in which the process was before.
    dirs: Option<(PathBuf, PathBuf)>,
}

impl Group {
    /// Freezes all threads. Unlike SIGSTOP, this does not notify the parent.
    pub(crate) fn freeze(process: Process) -> Self {
        let settings = vec![("cgroup.freeze", "1".to_owned())];
        Self { process, settings, observed: ("cgroup.events", "frozen "), dirs: None }
    }

    /// Limits CPU time to a share of one processor. A process that has used its share stops until the next period.
    pub(crate) fn starve(process: Process, share: f64, period: Duration) -> Self {
        let (quota, period) = (period.mul_f64(share).as_micros(), period.as_micros());
        // The kernel refuses less than a millisecond, which rounding could produce.
        let quota = quota.max(1_000);
        let settings = vec![
            ("cpu.max", format!("{quota} {period}")),
            ("cpu.cfs_period_us", period.to_string()),
            ("cpu.cfs_quota_us", quota.to_string()),
        ];
        Self { process, settings, observed: ("cpu.stat", "nr_throttled "), dirs: None }
    }

    /// Creates the group in a hierarchy. Returns false if that has none of the settings.
    fn create_in(&mut self, hierarchy: &Path) -> anyhow::Result<bool> {
        let pid = self.process.pid.to_string();
        let groups = fs::read_to_string(self.process.file("cgroup"))?;
        let paths = groups.lines().filter_map(|line| line.splitn(3, ':').nth(2));
        let former = paths
            .map(|path| hierarchy.join(path.trim_start_matches('/')))
            .find(|group| {
                let members = fs::read_to_string(group.join("cgroup.procs"));
                members.is_ok_and(|members| members.lines().any(|member| member == pid))
            })
            .context("/proc does not show the control group of a process")?;
        let dir = hierarchy.join(Process::unique_name());
        fs::create_dir(&dir).with_context(|| format!("creating {}", dir.display()))?;
        self.settings.retain(|(file, _)| dir.join(file).exists());
        if self.settings.is_empty() {
            fs::remove_dir(dir)?;
            return Ok(false);
        }
        self.dirs = Some((dir.clone(), former));
        fs::write(dir.join("cgroup.procs"), pid).context("moving a process to a control group")?;
        for (file, value) in &self.settings {
            fs::write(dir.join(file), value).with_context(|| format!("writing {file}"))?;
        }
        Ok(true)
    }
}

/// Where control groups can be created: the mounted hierarchies.
pub(super) fn group_dirs() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let hierarchy = |line: &str| {
        let mut fields = line.split(' ').skip(1);
        let (dir, kind) = (fields.next()?, fields.next()?);
        kind.starts_with("cgroup").then(|| PathBuf::from(dir))
    };
    mounts.lines().filter_map(hierarchy).collect()
}

impl Effect for Group {
    fn install(&mut self) -> anyhow::Result<()> {
        let wanted = self.settings.clone();
        let mut why = anyhow!("no mounted control group has {}", wanted[0].0);
        for hierarchy in group_dirs() {
            self.settings.clone_from(&wanted);
            match self.create_in(&hierarchy) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => why = error,
            }
        }
        Err(why)
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        let (dir, _) = self.dirs.as_ref().context("there is no control group")?;
        let (file, name) = self.observed;
        let text = fs::read_to_string(dir.join(file)).with_context(|| format!("reading {file}"))?;
        let number = text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("0");
        Ok(Evidence::new(number != "0", format!("{name}{number}")))
    }

    /// In its former group, the process has its former rights.
    fn heal(&mut self) -> anyhow::Result<()> {
        if let Some((dir, former)) = self.dirs.take() {
            // Its child processes joined the group too.
            until("a control group to be removed", KERNEL_TIMEOUT, || {
                let members = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
                for member in members.lines() {
                    // It may have ended.
                    drop(fs::write(former.join("cgroup.procs"), member));
                }
                fs::remove_dir(&dir).is_ok() || !dir.exists()
            })?;
        }
        Ok(())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // What is left is removed by the next sweep.
        drop(self.heal());
    }
}
