//! Background work of the leader: revokes expired tokens and leases, runs jobs, starts plugins, and
//! deletes the data of removed mounts. Secrets sync is in `sync`.
//!
//! Due entries of the expiry index determine the work. Tokens and lockouts are handled together in
//! one transaction. Leases and jobs may call other systems, so each is a separate task. The number
//! of concurrent tasks is limited.
//!
//! Each round examines a limited number of entries, and the next one goes on after them. So what
//! has to wait, such as the leases of a system that does not answer, delays nothing else. Work that
//! `core/outbound.rs` or `core/migration.rs` holds back waits in the same way.

use super::{failures, retained_mounts, sync, token_remains};
use crate::background::{jobs, removal};
use crate::features::{anomalies, lockout};
use crate::telemetry::inventory::Inventory;
use crate::telemetry::vault;
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_access::{Budget, Revoked, expire_token};
use holdfast_backup::restore::jobs_after_restore;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_ceremonies::keyring;
use holdfast_contract::{Kinds, Purpose, Refusal};
use holdfast_core::tenants::{Tenant, fits};
use holdfast_core::{Core, migration, outbound};
use holdfast_lease::{DueItem, Expiring, LeaseId, due_after, leases, reschedule, unschedule};
use holdfast_types::{Class, MountId, NamespaceId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum number of index entries in one transaction.
const DUE_AT_ONCE: usize = 100;
/// Maximum number of expired records of mounts to delete in one transaction.
const RECORDS_AT_ONCE: usize = 1_000;
/// Maximum number of lease revocations and background jobs that the leader runs concurrently.
const RUNNING_MAX: usize = 128;
/// A mount can start a task only if this many places are free for each that it uses. It gets 32 if no other mount has
/// tasks, and fewer otherwise, so even several systems that do not answer leave places for others.
const FREE_PER_RUNNING: usize = 3;
/// The same for a role, which gets 8. Otherwise one database could delay the others of its mount.
const FREE_PER_ROLE: usize = 15;
/// Interval at which the index is checked.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Pause before the next entries if all those of a round have to wait.
const NEXT_INTERVAL: Duration = Duration::from_millis(20);
/// Time between runs of the hourly work, and from the start of a leadership to the first run.
const HOUR: Duration = Duration::from_secs(60 * 60);
const HOURLY_AFTER: Duration = Duration::from_secs(60);
/// Interval at which the node checks whether it still leads.
const HOURLY_CHECK: Duration = Duration::from_secs(1);
/// Delay in milliseconds for entries of an unknown kind.
const UNKNOWN_DELAY_MS: u64 = 3_600_000;

/// Due work that may call another system.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Lease(NamespaceId, LeaseId),
    Job(NamespaceId, MountId, String),
}

impl Task {
    const fn mount(&self) -> MountId {
        match self {
            Self::Lease(_, id) => id.mount,
            Self::Job(_, mount, _) => *mount,
        }
    }

    /// Whether it waits for the end of a migration.
    fn must_wait(&self, txn: &mut Txn, kinds: &Kinds) -> Result<bool, TxnError> {
        let (namespace, job) = match self {
            Self::Lease(namespace, _) => (*namespace, None),
            Self::Job(namespace, _, name) => (*namespace, Some(name.as_str())),
        };
        migration::must_wait(txn, kinds, (namespace, self.mount()), job)
    }

    /// The mount, and the path of the role whose leases these are. Roles of a mount may use different systems.
    fn role(&self) -> (MountId, &str) {
        let path = match self {
            Self::Lease(_, id) => id.path.rsplit_once('/').map_or("", |(role, _)| role),
            Self::Job(..) => "",
        };
        (self.mount(), path)
    }
}

/// Where the next round goes on.
#[derive(Default)]
struct Positions {
    /// The key of the last examined entry of the expiry index. Empty at its start.
    due: Vec<u8>,
    /// In the list of removed mounts.
    mounts: removal::Turn,
    /// In the list of removed namespaces.
    namespaces: removal::Turn,
}

impl Positions {
    /// The pause after a round.
    fn wait(&self, progress: bool) -> Duration {
        if progress {
            Duration::ZERO
        } else if self.due.is_empty() && self.mounts.is_at_start() && self.namespaces.is_at_start()
        {
            IDLE_INTERVAL
        } else {
            NEXT_INTERVAL
        }
    }
}

/// Does the leader's background work while `leads` returns true. Never returns. If two nodes do the same work for a
/// short time, their transactions conflict and only one takes effect.
pub(crate) async fn run_leader(core: &Core, leads: impl Fn() -> bool + Send + Sync) {
    let unsealed = || async {
        futures::join!(
            failures::supervise(core, "expiry", || run_due(core, &leads)),
            failures::supervise(core, "keyring", || keyring::run_keyring(&core.barrier, &leads)),
            failures::supervise(core, "sync", || sync::run_sync(core, &leads)),
            failures::supervise(core, "sweep", || token_remains::run_sweeps(core, &leads)),
            failures::supervise(core, "restore", || jobs_after_restore::run_repairs(core, &leads)),
            failures::supervise(core, "plugins", || core.plugins.run_program_checks()),
            failures::supervise(core, "hourly", || run_hourly(core, &leads))
        );
    };
    futures::join!(
        core.barrier.during_each_unseal(unsealed),
        failures::supervise(core, "counts", || vault::run_counts(core, &leads))
    );
}

