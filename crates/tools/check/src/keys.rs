//! Groups the operations of a history by secret.

use crate::{Action, History, Operation, Outcome, Seen};
use std::collections::BTreeMap;

/// All operations on one secret.
#[derive(Default)]
pub(crate) struct Key<'a> {
    /// Writes that were acknowledged or may have taken effect.
    pub(crate) puts: Vec<Put<'a>>,
    /// Writes that certainly had no effect.
    pub(crate) refused: Vec<Put<'a>>,
    /// Deletes that were acknowledged or may have taken effect.
    pub(crate) deletes: Vec<&'a Operation>,
    /// Successful reads of the latest version, at any consistency.
    pub(crate) reads: Vec<Read<'a>>,
    /// Successful reads of a specific version.
    pub(crate) version_reads: Vec<(u64, Read<'a>)>,
}

/// A write of a value.
#[derive(Clone, Copy)]
pub(crate) struct Put<'a> {
    pub(crate) op: &'a Operation,
    pub(crate) value: u64,
    pub(crate) cas: Option<u64>,
}

impl Put<'_> {
    /// The version in the response.
    pub(crate) fn version(&self) -> Option<u64> {
        self.op.seen().and_then(|seen| seen.version)
    }

    /// The required version, if the write was refused because that version was not the latest.
    pub(crate) fn mismatched(&self) -> Option<u64> {
        self.cas.filter(|_| self.op.outcome == Outcome::CasMismatch)
    }
}

/// A successful read.
#[derive(Clone, Copy)]
pub(crate) struct Read<'a> {
    pub(crate) op: &'a Operation,
    pub(crate) seen: &'a Seen,
}

/// Groups a history by secret.
pub(crate) fn by_key(history: &History) -> BTreeMap<u64, Key<'_>> {
    let mut keys: BTreeMap<u64, Key<'_>> = BTreeMap::new();
    for op in &history.operations {
        let read = op.seen().map(|seen| Read { op, seen });
        match op.action {
            Action::Put { key, value, cas } => {
                let key = keys.entry(key).or_default();
                let puts = if op.may_have_happened() { &mut key.puts } else { &mut key.refused };
                puts.push(Put { op, value, cas });
            }
            Action::Delete { key } if op.may_have_happened() => {
                keys.entry(key).or_default().deletes.push(op);
            }
            Action::Get { key, .. } => {
                keys.entry(key).or_default().reads.extend(read);
            }
            Action::GetVersion { key, version, .. } => {
                let reads = &mut keys.entry(key).or_default().version_reads;
                reads.extend(read.map(|read| (version, read)));
            }
            _ => {}
        }
    }
    keys
}
