//! Begins transactions, and repeats them until they are committed.

use crate::contention::Contention;
use crate::fair_queue::LaneTicket;
use crate::tenants::Tenant;
use crate::wait_lanes::WaitLane;
use crate::{Core, migration, outbound};
use futures::TryFutureExt as _;
use holdfast_barrier::{
    BeginError, ClockStatus, CommitError, Committed, Contended, Freshness, Txn, TxnError,
};
use holdfast_contract::{
    Client, Lookups, MountEntry, Purpose, Refusal, SysContext, Work, mounts, namespaces,
};
use holdfast_machine::{Priority, Role, StorageFault, Unavailable};
use holdfast_types::{MountId, NamespaceId};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout of reads and commits. After it, the client receives an error and should retry.
pub const DEADLINE: Duration = Duration::from_secs(5);
/// Maximum staleness in milliseconds of the local state on which a write is evaluated. The commit
/// verifies all reads except the clock, so an expired token whose records still exist can write for
/// that long.
pub const WRITE_AGE_MS_MAX: u64 = 2_000;
/// How long a response waits for the deletion of the tokens that it has revoked.
const DELETION_TIME: Duration = Duration::from_secs(2);
/// Maximum backoff in milliseconds after a write conflict, multiplied by the number of attempts.
const BACKOFF_MS_MAX: u64 = 4;
/// Maximum staleness in milliseconds of the state for any read. It also limits how long a revoked
/// token can read from a node that is partitioned from the cluster.
pub const STALE_MS_MAX: u64 = 60 * 60 * 1000;

/// The state across the attempts of one transaction.
pub struct Attempts {
    pub lookups: Lookups,
    /// Freshness of the next attempt.
    pub fresh: Freshness,
    /// Whether the read index of an earlier attempt serves for the next one, if that is linearizable.
    pub(crate) has_read_index: bool,
    /// When the cluster must have answered.
    pub(crate) deadline: Instant,
    /// See [`Core::wait_until`].
    pub(crate) wait_until: Option<Instant>,
    /// The log index at which it stops waiting, because its `Idempotency-Key` is then too old.
    pub last_index: u64,
    pub(crate) priority: Priority,
    /// Whether it has done or learned something that must be recorded even if its client leaves.
    pub has_effect: bool,
    pub(crate) contention: Option<Box<Contention>>,
    pub tenant: Tenant,
    /// The permit that keeps other requests from repeating its computation before it has committed.
    pub(crate) sole: Option<Box<LaneTicket<WaitLane>>>,
    pub(crate) has_awaited_sole: bool,
}

impl Attempts {
    pub fn new(fresh: Freshness, priority: Priority) -> Self {
        Self {
            lookups: Lookups::default(),
            fresh,
            has_read_index: false,
            deadline: Instant::now() + DEADLINE,
            wait_until: None,
            last_index: u64::MAX,
            priority,
            has_effect: false,
            contention: None,
            tenant: Tenant::ROOT,
            sole: None,
            has_awaited_sole: false,
        }
    }

    /// For revocations and expiry that the leader repeats if they take longer than `time`.
    fn brief(fresh: Freshness, time: Duration) -> Self {
        let deadline = Instant::now() + time;
        Self { deadline, wait_until: Some(deadline), ..Self::new(fresh, Priority::Revocation) }
    }

    pub fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Frees the keys of a transaction that has ended.
    pub fn end(&mut self) {
        (self.contention, self.sole) = (None, None);
    }
}

impl Core {
    /// Begins the transaction of the next attempt.
    pub async fn begin_attempt(&self, attempts: &mut Attempts) -> Result<Txn, Refusal> {
        let is_recent = |age_ms| age_ms <= WRITE_AGE_MS_MAX;
        if std::mem::take(&mut attempts.has_read_index)
            && attempts.fresh == Freshness::Linearizable
            && self.barrier.replica().staleness_ms().is_some_and(is_recent)
        {
            let begun = self.barrier.begin_again();
            return begun.map_err(|why| self.not_begun(why, attempts.fresh));
        }
        self.begin(attempts.fresh, attempts.left()).await
    }

