//! Begins transactions, runs their lookups, and retries them after conflicts.

use super::{Base, migration, outbound};
use futures::TryFutureExt as _;
use holdfast_barrier::{BeginError, CommitError, Committed, Freshness, Txn};
use holdfast_contract::{Context, Lookups, MountEntry, Purpose, Refusal, Work, mounts, namespaces};
use holdfast_machine::{Role, StorageFault, Unavailable};
use holdfast_types::limits::TXN_ATTEMPTS_MAX;
use holdfast_types::{MountId, NamespaceId};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout of reads and commits. After it, the client receives an error and should retry.
pub(crate) const DEADLINE: Duration = Duration::from_secs(5);
/// Minimum time that must be left of the timeout of a commit to evaluate a request again after a write
/// conflict. A commit that runs out of time has an unknown outcome, but a refusal can be retried.
const RETRY_TIME_MIN: Duration = Duration::from_secs(1);
/// How long a response waits for the deletion of the tokens that it has revoked.
const DELETION_TIME: Duration = Duration::from_secs(2);
/// Maximum backoff in milliseconds after a write conflict, multiplied by the number of attempts.
const BACKOFF_MS_MAX: u64 = 4;
/// Maximum number of calls to external systems and slow computations per request. One request can
/// sign the CRLs of all issuers of a mount.
const LOOKUPS_MAX: usize = 80;
/// Maximum staleness in milliseconds of the state for any read. It also limits how long a revoked
/// token can read from a node that is partitioned from the cluster.
pub(crate) const STALE_MS_MAX: u64 = 60 * 60 * 1000;

/// The state across the attempts of one transaction.
pub(crate) struct Attempts {
    pub(crate) lookups: Lookups,
    /// Freshness of the next attempt.
    pub(crate) fresh: Freshness,
    pub(crate) conflicts: u32,
    pub(crate) deadline: Instant,
}

impl Attempts {
    pub(crate) fn new(fresh: Freshness) -> Self {
        Self {
            lookups: Lookups::default(),
            fresh,
            conflicts: 0,
            deadline: Instant::now() + DEADLINE,
        }
    }

    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Whether no further attempt may begin.
    pub(crate) fn are_used_up(&self) -> bool {
        let needed = match self.conflicts {
            0 => Duration::ZERO,
            _ => RETRY_TIME_MIN,
        };
        self.conflicts == TXN_ATTEMPTS_MAX || self.left() <= needed
    }
}

impl Base {
    /// Begins a transaction with the given freshness.
    pub(crate) async fn begin(
        &self,
        freshness: Freshness,
        deadline: Duration,
    ) -> Result<Txn, Refusal> {
        let begun = match freshness {
            Freshness::Stale => self.barrier.begin_local(),
            other => self.barrier.begin(other, deadline).await,
        };
        let txn = begun.map_err(|why| self.not_begun(why, freshness))?;
        let known_age_ms = txn.age_ms().unwrap_or(u64::MAX);
        if known_age_ms.min(txn.clock_lag_ms()) > STALE_MS_MAX {
            return Err(Refusal::Unavailable(
                "the state of this node is more than an hour old; use another node".to_owned(),
            ));
        }
        Ok(txn)
    }

    /// Begins a transaction under this node's read lease; `None` if it has none.
    pub(crate) fn begin_leased(&self) -> Result<Option<Txn>, Refusal> {
        let begun = self.barrier.begin_leased();
        begun.map_err(|why| self.not_begun(why, Freshness::Linearizable))
    }

    /// Begins a transaction on the local state, however old it is.
    pub(crate) fn begin_local(&self) -> Result<Txn, Refusal> {
        let begun = self.barrier.begin_local();
        begun.map_err(|why| self.not_begun(why, Freshness::Stale))
    }

