//! Directory listings and ordered scans.
//!
//! Encrypted names are not in plaintext order, so a whole directory is decrypted and sorted. The commit does not verify
//! listings: see [`ScanGuard`].
//!
//! A scan reads everything, or advances a cursor, or returns [`Bounded`]. `tidy` refuses a cursor that is thrown away.

use crate::keys::{
    KeyPath, after_prefix, class_prefix, component_at, components_start, decrypt_component,
    decrypt_components,
};
use crate::name::{Child, Name};
use crate::scan_guard::ScanGuard;
use crate::serialization::{self, Stored};
use crate::txn::bounded_scan::Bounded;
use crate::txn::{Txn, TxnError};
use holdfast_machine::Key;
use holdfast_types::limits::LIST_KEYS_MAX;
use holdfast_types::{Class, NamespaceId};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Number of keys to read at once.
pub(crate) const PAGE: usize = 128;
const COUNTED_AT_ONCE: usize = 4_096;

/// The order and the components of a name.
type OrderedName = (u64, Vec<String>);

/// The first key to read after `cursor`, which is empty at first.
fn after(cursor: &[u8], start: &[u8]) -> Key {
    match cursor {
        [] => start.to_vec(),
        last => [last, &[0]].concat(),
    }
}

impl Txn {
    /// The entries directly below a name, sorted. Contains only committed records, not those that this transaction
    /// wrote.
    ///
    /// # Errors
    /// When the disk fails, a key cannot be decrypted, or there are more than [`LIST_KEYS_MAX`] entries.
    pub fn list(&mut self, name: &Name, guard: ScanGuard<'_>) -> Result<Vec<Child>, TxnError> {
        self.note_scan(guard)?;
        let path = self.encrypt_name(name)?;
        let mut children = self.children(name, &path)?;
        children.sort_unstable();
        Ok(children)
    }

    fn children(&mut self, name: &Name, path: &KeyPath) -> Result<Vec<Child>, TxnError> {
        let keys = self.namespace_keys(name.namespace)?;
        let mut children: Vec<Child> = Vec::new();
        let mut current: Key = Vec::new();
        let mut from = path.key.clone();
        loop {
            let rows = self.view.scan_keys(&path.key, &from, PAGE)?;
            let full = rows.len() == PAGE;
            let mut last_below = false;
            for key in &rows {
                if *key == path.key {
                    continue;
                }
                let (ciphertext, end) = component_at(key, path.key.len())?;
                let leaf = end == key.len();
                last_below = !leaf;
                if key.get(..end) != Some(current.as_slice()) {
                    let (component, _) = decrypt_component(&keys.names, &path.iv, ciphertext)?;
                    current = key.get(..end).unwrap_or_default().to_vec();
                    children.push(Child { component, leaf, folder: !leaf });
                } else if let Some(child) = children.last_mut() {
                    child.leaf |= leaf;
                    child.folder |= !leaf;
                }
            }
            if children.len() > LIST_KEYS_MAX {
                return Err(TxnError::TooLarge("directory"));
            }
            match rows.last() {
                Some(key) if full => {
                    // Skip the remaining records of a directory that was already found.
                    from = if last_below {
                        after_prefix(&current)
                    } else {
                        [key.as_slice(), &[0]].concat()
                    };
                }
                _ => return Ok(children),
            }
        }
    }

