//! Runs many seeds on several threads and shows progress.

use crate::output;
use anyhow::{Result, bail};
use holdfast_sim::{Failure, Options, Outcome, catch_panic, run};
use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// With this many seeds, every kind of fault and operation must occur at least once.
const SEEDS_FOR_COVERAGE: u64 = 100;

/// The combined results of a sweep.
#[derive(Default)]
pub(crate) struct Total {
    pub(crate) seeds: u64,
    pub(crate) steps: u64,
    pub(crate) leaders: u64,
    pub(crate) operations: u64,
    pub(crate) answered: u64,
    pub(crate) virtual_ns: u64,
    pub(crate) took: Duration,
    /// How often each kind of fault and operation occurred.
    pub(crate) exercised: BTreeMap<&'static str, u64>,
    /// Runs that did not pass.
    pub(crate) failed: Vec<Failed>,
    /// Seeds and trace hashes, ordered by seed.
    pub(crate) traces: Vec<(u64, String)>,
}

/// A run that did not pass.
pub(crate) struct Failed {
    pub(crate) seed: u64,
    pub(crate) failure: Failure,
    pub(crate) outcome: Box<Outcome>,
}

/// Runs the seeds. The sweep stops early when `enough` returns true.
///
/// # Errors
/// If a run panicked, with its seed.
pub(crate) fn sweep(
    seeds: Range<u64>,
    jobs: u64,
    options: Options,
    enough: impl Fn(&Outcome) -> bool,
) -> Result<Total> {
    let began = Instant::now();
    let (next, stop) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let (sender, receiver) = mpsc::channel();
    let mut total = Total::default();
    let mut panicked = None;
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let (sender, next, stop, end) = (sender.clone(), &next, &stop, seeds.end);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    let outcome = catch_panic(|| run(seed, options));
                    if sender.send((seed, outcome)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut progress = Progress::new(seeds.end - seeds.start);
        for (seed, outcome) in receiver {
            let outcome = match outcome {
                Ok(outcome) => outcome,
                Err(message) => {
                    panicked = Some((seed, message));
                    stop.store(true, Ordering::Relaxed);
                    continue;
                }
            };
            if enough(&outcome) {
                stop.store(true, Ordering::Relaxed);
            }
            total.add(outcome);
            progress.show(&total);
        }
        progress.end();
    });
    total.took = began.elapsed();
    total.traces.sort_unstable();
    total.failed.sort_unstable_by_key(|failed| failed.seed);
    match panicked {
        Some((seed, message)) => {
            let command = output::replay(seed, options);
            bail!("seed {seed} panicked: {message}; reproduce with: {command}")
        }
        None => Ok(total),
    }
}

impl Total {
    /// Faults and operations that never occurred although there were enough seeds. Such a sweep proves less than it
    /// claims.
    pub(crate) fn missed(&self) -> Vec<&'static str> {
        if self.seeds < SEEDS_FOR_COVERAGE {
            return Vec::new();
        }
        let never = self.exercised.iter().filter(|(_, times)| **times == 0);
        let mut missed: Vec<&'static str> = never.map(|(what, _)| *what).collect();
        if self.leaders <= self.seeds {
            missed.push("leader change");
        }
        missed
    }

    /// Adds the result of a run.
    pub(crate) fn add(&mut self, outcome: Outcome) {
        self.seeds += 1;
        self.steps += outcome.steps;
        self.leaders += outcome.leaders;
        self.operations += outcome.operations;
        self.answered += outcome.answered;
        self.virtual_ns += outcome.took_ns;
        for (what, times) in &outcome.exercised {
            *self.exercised.entry(what).or_default() += times;
        }
        self.traces.push((outcome.seed, outcome.trace.clone()));
        if let Some(failure) = outcome.first_failure() {
            self.failed.push(Failed { seed: outcome.seed, failure, outcome: Box::new(outcome) });
        }
    }
}

/// Shows progress: one line that is updated on a terminal, and an occasional line elsewhere.
struct Progress {
    all: u64,
    began: Instant,
    shown: Instant,
    every: Duration,
    terminal: bool,
}

/// Formats the progress line.
#[expect(clippy::cast_precision_loss, reason = "shown with one decimal")]
fn progress(total: &Total, all: u64, took: Duration) -> String {
    let last = total.failed.last().map_or_else(String::new, |last| format!(", last {}", last.seed));
    format!(
        "{:>6} of {all} seeds, {:.1}/s, {:.1} virtual hours, {} failed{last}",
        total.seeds,
        total.seeds as f64 / took.as_secs_f64().max(0.1),
        total.virtual_ns as f64 / 3.6e12,
        total.failed.len()
    )
}

impl Progress {
    fn new(all: u64) -> Self {
        let terminal = std::io::stderr().is_terminal();
        let every = Duration::from_secs(if terminal { 1 } else { 20 });
        let now = Instant::now();
        Self { all, began: now, shown: now, every, terminal }
    }

    fn show(&mut self, total: &Total) {
        if self.shown.elapsed() < self.every {
            return;
        }
        self.shown = Instant::now();
        let line = progress(total, self.all, self.began.elapsed());
        let (start, end) = if self.terminal { ("\r", "") } else { ("", "\n") };
        let mut out = std::io::stderr().lock();
        // A failure to print progress does not stop the sweep.
        let _ = write!(out, "{start}{line}{end}").and_then(|()| out.flush());
    }

    fn end(&self) {
        if self.terminal {
            let _ = write!(std::io::stderr(), "\r{:78}\r", "");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_lists_kinds_that_never_occurred() {
        let with = |seeds, leaders, seals| Total {
            seeds,
            leaders,
            exercised: BTreeMap::from([("seal", seals), ("kill", 9)]),
            ..Total::default()
        };
        assert!(with(SEEDS_FOR_COVERAGE, 300, 1).missed().is_empty());
        assert_eq!(with(SEEDS_FOR_COVERAGE, 300, 0).missed(), ["seal"]);
        assert_eq!(with(SEEDS_FOR_COVERAGE, 100, 1).missed(), ["leader change"]);
        assert!(with(SEEDS_FOR_COVERAGE - 1, 0, 0).missed().is_empty());
    }

    #[test]
    fn progress_shows_seeds_per_second() {
        let total = Total { seeds: 9, virtual_ns: 5_400_000_000_000, ..Total::default() };
        assert_eq!(
            progress(&total, 300, Duration::from_secs(15)),
            "     9 of 300 seeds, 0.6/s, 1.5 virtual hours, 0 failed"
        );
    }
}