    /// Begins a transaction with the given freshness.
    pub async fn begin(&self, freshness: Freshness, deadline: Duration) -> Result<Txn, Refusal> {
        let begun = match freshness {
            Freshness::Stale => self.barrier.begin_local(),
            other => self.barrier.begin(other, deadline).await,
        };
        let txn = begun.map_err(|why| self.not_begun(why, freshness))?;
        if txn.estimated_age_ms() > STALE_MS_MAX {
            return Err(Refusal::Unavailable(
                "the state of this node is more than an hour old; use another node".to_owned(),
            ));
        }
        Ok(txn)
    }

    /// Begins a transaction under this node's read lease; `None` if it has none.
    pub fn begin_leased(&self) -> Result<Option<Txn>, Refusal> {
        self.barrier.begin_leased().map_err(|why| self.not_begun(why, Freshness::Linearizable))
    }

    /// Begins a transaction on the local state, however old it is.
    pub fn begin_local(&self) -> Result<Txn, Refusal> {
        self.barrier.begin_local().map_err(|why| self.not_begun(why, Freshness::Stale))
    }

    pub fn not_begun(&self, why: BeginError, freshness: Freshness) -> Refusal {
        match why {
            BeginError::Uninitialized => {
                let text = match self.barrier.is_restoring() {
                    Ok(true) => "a snapshot is being restored",
                    _ => "Vault is not initialized",
                };
                Refusal::Unavailable(text.to_owned())
            }
            BeginError::Sealed if self.barrier.replica().is_removed() => self.removed(),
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

    /// The error of a removed node. It has discarded its keys, but unsealing it would not help.
    fn removed(&self) -> Refusal {
        let why = self.barrier.replica().status().trouble();
        Refusal::Unavailable(why.unwrap_or_else(|| "this node was removed".to_owned()))
    }

    /// The error when the state cannot be read: this node is out of service, or its storage failed.
    pub fn fault(&self, fault: &StorageFault) -> Refusal {
        let status = self.barrier.replica().status();
        if matches!(status.role, Role::Quarantined | Role::Stopped) {
            let why = status.trouble().unwrap_or_else(|| "this node is out of service".to_owned());
            return Refusal::Unavailable(why);
        }
        tracing::error!(error = %fault, "storage failed");
        TxnError::Storage(fault.clone()).into()
    }

    pub fn clock_status(&self) -> Result<ClockStatus, Refusal> {
        self.barrier.clock_status().map_err(|why| self.fault(&why))
    }

    pub async fn back_off(&self, attempt: u32) {
        let mut byte = [0];
        self.barrier.environment().fill(&mut byte);
        let ceiling = BACKOFF_MS_MAX * u64::from(attempt);
        let wait = u64::from(byte[0]) * ceiling / u64::from(u8::MAX);
        tokio::time::sleep(Duration::from_millis(wait)).await;
    }

    /// The context for lease functions and jobs.
    pub fn context<'a>(
        &'a self,
        txn: &'a mut Txn,
        lookups: &'a mut Lookups,
        namespace: NamespaceId,
        mount: &'a MountEntry,
    ) -> SysContext<'a> {
        lookups.changes = true;
        SysContext {
            txn,
            mount,
            namespace,
            namespace_path: "",
            caller: None,
            client: &self.own_client,
            kinds: &self.kinds,
            modules: &self.modules,
            new_host: holdfast_host::of_mount,
            settings: &self.settings,
            lookups,
            denies: &|_| false,
        }
    }

    /// Runs a function in a transaction and commits it. Retries after lookups and conflicts.
    /// The results of lookups are kept, so a conflict does not repeat a change in another system.
    pub async fn until_committed(
        &self,
        namespace: NamespaceId,
        mount: MountId,
        work: impl FnMut(&mut Txn, &mut Lookups) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.until_committed_for(&self.own_client, Priority::Normal, namespace, mount, work).await
    }

