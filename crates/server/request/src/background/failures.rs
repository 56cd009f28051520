//! Isolates failures of background work.
//!
//! A task that fails or panics is parked: its record gets the error and a later due time, so it
//! neither spins nor delays other tasks. It is retried with exponential backoff, so it recovers
//! when the cause is gone.

use crate::background::jobs;
use crate::features::leases;
use futures::{FutureExt as _, TryFutureExt as _};
use holdfast_barrier::{CommitError, Txn};
use holdfast_contract::{Refusal, mounts};
use holdfast_core::Core;
use holdfast_core::metrics::Background;
use holdfast_host::sync::{self, Due};
use holdfast_lease::LeaseId;
use holdfast_types::{MountId, NamespaceId};
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::time::sleep;

/// Pause of a task whose failure could not be recorded. It is still due, and would otherwise start again at once.
const UNRECORDED_PAUSE: Duration = Duration::from_millis(500);
/// Pause before a loop that panicked starts again.
const RESTART_PAUSE: Duration = Duration::from_secs(10);

/// Runs a background loop, and starts it again after a panic. Returns when the loop returns.
pub(crate) async fn supervise<F: Future<Output = ()>>(
    core: &Core,
    name: &'static str,
    start: impl Fn() -> F,
) {
    while AssertUnwindSafe(start()).catch_unwind().await.is_err() {
        core.metrics.background_failure(Background::Loop);
        tracing::error!(name, "background loop panicked, will restart");
        sleep(RESTART_PAUSE).await;
    }
}

/// Runs a job that is due, and parks it if it fails.
pub(crate) async fn run_job_or_park(
    core: &Core,
    namespace: NamespaceId,
    mount: MountId,
    name: &str,
) -> Result<(), Refusal> {
    let work = jobs::run_job(core, namespace, mount, name);
    let park = |txn: &mut Txn, why: &Refusal| Ok(jobs::park(txn, namespace, mount, name, why)?);
    contain(core, Background::Job, (namespace, mount), work, park).await
}

/// Revokes a lease that is due, and parks it if that fails.
pub(crate) async fn revoke_or_park(
    core: &Core,
    namespace: NamespaceId,
    id: &LeaseId,
) -> Result<(), Refusal> {
    // The revocation logs its warnings.
    let work = leases::revoke_lease(core, &core.own_client, namespace, id).map_ok(drop);
    let park = |txn: &mut Txn, why: &Refusal| {
        let lease = holdfast_lease::leases::load(txn, namespace, id)?;
        let due_ms = lease.and_then(|lease| lease.due_ms);
        if due_ms.is_some_and(|due_ms| due_ms <= txn.now_ms()) {
            leases::postpone(txn, namespace, id, why)?;
        }
        Ok(())
    };
    contain(core, Background::Lease, (namespace, id.mount), work, park).await
}

/// Runs `work`, which syncs one secret, and parks the association if it fails.
pub(crate) async fn sync_or_park(
    core: &Core,
    due: &Due,
    work: impl Future<Output = Result<(), Refusal>>,
) -> Result<(), Refusal> {
    let place = (due.namespace, mounts::SYSTEM);
    let park = |txn: &mut Txn, why: &Refusal| Ok(sync::park(txn, due, why)?);
    contain(core, Background::Sync, place, work, park).await?;
    // Errors of templates and destinations are stored with the association, and not returned.
    let mut txn = core.barrier.begin_local().map_err(|_| Refusal::Sealed)?;
    if sync::is_failing(&mut txn, due)? {
        core.metrics.background_failure(Background::Sync);
    }
    Ok(())
}

/// Runs a task. After an error or a panic, `park` records it in a transaction of its own.
async fn contain(
    core: &Core,
    kind: Background,
    (namespace, mount): (NamespaceId, MountId),
    work: impl Future<Output = Result<(), Refusal>>,
    park: impl Fn(&mut Txn, &Refusal) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    // A task keeps its state in its transaction, which unwinding discards.
    let why = match AssertUnwindSafe(Box::pin(work)).catch_unwind().await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(why)) => why,
        Err(_) => {
            Refusal::Invalid("the task panicked; the log of the leader has the location".to_owned())
        }
    };
    core.metrics.background_failure(kind);
    // The cluster failed, not the task. It stays due for the next leader.
    let is_outage = matches!(
        why,
        Refusal::Sealed | Refusal::Commit(CommitError::Unavailable(_) | CommitError::Unknown(_))
    );
    let record = || core.until_committed(namespace, mount, |txn, _| park(txn, &why));
    if is_outage || Box::pin(record()).await.is_err() {
        sleep(UNRECORDED_PAUSE).await;
    }
    Err(why)
}
