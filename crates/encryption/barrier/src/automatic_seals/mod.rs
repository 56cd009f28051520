//! Automatic seals: other systems that hold the cluster's key encrypted. Each can unseal the nodes alone.
//!
//! ```text
//! system ─decrypts─► seal key ─unwraps─► root key
//! ```
//! - Each automatic seal has a random seal key of its own, the only thing that the system sees. What a system returns is
//!   used only if the wrap, which commits to its key, opens with it.
//! - A manual seal stays in force on every node, also after a restart, until key holders have unsealed one node. This node
//!   records that ([`SystemKey::SealLifted`]), and then the others unseal themselves.
//! - A node unseals itself only on the cluster's current state, so it cannot miss a manual seal.

pub(crate) mod changes;

use crate::barrier::Barrier;
use crate::environment::Entropy;
use crate::key_admin::KeyAdmin;
use crate::open_keys::OpenKeys;
use crate::seal::{SealConfig, last_seal};
use crate::txn::TxnError;
use crate::wraps::Wraps;
use holdfast_crypto::Keyring;
use holdfast_crypto::unwrap_key;
use holdfast_machine::{
    BoxFuture, Command, Key, Outcome, ProposeError, Put, StorageFault, SystemKey, Transaction,
    View, Write,
};
use holdfast_memory::SecretKey;
use holdfast_types::{ClusterId, TxnId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::task::JoinSet;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Time limit for one answer of a system.
const ANSWER_TIME: Duration = Duration::from_secs(10);
/// Time between two looks at the state, and the first wait after all systems have failed. The wait doubles each time.
const ROUND: Duration = Duration::from_secs(1);
/// Maximum backoff between two attempts to auto-unseal a node.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(60);
/// How often an unsealed node checks that the systems would unseal it.
const CHECK_PERIOD: Duration = Duration::from_secs(300);
/// Time limit for recording that a manual seal has been lifted, or that a seal was renewed.
const LIFT_TIME: Duration = Duration::from_secs(10);

/// An automatic seal of the cluster.
#[derive(Clone, Serialize, Deserialize)]
pub struct AutomaticSeal {
    /// Its name in the nodes' configuration, which says how to reach the system.
    pub name: String,
    /// Kind of system.
    pub kind: String,
    /// Milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Id of the cluster that must be unsealed for it; empty if it is no cluster.
    pub depends_on: String,
    /// Its seal key, encrypted by the system.
    pub encrypted_seal_key: Vec<u8>,
    /// The root key, wrapped for the seal key.
    pub wrapped_root: Vec<u8>,
    /// What is needed to wrap another root key for the seal key, wrapped under the root key.
    pub wrapped_recipient: Vec<u8>,
}

/// Why another system did not encrypt or decrypt a key. The text contains nothing that it returned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProviderError(pub String);

/// A key that another system has encrypted.
pub struct EncryptedKey {
    /// What the system needs to decrypt it.
    pub bytes: Vec<u8>,
    /// Id of the cluster that must be unsealed to decrypt it; empty if the system is no cluster.
    pub depends_on: String,
}

/// Another system that encrypts keys, as this node's configuration describes it.
pub trait SealProvider: Send + Sync {
    /// Its name in the configuration.
    fn name(&self) -> &str;

    /// Kind of system, as `sys/seal-status` shows it.
    fn kind(&self) -> &str;

    /// Encrypts a key.
    fn encrypt<'a>(
        &'a self,
        cluster: ClusterId,
        key: &'a SecretKey,
    ) -> BoxFuture<'a, Result<EncryptedKey, ProviderError>>;

    /// Decrypts a key.
    fn decrypt<'a>(
        &'a self,
        cluster: ClusterId,
        encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<SecretKey, ProviderError>>;

    /// Whether the system now encrypts with another version of its key than it did for this ciphertext.
    fn is_outdated<'a>(
        &'a self,
        _cluster: ClusterId,
        _encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<bool, ProviderError>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Fails if the system decrypts this ciphertext with another key than the configured one.
    fn check_key<'a>(
        &'a self,
        _cluster: ClusterId,
        _encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<(), ProviderError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Renews the credentials for the system. Called every few minutes while the node is unsealed.
    fn renew(&self) -> BoxFuture<'_, Result<(), ProviderError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// What a node knows of automatic seals.
#[derive(Default)]
pub(crate) struct Automatic {
    providers: OnceLock<Vec<Arc<dyn SealProvider>>>,
    /// An operator has sealed this node, but the cluster did not agree on it. Changed together with the keys.
    forbidden: AtomicBool,
    /// See [`Barrier::seal_health`].
    pub(crate) health: Mutex<BTreeMap<String, bool>>,
}

impl Automatic {
    pub(crate) fn providers(&self) -> &[Arc<dyn SealProvider>] {
        self.providers.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        self.forbidden.load(Ordering::SeqCst)
    }

    pub(crate) fn allow(&self, allowed: bool) {
        self.forbidden.store(!allowed, Ordering::SeqCst);
    }

    /// The kind that `sys/seal-status` shows: of the cluster's first seal, or of the one that an initialisation would add.
    pub(crate) fn shown_kind<'a>(&'a self, seals: Option<&'a [AutomaticSeal]>) -> Option<&'a str> {
        match seals {
            Some(seals) => seals.first().map(|seal| &*seal.kind),
            None => self.providers().first().map(|first| first.kind()),
        }
    }
}

/// The clusters that the seals depend on.
pub(crate) fn dependencies(seals: &[AutomaticSeal]) -> Vec<String> {
    seals.iter().map(|seal| seal.depends_on.clone()).filter(|cluster| !cluster.is_empty()).collect()
}

impl SealConfig {
    /// Renews the wraps of the automatic seals for a new root key. Call it on the configuration that will be stored, after
    /// `root_epoch` was increased; `old` is the one before. No system is asked, so a rotation does not wait for one that is
    /// away.
    pub(crate) fn renew_automatic(
        &mut self,
        old: (&Self, &SecretKey),
        new_root: &SecretKey,
        entropy: &mut Entropy<'_>,
    ) {
        let mut seals = std::mem::take(&mut self.automatic);
        for seal in &mut seals {
            match Wraps::renewed(old, &seal.wrapped_recipient, (&*self, new_root), entropy) {
                Ok(Wraps { root, recipient }) => {
                    (seal.wrapped_root, seal.wrapped_recipient) = (root, recipient);
                }
                // It stays in the list, where its check reports it.
                Err(error) => {
                    tracing::error!(seal = seal.name, %error, "automatic seal is damaged");
                }
            }
        }
        self.automatic = seals;
    }
}

/// Whether key holders must unseal a node before others unseal themselves. Needs no keys, so it believes a forged record; see
/// [`is_lifted`].
pub(crate) fn is_sealed_by_hand(view: &dyn View) -> Result<bool, StorageFault> {
    let row = view.get(&SystemKey::SealLifted.to_bytes())?;
    let index = row.and_then(|row| row.value.first_chunk().copied());
    Ok(index.map_or(0, u64::from_be_bytes) != last_seal(view)?)
}

/// The record that a manual seal was lifted: its index and a keyed hash of it. Hosts without keys can write system rows too, but
/// must not lift a seal.
pub(crate) fn lifted_record(keyring: &Keyring, sealed_at: u64) -> Vec<u8> {
    let index = sealed_at.to_be_bytes();
    let audit_key = keyring.audit_key().expose();
    let key = Zeroizing::new(blake3::derive_key("holdfast lifted seal v1", audit_key));
    let tag = blake3::keyed_hash(&key, &index);
    [&index[..], tag.as_bytes()].concat()
}

/// Whether key holders have unsealed a node after the last manual seal, if there was one.
fn is_lifted(view: &dyn View, keys: &OpenKeys) -> Result<bool, StorageFault> {
    let sealed_at = last_seal(view)?;
    let row = view.get(&SystemKey::SealLifted.to_bytes())?;
    let expected = lifted_record(&keys.keyring, sealed_at);
    Ok(sealed_at == 0 || row.is_some_and(|row| bool::from(row.value.ct_eq(&expected))))
}

impl KeyAdmin<'_> {
    /// Records that the last manual seal is over. The keys of this transaction prove it.
    pub fn lift_manual_seal(&mut self) -> Result<(), TxnError> {
        if is_lifted(&*self.view, &self.keys)? {
            return Ok(());
        }
        let record = lifted_record(&self.keys.keyring, last_seal(&*self.view)?);
        self.replace_system_row(SystemKey::SealLifted, record)
    }
}

