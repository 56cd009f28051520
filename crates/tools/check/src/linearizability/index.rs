//! Checks responses against the log indexes that they carry.
//!
//! The index of a write is the log position at which it was applied; the index of a read is the position at which it
//! was evaluated. All of them are committed. So a linearizable operation has at least the highest index returned
//! before it started, and a read returns exactly the state created by the writes up to its index.
//!
//! A local read may have a lower index, because its node need not have applied writes to other rows. For its own rows,
//! it must reflect the log up to that highest index (`local_reads.rs`).

use crate::keys::{Key, Put, Read};
use crate::verdict::{VerdictBuilder, by_operations};
use crate::{Action, History, Operation};
use std::collections::BTreeMap;

/// The highest index in any response, over time.
pub(crate) struct Returned<'a> {
    /// The time of each response, and of all responses up to it, the one with the highest index.
    highest: Vec<(u64, &'a Operation)>,
}

impl<'a> Returned<'a> {
    pub(crate) fn of(history: &'a History) -> Self {
        let indexed = |op: &&Operation| op.index().is_some() && op.returned_ns.is_some();
        let indexed = history.operations.iter().filter(indexed);
        let mut highest: Vec<(u64, &Operation)> = indexed.map(|op| (op.end_ns(), op)).collect();
        highest.sort_by_key(|(end_ns, op)| (*end_ns, op.id));
        for at in 1..highest.len() {
            if highest[at].1.index() <= highest[at - 1].1.index() {
                highest[at].1 = highest[at - 1].1;
            }
        }
        Self { highest }
    }

    /// The operation with the highest index among those that ended before this time.
    pub(crate) fn before(&self, at_ns: u64) -> Option<&'a Operation> {
        let ended = self.highest.partition_point(|(end_ns, _)| *end_ns < at_ns);
        ended.checked_sub(1).map(|at| self.highest[at].1)
    }

    /// Whether `op` is a local read that must reflect `other`, because some response had shown the log up to the index
    /// of `other` before the read started.
    pub(crate) fn binds(&self, op: &Operation, other: &Operation) -> bool {
        let shown = || self.before(op.invoked_ns).and_then(Operation::index);
        op.is_local() && other.index().is_some_and(|index| Some(index) <= shown())
    }
}

/// Checks that no selected operation has a lower index than one that it must reflect because of its time. The age that a
/// response reports counts like a requested one. Local reads are exempt.
pub(crate) fn check_real_time(
    history: &History,
    selects: impl Fn(&Operation) -> bool,
    verdict: &mut VerdictBuilder,
) {
    let returned = Returned::of(history);
    let selects = |op: &Operation| selects(op) && (always_writes(op) || !op.is_local());
    for op in history.operations.iter().filter(|op| selects(op)) {
        let reported = op.seen().and_then(|seen| op.earlier_ns(seen.age_ms?));
        let since_ns = op.since_ns().max(reported).unwrap_or(0);
        let (Some(before), Some(index)) = (returned.before(since_ns), op.index()) else {
            continue;
        };
        let Some(least) = before.index() else {
            continue;
        };
        if index < least || index == least && always_writes(op) {
            let when =
                if op.is_linearizable() { "it started" } else { "its requested or reported age" };
            let what = format!(
                "operation {} was evaluated at index {index}, although operation {} had returned index {least} before {when}",
                op.id, before.id
            );
            verdict.add_violation(by_operations(what, &[before, op]));
        }
    }
}

/// Whether the operation always writes. Deleting nothing or revoking a revoked token writes nothing and returns the
/// index of the lookup.
pub(crate) const fn always_writes(op: &Operation) -> bool {
    matches!(op.action, Action::Put { .. } | Action::CreateToken { .. })
}

/// Checks that reads return what the writes up to their index created, either for linearizable reads or for all
/// others.
pub(crate) fn check_key(key: &Key<'_>, linearizable: bool, verdict: &mut VerdictBuilder) {
    let writes = writes(key, linearizable, verdict);
    let deletes: BTreeMap<u64, &Operation> =
        key.deletes.iter().filter_map(|op| Some((op.index()?, *op))).collect();
    for read in &key.reads {
        if read.op.is_linearizable() == linearizable
            && let Some(index) = read.op.index()
        {
            check_read(*read, index, &writes, &deletes, key.deletes.is_empty(), verdict);
        }
    }
}

/// Collects acknowledged writes by index. The versions of a secret must increase with the index.
fn writes<'a>(
    key: &Key<'a>,
    report: bool,
    verdict: &mut VerdictBuilder,
) -> BTreeMap<u64, (u64, Put<'a>)> {
    let mut writes: BTreeMap<u64, (u64, Put<'a>)> = BTreeMap::new();
    for put in &key.puts {
        let (Some(index), Some(version)) = (put.op.index(), put.version()) else {
            continue;
        };
        if let Some((_, other)) = writes.insert(index, (version, *put))
            && report
        {
            let what = format!(
                "writes {} and {} were both acknowledged at index {index}",
                other.op.id, put.op.id
            );
            verdict.add_violation(by_operations(what, &[other.op, put.op]));
        }
    }
    let mut before: Option<(u64, Put<'a>)> = None;
    for (version, put) in writes.values().filter(|_| report) {
        if let Some((older, other)) = before
            && older >= *version
        {
            let what = format!(
                "in log order, write {} created version {version} after write {} created version {older}",
                put.op.id, other.op.id
            );
            verdict.add_violation(by_operations(what, &[other.op, put.op]));
        }
        before = Some((*version, *put));
    }
    writes
}

fn check_read(
    read: Read<'_>,
    index: u64,
    writes: &BTreeMap<u64, (u64, Put<'_>)>,
    deletes: &BTreeMap<u64, &Operation>,
    never_deleted: bool,
    verdict: &mut VerdictBuilder,
) {
    let id = read.op.id;
    let last = writes.range(..=index).next_back();
    let next = index.checked_add(1).and_then(|from| writes.range(from..).next());
    let version = match (read.seen.version, read.seen.value) {
        (Some(version), _) => version,
        (None, Some(_)) => return,
        // The secret did not exist or was deleted. Without deletes it did not exist.
        (None, None) if never_deleted => 0,
        (None, None) => return,
    };
    if let Some((_, (newer, put))) = last
        && *newer > version
    {
        let what = format!(
            "read {id} at index {index} returned version {version}, although write {} had created version {newer} at or before that index",
            put.op.id
        );
        verdict.add_violation(by_operations(what, &[put.op, read.op]));
    }
    if let Some((_, (newer, put))) = next
        && *newer <= version
    {
        let what = format!(
            "read {id} at index {index} returned version {version}, which write {} created later in the log",
            put.op.id
        );
        verdict.add_violation(by_operations(what, &[put.op, read.op]));
    }
    let Some((at, (made, put))) = last.filter(|_| read.seen.value.is_some()) else {
        return;
    };
    if *made == version
        && let Some((_, delete)) = deletes.range(*at..=index).next_back()
    {
        let what = format!(
            "read {id} at index {index} returned version {version}, although delete {} had deleted it at or before that index",
            delete.id
        );
        verdict.add_violation(by_operations(what, &[put.op, delete, read.op]));
    }
}
