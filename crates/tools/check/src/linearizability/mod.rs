//! Checks that the operations on each secret are linearizable: each takes effect at one moment between its invocation
//! and its response.
//!
//! Version numbers fix the order of the writes, so no search is needed: sorting suffices for any number of
//! operations. Responses that carry a log index are also checked against the order of indexes across all secrets
//! (`index.rs`). A write with unknown outcome may take effect at any time after it was sent, or never, and is never
//! dropped.

pub(crate) mod deletes;
pub(crate) mod index;
pub(crate) mod slots;
#[cfg(test)]
mod tests;

use crate::keys::{Key, Put, by_key};
use crate::verdict::{VerdictBuilder, by_operations, of_key};
use crate::versions::{Versions, first_unexplained};
use crate::{Action, History, Operation, Verdict, Violation};
use slots::Slot;

const NAME: &str = "linearizability";

/// Checks linearizable reads and all writes of secrets.
#[must_use]
pub fn linearizability(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new(NAME);
    for (number, key) in by_key(history) {
        let reads = key.reads.iter().filter(|read| read.op.is_linearizable());
        verdict.add_checked(key.puts.len() + key.deletes.len() + reads.count());
        check_key(number, &key, &mut verdict);
    }
    let of_secrets = |op: &Operation| {
        let of_secret =
            matches!(op.action, Action::Put { .. } | Action::Delete { .. } | Action::Get { .. });
        of_secret && op.is_linearizable()
    };
    index::check_real_time(history, of_secrets, &mut verdict);
    if verdict.total() == 0 {
        verdict.set_inconclusive("no secret was written or read");
    }
    let summary = format!(
        "{} writes and reads have a linear order consistent with real time",
        verdict.total()
    );
    verdict.finish(summary)
}

fn check_key(number: u64, key: &Key<'_>, verdict: &mut VerdictBuilder) {
    let mut versions = Versions::of(key);
    for (_, violation) in std::mem::take(&mut versions.anomalies) {
        verdict.add_violation(of_key(number, violation));
    }
    let slots = slots::slots(&versions);
    let mut own = VerdictBuilder::new(NAME);
    if let Some((earlier, older, later, newer)) = slots::real_time_violation(&slots) {
        own.add_violation(out_of_order(earlier, older, later, newer));
    }
    if let Some(violation) = unexplained(&versions, &slots) {
        own.add_violation(violation);
    }
    deletes::check(key, &versions, &slots, &mut own);
    for put in &key.refused {
        if let Some(violation) = mismatch(*put, &versions, &slots) {
            own.add_violation(violation);
        }
    }
    index::check_key(key, true, &mut own);
    for violation in own.into_violations() {
        verdict.add_violation(of_key(number, violation));
    }
}

fn out_of_order(earlier: &Operation, older: u64, later: &Operation, newer: u64) -> Violation {
    let describe = |op: &Operation, version: u64| match op.action {
        Action::Get { .. } if version == 0 => format!("read {} found nothing", op.id),
        Action::Get { .. } => format!("read {} returned version {version}", op.id),
        _ => format!("write {} created version {version}", op.id),
    };
    let what = format!(
        "{}, although version {newer} was already visible in operation {}",
        describe(earlier, older),
        later.id
    );
    by_operations(what, &[later, earlier])
}

/// Finds a version that no write can have created.
pub(crate) fn unexplained(versions: &Versions<'_>, slots: &[Slot<'_>]) -> Option<Violation> {
    let number = first_unexplained(versions, |number| slots::latest_start_ns(slots, number))?;
    let after = versions.known.range(number..).next();
    let by = after.and_then(|(_, version)| version.shown_by.or(version.put.map(|put| put.op)));
    let what = format!("version {number} exists, but no write can have created it");
    Some(by_operations(what, &by.into_iter().collect::<Vec<_>>()))
}

/// Finds a write that was refused by check-and-set although the required version was the latest all the time.
fn mismatch(put: Put<'_>, versions: &Versions<'_>, slots: &[Slot<'_>]) -> Option<Violation> {
    let required = put.mismatched()?;
    let began_before = required == 0 || slots::latest_start_ns(slots, required) < put.op.invoked_ns;
    let end_ns = put.op.end_ns();
    if !began_before || required > versions.last() {
        return None;
    }
    // The next version may exist without being known, if a write with unknown outcome created it.
    let next = required < versions.last()
        || versions
            .unplaced
            .iter()
            .any(|put| put.op.invoked_ns <= end_ns && put.cas.is_none_or(|cas| cas == required));
    if next && slots::earliest_replacement_ns(slots, required) <= end_ns {
        return None;
    }
    let what = format!(
        "write {} was refused by check-and-set on version {required}, although that was the latest version",
        put.op.id
    );
    let upto = slots.partition_point(|slot| slot.number < required);
    let mut operations = vec![put.op];
    operations.extend(slots.get(upto).and_then(|slot| slot.write.first_returned));
    Some(by_operations(what, &operations))
}
