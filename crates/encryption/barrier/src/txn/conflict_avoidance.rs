//! Reads and writes that leave a record out of the read set, so that unrelated requests do not conflict on it.

use crate::name::Name;
use crate::serialization::Stored;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{ANY_INDEX, FormatGate, Key, SystemKey};
use holdfast_types::limits::TXN_WRITES_MAX;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use zeroize::Zeroizing;

#[derive(Debug)]
pub(crate) struct OptionalRead {
    key: Key,
    written_at: u64,
    is_used: AtomicBool,
}

impl OptionalRead {
    pub(crate) fn if_used(&self) -> Option<(&Key, &u64)> {
        self.is_used.load(Ordering::Relaxed).then_some((&self.key, &self.written_at))
    }
}

/// A value whose record joins the read set of its transaction only when the value is used.
#[derive(Clone, Debug)]
pub struct AssertedOnUse<T> {
    value: T,
    read: Option<Arc<OptionalRead>>,
}

impl<T> AssertedOnUse<T> {
    /// The value, which the commit then verifies.
    pub fn get(&self) -> &T {
        if let Some(read) = &self.read {
            read.is_used.store(true, Ordering::Relaxed);
        }
        &self.value
    }

    /// The value, for a use that decides nothing.
    pub const fn unverified(&self) -> &T {
        &self.value
    }
}

impl<T> From<T> for AssertedOnUse<T> {
    fn from(value: T) -> Self {
        Self { value, read: None }
    }
}

impl<T: PartialEq> PartialEq for AssertedOnUse<T> {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl<T: Eq> Eq for AssertedOnUse<T> {}

impl Txn {
    /// Whether [`FormatGate::UNSHARED_ROWS`] is open. If not, the format joins the read set: a transaction that relies on a
    /// shared row must not commit after others have stopped writing it.
    pub fn has_unshared_rows(&mut self) -> Result<bool, TxnError> {
        let is_open = self.supports(FormatGate::UNSHARED_ROWS)?;
        if !is_open {
            self.read_row(&SystemKey::Format.to_bytes())?;
        }
        Ok(is_open)
    }

    /// Like [`Txn::load`], but the record does not join the read set.
    pub fn load_unverified<T: Stored>(&mut self, name: &Name) -> Result<Option<Arc<T>>, TxnError> {
        // The keys of the namespace stay in the read set.
        self.namespace_keys(name.namespace)?;
        let asserts = take(&mut self.asserts);
        let loaded = self.load(name);
        self.asserts = asserts;
        loaded
    }

    /// Runs `read` with a read set of its own, which the commit does not verify, as with [`crate::ScanGuard::PointInTime`].
    /// A report that calls this for each item can read any number of them.
    ///
    /// # Errors
    /// Those of `read`, and if it writes.
    pub fn unverified<T, E: From<TxnError>>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        Self::unverified_in(self, |txn| txn, read)
    }

    /// Like [`Txn::unverified`], for a context that holds the transaction.
    pub fn unverified_in<H, T, E: From<TxnError>>(
        holder: &mut H,
        txn_of: fn(&mut H) -> &mut Self,
        read: impl FnOnce(&mut H) -> Result<T, E>,
    ) -> Result<T, E> {
        let txn = txn_of(holder);
        txn.has_scanned = true;
        // Cached keys stand for a read of their namespace, so they are set aside too.
        let outer = (take(&mut txn.asserts), take(&mut txn.derived), take(&mut txn.namespaces));
        let writes = txn.write_count();
        let result = read(holder);
        let txn = txn_of(holder);
        (txn.asserts, txn.derived, txn.namespaces) = outer;
        if txn.write_count() != writes {
            return Err(TxnError::Invariant("write among unverified reads").into());
        }
        result
    }

    /// Ties a value from [`Txn::load_unverified`] to its record.
    pub fn assert_on_use<T>(
        &mut self,
        name: &Name,
        value: T,
    ) -> Result<AssertedOnUse<T>, TxnError> {
        let key = self.encrypt_name(name)?.key.clone();
        let read = Arc::new(OptionalRead {
            written_at: self.view.written_at(&key)?,
            key,
            is_used: AtomicBool::new(false),
        });
        self.optional.push(Arc::clone(&read));
        Ok(AssertedOnUse { value, read: Some(read) })
    }

    /// Stores a value with a blind write: the last writer wins, and only readers of the record conflict. It is an ordinary
    /// write if this transaction has read the record, and before format 9.
    pub fn overwrite<T: Stored>(&mut self, name: &Name, value: &T) -> Result<(), TxnError> {
        self.write_blind(name, |txn| txn.store(name, value))
    }

    /// Overwrites an empty record, for the writers of a range with [`crate::ScanGuard::Row`].
    pub fn touch(&mut self, name: &Name) -> Result<(), TxnError> {
        self.write_blind(name, |txn| txn.put(name, Zeroizing::default()))
    }

    /// Removes a record without reading its row, which may be in no cache. The transaction must also replace a record that
    /// changes whenever this one does. It is an ordinary deletion if this transaction has used the record, and before
    /// format 12.
    pub fn delete_unread(&mut self, name: &Name) -> Result<(), TxnError> {
        let key = &self.encrypt_name(name)?.key;
        let is_used = self.has_read(key) || self.writes.contains_key(key);
        let is_full = self.writes.len() >= TXN_WRITES_MAX;
        if is_used || is_full || !self.supports(FormatGate::BLIND_DELETES)? {
            return self.delete(name);
        }
        let mut pending = self.pending(name, ANY_INDEX, None);
        pending.is_blind = true;
        self.writes.insert(key.clone(), pending);
        Ok(())
    }

    fn has_read(&self, key: &Key) -> bool {
        self.asserts.contains_key(key) || self.optional.iter().any(|read| read.key == *key)
    }

    fn write_blind(
        &mut self,
        name: &Name,
        write: impl FnOnce(&mut Self) -> Result<(), TxnError>,
    ) -> Result<(), TxnError> {
        let key = &self.encrypt_name(name)?.key;
        let is_blind = self.has_unshared_rows()?
            && !self.has_read(key)
            && self.writes.get(key).is_none_or(|pending| pending.is_blind);
        write(self)?;
        if let Some(pending) = self.writes.get_mut(key) {
            pending.is_blind = is_blind;
        }
        Ok(())
    }
}
