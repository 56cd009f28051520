//! Makes all jobs run after history was lost, or the clocks were corrected.
//!
//! The snapshot says when they run next, and what other systems contain. Both are outdated: the
//! passwords of static roles, for example, may have been changed after it was saved. A correction
//! outdates CRLs and the planned times of cron schedules.

use super::revived;
use crate::base::Base;
use holdfast_barrier::{Name, Stored, Txn};
use holdfast_contract::{Job, Refusal, mounts};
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
pub(crate) async fn run_repairs(base: &Base, leads: &(impl Fn() -> bool + Sync)) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !leads() {
            continue;
        }
        if let Err(error) = revived::delete_all(base).await {
            tracing::warn!(%error, "cannot delete destroyed credentials after a restore, will retry");
        }
        if let Err(error) = run_jobs_after_restore(base).await {
            tracing::warn!(%error, "cannot run jobs after a restore, will retry");
        }
    }
}

/// Makes all jobs run now, and deletes revoked tokens, if history was lost since this was last done.
///
/// Fails when a step could not be committed. The next call repeats all.
pub(crate) async fn run_jobs_after_restore(base: &Base) -> Result<(), Refusal> {
    if has_old_jobs(base)? {
        wake_all(base).await?;
    }
    revived::delete_tokens(base).await
}

async fn wake_all(base: &Base) -> Result<(), Refusal> {
    for namespace in base.all_namespaces()? {
        for (mount, jobs) in mounts_with_jobs(base, namespace)? {
            let woken =
                base.until_committed(namespace, mount, |txn, _| wake(txn, namespace, mount, jobs));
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
    base.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        let at_ms = txn.now_ms();
        Ok(txn.store(&name(), &Woken { at_ms })?)
    })
    .await
}

fn has_old_jobs(base: &Base) -> Result<bool, Refusal> {
    let mut txn = base.begin_local()?;
    let last = txn.load::<Woken>(&name())?;
    let last_ms = last.map_or(0, |last| last.at_ms);
    Ok(txn.has_lost_history_since(last_ms) || txn.calendar().changed_ms() > last_ms)
}

fn mounts_with_jobs(
    base: &Base,
    namespace: NamespaceId,
) -> Result<Vec<(MountId, &'static [Job])>, Refusal> {
    let mut txn = base.begin_local()?;
    if !txn.has_namespace(namespace)? {
        return Ok(Vec::new());
    }
    let all = mounts::committed(&mut txn, namespace)?;
    let jobs = all.iter().filter_map(|mount| {
        let kind = mount.kind(&base.kinds)?;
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