    pub(crate) fn not_begun(&self, why: BeginError, freshness: Freshness) -> Refusal {
        match why {
            BeginError::Uninitialized => {
                let text = match self.barrier.is_restoring() {
                    Ok(true) => "a snapshot is being restored",
                    _ => "Vault is not initialized",
                };
                Refusal::Unavailable(text.to_owned())
            }
            BeginError::Sealed => Refusal::Sealed,
            BeginError::Unavailable(Unavailable::Behind)
                if matches!(freshness, Freshness::AtLeast(_)) =>
            {
                Refusal::Behind
            }
            BeginError::Unavailable(why) => Refusal::Unavailable(why.to_string()),
            BeginError::Storage(fault) => self.fault(&fault),
        }
    }

    /// The error when the state cannot be read: this node is out of service, or its storage failed.
    pub(crate) fn fault(&self, fault: &StorageFault) -> Refusal {
        let status = self.barrier.replica().status();
        if matches!(status.role, Role::Quarantined | Role::Stopped) {
            let why = status
                .trouble
                .unwrap_or_else(|| "this node is out of service".to_owned());
            return Refusal::Unavailable(why);
        }
        tracing::error!(error = %fault, "storage failed");
        Refusal::Internal("storage")
    }

    pub(crate) async fn back_off(&self, attempt: u32) {
        let mut byte = [0];
        self.barrier.environment().fill(&mut byte);
        let ceiling = BACKOFF_MS_MAX * u64::from(attempt);
        let wait = u64::from(byte[0]) * ceiling / u64::from(u8::MAX);
        tokio::time::sleep(Duration::from_millis(wait)).await;
    }

    /// Runs the lookup that the last evaluation requested, without holding a transaction.
    pub(crate) async fn look_up(
        &self,
        attempts: &mut Attempts,
        namespace: NamespaceId,
        mount: Option<&MountEntry>,
        client: Option<IpAddr>,
    ) -> Result<(), Refusal> {
        let waiting = attempts.lookups.take_waiting();
        let mut waiting = waiting.ok_or(Refusal::Internal(
            "evaluation waits, but there is no lookup",
        ))?;
        let mount = mount.ok_or(Refusal::Internal("lookup without a mount"))?;
        if attempts.lookups.count() >= LOOKUPS_MAX {
            return Err(Refusal::Internal("too many lookups"));
        }
        // Work that has begun keeps its scope.
        if waiting.work != Work::Cpu && waiting.begun.is_none() {
            let asker = attempts.lookups.asker.unwrap_or(namespace);
            waiting.run = self.with_plugins(asker, waiting.run);
            let asker = self.asker(asker, attempts.lookups.purpose);
            waiting.run = Box::pin(asker.scope(waiting.run));
        }
        let place = (namespace, mount.id);
        let done = if waiting.work == Work::Change && attempts.lookups.pauses {
            self.workers.change(place, waiting).await
        } else {
            Ok(self.workers.answer(place, client, waiting).await)
        };
        match done {
            Ok(answered) => attempts.lookups.answer(answered),
            Err(paused) => {
                attempts.lookups.pause(paused);
                attempts.fresh = Freshness::Linearizable;
            }
        }
        attempts.deadline = Instant::now() + DEADLINE;
        Ok(())
    }