/// Waits for an answer of a system for a limited time.
pub(crate) async fn answer<T>(
    asked: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ProviderError> {
    let answered = tokio::time::timeout(ANSWER_TIME, asked).await;
    answered.unwrap_or_else(|_| {
        let text = format!("no answer within {} s", ANSWER_TIME.as_secs());
        Err(ProviderError(text))
    })
}

/// The answers of several systems: the seal's name and its key.
pub(crate) type Answers = JoinSet<(String, Result<SecretKey, ProviderError>)>;

impl Barrier {
    /// Sets the systems that this node can ask. Only the first call has an effect.
    pub fn use_seals(&self, providers: Vec<Arc<dyn SealProvider>>) {
        drop(self.automatic.providers.set(providers));
    }

    /// Whether this node can ask any system.
    #[must_use]
    pub fn has_seals(&self) -> bool {
        !self.automatic.providers().is_empty()
    }

    /// Unseals this node whenever an automatic seal can and may. While the node is unsealed, checks the seals. Runs until
    /// dropped.
    pub async fn run_seals(&self) {
        let mut wait = ROUND;
        let mut checked_at: Option<Instant> = None;
        // The keys with which renewal was last tried.
        let mut renewed_with = None;
        loop {
            let done = if self.is_sealed() {
                checked_at = None;
                self.unseal_automatically().await.map_err(TxnError::from)
            } else {
                let stored = self.encrypted_seal_keys();
                if checked_at.is_none_or(|at| at.elapsed() >= CHECK_PERIOD) {
                    checked_at = Some(Instant::now());
                    self.check_seals().await;
                    renewed_with = None;
                }
                let keys = self.open_keys().map(|keys| keys.epoch_written_at);
                if std::mem::replace(&mut renewed_with, keys) != keys {
                    self.renew_seals(LIFT_TIME).await;
                    if self.encrypted_seal_keys() != stored {
                        self.check_seals().await;
                    }
                }
                self.lift_manual_seal().await.map(|()| true)
            };
            wait = match done {
                Ok(true) => ROUND,
                Ok(false) => (wait * 2).min(RETRY_WAIT_MAX),
                Err(fault) => {
                    tracing::error!(error = %fault, "storage failed");
                    RETRY_WAIT_MAX
                }
            };
            tokio::time::sleep(wait).await;
        }
    }

    /// `None` also after a storage fault, which the caller's next step reports.
    fn encrypted_seal_keys(&self) -> Option<Vec<Vec<u8>>> {
        let seals = self.config().ok()??.automatic.into_iter();
        Some(seals.map(|seal| seal.encrypted_seal_key).collect())
    }

    /// Asks the systems, if this node may unseal itself. Returns false if it asked and all have failed.
    async fn unseal_automatically(&self) -> Result<bool, StorageFault> {
        // Most calls end at the first condition, which needs no other node. Afterwards the state contains every manual seal.
        if self.seals_to_ask()?.is_none() || self.replica().read_index(ANSWER_TIME).await.is_err() {
            return Ok(true);
        }
        let Some(config) = self.seals_to_ask()? else {
            return Ok(true);
        };
        let mut answers = self.ask_seals(&config, false);
        while let Some(joined) = answers.join_next().await {
            let Ok((seal, key)) = joined else { continue };
            match key.and_then(|key| self.open_with_seal_key(&seal, &key)) {
                Ok(()) => {
                    tracing::info!(seal, "unsealed automatically");
                    return Ok(true);
                }
                Err(error) => tracing::warn!(seal, %error, "automatic seal failed"),
            }
        }
        Ok(false)
    }

    /// The configuration, if this node may unseal itself now and can ask one of the systems.
    fn seals_to_ask(&self) -> Result<Option<SealConfig>, StorageFault> {
        let view = self.replica().view()?;
        if self.automatic.is_forbidden() || is_sealed_by_hand(&*view)? {
            return Ok(None);
        }
        let providers = self.automatic.providers();
        let known =
            |seal: &AutomaticSeal| providers.iter().any(|provider| provider.name() == seal.name);
        Ok(SealConfig::of(&*view)?.filter(|config| config.automatic.iter().any(known)))
    }

    /// Asks all systems at once that both the cluster and this node know. A check also renews the credentials, and
    /// accepts only the configured key.
    pub(crate) fn ask_seals(&self, config: &SealConfig, is_check: bool) -> Answers {
        let mut answers = Answers::new();
        let cluster = config.cluster;
        for provider in self.automatic.providers() {
            let mut seals = config.automatic.iter();
            let Some(seal) = seals.find(|seal| seal.name == provider.name()) else {
                continue;
            };
            let (name, encrypted) = (seal.name.clone(), seal.encrypted_seal_key.clone());
            let provider = Arc::clone(provider);
            answers.spawn(async move {
                let key = answer(async {
                    if is_check {
                        provider.renew().await?;
                    }
                    let key = provider.decrypt(cluster, &encrypted).await?;
                    if is_check {
                        provider.check_key(cluster, &encrypted).await?;
                    }
                    Ok(key)
                });
                (name, key.await)
            });
        }
        answers
    }

    fn open_with_seal_key(&self, name: &str, seal_key: &SecretKey) -> Result<(), ProviderError> {
        let fault = |fault: StorageFault| ProviderError(fault.to_string());
        // The state may have changed while the system answered.
        let view = self.replica().view().map_err(fault)?;
        let config = SealConfig::of(&*view)
            .map_err(fault)?
            .ok_or_else(|| ProviderError("not initialized".to_owned()))?;
        let root_key = root_key(&config, name, seal_key)?;
        let keys = self
            .decrypt_keys(&*view, &config, root_key)
            .map_err(|_| ProviderError("the stored key ring is damaged".to_owned()))?;
        if !is_lifted(&*view, &keys).map_err(fault)? {
            let text = "an operator has sealed the cluster";
            return Err(ProviderError(text.to_owned()));
        }
        self.open_without_shares(keys).map_err(fault)
    }

    /// Unseals this node with keys that no key holder has opened here, unless an operator has sealed this node alone.
    pub(crate) fn open_without_shares(&self, keys: OpenKeys) -> Result<(), StorageFault> {
        self.change_keys(|open| {
            if open.is_none() && !self.automatic.is_forbidden() {
                *open = Some(Arc::new(keys));
            }
        });
        self.attempt.lock().clear();
        // A seal applied after the view was taken found no keys to forget.
        self.forget_if_sealed()
    }

    /// Records that key holders have unsealed a node after the last manual seal: this one.
    async fn lift_manual_seal(&self) -> Result<(), TxnError> {
        let Ok(mut txn) = self.begin_local() else {
            return Ok(());
        };
        txn.key_admin().lift_manual_seal()?;
        // If it fails, the next round tries again; another node may have recorded it.
        if txn.has_writes() && self.commit(txn, LIFT_TIME).await.is_ok() {
            tracing::info!("manual seal lifted: nodes can unseal themselves again");
        }
        Ok(())
    }

    /// Proposes a change of one system row that was evaluated at `view_index`.
    pub(crate) async fn propose_put(
        &self,
        view_index: u64,
        asserts: Vec<(Key, u64)>,
        put: Put,
        deadline: Duration,
    ) -> Result<Outcome, ProposeError> {
        let mut random = [0; 8];
        self.environment().fill(&mut random);
        let transaction = Transaction {
            txn_id: TxnId::new(view_index, random),
            proposed_at_ms: 0,
            asserts,
            writes: vec![Write::Put(put)],
        };
        let command = Command::Transaction(transaction);
        self.replica().propose(command, deadline).await
    }
}

/// Decrypts the root key with the key of an automatic seal.
pub(crate) fn root_key(
    config: &SealConfig,
    name: &str,
    seal_key: &SecretKey,
) -> Result<SecretKey, ProviderError> {
    let seal = config
        .automatic
        .iter()
        .find(|seal| seal.name == name)
        .ok_or_else(|| ProviderError("it was removed".to_owned()))?;
    unwrap_key(seal_key, &config.root_context(), &seal.wrapped_root)
        .map_err(|_| ProviderError("it returned a key that does not open this cluster".to_owned()))
}

#[cfg(test)]
mod tests;
