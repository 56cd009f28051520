//! Values that are derived from mounts, policies and namespaces, and kept until one of these changes. See
//! [`holdfast_machine::REVISION`].

use crate::cache::Cached;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Key, REVISION, is_revised};
use holdfast_types::NamespaceId;
use holdfast_types::limits::TXN_ASSERTS_MAX;
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Log entries for which the revision must have stayed the same before a transaction asserts it. While policies are being
/// written one after another, that would only cause conflicts.
const QUIET_ENTRIES: u64 = 16;

/// Rows that were read, with the indexes at which they were written.
pub(crate) type Reads = BTreeMap<Key, u64>;

struct Derived<T> {
    value: Arc<T>,
    reads: Arc<Reads>,
}

impl Txn {
    /// The revision that this transaction sees. `None` before format 5, and if it changes the revision itself.
    fn revision(&self) -> Result<Option<u64>, TxnError> {
        if self.writes.keys().any(|key| is_revised(key)) {
            return Ok(None);
        }
        Ok(Some(self.view.written_at(REVISION)?).filter(|at| *at > 0))
    }

    /// The value that `make` computes in a namespace for these names, from a cache if possible. The commit verifies what it
    /// was computed from, in both cases.
    ///
    /// The value must depend on nothing but its type, the names, and records that `make` reads one by one: not on the
    /// time, and not on a listing. It is kept only if all these are mounts, policies or namespaces. `make` also returns
    /// its size in bytes.
    ///
    /// # Errors
    /// Those of `make`, and when the disk fails or the namespace does not exist.
    pub fn derive<T: Any + Send + Sync>(
        &mut self,
        namespace: NamespaceId,
        names: &[String],
        make: impl FnOnce(&mut Self) -> Result<(T, usize), TxnError>,
    ) -> Result<Arc<T>, TxnError> {
        // A kept value does not reflect the writes of this transaction.
        let changes_any = self.writes.keys().any(|key| is_revised(key));
        let Some(revision) = self.revision()?.filter(|_| !changes_any) else {
            return Ok(Arc::new(make(self)?.0));
        };
        // Not in `make`, which would not read them if this transaction has them already.
        self.namespace_keys(namespace)?;
        let key = cache_key(namespace, names);
        if let Some(hit) = self.keys.cache.get::<Derived<T>>(&key, revision) {
            self.derived.push(Arc::clone(&hit.reads));
            return Ok(Arc::clone(&hit.value));
        }
        // A record that is being written is not noted as read.
        let (before, is_complete) = (std::mem::take(&mut self.asserts), !self.has_writes());
        let made = make(self);
        let reads = Arc::new(std::mem::replace(&mut self.asserts, before));
        self.derived.push(Arc::clone(&reads));
        let (value, bytes) = made?;
        let value = Arc::new(value);
        if is_complete && reads.keys().all(|key| is_revised(key)) {
            let bytes = bytes + reads.keys().map(Vec::len).sum::<usize>();
            let value = Arc::clone(&value);
            let cached = Cached::new(revision, bytes, Arc::new(Derived { value, reads }));
            self.keys.cache.put(key, cached);
        }
        Ok(value)
    }

    /// The rows that it read and does not write, in the order of their keys.
    pub(crate) fn read_set(&self, keep: impl Fn(&[u8]) -> bool) -> Vec<(Key, u64)> {
        let all = std::iter::once(&self.asserts).chain(self.derived.iter().map(|reads| &**reads));
        let used = self.optional.iter().filter_map(|read| read.if_used());
        let kept = all
            .flatten()
            .chain(used)
            .filter(|(key, _)| keep(key))
            .filter(|(key, _)| !self.writes.contains_key(*key));
        let mut rows: Vec<(Key, u64)> = kept.map(|(key, at)| (key.clone(), *at)).collect();
        rows.sort_unstable();
        rows.dedup();
        rows
    }

    /// What the commit must verify. The revision stands for the rows that it covers, so a log entry does not grow with the
    /// caller's policies. But a linearizable transaction names each row: after a conflict, a request is evaluated in one,
    /// and then conflicts only if what it has read changes.
    pub(crate) fn commit_asserts(&self) -> Result<Vec<(Key, u64)>, TxnError> {
        let is_quiet = |revision: &u64| self.index() >= revision + QUIET_ENTRIES;
        let reads_any = !self.derived.is_empty() || self.asserts.keys().any(|key| is_revised(key));
        let revision =
            self.revision()?.filter(is_quiet).filter(|_| reads_any && !self.is_linearizable());
        let mut asserts = self.read_set(|key| revision.is_none() || !is_revised(key));
        asserts.extend(revision.map(|revision| (REVISION.to_vec(), revision)));
        if asserts.len() > TXN_ASSERTS_MAX {
            return Err(TxnError::TooLarge("transaction"));
        }
        Ok(asserts)
    }
}

/// It begins with byte 0, so it is not the key of a row.
fn cache_key(namespace: NamespaceId, names: &[String]) -> Key {
    let bytes: usize = names.iter().map(|name| size_of::<usize>() + name.len()).sum();
    let mut key = Vec::with_capacity(1 + namespace.0.len() + bytes);
    key.push(0);
    key.extend_from_slice(&namespace.0);
    for name in names {
        key.extend_from_slice(&name.len().to_ne_bytes());
        key.extend_from_slice(name.as_bytes());
    }
    key
}
