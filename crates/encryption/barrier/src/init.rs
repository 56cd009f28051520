//! Initialisation: creates the keys and shares of a cluster.

use crate::automatic_seals::changes::{AutomaticSealError, Prepared};
use crate::barrier::Barrier;
use crate::environment::Entropy;
use crate::open_keys::OpenKeys;
use crate::seal::{SealConfig, ShareSeal, seal_epoch};
use crate::snapshot;
use crate::txn::{Txn, TxnError};
use crate::wraps::Wraps;
use holdfast_crypto::{Keyring, Share, ShareSet};
use holdfast_machine::{
    Calendar, Command, Key, Outcome, ProposeError, Put, SystemKey, Transaction, Unavailable, Write,
};
use holdfast_memory::SecretKey;
use holdfast_types::ClusterId;
use std::time::Duration;

/// Options of the initialisation.
#[derive(Clone, Debug)]
pub struct InitOptions {
    /// Display name of the cluster.
    pub cluster_name: String,
    /// Number of shares, 1 to 255.
    pub shares: u8,
    /// Number of shares needed to unseal, 1 to `shares`; 1 only if there is one share.
    pub threshold: u8,
}

/// The result of the initialisation. The shares are stored nowhere else.
pub struct Initialized {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// One share for each key holder.
    pub shares: Vec<Share>,
}

/// Why the cluster was not initialised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitError {
    /// The cluster is already initialised.
    #[error("Vault is already initialized")]
    Already,
    /// A snapshot is being restored.
    #[error("a snapshot is being restored; complete it with `holdfast operator snapshot restore`")]
    Restoring,
    /// An option is invalid: the field, and what is wrong.
    #[error("field \"{0}\": {1}")]
    Options(&'static str, &'static str),
    /// The cluster cannot accept writes now.
    #[error(transparent)]
    Unavailable(Unavailable),
    /// The cluster may have been initialised with shares that nobody has.
    #[error(
        "{0}; if the cluster shows as initialized now, its data must be deleted and \
         it must be initialized again, because its shares are lost"
    )]
    Unknown(Unavailable),
    /// An automatic seal of this node's configuration failed.
    #[error("{0}; correct the configuration, or remove this seal from it")]
    Seal(AutomaticSealError),
    /// The first records could not be written.
    #[error(transparent)]
    Txn(#[from] TxnError),
}

/// Maximum number of attempts to commit the initialization while its outcome is unknown. Each may
/// take the caller's whole deadline.
const PROPOSALS_MAX: usize = 6;
const PROPOSAL_PAUSE: Duration = Duration::from_millis(100);

impl Barrier {
    /// Creates keys and shares, and writes the seal configuration together with the records that `first` writes, in one
    /// transaction. So only one of several concurrent calls succeeds. The node stays sealed, unless it has automatic seals.
    ///
    /// # Errors
    /// When the cluster is already initialised or unavailable, or an option is invalid.
    pub async fn initialize(
        &self,
        options: &InitOptions,
        deadline: Duration,
        first: impl FnOnce(&mut Txn) -> Result<(), TxnError> + Send,
    ) -> Result<Initialized, InitError> {
        let first = |txn: &mut Txn, _: &[Share]| first(txn).map_err(InitError::from);
        self.initialize_for(options, deadline, first).await
    }

    /// Like [`Barrier::initialize`], but `first` also gets the shares, to encrypt them to their holders. If it fails, the
    /// cluster is not initialised.
    pub async fn initialize_for(
        &self,
        options: &InitOptions,
        deadline: Duration,
        first: impl FnOnce(&mut Txn, &[Share]) -> Result<(), InitError> + Send,
    ) -> Result<Initialized, InitError> {
        check_share_counts(options.shares, options.threshold)?;
        // Anyone can call this, so it must not cost a quorum round if this node knows the answer.
        if self.config().map_err(TxnError::from)?.is_some() {
            return Err(InitError::Already);
        }
        self.replica().read_index(deadline).await.map_err(InitError::Unavailable)?;
        let mut cluster = [0; 16];
        self.environment().fill(&mut cluster);
        let cluster = ClusterId(cluster);
        let seals = self.prepare_seals(cluster).await.map_err(InitError::Seal)?;
        let (transaction, made) = self.build(options, cluster, &seals, first)?;
        match self.propose_until_known(transaction, deadline).await {
            Ok(Outcome::Applied { .. }) => Ok(made),
            Ok(Outcome::Conflict { .. }) => Err(InitError::Already),
            Ok(Outcome::Malformed(_)) => Err(TxnError::TooLarge("transaction").into()),
            // An earlier proposal may have been applied.
            Ok(Outcome::OutsideWindow) => Err(InitError::Unknown(Unavailable::NoQuorum)),
            Err(ProposeError::NotProposed(why)) => Err(InitError::Unavailable(why)),
            Err(ProposeError::Unknown(why)) => Err(InitError::Unknown(why)),
        }
    }