    /// Like [`Core::until_committed`], as a part of a client's request.
    pub async fn until_committed_for(
        &self,
        client: &Client,
        priority: Priority,
        namespace: NamespaceId,
        mount: MountId,
        mut work: impl FnMut(&mut Txn, &mut Lookups) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut attempts = Attempts::new(Freshness::Linearizable, priority);
        loop {
            let mut txn = self.begin_attempt(&mut attempts).await?;
            attempts.tenant = Tenant::of(&mut txn, namespace)?;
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
                self.look_up(&mut attempts, namespace, mount, client).await?;
                continue;
            }
            done?;
            match self.commit(txn, &attempts).await? {
                Ok(_) => return Ok(()),
                Err(contended) => self.wait_for_keys(contended, &mut attempts, client).await?,
            }
        }
    }

    /// Commits a transaction in its turn. If it has revoked tokens, a second one ends their leases and deletes their
    /// records.
    pub fn commit<'a>(
        &'a self,
        mut txn: Txn,
        attempts: &'a Attempts,
    ) -> impl Future<Output = Result<Result<Committed, Contended>, CommitError>> {
        let marked = txn.take_marked_tokens();
        // An `async fn` would hold another copy of the transaction in the future of every request.
        self.commit_in_turn(txn, attempts).and_then(move |done| async move {
            if done.is_ok()
                && !marked.is_empty()
                && let Err(error) = Box::pin(self.delete_tokens(&marked)).await
            {
                // The tokens are invalid, and due in the expiry index.
                tracing::debug!(%error, "deletion of revoked tokens is left to the leader");
            }
            Ok(done)
        })
    }

    async fn delete_tokens(&self, keys: &BTreeSet<String>) -> Result<(), Refusal> {
        let mut attempts = Attempts::brief(Freshness::Linearizable, DELETION_TIME);
        // This node has applied the marks.
        attempts.has_read_index = true;
        loop {
            let mut txn = self.begin_attempt(&mut attempts).await?;
            holdfast_access::delete_marked_tokens(&mut txn, keys)?;
            let Err(contended) = self.commit_in_turn(txn, &attempts).await? else {
                return Ok(());
            };
            self.wait_for_keys(contended, &mut attempts, &self.own_client).await?;
        }
    }

    /// Runs one step of background work from a position, and commits it. The local state serves, unless the step writes
    /// after a scan. Lasting contention is no error, because a later step repeats the work. Returns what the step returned.
    pub async fn commit_step<P: Clone + Send>(
        &self,
        position: &mut P,
        step: impl Fn(&mut Txn, &mut P) -> Result<bool, Refusal> + Send,
    ) -> Result<bool, Refusal> {
        let mut attempts = Attempts::brief(Freshness::Stale, DEADLINE);
        let start = position.clone();
        loop {
            let begun = self.barrier.begin(attempts.fresh, DEADLINE).await;
            let mut txn = begun.map_err(|why| Refusal::Unavailable(why.to_string()))?;
            let mut next = start.clone();
            let progress = step(&mut txn, &mut next);
            if progress.is_ok() && txn.writes_on_stale_scan() {
                attempts.fresh = Freshness::Linearizable;
                continue;
            }
            // Also after an error, so that one entry cannot block those after it.
            *position = next;
            let progress = progress?;
            if !txn.has_writes() {
                return Ok(progress);
            }
            let Err(contended) = self.commit(txn, &attempts).await? else {
                return Ok(progress);
            };
            let turn = self.wait_for_keys(contended, &mut attempts, &self.own_client);
            if turn.await.is_err() {
                return Ok(progress);
            }
        }
    }

    /// All namespaces that exist now.
    pub fn all_namespaces(&self) -> Result<Vec<NamespaceId>, Refusal> {
        let mut txn = self.begin_local()?;
        let mut all = namespaces::all_below(&mut txn, NamespaceId::ROOT)?;
        all.push(NamespaceId::ROOT);
        Ok(all)
    }
}
