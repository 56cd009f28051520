//! Determines which write created which version of a secret, from the responses to writers and readers.
//!
//! KV v2 numbers versions 1, 2, 3, … without gaps, so version order is the order in which writes took effect. If any
//! read, however stale, returned the value of a write with unknown outcome, that write happened at the version read.

use crate::keys::{Key, Put, Read};
use crate::verdict::by_operations;
use crate::{Operation, Violation};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// An inconsistency in the versions of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Anomaly {
    /// Two writes created the same version.
    Shared,
    /// One value has two versions.
    Repeated,
    /// A conditional write took effect at a version other than the required one.
    Cas,
    /// A value that was never written, or whose write was refused.
    Phantom,
}

/// One version.
#[derive(Clone, Copy, Default)]
pub(crate) struct Version<'a> {
    /// The write that created it, if known.
    pub(crate) put: Option<Put<'a>>,
    /// The first operation to return that proves that the version existed.
    pub(crate) shown_by: Option<&'a Operation>,
}

impl<'a> Version<'a> {
    fn add_evidence(&mut self, op: &'a Operation) {
        if self.shown_by.is_none_or(|first| op.end_ns() < first.end_ns()) {
            self.shown_by = Some(op);
        }
    }
}

/// The known versions of a secret.
pub(crate) struct Versions<'a> {
    pub(crate) known: BTreeMap<u64, Version<'a>>,
    /// Writes that may have taken effect but whose version is not known.
    pub(crate) unplaced: Vec<Put<'a>>,
    pub(crate) anomalies: Vec<(Anomaly, Violation)>,
    /// Linearizable reads without anomalies, with their result.
    pub(crate) reads: Vec<(Read<'a>, ReadResult)>,
    placed: HashMap<u64, u64>,
}

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadResult {
    /// A version and its value.
    Value(u64),
    /// A deleted version.
    Deleted(u64),
    /// The secret does not exist or is deleted; the response does not say which.
    AbsentOrDeleted,
    /// The secret never existed.
    NeverWritten,
}

impl<'a> Versions<'a> {
    pub(crate) fn of(key: &Key<'a>) -> Self {
        let mut versions = Self {
            known: BTreeMap::new(),
            unplaced: Vec::new(),
            anomalies: Vec::new(),
            reads: Vec::new(),
            placed: HashMap::new(),
        };
        let by_value: HashMap<u64, Put<'a>> = key.puts.iter().map(|p| (p.value, *p)).collect();
        let refused: HashMap<u64, Put<'a>> = key.refused.iter().map(|p| (p.value, *p)).collect();
        for put in &key.puts {
            if let Some(version) = put.version() {
                versions.place(*put, version, put.op);
            }
        }
        for read in &key.reads {
            versions.read(*read, &by_value, &refused, key.deletes.is_empty());
        }
        let unplaced = key.puts.iter().copied();
        versions.unplaced =
            unplaced.filter(|put| !versions.placed.contains_key(&put.value)).collect();
        versions
    }

