//! What clients experienced: outcomes and latencies, periods without service, and the staleness of reads.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_check::{
    Action, Consistency, Fault, History, NodeSample, NodeState, Operation, Outcome,
};
use serde::Serialize;

use super::{Quantiles, end_ns};
use crate::run::NodeInfo;

/// Maximum number of intervals that are distinguishable in a chart.
const INTERVALS_MAX: u64 = 240;
const INTERVALS_MIN: u64 = 24;
/// Minimum average number of operations per interval, for meaningful latencies.
const OPERATIONS_MIN: u64 = 5;
/// Minimum length of an outage. Shorter periods count as latency.
const OUTAGE_MIN_NS: u64 = 250_000_000;

/// All operations of one kind.
#[derive(Clone, Debug, Serialize)]
pub struct ActionCount {
    /// Kind of operation.
    pub action: &'static str,
    /// Consistency level, for reads.
    pub consistency: Option<&'static str>,
    pub acknowledged: u64,
    /// Refused because of a version mismatch.
    pub mismatched: u64,
    /// Refused because of an invalid token.
    pub denied: u64,
    /// Refused because the node was sealed.
    pub sealed: u64,
    /// Refused or not sent: no leader, no quorum, overload or no connection.
    pub unavailable: u64,
    pub unknown: u64,
    /// Latency of successful operations, nanoseconds.
    pub latency: Quantiles,
}

impl ActionCount {
    #[must_use]
    pub const fn total(&self) -> u64 {
        let refused = self.mismatched + self.denied + self.sealed + self.unavailable;
        self.acknowledged + refused + self.unknown
    }
}

/// Counts by kind of operation and consistency, sorted by name.
pub(super) fn actions(operations: &[Operation]) -> Vec<ActionCount> {
    let mut kinds: BTreeMap<_, Vec<&Operation>> = BTreeMap::new();
    for one in operations {
        let kind = (action_name(&one.action), one.consistency().map(level));
        kinds.entry(kind).or_default().push(one);
    }
    let counted = |((action, consistency), operations): (_, Vec<&Operation>)| {
        let refused = |outcome| number(&operations, |one| one.outcome == outcome);
        ActionCount {
            action,
            consistency,
            acknowledged: number(&operations, Operation::is_ok),
            mismatched: refused(Outcome::CasMismatch),
            denied: refused(Outcome::Denied),
            sealed: refused(Outcome::Sealed),
            unavailable: refused(Outcome::Unavailable),
            unknown: refused(Outcome::Unknown),
            latency: latency(operations),
        }
    };
    kinds.into_iter().map(counted).collect()
}

fn number(operations: &[&Operation], counts: impl Fn(&Operation) -> bool) -> u64 {
    operations.iter().filter(|one| counts(one)).count() as u64
}

const fn action_name(action: &Action) -> &'static str {
    match action {
        Action::Put { cas: None, .. } => "put",
        Action::Put { cas: Some(_), .. } => "put if version",
        Action::Get { .. } | Action::GetVersion { .. } => "get",
        Action::Delete { .. } => "delete",
        Action::List { .. } => "list",
        Action::CreateToken { .. } => "create token",
        Action::UseToken { .. } => "use token",
        Action::RevokeToken { .. } => "revoke token",
        Action::Issue { .. } => "create credential",
        Action::Redeem { .. } => "use credential",
        Action::Seal => "seal",
        Action::Unseal => "unseal",
    }
}

/// Whether the operation is a write.
pub(super) fn is_write(operation: &Operation) -> bool {
    operation.is_linearizable() && operation.consistency().is_none()
}

/// Latency of the successful operations.
fn latency<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> Quantiles {
    let done = operations.into_iter().filter(|one| one.is_ok());
    Quantiles::of(done.map(|one| Some(one.returned_ns?.saturating_sub(one.invoked_ns))))
}

/// How an outcome counts for the availability of the service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Done,
    /// Refused for a valid reason.
    Refused,
    /// Failed or unknown.
    Failed,
}

const fn service(operation: &Operation) -> Service {
    match operation.outcome {
        Outcome::Ok(_) => Service::Done,
        Outcome::CasMismatch | Outcome::Denied => Service::Refused,
        Outcome::Sealed | Outcome::Unavailable | Outcome::Unknown => Service::Failed,
    }
}

/// Throughput and latency in an interval.
#[derive(Clone, Debug, Serialize)]
pub struct Interval {
    pub from_ns: u64,
    /// End. The last interval may extend beyond the run.
    pub until_ns: u64,
    /// Acknowledged operations.
    pub acknowledged: u64,
    /// Operations refused for a valid reason (version mismatch, invalid token).
    pub refused: u64,
    /// Operations that failed or whose outcome is unknown, counted at their response, or at their request without one.
    pub failed: u64,
    /// Latency of the acknowledged operations, nanoseconds.
    pub latency: Quantiles,
}

