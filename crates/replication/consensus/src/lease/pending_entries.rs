//! What the latest entries of this node's log may change. Any of them may be committed although this node does not know
//! it yet.

use holdfast_machine::{Command, Key, REVISION, ReadSet, is_revised};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Maximum total size in bytes of the keys of pending entries that a lease holder keeps. Beyond it, reads use the read
/// index until these entries are applied.
const KEY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The entries in `after + 1..=last`.
#[derive(Debug, Default)]
pub(super) struct Pending {
    after: u64,
    last: u64,
    /// The index of the last entry that names each key.
    written: BTreeMap<Key, u64>,
    key_bytes: usize,
    /// The highest time of an entry.
    time_ms: u64,
}

impl Pending {
    /// The index of the last entry in the log.
    pub(super) const fn last(&self) -> u64 {
        self.last
    }

    /// Starts again with a log that ends at `last`.
    pub(super) fn reset(&mut self, last: u64) {
        *self = Self { after: last, last, ..Self::default() };
    }

    /// Notes the next entry, with its encoded command if it has one.
    pub(super) fn note(&mut self, index: u64, command: Option<&[u8]>) {
        assert!(self.key_bytes <= KEY_BYTES_MAX, "the keys of pending entries are bounded");
        // A snapshot has replaced the entries in between.
        if index != self.last + 1 {
            self.reset(index.saturating_sub(1));
        }
        self.last = index;
        let Some(command) = command else {
            return;
        };
        let Some(command) = Command::borrow_from(command) else {
            return self.reset(index);
        };
        self.time_ms = self.time_ms.max(command.proposed_at_ms());
        if let Command::Transaction(transaction) = &command {
            for write in &transaction.writes {
                self.add(write.key(), index);
                if is_revised(write.key()) {
                    self.add(REVISION, index);
                }
            }
        }
        if self.key_bytes > KEY_BYTES_MAX {
            self.reset(index);
        }
    }

    fn add(&mut self, key: &[u8], index: u64) {
        match self.written.insert(key.to_vec(), index) {
            Some(earlier) => {
                assert!(earlier <= index, "no noted entry is beyond the end of the log")
            }
            None => self.key_bytes += key.len(),
        }
    }

    /// Forgets the entries up to this index. Older views can no longer be confirmed.
    pub(super) fn forget(&mut self, upto: u64) {
        if upto > self.after {
            self.after = upto;
            self.written.retain(|_, index| *index > upto);
            self.key_bytes = self.written.keys().map(Vec::len).sum();
        }
    }

    /// Whether an entry after `index` may change the result of these reads.
    pub(super) fn touches(&self, index: u64, reads: &ReadSet) -> bool {
        if index >= self.last {
            return false;
        }
        let is_written = |key: &Key| self.written.get(key).is_some_and(|at| *at > index);
        let has_written = |prefix: &Key| {
            let range = (Bound::Included(prefix.as_slice()), Bound::Unbounded);
            let keys = self.written.range::<[u8], _>(range);
            keys.take_while(|(key, _)| key.starts_with(prefix)).any(|(_, at)| *at > index)
        };
        index < self.after
            || reads.everything
            || reads.changes_at_ms.is_some_and(|ms| ms <= self.time_ms)
            || reads.keys.iter().any(is_written)
            || reads.prefixes.iter().any(has_written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_machine::{Delete, Transaction, Write};
    use holdfast_types::{Class, TxnId};

    /// Entry 11 deletes the key at time 500, and entry 12 is blank.
    fn pending(key: &[u8]) -> Pending {
        let command = Command::Transaction(Transaction {
            txn_id: TxnId::new(0, [1; 8]),
            proposed_at_ms: 500,
            asserts: Vec::new(),
            writes: vec![Write::Delete(Delete { key: key.to_vec(), replaces: 1 })],
        });
        let mut pending = Pending::default();
        pending.reset(10);
        pending.note(11, Some(command.to_bytes().as_slice()));
        pending.note(12, None);
        pending
    }

    fn reads(add: impl FnOnce(&mut ReadSet)) -> ReadSet {
        let mut reads = ReadSet::default();
        add(&mut reads);
        reads
    }

    #[test]
    fn entry_touches_its_rows_and_their_ranges_until_it_is_applied() {
        let pending = pending(b"\x01ab");
        for touched in [
            reads(|reads| reads.add_key(b"\x01ab")),
            reads(|reads| reads.add_prefix(b"\x01a")),
            reads(|reads| reads.add_deadline(500)),
        ] {
            assert!(pending.touches(10, &touched), "{touched:?}");
            assert!(!pending.touches(12, &touched), "{touched:?}");
        }
        for other in [
            reads(|reads| reads.add_key(b"\x01a")),
            reads(|reads| reads.add_prefix(b"\x01aa")),
            reads(|reads| reads.add_key(REVISION)),
            reads(|reads| reads.add_deadline(501)),
        ] {
            assert!(!pending.touches(10, &other), "{other:?}");
        }
    }

    #[test]
    fn change_of_a_policy_touches_the_revision() {
        let key = [&[1; 17][..], &(Class::Policy as u16).to_be_bytes()[..]].concat();
        assert!(pending(&key).touches(10, &reads(|reads| reads.add_key(REVISION))));
    }

    #[test]
    fn view_before_entries_that_are_not_known_is_touched() {
        let nothing = ReadSet::default();
        let mut pending = pending(b"\x01ab");
        assert!(pending.touches(9, &nothing) && !pending.touches(10, &nothing));
        pending.forget(11);
        assert!(pending.touches(10, &nothing) && !pending.touches(11, &nothing));
        pending.note(20, None);
        assert!(pending.touches(18, &nothing) && !pending.touches(19, &nothing));
        pending.note(21, Some(&b"\xff"[..]));
        assert!(pending.touches(20, &nothing));
    }

    #[test]
    #[should_panic = "no noted entry is beyond the end of the log"]
    fn key_of_a_truncated_entry_fails_an_assertion() {
        pending(b"\x01ab").add(b"\x01ab", 10);
    }
}
