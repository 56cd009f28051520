//! What a read under a lease depends on, and the status of read leases. See [`crate::Replica::confirm_read`].

use crate::command::Key;
use crate::revision::REVISION;
use crate::row::Space;
use holdfast_types::NodeId;

/// Maximum number of rows and ranges that a read under a lease records. A larger read is local only while no entry is
/// pending.
const RECORDED_MAX: usize = 4096;

/// Everything in a view that the result of a read depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadSet {
    /// Rows that were read, present or not.
    pub keys: Vec<Key>,
    /// Prefixes of ranges that were scanned.
    pub prefixes: Vec<Key>,
    /// The earliest cluster time at which the result may differ, milliseconds since the Unix epoch.
    pub changes_at_ms: Option<u64>,
    /// Any later entry may change the result.
    pub everything: bool,
}

impl ReadSet {
    /// Records the read of a row.
    pub fn add_key(&mut self, key: &[u8]) {
        if self.accepts(key) && self.keys.last().is_none_or(|last| last != key) {
            self.keys.push(key.to_vec());
        }
    }

    /// Records a scan of rows whose keys begin with `prefix`.
    pub fn add_prefix(&mut self, prefix: &[u8]) {
        if self.accepts(prefix) && self.prefixes.last().is_none_or(|last| last != prefix) {
            self.prefixes.push(prefix.to_vec());
        }
    }

    /// Records that the result may differ from this cluster time on.
    pub fn add_deadline(&mut self, time_ms: u64) {
        self.changes_at_ms = Some(self.changes_at_ms.map_or(time_ms, |ms| ms.min(time_ms)));
    }

    /// The machine writes its own rows although no entry names them. Only the revision follows from the keys of an entry.
    fn accepts(&mut self, key: &[u8]) -> bool {
        let is_in = |space: Space| key.first() == Some(&(space as u8));
        let is_named = is_in(Space::Record) || is_in(Space::System) || key == REVISION;
        self.everything |= !is_named || self.keys.len() + self.prefixes.len() >= RECORDED_MAX;
        !self.everything
    }
}

/// Read leases as this node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadLeaseStatus {
    /// Whether they are turned on in this node's configuration.
    pub enabled: bool,
    /// The members that hold one, ordered by id. Other nodes are listed by their last answer to a ping.
    pub holders: Vec<NodeId>,
    /// Reads that this node has answered under a lease since it started.
    pub local_reads: u64,
    /// Reads that began under a lease, but needed the read index after all.
    pub fallbacks: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_the_machine_depend_on_every_entry() {
        let mut reads = ReadSet::default();
        reads.add_key(REVISION);
        reads.add_prefix(&[Space::Record as u8, 7]);
        assert!(!reads.everything);
        reads.add_key(&[Space::Outcomes as u8, 7]);
        assert!(reads.everything);

        let mut reads = ReadSet::default();
        reads.add_prefix(&[]);
        assert!(reads.everything);
    }

    #[test]
    fn large_read_depends_on_every_entry() {
        let mut reads = ReadSet::default();
        for number in 0..=RECORDED_MAX {
            assert!(!reads.everything);
            reads.add_key(format!("\x01{number}").as_bytes());
        }
        assert!(reads.everything);
        assert_eq!(reads.keys.len(), RECORDED_MAX);
    }

    #[test]
    fn earliest_deadline_counts() {
        let mut reads = ReadSet::default();
        for time_ms in [30, 10, 20] {
            reads.add_deadline(time_ms);
        }
        assert_eq!(reads.changes_at_ms, Some(10));
    }
}
