//! When the periodic work of mounts runs next. Each job has a record and an entry in the expiry index.

use crate::index::{Expiring, reschedule};
use holdfast_barrier::{Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_types::{Class, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A job of a mount.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct JobRecord {
    /// Time of the next run, milliseconds since the Unix epoch; 0 = not scheduled.
    pub due_ms: u64,
    /// Number of consecutive failures.
    pub failures: u32,
    /// Error of the last run; empty if it succeeded.
    pub error: String,
}

impl Stored for JobRecord {
    const VERSION: u8 = 1;
}

/// Longer than the time from the view of a request to its commit, in milliseconds.
const OVERLAP_MS: u64 = 10_000;

fn jobs(namespace: NamespaceId, mount: MountId) -> Name {
    Name::new(namespace, Class::Config).with("job").with(mount.to_string())
}

/// The row that requests touch when they add work for a run that may have begun.
fn new_work(namespace: NamespaceId, mount: MountId, job: &str) -> Name {
    jobs(namespace, mount).with(job).with("new work")
}

/// Loads the record of a job.
pub fn load(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    job: &str,
) -> Result<Option<Arc<JobRecord>>, TxnError> {
    txn.load(&jobs(namespace, mount).with(job))
}

/// Stores the record of a job and schedules its next run.
pub fn store(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    job: &str,
    mut record: JobRecord,
    next_ms: u64,
) -> Result<(), TxnError> {
    let entry = Expiring::Job { id: format!("{mount}/{job}") };
    let old_ms = (record.due_ms > 0).then_some(record.due_ms);
    reschedule(txn, namespace, old_ms, Some(next_ms), &entry)?;
    record.due_ms = next_ms;
    txn.delete(&new_work(namespace, mount, job))?;
    txn.store(&jobs(namespace, mount).with(job), &record)
}

/// Runs a job at this time, unless its next run is earlier.
pub fn run_by(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    job: &str,
    at_ms: u64,
) -> Result<(), TxnError> {
    match load(txn, namespace, mount, job)? {
        Some(record) if record.due_ms <= at_ms => {
            // That run may scan before this transaction commits, and must then conflict.
            if txn.has_passed(record.due_ms.saturating_sub(OVERLAP_MS)) {
                if txn.has_unshared_rows()? {
                    return txn.touch(&new_work(namespace, mount, job));
                }
                txn.store(&jobs(namespace, mount).with(job), &*record)?;
            }
            Ok(())
        }
        // The kind may not have had this job when the mount was created.
        known => {
            let record = known.map_or_else(JobRecord::default, |known| (*known).clone());
            store(txn, namespace, mount, job, record, at_ms)
        }
    }
}

/// Records that a request has failed at the work of a job, and makes the job due. Its next run replaces the error.
pub fn report_failure(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    job: &str,
    error: &str,
) -> Result<(), TxnError> {
    let mut record = Arc::unwrap_or_clone(load(txn, namespace, mount, job)?.unwrap_or_default());
    record.failures = record.failures.max(1);
    error.clone_into(&mut record.error);
    let now_ms = txn.now_ms();
    store(txn, namespace, mount, job, record, now_ms)
}

/// Makes the scheduled jobs of a mount due.
pub fn wake(txn: &mut Txn, namespace: NamespaceId, mount: MountId) -> Result<(), TxnError> {
    for job in txn.list(&jobs(namespace, mount), ScanGuard::PointInTime)? {
        run_by(txn, namespace, mount, &job.component, txn.now_ms())?;
    }
    Ok(())
}

/// Ends the jobs of a removed mount.
pub fn remove(txn: &mut Txn, namespace: NamespaceId, mount: MountId) -> Result<(), TxnError> {
    let all = jobs(namespace, mount);
    for job in txn.list(&all, ScanGuard::Tolerated("the job of a removed mount does not run"))? {
        let name = all.clone().with(&*job.component);
        let record = txn.load::<JobRecord>(&name)?;
        let entry = Expiring::Job { id: format!("{mount}/{}", job.component) };
        let due_ms = record.map(|record| record.due_ms);
        reschedule(txn, namespace, due_ms, None, &entry)?;
        txn.delete(&new_work(namespace, mount, &job.component))?;
        txn.delete(&name)?;
    }
    Ok(())
}
