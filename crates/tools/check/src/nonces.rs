//! Checks that no nonce is used twice with the same key, by any node, even after disks were restored.

use crate::Verdict;
use crate::verdict::{VerdictBuilder, by_nodes};
use std::collections::BTreeMap;

/// Violations kept while records are added.
const REPEATS_MAX: u64 = 1_000;

/// All nonces seen so far. Contains only nonces and hashes, which are not secret.
#[derive(Default)]
pub struct Nonces {
    seen: BTreeMap<(u32, Vec<u8>, Vec<u8>), Vec<u8>>,
    repeats: Vec<(u32, u64)>,
    records: u64,
}

impl Nonces {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a record: the term of its key, a context that distinguishes keys of the same term (a namespace, or
    /// empty), its nonce, and a hash of the whole record. The same record may be added any number of times, for
    /// example from a log, a state and a backup of either.
    pub fn see(&mut self, key_term: u32, context: &[u8], nonce: &[u8], record_hash: &[u8]) {
        self.records += 1;
        let place = (key_term, context.to_vec(), nonce.to_vec());
        let first = self.seen.entry(place).or_insert_with(|| record_hash.to_vec());
        if first != record_hash && crate::verdict::count(self.repeats.len()) < REPEATS_MAX {
            self.repeats.push((key_term, self.records));
        }
    }

    /// The verdict so far. Inconclusive if no record was added.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let mut verdict = VerdictBuilder::new("nonces");
        verdict.add_checked(self.seen.len());
        for (term, record) in &self.repeats {
            let what = format!(
                "two different records share a nonce under key term {term}; the second is record number {record}"
            );
            verdict.add_violation(by_nodes(what, None, &[]));
        }
        if self.records == 0 {
            verdict.set_inconclusive("no encrypted record was found");
        }
        verdict.finish(format!(
            "{} records with {} nonces, none reused",
            self.records,
            self.seen.len()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ruling;

    #[test]
    fn only_different_records_with_one_nonce_are_violations() {
        let mut nonces = Nonces::new();
        assert_eq!(nonces.verdict().ruling, Ruling::Inconclusive);
        nonces.see(1, b"", &[7; 24], b"one");
        nonces.see(1, b"", &[7; 24], b"one");
        nonces.see(2, b"", &[7; 24], b"two");
        nonces.see(1, b"namespace", &[7; 24], b"three");
        assert_eq!(nonces.verdict().ruling, Ruling::Ok);
        assert_eq!(nonces.verdict().checked, 3);
        nonces.see(1, b"", &[7; 24], b"four");
        let verdict = nonces.verdict();
        assert_eq!(verdict.ruling, Ruling::Violation);
        assert!(verdict.summary.contains("key term 1"));
    }
}