    /// The context for lease functions and jobs.
    pub(crate) fn context<'a>(
        &'a self,
        txn: &'a mut Txn,
        lookups: &'a mut Lookups,
        namespace: NamespaceId,
        mount: &'a MountEntry,
    ) -> Context<'a> {
        lookups.changes = true;
        Context {
            txn,
            mount,
            namespace,
            namespace_path: "",
            caller: None,
            client: &self.own_client,
            kinds: &self.kinds,
            modules: &self.modules,
            settings: &self.settings,
            lookups,
            denies: &|_| false,
        }
    }

    /// Runs a function in a transaction and commits it. Retries after lookups and conflicts.
    /// The results of lookups are kept, so a conflict does not repeat a change in another system.
    pub(crate) async fn until_committed(
        &self,
        namespace: NamespaceId,
        mount: MountId,
        mut work: impl FnMut(&mut Txn, &mut Lookups) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut attempts = Attempts::new(Freshness::Linearizable);
        while attempts.conflicts < TXN_ATTEMPTS_MAX {
            let mut txn = self.begin(attempts.fresh, attempts.left()).await?;
            let done = work(&mut txn, &mut attempts.lookups);
            if attempts.lookups.is_waiting() {
                outbound::check(&mut txn, &attempts.lookups)?;
                let changes = attempts.lookups.work() == Some(Work::Change);
                if changes && attempts.lookups.purpose != Purpose::Other {
                    migration::check(&mut txn, mount)?;
                }
                let mount = mounts::by_id(&mut txn, namespace, mount)?;
                drop(txn);
                let mount = mount.as_ref().map(|(mount, _)| &**mount);
                self.look_up(&mut attempts, namespace, mount, None).await?;
                continue;
            }
            done?;
            match self.commit(txn, attempts.left()).await {
                Err(CommitError::Conflict) => attempts.conflicts += 1,
                done => return Ok(done.map(drop)?),
            }
            self.back_off(attempts.conflicts).await;
        }
        Err(CommitError::Conflict.into())
    }

    /// Commits a transaction. If it has revoked tokens, a second one ends their leases and deletes their records.
    pub(crate) fn commit(
        &self,
        mut txn: Txn,
        deadline: Duration,
    ) -> impl Future<Output = Result<Committed, CommitError>> {
        let marked = txn.take_marked_tokens();
        // An `async fn` would hold another copy of the transaction in the future of every request.
        self.barrier
            .commit(txn, deadline)
            .and_then(move |committed| async move {
                if !marked.is_empty()
                    && let Err(error) = Box::pin(self.delete_tokens(&marked, committed)).await
                {
                    // The tokens are invalid, and due in the expiry index.
                    tracing::debug!(%error, "deletion of revoked tokens is left to the leader");
                }
                Ok(committed)
            })
    }

    async fn delete_tokens(
        &self,
        keys: &BTreeSet<String>,
        marked: Committed,
    ) -> Result<(), Refusal> {
        let mut attempts = Attempts::new(Freshness::Linearizable);
        attempts.deadline = Instant::now() + DELETION_TIME;
        while !attempts.are_used_up() {
            let begun = self.barrier.begin_after(marked, attempts.left()).await;
            let mut txn = begun.map_err(|why| self.not_begun(why, attempts.fresh))?;
            holdfast_access::delete_marked_tokens(&mut txn, keys)?;
            match self.barrier.commit(txn, attempts.left()).await {
                Err(CommitError::Conflict) => attempts.conflicts += 1,
                done => return Ok(done.map(drop)?),
            }
            self.back_off(attempts.conflicts).await;
        }
        Err(CommitError::Conflict.into())
    }

    /// Runs one step of background work from a position, and commits it. The local state serves, unless the step writes
    /// after a scan. A conflict is no error, because a later step repeats the work. Returns what the step returned.
    pub(crate) async fn commit_step<P: Clone + Send>(
        &self,
        position: &mut P,
        step: impl Fn(&mut Txn, &mut P) -> Result<bool, Refusal> + Send,
    ) -> Result<bool, Refusal> {
        let mut freshness = Freshness::Stale;
        loop {
            let begun = self.barrier.begin(freshness, DEADLINE).await;
            let mut txn = begun.map_err(|why| Refusal::Unavailable(why.to_string()))?;
            let mut next = position.clone();
            let progress = step(&mut txn, &mut next);
            if progress.is_ok() && txn.writes_on_stale_scan() {
                freshness = Freshness::Linearizable;
                continue;
            }
            // Also after an error, so that one entry cannot block those after it.
            *position = next;
            let progress = progress?;
            if !txn.has_writes() {
                return Ok(progress);
            }
            return match self.commit(txn, DEADLINE).await {
                Ok(_) | Err(CommitError::Conflict) => Ok(progress),
                Err(other) => Err(other.into()),
            };
        }
    }

    /// All namespaces that exist now.
    pub(crate) fn all_namespaces(&self) -> Result<Vec<NamespaceId>, Refusal> {
        let mut txn = self.begin_local()?;
        let mut all = namespaces::all_below(&mut txn, NamespaceId::ROOT)?;
        all.push(NamespaceId::ROOT);
        Ok(all)
    }
}
