//! Saves scheduled snapshots. The leader does this, one at a time besides the bases of continuous backups.
//!
//! Each snapshot is read back after it was written. Only then older ones are deleted.

use super::archiver::ActiveChain;
use super::destination::{BackupDestination, LAST_NAME, NodeDirectory};
use super::retention::Series;
use super::schedule::{self, Saved, Schedule};
use super::{Snapshots, snapshot};
use crate::base::Base;
use holdfast_barrier::snapshot::continuous::SegmentName;
use holdfast_connectors::aws::s3::Lock;
use holdfast_contract::{Purpose, Refusal, mounts};
use holdfast_types::NamespaceId;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which schedules are checked.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

impl Snapshots {
    /// Saves scheduled snapshots while `leads` returns true. Never returns. If two nodes do
    /// so for a short time, both snapshots are complete.
    pub(crate) async fn run_snapshots(&self, base: &Base, leads: impl Fn() -> bool + Send + Sync) {
        let periodic = async {
            loop {
                tokio::time::sleep(IDLE_INTERVAL).await;
                if leads()
                    && let Err(error) = self.save_due(base).await
                {
                    tracing::warn!(%error, "scheduled snapshot failed, will retry");
                }
            }
        };
        let both = futures::future::join(Box::pin(periodic), self.run_archives(base, &leads));
        base.asker(NamespaceId::ROOT, Purpose::Other)
            .scope(both)
            .await;
    }

    /// Saves a snapshot that is due, if there is one.
    async fn save_due(&self, base: &Base) -> Result<(), Refusal> {
        let due = base
            .barrier
            .begin_local()
            .map_or(Ok(None), |mut txn| schedule::due(&mut txn))?;
        if let Some((name, schedule)) = due {
            self.saver(base, name, schedule).save(None).await?;
        }
        Ok(())
    }

    pub(super) fn saver<'a>(
        &self,
        base: &'a Base,
        name: String,
        schedule: Arc<Schedule>,
    ) -> ScheduleSaver<'a> {
        let destination: Arc<dyn BackupDestination> = match (&self.simulated, schedule.bucket()) {
            (Some(simulated), _) => Arc::clone(simulated),
            (None, Some(bucket)) => Arc::new(bucket),
            (None, None) => Arc::new(NodeDirectory {
                node: base.barrier.replica().status().node,
                path: self.directory.clone(),
                leaves_room: schedule.continuous,
            }),
        };
        ScheduleSaver {
            base,
            name,
            schedule,
            destination,
        }
    }
}

/// A schedule with its destination.
pub(super) struct ScheduleSaver<'a> {
    pub(super) base: &'a Base,
    pub(super) name: String,
    pub(super) schedule: Arc<Schedule>,
    pub(super) destination: Arc<dyn BackupDestination>,
}

impl ScheduleSaver<'_> {
    /// Saves a snapshot, makes it a base of the chain, and deletes older backups. The status gets the result.
    pub(super) async fn save(&self, chain: Option<&ActiveChain<'_>>) -> Result<(), Refusal> {
        let Self {
            base,
            name,
            schedule,
            destination,
        } = self;
        let snapshot = snapshot(base).await?;
        let mut txn = base.begin_local()?;
        if let Some(active) = chain
            && !active.chain.lasts_until(&txn)?
        {
            return Ok(());
        }
        let created_ms = schedule::load_status(&mut txn, name)?.created_ms;
        let series = Series::new(
            format!("{}-", schedule.prefix()),
            snapshot.header(),
            created_ms,
        )
        .keeping_until(txn.unconfirmed_jump().map(|jump| jump.from_ms));
        let (start_ms, url) = (txn.stamp_ms(), destination.url(&series.newest));
        let folder = schedule
            .has_segments
            .then(|| schedule.segment_folder(&txn))
            .transpose()?;
        drop(txn);
        change_status(base, name, |status| status.begin(start_ms, &url)).await?;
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
            Ok((
                saved,
                self.delete_outdated(&series, start_ms, folder, chain)
                    .await?,
            ))
        }
        .await;
        match &result {
            Ok((saved, warning)) => {
                tracing::info!(schedule = name, url = saved.url, "snapshot saved");
                if let Some(warning) = warning {
                    tracing::warn!(
                        schedule = name,
                        warning,
                        "cannot delete all older snapshots"
                    );
                }
            }
            Err(error) => {
                tracing::error!(schedule = name, error, "cannot save a scheduled snapshot")
            }
        }
        let end_ms = base.begin_local()?.stamp_ms();
        change_status(base, name, |status| {
            status.end(schedule, end_ms, result.clone())
        })
        .await
    }

    /// Deletes snapshots, and then the segments before the oldest one that is left. The text says why some remain.
    async fn delete_outdated(
        &self,
        series: &Series,
        now_ms: u64,
        folder: Option<String>,
        chain: Option<&ActiveChain<'_>>,
    ) -> Result<Option<String>, String> {
        let names = self
            .destination
            .paths(&series.prefix, ""..LAST_NAME)
            .await?;
        let keep = match chain {
            Some(_) => {
                series.count_to_cover(&names, now_ms.saturating_sub(self.schedule.window_ms()))
            }
            None => usize::try_from(self.schedule.retain).unwrap_or(usize::MAX),
        };
        let outdated = series.outdated(&names, keep);
        let locked = self.delete(&outdated, None).await?;
        let mut warning = locked.map(|(left, why)| {
            format!("Object Lock keeps {left} more than the {keep} snapshots to retain: {why}")
        });
        if let Some(folder) = folder {
            let old = self
                .destination
                .paths(&folder, ""..series.oldest_time(&names, &outdated))
                .await?;
            let old: Vec<_> = old
                .iter()
                .filter(|path| SegmentName::parse(super::files::finished(path)).is_some())
                .collect();
            let locked = self.delete(&old, chain).await?;
            warning = warning.or(locked
                .map(|(left, why)| format!("Object Lock keeps {left} outdated segments: {why}")));
        }
        Ok(warning)
    }

    /// Returns how many are left because of Object Lock, and an example. The base of the next chain must not wait for this.
    async fn delete(
        &self,
        oldest_first: &[&String],
        chain: Option<&ActiveChain<'_>>,
    ) -> Result<Option<(usize, String)>, String> {
        let (mut left, mut reason) = (oldest_first.len(), None);
        for name in oldest_first {
            if chain.is_some_and(ActiveChain::has_ended) {
                break;
            }
            match self.destination.remove(name).await? {
                None => left -= 1,
                Some(Lock::LegalHold) => reason = Some(format!("{name} has a legal hold")),
                // Newer files are locked longer, and there can be thousands.
                Some(Lock::Until(time)) => {
                    return Ok(Some((left, format!("{name} is locked until {time}"))));
                }
            }
        }
        Ok(reason.map(|reason| (left, reason)))
    }
}

async fn change_status(
    base: &Base,
    name: &str,
    change: impl Fn(&mut schedule::Status),
) -> Result<(), Refusal> {
    base.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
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
