//! Checks how long faults keep the cluster from acknowledging writes.

use super::service::{healed_ns, violation};
use crate::scenario::Expect;
use holdfast_check::{Fault, History, NodeState, Operation, Verdict, VerdictBuilder};
use std::time::Duration;

/// A time in nanoseconds; `None` if it does not apply to the fault.
type Measurement = fn(&History, &Fault) -> Option<u64>;

/// `None` if the scenario sets no limit.
pub(super) fn check(history: &History, expect: &Expect) -> Option<Verdict> {
    let limits: [(_, _, Measurement); 3] = [
        ("outage", expect.outage, outage),
        ("takeover", expect.takeover, takeover),
        ("resumption", expect.resumption, resumption),
    ];
    let (mut judge, mut summary) = (VerdictBuilder::new("deadlines"), Vec::new());
    for (name, limit, measure) in limits {
        let Some(limit) = limit else { continue };
        let mut times_ms = Vec::new();
        for fault in &history.faults {
            let Some(took) = measure(history, fault).map(Duration::from_nanos) else {
                continue;
            };
            times_ms.push(took.as_millis());
            if took > limit.0 {
                let what = format!("the {name} took {} ms", took.as_millis());
                judge.add_violation(violation(fault, &what, &[]));
            }
        }
        judge.add_checked(times_ms.len());
        if times_ms.is_empty() {
            judge.set_inconclusive(format!("no fault tested the {name}"));
        }
        summary.push(format!("{name} {times_ms:?} ms"));
    }
    (!summary.is_empty()).then(|| judge.finish(summary.join(", ")))
}

/// When writes were acknowledged from this time on, and the end of the history.
fn writes_from(history: &History, from_ns: u64) -> impl Iterator<Item = u64> {
    history
        .operations
        .iter()
        .filter(|one| one.is_ok() && one.is_linearizable() && one.consistency().is_none())
        .map(Operation::end_ns)
        .chain([history.ended_ns])
        .filter(move |at_ns| *at_ns >= from_ns)
}

fn outage(history: &History, fault: &Fault) -> Option<u64> {
    let until_ns = healed_ns(fault, history);
    let mut times = vec![fault.from_ns];
    times.extend(writes_from(history, fault.from_ns).map(|at_ns| at_ns.min(until_ns)));
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max()
}

fn takeover(history: &History, fault: &Fault) -> Option<u64> {
    if !fault.hit_leader || fault.nodes.len() > 1 {
        return None;
    }
    let successor = history.samples.iter().find(|one| {
        one.at_ns >= fault.from_ns && one.state == NodeState::Leader && fault.nodes != [one.node]
    });
    let elected_ns = successor.map_or(history.ended_ns, |one| one.at_ns);
    Some(writes_from(history, elected_ns).min()? - fault.from_ns)
}

fn resumption(history: &History, fault: &Fault) -> Option<u64> {
    let until_ns = fault.until_ns?;
    Some(writes_from(history, until_ns).min()? - until_ns)
}
