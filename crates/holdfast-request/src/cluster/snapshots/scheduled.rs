//! Saves scheduled snapshots. The leader does this, one at a time.
//!
//! Each snapshot is read back after it was written. Only then older ones are deleted.

use super::retention::Series;
use super::schedule::{self, Saved, Schedule};
use super::snapshot;
use super::{blocking, files};
use crate::base::Base;
use crate::cluster::snapshots::Snapshots;
use bytes::Bytes;
use holdfast_barrier::Barrier;
use holdfast_barrier::snapshot::{Snapshot, SnapshotWriter};
use holdfast_connectors::aws::s3::{Bucket, Lock, PART_BYTES};
use holdfast_contract::{Purpose, Refusal, mounts};
use holdfast_types::NamespaceId;
use std::time::Duration;
use tokio::sync::mpsc;

/// Interval at which schedules are checked.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

impl Snapshots {
    /// Saves scheduled snapshots while `leads` returns true. Never returns. If two nodes do
    /// so for a short time, both snapshots are complete.
    pub(crate) async fn run_snapshots(&self, base: &Base, leads: impl Fn() -> bool + Send) {
        loop {
            tokio::time::sleep(IDLE_INTERVAL).await;
            if !leads() || base.barrier.is_sealed() {
                continue;
            }
            if let Err(error) = self.save_due(base).await {
                tracing::warn!(%error, "scheduled snapshot failed, will retry");
            }
        }
    }

    /// Saves a snapshot that is due, if there is one.
    async fn save_due(&self, base: &Base) -> Result<(), Refusal> {
        let Ok(mut txn) = base.barrier.begin_local() else {
            return Ok(());
        };
        let Some((name, schedule)) = schedule::due(&mut txn)? else {
            return Ok(());
        };
        let prefix = match schedule.path_prefix.as_str() {
            "" => format!("{}-", schedule.file_prefix),
            folder => format!("{folder}/{}-", schedule.file_prefix),
        };
        let created_ms = schedule::load_status(&mut txn, &name)?.created_ms;
        let (start_ms, jump) = (txn.stamp_ms(), txn.unconfirmed_jump());
        drop(txn);
        let snapshot = snapshot(base).await?;
        let series = Series::new(prefix, snapshot.header(), created_ms)
            .keeping_until(jump.map(|jump| jump.from_ms));
        let path = series.newest.clone();
        let url = self.url(&base.barrier, &schedule, &path);
        change_status(base, &name, |status| status.begin(start_ms, &url)).await?;
        let asker = base.asker(NamespaceId::ROOT, Purpose::Other);
        let result = asker
            .scope(Box::pin(self.save(&schedule, series, snapshot)))
            .await;
        let result = result.map(|(snapshot, warning)| {
            let saved = Saved {
                url,
                time_ms: snapshot.header.time_ms,
                index: snapshot.header.index,
                records: snapshot.end.records,
            };
            (saved, warning)
        });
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
        change_status(base, &name, |status| {
            status.end(&schedule, end_ms, result.clone())
        })
        .await
    }

    /// Where a snapshot is stored, for operators.
    fn url(&self, barrier: &Barrier, schedule: &Schedule, path: &str) -> String {
        match schedule.bucket() {
            Some(bucket) => format!("s3://{}/{path}", bucket.name),
            None => {
                let node = barrier.replica().status().node;
                let directory = self.directory().unwrap_or_default();
                format!("file://node-{node}{}", directory.join(path).display())
            }
        }
    }

    /// Saves a snapshot, reads it back, and deletes older ones. The text says why some of those are left.
    async fn save(
        &self,
        schedule: &Schedule,
        series: Series,
        snapshot: SnapshotWriter,
    ) -> Result<(Snapshot, Option<String>), String> {
        let text = |why: Refusal| why.to_string();
        let keep = usize::try_from(schedule.retain).unwrap_or(usize::MAX);
        if let Some(bucket) = schedule.bucket() {
            let saved = send(&bucket, &series.newest, snapshot).await?;
            let deleted = delete_outdated(&bucket, &series, keep).await;
            return Ok((saved, deleted.map_err(|why| why.to_string())?));
        }
        let directory = self.directory().map_err(text)?;
        let work = move || {
            let saved = files::write(&directory.join(&series.newest), snapshot);
            let saved = saved.map_err(|why| why.to_string())?;
            let old = files::list(&directory, &series.prefix).map_err(|why| why.to_string())?;
            for name in series.outdated(&old, keep) {
                std::fs::remove_file(directory.join(name)).map_err(|why| why.to_string())?;
            }
            Ok::<_, String>((saved, None))
        };
        blocking(work).await.map_err(text)?
    }
}

