//! One request's transaction: what it read, what it writes.

pub(crate) mod bounded_scan;
pub(crate) mod conflict_avoidance;
pub(crate) mod derived_values;
pub(crate) mod lease_reads;

use crate::cache::Cached;
use crate::environment::Entropy;
use crate::keys::{KeyPath, namespace_prefix};
use crate::listing::PAGE;
use crate::name::Name;
use crate::name_cache::RecentComponents;
use crate::namespace::NamespaceKeys;
use crate::open_keys::OpenKeys;
use crate::rotate_records::place_of;
use crate::scan_guard::ScanGuard;
use crate::serialization::{self, Stored};
use crate::tally::Tally;
use crate::txn::conflict_avoidance::OptionalRead;
use crate::txn::derived_values::Reads;
use crate::txn::lease_reads::Recorded;
use holdfast_crypto::{AuditKey, Keyring, RecordContext};
use holdfast_machine::{
    ANY_INDEX, AttemptMark, Calendar, Delete, FormatGate, Key, Put, Replica, Row, StorageFault,
    SystemKey, Transaction, View, Write,
};
use holdfast_memory::SecretKey;
use holdfast_types::limits::{
    LIST_KEYS_MAX, RECORD_PLAINTEXT_BYTES_MAX, TXN_ASSERTS_MAX, TXN_BYTES_MAX, TXN_WRITES_MAX,
};
use holdfast_types::{Class, NamespaceId, RECORD_OVERHEAD, RecordHeader, TxnHash, TxnId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zeroize::Zeroizing;

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Everything acknowledged before the request arrived is seen.
    Linearizable,
    /// At least this index is seen (read your writes).
    AtLeast(u64),
    /// At most this many milliseconds old.
    BoundedMs(u64),
    /// Whatever this node has.
    Stale,
}

/// Why a transaction cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// The keys are gone.
    #[error("Vault is sealed")]
    Sealed,
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
    /// A record does not open under its own name: tampering, or a fault of this software.
    #[error("a stored {0} does not open")]
    Corrupt(&'static str),
    /// Over a limit.
    #[error("{} is too large{}", .0, limit_of(.0))]
    TooLarge(&'static str),
    /// The namespace was deleted.
    #[error("the namespace does not exist")]
    NoNamespace,
    /// A field is set that a member of the cluster could not read.
    #[error("\"{0}\" needs a newer data format: upgrade all nodes of the cluster, then try again")]
    NeedsUpgrade(&'static str),
    /// The cluster's date and the clocks differ by this many seconds.
    #[error(
        "the date is unknown: the cluster's differs from this node's clock by {0} s; try again in a minute, and if this lasts, run `holdfast operator check`"
    )]
    UnknownDate(u64),
    /// The transaction breaks an invariant: a fault of this software.
    #[error("the transaction was refused because {0}; please report this")]
    Invariant(&'static str),
}

/// The limit that [`TxnError::TooLarge`] is about, as the end of its message.
fn limit_of(what: &str) -> String {
    match what {
        "value" => format!(": the limit is {RECORD_PLAINTEXT_BYTES_MAX} bytes"),
        "directory" => format!(": the limit is {LIST_KEYS_MAX} names"),
        "transaction" => format!(
            ": a request can read {TXN_ASSERTS_MAX} records and write {TXN_WRITES_MAX}, with {TXN_DATA_BYTES} bytes in all"
        ),
        _ => String::new(),
    }
}

/// Where a commit landed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Index at which it was applied; for a transaction without writes, the index it read at.
    pub index: u64,
}

/// Why a commit was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// Something it read has changed: evaluate afresh.
    #[error("the state changed meanwhile")]
    Conflict,
    /// Not committed and never will be.
    #[error("{0}")]
    Unavailable(String),
    /// It may or may not have been committed.
    #[error("the outcome of the write is unknown: {0}")]
    Unknown(String),
    /// The transaction itself is wrong.
    #[error(transparent)]
    Txn(#[from] TxnError),
}

