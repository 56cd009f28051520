//! Which retired keys a restore has made valid again.
//!
//! A snapshot from before a rekey revives its shares. One from before a rotation of the CA or the audit key also puts the
//! running CA under keys that may have been stolen. A rotation repairs that only after a rekey, because until then it stores
//! its new key under those keys too.

use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::shares::SetId;
use crate::stored::Stored;
use crate::txn::{Txn, TxnError};
use holdfast_machine::FormatGate;
use holdfast_types::{Class, ClusterId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A restore carries it into the restored state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct KeyHistory {
    /// States before this cluster time predate the last rotation of the CA or the audit key.
    pub rotated_ms: u64,
    revived_sets: Vec<SetId>,
    /// What was valid before restores revived anything, so that undoing them revives nothing.
    rightful_sets: Vec<SetId>,
    rightful_holders: Vec<String>,
    /// The CA must be rotated again.
    pub exposes_ca: bool,
    /// The audit key must be rotated again.
    pub exposes_audit_key: bool,
}

impl Stored for KeyHistory {
    const VERSION: u8 = 1;
}

fn record() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("key history")
}

impl KeyHistory {
    /// Whether a new backup would hold the CA under keys that were rotated away.
    #[must_use]
    pub const fn is_exposed(&self) -> bool {
        self.exposes_ca || self.exposes_audit_key
    }
}

impl Txn {
    /// What restores have revived.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn key_history(&mut self) -> Result<KeyHistory, TxnError> {
        Ok(self
            .load(&record())?
            .map(Arc::unwrap_or_clone)
            .unwrap_or_default())
    }

    /// While a revived share set is valid: the names of the holders whose keys had been removed.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn revived_holders(&mut self) -> Result<Option<Vec<String>>, TxnError> {
        let (history, config) = (self.key_history()?, self.trusted_seal_config()?);
        let mut revived = config
            .seals()
            .filter(|seal| history.revived_sets.contains(&seal.shares.set_id()))
            .peekable();
        Ok(revived.peek().is_some().then(|| {
            revived
                .flat_map(|seal| &seal.holders)
                .filter(|one| !history.rightful_holders.contains(&one.fingerprint))
                .map(|one| one.name.clone())
                .collect()
        }))
    }

    /// What [`KeyAdmin::note_revived_keys`] needs after a restore.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn keys_before_restore(&mut self) -> Result<(ClusterId, KeyHistory), TxnError> {
        let (mut history, config) = (self.key_history()?, self.trusted_seal_config()?);
        if self.revived_holders()?.is_none() {
            history.rightful_sets = config.seals().map(|seal| seal.shares.set_id()).collect();
            history.rightful_holders = config
                .seals()
                .flat_map(|seal| &seal.holders)
                .map(|one| one.fingerprint.clone())
                .collect();
        }
        Ok((config.cluster, history))
    }
}

impl KeyAdmin<'_> {
    /// Compares the restored keys with those before the restore.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn note_revived_keys(
        &mut self,
        (cluster, mut history): (ClusterId, KeyHistory),
    ) -> Result<(), TxnError> {
        if cluster != self.keys.cluster {
            return Ok(());
        }
        let (restored, config) = (self.key_history()?, self.trusted_seal_config()?);
        let is_exposed = restored.rotated_ms < history.rotated_ms || restored.is_exposed();
        history.rotated_ms = history.rotated_ms.max(restored.rotated_ms);
        history.revived_sets = config
            .seals()
            .map(|seal| seal.shares.set_id())
            .filter(|set| is_exposed || !history.rightful_sets.contains(set))
            .collect();
        history.exposes_ca |= is_exposed;
        history.exposes_audit_key = is_exposed;
        self.store(&record(), &history)
    }

    /// Notes that a new CA or audit key is created. Returns whether no revived shares open it.
    ///
    /// # Errors
    /// When the cluster's format is too old, or the state cannot be read.
    pub fn note_rotation(&mut self) -> Result<bool, TxnError> {
        if !self.supports(FormatGate::TRUST_ROTATION)? {
            return Err(TxnError::NeedsUpgrade("rotation"));
        }
        let now_ms = self.now_ms();
        self.change_key_history(|history| history.rotated_ms = history.rotated_ms.max(now_ms) + 1)?;
        Ok(self.revived_holders()?.is_none())
    }

    /// Changes the record.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn change_key_history(
        &mut self,
        change: impl FnOnce(&mut KeyHistory),
    ) -> Result<(), TxnError> {
        let mut history = self.key_history()?;
        change(&mut history);
        self.store(&record(), &history)
    }

    /// Declares that the revived keys were retired as a routine, and are not exposed.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn accept_revived_keys(&mut self) -> Result<(), TxnError> {
        self.change_key_history(|history| {
            *history = KeyHistory {
                rotated_ms: history.rotated_ms,
                ..KeyHistory::default()
            }
        })
    }
}