/// Deletes the snapshots beyond `keep`, oldest first, and reports those that Object Lock protects. S3 would accept their
/// deletion, but only hide them from listings and restores.
async fn delete_outdated(
    bucket: &Bucket,
    series: &Series,
    keep: usize,
) -> Result<Option<String>, holdfast_connectors::aws::Error> {
    let objects = bucket.list(&series.prefix).await?;
    let names: Vec<String> = objects.into_iter().map(|object| object.name).collect();
    let outdated = series.outdated(&names, keep);
    let mut left = outdated.len();
    let mut reason = None;
    for name in outdated {
        match bucket.lock(name).await? {
            None => {
                bucket.delete(name).await?;
                left -= 1;
            }
            Some(Lock::LegalHold) => reason = Some(format!("{name} has a legal hold")),
            // Newer snapshots are locked longer, and there can be thousands.
            Some(Lock::Until(time)) => {
                reason = Some(format!("{name} is locked until {time}"));
                break;
            }
        }
    }
    Ok(reason.map(|reason| {
        format!("Object Lock keeps {left} more than the {keep} snapshots to retain: {reason}")
    }))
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

/// Sends a snapshot to a bucket and reads it back. The file appears only when all of it was sent.
async fn send(bucket: &Bucket, path: &str, snapshot: SnapshotWriter) -> Result<Snapshot, String> {
    let text = |why: holdfast_connectors::aws::Error| why.to_string();
    let mut upload = bucket.create(path).await.map_err(text)?;
    let mut source = Some((snapshot, Vec::new()));
    while let Some((snapshot, rest)) = source.take() {
        let sent = match blocking(move || next_part(snapshot, rest)).await {
            Ok(Ok((part, next))) => {
                source = next;
                upload.add(part).await.map_err(text)
            }
            Ok(Err(error)) => Err(error),
            Err(refusal) => Err(refusal.to_string()),
        };
        if let Err(error) = sent {
            // The bucket's own rules delete the parts if this fails.
            drop(upload.cancel().await);
            return Err(error);
        }
    }
    upload.finish().await.map_err(text)?;
    let checked = read_back(bucket, path).await;
    if checked.is_err() {
        // It must not be taken for a good one.
        drop(bucket.delete(path).await);
    }
    checked
}

type Rest = Option<(SnapshotWriter, Vec<u8>)>;

/// The next part of an upload, and what comes after it.
fn next_part(mut snapshot: SnapshotWriter, mut part: Vec<u8>) -> Result<(Vec<u8>, Rest), String> {
    while part.len() < PART_BYTES {
        match snapshot.next() {
            None => return Ok((part, None)),
            Some(Ok(bytes)) => part.extend_from_slice(&bytes),
            Some(Err(fault)) => return Err(fault.to_string()),
        }
    }
    let rest = part.split_off(PART_BYTES);
    Ok((part, Some((snapshot, rest))))
}

async fn read_back(bucket: &Bucket, path: &str) -> Result<Snapshot, String> {
    let (sender, parts) = mpsc::channel(1);
    let source = files::Arriving::new(Bytes::new(), parts);
    let checked = tokio::task::spawn_blocking(move || Snapshot::check(source));
    let mut from = 0;
    loop {
        let part = bucket.read(path, from, PART_BYTES).await;
        let part = part.map_err(|why| why.to_string())?;
        from += part.len() as u64;
        let is_last = part.is_empty();
        // The check ends early if the snapshot is damaged.
        if sender.send(Bytes::from(part)).await.is_err() || is_last {
            break;
        }
    }
    drop(sender);
    let checked = checked
        .await
        .map_err(|_| "the task ended early".to_owned())?;
    checked.map_err(|why| why.to_string())
}
