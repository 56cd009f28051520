//! Saves and restores snapshots of the whole state.

use crate::destination;
use crate::files::{self, FileError};
use crate::restore::loaded_snapshots::Loaded;
use crate::restore::{follow_ups, outside_facts, revived_credentials};
use crate::uploads::Uploads;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::pending;
use holdfast_barrier::snapshot::{Keep, RestoreError, Restorer, Snapshot, SnapshotWriter};
use holdfast_barrier::{Barrier, BeginError, CommitError};
use holdfast_contract::{Client, Refusal, Reply, Upload, restore_notice};
use holdfast_core::Core;
use holdfast_core::outbound::PAUSED;
use holdfast_types::rfc3339;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

/// Maximum number of concurrent snapshot downloads per node. Each keeps old data on disk until it
/// ends.
const SENDING_MAX: usize = 4;
/// Parts that wait for the client.
const PARTS_WAITING: usize = 4;
/// Longest time in which a client must take a part.
pub(crate) const PART_TIME: Duration = Duration::from_secs(60);
/// Longest time until the beginning of a snapshot has arrived.
pub(crate) const BEGINNING_TIME: Duration = Duration::from_secs(30);
/// The same for a client without a token.
const STRANGERS_BEGINNING_TIME: Duration = Duration::from_secs(2);
/// Prefix of the file names of states that a restore replaced.
const OLD_STATE: &str = "before-restore-";
/// Maximum number of `before-restore-` snapshots that a node keeps. Older ones are deleted.
const OLD_STATES_MAX: usize = 5;
/// Longest wait for the newest state.
pub(crate) const READ_TIME: Duration = Duration::from_secs(5);

const SCHEDULES_PAUSED: &str = "snapshot schedules are paused after a restore; resume each with `holdfast operator snapshot schedule resume NAME`";
const REVIVES: &str = "could revive destroyed secret IDs and devices in a new cluster, because their records could not be deleted";

/// What limits and stores snapshots on this node.
pub struct Snapshots {
    pub directory: Option<PathBuf>,
    /// Replaces the destination of every schedule.
    pub simulated: Option<Arc<dyn destination::BackupDestination>>,
    sending: Arc<Semaphore>,
    restoring: Semaphore,
    uploads: Uploads,
    pub(crate) loaded: Arc<Mutex<Vec<Loaded>>>,
}

impl Snapshots {
    pub fn new(directory: Option<PathBuf>) -> Self {
        Self {
            directory,
            simulated: None,
            sending: Arc::new(Semaphore::new(SENDING_MAX)),
            restoring: Semaphore::new(1),
            uploads: Uploads::default(),
            loaded: Arc::default(),
        }
    }

    fn directory(&self) -> Result<PathBuf, Refusal> {
        let none = || Refusal::Unavailable("this node has no directory for snapshots".to_owned());
        self.directory.clone().ok_or_else(none)
    }

    pub(crate) fn turn_to_send(&self) -> Result<OwnedSemaphorePermit, Refusal> {
        let busy = || Refusal::Unavailable("this node already sends other snapshots".to_owned());
        Arc::clone(&self.sending).try_acquire_owned().map_err(|_| busy())
    }

