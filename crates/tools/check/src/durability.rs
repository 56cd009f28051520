//! Checks that every acknowledged write is in the committed log, that no later response contradicts it, and that
//! older versions do not change.
//!
//! The reference is the merged log of all nodes up to the index that each knows to be committed. Later entries count
//! if a majority of nodes has them. Entries that were purged from all logs, and all entries if no logs are given, are
//! checked only by the reads after healing.

use crate::keys::{Key, Put, Read, by_key};
use crate::linearizability::index::always_writes;
use crate::verdict::{VerdictBuilder, by_nodes, by_operations, count, of_key};
use crate::{Action, History, LogRecord, Operation, Payload, Verdict};
use std::collections::BTreeMap;

/// Versions that a secret keeps by default. Older ones may be gone.
const KEPT: u64 = 10;

/// Checks acknowledged writes against logs, later writes and the reads after healing.
#[must_use]
pub fn durability(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("durability");
    let merged = MergedLog::of(history, &mut verdict);
    for op in &history.operations {
        if op.is_ok() && is_write(op) {
            verdict.add_checked(1);
            match (&merged, op.index()) {
                (Some(merged), Some(index)) => merged.check(op, index, &mut verdict),
                (Some(_), None) if always_writes(op) => verdict.set_inconclusive(format!(
                    "write {} was acknowledged without an index and cannot be looked up in the logs",
                    op.id
                )),
                _ => {}
            }
        }
    }
    let healed_ns = history.healed_ns.unwrap_or(u64::MAX);
    let mut final_reads = 0;
    for (number, key) in by_key(history) {
        let after_healing =
            |read: &&Read<'_>| read.op.is_linearizable() && read.op.invoked_ns >= healed_ns;
        let reads: Vec<Read<'_>> = key.reads.iter().filter(after_healing).copied().collect();
        final_reads += reads.len() + key.version_reads.len();
        check_writes(number, &key, &mut verdict);
        check_old_versions(number, &key, &mut verdict);
        for read in reads {
            check_read(number, &key, read, &mut verdict);
        }
    }
    if verdict.total() == 0 {
        verdict.set_inconclusive("no write was acknowledged");
    }
    if merged.is_none() && final_reads == 0 {
        verdict.set_inconclusive("there are no logs and no reads after healing to check against");
    }
    let basis = match (&merged, final_reads) {
        (None, reads) => format!("checked against {reads} reads after healing; no logs were given"),
        (Some(_), 0) => {
            "checked against the merged logs; nothing was read after healing".to_owned()
        }
        (Some(merged), reads) => format!(
            "checked against {} log entries and {reads} reads after healing",
            merged.committed.len()
        ),
    };
    let summary = format!("{} acknowledged writes, none lost; {basis}", verdict.total());
    verdict.finish(summary)
}

const fn is_write(op: &Operation) -> bool {
    matches!(
        op.action,
        Action::Put { .. }
            | Action::Delete { .. }
            | Action::CreateToken { .. }
            | Action::RevokeToken { .. }
    )
}

/// The committed entries of all nodes.
struct MergedLog<'a> {
    committed: BTreeMap<u64, &'a LogRecord>,
    /// The last index that any node knows to be committed, or that a majority of nodes has.
    last: u64,
    /// For each log, the purged and the committed index. The log must have every entry between the two.
    spans: Vec<(u64, u64)>,
}

impl<'a> MergedLog<'a> {
    fn of(history: &'a History, verdict: &mut VerdictBuilder) -> Option<Self> {
        if history.logs.is_empty() {
            return None;
        }
        let purged = history.logs.iter().map(|log| log.purged).max().unwrap_or(0);
        let known = history.logs.iter().map(|log| log.committed).max();
        let mut merged = Self {
            committed: BTreeMap::new(),
            last: known.unwrap_or(0).max(purged),
            spans: history.logs.iter().map(|log| (log.purged, log.committed)).collect(),
        };
        // After a loss, other entries are committed at the same indexes.
        for log in &history.logs {
            for record in log.records.iter().filter(|r| r.index <= log.committed) {
                let first = merged.committed.entry(record.index).or_insert(record);
                if first.hash != record.hash {
                    let (node, index) = (log.node, record.index);
                    let what =
                        format!("node {node} has a different committed entry at index {index}");
                    verdict.add_violation(by_nodes(what, None, &[node]));
                }
            }
        }
        merged.add_majority_entries(history);
        Some(merged)
    }

