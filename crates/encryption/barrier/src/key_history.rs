//! Which retired keys a restore has made valid again.
//!
//! A snapshot from before a rekey revives its shares. One from before a rotation of the CA or the audit key also puts the
//! running CA under keys that may have been stolen. A rotation repairs that only after a rekey, because until then it stores
//! its new key under those keys too.

use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::seal::{SealConfig, ShareSeal};
use crate::serialization::Stored;
use crate::shares::SetId;
use crate::time::STAMP_AHEAD_MS_MAX;
use crate::txn::{Txn, TxnError};
use holdfast_machine::FormatGate;
use holdfast_types::{Class, ClusterId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A restore carries it into the restored state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct KeyHistory {
    /// States before this cluster time predate the last rotation of the CA or the audit key.
    pub rotated_ms: u64,
    revived_sets: Vec<SetId>,
    /// What was valid before restores revived anything, so that undoing them revives nothing.
    rightful_sets: Vec<SetId>,
    rightful_openers: Vec<String>,
    /// The keys of holders, and the seals, that had been removed; see [`openers`].
    revived_openers: Vec<String>,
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

/// Who opens the root key beside these sets: each key of a holder and each automatic seal, with a name for people.
fn openers<'a>(
    config: &SealConfig,
    sets: impl Iterator<Item = &'a ShareSeal>,
) -> BTreeMap<String, String> {
    let keys = sets.flat_map(|set| &set.holders).flat_map(|holder| {
        holder.keys.iter().map(|key| (key.recipient.clone(), holder.name.clone()))
    });
    let seals = config
        .automatic
        .iter()
        .map(|seal| (format!("seal {}", seal.name), format!("the automatic seal {}", seal.name)));
    keys.chain(seals).collect()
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
    pub fn key_history(&mut self) -> Result<KeyHistory, TxnError> {
        Ok(self.load(&record())?.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    /// While a revived share set is valid: the names of the holders and seals whose keys had been removed.
    pub fn revived_holders(&mut self) -> Result<Option<Vec<String>>, TxnError> {
        let (history, config) = (self.key_history()?, self.trusted_seal_config()?);
        let is_revived =
            config.seals().any(|seal| history.revived_sets.contains(&seal.shares.set_id()));
        let mut all = openers(&config, config.seals());
        let names: BTreeSet<_> =
            history.revived_openers.iter().filter_map(|key| all.remove(key)).collect();
        Ok(is_revived.then(|| Vec::from_iter(names)))
    }

    /// What [`Txn::note_revived_keys`] needs after a restore.
    pub fn keys_before_restore(&mut self) -> Result<(ClusterId, KeyHistory), TxnError> {
        let (mut history, config) = (self.key_history()?, self.trusted_seal_config()?);
        if self.revived_holders()?.is_none() {
            history.rightful_sets = config.seals().map(|seal| seal.shares.set_id()).collect();
            history.rightful_openers = openers(&config, config.seals()).into_keys().collect();
        }
        Ok((config.cluster, history))
    }

    /// Compares the restored keys with those before the restore. Returns whether they are of the same cluster.
    pub fn note_revived_keys(
        &mut self,
        (cluster, mut history): (ClusterId, KeyHistory),
    ) -> Result<bool, TxnError> {
        if cluster != self.keys.cluster {
            return Ok(false);
        }
        let (restored, config) = (self.key_history()?, self.trusted_seal_config()?);
        let is_exposed = restored.rotated_ms < history.rotated_ms || restored.is_exposed();
        // Any member can write the carried value.
        history.rotated_ms = history
            .rotated_ms
            .min(self.stamp_ms().saturating_add(STAMP_AHEAD_MS_MAX))
            .max(restored.rotated_ms);
        history.revived_openers = openers(&config, config.seals())
            .into_keys()
            .filter(|key| !history.rightful_openers.contains(key))
            .collect();
        history.revived_sets = config
            .seals()
            .map(|seal| seal.shares.set_id())
            .filter(|set| {
                is_exposed
                    || !history.revived_openers.is_empty()
                    || !history.rightful_sets.contains(set)
            })
            .collect();
        history.exposes_ca |= is_exposed;
        history.exposes_audit_key = is_exposed;
        self.store(&record(), &history).map(|()| true)
    }

    /// A rekey repairs nothing if a revived key or seal gets the new root key too. `config` has its new set.
    pub(crate) fn pass_on_revival(&mut self, config: &SealConfig) -> Result<(), TxnError> {
        let Some(next) = &config.next else {
            return Ok(());
        };
        let (mut history, new) = (self.key_history()?, openers(config, config.next.iter()));
        if history.revived_openers.iter().any(|key| new.contains_key(key))
            && history.revived_sets.contains(&config.active.shares.set_id())
        {
            history.revived_sets = vec![config.active.shares.set_id(), next.shares.set_id()];
            self.store(&record(), &history)?;
        }
        Ok(())
    }

    /// Notes that a new CA or audit key is created. Returns whether no revived shares open it.
    ///
    /// # Errors
    /// When the cluster's format is too old, or the state cannot be read.
    pub fn note_rotation(&mut self) -> Result<bool, TxnError> {
        if !self.supports(FormatGate::TRUST_ROTATION)? {
            return Err(TxnError::NeedsUpgrade("rotation of the CA or audit key"));
        }
        let now_ms = self.now_ms();
        self.change_key_history(|history| history.rotated_ms = history.rotated_ms.max(now_ms) + 1)?;
        Ok(self.revived_holders()?.is_none())
    }

    /// Changes the record.
    pub fn change_key_history(
        &mut self,
        change: impl FnOnce(&mut KeyHistory),
    ) -> Result<(), TxnError> {
        let mut history = self.key_history()?;
        change(&mut history);
        self.store(&record(), &history)
    }
}

impl KeyAdmin<'_> {
    /// Declares that the revived keys were retired as a routine, and are not exposed.
    pub fn accept_revived_keys(&mut self) -> Result<(), TxnError> {
        self.change_key_history(|history| {
            *history = KeyHistory { rotated_ms: history.rotated_ms, ..KeyHistory::default() }
        })
    }
}