/// Divides a run of `span_ns` into intervals of a round length and assigns each operation to one.
pub(super) fn intervals(operations: &[Operation], span_ns: u64) -> Vec<Interval> {
    if span_ns == 0 {
        return Vec::new();
    }
    let count = (operations.len() as u64 / OPERATIONS_MIN).clamp(INTERVALS_MIN, INTERVALS_MAX);
    let least = span_ns.div_ceil(count);
    let round = |power| [10, 15, 20, 25, 30, 40, 50, 60, 80].map(|n| n * 10_u64.pow(power));
    let width_ns = (0..18).flat_map(round).find(|round| *round >= least).unwrap_or(least);
    let last = (span_ns - 1) / width_ns;
    let mut parts: BTreeMap<u64, Vec<&Operation>> = (0..=last).map(|n| (n, Vec::new())).collect();
    for one in operations {
        let place = (end_ns(one) / width_ns).min(last);
        parts.entry(place).or_default().push(one);
    }
    let interval = |(place, operations): (u64, Vec<&Operation>)| {
        let number = |kind| number(&operations, |one| service(one) == kind);
        Interval {
            from_ns: place * width_ns,
            until_ns: (place + 1) * width_ns,
            acknowledged: number(Service::Done),
            refused: number(Service::Refused),
            failed: number(Service::Failed),
            latency: latency(operations),
        }
    };
    parts.into_iter().map(interval).collect()
}

/// A period of more than 250 ms with attempted but no acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// First attempt after the last acknowledgement.
    pub from_ns: u64,
    /// Next acknowledgement, or the last attempt if there is none.
    pub until_ns: u64,
}

impl Outage {
    #[must_use]
    pub const fn length_ns(&self) -> u64 {
        self.until_ns - self.from_ns
    }
}

/// Periods in which operations that `counts` selects were attempted but none succeeded, in order of time.
///
/// An operation is attempted from its request until its response. Without a response it counts until the next success
/// of any client, because it is unknown when its client gave up. So outages may be overestimated, but not
/// underestimated. Operations refused for a version mismatch or an invalid token are ignored, because they may not have
/// needed a quorum.
pub(super) fn outages(
    operations: &[Operation],
    counts: impl Fn(&Operation) -> bool,
) -> Vec<Outage> {
    let counted: Vec<&Operation> = operations.iter().filter(|one| counts(one)).collect();
    let done = counted.iter().filter(|one| service(one) == Service::Done);
    let answers: BTreeSet<u64> = done.filter_map(|one| one.returned_ns).collect();
    // The last activity of any client. The run may go on after it.
    let last_ns = operations.iter().map(end_ns).max().unwrap_or(0);
    let until = |one: &Operation| {
        let next = || answers.range(one.invoked_ns + 1..).next().copied();
        one.returned_ns.or_else(next).unwrap_or(last_ns)
    };
    let tried = counted.iter().filter(|one| service(one) != Service::Refused);
    let mut attempts: Vec<(u64, u64)> = tried.map(|one| (one.invoked_ns, until(one))).collect();
    attempts.sort_unstable();

    let waiting = joined(&attempts, 0);
    let mut outages = Vec::new();
    // Clients pause between attempts, so merge attempts that are close together.
    for (mut last, until_ns) in joined(&attempts, OUTAGE_MIN_NS) {
        let between = answers.range(last + 1..until_ns.max(last + 1));
        for &answer in between.chain([&until_ns]) {
            let next = waiting.partition_point(|(_, until_ns)| *until_ns <= last);
            let from_ns = waiting.get(next).map_or(last, |(from, _)| last.max(*from));
            if answer.saturating_sub(from_ns) > OUTAGE_MIN_NS {
                outages.push(Outage { from_ns, until_ns: answer });
            }
            last = answer;
        }
    }
    outages
}

/// Merges attempts if the next one starts at most `pause_ns` after the previous one.
fn joined(attempts: &[(u64, u64)], pause_ns: u64) -> Vec<(u64, u64)> {
    let mut periods: Vec<(u64, u64)> = Vec::new();
    for &(from_ns, until_ns) in attempts {
        match periods.last_mut() {
            Some((_, last_ns)) if from_ns <= last_ns.saturating_add(pause_ns) => {
                *last_ns = until_ns.max(*last_ns);
            }
            _ => periods.push((from_ns, until_ns)),
        }
    }
    periods
}

/// Times of one region, in nanoseconds. Operations count for the region of the node that the client used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RegionTimes {
    pub region: String,
    /// Median latency of acknowledged writes.
    pub write_ns: Option<u64>,
    pub linearizable_read_ns: Option<u64>,
    pub stale_read_ns: Option<u64>,
    /// Longest time without an acknowledged write.
    pub write_outage_ns: Option<u64>,
    /// Longest time without a linearizable read.
    pub read_outage_ns: Option<u64>,
    /// Longest time from the end of a fault that cost the region its leadership until it led again.
    pub leads_again_ns: Option<u64>,
}

