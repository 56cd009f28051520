//! The keys of an unsealed node.

use crate::cache::ValueCache;
use crate::environment::Environment;
use crate::name_cache::NameCache;
use crate::namespace::NamespaceKeys;
use crate::pages::Directories;
use crate::restore_effects::LastRestore;
use crate::unseal::period::Unseal;
use holdfast_crypto::Keyring;
use holdfast_memory::SecretKey;
use holdfast_types::ClusterId;
use std::sync::{Arc, OnceLock};

/// The keys and caches of an unsealed node. They are dropped and wiped when the node is sealed and the last earlier
/// transaction has ended.
pub(crate) struct OpenKeys {
    pub(crate) cluster: ClusterId,
    /// Encrypts the stored key ring.
    pub(crate) root_key: SecretKey,
    pub(crate) keyring: Keyring,
    pub(crate) root: Arc<NamespaceKeys>,
    pub(crate) cache: Arc<ValueCache>,
    pub(crate) names: NameCache,
    pub(crate) directories: Directories,
    pub(crate) environment: Arc<dyn Environment>,
    /// Index at which the row was written that counts manual seals. Every transaction asserts it.
    pub(crate) epoch_written_at: u64,
    /// Set before the first transaction begins.
    pub(crate) last_restore: OnceLock<LastRestore>,
    pub(crate) unseal: Arc<Unseal>,
}

impl OpenKeys {
    pub(crate) fn new(
        cluster: ClusterId,
        root_key: SecretKey,
        keyring: Keyring,
        environment: Arc<dyn Environment>,
        epoch_written_at: u64,
    ) -> Self {
        let root = Arc::new(NamespaceKeys::new(keyring.name_key(), None));
        Self {
            cluster,
            root_key,
            keyring,
            root,
            cache: Arc::new(ValueCache::new()),
            names: NameCache::new(),
            directories: Directories::default(),
            environment,
            epoch_written_at,
            last_restore: OnceLock::new(),
            unseal: Arc::default(),
        }
    }
}
