//! A node's host, clock and disk under tokio's paused time. They use no threads and no real time, so a test costs only
//! CPU and its result does not depend on the load of the machine.

use crate::clock::WallClock;
use crate::host::{Host, SystemHost, spawn};
use crate::timing::millis;
use holdfast_store::memory::{DiskOp, MemoryDisk};
use holdfast_store::{OpenError, Stores};
use holdfast_types::StoreId;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The wall clock when a cluster is created, in milliseconds since the Unix epoch.
const EPOCH_MS: u64 = 1_700_000_000_000;
/// Paused time advances only while all tasks wait. If syncs took no time, a client that writes in a loop would stop all
/// timers, and no write would ever find another one in flight.
const SYNC_TIME: Duration = Duration::from_millis(2);

/// The host and the wall clock of all nodes of a cluster.
pub(super) struct SimulatedHost {
    began: Instant,
}

impl SimulatedHost {
    pub(super) fn new() -> Self {
        let began = Instant::now();
        let is_paused = began.elapsed().is_zero();
        assert!(is_paused, "use #[tokio::test(start_paused = true)]");
        Self { began }
    }
}

impl Host for SimulatedHost {
    fn adopt(&self, _task: AbortHandle) {}

    fn admit(&self, _context: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// The simulated disk never blocks, so a task can do the work.
    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        spawn(async move { work() });
    }

    fn fill(&self, buffer: &mut [u8]) {
        SystemHost.fill(buffer);
    }

    fn lease_clock(&self) -> Duration {
        self.began.elapsed()
    }
}

impl WallClock for SimulatedHost {
    fn now_ms(&self) -> u64 {
        EPOCH_MS + millis(self.began.elapsed())
    }
}

/// An empty disk with a new identity.
pub(super) fn disk() -> MemoryDisk {
    let mut identity = [0; 16];
    SystemHost.fill(&mut identity);
    let disk = MemoryDisk::new(StoreId(identity));
    disk.set_latency(|op| match op {
        DiskOp::Write { .. } => Duration::ZERO,
        DiskOp::Sync { .. } => SYNC_TIME,
    });
    disk
}

pub(super) fn open(disk: &MemoryDisk) -> Result<Stores, OpenError> {
    let options = holdfast_store::Options {
        // The simulated disk copies the whole journal after each sync.
        log_journal_bytes: 128 << 10,
        ..holdfast_store::Options::default()
    };
    disk.open(&options, |task| drop(tokio::spawn(task)))
}