pub(crate) struct Pending {
    class: Class,
    namespace: NamespaceId,
    /// Index at which the replaced row was written, 0 = absent, [`ANY_INDEX`] = not read.
    pub(crate) replaces: u64,
    /// See [`Txn::overwrite`].
    pub(crate) is_blind: bool,
    /// `None` removes.
    plaintext: Option<Zeroizing<Vec<u8>>>,
}

/// A consistent view with everything that was read and is to be written.
///
/// Reads see the transaction's own writes. Dropping it changes nothing.
pub struct Txn {
    pub(crate) view: Box<dyn View>,
    /// The replica whose log leads to the view; `None` for the view of a snapshot.
    pub(crate) replica: Option<Arc<dyn Replica>>,
    pub(crate) keys: Arc<OpenKeys>,
    /// The keyring that this transaction installs, if its own records must already use it.
    pub(crate) next_keyring: Option<Box<Keyring>>,
    /// The keys of namespaces that were used.
    pub(crate) namespaces: BTreeMap<NamespaceId, Arc<NamespaceKeys>>,
    recent_components: RecentComponents,
    pub(crate) asserts: Reads,
    /// See [`Txn::assert_on_use`].
    pub(crate) optional: Vec<Arc<OptionalRead>>,
    /// What the values of [`Txn::derive`] were computed from.
    pub(crate) derived: Vec<Arc<Reads>>,
    pub(crate) writes: BTreeMap<Key, Pending>,
    /// Writes of system rows, which are not encrypted.
    pub(crate) system: Vec<Write>,
    /// `None` unless it was begun under a read lease.
    pub(crate) leased: Option<Recorded>,
    linearizable: bool,
    pub(crate) has_scanned: bool,
    pub(crate) marked_tokens: BTreeSet<String>,
    /// How old the view was at most when it was taken, milliseconds, if the node could tell.
    age_ms: Option<u64>,
    pub(crate) wall_ms: u64,
    /// `None` for the default. Every request's future has room for several transactions.
    pub(crate) calendar: Option<Box<Calendar>>,
    /// It is the first of its cluster, whose time may not run yet.
    pub(crate) is_first: bool,
    /// Counted when it commits.
    pub(crate) tallies: Vec<Tally>,
    /// See [`Txn::identify`].
    pub(crate) id: Option<Box<(TxnId, Option<AttemptMark>)>>,
}

/// Room for keys and values in a transaction. The rest is for its read set.
const TXN_DATA_BYTES: usize = TXN_BYTES_MAX - TXN_BYTES_MAX / 8;
/// Maximum number of bytes that a write may add without counting as growth of the stored data.
/// Marking a version as deleted, for example, makes its record slightly larger.
const GROWTH_BYTES_MAX: i64 = 1024;

impl Txn {
    pub(crate) fn new(
        view: Box<dyn View>,
        keys: Arc<OpenKeys>,
        linearizable: bool,
        age_ms: Option<u64>,
        wall_ms: u64,
        calendar: Calendar,
    ) -> Self {
        Self {
            view,
            replica: None,
            keys,
            next_keyring: None,
            namespaces: BTreeMap::new(),
            recent_components: RecentComponents::default(),
            asserts: BTreeMap::new(),
            optional: Vec::new(),
            derived: Vec::new(),
            writes: BTreeMap::new(),
            system: Vec::new(),
            leased: None,
            linearizable,
            has_scanned: false,
            marked_tokens: BTreeSet::new(),
            age_ms,
            wall_ms,
            calendar: (calendar != Calendar::EMPTY).then(|| Box::new(calendar)),
            is_first: false,
            tallies: Vec::new(),
            id: None,
        }
    }

    /// Counts an event for the metrics when the transaction commits.
    pub fn tally(&mut self, event: Tally) {
        self.tallies.push(event);
    }

    /// How old the view was at most when this began, milliseconds; `None` when the node could not tell.
    #[must_use]
    pub const fn age_ms(&self) -> Option<u64> {
        self.age_ms
    }

    /// Whether everything acknowledged before it began is seen, so that a refusal may be told.
    #[must_use]
    pub const fn is_linearizable(&self) -> bool {
        self.linearizable
    }