/// Work that reads much and that nobody waits for.
async fn run_hourly(core: &Core, leads: &(impl Fn() -> bool + Sync)) {
    let inventory = core.barrier.memory::<Inventory>();
    let mut next = None;
    loop {
        if !leads() {
            next = None;
            inventory.clear();
        } else if *next.get_or_insert_with(|| Instant::now() + HOURLY_AFTER) <= Instant::now() {
            let counted = inventory.count_secrets(core).await;
            if let Err(error) = counted.and(anomalies::forget_unused_profiles(core).await) {
                tracing::warn!(%error, "hourly maintenance is incomplete");
            }
            next = Some(Instant::now() + HOUR);
        }
        sleep(HOURLY_CHECK).await;
    }
}

async fn run_due(core: &Core, leads: &(impl Fn() -> bool + Sync)) {
    let mut running = FuturesUnordered::new();
    let mut running_tasks = BTreeMap::new();
    let mut positions = Positions::default();
    let mut plugins_due = Instant::now();
    loop {
        let mut wait = IDLE_INTERVAL;
        if leads() {
            if plugins_due <= Instant::now() {
                plugins_due = Instant::now() + IDLE_INTERVAL;
                if let Err(error) = core.plugins.start_missing() {
                    tracing::warn!(%error, "cannot start the plugins of mounts, will retry");
                }
            }
            let mut tasks = Vec::new();
            let done = collect_due(core, &running_tasks, &mut positions, &mut tasks);
            match done.await {
                Ok(progress) => wait = positions.wait(progress),
                Err(error) => tracing::warn!(%error, "background work failed, will retry"),
            }
            for (task, tenant) in tasks {
                running_tasks.insert(task.clone(), tenant);
                running.push(async move {
                    run_task(core, &task).await;
                    task
                });
            }
        }
        tokio::select! {
            Some(done) = running.next() => {
                running_tasks.remove(&done);
            }
            () = sleep(wait) => {}
        }
    }
}

/// Does one round of the leader's work and waits for its tasks. Returns whether anything was due.
///
/// Fails when a step could not be committed. The next round repeats it.
pub(crate) async fn leader_round(core: &Core) -> Result<bool, Refusal> {
    let mut positions = Positions::default();
    let mut tasks = Vec::new();
    let progress = collect_due(core, &BTreeMap::new(), &mut positions, &mut tasks).await?;
    for (task, _) in &tasks {
        run_task(core, task).await;
    }
    let copied = sync::sync_round(core).await?;
    Ok(progress || copied || !tasks.is_empty())
}

/// Does the work that needs no other system and adds the other tasks, even if a later step fails. Returns true if
/// something was done, so that more work may be due.
async fn collect_due(
    core: &Core,
    running_tasks: &BTreeMap<Task, Tenant>,
    positions: &mut Positions,
    tasks: &mut Vec<(Task, Tenant)>,
) -> Result<bool, Refusal> {
    let mut round = (std::mem::take(&mut positions.due), Vec::new());
    let expired = core
        .commit_step(&mut round, |txn, (last, tasks)| {
            handle_due_entries(txn, &core.kinds, running_tasks, tasks, last)
        })
        .await;
    (positions.due, *tasks) = round;
    let expired = expired?;
    let mounts = core
        .commit_step(&mut positions.mounts, |txn, turn| Ok(removal::mounts_step(txn, turn)?))
        .await?;
    let namespaces = core
        .commit_step(&mut positions.namespaces, |txn, turn| {
            Ok(removal::namespaces_step(txn, turn)?)
        })
        .await?;
    Ok(expired || mounts || namespaces)
}

async fn run_task(core: &Core, task: &Task) {
    let (done, what) = match task {
        Task::Lease(namespace, id) => {
            (failures::revoke_or_park(core, *namespace, id).await, "lease")
        }
        Task::Job(namespace, mount, name) => {
            (failures::run_job_or_park(core, *namespace, *mount, name).await, "job")
        }
    };
    if let Err(error) = done {
        tracing::warn!(what, mount = %task.mount(), %error, "background task failed, will retry");
    }
}

