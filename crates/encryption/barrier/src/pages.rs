//! Pages of a sorted listing, in time proportional to the page.
//!
//! Encrypted names are not in plaintext order, so the first page decrypts and sorts the whole
//! directory. The node keeps these names for the last few large directories. A later page finds in
//! the log which keys were written in between, and looks each of them up in its own view. So a page
//! is exactly what a whole listing of that view would contain, and nothing is stored for it.

use crate::keys::{KeyPath, component_at, decrypt_component, decrypt_components};
use crate::name::Name;
use crate::scan_guard::ScanGuard;
use crate::txn::{Txn, TxnError};
use holdfast_machine::Key;
use holdfast_types::limits::LIST_KEYS_MAX;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

/// Maximum number of directories whose sorted names a node keeps for paging.
const DIRECTORIES_MAX: usize = 8;
/// Maximum size in bytes of the names of a directory that a node keeps for paging.
const DIRECTORY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of parts of the log that are read to update a kept directory. After more writes,
/// the directory is sorted again.
const LOG_PARTS_MAX: usize = 8;
const LOG_PART_BYTES: usize = 512 * 1024;
/// Sorting fewer names than this costs no more than reading the log.
const KEPT_FROM: usize = 256;

/// Which names a listing contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Those directly below a name. Directories have a trailing slash.
    Children,
    /// The relative paths of all records below a name.
    Descendants,
}

/// The names of a directory in the state at a log index.
struct Directory {
    index: u64,
    names: BTreeSet<String>,
    bytes: usize,
}

impl Directory {
    fn set(&mut self, name: String, exists: bool) {
        let length = name.len();
        if exists {
            self.bytes += usize::from(self.names.insert(name)) * length;
        } else {
            self.bytes -= usize::from(self.names.remove(&name)) * length;
        }
    }

    fn may_be_kept(&self) -> bool {
        (KEPT_FROM..=LIST_KEYS_MAX).contains(&self.names.len()) && self.bytes <= DIRECTORY_BYTES_MAX
    }
}

type Kept = Arc<Mutex<Directory>>;

/// The directories that clients are paging through, the latest first.
#[derive(Default)]
pub(crate) struct Directories(Mutex<VecDeque<(Key, Depth, Kept)>>);

impl Directories {
    fn get(&self, key: &[u8], depth: Depth) -> Option<Kept> {
        let all = self.0.lock();
        all.iter().find(|kept| kept.0 == key && kept.1 == depth).map(|kept| Arc::clone(&kept.2))
    }

    fn replace(&self, key: Key, depth: Depth, directory: Option<Kept>) {
        let mut all = self.0.lock();
        all.retain(|kept| kept.0 != key || kept.1 != depth);
        if let Some(directory) = directory {
            all.push_front((key, depth, directory));
            all.truncate(DIRECTORIES_MAX);
        }
    }
}

impl Txn {
    /// The committed names below a name, sorted.
    pub fn names(
        &mut self,
        name: &Name,
        depth: Depth,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<String>, TxnError> {
        if depth == Depth::Descendants {
            return self.walk(name, LIST_KEYS_MAX, guard);
        }
        let mut names = Vec::new();
        for child in self.list(name, guard)? {
            if child.folder {
                names.push(format!("{}/", child.component));
            }
            if child.leaf {
                names.push(child.component);
            }
        }
        // Again because of the slashes: "a/" sorts after "a-b".
        names.sort_unstable();
        Ok(names)
    }

    /// The first `limit` of [`Txn::names`] that sort after `after` and are `wanted`.
    pub fn page(
        &mut self,
        name: &Name,
        depth: Depth,
        after: &str,
        limit: usize,
        wanted: impl Fn(&str) -> bool,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<String>, TxnError> {
        self.note_scan(guard)?;
        let page = |directory: &Directory| -> Vec<String> {
            let range = (Bound::Excluded(after), Bound::Unbounded);
            let names = directory.names.range::<str, _>(range).filter(|name| wanted(name));
            names.take(limit).cloned().collect()
        };
        let path = self.encrypt_name(name)?;
        // A kept directory is not scanned again.
        self.depends_on(|reads| reads.add_prefix(&path.key));
        let keys = Arc::clone(&self.keys);
        if let Some(kept) = keys.directories.get(&path.key, depth) {
            let mut directory = kept.lock();
            if self.update(&mut directory, name, &path, depth)? && directory.may_be_kept() {
                let again = Some(Arc::clone(&kept));
                keys.directories.replace(path.key.clone(), depth, again);
                return Ok(page(&directory));
            }
        }
        let names = self.names(name, depth, guard)?;
        let directory = Directory {
            index: self.index(),
            bytes: names.iter().map(String::len).sum(),
            names: names.into_iter().collect(),
        };
        let found = page(&directory);
        let kept = directory.may_be_kept().then(|| Arc::new(Mutex::new(directory)));
        keys.directories.replace(path.key.clone(), depth, kept);
        Ok(found)
    }

    /// Brings a directory to the state of this view, which may also be older. Returns false, and
    /// changes nothing, if the log does not tell how.
    fn update(
        &mut self,
        directory: &mut Directory,
        name: &Name,
        path: &KeyPath,
        depth: Depth,
    ) -> Result<bool, TxnError> {
        let Some(written) = self.written_since(directory.index, &path.key)? else {
            return Ok(false);
        };
        let keys = self.namespace_keys(name.namespace)?;
        let start = path.key.len();
        let mut changes = Vec::new();
        for mut key in written {
            let text = if depth == Depth::Children {
                let (ciphertext, end) = component_at(&key, start)?;
                let (component, _) = decrypt_component(&keys.names, &path.iv, ciphertext)?;
                key.truncate(end);
                let first_below = [key.as_slice(), &[0]].concat();
                let is_folder = !self.view.scan_keys(&key, &first_below, 1)?.is_empty();
                changes.push((format!("{component}/"), is_folder));
                component
            } else {
                let components = decrypt_components(&keys.names, path.iv, &key, start)?;
                let first = components.iter().position(|component| !component.is_empty());
                let Some(first) = first else { continue };
                components[first..].join("/")
            };
            changes.push((text, self.view.written_at(&key)? != 0));
        }
        for (text, exists) in changes {
            directory.set(text, exists);
        }
        directory.index = self.index();
        Ok(true)
    }

    /// At least the keys below a prefix that were written between a log index and this view. `None`
    /// if the log does not have these entries, or they are too many.
    fn written_since(&self, index: u64, prefix: &[u8]) -> Result<Option<BTreeSet<Key>>, TxnError> {
        let Some(replica) = &self.replica else {
            return Ok(None);
        };
        let (mut read, end) = (index.min(self.index()), index.max(self.index()));
        let mut written = BTreeSet::new();
        for _ in 0..LOG_PARTS_MAX {
            if read >= end {
                break;
            }
            let Some(part) = replica.read_log(read, LOG_PART_BYTES)? else {
                return Ok(None);
            };
            for (_, transaction) in &part.transactions {
                let keys = transaction.writes.iter().map(holdfast_machine::Write::key);
                let below = keys.filter(|key| key.len() > prefix.len() && key.starts_with(prefix));
                written.extend(below.map(<[u8]>::to_vec));
            }
            read = part.upto;
        }
        Ok((read >= end).then_some(written))
    }
}
