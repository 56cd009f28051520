//! Events: what subscribers learn about changes. They never contain a value.

use crate::context::Object;
use crate::lookup::BoxFuture;
use crate::refusal::Refusal;
use holdfast_barrier::{Calendar, ChangedRecord, RecordChange, Stored, Txn};
use std::sync::Arc;

/// The events of a kind of mount.
#[derive(Debug)]
pub struct Events {
    /// The first part of their types, such as `kv-v2`.
    pub prefix: &'static str,
    /// All second parts, such as `data-write`.
    pub operations: &'static [&'static str],
    /// Finds the events in the records that one transaction changed in a mount.
    pub describe: fn(&[MountChange<'_>]) -> Vec<MountEvent>,
    /// The `data` of the response to the request that made these changes; `None` if it has none.
    pub response: fn(&Calendar, &[MountChange<'_>]) -> Option<Object>,
}

/// A record of a mount that a transaction changed.
pub struct MountChange<'a>(&'a Txn, &'a ChangedRecord);

impl<'a> MountChange<'a> {
    /// `txn` decrypts the values.
    pub fn all(txn: &'a Txn, records: &'a [ChangedRecord]) -> Vec<Self> {
        records.iter().map(|record| Self(txn, record)).collect()
    }

    /// The components of its name below the mount's prefix.
    pub fn path(&self) -> &[String] {
        self.1.components.get(1..).unwrap_or_default()
    }

    pub const fn change(&self) -> RecordChange {
        self.1.change
    }

    /// See [`Txn::changed_value`].
    pub fn value<T: Stored>(&self) -> Option<T> {
        self.0.changed_value(self.1)
    }
}

/// A change in a mount. All paths are relative to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEvent {
    /// The last part of the event's type, such as `data-write`.
    pub operation: &'static str,
    /// The path of the request that makes such a change.
    pub path: String,
    /// The path on which clients read what has changed. Policies decide by this path who gets the event.
    pub data_path: String,
    /// The path as commands spell it.
    pub secret: String,
    /// Further information by name.
    pub metadata: Vec<(&'static str, String)>,
}

/// An event for subscribers. All paths are relative to its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The same on every node.
    pub id: String,
    /// Such as `kv-v2/data-write`.
    pub event_type: String,
    /// Path of the namespace, with a trailing slash; empty for the root namespace.
    pub namespace: String,
    /// Path of the mount, with a trailing slash.
    pub mount_path: String,
    /// Accessor of the mount.
    pub mount_accessor: String,
    /// Name of the mount's kind.
    pub mount_kind: String,
    /// When it happened, RFC 3339.
    pub time: String,
    /// What happened, with paths that begin with the mount.
    pub change: MountEvent,
}

/// A message to a subscriber.
pub struct Notice {
    /// Where to subscribe again in order to continue after this message, in the form of the header `X-Vault-Index`.
    pub index: String,
    /// The content.
    pub news: News,
}

/// The content of a message to a subscriber.
pub enum News {
    /// Something changed.
    Event(Arc<Event>),
    /// The node cannot tell what changed after the requested index, or since the last message. The subscriber must read
    /// everything again.
    Compacted,
    /// There was no other event for the subscriber up to this index.
    Nothing,
}

/// What a client subscribes to.
#[derive(Clone, Debug, Default)]
pub struct Subscription {
    /// Event types, with `*` for any text.
    pub event_type: String,
    /// Only secrets at or below this path, spelled as in commands; empty for all.
    pub path: String,
    /// Namespaces below that of the request whose events are included, with `*` for any text.
    pub namespaces: Vec<String>,
    /// Send what happened after this index. `None` if it is unknown what the client has seen.
    pub after: Option<u64>,
}

/// The messages of a subscription. When it is dropped, the subscription ends.
pub trait Notices: Send + Sync {
    /// Waits for the next message. Can be cancelled without losing one.
    ///
    /// # Errors
    /// When the subscription has ended, for example because the token was revoked.
    fn next(&mut self) -> BoxFuture<'_, Result<Notice, Refusal>>;
}
