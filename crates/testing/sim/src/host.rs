//! A simulated process. Its tasks can be paused (SIGSTOP) and killed (SIGKILL).

use holdfast_barrier::Environment;
use holdfast_consensus::{Host, WallClock, hosted};
use holdfast_workload::Rng;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The time on every node's clock at the start of a run, in milliseconds since the Unix epoch.
pub(crate) const EPOCH_MS: u64 = 1_700_000_000_000;

/// Duration of blocking work, such as applying entries or reading and writing part of a snapshot. In milliseconds,
/// the resolution of timers.
const WORK_MS: Range<u64> = 0..3;

/// The whole, in parts per million.
const PPM: u32 = 1_000_000;

/// A process of a node.
pub(crate) struct Process {
    this: Weak<Self>,
    /// The source of its entropy.
    rng: Rng,
    /// The source of the durations of blocking work.
    work_time: Rng,
    clock: Arc<NodeClock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    paused: bool,
    dead: bool,
    waiting: Vec<Waker>,
    tasks: Vec<AbortHandle>,
    /// Number of tasks at which finished ones are removed next.
    clear_at: usize,
}

impl Process {
    pub(crate) fn new(seed: u64, node: u64, life: u64, clock: Arc<NodeClock>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            rng: Rng::new(seed, &format!("entropy of node {node}, life {life}")),
            work_time: Rng::new(seed, &format!("pace of node {node}, life {life}")),
            clock,
            state: Mutex::default(),
        })
    }

    /// Pauses the process. Timers still expire and take effect when it is resumed.
    pub(crate) fn pause(&self) {
        self.state.lock().paused = true;
    }

    /// Resumes the process.
    pub(crate) fn resume(&self) {
        let mut state = self.state.lock();
        state.paused = false;
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        for waker in waiting {
            waker.wake();
        }
    }

    /// Kills the process: none of its tasks runs again.
    pub(crate) fn kill(&self) {
        let mut state = self.state.lock();
        state.dead = true;
        state.waiting.clear();
        let tasks = std::mem::take(&mut state.tasks);
        drop(state);
        for task in tasks {
            task.abort();
        }
    }

    /// The wall clock of its node.
    pub(crate) fn clock(&self) -> Arc<NodeClock> {
        Arc::clone(&self.clock)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state.lock().paused
    }
}

impl Host for Process {
    fn adopt(&self, task: AbortHandle) {
        let mut state = self.state.lock();
        if state.dead {
            drop(state);
            task.abort();
            return;
        }
        if state.tasks.len() >= state.clear_at {
            state.tasks.retain(|task| !task.is_finished());
            state.clear_at = 2 * state.tasks.len() + 64;
        }
        state.tasks.push(task);
    }

    fn admit(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.dead {
            return Poll::Pending;
        }
        if state.paused {
            state.waiting.push(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// There are no threads. The work runs after a short delay, during which other tasks and other blocking work
    /// continue. The duration of syncs is determined by the disk.
    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let Some(host) = self.this.upgrade() else {
            return;
        };
        let duration = Duration::from_millis(self.work_time.number(WORK_MS));
        let task = tokio::spawn(hosted(host, async move {
            tokio::time::sleep(duration).await;
            work();
        }));
        self.adopt(task.abort_handle());
    }

    fn fill(&self, buffer: &mut [u8]) {
        self.rng.fill(buffer);
    }

    /// Like `CLOCK_BOOTTIME`, it keeps running while the process is paused.
    fn lease_clock(&self) -> Duration {
        self.clock.uptime()
    }
}

impl Environment for Process {
    fn wall_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    fn fill(&self, buffer: &mut [u8]) {
        self.rng.fill(buffer);
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.blocking(work);
    }
}

/// The clocks of a node, which outlive its processes. The wall clock is virtual time plus an offset, and the monotonic
/// clock runs at a rate of its own.
pub(crate) struct NodeClock {
    began: Instant,
    offset_ms: AtomicI64,
    /// Number of reads while the offset was not zero.
    wrong_reads: AtomicU64,
    uptime: Mutex<Uptime>,
}

/// A monotonic clock that showed `reading` at `since`, and has gained `drift_ppm` parts per million from then on.
struct Uptime {
    since: Instant,
    reading: Duration,
    drift_ppm: i32,
}

impl Uptime {
    fn at(&self, now: Instant) -> Duration {
        let rate = PPM.saturating_add_signed(self.drift_ppm);
        self.reading + now.saturating_duration_since(self.since) * rate / PPM
    }
}

impl NodeClock {
    pub(crate) fn new(began: Instant) -> Self {
        Self {
            began,
            offset_ms: AtomicI64::new(0),
            wrong_reads: AtomicU64::new(0),
            uptime: Mutex::new(Uptime { since: began, reading: Duration::ZERO, drift_ppm: 0 }),
        }
    }

    fn uptime(&self) -> Duration {
        self.uptime.lock().at(Instant::now())
    }

    /// Sets what the monotonic clock showed at the start of the run. Only for a node that has not run yet.
    pub(crate) fn set_uptime(&self, reading: Duration) {
        self.uptime.lock().reading = reading;
    }

    /// Sets how much faster than virtual time the monotonic clock runs from now on, in parts per million.
    pub(crate) fn set_drift_ppm(&self, drift_ppm: i32) {
        let (mut uptime, since) = (self.uptime.lock(), Instant::now());
        let reading = uptime.at(since);
        *uptime = Uptime { since, reading, drift_ppm };
    }

    /// Number of reads so far while the offset was not zero.
    pub(crate) fn wrong_reads(&self) -> u64 {
        self.wrong_reads.load(Ordering::Relaxed)
    }

    /// Sets the offset.
    pub(crate) fn set_offset_ms(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::Relaxed);
    }
}

impl WallClock for NodeClock {
    fn now_ms(&self) -> u64 {
        let run = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let offset_ms = self.offset_ms.load(Ordering::Relaxed);
        self.wrong_reads.fetch_add(u64::from(offset_ms != 0), Ordering::Relaxed);
        EPOCH_MS.saturating_add(run).saturating_add_signed(offset_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monotonic_clock_changes_its_rate_without_a_jump() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let clock = NodeClock::new(Instant::now());
            for (drift_ppm, reading_ms) in [(10_000, 1010), (-500_000, 1510), (0, 2510)] {
                clock.set_drift_ppm(drift_ppm);
                tokio::time::advance(Duration::from_secs(1)).await;
                assert_eq!(clock.uptime(), Duration::from_millis(reading_ms));
            }
        });
    }
}
