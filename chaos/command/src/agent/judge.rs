//! Checks the calls of the clients behind the agent.

use super::driver::{Call, is_policy};
use super::load::LIBRARIES;
use holdfast_check::{
    History, Ruling, Verdict, VerdictBuilder, duplicates, linearizability, wgl_key,
};
use std::collections::BTreeMap;

/// Write, read and delete, of secrets and of policies.
const KINDS: usize = 6;
/// Limit of the search for one policy.
const STEPS_MAX: u64 = 10_000_000;

pub(crate) fn history<'a>(calls: impl IntoIterator<Item = &'a Call>) -> History {
    let operations = calls.into_iter().map(|call| call.operation.clone());
    History { operations: operations.collect(), ..History::default() }
}

/// Each library must have completed each kind of operation `minimum` times.
pub(crate) fn judge(calls: &[Call], minimum: u64) -> Vec<Verdict> {
    let secrets = history(calls.iter().filter(|call| !is_policy(call.key)));
    let mut verdicts = vec![
        errors(calls, minimum),
        duplicates(&secrets),
        linearizability(&secrets),
        policies(calls),
    ];
    for verdict in &mut verdicts {
        verdict.checker.insert_str(0, "agent-");
        for violation in &mut verdict.violations {
            // The report would look these up in the history of the usual workload.
            violation.operations.clear();
            violation.nodes.clear();
        }
    }
    verdicts
}

fn errors(calls: &[Call], minimum: u64) -> Verdict {
    let mut verdict = VerdictBuilder::new("errors");
    verdict.add_checked(calls.len());
    for library in LIBRARIES {
        let (mut counts, mut errors) = (BTreeMap::new(), Vec::new());
        for call in calls.iter().filter(|call| call.library == library) {
            match &call.error {
                Some(error) => errors.push((call.operation.id, error)),
                None => *counts.entry(&call.kind).or_insert(0) += 1,
            }
        }
        if let Some((id, error)) = errors.first() {
            let count = errors.len();
            let what = format!("{library} got {count} errors, first in operation {id}: {error:?}");
            verdict.add_violation(what.into());
        }
        if counts.len() < KINDS || counts.values().any(|count| *count < minimum) {
            verdict.set_inconclusive(format!("{library} completed only {counts:?}"));
        }
    }
    verdict.finish("no client behind the agent got an error")
}

/// Policies have no version numbers, so only the search can check them.
fn policies(calls: &[Call]) -> Verdict {
    let mut by_key: BTreeMap<u64, Vec<&Call>> = BTreeMap::new();
    for call in calls.iter().filter(|call| is_policy(call.key)) {
        by_key.entry(call.key).or_default().push(call);
    }
    let mut verdict = VerdictBuilder::new("policies");
    verdict.add_checked(by_key.len());
    for (key, calls) in by_key {
        match wgl_key(&history(calls), key, STEPS_MAX) {
            Ruling::Ok => {}
            Ruling::Violation => {
                verdict.add_violation(format!("policy {key} is not linearizable").into())
            }
            Ruling::Inconclusive => {
                verdict.set_inconclusive(format!("policy {key} exceeded the step limit"))
            }
        }
    }
    verdict.finish("the history of every policy is linearizable")
}
