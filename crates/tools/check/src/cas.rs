//! Checks that each write creates exactly one version, and a conditional one the version that it requires.

use crate::keys::{Put, by_key};
use crate::linearizability::{slots, unexplained};
use crate::verdict::{VerdictBuilder, by_operations, of_key};
use crate::versions::{Anomaly, Versions};
use crate::{Action, History, Operation, Verdict, Violation};
use std::collections::BTreeMap;

/// Checks conditional writes: an acknowledged write on version `v` created version `v + 1`, and no other write did.
#[must_use]
pub fn cas(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("cas");
    for (number, key) in by_key(history) {
        let is_conditional = |put: &&Put<'_>| put.cas.is_some() && put.op.is_ok();
        verdict.add_checked(key.puts.iter().filter(is_conditional).count());
        let anomalies = anomalies(&Versions::of(&key), &[Anomaly::Cas, Anomaly::Shared]);
        for violation in anomalies {
            verdict.add_violation(of_key(number, violation));
        }
    }
    let summary = format!(
        "{} conditional writes each created the version after the one they required",
        verdict.total()
    );
    verdict.finish(summary)
}

fn anomalies(versions: &Versions<'_>, kinds: &[Anomaly]) -> Vec<Violation> {
    let found = versions.anomalies.iter().filter(|(kind, _)| kinds.contains(kind));
    found.map(|(_, violation)| violation.clone()).collect()
}

/// Checks that no write is applied twice: no value has two versions, and there are no more versions than writes that
/// may have created them. The indexes of acknowledged writes differ.
#[must_use]
pub fn duplicates(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("duplicates");
    for (number, key) in by_key(history) {
        let versions = Versions::of(&key);
        verdict.add_checked(versions.known.len());
        let repeated = anomalies(&versions, &[Anomaly::Repeated]);
        let gap = unexplained(&versions, &slots::slots(&versions));
        for violation in repeated.into_iter().chain(gap) {
            verdict.add_violation(of_key(number, violation));
        }
    }
    shared_indexes(history, &mut verdict);
    let summary = format!("{} secret versions, each created by exactly one write", verdict.total());
    verdict.finish(summary)
}

/// Two writes that both changed something cannot have the same index.
fn shared_indexes(history: &History, verdict: &mut VerdictBuilder) {
    let mut at: BTreeMap<u64, &Operation> = BTreeMap::new();
    for op in &history.operations {
        if !matches!(op.action, Action::Put { .. } | Action::CreateToken { .. }) {
            continue;
        }
        if let Some(index) = op.index()
            && let Some(other) = at.insert(index, op)
        {
            let what = format!(
                "operations {} and {} were both acknowledged at index {index}",
                other.id, op.id
            );
            verdict.add_violation(by_operations(what, &[other, op]));
        }
    }
}