    /// Index of the last entry seen.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.view.position().index
    }

    /// Whether the cluster's format has this capability. The format never goes back, so it is not part of the read set.
    pub fn supports(&self, gate: FormatGate) -> Result<bool, TxnError> {
        Ok(gate.is_open_at(self.format()?))
    }

    /// The cluster's format.
    pub fn format(&self) -> Result<u32, TxnError> {
        Ok(self.view.format()?)
    }

    /// How many records are to be written.
    #[must_use]
    pub fn write_count(&self) -> usize {
        self.writes.len() + self.system.len()
    }

    /// Whether anything is to be written.
    #[must_use]
    pub fn has_writes(&self) -> bool {
        self.write_count() > 0
    }

    /// Whether more would be stored after it: more records, or over a KiB more in those that exist.
    pub fn stores_more(&self) -> Result<bool, TxnError> {
        let (mut records, mut bytes) = (0_i64, 0_i64);
        for (key, pending) in &self.writes {
            let before = match pending.replaces {
                0 => None,
                _ => self.view.get(key)?.map(|row| row.value.len()),
            };
            let after = pending.plaintext.as_ref().map(|plain| plain.len() + RECORD_OVERHEAD);
            records += i64::from(after.is_some()) - i64::from(before.is_some());
            let size = |len: Option<usize>| i64::try_from(len.unwrap_or(0)).unwrap_or(i64::MAX);
            bytes += size(after) - size(before);
        }
        Ok(records > 0 || bytes > GROWTH_BYTES_MAX)
    }

    /// Forgets what was to be written; what was read stays asserted.
    pub fn discard_writes(&mut self) {
        // A namespace may have been created by these writes.
        self.namespaces.clear();
        self.system.clear();
        self.next_keyring = None;
        self.tallies.clear();
        self.marked_tokens.clear();
        for (key, pending) in std::mem::take(&mut self.writes) {
            if pending.replaces != ANY_INDEX {
                self.asserts.insert(key, pending.replaces);
            }
        }
    }

    /// The key from which the keys of audit devices are derived.
    #[must_use]
    pub fn audit_key(&self) -> AuditKey<'_> {
        AuditKey::new(self.keys.keyring.audit_key())
    }

    /// Fills the buffer with bytes nobody can predict.
    pub fn fill_random(&self, buffer: &mut [u8]) {
        self.keys.environment.fill(buffer);
    }

    /// The plaintext of a record.
    pub fn get(&mut self, name: &Name) -> Result<Option<Zeroizing<Vec<u8>>>, TxnError> {
        let path = self.encrypt_name(name)?;
        if let Some(pending) = self.writes.get(&path.key) {
            return Ok(pending.plaintext.clone());
        }
        let row = self.read_row(&path.key)?;
        row.map(|row| self.decrypt(name.namespace, name.class, &path.key, &row)).transpose()
    }

    /// The committed plaintext of a record, which does not join the read set or count toward its
    /// limit. The caller must have read another record that changes whenever this one does.
    pub fn peek(&mut self, name: &Name) -> Result<Option<Zeroizing<Vec<u8>>>, TxnError> {
        let path = self.encrypt_name(name)?;
        let row = self.view.get(&path.key)?;
        row.map(|row| self.decrypt(name.namespace, name.class, &path.key, &row)).transpose()
    }

    /// A typed value; kept decoded while the row stays as it is.
    pub fn load<T: Stored>(&mut self, name: &Name) -> Result<Option<Arc<T>>, TxnError> {
        let path = self.encrypt_name(name)?;
        if let Some(pending) = self.writes.get(&path.key) {
            let decoded = pending.plaintext.as_ref().map(|bytes| serialization::decode::<T>(bytes));
            return decoded
                .map(|value| value.map(Arc::new).ok_or(TxnError::Corrupt("value")))
                .transpose();
        }
        let written_at = self.read_version(&path.key)?;
        if written_at == 0 {
            return Ok(None);
        }
        if let Some(hit) = self.keys.cache.get::<T>(&path.key, written_at) {
            return Ok(Some(hit));
        }
        let Some(row) = self.view.get(&path.key)? else {
            return Ok(None);
        };
        let plain = self.decrypt(name.namespace, name.class, &path.key, &row)?;
        let value = Arc::new(serialization::decode::<T>(&plain).ok_or(TxnError::Corrupt("value"))?);
        let cached = Cached::new(row.written_at, plain.len(), Arc::clone(&value));
        self.keys.cache.put(path.key.clone(), cached);
        Ok(Some(value))
    }

    /// Creates or replaces a record.
    ///
    /// # Errors
    /// When the value or the transaction is too large, or the disk fails.
    pub fn put(&mut self, name: &Name, plaintext: Zeroizing<Vec<u8>>) -> Result<(), TxnError> {
        if plaintext.len() > RECORD_PLAINTEXT_BYTES_MAX {
            return Err(TxnError::TooLarge("value"));
        }
        self.write(name, Some(plaintext))
    }

    /// Creates or replaces a typed value.
    ///
    /// # Errors
    /// When the transaction is too large, or the value sets a field that the cluster's format does not have yet.
    pub fn store<T: Stored>(&mut self, name: &Name, value: &T) -> Result<(), TxnError> {
        let (bytes, needs) = serialization::encode(value);
        if let Some(needs) = needs
            && !self.supports(needs.format)?
        {
            return Err(TxnError::NeedsUpgrade(needs.field));
        }
        self.put(name, bytes)
    }

    /// Removes a record; does nothing when it is absent.
    pub fn delete(&mut self, name: &Name) -> Result<(), TxnError> {
        self.write(name, None)
    }

    /// Whether a record stands at the name. Cheaper than [`Txn::get`]: nothing is opened.
    pub fn contains(&mut self, name: &Name) -> Result<bool, TxnError> {
        let path = self.encrypt_name(name)?;
        if let Some(pending) = self.writes.get_mut(&path.key) {
            // The row may guard a scan.
            pending.is_blind = false;
            return Ok(pending.plaintext.is_some());
        }
        Ok(self.read_version(&path.key)? != 0)
    }

    /// Removes up to `limit` records at and below a name, unopened. Returns how many; fewer than `limit` means none are left.
    pub fn delete_below(
        &mut self,
        name: &Name,
        limit: usize,
        guard: ScanGuard<'_>,
    ) -> Result<usize, TxnError> {
        self.note_scan(guard)?;
        let path = self.encrypt_name(name)?;
        let mut count = 0;
        let mut from = path.key.clone();
        // By pages: rows come with their values, which may be large.
        while count < limit {
            let page = (limit - count).min(PAGE);
            let rows = self.view.scan(&path.key, &from, page)?;
            let found = rows.len();
            for (key, row) in rows {
                from.clone_from(&key);
                self.remove_row(name, key, &row)?;
            }
            from.push(0);
            count += found;
            if found < page {
                break;
            }
        }
        Ok(count)
    }

    /// Removes up to `limit` records of a namespace whose keys were deleted. Returns how many.
    pub fn delete_unreadable(
        &mut self,
        namespace: NamespaceId,
        limit: usize,
    ) -> Result<usize, TxnError> {
        self.note_scan(ScanGuard::Mark("the keys of the namespace are deleted"))?;
        let prefix = namespace_prefix(namespace);
        let name = Name::new(namespace, Class::Engine);
        let rows = self.view.scan(&prefix, &prefix, limit)?;
        let count = rows.len();
        for (key, row) in rows {
            self.remove_row(&name, key, &row)?;
        }
        Ok(count)
    }

    /// Encrypts a row again. Its content does not change.
    pub(crate) fn rewrite_row(&mut self, name: &Name, key: Key, row: &Row) -> Result<(), TxnError> {
        let plaintext = self.decrypt(name.namespace, name.class, &key, row)?;
        self.asserts.remove(&key);
        let pending = self.pending(name, row.written_at, Some(plaintext));
        self.writes.insert(key, pending);
        Ok(())
    }

    fn remove_row(&mut self, name: &Name, key: Key, row: &Row) -> Result<(), TxnError> {
        if let Some(pending) = self.writes.get_mut(&key) {
            pending.plaintext = None;
            return Ok(());
        }
        if self.writes.len() >= TXN_WRITES_MAX {
            return Err(TxnError::TooLarge("transaction"));
        }
        self.asserts.remove(&key);
        let pending = self.pending(name, row.written_at, None);
        self.writes.insert(key, pending);
        Ok(())
    }

    /// Replaces a system row, which must not have changed since the view. Reads do not see the new value, so a second
    /// replacement would undo the first, and is refused.
    pub(crate) fn replace_system_row(
        &mut self,
        key: SystemKey,
        value: Vec<u8>,
    ) -> Result<(), TxnError> {
        let key: Key = key.to_bytes();
        let row = self.view.get(&key)?;
        let put = Put { replaces: row.map_or(0, |row| row.written_at), key, value };
        if self.system.iter().any(|write| write.key() == put.key) {
            return Err(TxnError::Invariant("it replaces a system row twice"));
        }
        self.system.push(Write::Put(put));
        Ok(())
    }

    pub(crate) fn encrypt_name(&mut self, name: &Name) -> Result<Arc<KeyPath>, TxnError> {
        let keys = self.namespace_keys(name.namespace)?;
        self.keys.names.encrypt(&keys, name, &mut self.recent_components)
    }

    fn keyring(&self) -> &Keyring {
        self.next_keyring.as_deref().unwrap_or(&self.keys.keyring)
    }

    /// The key for records of a namespace that this transaction uses.
    fn record_key(&self, term: u32, namespace: NamespaceId) -> Result<Arc<SecretKey>, TxnError> {
        let keys = if namespace == NamespaceId::ROOT {
            &self.keys.root
        } else {
            self.namespaces.get(&namespace).ok_or(TxnError::NoNamespace)?
        };
        let keyring = self.keyring();
        let key = keyring.record_key(term, namespace, keys.seed.as_ref());
        key.map_err(|_| TxnError::Corrupt("record"))
    }

    /// Reads a row and asserts that it stays as it is.
    pub(crate) fn read_row(&mut self, key: &[u8]) -> Result<Option<Row>, TxnError> {
        let row = self.view.get(key)?;
        self.assert_version(key, row.as_ref().map_or(0, |row| row.written_at))?;
        Ok(row)
    }

    /// Like [`Txn::read_row`], but only the index at which the row was written; 0 if there is none.
    fn read_version(&mut self, key: &[u8]) -> Result<u64, TxnError> {
        let written_at = self.view.written_at(key)?;
        self.assert_version(key, written_at)?;
        Ok(written_at)
    }

    fn assert_version(&mut self, key: &[u8], written_at: u64) -> Result<(), TxnError> {
        if !self.writes.contains_key(key) && !self.asserts.contains_key(key) {
            if self.asserts.len() >= TXN_ASSERTS_MAX {
                return Err(TxnError::TooLarge("transaction"));
            }
            self.asserts.insert(key.to_vec(), written_at);
        }
        Ok(())
    }

    pub(crate) fn decrypt(
        &self,
        namespace: NamespaceId,
        class: Class,
        key: &[u8],
        row: &Row,
    ) -> Result<Zeroizing<Vec<u8>>, TxnError> {
        let header = RecordHeader::parse(&row.value).map_err(|_| TxnError::Corrupt("record"))?;
        let record_key = self.record_key(header.term, namespace)?;
        let context = RecordContext { cluster: self.keys.cluster, namespace, class, key };
        holdfast_crypto::decrypt_record(&record_key, &context, &row.value)
            .map_err(|_| TxnError::Corrupt("record"))
    }

    fn write(
        &mut self,
        name: &Name,
        plaintext: Option<Zeroizing<Vec<u8>>>,
    ) -> Result<(), TxnError> {
        let path = self.encrypt_name(name)?;
        if let Some(pending) = self.writes.get_mut(&path.key) {
            (pending.plaintext, pending.is_blind) = (plaintext, false);
            return Ok(());
        }
        if self.writes.len() >= TXN_WRITES_MAX {
            return Err(TxnError::TooLarge("transaction"));
        }
        let replaces = self.read_version(&path.key)?;
        if replaces == 0 && plaintext.is_none() {
            return Ok(());
        }
        self.asserts.remove(&path.key);
        let pending = self.pending(name, replaces, plaintext);
        self.writes.insert(path.key.clone(), pending);
        Ok(())
    }

    pub(crate) fn pending(
        &self,
        name: &Name,
        replaces: u64,
        plaintext: Option<Zeroizing<Vec<u8>>>,
    ) -> Pending {
        Pending {
            class: name.class,
            namespace: name.namespace,
            replaces,
            is_blind: false,
            plaintext,
        }
    }

    /// Encrypts all writes into a transaction that can be proposed. `system` are writes of system rows to add to it.
    /// Returns `None` if there is nothing to write.
    pub(crate) fn encrypt(&self, mut system: Vec<Write>) -> Result<Option<Transaction>, TxnError> {
        system.extend(self.system.iter().cloned());
        let (id, mark) = self.id.as_deref().copied().unzip();
        let mark = mark.flatten();
        if self.writes.is_empty() && system.is_empty() && mark.is_none() {
            return Ok(None);
        }
        let mut asserts = self.commit_asserts()?;
        if let Some(mark) = mark {
            asserts.insert(0, mark.to_assert());
        }
        // A manual seal must stop every write that was evaluated before it. A rotation writes the row itself.
        let epoch = SystemKey::SealEpoch.to_bytes();
        if !system.iter().any(|write| write.key() == epoch) {
            asserts.push((epoch, self.keys.epoch_written_at));
        }
        let writes = self.writes.iter().filter_map(write_without_value);
        let mut random = [0; 8];
        self.fill_random(&mut random);
        let mut transaction = Transaction {
            txn_id: id.unwrap_or_else(|| TxnId::new(self.index(), random)),
            proposed_at_ms: 0,
            asserts,
            writes: writes.chain(system).collect(),
        };
        // The hash does not cover values, and each record must contain it.
        let hash = transaction.hash();
        let mut bytes = 0;
        for write in &mut transaction.writes {
            bytes += write.key().len();
            if let Write::Put(put) = write {
                if let Some(pending) = self.writes.get(&put.key) {
                    put.value = self.encrypt_value(&put.key, pending, hash)?;
                }
                bytes += put.value.len();
            }
        }
        if bytes > TXN_DATA_BYTES {
            return Err(TxnError::TooLarge("transaction"));
        }
        Ok(Some(transaction))
    }

    /// The value of a row, encrypted with the active term.
    pub(crate) fn with_active_term(
        &mut self,
        key: &[u8],
        row: &Row,
        header: &RecordHeader,
    ) -> Result<Vec<u8>, TxnError> {
        let name = place_of(key).ok_or(TxnError::Corrupt("key"))?;
        self.namespace_keys(name.namespace)?;
        let plaintext = self.decrypt(name.namespace, name.class, key, row)?;
        self.encrypt_value(key, &self.pending(&name, 0, Some(plaintext)), header.txn)
    }

    fn encrypt_value(
        &self,
        key: &[u8],
        pending: &Pending,
        hash: TxnHash,
    ) -> Result<Vec<u8>, TxnError> {
        let plaintext = pending.plaintext.as_deref().map_or(&[][..], Vec::as_slice);
        debug_assert!(plaintext.len() + RECORD_OVERHEAD < TXN_BYTES_MAX);
        let term = self.keyring().active_term();
        let record_key = self.record_key(term, pending.namespace)?;
        let context = RecordContext {
            cluster: self.keys.cluster,
            namespace: pending.namespace,
            class: pending.class,
            key,
        };
        let mut entropy = Entropy(&*self.keys.environment);
        holdfast_crypto::encrypt_record(&record_key, &context, term, hash, plaintext, &mut entropy)
            .map_err(|_| TxnError::TooLarge("value"))
    }
}

/// A write whose value is still missing. `None` for a record that was created and deleted in this transaction.
fn write_without_value((key, pending): (&Key, &Pending)) -> Option<Write> {
    let (key, replaces) = (key.clone(), pending.replaces);
    match &pending.plaintext {
        Some(_) => Some(Write::Put(Put {
            key,
            replaces: if pending.is_blind { ANY_INDEX } else { replaces },
            value: Vec::new(),
        })),
        None if replaces == 0 => None,
        None => Some(Write::Delete(Delete { key, replaces })),
    }
}
