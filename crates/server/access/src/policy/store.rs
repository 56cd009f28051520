//! Stores policies by name. Only the text is stored; it is parsed when a record is decrypted, and the barrier caches
//! the result.

use super::builtin::{CEILING_POLICY, DEFAULT_POLICY};
use super::grammar::{Policy, parse};
use super::name::{CEILING, PolicyName};
use holdfast_barrier::{Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_lease::{Expiring, reschedule, unschedule};
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A stored policy.
#[derive(Serialize, Deserialize)]
pub struct StoredPolicy {
    /// The text as the client sent it, HCL or JSON.
    pub text: String,
    /// The number of writes so far.
    pub version: u64,
    /// Time of the last write, milliseconds since the Unix epoch; 0 if there was none.
    pub modified_ms: u64,
    /// When the policy ends, milliseconds since the Unix epoch.
    pub ends_ms: Option<u64>,
    /// Whether the next write must name the version that it replaces.
    pub cas_required: bool,
    /// The parsed text. `None` if this version cannot parse it: the policy can then be shown and replaced, and tokens
    /// that have it are denied access.
    #[serde(skip)]
    policy: Option<Arc<Policy>>,
}

impl Stored for StoredPolicy {
    const VERSION: u8 = 2;

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        let mut stored = match version {
            1 => {
                let (text, version, modified_ms) = postcard::from_bytes(bytes).ok()?;
                Self {
                    text,
                    version,
                    modified_ms,
                    ends_ms: None,
                    cas_required: false,
                    policy: None,
                }
            }
            Self::VERSION => postcard::from_bytes::<Self>(bytes).ok()?,
            _ => return None,
        };
        stored.policy = parse(&stored.text).ok().map(Arc::new);
        Some(stored)
    }
}

impl StoredPolicy {
    /// The parsed policy; `None` if this version cannot parse the text.
    #[must_use]
    pub const fn policy(&self) -> Option<&Arc<Policy>> {
        self.policy.as_ref()
    }
}

/// A new version of a policy.
#[derive(Clone, Debug, Default)]
pub struct PolicyVersion {
    /// The text, which must have been validated with [`parse`].
    pub text: String,
    /// See [`StoredPolicy::ends_ms`].
    pub ends_ms: Option<u64>,
    /// See [`StoredPolicy::cas_required`].
    pub cas_required: bool,
}

fn name_of(namespace: NamespaceId, name: &PolicyName) -> Name {
    Name::new(namespace, Class::Policy).with(name.as_str())
}

fn entry(name: &PolicyName) -> Expiring {
    Expiring::Policy { name: name.to_string() }
}

/// Loads a policy, unless it has ended. `root` is never stored.
pub fn load(
    txn: &mut Txn,
    namespace: NamespaceId,
    name: &PolicyName,
) -> Result<Option<Arc<StoredPolicy>>, TxnError> {
    let stored = txn.load::<StoredPolicy>(&name_of(namespace, name))?;
    Ok(in_force(name.as_str(), stored, txn))
}

/// A policy with its normalized name.
type Named<T> = (Arc<str>, T);

/// Like [`load`] for each of a caller's names, leaving out those without a policy. Callers with the same names share the
/// result until any policy changes; whether a policy has ended is checked each time.
pub(crate) fn load_all(
    txn: &mut Txn,
    namespace: NamespaceId,
    names: &[String],
) -> Result<Vec<Named<Arc<StoredPolicy>>>, TxnError> {
    let all = txn.derive(namespace, names, |txn| {
        let mut all: Vec<Named<Option<Arc<StoredPolicy>>>> = Vec::with_capacity(names.len());
        for name in names.iter().filter_map(|name| PolicyName::parse(name).ok()) {
            all.push((name.as_str().into(), txn.load(&name_of(namespace, &name))?));
        }
        let stored = all.iter().filter_map(|(_, stored)| stored.as_ref());
        let bytes = stored.map(|stored| stored.text.len()).sum();
        Ok((all, bytes))
    })?;
    let found = all.iter().filter_map(|(name, stored)| {
        Some((Arc::clone(name), in_force(name, stored.clone(), txn)?))
    });
    Ok(found.collect())
}

