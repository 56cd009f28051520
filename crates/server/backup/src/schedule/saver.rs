//! Saves scheduled snapshots. The leader does this, one at a time besides the bases of continuous backups.
//!
//! Each snapshot is read back after it was written. Only then older ones are deleted.

use super::retention::Series;
use super::{RetentionPromise, Saved, Schedule};
use crate::continuous::archiver::ActiveChain;
use crate::destination::{BackupDestination, NodeDirectory};
use crate::schedule;
use crate::snapshots::{Snapshots, snapshot};
use holdfast_contract::{Purpose, Refusal, mounts};
use holdfast_core::Core;
use holdfast_types::NamespaceId;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which schedules are checked.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

impl Snapshots {
    /// Saves scheduled snapshots while `leads` returns true. Never returns. If two nodes do
    /// so for a short time, both snapshots are complete.
    pub async fn run_snapshots(&self, core: &Core, leads: impl Fn() -> bool + Send + Sync) {
        let periodic = async {
            loop {
                tokio::time::sleep(IDLE_INTERVAL).await;
                if leads()
                    && let Err(error) = self.save_due(core).await
                {
                    tracing::warn!(%error, "scheduled snapshot failed, will retry");
                }
            }
        };
        let both = futures::future::join(Box::pin(periodic), self.run_archives(core, &leads));
        core.asker(NamespaceId::ROOT, Purpose::Other).scope(both).await;
    }

    /// Saves a snapshot that is due, if there is one.
    async fn save_due(&self, core: &Core) -> Result<(), Refusal> {
        let due = core.barrier.begin_local().map_or(Ok(None), |mut txn| schedule::due(&mut txn))?;
        if let Some((name, schedule)) = due {
            self.saver(core, name, schedule).save(None).await?;
        }
        Ok(())
    }

    pub(crate) fn saver<'a>(
        &self,
        core: &'a Core,
        name: String,
        schedule: Arc<Schedule>,
    ) -> ScheduleSaver<'a> {
        let destination: Arc<dyn BackupDestination> = match (&self.simulated, schedule.bucket()) {
            (Some(simulated), _) => Arc::clone(simulated),
            (None, Some(bucket)) => Arc::new(bucket),
            (None, None) => Arc::new(NodeDirectory {
                node: core.barrier.replica().status().node,
                path: self.directory.clone(),
                leaves_room: schedule.continuous,
            }),
        };
        ScheduleSaver { core, name, schedule, destination }
    }
}

/// A schedule with its destination.
pub(crate) struct ScheduleSaver<'a> {
    pub(crate) core: &'a Core,
    pub(crate) name: String,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) destination: Arc<dyn BackupDestination>,
}

impl ScheduleSaver<'_> {
    /// Saves a snapshot, makes it a base of the chain, and deletes older backups. The status gets the result.
    pub(crate) async fn save(&self, chain: Option<&ActiveChain<'_>>) -> Result<(), Refusal> {
        let Self { core, name, schedule, destination } = self;
        let snapshot = snapshot(core).await?;
        let mut txn = core.begin_local()?;
        if let Some(active) = chain
            && !active.chain.lasts_until(&txn)?
        {
            return Ok(());
        }
        let series = Series::new(
            format!("{}-", schedule.prefix()),
            snapshot.header(),
            RetentionPromise::load(&mut txn, name)?.owns_after(),
        );
        let (start_ms, url) = (txn.stamp_ms(), destination.url(&series.newest));
        drop(txn);
        change_status(core, name, |status| status.begin(start_ms, &url)).await?;
        let result: Result<_, String> = async {
            let snapshot = destination.save(&series.newest, snapshot).await?;
            if let Some(active) = chain {
                active.anchor(&snapshot).await?;
            }
            let saved = Saved {
                url,
                time_ms: snapshot.header.time_ms,
                index: snapshot.header.index,
                records: snapshot.end.records,
            };
            // The snapshot counts, whatever happens to the older ones.
            let pruned = self.prune(series, start_ms, chain).await;
            Ok((saved, pruned.err()))
        }
        .await;
        match &result {
            Ok((saved, warning)) => {
                tracing::info!(schedule = name, url = saved.url, "snapshot saved");
                if let Some(warning) = warning {
                    tracing::warn!(schedule = name, warning, "cannot delete all older snapshots");
                }
            }
            Err(error) => {
                tracing::error!(schedule = name, error, "cannot save a scheduled snapshot")
            }
        }
        let end_ms = core.begin_local()?.stamp_ms();
        change_status(core, name, |status| status.end(schedule, end_ms, result.clone())).await
    }
}

async fn change_status(
    core: &Core,
    name: &str,
    change: impl Fn(&mut schedule::Status),
) -> Result<(), Refusal> {
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        // The schedule may have been deleted.
        if schedule::load(txn, name)?.is_none() {
            return Ok(());
        }
        let mut status = schedule::load_status(txn, name)?;
        change(&mut status);
        Ok(schedule::store_status(txn, name, &status)?)
    })
    .await
}
