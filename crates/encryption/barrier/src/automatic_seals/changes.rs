//! Lists, adds and removes automatic seals of an unsealed cluster.
//!
//! A seal is added only after its system has encrypted a key and decrypted it again.

use crate::automatic_seals::{
    AutomaticSeal, EncryptedKey, ProviderError, SealProvider, answer, root_key,
};
use crate::barrier::Barrier;
use crate::environment::Entropy;
use crate::seal::SealConfig;
use crate::wraps::Wraps;
use holdfast_crypto::unwrap_bytes;
use holdfast_machine::{Outcome, ProposeError, Put, StorageFault, SystemKey, Unavailable};
use holdfast_memory::SecretKey;
use holdfast_types::ClusterId;
use std::collections::BTreeMap;
use std::time::Duration;
use subtle::ConstantTimeEq;

/// Maximum number of auto-unseal seals per cluster.
const SEALS_MAX: usize = 32;
/// Maximum size in bytes of the encrypted key that an auto-unseal provider returns.
const ENCRYPTED_BYTES_MAX: usize = 8 * 1024;
/// Tries to change the configuration while others change it too.
const ATTEMPTS: usize = 8;

/// Why the automatic seals were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AutomaticSealError {
    /// This node is sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// This node does not know the system.
    #[error(
        "field \"name\": the configuration of this node has no [[seal]] with this name; add one and restart the node"
    )]
    NotConfigured,
    /// The cluster has no such seal.
    #[error("field \"name\": the cluster has no automatic seal with this name")]
    Missing,
    /// The cluster has the maximum number.
    #[error("the cluster has the maximum number of automatic seals; remove one first")]
    TooMany,
    /// The system failed.
    #[error("automatic seal {0}: {1}")]
    Provider(String, ProviderError),
    /// The change was not made.
    #[error("the automatic seals were not changed: {0}")]
    NotProposed(Unavailable),
    /// The change may have been made.
    #[error("the outcome is unknown: {0}")]
    Unknown(Unavailable),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
}

/// An automatic seal, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealReport {
    /// Its name.
    pub name: String,
    /// Kind of system.
    pub kind: String,
    /// Cluster time; `None` if the cluster does not have it.
    pub created_ms: Option<u64>,
    /// Whether it would unseal this node.
    pub state: SealState,
}

/// Whether an automatic seal would unseal a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SealState {
    /// It just decrypted the root key.
    Works,
    /// It failed.
    Fails(ProviderError),
    /// The cluster has it, but this node's configuration does not.
    NotConfigured,
    /// This node's configuration has it, but the cluster does not.
    NotAdded,
}

/// A seal key that a system has encrypted.
pub(crate) struct Prepared {
    name: String,
    kind: String,
    seal_key: SecretKey,
    encrypted: EncryptedKey,
}

impl Prepared {
    /// The entry of the configuration.
    pub(crate) fn entry(
        &self,
        config: &SealConfig,
        root_key: &SecretKey,
        created_ms: u64,
        entropy: &mut Entropy<'_>,
    ) -> AutomaticSeal {
        let Wraps { root, recipient } = Wraps::new(config, root_key, &self.seal_key, entropy);
        AutomaticSeal {
            name: self.name.clone(),
            kind: self.kind.clone(),
            created_ms,
            depends_on: self.encrypted.depends_on.clone(),
            encrypted_seal_key: self.encrypted.bytes.clone(),
            wrapped_root: root,
            wrapped_recipient: recipient,
        }
    }
}

impl Barrier {
    /// Without a transaction the change of the seals fails too, so 0 is never stored.
    fn seal_stamp_ms(&self) -> u64 {
        self.begin_local().map_or(0, |txn| txn.stamp_ms())
    }

    /// Lets every system of this node encrypt a key for a new cluster.
    pub(crate) async fn prepare_seals(
        &self,
        cluster: ClusterId,
    ) -> Result<Vec<Prepared>, AutomaticSealError> {
        let mut prepared = Vec::new();
        for provider in self.automatic.providers() {
            prepared.push(self.prepare_seal(&**provider, cluster).await?);
        }
        Ok(prepared)
    }

