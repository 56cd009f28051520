//! The input of a sweep's report: summaries of its runs without their histories, harness errors, skipped scenarios and
//! seeded bugs.

use holdfast_check::{Ruling, Verdict};
use serde::{Deserialize, Serialize};

use crate::figures::{Figures, Quantiles};
use crate::run::{Level, Run, Skipped};
use crate::text::Number;

/// Checkers that report lost acknowledged writes.
const LOSS: [&str; 1] = ["durability"];
/// Checker of runs that lose writes on purpose to test the checkers.
const CONTROL: &str = "control";
/// Checkers that report reads staler than allowed.
const STALE: [&str; 2] = ["linearizability", "stale-reads"];

/// A sweep.
#[derive(Clone, Debug, Default)]
pub struct Sweep {
    pub title: String,
    pub runs: Vec<Summary>,
    /// Runs that ended with a harness error.
    pub broken: Vec<HarnessFailure>,
    pub left_out: Vec<SkippedScenario>,
    /// Results of the seeded bugs; empty if none were tested.
    pub mutants: Vec<MutantRow>,
    /// Why runs are missing, if they are.
    pub unfinished: Option<String>,
}

impl Sweep {
    /// The overall verdict. A sweep passes only if it has runs, all of them passed, none is missing, and all seeded
    /// bugs were found.
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        let any = |ruling| self.runs.iter().any(|run| run.ruling == ruling);
        let missing = self.runs.is_empty() || !self.broken.is_empty() || self.unfinished.is_some();
        if any(Ruling::Violation) {
            Ruling::Violation
        } else if any(Ruling::Inconclusive) || missing || self.missed() > 0 {
            Ruling::Inconclusive
        } else {
            Ruling::Ok
        }
    }

    /// Number of seeded bugs that were not found.
    pub(crate) fn missed(&self) -> usize {
        self.mutants.iter().filter(|mutant| !mutant.killed).count()
    }
}

/// A run that ended with a harness error, which says nothing about the cluster.
#[derive(Clone, Debug)]
pub struct HarnessFailure {
    pub scenario: String,
    pub seed: u64,
    pub level: Level,
    pub error: String,
    pub reproduce: String,
}

/// A skipped scenario.
#[derive(Clone, Debug, Serialize)]
pub struct SkippedScenario {
    pub scenario: String,
    pub level: Level,
    /// Why it was skipped.
    pub reason: String,
}

/// The result of a seeded bug, as `holdfast-sim --mutant NAME --json` prints it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MutantRow {
    #[serde(rename = "mutant")]
    pub name: String,
    /// The checker that must find it.
    pub checker: String,
    /// Whether that checker found it.
    pub killed: bool,
    /// The first seed in which it was found.
    pub seed: Option<u64>,
    /// Number of seeds tested. 0 means not tested, which counts as not found.
    pub seeds: u64,
}

/// Summary of a run. Times are in nanoseconds.
#[derive(Clone, Debug)]
pub struct Summary {
    pub(crate) stem: String,
    pub(crate) scenario: String,
    pub(crate) seed: u64,
    pub(crate) level: Level,
    pub(crate) duration_ns: u64,
    pub(crate) nodes: usize,
    pub(crate) ruling: Ruling,
    /// Explains the verdict.
    pub(crate) sentence: String,
    pub(crate) reproduce: String,
    pub(crate) operations: u64,
    pub(crate) faults: usize,
    /// Number of faults after which the cluster lost its leader.
    pub(crate) leader_losses: u64,
    /// For each leader loss that left a quorum: time from the fault, or from the last write that the old leader
    /// accepted after it, to the first write accepted by a later leader; `None` if there was none.
    pub first_acks_ns: Vec<Option<u64>>,
    /// Longest time without an acknowledged write.
    pub(crate) outage_longest_ns: Option<u64>,
    /// Whether writes were lost on purpose. These do not count as losses of the cluster.
    pub(crate) control: bool,
    /// Lost acknowledged writes.
    pub(crate) lost: Tally,
    /// Reads staler than allowed.
    pub(crate) stale: Tally,
    pub(crate) skipped: Vec<Skipped>,
}

impl Summary {
    /// Summarises a run.
    #[must_use]
    pub fn of(run: &Run) -> Self {
        Self::with(run, &Figures::of(run))
    }

    /// Summarises a run whose figures are known already.
    pub(crate) fn with(run: &Run, figures: &Figures) -> Self {
        let losses = figures.faults.iter().filter(|times| times.leader_lost && times.quorum_left);
        Self {
            stem: run.stem(),
            scenario: run.scenario.clone(),
            seed: run.seed,
            level: run.level,
            duration_ns: run.duration_ns,
            nodes: run.nodes.len(),
            ruling: run.ruling(),
            sentence: sentence(run),
            reproduce: run.reproduce.clone(),
            operations: figures.operations,
            faults: run.history.faults.len(),
            leader_losses: figures.recovery.leader_losses,
            first_acks_ns: losses.map(|times| times.first_ack_ns).collect(),
            outage_longest_ns: figures.outage_longest_ns(),
            control: run.verdicts.iter().any(|one| one.checker == CONTROL),
            lost: Tally::of(&run.verdicts, &LOSS),
            stale: Tally::of(&run.verdicts, &STALE),
            skipped: run.skipped.clone(),
        }
    }

    /// The median time from the loss of a leader to the next write, and whether there was such a loss.
    pub(crate) fn next_write(&self) -> (Option<u64>, bool) {
        let first_ack = Quantiles::of(self.first_acks_ns.iter().copied());
        (first_ack.p50, first_ack.count > 0)
    }
}

/// Explains the verdict.
fn sentence(run: &Run) -> String {
    let ruling = run.ruling();
    let deciding = run.verdicts.iter().find(|verdict| verdict.ruling == ruling);
    match deciding {
        None => "No checker was run.".to_owned(),
        Some(_) if ruling == Ruling::Ok => format!(
            "{} found no violation in {} with {}.",
            run.verdicts.len().of("checker"),
            run.history.operations.len().of("operation"),
            run.history.faults.len().of("fault"),
        ),
        Some(verdict) => format!("{}: {}", verdict.checker, verdict.summary),
    }
}

/// Number of violations of one kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tally {
    /// A lower bound, because checkers report only the first violations. `None` if inconclusive, which is not zero.
    pub(crate) found: Option<usize>,
    /// Number of items checked.
    pub(crate) checked: u64,
}

impl Tally {
    fn of(verdicts: &[Verdict], checkers: &[&str]) -> Self {
        let named = verdicts.iter().filter(|one| checkers.contains(&one.checker.as_str()));
        Self::sum(named.map(|verdict| Self {
            found: match verdict.ruling {
                Ruling::Ok => Some(0),
                Ruling::Violation => Some(verdict.violations.len().max(1)),
                Ruling::Inconclusive => None,
            },
            checked: verdict.checked,
        }))
    }

    /// The sum. Unknown if one of them is unknown, unless there are violations.
    pub(crate) fn sum(tallies: impl IntoIterator<Item = Self>) -> Self {
        let tallies: Vec<Self> = tallies.into_iter().collect();
        let known = !tallies.is_empty() && tallies.iter().all(|tally| tally.found.is_some());
        let found = tallies.iter().filter_map(|tally| tally.found).sum();
        Self {
            found: (found > 0 || known).then_some(found),
            checked: tallies.iter().map(|tally| tally.checked).sum(),
        }
    }
}
