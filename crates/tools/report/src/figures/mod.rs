//! Figures derived from a history. Times are in nanoseconds unless their name says otherwise.

mod clients;
mod faults;
mod nodes;

use holdfast_check::Operation;
use serde::Serialize;

pub use clients::{
    ActionCount, CONSISTENCIES, Interval, Outage, Read, RegionTimes, Staleness, region_times,
};
pub(crate) use faults::can_catch_up;
pub use faults::{FaultTimes, Recovery};
pub use nodes::{LeaderChange, NodeTimeline, StatePeriod};

use crate::run::Run;

/// Everything that a report shows besides the verdicts.
#[derive(Clone, Debug, Serialize)]
pub struct Figures {
    /// Length of the time axis.
    pub span_ns: u64,
    pub operations: u64,
    /// Number of successful operations.
    pub acknowledged: u64,
    /// Counts by kind of operation.
    pub actions: Vec<ActionCount>,
    /// Each time a node led in a later term than before.
    pub leader_changes: Vec<LeaderChange>,
    /// The effect of each fault.
    pub faults: Vec<FaultTimes>,
    /// Statistics over all faults.
    pub recovery: Recovery,
    /// Throughput and latency over time.
    pub intervals: Vec<Interval>,
    /// Periods without an acknowledged write.
    pub outages: Vec<Outage>,
    /// What clients experienced in each region. Empty if the nodes have no regions.
    pub regions: Vec<RegionTimes>,
    /// Staleness of reads by consistency.
    pub staleness: Vec<Staleness>,
    /// All successful reads.
    #[serde(skip)]
    pub reads: Vec<Read>,
    /// State of each node over time.
    pub lanes: Vec<NodeTimeline>,
}

impl Figures {
    /// Computes the figures of a run.
    #[must_use]
    pub fn of(run: &Run) -> Self {
        let history = &run.history;
        let span_ns = span_ns(run);
        let actions = clients::actions(&history.operations);
        let faults = faults::times(history);
        let reads = clients::reads(&history.operations);
        Self {
            span_ns,
            operations: history.operations.len() as u64,
            acknowledged: actions.iter().map(|row| row.acknowledged).sum(),
            actions,
            leader_changes: nodes::leader_changes(&history.samples),
            recovery: Recovery::of(history, &faults),
            faults,
            intervals: clients::intervals(&history.operations, span_ns),
            outages: clients::outages(&history.operations, clients::is_write),
            regions: region_times(&run.nodes, history),
            staleness: clients::staleness(&reads),
            reads,
            lanes: nodes::timelines(run, span_ns),
        }
    }

    /// The longest period without an acknowledged write, if there was one.
    #[must_use]
    pub fn outage_longest_ns(&self) -> Option<u64> {
        self.outages.iter().map(Outage::length_ns).max()
    }
}

fn span_ns(run: &Run) -> u64 {
    let history = &run.history;
    let operations = history.operations.iter().map(end_ns);
    let samples = history.samples.iter().map(|sample| sample.at_ns);
    let faults = history.faults.iter().map(|fault| fault.until_ns.unwrap_or(fault.from_ns));
    operations.chain(samples).chain(faults).fold(run.duration_ns.max(history.ended_ns), u64::max)
}

/// When the response arrived, or when the request was sent if there was none.
fn end_ns(operation: &Operation) -> u64 {
    operation.returned_ns.unwrap_or(operation.invoked_ns)
}

/// Percentiles by nearest rank, so that each is a measured value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Quantiles {
    /// Number of values, including missing ones.
    pub count: u64,
    /// Number of missing values, for events that never happened. They rank above all others.
    pub missing: u64,
    /// Median; `None` if there are no values, or if it is a missing one.
    pub p50: Option<u64>,
    /// 95th percentile; `None` as above.
    pub p95: Option<u64>,
    /// 99th percentile; `None` as above.
    pub p99: Option<u64>,
    /// Maximum; `None` as above.
    pub max: Option<u64>,
}

impl Quantiles {
    /// Computes the percentiles. `None` is a missing value.
    #[must_use]
    pub fn of(values: impl IntoIterator<Item = Option<u64>>) -> Self {
        let mut values: Vec<Option<u64>> = values.into_iter().collect();
        values.sort_unstable_by_key(|value| value.unwrap_or(u64::MAX));
        let at = |percent: usize| {
            let rank = (values.len() * percent).div_ceil(100).max(1);
            values.get(rank - 1).copied().flatten()
        };
        Self {
            count: values.len() as u64,
            missing: values.iter().filter(|value| value.is_none()).count() as u64,
            p50: at(50),
            p95: at(95),
            p99: at(99),
            max: at(100),
        }
    }

    /// Median, 99th percentile and maximum.
    #[must_use]
    pub const fn all(&self) -> [Option<u64>; 3] {
        [self.p50, self.p99, self.max]
    }
}
