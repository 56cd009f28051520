//! The versions of the audit key. The keyring has the newest; the retired ones only search old logs.

use crate::automatic_seals::lifted_record;
use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::seal::last_seal;
use crate::txn::{Txn, TxnError};
use holdfast_crypto::AuditKey;
use holdfast_machine::SystemKey;
use holdfast_memory::SecretKey;
use holdfast_types::{Class, NamespaceId};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// Maximum number of rotations of the audit key.
const RETIRED_AUDIT_KEYS_MAX: usize = 4096;
const KEY_BYTES: usize = 32;

/// The keys, oldest first, without separators. This layout is frozen.
fn record() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("retired audit keys")
}

impl Txn {
    /// What each retired audit key derives, from version 1.
    pub fn with_retired_audit_keys<T>(
        &mut self,
        derive: impl Fn(AuditKey<'_>) -> T,
    ) -> Result<Vec<T>, TxnError> {
        let all = self.get(&record())?.unwrap_or_default();
        Ok(all
            .as_chunks::<KEY_BYTES>()
            .0
            .iter()
            .map(|bytes| {
                derive(AuditKey::new(&SecretKey::fill_with(|key| key.copy_from_slice(bytes))))
            })
            .collect())
    }

    /// Whether the state of a snapshot has another audit key. An attacker with retired keys can write such a snapshot.
    #[must_use]
    pub fn has_other_audit_key(&self, saved: &Self) -> bool {
        !bool::from(self.keys.keyring.audit_key().ct_eq(saved.keys.keyring.audit_key()))
    }
}

impl KeyAdmin<'_> {
    /// Replaces the audit key, and returns the new version. Data that a restore has carried must have been taken.
    ///
    /// # Errors
    /// When the cluster's format is too old, or the state cannot be read.
    pub fn rotate_audit_key(&mut self) -> Result<usize, TxnError> {
        if self.note_rotation()? {
            self.change_key_history(|history| history.exposes_audit_key = false)?;
        }
        let known = self.get(&record())?.unwrap_or_default();
        let all = Zeroizing::new([&known[..], self.keys.keyring.audit_key().expose()].concat());
        let retired = all.len() / KEY_BYTES;
        if retired > RETIRED_AUDIT_KEYS_MAX {
            return Err(TxnError::TooLarge("list of retired audit keys"));
        }
        self.put(&record(), all)?;
        // The audit key authenticates this row, and without it auto-unseal would stop.
        let sealed_at = last_seal(&*self.view)?;
        let lifted = self.change_keyring(|ring, entropy| {
            ring.rotate_audit_key(entropy);
            Ok(lifted_record(ring, sealed_at))
        })?;
        self.replace_system_row(SystemKey::SealLifted, lifted)?;
        Ok(retired + 1)
    }
}
