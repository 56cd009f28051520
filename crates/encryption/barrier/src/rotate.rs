//! Rotation of the key ring and of the root key.
//!
//! A new ring is stored together with the row that counts manual seals, which keeps its count. Every transaction asserts that
//! row. So a transaction that was encrypted with the old ring conflicts, and after the rotation's index no record of an old term
//! is written. Other nodes hold the root key, so they open the new ring when they see that the row has changed.
//!
//! A new root key is wrapped for the same shares and automatic seals, without their keys (see [`crate::wraps`]). Unsealed nodes
//! learn it from a row that contains it, encrypted by the old one. The row is deleted after an hour: whoever has the old root
//! key and read the row in that time can follow too. A node that was away for longer needs shares.

use crate::barrier::Barrier;
use crate::environment::Entropy;
use crate::key_admin::KeyAdmin;
use crate::name_cache::NameCache;
use crate::open_keys::OpenKeys;
use crate::pages::Directories;
use crate::seal::{SealConfig, ShareSeal, last_seal, seal_epoch};
use crate::txn::{Txn, TxnError};
use crate::wraps::Wraps;
use holdfast_crypto::{
    Keyring, Recipient, RotateError, TermInfo, TermState, WrapContext, unwrap_bytes, unwrap_key,
    wrap_bytes, wrap_key,
};
use holdfast_machine::{Delete, StorageFault, SystemKey, View, Write};
use holdfast_memory::SecretKey;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use zeroize::Zeroizing;

/// How long unsealed nodes can follow a new root key, milliseconds.
const NEXT_ROOT_KEYS_MS: u64 = 60 * 60 * 1000;
/// Maximum number of root key rotations that a lagging node can follow without being unsealed
/// again.
const NEXT_ROOT_KEYS_MAX: usize = 16;

impl Txn {
    /// The terms of the key ring, oldest first. The last one encrypts new records.
    #[must_use]
    pub fn key_terms(&self) -> Vec<TermInfo> {
        self.keys.keyring.terms().collect()
    }

    pub(crate) fn change_keyring<T>(
        &mut self,
        change: impl FnOnce(&mut Keyring, &mut Entropy<'_>) -> Result<T, TxnError>,
    ) -> Result<T, TxnError> {
        let keys = Arc::clone(&self.keys);
        let config = SealConfig::of(&*self.view)?.ok_or(TxnError::Corrupt("seal configuration"))?;
        let entropy = &mut Entropy(&*keys.environment);
        let mut ring =
            Keyring::decode(&keys.keyring.encode()).map_err(|_| TxnError::Corrupt("key ring"))?;
        let done = change(&mut ring, entropy)?;
        let context = config.keyring_context();
        let wrapped = wrap_bytes(&keys.root_key, &context, &ring.encode(), entropy);
        // A concurrent change of the root key must conflict.
        self.read_row(&SystemKey::SealConfig.to_bytes())?;
        self.replace_system_row(SystemKey::Keyring, wrapped)?;
        self.mark_changed_keys()?;
        Ok(done)
    }

    /// Writes the row that counts seals, with the same count.
    fn mark_changed_keys(&mut self) -> Result<(), TxnError> {
        let (count, _) = seal_epoch(&*self.view)?;
        let sealed_at = last_seal(&*self.view)?;
        let value = [count.to_be_bytes(), sealed_at.to_be_bytes()].concat();
        self.replace_system_row(SystemKey::SealEpoch, value)
    }

    /// Stores a configuration that has lost a share set. That set opens all present keys in an older snapshot, so this
    /// also replaces the root key, the term and the key of batch tokens.
    pub(crate) fn retire_keys(&mut self, config: &SealConfig) -> Result<(), TxnError> {
        let keys = Arc::clone(&self.keys);
        let entropy = &mut Entropy(&*keys.environment);
        let mut ring =
            Keyring::decode(&keys.keyring.encode()).map_err(|_| TxnError::Corrupt("key ring"))?;
        ring.rotate_with_batch_key(entropy, self.stamp_ms())
            .map_err(|RotateError::Full| TxnError::TooLarge("key ring"))?;
        self.replace_root_key(config, &ring)?;
        self.next_keyring = Some(Box::new(ring));
        Ok(())
    }

    /// Writes all rows that depend on the root key, for a new one. The seals in `old` wrap the present one.
    fn replace_root_key(&mut self, old: &SealConfig, ring: &Keyring) -> Result<(), TxnError> {
        let keys = Arc::clone(&self.keys);
        let entropy = &mut Entropy(&*keys.environment);
        let mut bytes = Zeroizing::new([0; 32]);
        keys.environment.fill(&mut *bytes);
        let root_key = SecretKey::from_bytes(&mut bytes);

        self.keep_root_key()?;
        let mut new = old.clone();
        new.root_epoch += 1;
        let renewed = |seal: &ShareSeal, entropy: &mut Entropy<'_>| {
            let (old, new) = ((old, &keys.root_key), (&new, &root_key));
            let wraps = Wraps::renewed(old, &seal.wrapped_recipient, new, entropy);
            let Wraps { root, recipient } = wraps.map_err(|_| TxnError::Corrupt("seal key"))?;
            Ok::<_, TxnError>(ShareSeal {
                shares: seal.shares.clone(),
                holders: seal.holders.clone(),
                wrapped_root: root,
                wrapped_recipient: recipient,
            })
        };
        let active = renewed(&old.active, entropy)?;
        let next = old.next.as_ref().map(|next| renewed(next, entropy));
        (new.active, new.next) = (active, next.transpose()?);
        new.renew_automatic((old, &keys.root_key), &root_key, entropy);
        let ring = wrap_bytes(&root_key, &new.keyring_context(), &ring.encode(), entropy);
        let mut next = NextRootKeys::of(&*self.view).map_err(TxnError::from)?;
        if next.has_expired(self.now_ms()) {
            next.wrapped.clear();
        }
        if next.wrapped.len() >= NEXT_ROOT_KEYS_MAX {
            next.wrapped.remove(0);
        }
        next.since_ms = self.stamp_ms();
        let wrapped = wrap_key(&keys.root_key, &next_context(old), &root_key, entropy);
        next.wrapped.push(wrapped);
        // With wrong rows, nobody could unseal the cluster again.
        let followed = next.follow(&keys.root_key, &new);
        if recipients(&new, &followed) != recipients(old, &keys.root_key)
            || open_keyring(&followed, &new, &ring).is_none()
        {
            return Err(TxnError::Invariant("a seal would not open the new keyring"));
        }
        self.replace_system_row(SystemKey::SealConfig, new.encode())?;
        self.replace_system_row(SystemKey::Keyring, ring)?;
        self.replace_system_row(SystemKey::NextRootKeys, next.encode())?;
        self.mark_changed_keys()?;
        Ok(())
    }
}

