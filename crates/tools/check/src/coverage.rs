//! Checks that a run exercised what it claims to test. Otherwise its other verdicts prove little.

use crate::verdict::{VerdictBuilder, by_nodes, count};
use crate::{Action, History, NodeState, Ruling, Verdict};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The minimum counts that a run claims to reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claims {
    /// Successful operations.
    pub operations: u64,
    /// Leader changes.
    pub leader_changes: u64,
    /// Acknowledged seals.
    pub seals: u64,
    /// Acknowledged revocations.
    pub revocations: u64,
    /// Linearizable reads served by followers.
    pub follower_reads: u64,
    /// Reads that were answered under a read lease.
    pub local_reads: u64,
    /// How often each kind of fault was injected with observable effect.
    pub faults: BTreeMap<String, u64>,
}

/// Compares a run with its claims. If a count is too low, the verdict is inconclusive and lists all missing counts.
#[must_use]
pub fn coverage(history: &History, claims: &Claims) -> Verdict {
    let answered = |wanted: fn(&Action) -> bool| {
        let all = history.operations.iter();
        count(all.filter(|op| op.is_ok() && wanted(&op.action)).count())
    };
    let leaders: BTreeSet<(u64, u64)> = history
        .samples
        .iter()
        .filter(|sample| sample.state == NodeState::Leader)
        .map(|sample| (sample.term, sample.node))
        .collect();
    let changes = count(leaders.len()).saturating_sub(1);
    let mut wants = vec![
        ("successful operations".to_owned(), answered(|_| true), claims.operations),
        ("leader changes".to_owned(), changes, claims.leader_changes),
        (
            "acknowledged seals".to_owned(),
            answered(|action| matches!(action, Action::Seal)),
            claims.seals,
        ),
        (
            "acknowledged revocations".to_owned(),
            answered(|action| matches!(action, Action::RevokeToken { .. })),
            claims.revocations,
        ),
    ];
    if claims.follower_reads > 0 {
        let reads = follower_reads(history);
        wants.push(("linearizable follower reads".to_owned(), reads, claims.follower_reads));
    }
    if claims.local_reads > 0 {
        let reads = count(history.operations.iter().filter(|op| op.is_local()).count());
        wants.push(("local reads".to_owned(), reads, claims.local_reads));
    }
    for (kind, least) in &claims.faults {
        let effective = |fault: &&crate::Fault| fault.verified && fault.kind == *kind;
        let seen = count(history.faults.iter().filter(effective).count());
        wants.push((format!("effective {kind} faults"), seen, *least));
    }
    let mut verdict = VerdictBuilder::new("coverage");
    verdict.add_checked(wants.len());
    for (what, seen, least) in &wants {
        if seen < least {
            let what = format!("{what}: {seen}, expected at least {least}");
            verdict.add_violation(by_nodes(what, None, &[]));
        }
    }
    let (short, operations) = (verdict.has_violations(), answered(|_| true));
    let mut verdict = verdict.finish(format!(
        "{operations} successful operations and {changes} leader changes; all claimed counts were reached"
    ));
    if short {
        verdict.ruling = Ruling::Inconclusive;
    }
    verdict
}

/// Counts linearizable reads served by a node that was a follower in its last sample before the read.
fn follower_reads(history: &History) -> u64 {
    let mut samples: BTreeMap<(u64, u64), NodeState> = BTreeMap::new();
    for sample in &history.samples {
        samples.insert((sample.node, sample.at_ns), sample.state);
    }
    let by_follower = |op: &&crate::Operation| {
        let before = samples.range((op.node, 0)..=(op.node, op.invoked_ns)).next_back();
        op.is_ok()
            && op.consistency() == Some(crate::Consistency::Linearizable)
            && before.is_some_and(|(_, state)| *state == NodeState::Follower)
    };
    count(history.operations.iter().filter(by_follower).count())
}
