//! Unusual access to secrets: a caller, a network or an hour that is new for a secret, or a sudden
//! rate.
//!
//! Reads write nothing. They pass through a queue into the memory of their node (`recent`). Every
//! few seconds the node compares what is new there with what is usual (`profile`), which the
//! cluster stores in small encrypted records. What differs becomes a finding (`finding`). Limits:
//! - a full queue or memory leaves out reads, and a metric counts them;
//! - the numbers of profiles and findings in a namespace are limited, and so is the size of each;
//! - what did not happen for 90 days is not usual any more.

mod finding;
mod profile;
mod recent;
pub(crate) mod routes;
#[cfg(test)]
mod tests;

pub(crate) use finding::{ENTITY_FINDINGS_MAX, EVENTS, FINDINGS_MAX, Finding, Secret, findings};
pub(crate) use profile::profiles_of_mount;
pub(crate) use recent::Access;

use finding::Report;
use holdfast_barrier::{Barrier, CommitError, Name, Stored, Txn, TxnError, Unseal};
use holdfast_contract::{Refusal, mounts};
use holdfast_core::Core;
use holdfast_types::{Class, NamespaceId};
use profile::{Counts, Moment, forget_unused};
use recent::{Recent, Seen};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, timeout};

/// Maximum number of reads per node that are queued for the detection of unusual access. Further
/// reads are skipped, and a metric counts them.
const QUEUED_MAX: usize = 8192;
const PAUSE: Duration = Duration::from_millis(100);
/// Interval at which a node without reads checks whether a comparison is due.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Time between two comparisons with what is usual.
const COMPARE_EVERY: Duration = Duration::from_secs(10);
/// Number of reads that are compared in one transaction.
const COMPARED_AT_ONCE: usize = 100;
/// Maximum number of transactions per round in which a node compares reads with access profiles.
const TRANSACTIONS_MAX: usize = 20;

/// The reads of this node.
#[derive(Default)]
pub(crate) struct Accesses {
    left_out: AtomicU64,
}

/// The reads of one unseal.
struct AccessQueue {
    queue: mpsc::Sender<Access>,
    state: Mutex<State>,
}

struct State {
    queue: mpsc::Receiver<Access>,
    recent: Recent,
}

impl Default for AccessQueue {
    fn default() -> Self {
        let (queue, receiver) = mpsc::channel(QUEUED_MAX);
        let state = State { queue: receiver, recent: Recent::default() };
        Self { queue, state: Mutex::new(state) }
    }
}

impl Accesses {
    /// Notes that somebody has read a secret. Never waits.
    pub(crate) fn add(&self, unseal: &Unseal, access: Access) {
        let accesses = unseal.memory::<AccessQueue>();
        if accesses.queue.try_send(access).is_err() {
            self.leave_out();
        }
    }

    fn leave_out(&self) {
        self.left_out.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of reads that were not compared, because there were too many.
    pub(crate) fn left_out(&self) -> u64 {
        self.left_out.load(Ordering::Relaxed)
    }

    /// Looks for unusual access. Never returns.
    pub(crate) async fn run_unusual_access(&self, core: &Core) {
        let accesses = core.barrier.memory::<AccessQueue>();
        let mut state = accesses.state.lock().await;
        let mut compared = Instant::now();
        loop {
            let first = timeout(CHECK_EVERY, state.queue.recv()).await;
            if let Ok(Some(access)) = first {
                self.count_access(&core.barrier, &mut state.recent, access);
                sleep(PAUSE).await;
            }
            self.empty_queue(&core.barrier, &mut state);
            if compared.elapsed() >= COMPARE_EVERY {
                match self.compare(core, &mut state).await {
                    // They wait until there is a leader.
                    Ok(()) | Err(Refusal::Unavailable(_)) => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot check reads for unusual access");
                    }
                }
                compared = Instant::now();
            }
        }
    }

    /// Compares all reads since the last call with what is usual.
    ///
    /// Fails when the results could not be stored.
    pub(crate) async fn compare_accesses(&self, core: &Core) -> Result<(), Refusal> {
        let accesses = core.barrier.memory::<AccessQueue>();
        let mut state = accesses.state.lock().await;
        self.compare(core, &mut state).await
    }