/// Handles some due entries after `last`, and sets it for the next round: see [`Positions`].
fn handle_due_entries(
    txn: &mut Txn,
    kinds: &Kinds,
    running_tasks: &BTreeMap<Task, Tenant>,
    tasks: &mut Vec<(Task, Tenant)>,
    last: &mut Vec<u8>,
) -> Result<bool, Refusal> {
    // The restore has not yet brought back the later expiry of renewed leases.
    if txn.has_carried()? {
        return Ok(false);
    }
    let now_ms = txn.now_ms();
    let mut budget = Budget::of(DUE_AT_ONCE);
    let mut records = RECORDS_AT_ONCE;
    let before = last.clone();
    let items = due_after(txn, now_ms, last, DUE_AT_ONCE)?;
    if items.len() < DUE_AT_ONCE {
        last.clear();
    }
    for item in items {
        let DueItem { at_ms, namespace, what } = &item;
        let namespace = *namespace;
        if !txn.has_namespace(namespace)? {
            unschedule(txn, namespace, *at_ms, what)?;
            continue;
        }
        match what {
            Expiring::Token { key } => {
                if budget.tokens == 0
                    || expire_token(txn, key, *at_ms, &mut budget)? == Revoked::More
                {
                    *last = before;
                    break;
                }
            }
            Expiring::Lockout { id } => lockout::expire(txn, namespace, id, *at_ms)?,
            Expiring::Purge { id } => retained_mounts::expire(txn, namespace, id, *at_ms)?,
            Expiring::Policy { name } => {
                holdfast_access::policies::expire(txn, namespace, name, *at_ms)?;
            }
            Expiring::Records { id } => {
                let name = Name::new(namespace, Class::Engine).with_all(id.split('/'));
                records -= txn.delete_below(
                    &name,
                    records,
                    ScanGuard::Tolerated("an expired record stays until the mount is removed"),
                )?;
                if records == 0 {
                    *last = before;
                    break;
                }
                unschedule(txn, namespace, *at_ms, what)?;
            }
            Expiring::Lease { .. } if outbound::is_held(txn, namespace, Purpose::Revocation)? => {}
            Expiring::Job { .. } if outbound::is_held(txn, namespace, Purpose::Other)? => {}
            Expiring::Lease { .. } | Expiring::Job { .. } => match due_task(txn, &item)? {
                Some(task) if task.must_wait(txn, kinds)? => {}
                Some(task) => add_task(task, Tenant::of(txn, namespace)?, running_tasks, tasks),
                None => unschedule(txn, namespace, *at_ms, what)?,
            },
            Expiring::Other { .. } => {
                let later_ms = now_ms.saturating_add(UNKNOWN_DELAY_MS);
                reschedule(txn, namespace, Some(*at_ms), Some(later_ms), what)?;
            }
        }
    }
    Ok(txn.has_writes())
}

/// The task for the entry of a lease or a job; `None` if the entry is stale.
fn due_task(txn: &mut Txn, item: &DueItem) -> Result<Option<Task>, Refusal> {
    let (namespace, at_ms) = (item.namespace, item.at_ms);
    Ok(match &item.what {
        Expiring::Lease { id } => {
            let id: LeaseId = id.parse()?;
            let lease = leases::load(txn, namespace, &id)?;
            let is_due = lease.is_some_and(|lease| lease.due_ms == Some(at_ms));
            is_due.then_some(Task::Lease(namespace, id))
        }
        Expiring::Job { id } => {
            let due = jobs::due(txn, namespace, id, at_ms)?;
            due.map(|(mount, name)| Task::Job(namespace, mount, name))
        }
        _ => None,
    })
}

/// Adds a task, unless it is already running or its tenant, mount or role has no free place. The task then remains due.
fn add_task(
    task: Task,
    tenant: Tenant,
    running_tasks: &BTreeMap<Task, Tenant>,
    tasks: &mut Vec<(Task, Tenant)>,
) {
    let same_role = |other: &&Task| other.role() == task.role();
    let all = || {
        let started = running_tasks.iter().chain(tasks.iter().map(|(task, tenant)| (task, tenant)));
        started.filter(|(_, other)| **other == tenant).map(|(task, _)| task)
    };
    let is_preferred = tenant == Tenant::ROOT || matches!(task, Task::Lease(..));
    let has_place =
        fits(RUNNING_MAX, running_tasks.len() + tasks.len() + 1, all().count() + 1, is_preferred);
    let free = RUNNING_MAX.saturating_sub(all().count());
    let same_mount = |other: &&Task| other.mount() == task.mount();
    let of_role = all().filter(same_role).count() * FREE_PER_ROLE;
    let needed = of_role.max(all().filter(same_mount).count() * FREE_PER_RUNNING);
    if running_tasks.contains_key(&task) || !has_place || needed >= free {
        return;
    }
    tasks.push((task, tenant));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hanging_leases_leave_places_for_others() {
        let mut hanging = BTreeMap::new();
        let mut hang = |mount: u8, role: u32| {
            let mut tasks = Vec::new();
            for number in 0..100 {
                let mount = MountId([mount; 16]);
                let path = format!("creds/{role}/{number}");
                let lease = Task::Lease(NamespaceId::ROOT, LeaseId { mount, path });
                add_task(
                    lease,
                    Tenant::at(if mount.0[0] < 200 { "a" } else { "b" }),
                    &hanging,
                    &mut tasks,
                );
            }
            let started = tasks.len();
            hanging.extend(tasks);
            started
        };
        assert!((0..4).all(|role| hang(1, role) > 0));
        for role in 4..100 {
            hang(1, role);
        }
        assert!(hang(2, 0) > 0, "a mount cannot take all places");
        for mount in 3..200 {
            hang(mount, 0);
        }
        assert_eq!((hang(199, 1), hang(200, 0)), (0, 8), "nor can a tenant");
    }
}
