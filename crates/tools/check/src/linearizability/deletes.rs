//! Checks deletes. A delete's response does not name the deleted version, so this checks whether it can have deleted
//! any.
//!
//! Each delete fits into a range of slots, and both ends of the range grow with its time. Versions seen as deleted
//! are assigned in ascending order; each takes the fitting delete whose range ends first. This is exact for responses
//! that name versions. A read that returned neither version nor value only needs some delete that fits next to it;
//! the second algorithm (`wgl`) is exact for these too.

use super::slots::Slot;
use crate::keys::Key;
use crate::verdict::{VerdictBuilder, by_operations};
use crate::versions::{ReadResult, Versions};
use crate::{Operation, Violation};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A delete, or a read that found nothing, with the first and last slot that it fits into.
#[derive(Clone, Copy)]
struct Floating<'a> {
    op: &'a Operation,
    first: usize,
    last: usize,
}

fn float<'a>(op: &'a Operation, slots: &[Slot<'a>]) -> Floating<'a> {
    let end_ns = op.end_ns();
    let fit = slots.partition_point(|slot| slot.before.last_invoked_ns() <= end_ns);
    Floating {
        op,
        first: slots.partition_point(|slot| slot.after.first_returned_ns() < op.invoked_ns),
        last: fit.saturating_sub(1),
    }
}

pub(crate) fn check<'a>(
    key: &Key<'a>,
    versions: &Versions<'a>,
    slots: &[Slot<'a>],
    verdict: &mut VerdictBuilder,
) {
    let mut deletes: Vec<Floating<'a>> = key.deletes.iter().map(|op| float(op, slots)).collect();
    deletes.sort_by_key(|one| (one.op.invoked_ns, one.op.id));
    for one in deletes.iter().filter(|one| one.first > one.last) {
        verdict.add_violation(impossible_delete(*one, slots));
    }
    deletes.retain(|one| one.first <= one.last);
    check_deleted_versions(&deletes, slots, verdict);
    check_empty_reads(&deletes, versions, slots, verdict);
}

fn impossible_delete(one: Floating<'_>, slots: &[Slot<'_>]) -> Violation {
    let mut operations = vec![one.op];
    // The first operation returned before the delete and result this slot's version or a later one. The second was
    // invoked after the delete and still result a value.
    operations.extend(slots[one.first - 1].after.first_returned);
    operations.extend(slots[one.first].before.last_invoked);
    let what = format!(
        "delete {} was acknowledged, but the version that it must have deleted was still readable afterwards",
        one.op.id
    );
    by_operations(what, &operations)
}

/// Every version that was seen as deleted needs its own delete.
fn check_deleted_versions(
    deletes: &[Floating<'_>],
    slots: &[Slot<'_>],
    verdict: &mut VerdictBuilder,
) {
    let mut waiting = deletes.iter().enumerate().peekable();
    let mut fit: BinaryHeap<Reverse<(usize, usize)>> = BinaryHeap::new();
    for (at, slot) in slots.iter().enumerate() {
        let Some(seen) = slot.deleted_reads.first_returned else {
            continue;
        };
        while let Some((number, one)) =
            waiting.next_if(|(_, one)| one.first <= at && one.op.invoked_ns <= seen.end_ns())
        {
            fit.push(Reverse((one.last, number)));
        }
        while fit.peek().is_some_and(|Reverse((last, _))| *last < at) {
            fit.pop();
        }
        if fit.pop().is_none() {
            let what = format!(
                "read {} returned version {} as deleted, but no delete can have deleted it",
                seen.id, slot.number
            );
            verdict.add_violation(by_operations(what, &[seen]));
        }
    }
}

/// A read that found nothing fits before the first version or next to a delete.
fn check_empty_reads<'a>(
    deletes: &[Floating<'a>],
    versions: &Versions<'a>,
    slots: &[Slot<'a>],
    verdict: &mut VerdictBuilder,
) {
    // Deletes are sorted by first slot. This is the highest last slot among the deletes so far.
    let mut farthest = 0;
    let reach: Vec<usize> = deletes
        .iter()
        .map(|one| {
            farthest = farthest.max(one.last);
            farthest
        })
        .collect();
    for (read, result) in &versions.reads {
        if *result != ReadResult::AbsentOrDeleted {
            continue;
        }
        let one = float(read.op, slots);
        if one.first == 0 {
            continue;
        }
        let able = deletes.partition_point(|delete| {
            delete.first <= one.last && delete.op.invoked_ns <= read.op.end_ns()
        });
        let found =
            able.checked_sub(1).is_some_and(|at| one.first <= one.last && reach[at] >= one.first);
        if !found {
            let mut operations = vec![read.op];
            operations.extend(slots[one.first - 1].after.first_returned);
            let what = format!(
                "read {} found nothing, although a version existed and no delete can have deleted it",
                read.op.id
            );
            verdict.add_violation(by_operations(what, &operations));
        }
    }
}