    async fn prepare_seal(
        &self,
        provider: &dyn SealProvider,
        cluster: ClusterId,
    ) -> Result<Prepared, AutomaticSealError> {
        let failed = |error| AutomaticSealError::Provider(provider.name().to_owned(), error);
        let seal_key = self.random_key();
        let encrypted = answer(provider.encrypt(cluster, &seal_key)).await.map_err(failed)?;
        if encrypted.bytes.len() > ENCRYPTED_BYTES_MAX {
            let text = format!("it returned more than {ENCRYPTED_BYTES_MAX} bytes for a key");
            return Err(failed(ProviderError(text)));
        }
        // Access rules may allow only one of the two.
        let decrypted = answer(provider.decrypt(cluster, &encrypted.bytes));
        if !bool::from(decrypted.await.map_err(failed)?.ct_eq(&seal_key)) {
            let text = "it decrypts to another key than it encrypted".to_owned();
            return Err(failed(ProviderError(text)));
        }
        Ok(Prepared {
            name: provider.name().to_owned(),
            kind: provider.kind().to_owned(),
            seal_key,
            encrypted,
        })
    }

    /// Adds the automatic seal with this name in the node's configuration, or renews it.
    ///
    /// # Errors
    /// When the node is sealed or does not know the system, when the system fails, or when the cluster does not accept the
    /// change in time.
    pub async fn add_seal(&self, name: &str, deadline: Duration) -> Result<(), AutomaticSealError> {
        let cluster = self.open_keys().ok_or(AutomaticSealError::Sealed)?.cluster;
        let mut providers = self.automatic.providers().iter();
        let provider = providers
            .find(|provider| provider.name() == name)
            .ok_or(AutomaticSealError::NotConfigured)?;
        let prepared = self.prepare_seal(&**provider, cluster).await?;
        let now_ms = self.seal_stamp_ms();
        self.change_seals(deadline, |config, root_key| {
            let entropy = &mut Entropy(self.environment());
            let seal = prepared.entry(config, root_key, now_ms, entropy);
            config.automatic.retain(|old| old.name != name);
            if config.automatic.len() >= SEALS_MAX {
                return Err(AutomaticSealError::TooMany);
            }
            config.automatic.push(seal);
            Ok(())
        })
        .await
    }

    /// Gives a new seal key to each automatic seal of this node that has had none since the last rekey. The retired root key
    /// reveals half of what protects the present one in its entry. Does the same if the system's key has a new version, so that
    /// the old one can be retired.
    pub(crate) async fn renew_seals(&self, deadline: Duration) {
        let rekeyed = self.begin_local().map(|txn| txn.last_rekey_ms());
        let (Ok(rekey_ms), Ok(Some(config))) = (rekeyed, self.config()) else {
            // The caller's next step reports a fault of the storage.
            return;
        };
        for seal in &config.automatic {
            if let Err(error) = self.renew_seal(&config, seal, rekey_ms, deadline).await {
                tracing::warn!(%error, "cannot renew an automatic seal, will retry");
            }
        }
    }

    async fn renew_seal(
        &self,
        config: &SealConfig,
        old: &AutomaticSeal,
        rekey_ms: Option<u64>,
        deadline: Duration,
    ) -> Result<(), AutomaticSealError> {
        let mut providers = self.automatic.providers().iter();
        let Some(provider) = providers.find(|provider| provider.name() == old.name) else {
            return Ok(());
        };
        let failed = |error| AutomaticSealError::Provider(old.name.clone(), error);
        if rekey_ms.is_none_or(|rekey_ms| old.created_ms > rekey_ms) {
            let is_outdated = provider.is_outdated(config.cluster, &old.encrypted_seal_key);
            if !answer(is_outdated).await.map_err(failed)? {
                return Ok(());
            }
        }
        // A node that has another system under this name would lock the others out.
        answer(provider.decrypt(config.cluster, &old.encrypted_seal_key))
            .await
            .and_then(|key| root_key(config, &old.name, &key))
            .map_err(failed)?;
        let prepared = self.prepare_seal(&**provider, config.cluster).await?;
        let now_ms = self.seal_stamp_ms().max(rekey_ms.unwrap_or(0) + 1);
        let changed = self.change_seals(deadline, |config, root_key| {
            let entropy = &mut Entropy(self.environment());
            let new = prepared.entry(config, root_key, now_ms, entropy);
            let mut seals = config.automatic.iter_mut();
            let same = seals.find(|seal| {
                seal.name == old.name && seal.encrypted_seal_key == old.encrypted_seal_key
            });
            *same.ok_or(AutomaticSealError::Missing)? = new;
            Ok(())
        });
        match changed.await {
            // Another node has renewed it, or an operator has removed it.
            Err(AutomaticSealError::Missing) => Ok(()),
            done => done.inspect(|()| tracing::info!(seal = old.name, "automatic seal renewed")),
        }
    }