/// The times of all regions, by name.
#[must_use]
pub fn region_times(nodes: &[NodeInfo], history: &History) -> Vec<RegionTimes> {
    let mut regions: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| !node.region.is_empty()) {
        regions.entry(&node.region).or_default().push(node.id);
    }
    let times = |(region, nodes): (&str, Vec<u64>)| {
        let operations = &history.operations;
        let here = |one: &Operation| nodes.contains(&one.node);
        let writes = |one: &Operation| here(one) && is_write(one);
        let reads = |wanted| move |one: &Operation| here(one) && one.consistency() == Some(wanted);
        let fresh = reads(Consistency::Linearizable);
        let stale = reads(Consistency::Stale);
        let median = |counts: &dyn Fn(&Operation) -> bool| {
            latency(operations.iter().filter(|one| counts(one))).p50
        };
        let longest = |outages: Vec<Outage>| outages.iter().map(Outage::length_ns).max();
        let lost = history.faults.iter().filter(|fault| fault.hit_leader);
        RegionTimes {
            region: region.to_owned(),
            write_ns: median(&writes),
            linearizable_read_ns: median(&fresh),
            stale_read_ns: median(&stale),
            write_outage_ns: longest(outages(operations, writes)),
            read_outage_ns: longest(outages(operations, fresh)),
            leads_again_ns: lost
                .filter_map(|fault| leads_again(fault, &nodes, &history.samples))
                .max(),
        }
    };
    regions.into_iter().map(times).collect()
}

/// From the end of a fault until a node of the region leads in a later term, if one led before the fault.
fn leads_again(fault: &Fault, nodes: &[u64], samples: &[NodeSample]) -> Option<u64> {
    let healed_ns = fault.until_ns?;
    let leaders = || samples.iter().filter(|one| one.state == NodeState::Leader);
    let before = leaders()
        .filter(|one| one.at_ns <= fault.from_ns)
        .max_by_key(|one| (one.term, one.at_ns))?;
    let mut back = leaders()
        .filter(|one| one.at_ns > healed_ns && one.term > before.term && nodes.contains(&one.node));
    let back_ns = back.next()?.at_ns;
    nodes.contains(&before.node).then_some(back_ns - healed_ns)
}

/// Consistency levels, strictest first.
pub const CONSISTENCIES: [&str; 4] = ["linearizable", "at least", "bounded", "stale"];

const fn level(consistency: Consistency) -> &'static str {
    let [linearizable, at_least, bounded, stale] = CONSISTENCIES;
    match consistency {
        Consistency::Linearizable => linearizable,
        Consistency::AtLeast { .. } => at_least,
        Consistency::Bounded { .. } => bounded,
        Consistency::Stale => stale,
    }
}

/// A successful read.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    pub at_ns: u64,
    pub consistency: &'static str,
    /// Staleness reported by the node.
    pub age_ms: Option<u64>,
    /// Number of entries behind the latest write acknowledged before the read was sent.
    pub lag: Option<u64>,
}

/// All successful reads, in order of invocation.
pub(super) fn reads(operations: &[Operation]) -> Vec<Read> {
    let writes = operations.iter().filter(|one| is_write(one));
    let acknowledged: BTreeSet<(u64, u64)> =
        writes.filter_map(|one| Some((one.returned_ns?, one.index()?))).collect();
    // The highest acknowledged index at each time.
    let highest: BTreeMap<u64, u64> = acknowledged
        .into_iter()
        .scan(0, |highest, (at_ns, index)| {
            *highest = index.max(*highest);
            Some((at_ns, *highest))
        })
        .collect();
    let read = |one: &Operation| {
        let newest = highest.range(..one.invoked_ns).next_back().map_or(0, |(_, index)| *index);
        Some(Read {
            at_ns: one.returned_ns?,
            consistency: level(one.consistency()?),
            age_ms: one.seen()?.age_ms,
            lag: one.index().map(|index| newest.saturating_sub(index)),
        })
    };
    operations.iter().filter_map(read).collect()
}

/// Statistics of all reads with one consistency level.
#[derive(Clone, Debug, Serialize)]
pub struct Staleness {
    pub consistency: &'static str,
    pub reads: u64,
    /// Reported staleness, milliseconds.
    pub age_ms: Quantiles,
    /// Lag in entries.
    pub lag: Quantiles,
}

/// Statistics by consistency level, without unused levels.
pub(super) fn staleness(reads: &[Read]) -> Vec<Staleness> {
    let row = |consistency| {
        let same = || reads.iter().filter(move |one| one.consistency == consistency);
        Staleness {
            consistency,
            reads: same().count() as u64,
            age_ms: Quantiles::of(same().map(|one| one.age_ms).filter(Option::is_some)),
            lag: Quantiles::of(same().map(|one| one.lag).filter(Option::is_some)),
        }
    };
    CONSISTENCIES.into_iter().map(row).filter(|row| row.reads > 0).collect()
}
