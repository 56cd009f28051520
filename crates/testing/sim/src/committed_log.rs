//! Stores every entry that was ever committed, and checks that nodes still have it.
//!
//! Nodes purge their logs. This log keeps everything, so that acknowledged writes can be looked up after the run.

use crate::evidence;
use crate::node::{Running, stored_entries};
use bytes::Bytes;
use holdfast_check::{Canaries, NodeLog, Nonces};
use std::collections::BTreeMap;
use std::task::Poll;

/// Number of committed entries that the log of a new leader is compared with.
const LEADER_ENTRIES: u64 = 256;
/// How long a node may keep conflicting entries while it installs a snapshot, in nanoseconds.
const MISMATCH_NS: u64 = 1_000_000_000;
/// The node id of this log in a history.
const COMMITTED_LOG_ID: u64 = 0;

/// All committed entries by index, with the term in which each was first known to be committed.
#[derive(Default)]
pub(crate) struct CommittedLog {
    entries: BTreeMap<u64, (Bytes, u64)>,
    mismatches: Vec<Mismatch>,
}

/// An entry of a node that differs from the committed one at its index. This is allowed for a short time: a node that
/// installs a snapshot learns the committed index before it drops its own entries.
struct Mismatch {
    process: ProcessId,
    index: u64,
    entry: Bytes,
    until_ns: u64,
}

/// Identifies a process of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub(crate) node: u64,
    pub(crate) life: u64,
}

/// The entry of a process at an index, unless the process is paused.
pub(crate) fn held_entry(running: Option<&Running>, index: u64) -> Poll<Option<Bytes>> {
    match running {
        Some(running) if running.process.is_paused() => Poll::Pending,
        Some(running) => {
            let entry = stored_entries(running, index, index + 1).pop();
            Poll::Ready(entry.map(|(_, bytes)| bytes))
        }
        None => Poll::Ready(None),
    }
}

impl CommittedLog {
    /// Compares the entries `from..to` of a node, which it knows to be committed, with this log. Returns the newly
    /// committed entries by index.
    pub(crate) fn compare(
        &mut self,
        process: ProcessId,
        running: &Running,
        from: u64,
        to: u64,
        now_ns: u64,
    ) -> Vec<(u64, Bytes)> {
        let term = running.glance().term;
        let mut new_entries = Vec::new();
        for (index, entry) in stored_entries(running, from, to) {
            let (known, _) = self.entries.entry(index).or_insert_with(|| {
                new_entries.push((index, entry.clone()));
                (entry.clone(), term)
            });
            if *known != entry {
                let until_ns = now_ns + MISMATCH_NS;
                self.mismatches.push(Mismatch { process, index, entry, until_ns });
            }
        }
        new_entries
    }

    /// Describes each mismatch that persists after the allowed time. `held` returns what a process has at an index, see
    /// [`held_entry`].
    pub(crate) fn confirm_mismatches(
        &mut self,
        now_ns: u64,
        held: impl Fn(ProcessId, u64) -> Poll<Option<Bytes>>,
    ) -> Vec<String> {
        let mut wrong = Vec::new();
        self.mismatches.retain_mut(|mismatch| {
            if mismatch.until_ns > now_ns {
                return true;
            }
            match held(mismatch.process, mismatch.index) {
                // A paused process had no time to fix it.
                Poll::Pending => mismatch.until_ns = now_ns + MISMATCH_NS,
                Poll::Ready(Some(entry)) if entry == mismatch.entry => wrong.push(format!(
                    "node {} still has a different entry at committed index {}",
                    mismatch.process.node, mismatch.index
                )),
                Poll::Ready(_) => {}
            }
            mismatch.until_ns > now_ns
        });
        wrong
    }

    /// Returns this log in the form of a node's log, starting after the last gap. A gap occurs if no node still had
    /// an entry when it was read.
    pub(crate) fn log(&self) -> NodeLog {
        let indexes = self.entries.keys().rev();
        let first = indexes
            .copied()
            .reduce(|after, index| if index + 1 == after { index } else { after })
            .unwrap_or(0);
        let whole = self.entries.range(first..);
        NodeLog {
            node: COMMITTED_LOG_ID,
            purged: first.saturating_sub(1),
            committed: self.entries.last_key_value().map_or(0, |(index, _)| *index),
            records: whole
                .filter_map(|(index, (entry, _))| evidence::record((*index, entry.clone())))
                .collect(),
        }
    }