    /// Removes an automatic seal. Its system can still open copies of the data that were made before.
    ///
    /// # Errors
    /// When the node is sealed, there is no such seal, or the cluster does not accept the change in time.
    pub async fn remove_seal(
        &self,
        name: &str,
        deadline: Duration,
    ) -> Result<(), AutomaticSealError> {
        self.change_seals(deadline, |config, _| {
            let count = config.automatic.len();
            config.automatic.retain(|seal| seal.name != name);
            if config.automatic.len() == count {
                return Err(AutomaticSealError::Missing);
            }
            Ok(())
        })
        .await
    }

    async fn change_seals(
        &self,
        deadline: Duration,
        change: impl Fn(&mut SealConfig, &SecretKey) -> Result<(), AutomaticSealError>,
    ) -> Result<(), AutomaticSealError> {
        let not_proposed = AutomaticSealError::NotProposed;
        self.replica().read_index(deadline).await.map_err(not_proposed)?;
        for _ in 0..ATTEMPTS {
            let keys = self.open_keys().ok_or(AutomaticSealError::Sealed)?;
            let (index, put) = {
                let view = self.replica().view()?;
                let key = SystemKey::SealConfig.to_bytes();
                let row = view.get(&key)?;
                let keyring = view.get(&SystemKey::Keyring.to_bytes())?;
                let config = SealConfig::of(&*view)?;
                let (Some(row), Some(keyring), Some(mut config)) = (row, keyring, config) else {
                    return Err(AutomaticSealError::Sealed);
                };
                // After a rotation of the root key, this node may still have the old one for a moment.
                let context = config.keyring_context();
                if unwrap_bytes(&keys.root_key, &context, &keyring.value).is_err() {
                    continue;
                }
                change(&mut config, &keys.root_key)?;
                let put = Put { key, replaces: row.written_at, value: config.encode() };
                (view.position().index, put)
            };
            match self.propose_put(index, Vec::new(), put, deadline).await {
                Ok(Outcome::Applied { .. }) => return Ok(()),
                Ok(_) => {}
                Err(ProposeError::NotProposed(why)) => return Err(not_proposed(why)),
                Err(ProposeError::Unknown(why)) => return Err(AutomaticSealError::Unknown(why)),
            }
        }
        Err(not_proposed(Unavailable::Behind))
    }

    /// The automatic seals of the cluster and of this node. Asks their systems, all at once.
    pub async fn seal_reports(&self) -> Result<Vec<SealReport>, StorageFault> {
        let Some(config) = self.config()? else {
            return Ok(Vec::new());
        };
        let mut states = BTreeMap::new();
        let mut answers = self.ask_seals(&config, true);
        while let Some(joined) = answers.join_next().await {
            let Ok((name, key)) = joined else { continue };
            let state = match key.and_then(|key| root_key(&config, &name, &key)) {
                Ok(_) => SealState::Works,
                Err(error) => SealState::Fails(error),
            };
            states.insert(name, state);
        }
        let mut reports: Vec<SealReport> = (config.automatic.iter())
            .map(|seal| SealReport {
                name: seal.name.clone(),
                kind: seal.kind.clone(),
                created_ms: Some(seal.created_ms),
                state: states.remove(&seal.name).unwrap_or(SealState::NotConfigured),
            })
            .collect();
        for provider in self.automatic.providers() {
            if !reports.iter().any(|report| report.name == provider.name()) {
                reports.push(SealReport {
                    name: provider.name().to_owned(),
                    kind: provider.kind().to_owned(),
                    created_ms: None,
                    state: SealState::NotAdded,
                });
            }
        }
        Ok(reports)
    }

    /// Whether each seal that both the cluster and this node have worked at the last periodic check.
    #[must_use]
    pub fn seal_health(&self) -> BTreeMap<String, bool> {
        self.automatic.health.lock().clone()
    }

    /// Logs automatic seals that begin to fail, or to work again.
    pub(crate) async fn check_seals(&self) {
        // A fault of the storage is reported by the caller's next step.
        let reports = self.seal_reports().await.unwrap_or_default();
        let mut health = self.automatic.health.lock();
        let before = std::mem::take(&mut *health);
        for SealReport { name: seal, state, .. } in reports {
            let has_failed = before.get(&seal) == Some(&false);
            match &state {
                SealState::NotConfigured | SealState::NotAdded => continue,
                SealState::Fails(error) if !has_failed => {
                    tracing::warn!(seal, %error, "automatic seal would not unseal this node");
                }
                SealState::Works if has_failed => {
                    tracing::info!(seal, "automatic seal works again")
                }
                _ => {}
            }
            health.insert(seal, state == SealState::Works);
        }
    }
}