impl KeyAdmin<'_> {
    /// Adds a term to the key ring. It encrypts all records that are written after this transaction, on every node. Returns its
    /// number.
    ///
    /// # Errors
    /// When the ring is full of terms that are still in use, or the disk fails.
    pub fn rotate_keyring(&mut self) -> Result<u32, TxnError> {
        let now_ms = self.stamp_ms();
        self.change_keyring(|ring, entropy| {
            ring.rotate(entropy, now_ms).map_err(|_| TxnError::TooLarge("key ring"))
        })
    }

    /// Erases the keys of all terms but the active one. Call it only if no record uses them (see [`KeyAdmin::reencrypt`]).
    pub fn erase_old_terms(&mut self) -> Result<(), TxnError> {
        self.change_keyring(|ring, _| {
            let old: Vec<TermInfo> = ring.terms().collect();
            for term in old {
                if term.state == TermState::DecryptOnly {
                    ring.retire(term.term).map_err(|_| TxnError::Corrupt("key ring"))?;
                }
            }
            Ok(())
        })
    }

    /// Replaces the root key. All shares and automatic seals stay valid.
    pub fn rotate_root_key(&mut self) -> Result<(), TxnError> {
        let config = SealConfig::of(&*self.view)?.ok_or(TxnError::Corrupt("seal configuration"))?;
        let keys = Arc::clone(&self.keys);
        self.replace_root_key(&config, &keys.keyring)
    }

    /// Deletes the row from which other nodes learn a new root key, if it is an hour old.
    pub fn delete_next_root_keys(&mut self) -> Result<(), TxnError> {
        let key = SystemKey::NextRootKeys.to_bytes();
        if let Some(row) = self.view.get(&key)?
            && NextRootKeys::of(&*self.view)?.has_expired(self.now_ms())
        {
            let replaces = row.written_at;
            self.system.push(Write::Delete(Delete { key, replaces }));
        }
        Ok(())
    }
}

/// For whom each share set and automatic seal wraps this root key; `None` for a damaged one. The wrapped root key itself
/// opens only with the shares or the external system.
fn recipients(config: &SealConfig, root_key: &SecretKey) -> Vec<Option<Zeroizing<Vec<u8>>>> {
    let shares = config.seals().map(|seal| &seal.wrapped_recipient);
    let automatic = config.automatic.iter().map(|seal| &seal.wrapped_recipient);
    let open = |wrapped: &Vec<u8>| {
        let stored = unwrap_bytes(root_key, &config.seal_key_context(), wrapped).ok()?;
        Some(Recipient::from_bytes(&stored)?.to_bytes())
    };
    shares.chain(automatic).map(open).collect()
}

/// The keyring in its row; `None` if that is for another root key.
pub(crate) fn open_keyring(
    root_key: &SecretKey,
    config: &SealConfig,
    row: &[u8],
) -> Option<Keyring> {
    Keyring::decode(&unwrap_bytes(root_key, &config.keyring_context(), row).ok()?).ok()
}

