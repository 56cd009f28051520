//! What a node measures only for the metrics with Vault's names. `telemetry` exports them.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of recent observations from which the quantiles of a `vault_*` summary are computed.
const SAMPLES_MAX: usize = 1_024;
/// The time for which an observation counts for quantiles, as in Vault.
pub const WINDOW: Duration = Duration::from_secs(10);
/// The steps in which the window of [`Summary::aggregate`] moves.
const STEP: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct VaultMetrics {
    pub requests: Mutex<Summary>,
    pub logins: Mutex<Summary>,
    pub audit_requests: Mutex<Summary>,
    pub audit_responses: Mutex<Summary>,
    pub leadership_lost: Mutex<Summary>,
    /// The cache's hits and misses at times within the window, oldest first.
    pub cache_counts: Mutex<VecDeque<(Instant, (u64, u64))>>,
}

/// The durations of one kind of work.
#[derive(Clone, Default)]
pub struct Summary {
    pub count: u64,
    pub failures: u64,
    pub sum: Duration,
    recent: VecDeque<(Instant, Duration)>,
    /// All observations of the window, by the start of their step.
    steps: VecDeque<(Instant, Aggregate)>,
}

/// Observations, in milliseconds.
#[derive(Clone, Copy, Default)]
pub struct Aggregate {
    pub count: u64,
    pub failures: u64,
    pub sum: f64,
    pub sum_of_squares: f64,
    pub min: f64,
    pub max: f64,
}

impl Aggregate {
    /// The same value, observed a number of times.
    pub fn repeated(value: f64, count: u64) -> Self {
        Self {
            count,
            failures: 0,
            sum: value * count as f64,
            sum_of_squares: value * value * count as f64,
            min: value,
            max: value,
        }
    }

    fn merged(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            failures: self.failures + other.failures,
            sum: self.sum + other.sum,
            sum_of_squares: self.sum_of_squares + other.sum_of_squares,
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        }
    }
}

impl Summary {
    pub fn observe(&mut self, took: Duration, has_failed: bool) {
        self.count += 1;
        self.failures += u64::from(has_failed);
        self.sum += took;
        self.recent.truncate(SAMPLES_MAX - 1);
        let now = Instant::now();
        self.recent.push_front((now, took));
        let one = Aggregate {
            failures: has_failed.into(),
            ..Aggregate::repeated(took.as_secs_f64() * 1000.0, 1)
        };
        match self.steps.back_mut() {
            Some((start, step)) if now - *start < STEP => *step = step.merged(one),
            _ => {
                self.steps.retain(|(start, _)| now - *start < WINDOW);
                self.steps.push_back((now, one));
            }
        }
    }

    /// The observations of the window.
    pub fn aggregate(&self) -> Aggregate {
        let steps =
            self.steps.iter().filter(|(at, _)| at.elapsed() < WINDOW).map(|(_, step)| *step);
        steps.reduce(Aggregate::merged).unwrap_or_default()
    }

    pub fn percentile(&self, percent: usize) -> Option<Duration> {
        let recent = self.recent.iter().filter(|(at, _)| at.elapsed() < WINDOW);
        let mut times: Vec<Duration> = recent.map(|(_, took)| *took).collect();
        times.sort_unstable();
        times.get(times.len() * percent / 100).copied()
    }
}