    /// Proposes the transaction again while its outcome is unknown. If it was applied and the caller got an error, the
    /// shares would be lost and nobody could unseal the cluster. The state machine recognises a repeated transaction.
    async fn propose_until_known(
        &self,
        transaction: Transaction,
        deadline: Duration,
    ) -> Result<Outcome, ProposeError> {
        let mut uncertain = None;
        for _ in 0..PROPOSALS_MAX {
            let command = Command::Transaction(transaction.clone());
            match self.replica().propose(command, deadline).await {
                Err(ProposeError::Unknown(why)) => uncertain = Some(why),
                // An earlier proposal may have been applied.
                Err(ProposeError::NotProposed(why)) if uncertain.is_some() => uncertain = Some(why),
                known => return known,
            }
            tokio::time::sleep(PROPOSAL_PAUSE).await;
        }
        Err(ProposeError::Unknown(uncertain.unwrap_or(Unavailable::NoQuorum)))
    }

    fn build(
        &self,
        options: &InitOptions,
        cluster: ClusterId,
        seals: &[Prepared],
        first: impl FnOnce(&mut Txn, &[Share]) -> Result<(), InitError>,
    ) -> Result<(Transaction, Initialized), InitError> {
        let view = self.replica().view().map_err(TxnError::from)?;
        // A restore seals the cluster, which conflicts with this transaction.
        if snapshot::is_running(&*view).map_err(TxnError::from)? {
            return Err(InitError::Restoring);
        }
        let rows = [SystemKey::SealConfig, SystemKey::Keyring].map(SystemKey::to_bytes);
        for key in &rows {
            if view.get(key).map_err(TxnError::from)?.is_some() {
                return Err(InitError::Already);
            }
        }
        let (_, epoch_written_at) = seal_epoch(&*view).map_err(TxnError::from)?;
        let wall_ms = self.environment().wall_ms();
        let entropy = &mut Entropy(self.environment());

        let seal_key = self.random_key();
        let root_key = self.random_key();
        let keyring = Keyring::generate(entropy, wall_ms);
        let split = holdfast_crypto::split(&seal_key, options.shares, options.threshold, entropy);
        let shares = split
            .map_err(|_| InitError::Options("secret_threshold", "cannot be met by the shares"))?;
        let set = ShareSet::new(&shares, options.threshold, 1, entropy);
        let mut config = SealConfig {
            cluster,
            cluster_name: options.cluster_name.clone(),
            created_ms: wall_ms,
            root_epoch: 1,
            active: ShareSeal {
                shares: set,
                wrapped_root: Vec::new(),
                wrapped_recipient: Vec::new(),
                holders: Vec::new(),
            },
            next: None,
            retired: Vec::new(),
            automatic: Vec::new(),
        };
        let wraps = Wraps::new(&config, &root_key, &seal_key, entropy);
        config.active.wrapped_root = wraps.root;
        config.active.wrapped_recipient = wraps.recipient;
        config.automatic =
            (seals.iter()).map(|seal| seal.entry(&config, &root_key, wall_ms, entropy)).collect();
        let wrapped_keyring = holdfast_crypto::wrap_bytes(
            &root_key,
            &config.keyring_context(),
            &keyring.encode(),
            entropy,
        );

        let keys =
            OpenKeys::new(cluster, root_key, keyring, self.shared_environment(), epoch_written_at);
        // Only an initialized cluster can have an offset.
        let (keys, calendar) = (std::sync::Arc::new(keys), Calendar::default());
        let mut txn = Txn::new(view, keys, true, Some(0), wall_ms, calendar);
        txn.is_first = true;
        let [config_key, keyring_key] = rows;
        txn.system = vec![put(config_key, config.encode()), put(keyring_key, wrapped_keyring)];
        first(&mut txn, &shares)?;
        let transaction = txn.encrypt(Vec::new())?.expect("it has writes");
        Ok((transaction, Initialized { cluster, shares }))
    }

    pub(crate) fn random_key(&self) -> SecretKey {
        let mut bytes = [0; 32];
        self.environment().fill(&mut bytes);
        SecretKey::from_bytes(&mut bytes)
    }
}

const fn put(key: Key, value: Vec<u8>) -> Write {
    Write::Put(Put { key, replaces: 0, value })
}

/// Checks the number of shares and the threshold.
pub const fn check_share_counts(shares: u8, threshold: u8) -> Result<(), InitError> {
    if shares == 0 {
        return Err(InitError::Options("secret_shares", "must be 1 to 255"));
    }
    if threshold == 0 || threshold > shares {
        return Err(InitError::Options("secret_threshold", "must be 1 to the number of shares"));
    }
    if threshold == 1 && shares > 1 {
        return Err(InitError::Options(
            "secret_threshold",
            "must be greater than 1 when there is more than one share",
        ));
    }
    Ok(())
}

#[cfg(test)]
impl Barrier {
    /// An unsealed barrier in memory, and its only share.
    pub(crate) async fn unsealed_for_test() -> (Self, zeroize::Zeroizing<String>) {
        use std::sync::Arc;
        let replica = Arc::new(holdfast_machine::testing::MemoryReplica::new());
        let barrier = Self::new(replica, Arc::new(crate::SystemEnvironment));
        let options = InitOptions { cluster_name: String::new(), shares: 1, threshold: 1 };
        let made = barrier.initialize(&options, Duration::from_secs(5), |_| Ok(()));
        let share = made.await.unwrap().shares[0].to_hex();
        barrier.submit_share(&share, None).await.unwrap();
        (barrier, share)
    }
}
