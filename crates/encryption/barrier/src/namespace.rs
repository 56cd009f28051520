//! Keys of namespaces.
//!
//! The root namespace uses the key ring. Each other namespace has two random keys, which are stored as a record of the
//! root namespace. Deleting that record makes everything in the namespace unreadable, on every node.

use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::serialization::Stored;
use crate::txn::{Txn, TxnError};
use holdfast_crypto::NameCipher;
use holdfast_memory::SecretKey;
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::{Zeroize, ZeroizeOnDrop};

/// The keys of a namespace.
pub(crate) struct NamespaceKeys {
    pub(crate) names: NameCipher,
    /// See [`holdfast_crypto::Keyring::record_key`]. `None` for the root namespace.
    pub(crate) seed: Option<SecretKey>,
    /// Tells the key of `names` from others: a transaction that is evaluated again may give a new namespace other keys.
    pub(crate) fingerprint: [u8; 16],
}

impl NamespaceKeys {
    pub(crate) fn new(name_key: &SecretKey, seed: Option<SecretKey>) -> Self {
        let names = NameCipher::new(name_key);
        let (empty, _) =
            names.encrypt_component(&names.root(NamespaceId::ROOT, Class::Namespace), &[]);
        let fingerprint = *empty.first_chunk().expect("an encrypted segment begins with its IV");
        Self { names, seed, fingerprint }
    }
}

/// The record with the keys. The plain keys exist only while it is written or read.
#[derive(Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
struct KeyRecord {
    name_key: [u8; 32],
    seed: [u8; 32],
    #[serde(skip)]
    #[zeroize(skip)]
    keys: Option<Arc<NamespaceKeys>>,
}

impl Stored for KeyRecord {
    const VERSION: u8 = 1;

    fn decode(version: u8, bytes: &[u8]) -> Option<Self> {
        if version != Self::VERSION {
            return None;
        }
        let mut record: Self = postcard::from_bytes(bytes).ok()?;
        let name_key = SecretKey::from_bytes(&mut record.name_key);
        let seed = SecretKey::from_bytes(&mut record.seed);
        record.keys = Some(Arc::new(NamespaceKeys::new(&name_key, Some(seed))));
        Some(record)
    }
}

fn record_name(namespace: NamespaceId) -> Name {
    Name::new(NamespaceId::ROOT, Class::Namespace).with("key").with(namespace.to_string())
}

impl Txn {
    /// Creates the keys of a new namespace.
    pub fn create_namespace(&mut self, namespace: NamespaceId) -> Result<(), TxnError> {
        if self.has_namespace(namespace)? {
            return Err(TxnError::Invariant("it replaces the keys of a namespace"));
        }
        let mut record = KeyRecord { name_key: [0; 32], seed: [0; 32], keys: None };
        self.fill_random(&mut record.name_key);
        self.fill_random(&mut record.seed);
        self.store(&record_name(namespace), &record)
    }

    /// Whether a namespace has keys, so that its records can be read.
    pub fn has_namespace(&mut self, namespace: NamespaceId) -> Result<bool, TxnError> {
        Ok(namespace == NamespaceId::ROOT || self.contains(&record_name(namespace))?)
    }

    /// The keys of a namespace. Reading them asserts that the namespace still exists at the commit.
    pub(crate) fn namespace_keys(
        &mut self,
        namespace: NamespaceId,
    ) -> Result<Arc<NamespaceKeys>, TxnError> {
        if namespace == NamespaceId::ROOT {
            return Ok(Arc::clone(&self.keys.root));
        }
        if let Some(keys) = self.namespaces.get(&namespace) {
            return Ok(Arc::clone(keys));
        }
        let record = self.load::<KeyRecord>(&record_name(namespace))?;
        let keys = record.and_then(|record| record.keys.clone()).ok_or(TxnError::NoNamespace)?;
        self.namespaces.insert(namespace, Arc::clone(&keys));
        Ok(keys)
    }
}

impl KeyAdmin<'_> {
    /// Deletes the keys of a namespace. Its records can then not be read any more; [`Txn::delete_unreadable`] removes
    /// them.
    pub fn erase_namespace(&mut self, namespace: NamespaceId) -> Result<(), TxnError> {
        self.namespaces.remove(&namespace);
        self.delete(&record_name(namespace))
    }
}