    /// All records below a name as relative paths with `/`, sorted.
    ///
    /// # Errors
    /// When there are more than `limit` records.
    pub fn walk(
        &mut self,
        name: &Name,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<String>, TxnError> {
        self.note_scan(guard)?;
        let keys = self.namespace_keys(name.namespace)?;
        let path = self.encrypt_name(name)?;
        let mut found = Vec::new();
        let mut from = path.key.clone();
        loop {
            let rows = self.view.scan_keys(&path.key, &from, PAGE)?;
            for key in &rows {
                let components = decrypt_components(&keys.names, path.iv, key, path.key.len())?;
                let first = components.iter().position(|component| !component.is_empty());
                found.extend(first.map(|first| components[first..].join("/")));
            }
            if found.len() > limit.min(LIST_KEYS_MAX) {
                return Err(TxnError::TooLarge("directory"));
            }
            match rows.last() {
                Some(key) if rows.len() == PAGE => from = [key.as_slice(), &[0]].concat(),
                _ => break,
            }
        }
        found.sort_unstable();
        Ok(found)
    }

    /// The last components of the names below a name that this transaction has written or deleted.
    pub fn written_below(&mut self, name: &Name) -> Result<BTreeSet<String>, TxnError> {
        let keys = self.namespace_keys(name.namespace)?;
        let path = self.encrypt_name(name)?;
        let mut found = BTreeSet::new();
        for key in self.writes.keys().filter(|key| key.starts_with(&path.key)) {
            found.extend(decrypt_components(&keys.names, path.iv, key, path.key.len())?.pop());
        }
        Ok(found)
    }

    /// Like [`Txn::read_below`], to the end.
    pub fn read_all_below<T: Stored>(
        &mut self,
        name: &Name,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<(String, T)>, TxnError> {
        self.read_below(name, &mut Vec::new(), usize::MAX, guard)
    }

    /// Like [`Txn::read_below`], for the first values.
    pub fn read_first_below<T: Stored>(
        &mut self,
        name: &Name,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Bounded<Vec<(String, T)>>, TxnError> {
        let found = self.read_below(name, &mut Vec::new(), limit.saturating_add(1), guard)?;
        Ok(Bounded::first(found, limit))
    }

    /// The committed value at a name, or else any one below it. It does not join the read set.
    pub fn read_any<T: Stored>(
        &mut self,
        name: &Name,
        guard: ScanGuard<'_>,
    ) -> Result<Option<T>, TxnError> {
        let mut found = self.read_paths_below(name, &mut Vec::new(), 1, guard)?;
        Ok(found.pop().map(|(_, value)| value))
    }

    /// Like [`Txn::read_paths_below`], with only the last components of the names.
    pub fn read_below<T: Stored>(
        &mut self,
        name: &Name,
        cursor: &mut Vec<u8>,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<(String, T)>, TxnError> {
        let found = self.read_paths_below(name, cursor, limit, guard)?.into_iter();
        let last = |(mut path, value): (Vec<String>, T)| (path.pop().unwrap_or_default(), value);
        Ok(found.map(last).collect())
    }

    /// Reads up to `limit` committed values below a name, in arbitrary order, with the components that follow the name. Starts
    /// after `cursor`, which is empty at first, and sets it to the last value; it may be stored. Fewer than `limit`
    /// values mean that none are left.
    ///
    /// The commit does not verify these reads, so their number is not limited.
    pub fn read_paths_below<T: Stored>(
        &mut self,
        name: &Name,
        cursor: &mut Vec<u8>,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<(Vec<String>, T)>, TxnError> {
        self.note_scan(guard)?;
        let keys = self.namespace_keys(name.namespace)?;
        let path = self.encrypt_name(name)?;
        let mut found = Vec::new();
        while found.len() < limit {
            let from = after(cursor, &path.key);
            let page = (limit - found.len()).min(PAGE);
            let rows = self.view.scan(&path.key, &from, page)?;
            let full = rows.len() == page;
            for (key, row) in rows {
                let components = decrypt_components(&keys.names, path.iv, &key, path.key.len())?;
                let plain = self.decrypt(name.namespace, name.class, &key, &row)?;
                let value = serialization::decode(&plain).ok_or(TxnError::Corrupt("value"))?;
                found.push((components, value));
                *cursor = key;
            }
            if !full {
                break;
            }
        }
        Ok(found)
    }

    /// Up to `limit` committed records below a name, as relative components in arbitrary order. Does not read the other
    /// records.
    pub fn first_below(
        &mut self,
        name: &Name,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Bounded<Vec<Vec<String>>>, TxnError> {
        let found = self.next_below(name, &mut Vec::new(), limit.saturating_add(1), guard)?;
        Ok(Bounded::first(found, limit))
    }

    /// Like [`Txn::first_below`], but starts after `cursor`, which is empty at first, and sets it to the last record.
    pub fn next_below(
        &mut self,
        name: &Name,
        cursor: &mut Vec<u8>,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<Vec<String>>, TxnError> {
        self.note_scan(guard)?;
        let keys = self.namespace_keys(name.namespace)?;
        let path = self.encrypt_name(name)?;
        let from = after(cursor, &path.key);
        let mut found = Vec::new();
        for key in self.view.scan_keys(&path.key, &from, limit)? {
            let components = decrypt_components(&keys.names, path.iv, &key, path.key.len())?;
            found.push(components);
            *cursor = key;
        }
        Ok(found)
    }

    /// Up to `limit` names of an ordered class whose order is at most `up_to`, lowest order first.
    pub fn scan_ordered(
        &mut self,
        namespace: NamespaceId,
        class: Class,
        up_to: u64,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Bounded<Vec<OrderedName>>, TxnError> {
        let wanted = limit.saturating_add(1);
        let found =
            self.scan_ordered_after(namespace, class, up_to, &mut Vec::new(), wanted, guard)?;
        Ok(Bounded::first(found, limit))
    }

    /// Like [`Txn::scan_ordered`], but starts after `cursor`, which is empty at first, and sets it to the last name.
    pub fn scan_ordered_after(
        &mut self,
        namespace: NamespaceId,
        class: Class,
        up_to: u64,
        cursor: &mut Vec<u8>,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<OrderedName>, TxnError> {
        self.note_scan(guard)?;
        let keys = self.namespace_keys(namespace)?;
        let prefix = class_prefix(namespace, class);
        let start = components_start(class);
        let from = after(cursor, &prefix);
        let mut found = Vec::new();
        for key in self.view.scan_keys(&prefix, &from, limit)? {
            let order = key.get(start - 8..start).ok_or(TxnError::Corrupt("key"))?;
            let order = order.iter().fold(0u64, |sum, byte| (sum << 8) | u64::from(*byte));
            if order > up_to {
                break;
            }
            let root = keys.names.root(namespace, class);
            found.push((order, decrypt_components(&keys.names, root, &key, start)?));
            *cursor = key;
        }
        Ok(found)
    }

    /// The number of committed records below a name.
    pub fn count_below(&mut self, name: &Name, guard: ScanGuard<'_>) -> Result<usize, TxnError> {
        self.count_up_to(name, usize::MAX, guard)
    }

    /// Whether this many committed records are below a name.
    pub fn has_at_least(
        &mut self,
        name: &Name,
        count: usize,
        guard: ScanGuard<'_>,
    ) -> Result<bool, TxnError> {
        Ok(self.count_up_to(name, count, guard)? == count)
    }

    fn count_up_to(
        &mut self,
        name: &Name,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<usize, TxnError> {
        self.note_scan(guard)?;
        // Without components nothing is encrypted, so the namespace's keys are not read.
        let prefix = if name.components.is_empty() && !name.class.is_ordered() {
            class_prefix(name.namespace, name.class)
        } else {
            self.encrypt_name(name)?.key.clone()
        };
        let (mut count, mut from) = (0, Cow::from(&prefix));
        loop {
            let keys = self.view.scan_keys(&prefix, &from, (limit - count).min(COUNTED_AT_ONCE))?;
            count += keys.len();
            match keys.last() {
                Some(last) if keys.len() == COUNTED_AT_ONCE && count < limit => {
                    from = after(last, &prefix).into()
                }
                _ => return Ok(count),
            }
        }
    }

    /// The entries directly below a name that contain the first `limit` committed records, in arbitrary order. Unlike
    /// [`Txn::list`], does not read the whole directory.
    pub fn some_below(
        &mut self,
        name: &Name,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<Bounded<Vec<String>>, TxnError> {
        self.note_scan(guard)?;
        let keys = self.namespace_keys(name.namespace)?;
        let path = self.encrypt_name(name)?;
        let mut found: Vec<String> = Vec::new();
        let rows = self.view.scan_keys(&path.key, &path.key, limit.saturating_add(1))?;
        let mut is_all = true;
        for key in Bounded::first(rows, limit).reported(&mut is_all) {
            if key.len() > path.key.len() {
                let (ciphertext, _) = component_at(&key, path.key.len())?;
                let (component, _) = decrypt_component(&keys.names, &path.iv, ciphertext)?;
                if found.last() != Some(&component) {
                    found.push(component);
                }
            }
        }
        Ok(Bounded::new(found, is_all))
    }
}
