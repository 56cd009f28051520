//! Checks local reads, which a node answers under its read lease.
//!
//! Their index and age describe only the rows that they read, so their index may be lower than one that was returned
//! earlier. But once any response, even that of a stale read, has shown the log up to an index, no local read may return
//! what an entry up to that index replaced. This holds even if the write of that entry was never acknowledged.

use crate::keys::{Key, Read};
use crate::linearizability::index::Returned;
use crate::verdict::{VerdictBuilder, by_operations};
use crate::{Action, Operation};

/// Checks the local reads of one secret.
pub(crate) fn check_key(key: &Key<'_>, returned: &Returned<'_>, verdict: &mut VerdictBuilder) {
    let writes = key.puts.iter().map(|put| put.op).chain(key.deletes.iter().copied());
    let mut all: Vec<&Operation> = writes
        .chain(key.reads.iter().map(|read| read.op))
        .filter(|op| op.index().is_some())
        .collect();
    all.sort_by_key(|op| (op.index(), op.id));
    for read in key.reads.iter().filter(|read| read.op.is_local()) {
        // What lies at or before the read's own index is checked as for every read.
        let later = all.partition_point(|op| op.index() <= read.op.index());
        let later = all[later..].iter().copied();
        let mut shown = later.take_while(|other| returned.binds(read.op, other));
        if let Some(other) = shown.find(|other| supersedes(other, *read)) {
            let what = format!(
                "local read {} missed the change in operation {}, although the log had been visible up to there before the read started",
                read.op.id, other.id
            );
            verdict.add_violation(by_operations(what, &[other, read.op]));
        }
    }
}

/// Whether an operation at a later index proves that the secret no longer was as the read returned it.
fn supersedes(other: &Operation, read: Read<'_>) -> bool {
    let Some(seen) = other.seen() else {
        return false;
    };
    let has_newer_version = read.seen.version.is_some() && seen.version > read.seen.version;
    let is_put = matches!(other.action, Action::Put { .. });
    let lost_its_value = read.seen.value.is_some() && seen.value.is_none();
    is_put || has_newer_version || lost_its_value
}