    /// Sends a snapshot to the client.
    pub async fn send_snapshot(&self, core: &Core) -> Result<Reply, Refusal> {
        let turn = self.turn_to_send()?;
        let snapshot = snapshot(core).await?;
        let (sender, parts) = mpsc::channel(PARTS_WAITING);
        let runtime = Handle::current();
        tokio::task::spawn_blocking(move || {
            let _turn = turn;
            for part in snapshot.archived() {
                let part = match part {
                    Ok(part) => Bytes::from(part),
                    Err(fault) => return tracing::error!(error = %fault, "storage failed"),
                };
                // If the client left or is too slow, the response ends without its last part.
                let sent = runtime.block_on(timeout(PART_TIME, sender.send(part)));
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
            drop(runtime.block_on(timeout(PART_TIME, sender.send(Bytes::new()))));
        });
        Ok(Reply::parts("application/gzip", parts))
    }

    /// Replaces the state of the cluster with the snapshot in the request's body.
    pub async fn restore_snapshot(
        &self,
        core: &Core,
        client: &Client,
        restorer: Restorer,
    ) -> Result<Reply, Refusal> {
        let busy = || Refusal::Unavailable("this node already restores a snapshot".to_owned());
        let restoring = &self.restoring;
        let turn = match restorer {
            Restorer::Operator { .. } => Some(restoring.try_acquire().map_err(|_| busy())?),
            // Anyone can send bytes slowly, so the turn is taken only for a complete snapshot.
            Restorer::Anyone => None,
        };
        let directory = self.directory()?;
        let (snapshot, file) = self.receive_snapshot(&core.barrier, client, turn.is_none()).await?;
        let _turn = match turn {
            Some(turn) => turn,
            None => restoring.acquire().await.map_err(|_| busy())?,
        };
        // The old state becomes a snapshot too. It may be damaged, which must not prevent its replacement.
        let swept = match restorer {
            Restorer::Operator { .. } => {
                let swept = revived_credentials::delete_all(core).await;
                outside_facts::give_notice(core, restore_notice::announce).await;
                Box::pin(follow_ups::CarriedComparison::prepare(core, &file)).await;
                swept
            }
            Restorer::Anyone => Ok(()),
        };
        let index = core.barrier.replica().status().applied;
        let kept = directory.join(format!("{OLD_STATE}{index}.snapshot"));
        let path = kept.clone();
        let keep: Keep = Box::new(move |old| {
            let written = files::write(&path, old, false).map_err(|why| why.to_string())?;
            forget_old_states(&directory).map_err(|why| why.to_string())?;
            Ok(written)
        });
        let restored = core.barrier.restore(&snapshot, BufReader::new(file), restorer, keep).await;
        if restored.is_err() && matches!(restorer, Restorer::Operator { .. }) {
            outside_facts::give_notice(core, restore_notice::withdraw).await;
        }
        let restored = restored.map_err(|why| not_restored(core, why))?;
        if core.settings.compatibility.resume_after_restore
            && let Err(error) = core.barrier.resume_outbound().await
        {
            tracing::warn!(%error, "cannot resume outbound work after a restore");
        }
        let is_paused = core.barrier.is_outbound_paused().map_err(|why| core.fault(&why))?;
        let old_state = kept.exists().then(|| kept.display().to_string());
        let reply = Reply::json(json!({
            "index": restored.snapshot_index,
            "time": rfc3339(snapshot.header.date()),
            "records": snapshot.end.records,
            "node_id": core.barrier.replica().status().node.0,
            "old_state": old_state,
            "outbound_paused": is_paused,
            "paused": paused(is_paused),
        }));
        let mut reply = reply.warn(SCHEDULES_PAUSED);
        if let Err(why) = swept {
            reply = reply.warn(format!("the file with the old state {REVIVES} ({why})"));
        }
        Ok(if is_paused { reply.warn(PAUSED) } else { reply })
    }

    /// Receives the snapshot in the request's body.
    async fn receive_snapshot(
        &self,
        barrier: &Arc<Barrier>,
        client: &Client,
        is_stranger: bool,
    ) -> Result<(Snapshot, File), Refusal> {
        let busy = || Refusal::Unavailable("this node already receives other snapshots".to_owned());
        let uploads = &self.uploads;
        let mut parts = client
            .upload
            .as_ref()
            .and_then(Upload::take)
            .ok_or_else(|| Refusal::Invalid("the body must be a snapshot".to_owned()))?;
        let path = self.upload_path(barrier)?;
        let accepts = |beginning: &[u8; 32]| barrier.accepts_snapshot(beginning) == Ok(true);
        let (time, displaced) = if is_stranger {
            (STRANGERS_BEGINNING_TIME, uploads.displaced().left_future())
        } else {
            (BEGINNING_TIME, pending::<()>().right_future())
        };
        let beginning = tokio::select! {
            begun = files::begin(&mut parts, time, accepts) => begun.map_err(not_received)?,
            () = displaced => return Err(busy()),
        };
        // After an interrupted restore, only clients who have that snapshot get here.
        let place = is_stranger.then(|| uploads.take(client.ip()).ok_or_else(busy)).transpose()?;
        let barrier = Arc::clone(barrier);
        let received = blocking(move || files::receive(&barrier, &path, beginning, parts)).await?;
        drop(place);
        received.map_err(not_received)
    }

    /// A name for a file that is only open.
    pub(crate) fn upload_path(&self, barrier: &Barrier) -> Result<PathBuf, Refusal> {
        let mut random = [0; 16];
        barrier.environment().fill(&mut random);
        let name = format!(".upload-{}", hex::encode(random));
        Ok(self.directory()?.join(name))
    }
}

/// What a restore has paused, with the command and the path that resume it. The node is sealed, so it cannot tell which
/// schedules the snapshot has.
fn paused(is_outbound_paused: bool) -> Vec<Json> {
    let mut paused = vec![json!({
        "name": "snapshot_schedules",
        "resume_command": "holdfast operator snapshot schedule resume NAME",
        "resume_path": "sys/storage/raft/snapshot-auto/config/NAME",
    })];
    if is_outbound_paused {
        paused.push(json!({
            "name": "outbound_work",
            "resume_command": "holdfast operator resume",
            "resume_path": "sys/outbound/resume",
        }));
    }
    paused
}

/// The state as this node has applied it.
pub(crate) async fn snapshot(core: &Core) -> Result<SnapshotWriter, Refusal> {
    revived_credentials::delete_all(core).await.map_err(|why| match why {
        Refusal::Sealed => why,
        why => Refusal::Unavailable(format!("a snapshot {REVIVES} ({why}); try again")),
    })?;
    core.barrier.snapshot().map_err(|why| match why {
        BeginError::Storage(fault) => core.fault(&fault),
        BeginError::Sealed => Refusal::Sealed,
        why => Refusal::Unavailable(why.to_string()),
    })
}

/// Whether the cluster is not initialised, or a restore was interrupted or rejected. There are no tokens then.
pub async fn has_no_tokens(core: &Core) -> Result<bool, Refusal> {
    let missing = || {
        let config = core.barrier.config().map_err(|why| core.fault(&why))?;
        Ok::<_, Refusal>(
            config.is_none()
                || core.barrier.has_rejected_restore().map_err(|why| core.fault(&why))?,
        )
    };
    if !missing()? {
        return Ok(false);
    }
    // This node may be behind.
    let fresh = core.barrier.replica().read_index(READ_TIME).await;
    fresh.map_err(|why| Refusal::Unavailable(why.to_string()))?;
    missing()
}

fn not_restored(core: &Core, why: RestoreError) -> Refusal {
    match why {
        RestoreError::Storage(fault) => core.fault(&fault),
        // The state may have changed, so clients must not simply try again.
        RestoreError::File(_) | RestoreError::Unavailable(_) | RestoreError::NotKept(_) => {
            CommitError::Unknown(why.to_string()).into()
        }
        why => Refusal::Invalid(why.to_string()),
    }
}

/// Deletes all but the newest old states.
fn forget_old_states(directory: &Path) -> std::io::Result<()> {
    let mut names = files::list(directory, OLD_STATE)?;
    // An operator's copy, such as `before-restore-7.snapshot.keep`, neither counts nor is deleted.
    names.retain(|name| {
        let name = name[OLD_STATE.len()..].trim_end_matches(files::UNFINISHED);
        let index = name.strip_suffix(".snapshot");
        index.is_some_and(|index| index.parse::<u64>().is_ok())
    });
    let mut outdated = files::outdated(names, OLD_STATES_MAX).into_iter();
    outdated.try_for_each(|name| std::fs::remove_file(directory.join(name)))
}

pub(crate) fn not_received(why: FileError) -> Refusal {
    match why {
        FileError::Io(error) => {
            tracing::error!(%error, "cannot store an uploaded snapshot");
            Refusal::Unavailable("this node cannot store the snapshot".to_owned())
        }
        FileError::NoRoom => Refusal::Unavailable(why.to_string()),
        why => Refusal::Invalid(why.to_string()),
    }
}

pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Refusal::Internal("a blocking task ended early"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_oldest_own_state_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let own = (5..=10).map(|index| format!("{index}.snapshot"));
        let names = own.chain(["notes", "1.snapshot.keep"].map(str::to_owned));
        let files = Vec::from_iter(names.map(|it| dir.path().join(format!("before-restore-{it}"))));
        for file in &files {
            std::fs::write(file, "").unwrap();
        }
        super::forget_old_states(dir.path()).unwrap();
        assert!(!files[0].exists() && files[1..].iter().all(|file| file.exists()));
    }
}