    fn empty_queue(&self, barrier: &Barrier, state: &mut State) {
        while let Ok(access) = state.queue.try_recv() {
            self.count_access(barrier, &mut state.recent, access);
        }
    }

    fn count_access(&self, barrier: &Barrier, recent: &mut Recent, access: Access) {
        let now_ms = barrier.environment().wall_ms();
        if !recent.add(access, now_ms) {
            self.leave_out();
        }
    }

    async fn compare(&self, core: &Core, state: &mut State) -> Result<(), Refusal> {
        // Nothing new is stored while disks are full.
        if !core.barrier.replica().full_disks().is_empty() {
            return Ok(());
        }
        for _ in 0..TRANSACTIONS_MAX {
            // Transactions can take long between regions.
            self.empty_queue(&core.barrier, state);
            let batch = state.recent.take(COMPARED_AT_ONCE);
            if batch.is_empty() {
                break;
            }
            let done = core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
                Ok(compare_all(txn, &batch)?)
            });
            if let Err(error) = done.await {
                // Other errors would come again.
                if matches!(
                    error,
                    Refusal::Unavailable(_)
                        | Refusal::Commit(CommitError::Unavailable(_) | CommitError::Conflict)
                ) {
                    state.recent.put_back(batch);
                }
                return Err(error);
            }
        }
        Ok(())
    }
}

/// The settings of the cluster.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// How long a new secret is watched before anything is reported about it.
    pub(crate) learning_s: u64,
}

impl Stored for Settings {
    const VERSION: u8 = 1;
}

impl Settings {
    /// Two weeks contain each weekly job twice.
    const DEFAULT: Self = Self { learning_s: 14 * 24 * 60 * 60 };

    fn name() -> Name {
        Name::new(NamespaceId::ROOT, Class::Config).with("unusual-access")
    }

    pub(crate) fn load(txn: &mut Txn) -> Result<Self, TxnError> {
        let stored = txn.load::<Self>(&Self::name())?;
        Ok(stored.map_or(Self::DEFAULT, |stored| *stored))
    }

    pub(crate) fn store(self, txn: &mut Txn) -> Result<(), TxnError> {
        txn.store(&Self::name(), &self)
    }

    pub(crate) const fn learning_ms(self) -> u64 {
        self.learning_s.saturating_mul(1000)
    }
}

/// Deletes what is known about secrets that nobody reads any more.
pub(crate) async fn forget_unused_profiles(core: &Core) -> Result<(), Refusal> {
    for namespace in core.all_namespaces()? {
        let mut cursor = Vec::new();
        let mut more = true;
        while more {
            let step = |txn: &mut Txn, cursor: &mut Vec<u8>| {
                Ok(txn.has_namespace(namespace)?
                    && forget_unused(txn, namespace, cursor, COMPARED_AT_ONCE)?)
            };
            more = core.commit_step(&mut cursor, step).await?;
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

fn compare_all(txn: &mut Txn, batch: &[Seen]) -> Result<(), TxnError> {
    let learning_ms = Settings::load(txn)?.learning_ms();
    let now = Moment::new(txn.calendar(), txn.now_ms());
    let mut counts = Counts::default();
    for seen in batch {
        let read = &seen.read;
        if !txn.has_namespace(read.namespace)? {
            continue;
        }
        let mount = mounts::by_id(txn, read.namespace, read.mount)?;
        if mount.is_none_or(|(_, removed)| removed) {
            continue;
        }
        let Some((name, known)) = counts.profile(txn, read)? else {
            continue;
        };
        if let Some(reason) = known.unusual((read, seen.reads), now, learning_ms) {
            let report = Report { seen, reason, known: &known, now };
            if !report.is_expected(txn, &mut counts)? {
                continue;
            }
        }
        let mut learnt = known.clone();
        learnt.learn((read, seen.reads), now);
        if learnt != known {
            txn.store(&name, &learnt)?;
        }
    }
    Ok(())
}
