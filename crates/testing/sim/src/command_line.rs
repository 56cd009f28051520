//! The command line and exit codes of `holdfast-sim`.

use clap::{Parser, ValueEnum};
use holdfast_sim::Options;
use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

/// Run simulated Holdfast clusters. Each seed determines one run: clients use a cluster while faults are injected and
/// healed, then checkers verify the result.
///
/// Exit codes: 0 all checks passed, 1 a check found a violation, 2 inconclusive, 3 invalid arguments or an internal
/// error. A result is inconclusive if a checker could not decide, if some kind of fault or operation never occurred
/// in 100 or more seeds, or if an expected bug was not found.
#[derive(Parser)]
#[command(name = "holdfast-sim", version)]
pub(crate) struct Args {
    /// Seeds to run: one seed, or a range that excludes its end.
    #[arg(long, value_name = "A..B", value_parser = range, default_value = "0..100")]
    pub(crate) seeds: Range<u64>,
    /// Number of threads [default: number of CPUs].
    #[arg(long, value_name = "N")]
    pub(crate) jobs: Option<u64>,
    /// Run one seed and print its events.
    #[arg(long, value_name = "SEED")]
    pub(crate) replay: Option<u64>,
    /// With --replay, also print every network message.
    #[arg(long, requires = "replay")]
    pub(crate) messages: bool,
    /// Enable read leases, let the monotonic clocks drift, and aim the faults at the leases.
    #[arg(long)]
    pub(crate) read_leases: bool,
    /// After the other faults, step and correct the wall clocks of one, most or all nodes.
    #[arg(long)]
    pub(crate) clock_steps: bool,
    /// After the other faults, rotate the cluster CA under crashes, partitions, seals and restores.
    #[arg(long, conflicts_with_all = ["clock_steps", "read_leases", "measure"])]
    pub(crate) ca_rotation: bool,
    /// After the other faults, run two snapshot schedules under changes of retention, restores and bad listings.
    #[arg(long, conflicts_with_all = ["ca_rotation", "clock_steps", "read_leases", "measure"])]
    pub(crate) retention: bool,
    /// Virtual seconds during which faults are injected; four times as many between distant regions [default: 20, or 8
    /// with read leases].
    #[arg(long, value_name = "SECONDS")]
    pub(crate) trouble: Option<u64>,
    /// Print the trace hash of each seed; with --json, in addition to the other results.
    #[arg(long, conflicts_with = "replay")]
    pub(crate) traces: bool,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
    /// Activate this seeded bug and stop at the first seed in which its checker finds it. `all` tries every bug in
    /// turn, `sample-N` four that the number selects, and `daily` today's sample. Only simulators that `cargo xtask sim`
    /// builds for this option have the bugs.
    #[arg(long, value_name = "NAME")]
    pub(crate) mutant: Option<String>,
    /// Take figures in virtual time, with and without read leases, instead of checking runs.
    #[arg(
        long,
        value_name = "WHAT",
        conflicts_with_all = ["jobs", "replay", "read_leases", "clock_steps", "trouble", "traces", "mutant"]
    )]
    pub(crate) measure: Option<Measurement>,
}

impl Args {
    /// The options of its runs, with read leases if the arguments or a seeded bug ask for them.
    pub(crate) fn options(&self, needs_leases: bool) -> Options {
        let mut options = Options::new(self.read_leases || needs_leases);
        options.clock_steps = self.clock_steps;
        options.ca_rotation = self.ca_rotation;
        options.retention = self.retention;
        if let Some(seconds) = self.trouble {
            options.fault_duration = Duration::from_secs(seconds);
        }
        options
    }
}

/// What `--measure` measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Measurement {
    /// The time from the loss of the leader to the next write, once per seed.
    Failover,
    /// The messages at the leader of 31 nodes in five regions, with the first seed.
    Scale,
    /// Writes of one secret from all nodes, in five regions.
    HotSecret,
}

/// Exit codes, the same as those of `holdfast-chaos`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exit {
    /// All checks passed, and an expected bug was found.
    Passed = 0,
    /// A check found a violation.
    Violation = 1,
    /// Inconclusive.
    Inconclusive = 2,
    /// Invalid arguments or an internal error.
    Error = 3,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| {
        let read = text.parse::<u64>();
        read.map_err(|_| "expected a seed such as 7 or a range such as 0..100".to_owned())
    };
    let Some((from, to)) = text.split_once("..") else {
        return number(text).map(|seed| seed..seed.saturating_add(1));
    };
    let range = number(from)?..number(to)?;
    if range.is_empty() {
        return Err("the range is empty".to_owned());
    }
    Ok(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_number_or_a_range() {
        assert_eq!(range("7"), Ok(7..8));
        assert_eq!(range("3..9"), Ok(3..9));
        for wrong in ["9..3", "x", "3..", ""] {
            assert!(range(wrong).is_err(), "{wrong}");
        }
    }
}
