//! Runs the periodic jobs of mounts. The expiry index contains the time of each job's next run.

pub(crate) mod routes;

use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{JobFn, Kind, MountEntry, Refusal, SysContext, mounts};
use holdfast_core::Core;
use holdfast_core::metrics::Background;
use holdfast_lease::jobs::{self, JobRecord};
use holdfast_types::{MountId, NamespaceId};
use std::time::Duration;

/// Core delay after a failed run. It doubles with each consecutive failure, up to [`RETRY_MAX`].
const RETRY: Duration = Duration::from_secs(10);
/// Maximum backoff after a failed run of a mount's background job.
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// Maximum length in characters of the stored error of a background job. Longer errors are
/// truncated.
const ERROR_CHARS_MAX: usize = 1024;

/// Schedules a job's next run.
fn schedule(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    job: &str,
    record: JobRecord,
    wait: Duration,
) -> Result<(), TxnError> {
    let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
    let next_ms = txn.now_ms().saturating_add(wait_ms);
    jobs::store(txn, namespace, mount, job, record, next_ms)
}

/// Schedules the jobs of a new mount.
pub(crate) fn add(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    kind: &Kind,
) -> Result<(), TxnError> {
    for job in kind.jobs {
        let record = JobRecord::default();
        schedule(txn, namespace, mount, job.name, record, job.every)?;
    }
    Ok(())
}

/// Makes the jobs of a mount due that has run none for some time.
pub(crate) fn run_now(
    ctx: &mut SysContext<'_>,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<(), Refusal> {
    let (kind, now_ms) = (mount.kind(ctx.kinds), ctx.now_ms());
    for job in kind.ok_or(Refusal::Internal("unknown mount kind"))?.jobs {
        jobs::run_by(ctx.txn, namespace, mount.id, job.name, now_ms)?;
    }
    Ok(())
}

/// The job of an index entry; `None` if the entry is stale.
pub(crate) fn due(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &str,
    due_ms: u64,
) -> Result<Option<(MountId, String)>, TxnError> {
    let corrupt = TxnError::Corrupt("job");
    let (mount, job) = id.split_once('/').ok_or_else(|| corrupt.clone())?;
    let mount: MountId = mount.parse().map_err(|_| corrupt)?;
    let record = jobs::load(txn, namespace, mount, job)?;
    let is_due = record.is_some_and(|record| record.due_ms == due_ms);
    Ok(is_due.then(|| (mount, job.to_owned())))
}

/// Records the failure of a job that is still due, and delays its next run.
pub(crate) fn park(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    job: &str,
    why: &Refusal,
) -> Result<(), TxnError> {
    let record = jobs::load(txn, namespace, mount, job)?;
    let Some(record) = record.filter(|record| record.due_ms <= txn.now_ms()) else {
        return Ok(());
    };
    let mut record = (*record).clone();
    record.failures = record.failures.saturating_add(1);
    record.error = why.to_string().chars().take(ERROR_CHARS_MAX).collect();
    let wait = RETRY.saturating_mul(1 << record.failures.min(16));
    schedule(txn, namespace, mount, job, record, wait.min(RETRY_MAX))
}

/// Runs a job that is due and schedules its next run. After an error it is still due: see [`park`].
/// A run with warnings commits and keeps its schedule, but counts as failed.
pub(crate) async fn run_job(
    core: &Core,
    namespace: NamespaceId,
    mount: MountId,
    name: &str,
) -> Result<(), Refusal> {
    let mut error = String::new();
    core.until_committed(namespace, mount, |txn, lookups| {
        error.clear();
        lookups.warnings.clear();
        let record = jobs::load(txn, namespace, mount, name)?;
        let Some(record) = record.filter(|record| record.due_ms <= txn.now_ms()) else {
            return Ok(());
        };
        let found = mounts::by_id(txn, namespace, mount)?
            .filter(|(entry, removed)| !removed && !entry.is_paused);
        let Some((entry, _)) = found else {
            return Ok(jobs::remove(txn, namespace, mount)?);
        };
        let kind = entry.kind(&core.kinds);
        let job = kind.and_then(|kind| kind.jobs.iter().find(|job| job.name == name)).ok_or_else(
            || {
                let text = "the leader's version does not have this job; upgrade all nodes";
                Refusal::Invalid(text.to_owned())
            },
        )?;
        let ctx = &mut core.context(txn, lookups, namespace, &entry);
        let next = match job.run {
            JobFn::Confined(run) => run(&mut ctx.confined())?,
            JobFn::Sys(run) => run(ctx)?,
        };
        error.extend(lookups.warnings.join("; ").chars().take(ERROR_CHARS_MAX));
        let failures = record.failures.saturating_add(1);
        let record = JobRecord {
            due_ms: record.due_ms,
            failures: if error.is_empty() { 0 } else { failures },
            error: error.clone(),
        };
        let wait = next.unwrap_or(job.every);
        Ok(schedule(txn, namespace, mount, name, record, wait)?)
    })
    .await?;
    if !error.is_empty() {
        core.metrics.background_failure(Background::Job);
        tracing::warn!(job = name, %mount, error, "background job is incomplete, will retry");
    }
    Ok(())
}
