//! Measures how long operations wait for the disk, including those that never return.

use holdfast_machine::SyncTimes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

/// How long a finished operation still counts, so that a disk does not look healthy between two slow operations.
const REMEMBER_TIME: Duration = Duration::from_secs(5);

/// The operations on one database. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Delays(Arc<Mutex<Operations>>);

#[derive(Default)]
struct Operations {
    /// When each operation in progress began, oldest first.
    running: Vec<Instant>,
    /// The end and duration of recent operations. Each took longer than all later ones.
    slowest: VecDeque<(Instant, Duration)>,
    syncs: SyncTimes,
}

/// An operation, which ends when this is dropped.
pub(crate) struct DiskWait {
    delays: Delays,
    began: Instant,
    /// Whether it counts in the histogram of syncs.
    pub(crate) is_sync: bool,
}

impl Delays {
    pub(crate) fn begin(&self) -> DiskWait {
        let mut operations = self.0.lock();
        let began = Instant::now();
        operations.running.push(began);
        DiskWait { delays: self.clone(), began, is_sync: false }
    }

    /// The duration of the slowest operation that is in progress or has recently finished.
    pub(crate) fn longest(&self) -> Duration {
        let operations = self.0.lock();
        let running = operations.running.first().map(Instant::elapsed);
        let finished = operations.slowest.iter().find(|(end, _)| end.elapsed() < REMEMBER_TIME);
        running.max(finished.map(|(_, took)| *took)).unwrap_or_default()
    }

    pub(crate) fn syncs(&self) -> SyncTimes {
        self.0.lock().syncs
    }
}

impl Drop for DiskWait {
    fn drop(&mut self) {
        let mut operations = self.delays.0.lock();
        let now = Instant::now();
        let took = now - self.began;
        if let Some(place) = operations.running.iter().position(|at| *at == self.began) {
            operations.running.remove(place);
        }
        operations.slowest.retain(|(end, other)| *other > took && now - *end < REMEMBER_TIME);
        operations.slowest.push_back((now, took));
        if self.is_sync {
            operations.syncs.observe(took);
        }
    }
}

/// Reads files while another thread runs this thread's async tasks. Otherwise one read from a hung disk could stop a
/// whole runtime, with its health checks.
pub(crate) fn read_files<T>(read: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(read),
        _ => read(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_operation_counts_while_it_runs_and_shortly_after() {
        let (delays, second) = (Delays::default(), Duration::from_secs(1));
        let mut slow = delays.begin();
        slow.is_sync = true;
        tokio::time::advance(second).await;
        drop(delays.begin());
        assert_eq!(delays.longest(), second);
        drop(slow);
        drop(delays.begin());
        assert_eq!(delays.longest(), second);
        tokio::time::advance(REMEMBER_TIME).await;
        assert_eq!(delays.longest(), Duration::ZERO);
        assert_eq!(
            delays.syncs().counts,
            SyncTimes::BOUNDS.map(|bound| u64::from((0.9..1.1).contains(&bound)))
        );
    }
}
