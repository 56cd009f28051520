//! Makes all jobs run after history was lost, or the clocks were corrected.
//!
//! The snapshot says when they run next, and what other systems contain. Both are outdated: the
//! passwords of static roles, for example, may have been changed after it was saved. A correction
//! outdates CRLs and the planned times of cron schedules.

use super::{follow_ups, preview, revived_credentials};
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_contract::{Job, Refusal, mounts};
use holdfast_core::Core;
use holdfast_lease::jobs::run_by;
use holdfast_types::{Class, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Interval at which the leader checks whether a restore has left work.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// When all jobs were last made to run, milliseconds since the Unix epoch.
#[derive(Serialize, Deserialize)]
struct Woken {
    at_ms: u64,
}

impl Stored for Woken {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("jobs after a restore")
}

/// Does the work that follows a restore, while `leads` returns true. Never returns.
pub async fn run_repairs(core: &Core, leads: &(impl Fn() -> bool + Sync)) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !leads() {
            continue;
        }
        if let Err(error) = revived_credentials::delete_all(core).await {
            tracing::warn!(%error, "cannot delete destroyed credentials after a restore, will retry");
        }
        if let Err(error) = run_jobs_after_restore(core).await {
            tracing::warn!(%error, "cannot run jobs after a restore, will retry");
        }
    }
}

/// Makes all jobs run now, and deletes revoked tokens, if history was lost since this was last done.
///
/// Fails when a step could not be committed. The next call repeats all.
pub async fn run_jobs_after_restore(core: &Core) -> Result<(), Refusal> {
    if has_old_jobs(core)? {
        wake_all(core).await?;
    }
    revived_credentials::delete_tokens(core).await
}

async fn wake_all(core: &Core) -> Result<(), Refusal> {
    for namespace in core.all_namespaces()? {
        for (mount, jobs) in mounts_with_jobs(core, namespace)? {
            let woken =
                core.until_committed(namespace, mount, |txn, _| wake(txn, namespace, mount, jobs));
            match woken.await {
                Err(why @ (Refusal::Sealed | Refusal::Unavailable(_) | Refusal::Commit(_))) => {
                    return Err(why);
                }
                Err(error) => {
                    tracing::warn!(%mount, %error, "cannot run the jobs of a mount after a restore");
                }
                Ok(()) => {}
            }
        }
    }
    let roles = match preview::limited_roles(core, &mut core.begin_local()?, true).await {
        // It must not make all jobs run again and again.
        Err(Refusal::Txn(error @ TxnError::Corrupt(_))) => {
            tracing::error!(%error, "cannot list the roles whose secret ids have ended");
            Vec::new()
        }
        roles => roles?,
    };
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        if has_unnoted_loss(txn)? {
            follow_ups::note_loss(txn, &roles)?;
        }
        let at_ms = txn.now_ms();
        Ok(txn.store(&name(), &Woken { at_ms })?)
    })
    .await
}

fn has_old_jobs(core: &Core) -> Result<bool, Refusal> {
    let mut txn = core.begin_local()?;
    Ok(has_unnoted_loss(&mut txn)? || txn.calendar().changed_ms() > woken_ms(&mut txn)?)
}

fn woken_ms(txn: &mut Txn) -> Result<u64, TxnError> {
    Ok(txn.load::<Woken>(&name())?.map_or(0, |last| last.at_ms))
}

pub(crate) fn has_unnoted_loss(txn: &mut Txn) -> Result<bool, TxnError> {
    woken_ms(txn).map(|last_ms| txn.has_lost_history_since(last_ms))
}

fn mounts_with_jobs(
    core: &Core,
    namespace: NamespaceId,
) -> Result<Vec<(MountId, &'static [Job])>, Refusal> {
    let mut txn = core.begin_local()?;
    if !txn.has_namespace(namespace)? {
        return Ok(Vec::new());
    }
    let all = mounts::committed(&mut txn, namespace)?;
    let jobs = all.iter().filter_map(|mount| {
        let kind = mount.kind(&core.kinds)?;
        (!kind.jobs.is_empty()).then_some((mount.id, kind.jobs))
    });
    Ok(jobs.collect())
}

fn wake(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    jobs: &[Job],
) -> Result<(), Refusal> {
    if !txn.has_namespace(namespace)? {
        return Ok(());
    }
    let found = mounts::by_id(txn, namespace, mount)?;
    if found.is_some_and(|(_, removed)| !removed) {
        let now_ms = txn.now_ms();
        for job in jobs {
            run_by(txn, namespace, mount, job.name, now_ms)?;
        }
    }
    Ok(())
}