    /// The entries after an index.
    pub(crate) fn after(&self, index: u64) -> impl DoubleEndedIterator<Item = (u64, &Bytes)> {
        self.entries.range(index + 1..).map(|(index, (entry, _))| (*index, entry))
    }

    /// Adds the nonces of all records ever written.
    pub(crate) fn add_nonces(&self, nonces: &mut Nonces) {
        for (entry, _) in self.entries.values() {
            evidence::add_entry(nonces, entry.clone());
        }
    }

    /// Searches every entry, including those purged by all nodes.
    pub(crate) fn search(&self, canaries: &mut Canaries) {
        for (index, (entry, _)) in &self.entries {
            canaries.scan(&format!("entry {index} of the log"), entry);
        }
        canaries.end_place();
    }

    /// Finds an entry committed in an earlier term that a new leader does not have.
    pub(crate) fn missing(&self, node: u64, running: &Running) -> Option<String> {
        let glance = running.glance();
        let last = self.last_before(glance.term)?;
        let from = last.saturating_sub(LEADER_ENTRIES);
        let own = stored_entries(running, from, last + 1).into_iter().collect();
        let index = self.first_missing((glance.term, glance.applied), last, &own)?;
        Some(format!("node {node} became leader without committed entry {index}"))
    }

    /// The last entry committed before a term.
    fn last_before(&self, term: u64) -> Option<u64> {
        let (index, _) = self.entries.iter().rev().find(|(_, (_, of))| *of < term)?;
        Some(*index)
    }

    /// The first entry that was committed before `term` and is missing from the leader's entries `own`. `applied` is
    /// the index that the leader has applied.
    fn first_missing(
        &self,
        (term, applied): (u64, u64),
        last: u64,
        own: &BTreeMap<u64, Bytes>,
    ) -> Option<u64> {
        let Some((begins, _)) = own.first_key_value() else {
            return (applied < last).then_some(last);
        };
        // Entries before the first one are purged; all later ones must be present.
        let mut earlier = self.entries.range(*begins..).filter(|(_, (_, of))| *of < term);
        let (index, _) = earlier.find(|(index, (entry, _))| own.get(index) != Some(entry))?;
        Some(*index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(content: u64) -> Bytes {
        content.to_be_bytes().to_vec().into()
    }

    /// Entries 1 to 3, committed in term 1.
    fn committed_log() -> CommittedLog {
        CommittedLog {
            entries: (1..=3).map(|index| (index, (entry(index), 1))).collect(),
            mismatches: Vec::new(),
        }
    }

    #[test]
    fn missing_committed_entries_of_leader_are_found() {
        let log = committed_log();
        assert_eq!(log.last_before(1), None, "entries of its own term do not count");
        assert_eq!(log.last_before(2), Some(3));
        for (own, applied, missing) in [
            (&[(1, 1), (2, 2), (3, 3)][..], 0, None),
            // Some or all entries were purged.
            (&[(2, 2), (3, 3)], 0, None),
            (&[], 3, None),
            (&[], 2, Some(3)),
            (&[(1, 1), (2, 2)], 0, Some(3)),
            (&[(1, 1), (2, 9), (3, 3)], 0, Some(2)),
        ] {
            let own = own.iter().map(|(index, content)| (*index, entry(*content)));
            let found = log.first_missing((2, applied), 3, &own.collect());
            assert_eq!(found, missing);
        }
    }

    #[test]
    fn only_persistent_mismatches_are_reported() {
        for (held, reported) in [
            (Poll::Ready(Some(entry(9))), 1),
            // The entry was corrected or dropped.
            (Poll::Ready(Some(entry(3))), 0),
            (Poll::Ready(None), 0),
            (Poll::Pending, 0),
        ] {
            let mut log = committed_log();
            log.mismatches.push(Mismatch {
                process: ProcessId { node: 2, life: 1 },
                index: 3,
                entry: entry(9),
                until_ns: MISMATCH_NS,
            });
            let mut found = |now_ns| log.confirm_mismatches(now_ns, |_, _| held.clone()).len();
            assert_eq!(found(MISMATCH_NS - 1), 0, "too early");
            assert_eq!(found(MISMATCH_NS), reported, "{held:?}");
            assert_eq!(log.mismatches.len(), usize::from(held.is_pending()));
        }
    }
}