    /// Nodes persist the committed index only occasionally. Later entries are committed if a majority of nodes has
    /// them.
    fn add_majority_entries(&mut self, history: &'a History) {
        let mut holders: BTreeMap<(u64, &str), (u64, &LogRecord)> = BTreeMap::new();
        let last = self.last;
        for log in &history.logs {
            for record in log.records.iter().filter(|r| r.index > last) {
                let held =
                    holders.entry((record.index, record.hash.as_str())).or_insert((0, record));
                held.0 += 1;
            }
        }
        for (holding, record) in holders.into_values() {
            if holding * 2 > count(history.logs.len()) {
                self.last = self.last.max(record.index);
                self.committed.entry(record.index).or_insert(record);
            }
        }
    }

    /// Whether the entry at an index may be missing: some node purged it, and no node should still have it.
    fn was_purged(&self, index: u64) -> bool {
        let mut spans = self.spans.iter();
        let holds = |(purged, committed): &(u64, u64)| (*purged + 1..=*committed).contains(&index);
        !spans.clone().any(holds) && spans.any(|(purged, _)| index <= *purged)
    }

    fn check(&self, op: &Operation, index: u64, verdict: &mut VerdictBuilder) {
        let id = op.id;
        match self.committed.get(&index) {
            None if index > self.last => {
                let what = format!(
                    "write {id} was acknowledged at index {index}, but the committed log ends at {}",
                    self.last
                );
                verdict.add_violation(by_operations(what, &[op]));
            }
            None if !self.was_purged(index) => {
                let what = format!(
                    "write {id} was acknowledged at index {index}, but no node has a committed entry there"
                );
                verdict.add_violation(by_operations(what, &[op]));
            }
            Some(record)
                if always_writes(op) && !matches!(record.payload, Payload::Transaction { .. }) =>
            {
                let what = format!(
                    "write {id} was acknowledged at index {index}, but the entry there is not a transaction"
                );
                verdict.add_violation(by_operations(what, &[op]));
            }
            None | Some(_) => {}
        }
    }
}

