//! Checks that reads are as fresh as requested:
//!
//! - linearizable: the index is at least every index returned before the read started;
//! - at least `i`: the index is at least `i`, and all writes acknowledged at or before `i` are visible;
//! - bounded: everything acknowledged longer ago than the bound is visible;
//! - stale: any age, but the data must match the returned index.
//!
//! If a response reports its own age, that age is checked like a requested bound. Local reads have their own rule
//! (`local_reads.rs`).

use crate::keys::{Key, Put, Read, by_key};
use crate::linearizability::index::{self, Returned};
use crate::local_reads;
use crate::model::SLACK_MS;
use crate::verdict::{VerdictBuilder, by_operations, of_key};
use crate::versions::Versions;
use crate::{Action, Consistency, History, Operation, Verdict};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Checks reads of every consistency.
#[must_use]
pub fn stale_reads(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("stale-reads");
    for op in &history.operations {
        if let (Some(asked), true) = (op.consistency(), op.is_ok()) {
            verdict.add_checked(1);
            check_least(op, asked, &mut verdict);
        }
    }
    let reads = |op: &Operation| op.consistency().is_some();
    index::check_real_time(history, reads, &mut verdict);
    let keys = by_key(history);
    let returned = Returned::of(history);
    check_lists(history, &keys, &returned, &mut verdict);
    for (number, key) in &keys {
        let mut own = VerdictBuilder::new("stale-reads");
        index::check_key(key, false, &mut own);
        check_versions(key, &mut own);
        local_reads::check_key(key, &returned, &mut own);
        for violation in own.into_violations() {
            verdict.add_violation(of_key(*number, violation));
        }
    }
    let summary = format!(
        "{} reads were as fresh as requested (tolerance for bounded reads: {SLACK_MS} ms)",
        verdict.total()
    );
    verdict.finish(summary)
}

fn check_least(op: &Operation, asked: Consistency, verdict: &mut VerdictBuilder) {
    if let (Consistency::AtLeast { index: least }, Some(index)) = (asked, op.index())
        && index < least
    {
        let what = format!(
            "read {} requested index {least} or later, but was evaluated at index {index}",
            op.id
        );
        verdict.add_violation(by_operations(what, &[op]));
    }
}

/// A list includes every secret whose write it must reflect.
fn check_lists(
    history: &History,
    keys: &BTreeMap<u64, Key<'_>>,
    returned: &Returned<'_>,
    verdict: &mut VerdictBuilder,
) {
    // For each secret, the write that was acknowledged first.
    let first: Vec<(u64, &Operation)> = keys
        .iter()
        .filter_map(|(number, key)| {
            let acknowledged = key.puts.iter().filter(|put| put.op.is_ok());
            let first = acknowledged.min_by_key(|put| (put.op.end_ns(), put.op.id))?;
            Some((*number, first.op))
        })
        .collect();
    for op in &history.operations {
        let (Action::List { .. }, Some(seen)) = (&op.action, op.seen()) else {
            continue;
        };
        let named: BTreeSet<u64> = seen.keys.iter().copied().collect();
        for (number, put) in &first {
            if (op.must_reflect(put) || returned.binds(op, put)) && !named.contains(number) {
                let what = format!(
                    "list {} did not include secret {number}, which was written earlier",
                    op.id
                );
                verdict.add_violation(by_operations(what, &[put, op]));
            }
        }
    }
}

/// A read returns the newest version that it must reflect, or a later one.
fn check_versions(key: &Key<'_>, verdict: &mut VerdictBuilder) {
    let versions = Versions::of(key);
    for read in &key.reads {
        let visible =
            key.puts.iter().filter(|put| put.op.is_ok()).filter(|put| read.op.must_reflect(put.op));
        let newest = visible.max_by_key(|put| put.version());
        let Some((put, least)) = newest.and_then(|put| Some((put, put.version()?))) else {
            continue;
        };
        let returned = match (read.seen.version, read.seen.value) {
            (Some(version), _) => Some(version),
            (None, Some(value)) => versions.of_value(value),
            (None, None) => key.deletes.is_empty().then_some(0),
        };
        let Some(version) = returned.filter(|version| *version < least) else {
            continue;
        };
        let asked = match read.op.consistency() {
            Some(Consistency::AtLeast { index }) => format!("at least index {index}"),
            Some(Consistency::Bounded { millis }) => format!("at most {millis} ms old"),
            Some(Consistency::Stale) => "stale".to_owned(),
            _ => "linearizable".to_owned(),
        };
        let what = format!(
            "read {} ({asked}) returned version {version}, although write {} had already created version {least}",
            read.op.id, put.op.id
        );
        verdict.add_violation(by_operations(what, &[put.op, read.op]));
    }
}

/// Checks that reads of any consistency return only written data: no value that was never written, was refused or was
/// written later, and no name of a secret that was never written.
#[must_use]
pub fn phantoms(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("phantoms");
    let keys = by_key(history);
    for (number, key) in &keys {
        let written: HashMap<u64, Put<'_>> = key.puts.iter().map(|p| (p.value, *p)).collect();
        let refused: HashMap<u64, Put<'_>> = key.refused.iter().map(|p| (p.value, *p)).collect();
        verdict.add_checked(key.reads.len());
        for read in &key.reads {
            check_value(*number, *read, &written, &refused, &mut verdict);
        }
    }
    for op in &history.operations {
        if let (Action::List { .. }, Some(seen)) = (&op.action, op.seen()) {
            verdict.add_checked(1);
            for listed in &seen.keys {
                check_listed(*listed, op, &keys, &mut verdict);
            }
        }
    }
    let summary = format!("{} reads and lists returned only written data", verdict.total());
    verdict.finish(summary)
}

fn check_value(
    number: u64,
    read: Read<'_>,
    written: &HashMap<u64, Put<'_>>,
    refused: &HashMap<u64, Put<'_>>,
    verdict: &mut VerdictBuilder,
) {
    let (op, Some(value)) = (read.op, read.seen.value) else {
        return;
    };
    let id = op.id;
    if let Some(put) = written.get(&value) {
        if op.is_before(put.op) {
            let what = format!(
                "secret {number}: read {id} returned the value of write {} before that write started",
                put.op.id
            );
            verdict.add_violation(by_operations(what, &[op, put.op]));
        }
    } else if let Some(put) = refused.get(&value) {
        let what = format!(
            "secret {number}: read {id} returned the value of write {}, which was refused",
            put.op.id
        );
        verdict.add_violation(by_operations(what, &[put.op, op]));
    } else {
        let what =
            format!("secret {number}: read {id} returned a value that was never written to it");
        verdict.add_violation(by_operations(what, &[op]));
    }
}

fn check_listed(
    listed: u64,
    op: &Operation,
    keys: &BTreeMap<u64, Key<'_>>,
    verdict: &mut VerdictBuilder,
) {
    let puts = keys.get(&listed).map_or(&[][..], |key| &key.puts);
    if !puts.iter().any(|put| !op.is_before(put.op)) {
        let what =
            format!("list {} included secret {listed}, which cannot have been written yet", op.id);
        verdict.add_violation(by_operations(what, &[op]));
    }
}