fn in_force(name: &str, stored: Option<Arc<StoredPolicy>>, txn: &Txn) -> Option<Arc<StoredPolicy>> {
    let stored =
        stored.filter(|stored| stored.ends_ms.is_none_or(|end_ms| !txn.has_passed(end_ms)));
    stored.or_else(|| (name == CEILING).then(initial_ceiling))
}

/// `default-ceiling` before its first write, so that existing namespaces need no migration.
fn initial_ceiling() -> Arc<StoredPolicy> {
    Arc::new(StoredPolicy {
        text: CEILING_POLICY.to_owned(),
        version: 1,
        modified_ms: 0,
        ends_ms: None,
        cas_required: false,
        policy: parse(CEILING_POLICY).ok().map(Arc::new),
    })
}

/// Creates or replaces a policy.
pub fn store(
    txn: &mut Txn,
    namespace: NamespaceId,
    name: &PolicyName,
    new: PolicyVersion,
) -> Result<(), TxnError> {
    let version = load(txn, namespace, name)?.map_or(0, |stored| stored.version) + 1;
    let old = txn.load::<StoredPolicy>(&name_of(namespace, name))?;
    let old_end_ms = old.and_then(|old| old.ends_ms);
    reschedule(txn, namespace, old_end_ms, new.ends_ms, &entry(name))?;
    let stored = StoredPolicy {
        text: new.text,
        version,
        modified_ms: txn.stamp_ms(),
        ends_ms: new.ends_ms,
        cas_required: new.cas_required,
        policy: None,
    };
    txn.store(&name_of(namespace, name), &stored)
}

/// Deletes a policy if it exists.
pub fn delete(txn: &mut Txn, namespace: NamespaceId, name: &PolicyName) -> Result<(), TxnError> {
    let stored = txn.load::<StoredPolicy>(&name_of(namespace, name))?;
    let end_ms = stored.and_then(|stored| stored.ends_ms);
    reschedule(txn, namespace, end_ms, None, &entry(name))?;
    txn.delete(&name_of(namespace, name))
}

/// Handles a due entry of the expiry index: deletes the policy if it ends at this time.
pub fn expire(
    txn: &mut Txn,
    namespace: NamespaceId,
    name: &str,
    due_ms: u64,
) -> Result<(), TxnError> {
    let name = PolicyName::parse(name).map_err(|_| TxnError::Corrupt("policy name"))?;
    let stored = txn.load::<StoredPolicy>(&name_of(namespace, &name))?;
    if stored.is_some_and(|stored| stored.ends_ms == Some(due_ms)) {
        txn.delete(&name_of(namespace, &name))?;
    }
    unschedule(txn, namespace, due_ms, &entry(&name))
}

/// The names of all committed policies and the built-in ones, sorted.
pub fn list(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<String>, TxnError> {
    let stored = txn.list(&Name::new(namespace, Class::Policy), ScanGuard::PointInTime)?;
    let mut names: Vec<String> = stored.into_iter().map(|child| child.component).collect();
    names.extend([PolicyName::root().to_string(), CEILING.to_owned()]);
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// The next stored policies after a cursor, in arbitrary order; none at the end. The commit does not verify these reads.
pub fn page(
    txn: &mut Txn,
    namespace: NamespaceId,
    cursor: &mut Vec<u8>,
) -> Result<Vec<(String, StoredPolicy)>, TxnError> {
    let all = Name::new(namespace, Class::Policy);
    txn.read_below(&all, cursor, 16, ScanGuard::PointInTime)
}

/// Writes the initial `default` policy.
pub(crate) fn write_default(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    store(
        txn,
        namespace,
        &PolicyName::default_policy(),
        PolicyVersion { text: DEFAULT_POLICY.to_owned(), ..PolicyVersion::default() },
    )
}
