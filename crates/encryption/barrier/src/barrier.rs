//! The barrier of a node: begins and commits transactions, and holds the keys while the node is unsealed.

use crate::automatic_seals::{self, Automatic};
use crate::ceremony::CeremonyShares;
use crate::challenge::Challenges;
use crate::environment::{Entropy, Environment};
use crate::open_keys::OpenKeys;
use crate::peers::Peers;
use crate::recovery::Approvals;
use crate::seal::{SealConfig, SealStatus, seal_epoch};
use crate::snapshot::Carry;
use crate::tally::{Tallies, Tally};
use crate::transcript::Completed;
use crate::txn::lease_reads::{Recorded, RecordingView};
use crate::txn::{Freshness, Txn};
use crate::unseal::Attempt;
use holdfast_machine::{Calendar, Replica, StorageFault, SystemKey, Unavailable};
use parking_lot::{Mutex, RwLock};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// Maximum number of attempts to begin a transaction while the keyring is being rotated.
const VIEWS_MAX: usize = 8;

/// Why a transaction could not begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BeginError {
    /// The cluster is not initialised.
    #[error("not initialized")]
    Uninitialized,
    /// This node is sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// The requested freshness is not available now.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
}

/// The barrier of a node.
pub struct Barrier {
    replica: Arc<dyn Replica>,
    environment: Arc<dyn Environment>,
    open: RwLock<Option<Arc<OpenKeys>>>,
    /// Counts the seals and unseals of this node.
    pub(crate) seal_changes: watch::Sender<u64>,
    pub(crate) attempt: Mutex<Attempt>,
    pub(crate) approvals: Mutex<Approvals>,
    pub(crate) peers: Peers,
    pub(crate) ceremonies: Mutex<CeremonyShares>,
    pub(crate) challenges: OnceLock<Challenges>,
    /// A completed ceremony that has no transcript yet.
    pub(crate) unrecorded: Mutex<Option<Completed>>,
    pub(crate) automatic: Automatic,
    /// See [`Barrier::carry`].
    pub(crate) carry: OnceLock<Carry>,
    pub(crate) tallies: Tallies,
    /// The index of the keyring that was restored with an altered archive.
    pub(crate) rejected_keyring: Mutex<Option<u64>>,
}

impl Barrier {
    /// Creates a sealed barrier.
    #[must_use]
    pub fn new(replica: Arc<dyn Replica>, environment: Arc<dyn Environment>) -> Self {
        let peers = Peers::new(&mut Entropy(&*environment));
        Self {
            replica,
            environment,
            open: RwLock::new(None),
            seal_changes: watch::Sender::new(0),
            attempt: Mutex::new(Attempt::default()),
            approvals: Mutex::default(),
            peers,
            ceremonies: Mutex::default(),
            challenges: OnceLock::new(),
            unrecorded: Mutex::default(),
            automatic: Automatic::default(),
            carry: OnceLock::new(),
            tallies: Tallies::default(),
            rejected_keyring: Mutex::default(),
        }
    }

    /// The replica, which stores the encrypted records.
    #[must_use]
    pub fn replica(&self) -> &Arc<dyn Replica> {
        &self.replica
    }

    /// The source of time and randomness.
    #[must_use]
    pub fn environment(&self) -> &dyn Environment {
        &*self.environment
    }

    pub(crate) fn shared_environment(&self) -> Arc<dyn Environment> {
        Arc::clone(&self.environment)
    }

