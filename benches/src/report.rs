//! The outcome of a phase, and progress messages.

use crate::usage::Usage;
use std::fmt::Debug;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Throughput and latency of one phase.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Latency {
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) longest_ms: f64,
    pub(crate) failed: f64,
    /// Number of requests that succeeded.
    pub(crate) requests: f64,
    /// What one request used; 0 if it was not measured.
    pub(crate) usage: Usage,
}

impl Latency {
    pub(crate) fn of(mut took: Vec<Duration>, span: Duration, failed: u64) -> Self {
        took.sort_unstable();
        let at = |percent: usize| {
            let index = (took.len() * percent / 100).min(took.len().saturating_sub(1));
            took.get(index).map_or(0.0, |value| value.as_secs_f64() * 1000.0)
        };
        #[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
        let (requests, failed) = (took.len() as f64, failed as f64);
        Self {
            per_second: requests / span.as_secs_f64(),
            p50_ms: at(50),
            p99_ms: at(99),
            longest_ms: at(100),
            failed,
            requests,
            usage: Usage::default(),
        }
    }

    /// The usual columns.
    pub(crate) const fn cells(&self) -> [(&'static str, f64); 4] {
        [
            ("Per second", self.per_second),
            ("p50 ms", self.p50_ms),
            ("p99 ms", self.p99_ms),
            ("Failed", self.failed),
        ]
    }
}

/// Prints why a request failed, at most once a second.
pub(crate) fn explain_failure(reason: &impl Debug) {
    static PRINTED: Mutex<Option<Instant>> = Mutex::new(None);
    if let Ok(mut printed) = PRINTED.try_lock()
        && printed.is_none_or(|at| at.elapsed() >= Duration::from_secs(1))
    {
        *printed = Some(Instant::now());
        progress(&format!("a request failed: {reason:?}"));
    }
}

#[expect(clippy::print_stderr, reason = "progress of a command")]
pub(crate) fn progress(what: &str) {
    eprintln!("  {what}");
}
