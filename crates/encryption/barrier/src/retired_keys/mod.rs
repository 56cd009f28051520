//! What a cluster keeps of the keys that rekeys and root key rotations have retired.
//!
//! The root keys open older snapshots for a partial restore. The keys of batch tokens stay in the keyring while such a token
//! can be valid. Operators can erase both.

mod audit;

use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::seal::SealConfig;
use crate::txn::{Txn, TxnError};
use holdfast_machine::SystemKey;
use holdfast_memory::SecretKey;
use holdfast_types::{Class, NamespaceId};
use zeroize::Zeroizing;

/// Maximum number of root keys that are kept after rekeys and rotations. The oldest is erased first.
const RETIRED_ROOT_KEYS_MAX: usize = 4096;
const KEY_BYTES: usize = 32;

/// The keys, oldest first, without separators. This layout is frozen. Nodes of version 0.2.0 never read the record.
fn root_keys_record() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("retired root keys")
}

impl Txn {
    /// When a rekey last replaced the keys, in milliseconds since the Unix epoch.
    pub(crate) fn last_rekey_ms(&self) -> Option<u64> {
        let (version, at_ms) = self.keys.keyring.batch_key_times().pop()?;
        (version > 1).then_some(at_ms)
    }

    /// Whether a rekey has issued or retired shares since the state with this log index and time. New shares count from
    /// their issue, because without verification they become the active set only at their first use.
    pub fn has_rekeyed_since(&mut self, index: u64, time_ms: u64) -> Result<bool, TxnError> {
        let row = self.read_row(&SystemKey::SealConfig.to_bytes())?;
        if row.is_none_or(|row| row.written_at <= index) {
            return Ok(false);
        }
        let has_next = SealConfig::of(&*self.view)?.is_some_and(|config| config.next.is_some());
        Ok(has_next || self.last_rekey_ms() >= Some(time_ms))
    }

    /// When the newest retired key of batch tokens was retired; `None` if all are erased.
    #[must_use]
    pub fn batch_key_retired_ms(&self) -> Option<u64> {
        self.last_rekey_ms().filter(|_| self.keys.keyring.batch_key_times().len() > 1)
    }

    /// Adds the root key that this transaction retires.
    pub(crate) fn keep_root_key(&mut self) -> Result<(), TxnError> {
        let known = self.get(&root_keys_record())?.unwrap_or_default();
        let excess = known.len().saturating_sub((RETIRED_ROOT_KEYS_MAX - 1) * KEY_BYTES);
        let all = Zeroizing::new([&known[excess..], self.keys.root_key.expose()].concat());
        self.put(&root_keys_record(), all)
    }

    /// The retired root keys, newest first.
    pub(crate) fn retired_root_keys(
        &mut self,
    ) -> Result<impl ExactSizeIterator<Item = SecretKey> + use<>, TxnError> {
        let all = self.get(&root_keys_record())?.unwrap_or_default();
        Ok((0..all.len() / KEY_BYTES).rev().map(move |number| {
            SecretKey::fill_with(|key| key.copy_from_slice(&all[number * KEY_BYTES..][..KEY_BYTES]))
        }))
    }

    /// The number of retired root keys.
    pub fn count_retired_root_keys(&mut self) -> Result<usize, TxnError> {
        Ok(self.retired_root_keys()?.len())
    }
}

impl KeyAdmin<'_> {
    /// Erases the retired root keys. Only their own shares then open older snapshots.
    pub fn erase_retired_root_keys(&mut self) -> Result<(), TxnError> {
        self.delete(&root_keys_record())
    }

    /// Erases the keys of batch tokens that were retired up to a time, which revokes their tokens.
    pub fn erase_retired_batch_keys(&mut self, until_ms: u64) -> Result<(), TxnError> {
        let keys = self.keys.keyring.batch_key_times();
        // A key is retired when the next one is added.
        let Some(&[(newest, _), _]) = keys.windows(2).rfind(|pair| pair[1].1 <= until_ms) else {
            return Ok(());
        };
        self.change_keyring(|ring, _| {
            ring.erase_batch_keys(newest);
            Ok(())
        })
    }
}
