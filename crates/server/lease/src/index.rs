//! The expiry index: entries with the name `(time in ms, kind, id)` in an ordered class. Entries have no content, so a
//! scan decrypts only names.
//!
//! All namespaces share one index, which is stored in the root namespace. Entries of other namespaces have the
//! namespace as a third component.

use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_types::{Class, NamespaceId};
use zeroize::Zeroizing;

/// The subject of an index entry. The kind is stored as a tag; a tag must never be reused for another kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expiring {
    /// A token.
    Token {
        /// The keyed hash of the token, hexadecimal.
        key: String,
    },
    /// A lease.
    Lease {
        /// The [`crate::LeaseId`] as text.
        id: String,
    },
    /// A job of a mount.
    Job {
        /// Mount id and job name, joined by `/`.
        id: String,
    },
    /// A counter of failed logins that expires.
    Lockout {
        /// Mount id and alias, joined by `/`.
        id: String,
    },
    /// A policy.
    Policy {
        /// Its name.
        name: String,
    },
    /// Records of a mount that are deleted at this time, with all records below them. Whoever deletes or replaces them earlier
    /// also moves this entry.
    Records {
        /// Mount id and the components below [`holdfast_contract::Context::root`], joined by `/`.
        id: String,
    },
    /// The data of a mount that is at no path.
    Purge {
        /// The mount's id.
        id: String,
    },
    /// A kind that only newer versions know. This version postpones the entry and never deletes it.
    Other {
        /// The kind's tag.
        tag: String,
        /// The id within the kind.
        id: String,
    },
}

const TOKEN: &str = "token";
const LEASE: &str = "lease";
const JOB: &str = "job";
const LOCKOUT: &str = "lockout";
const POLICY: &str = "policy";
const PURGE: &str = "purge";
const RECORDS: &str = "records";

impl Expiring {
    fn parts(&self) -> (&str, &str) {
        match self {
            Self::Token { key } => (TOKEN, key),
            Self::Lease { id } => (LEASE, id),
            Self::Job { id } => (JOB, id),
            Self::Lockout { id } => (LOCKOUT, id),
            Self::Policy { name } => (POLICY, name),
            Self::Records { id } => (RECORDS, id),
            Self::Purge { id } => (PURGE, id),
            Self::Other { tag, id } => (tag, id),
        }
    }

    fn from_parts(tag: String, id: String) -> Self {
        match tag.as_str() {
            TOKEN => Self::Token { key: id },
            LEASE => Self::Lease { id },
            JOB => Self::Job { id },
            LOCKOUT => Self::Lockout { id },
            POLICY => Self::Policy { name: id },
            RECORDS => Self::Records { id },
            PURGE => Self::Purge { id },
            _ => Self::Other { tag, id },
        }
    }
}

/// An entry of the index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueItem {
    /// When it is due, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The namespace of the subject.
    pub namespace: NamespaceId,
    /// What is due.
    pub what: Expiring,
}

fn entry(namespace: NamespaceId, at_ms: u64, what: &Expiring) -> Name {
    let (tag, id) = what.parts();
    let name = Name::ordered(NamespaceId::ROOT, Class::Expiry, at_ms).with(tag).with(id);
    if namespace == NamespaceId::ROOT {
        return name;
    }
    name.with(namespace.to_string())
}

/// Adds an entry. `at_ms` is in milliseconds since the Unix epoch.
pub fn schedule(
    txn: &mut Txn,
    namespace: NamespaceId,
    at_ms: u64,
    what: &Expiring,
) -> Result<(), TxnError> {
    txn.put(&entry(namespace, at_ms, what), Zeroizing::new(Vec::new()))
}

/// Removes an entry, if it exists.
pub fn unschedule(
    txn: &mut Txn,
    namespace: NamespaceId,
    at_ms: u64,
    what: &Expiring,
) -> Result<(), TxnError> {
    txn.delete(&entry(namespace, at_ms, what))
}

/// Moves an entry to another time. `None` stands for no entry.
pub fn reschedule(
    txn: &mut Txn,
    namespace: NamespaceId,
    from_ms: Option<u64>,
    to_ms: Option<u64>,
    what: &Expiring,
) -> Result<(), TxnError> {
    if from_ms == to_ms {
        return Ok(());
    }
    if let Some(from_ms) = from_ms {
        unschedule(txn, namespace, from_ms, what)?;
    }
    to_ms.map_or(Ok(()), |to_ms| schedule(txn, namespace, to_ms, what))
}

/// Up to `limit` entries that are due at `now_ms`, earliest first.
pub fn due(txn: &mut Txn, now_ms: u64, limit: usize) -> Result<Vec<DueItem>, TxnError> {
    due_after(txn, now_ms, &mut Vec::new(), limit)
}

/// Like [`due`], but starts after `cursor`, which is empty at first, and sets it to the last entry.
pub fn due_after(
    txn: &mut Txn,
    now_ms: u64,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<Vec<DueItem>, TxnError> {
    let corrupt = || TxnError::Corrupt("entry of the expiry index");
    let found = txn.scan_ordered_after(
        NamespaceId::ROOT,
        Class::Expiry,
        now_ms,
        cursor,
        limit,
        ScanGuard::Repeated,
    )?;
    found
        .into_iter()
        .map(|(at_ms, components)| {
            let mut components = components.into_iter();
            let (Some(tag), Some(id), namespace, None) =
                (components.next(), components.next(), components.next(), components.next())
            else {
                return Err(corrupt());
            };
            let namespace = match namespace {
                None => NamespaceId::ROOT,
                Some(text) => text.parse().map_err(|_| corrupt())?,
            };
            Ok(DueItem { at_ms, namespace, what: Expiring::from_parts(tag, id) })
        })
        .collect()
}

/// The time of the earliest entry, milliseconds since the Unix epoch; `None` when the index is empty.
pub fn next_ms(txn: &mut Txn) -> Result<Option<u64>, TxnError> {
    let first =
        txn.scan_ordered(NamespaceId::ROOT, Class::Expiry, u64::MAX, 1, ScanGuard::Repeated)?;
    Ok(first.batch().first().map(|(at_ms, _)| *at_ms))
}