/// The latest root keys, each encrypted by the one before it.
#[derive(Default, Serialize, Deserialize)]
struct NextRootKeys {
    /// Time of the last change, milliseconds since the Unix epoch.
    since_ms: u64,
    wrapped: Vec<Vec<u8>>,
}

const NEXT_ROOT_KEYS_VERSION: u8 = 1;

impl NextRootKeys {
    fn of(view: &dyn View) -> Result<Self, StorageFault> {
        let row = view.get(&SystemKey::NextRootKeys.to_bytes())?;
        let read = row.and_then(|row| {
            let (version, rest) = row.value.split_first()?;
            let known = *version == NEXT_ROOT_KEYS_VERSION;
            known.then(|| postcard::from_bytes(rest).ok()).flatten()
        });
        Ok(read.unwrap_or_default())
    }

    /// The newest root key to which a known one leads.
    fn follow(&self, known: &SecretKey, config: &SealConfig) -> SecretKey {
        self.wrapped.iter().fold(known.duplicate(), |key, wrapped| {
            unwrap_key(&key, &next_context(config), wrapped).unwrap_or(key)
        })
    }

    const fn has_expired(&self, now_ms: u64) -> bool {
        self.since_ms.saturating_add(NEXT_ROOT_KEYS_MS) <= now_ms
    }

    fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![NEXT_ROOT_KEYS_VERSION])
            .expect("plain data that postcard can hold")
    }
}

/// Each root key encrypts only one other root key, so there is no need to bind the epoch.
const fn next_context(config: &SealConfig) -> WrapContext {
    WrapContext { purpose: "next root key", cluster: config.cluster, epoch: 0 }
}

impl Barrier {
    /// Brings the keys up to date with a view: opens a key ring that has changed, and forgets all keys after a manual seal.
    /// The caller may have an old view, so newer keys are kept.
    pub(crate) fn follow(&self, view: &dyn View) -> Result<(), StorageFault> {
        let Some(keys) = self.open_keys() else {
            return Ok(());
        };
        let (_, written_at) = seal_epoch(view)?;
        if written_at <= keys.epoch_written_at {
            return Ok(());
        }
        if last_seal(view)? <= keys.epoch_written_at {
            if let Some(renewed) = renew(&keys, view, written_at)? {
                self.renew_keys(renewed);
                return Ok(());
            }
            tracing::error!("cannot decrypt the rotated keyring");
        }
        self.forget_keys_from_before(written_at);
        Ok(())
    }
}

/// The same keys with the key ring and root key of a view; `None` if they cannot be opened.
fn renew(
    keys: &OpenKeys,
    view: &dyn View,
    written_at: u64,
) -> Result<Option<OpenKeys>, StorageFault> {
    let config = SealConfig::of(view)?;
    let row = view.get(&SystemKey::Keyring.to_bytes())?;
    let (Some(config), Some(row)) = (config, row) else {
        return Ok(None);
    };
    let root_key = NextRootKeys::of(view)?.follow(&keys.root_key, &config);
    let ring = open_keyring(&root_key, &config, &row.value);
    Ok(ring.map(|keyring| OpenKeys {
        directories: Directories::default(),
        cluster: keys.cluster,
        root_key,
        keyring,
        root: Arc::clone(&keys.root),
        names: NameCache::new(),
        cache: Arc::clone(&keys.cache),
        environment: Arc::clone(&keys.environment),
        epoch_written_at: written_at,
        last_restore: OnceLock::new(),
        unseal: Arc::clone(&keys.unseal),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn second_replacement_of_the_keyring_is_refused() {
        let (barrier, _) = Barrier::unsealed_for_test().await;
        let mut txn = barrier.begin_local().unwrap();
        txn.key_admin().rotate_root_key().unwrap();
        assert!(matches!(txn.key_admin().rotate_keyring(), Err(TxnError::Invariant(_))));
    }

    #[tokio::test]
    async fn former_root_key_does_not_open_the_new_one() {
        let soon = Duration::from_secs(5);
        let (barrier, share) = Barrier::unsealed_for_test().await;
        let mut txn = barrier.begin_local().unwrap();
        let (old_root, old) = (txn.keys.root_key.duplicate(), barrier.config().unwrap().unwrap());
        txn.key_admin().rotate_root_key().unwrap();
        barrier.commit(txn, soon).await.unwrap();

        let new = barrier.config().unwrap().unwrap();
        let stored = &old.active.wrapped_recipient;
        let known = unwrap_bytes(&old_root, &old.seal_key_context(), stored).unwrap();
        for key in known.as_chunks::<32>().0 {
            let key = SecretKey::fill_with(|bytes| bytes.copy_from_slice(key));
            let opened = unwrap_key(&key, &new.root_context(), &new.active.wrapped_root);
            assert!(opened.is_err());
        }
        barrier.forget_keys();
        barrier.submit_share(&share, None).await.unwrap();
        assert!(!barrier.is_sealed());
    }
}
