//! Records the events of a run in order. A hash over all events allows comparing two runs; the text of the events is
//! kept on request.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Which events are kept as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    /// None; only the hash is computed.
    Hash,
    /// Faults, elections and responses.
    Events,
    /// Network messages as well.
    All,
}

/// The trace of one run. Clones share it.
#[derive(Clone)]
pub(crate) struct Trace(Arc<Inner>);

struct Inner {
    began: Instant,
    detail: Detail,
    steps: AtomicU64,
    written: Mutex<Written>,
    /// Notified of each event.
    notify: Notify,
}

struct Written {
    hasher: blake3::Hasher,
    lines: Vec<String>,
    /// Time and last step of each moment with events, in order.
    steps_by_time: Vec<(u64, u64)>,
}

impl Trace {
    pub(crate) fn new(began: Instant, detail: Detail) -> Self {
        let written =
            Written { hasher: blake3::Hasher::new(), lines: Vec::new(), steps_by_time: Vec::new() };
        Self(Arc::new(Inner {
            began,
            detail,
            steps: AtomicU64::new(0),
            written: Mutex::new(written),
            notify: Notify::new(),
        }))
    }

    /// When the run began, in virtual time.
    pub(crate) fn began(&self) -> Instant {
        self.0.began
    }

    /// Nanoseconds of virtual time since the run began.
    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.0.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Events so far.
    pub(crate) fn steps(&self) -> u64 {
        self.0.steps.load(Ordering::Relaxed)
    }

    /// Records an event other than a network message.
    pub(crate) fn event(&self, line: &str) {
        self.write(Detail::Events, line);
    }

    /// Records a network message.
    pub(crate) fn message(&self, line: &str) {
        self.write(Detail::All, line);
    }

    fn write(&self, detail: Detail, line: &str) {
        let step = self.0.steps.fetch_add(1, Ordering::Relaxed);
        let now_ns = self.now_ns();
        let mut written = self.0.written.lock();
        written.hasher.update(&now_ns.to_le_bytes());
        written.hasher.update(line.as_bytes());
        written.hasher.update(b"\n");
        match written.steps_by_time.last_mut() {
            Some((at_ns, last)) if *at_ns == now_ns => *last = step,
            _ => written.steps_by_time.push((now_ns, step)),
        }
        if detail <= self.0.detail {
            let (s, us) = (now_ns / 1_000_000_000, now_ns / 1000 % 1_000_000);
            written.lines.push(format!("{s:>4}.{us:06} {step:>7}  {line}"));
        }
        drop(written);
        self.0.notify.notify_one();
    }

    /// Waits until an event has occurred since the last call.
    pub(crate) async fn next_event(&self) {
        self.0.notify.notified().await;
    }

    /// The hash of all events, in hexadecimal.
    pub(crate) fn hash(&self) -> String {
        self.0.written.lock().hasher.finalize().to_hex().to_string()
    }

    /// Time and last step of each moment with events, in order.
    pub(crate) fn take_steps_by_time(&self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.0.written.lock().steps_by_time)
    }

    /// The events kept as text.
    pub(crate) fn take_lines(&self) -> Vec<String> {
        std::mem::take(&mut self.0.written.lock().lines)
    }
}