/// Checks that no write creates a version that an earlier acknowledged write had already created, because the earlier
/// one would be lost.
fn check_writes(number: u64, key: &Key<'_>, verdict: &mut VerdictBuilder) {
    let puts = key.puts.iter().copied();
    let mut ended: Vec<(u64, Put<'_>)> =
        puts.filter_map(|put| Some((put.version()?, put))).collect();
    let mut invoked = ended.clone();
    ended.sort_by_key(|(_, put)| (put.op.end_ns(), put.op.id));
    invoked.sort_by_key(|(_, put)| (put.op.invoked_ns, put.op.id));
    let mut ended = ended.into_iter().peekable();
    let mut highest: Option<(u64, Put<'_>)> = None;
    let mut made: BTreeMap<u64, Put<'_>> = BTreeMap::new();
    for (version, put) in invoked {
        while let Some(earlier) = ended.next_if(|(_, earlier)| earlier.op.is_before(put.op)) {
            if highest.is_none_or(|(highest, _)| earlier.0 > highest) {
                highest = Some(earlier);
            }
        }
        let lost = highest
            .filter(|(highest, _)| *highest >= version)
            .or_else(|| made.get(&version).map(|other| (version, *other)));
        if let Some((older, other)) = lost {
            let what = format!(
                "secret {number}: version {older} of acknowledged write {} was lost: later write {} created version {version}",
                other.op.id, put.op.id
            );
            verdict.add_violation(by_operations(what, &[other.op, put.op]));
        }
        made.insert(version, put);
    }
}

/// Checks that a read after healing returns the acknowledged version and value, or a newer version.
fn check_read(number: u64, key: &Key<'_>, read: Read<'_>, verdict: &mut VerdictBuilder) {
    let before = |put: &&Put<'_>| put.op.is_ok() && put.op.is_before(read.op);
    let newest = key.puts.iter().filter(before).max_by_key(|p| p.version());
    let Some(newest) = newest else { return };
    let id = read.op.id;
    let lost = |put: &Put<'_>, how: String| {
        let what = format!("secret {number}: acknowledged write {} is lost: {how}", put.op.id);
        by_operations(what, &[put.op, read.op])
    };
    if read.seen.version.is_none() && read.seen.value.is_none() {
        if key.deletes.is_empty() {
            verdict.add_violation(lost(newest, format!("read {id} after healing found nothing")));
        }
        return;
    }
    let Some(version) = read.seen.version else {
        return;
    };
    if newest.version().is_some_and(|made| made > version) {
        let how = format!("read {id} after healing found only version {version}");
        verdict.add_violation(lost(newest, how));
        return;
    }
    let Some(value) = read.seen.value else { return };
    let same = key.puts.iter().find(|p| p.version() == Some(version));
    let Some(same) = same else { return };
    if same.value != value {
        let how = format!("read {id} after healing found another value at version {version}");
        verdict.add_violation(lost(same, how));
    }
    let deleted_by = key
        .deletes
        .iter()
        .find(|delete| delete.is_ok() && same.op.is_before(delete) && delete.is_before(read.op));
    if let Some(delete) = deleted_by {
        let what = format!(
            "secret {number}: acknowledged delete {} is lost: read {id} after healing found version {version}",
            delete.id
        );
        verdict.add_violation(by_operations(what, &[same.op, delete, read.op]));
    }
}

/// Checks reads of older versions. They must not change or disappear until the limit on kept versions removes them.
fn check_old_versions(number: u64, key: &Key<'_>, verdict: &mut VerdictBuilder) {
    for (version, read) in &key.version_reads {
        let id = read.op.id;
        let put = key.puts.iter().find(|put| put.version() == Some(*version));
        let written = |value| {
            key.puts.iter().filter(|put| put.version().is_none()).any(|put| put.value == value)
        };
        let what = match (put, read.seen.value) {
            (Some(put), Some(value)) if value != put.value => {
                let wrote = put.op.id;
                format!(
                    "version {version} was written by operation {wrote}, but operation {id} read a different value"
                )
            }
            (Some(put), None) if must_exist(key, put, *version, read.op) => {
                let wrote = put.op.id;
                format!(
                    "version {version} of acknowledged write {wrote} is lost: operation {id} found nothing"
                )
            }
            (None, Some(value)) if !written(value) => format!(
                "operation {id} read a value at version {version} that no write with unknown outcome can have written"
            ),
            _ => continue,
        };
        let operations: Vec<&Operation> =
            put.map(|put| put.op).into_iter().chain([read.op]).collect();
        verdict.add_violation(of_key(number, by_operations(what, &operations)));
    }
}

/// Whether an acknowledged version must still exist at the time of the read.
fn must_exist(key: &Key<'_>, put: &Put<'_>, version: u64, read: &Operation) -> bool {
    let highest = key.puts.iter().filter_map(Put::version).max().unwrap_or(0);
    // Writes with unknown outcome may have created versions that were never acknowledged.
    let unacknowledged = key.puts.iter().filter(|put| put.version().is_none());
    let newer = key.puts.iter().filter(|other| other.version() > Some(version));
    let replaced_ns = newer.map(|newer| newer.op.end_ns()).min();
    // A delete that may have taken effect while this version was the latest.
    let deletes = |delete: &&Operation| {
        !delete.is_before(put.op) && replaced_ns.is_none_or(|end_ns| delete.invoked_ns <= end_ns)
    };
    read.is_linearizable()
        && put.op.is_before(read)
        && highest + count(unacknowledged.count()) < version + KEPT
        && !key.deletes.iter().any(deletes)
}
