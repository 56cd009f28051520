//! Keyring maintenance on the leader: rotates it when it is due, re-encrypts older records, then
//! erases the old keys.
//!
//! The position is stored with the records that were re-encrypted, so a new leader continues there.
//! Each step is one small transaction, followed by a pause of several times its duration, so that
//! requests have priority.

pub mod routes;

use holdfast_barrier::{Barrier, CommitError, Name, Reencrypted, Stored, Txn, TxnError};
use holdfast_contract::{Refusal, mounts};
use holdfast_core::transactions::DEADLINE;
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval at which the leader checks whether there is work.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before all records are checked again, because some could not be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// A step is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 4;
/// Maximum number of records that re-encryption scans before it stores its position.
const UNSTORED_MAX: u64 = 50_000;
/// How long the key of batch tokens is kept after a rekey, in milliseconds.
const BATCH_KEY_KEPT_MS: u64 = mounts::SYSTEM_TTL_S * 1000;

/// When the key ring is rotated.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(crate) enabled: bool,
    /// Age of the active key in seconds at which it is replaced; 0 for never.
    pub(crate) interval_s: u64,
    /// Unused; part of the stored format.
    max_operations: u64,
}

impl Stored for Schedule {
    const VERSION: u8 = 1;
}

impl Schedule {
    /// Minimum interval in seconds between automatic rotations of the keyring.
    pub(crate) const INTERVAL_S_MIN: u64 = 24 * 60 * 60;
    /// Vault's default and maximum.
    pub(crate) const MAX_OPERATIONS: u64 = 3_865_470_566;
    const DEFAULT: Self = Self {
        enabled: true,
        interval_s: 90 * Self::INTERVAL_S_MIN,
        max_operations: Self::MAX_OPERATIONS,
    };

    fn name() -> Name {
        Name::new(NamespaceId::ROOT, Class::Config).with("key-ring-schedule")
    }

    pub(crate) fn load(txn: &mut Txn) -> Result<Self, TxnError> {
        let stored = txn.load::<Self>(&Self::name())?;
        Ok(stored.map_or(Self::DEFAULT, |stored| (*stored).clone()))
    }

    pub(crate) fn store(&self, txn: &mut Txn) -> Result<(), TxnError> {
        txn.store(&Self::name(), self)
    }

    fn is_due(&self, created_ms: u64, now_ms: u64) -> bool {
        let interval_ms = self.interval_s.saturating_mul(1_000);
        self.enabled && interval_ms > 0 && created_ms.saturating_add(interval_ms) <= now_ms
    }
}

/// A walk over all records that re-encrypts those of old terms.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The active term. All records before `next` use it.
    pub(crate) term: u32,
    /// Stored key at which the next step begins.
    next: Vec<u8>,
    /// Number of records when the walk began.
    pub(crate) total: u64,
    pub(crate) checked: u64,
    pub(crate) changed: u64,
    pub(crate) unreadable: u64,
    pub(crate) started_ms: u64,
    /// When the old terms were erased; 0 until then.
    pub(crate) finished_ms: u64,
}

impl Stored for Progress {
    const VERSION: u8 = 1;
}

impl Progress {
    /// The name of the record. Every transaction that re-encrypts records writes it, and no other.
    pub fn name() -> Name {
        Name::new(NamespaceId::ROOT, Class::Config).with("re-encryption")
    }

    pub(crate) fn load(txn: &mut Txn) -> Result<Option<Arc<Self>>, TxnError> {
        txn.load(&Self::name())
    }

    fn add(&mut self, step: &Reencrypted) {
        self.checked += step.checked;
        self.changed += step.changed;
        self.unreadable += step.unreadable;
        self.next = step.next.clone().unwrap_or_default();
    }
}

/// The walk of this node, with what it has not stored yet.
#[derive(Default)]
pub(crate) struct Walk {
    progress: Progress,
    unstored: u64,
    /// The number of the unseal whose state `progress` describes.
    unseal: u64,
}

/// What to do after a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Then {
    /// There is more to do.
    Continue,
    /// All is done.
    Rest,
    /// Some records could not be read. Their namespaces are being deleted.
    TryLater,
}

/// Does the leader's work on the key ring while `leads` returns true. Never returns.
pub async fn run_keyring(barrier: &Barrier, leads: &(impl Fn() -> bool + Sync)) {
    let mut walk = Walk::default();
    loop {
        let began = Instant::now();
        let mut then = Ok(Then::Rest);
        if leads() {
            then = keyring_step(barrier, &mut walk).await;
        } else {
            walk = Walk::default();
        }
        let wait = match then {
            Ok(Then::Continue) => began.elapsed() * PAUSE_FACTOR,
            Ok(Then::Rest) => IDLE_INTERVAL,
            Ok(Then::TryLater) => RETRY_INTERVAL,
            Err(error) => {
                tracing::warn!(%error, "keyring maintenance failed, will retry");
                // The step may have been committed.
                walk = Walk::default();
                IDLE_INTERVAL * 10
            }
        };
        tokio::time::sleep(wait).await;
    }
}