    /// Whether this node is sealed.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.open.read().is_none()
    }

    /// Begins a transaction on the local state, which may be stale. Does not wait.
    ///
    /// # Errors
    /// When this node is sealed or its disk fails.
    pub fn begin_local(&self) -> Result<Txn, BeginError> {
        self.begin_with_log(false)
    }

    /// Begins a transaction on the local state if this node holds a read lease. Its result is linearizable once
    /// [`Txn::confirm_lease`] says so. Does not wait.
    ///
    /// # Errors
    /// When this node is sealed or its disk fails.
    pub fn begin_leased(&self) -> Result<Option<Txn>, BeginError> {
        // Why a node is sealed is left to `begin`.
        if !self.replica.has_read_lease() || self.is_sealed() || self.replica.time_lag_ms() > 0 {
            return Ok(None);
        }
        let mut txn = self.begin_local()?;
        let reads = Recorded::default();
        // Beginning has read these rows.
        reads.lock().add_key(&SystemKey::Calendar.to_bytes());
        reads.lock().add_key(&SystemKey::SealEpoch.to_bytes());
        txn.leased = Some(Arc::clone(&reads));
        let view = txn.view;
        txn.view = Box::new(RecordingView { view, reads });
        Ok(Some(txn))
    }

    /// Begins a transaction with the requested freshness.
    ///
    /// # Errors
    /// When this node is sealed, its disk fails, or the freshness is not reached before the deadline.
    pub async fn begin(&self, freshness: Freshness, deadline: Duration) -> Result<Txn, BeginError> {
        if self.is_sealed() {
            return Err(self.why_sealed()?);
        }
        let linearizable = match freshness {
            Freshness::Linearizable => {
                self.read_index_with_time(deadline).await?;
                true
            }
            Freshness::AtLeast(index) => {
                self.replica.wait_applied(index, deadline).await?;
                false
            }
            Freshness::BoundedMs(limit) => {
                if self.age_ms().is_none_or(|age| age > limit) {
                    self.read_index_with_time(deadline).await?;
                }
                false
            }
            Freshness::Stale => false,
        };
        self.begin_with_log(linearizable)
    }

    /// Begins a further transaction of a request, after this node has applied a read index or a log entry of that request.
    /// Both follow all that was acknowledged before the request, so the view is linearizable without another read index.
    ///
    /// # Errors
    /// When this node is sealed or its disk fails.
    pub fn begin_again(&self) -> Result<Txn, BeginError> {
        self.begin_with_log(true)
    }

    fn age_ms(&self) -> Option<u64> {
        Some(self.replica.staleness_ms()?.max(self.replica.time_lag_ms()))
    }

    fn begin_with_log(&self, linearizable: bool) -> Result<Txn, BeginError> {
        let mut begun = self.begin_here(linearizable);
        if let Ok(txn) = &mut begun {
            txn.replica = Some(Arc::clone(&self.replica));
        }
        begun
    }

    fn begin_here(&self, linearizable: bool) -> Result<Txn, BeginError> {
        for _ in 0..VIEWS_MAX {
            // Read before taking the view, so that the view is not older than reported.
            let age_ms = if linearizable { Some(0) } else { self.age_ms() };
            let view = self.replica.view()?;
            let Some(keys) = self.open_keys() else {
                return Err(self.why_sealed()?);
            };
            let (_, written_at) = seal_epoch(&*view)?;
            // Compare with the view, so that every transaction at or after the index of a seal or rotation detects it.
            if written_at == keys.epoch_written_at {
                keys.learn_restore(&*view)?;
                let (wall_ms, calendar) = (self.environment.wall_ms(), Calendar::of(&*view)?);
                return Ok(Txn::new(view, keys, linearizable, age_ms, wall_ms, calendar));
            }
            // If another request has followed a newer view meanwhile, this takes a newer one too.
            self.follow(&*view)?;
        }
        Err(BeginError::Sealed)
    }

    fn why_sealed(&self) -> Result<BeginError, StorageFault> {
        let initialized = self.config()?.is_some();
        Ok(if initialized { BeginError::Sealed } else { BeginError::Uninitialized })
    }

    /// How often an event was committed through this node since its start.
    #[must_use]
    pub fn tally(&self, event: Tally) -> u64 {
        self.tallies.get(event)
    }

    /// How often a decoded value was in the cache, and how often it was not, since this node was unsealed.
    #[must_use]
    pub fn cache_counts(&self) -> (u64, u64) {
        self.open_keys().map_or((0, 0), |keys| keys.cache.counts())
    }

    /// The seal configuration; `None` if the cluster is not initialised according to the local state.
    pub fn config(&self) -> Result<Option<SealConfig>, StorageFault> {
        SealConfig::of(&*self.replica.view()?)
    }

    /// The public seal status.
    pub fn seal_status(&self) -> Result<SealStatus, StorageFault> {
        let sealed = self.is_sealed();
        let view = self.replica.view()?;
        let config = SealConfig::of(&*view)?;
        let seals = config.as_ref().map(|config| &*config.automatic);
        let sealed_by_hand = automatic_seals::is_sealed_by_hand(&*view)?;
        let attempt = self.attempt.lock();
        let (threshold, shares, progress) = config.as_ref().map_or((0, 0, 0), |config| {
            let (seal, progress) = attempt.collected.leading(config);
            (seal.shares.threshold(), seal.shares.count(), progress)
        });
        Ok(SealStatus {
            initialized: config.is_some(),
            sealed,
            threshold,
            shares,
            progress,
            nonce: attempt.nonce.clone(),
            automatic: self.automatic.shown_kind(seals).map(str::to_owned),
            depends_on: automatic_seals::dependencies(seals.unwrap_or_default()),
            sealed_by_hand,
            cluster: config.map(|config| (config.cluster, config.cluster_name)),
            repeated: false,
            undelivered: false,
            nodes: Vec::new(),
        })
    }

    pub(crate) fn open_keys(&self) -> Option<Arc<OpenKeys>> {
        self.open.read().clone()
    }

    /// Unseals this node with keys that key holders have opened.
    pub(crate) fn hold_keys(&self, keys: OpenKeys) {
        self.change_keys(|open| {
            self.automatic.allow(true);
            *open = Some(Arc::new(keys));
        });
    }

    /// Changes the keys and tells the replica whether there are any; under one lock, so that the last report is right.
    pub(crate) fn change_keys<T>(&self, change: impl FnOnce(&mut Option<Arc<OpenKeys>>) -> T) -> T {
        let mut open = self.open.write();
        let before = open.as_ref().map(|keys| keys.unseal.number());
        let changed = change(&mut open);
        if before != open.as_ref().map(|keys| keys.unseal.number()) {
            self.seal_changes.send_modify(|count| {
                *count += 1;
                if let Some(keys) = &*open {
                    keys.unseal.number.get_or_init(|| *count);
                }
            });
        }
        self.replica.set_unsealed(open.is_some());
        if open.is_none() {
            self.ceremonies.lock().clear();
        }
        changed
    }

    /// Replaces the keys, unless they were forgotten or are as new.
    pub(crate) fn renew_keys(&self, renewed: OpenKeys) {
        self.change_keys(|open| {
            if let Some(keys) = open
                && Arc::ptr_eq(&keys.unseal, &renewed.unseal)
                && keys.epoch_written_at < renewed.epoch_written_at
            {
                *keys = Arc::new(renewed);
            }
        });
    }

    /// Seals this node: removes the keys from memory. Transactions that already began can finish.
    pub fn forget_keys(&self) {
        self.forget_and(|| {});
    }

    /// Seals this node until key holders unseal it: automatic seals do not.
    pub(crate) fn seal_until_shares(&self) {
        self.forget_and(|| self.automatic.allow(false));
    }

    fn forget_and(&self, also: impl FnOnce()) {
        let forget = |open: &mut Option<Arc<OpenKeys>>| {
            also();
            open.take()
        };
        let was_open = self.change_keys(forget).is_some();
        self.attempt.lock().clear();
        if was_open {
            tracing::warn!("node sealed");
        }
    }

    /// Seals this node if its keys are older than the cluster seal at the given index. The caller may have seen an old
    /// seal, so newer keys are kept.
    pub(crate) fn forget_keys_from_before(&self, written_at: u64) {
        let older = |keys: &mut Arc<OpenKeys>| keys.epoch_written_at < written_at;
        let forgotten = self.change_keys(|open| open.take_if(older));
        if forgotten.is_some() {
            tracing::warn!("node sealed");
        }
    }

    /// Seals this node if the local state contains a cluster seal that is newer than the keys. Follows a rotation.
    pub(crate) fn forget_if_sealed(&self) -> Result<(), StorageFault> {
        self.follow(&*self.replica.view()?)
    }

    /// Seals this node when an operator seals the cluster, and follows rotations. Runs until dropped.
    pub async fn watch(&self) {
        let mut seen = 0;
        loop {
            seen = self.replica.applied_past(seen).await;
            if self.is_sealed() {
                continue;
            }
            if let Err(fault) = self.forget_if_sealed() {
                tracing::error!(error = %fault, "storage failed");
            }
            self.forget_ended_ceremonies();
        }
    }
}