    /// The highest known version.
    pub(crate) fn last(&self) -> u64 {
        self.known.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// Number of versions up to the last one without a known write.
    pub(crate) fn unexplained(&self) -> u64 {
        let explained = self.known.values().filter(|v| v.put.is_some()).count();
        self.last().saturating_sub(crate::verdict::count(explained))
    }

    /// The version of a value.
    pub(crate) fn of_value(&self, value: u64) -> Option<u64> {
        self.placed.get(&value).copied()
    }

    fn add_anomaly(&mut self, kind: Anomaly, what: String, operations: &[&Operation]) {
        self.anomalies.push((kind, by_operations(what, operations)));
    }

    /// Records that a write created a version, as shown by an operation. Returns whether this is consistent.
    fn place(&mut self, put: Put<'a>, number: u64, by: &'a Operation) -> bool {
        let before = self.placed.get(&put.value).copied();
        if let Some(before) = before.filter(|before| *before != number) {
            let what = format!(
                "write {} was applied twice: its value is at version {number} and at version {before}",
                put.op.id
            );
            self.add_anomaly(Anomaly::Repeated, what, &[put.op, by]);
            return false;
        }
        if number == 0 || put.cas.is_some_and(|cas| cas.checked_add(1) != Some(number)) {
            let what = format!(
                "write {} required version {} but created version {number}",
                put.op.id,
                put.cas.unwrap_or(0)
            );
            self.add_anomaly(Anomaly::Cas, what, &[put.op, by]);
            return false;
        }
        let version = self.known.entry(number).or_default();
        version.add_evidence(by);
        match version.put {
            Some(other) if other.op.id != put.op.id => {
                let what = format!(
                    "writes {} and {} both created version {number}: one of them is lost",
                    other.op.id, put.op.id
                );
                self.add_anomaly(Anomaly::Shared, what, &[other.op, put.op, by]);
                false
            }
            _ => {
                version.put = Some(put);
                self.placed.insert(put.value, number);
                true
            }
        }
    }

    fn read(
        &mut self,
        read: Read<'a>,
        by_value: &HashMap<u64, Put<'a>>,
        refused: &HashMap<u64, Put<'a>>,
        never_deleted: bool,
    ) {
        let op = read.op;
        let result = match (read.seen.value, read.seen.version) {
            (None, None) if never_deleted => ReadResult::NeverWritten,
            (None, None) => ReadResult::AbsentOrDeleted,
            (None, Some(0)) => ReadResult::NeverWritten,
            (None, Some(number)) => {
                self.known.entry(number).or_default().add_evidence(op);
                ReadResult::Deleted(number)
            }
            (Some(value), number) => {
                let Some(put) = by_value.get(&value) else {
                    if read.op.is_linearizable() {
                        self.phantom(op, refused.get(&value));
                    }
                    return;
                };
                let Some(number) = number.or_else(|| self.of_value(value)) else {
                    return;
                };
                if !self.place(*put, number, op) {
                    return;
                }
                ReadResult::Value(number)
            }
        };
        if read.op.is_linearizable() {
            self.reads.push((read, result));
        }
    }

    fn phantom(&mut self, op: &'a Operation, refused: Option<&Put<'a>>) {
        match refused {
            None => {
                let what = format!(
                    "read {} returned a value that was never written to this secret",
                    op.id
                );
                self.add_anomaly(Anomaly::Phantom, what, &[op]);
            }
            Some(put) => {
                let what = format!(
                    "read {} returned the value of write {}, which was refused",
                    op.id, put.op.id
                );
                self.add_anomaly(Anomaly::Phantom, what, &[put.op, op]);
            }
        }
    }
}

/// Matches versions without a known write with writes of unknown outcome. `latest` gives the latest time at which a
/// version can have been created. Returns the first version that no write can have created.
pub(crate) fn first_unexplained(
    versions: &Versions<'_>,
    latest: impl Fn(u64) -> u64,
) -> Option<u64> {
    let first = || (1..=versions.last()).find(|n| !is_explained(versions, *n));
    if versions.unexplained() > crate::verdict::count(versions.unplaced.len()) {
        return first();
    }
    // A conditional write fits only one version, so it is used there first. Of the unconditional writes the earliest
    // is used, which leaves the most choices for later versions.
    let mut conditional: BTreeSet<(u64, u64, u64)> = BTreeSet::new();
    let mut unconditional: Vec<u64> = Vec::new();
    for put in &versions.unplaced {
        match put.cas {
            Some(cas) => {
                conditional.insert((cas.saturating_add(1), put.op.invoked_ns, put.op.id));
            }
            None => unconditional.push(put.op.invoked_ns),
        }
    }
    unconditional.sort_unstable();
    let mut unconditional = unconditional.into_iter().peekable();
    for number in (1..=versions.last()).filter(|n| !is_explained(versions, *n)) {
        let latest = latest(number);
        let fits = (number, 0, 0)..=(number, latest, u64::MAX);
        if conditional.range(fits).next().is_some() {
            continue;
        }
        if unconditional.next_if(|invoked| *invoked <= latest).is_none() {
            return Some(number);
        }
    }
    None
}

fn is_explained(versions: &Versions<'_>, number: u64) -> bool {
    versions.known.get(&number).is_some_and(|v| v.put.is_some())
}