/// Does all work on the key ring that is due, without pauses.
///
/// Fails when a step could not be committed.
pub async fn keyring_round(barrier: &Barrier) -> Result<(), Refusal> {
    let mut walk = Walk::default();
    while keyring_step(barrier, &mut walk).await? == Then::Continue {}
    Ok(())
}

async fn keyring_step(barrier: &Barrier, walk: &mut Walk) -> Result<Then, Refusal> {
    let mut txn = barrier.begin_local().map_err(|why| Refusal::Unavailable(why.to_string()))?;
    // A restore brings back records of old terms, and the numbers of terms can then repeat.
    if walk.unseal != txn.unseal().number() {
        *walk = Walk { unseal: txn.unseal().number(), ..Walk::default() };
    }
    let terms = txn.key_terms();
    let active = terms.last().ok_or(Refusal::Internal("key ring"))?;
    if Schedule::load(&mut txn)?.is_due(active.created_ms, txn.now_ms()) {
        let term = txn.key_admin().rotate_keyring()?;
        if committed(barrier, txn).await? {
            tracing::info!(term, "keyring rotated as scheduled");
        }
        return Ok(Then::Continue);
    }
    txn.key_admin().delete_next_root_keys()?;
    // An unseal without a quorum could not record it.
    txn.key_admin().lift_manual_seal()?;
    if let Some(until_ms) = txn.now_ms().checked_sub(BATCH_KEY_KEPT_MS) {
        txn.key_admin().erase_retired_batch_keys(until_ms)?;
    }
    if txn.has_writes() {
        committed(barrier, txn).await?;
        return Ok(Then::Continue);
    }
    if terms.iter().filter(|term| term.is_in_use()).count() == 1 {
        return Ok(Then::Rest);
    }
    if walk.progress.term != active.term {
        let stored = Progress::load(&mut txn)?;
        let stored = stored.filter(|stored| stored.term == active.term);
        let started_ms = txn.now_ms();
        drop(txn);
        walk.progress = match stored {
            Some(stored) => (*stored).clone(),
            None => new_walk(barrier, active.term, started_ms).await?,
        };
        return Ok(Then::Continue);
    }
    let (next, then) = walk_on(&mut txn, walk)?;
    if txn.has_writes() && !committed(barrier, txn).await? {
        return Ok(Then::Continue);
    }
    *walk = next;
    match then {
        Then::Continue => {}
        Then::Rest => {
            let records = walk.progress.changed;
            tracing::info!(records, "re-encryption complete, old keys erased");
        }
        Then::TryLater => tracing::warn!("cannot decrypt some records with old keys"),
    }
    Ok(then)
}

async fn new_walk(barrier: &Barrier, term: u32, started_ms: u64) -> Result<Progress, Refusal> {
    let total = barrier.count_records().await;
    Ok(Progress { term, total: total.map_err(TxnError::from)?, started_ms, ..Progress::default() })
}

/// Commits; false after a conflict.
async fn committed(barrier: &Barrier, txn: Txn) -> Result<bool, Refusal> {
    match barrier.commit(txn, DEADLINE).await {
        Ok(_) => Ok(true),
        Err(CommitError::Conflict) => Ok(false),
        Err(other) => Err(other.into()),
    }
}

/// Re-encrypts the next records. At the end of the walk erases the old keys.
fn walk_on(txn: &mut Txn, walk: &Walk) -> Result<(Walk, Then), TxnError> {
    let step = txn.key_admin().reencrypt(&walk.progress.next)?;
    let mut progress = walk.progress.clone();
    progress.add(&step);
    let mut unstored = walk.unstored + step.checked;
    let mut then = Then::Continue;
    if step.next.is_none() {
        if progress.unreadable == 0 {
            txn.key_admin().erase_old_terms()?;
            progress.finished_ms = txn.now_ms();
            then = Then::Rest;
        } else {
            then = Then::TryLater;
            progress.checked = 0;
            progress.unreadable = 0;
        }
    }
    if txn.has_writes() || unstored >= UNSTORED_MAX {
        txn.store(&Progress::name(), &progress)?;
        unstored = 0;
    }
    let next = Walk { progress, unstored, ..*walk };
    Ok((next, then))
}

/// Erases the keys of a deleted namespace.
pub fn erase_namespace(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    txn.key_admin().erase_namespace(namespace)
}
