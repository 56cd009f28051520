//! Erases deleted and replaced keys from the data directory: those of namespaces, and earlier keyrings and root keys.
//!
//! A deleted row stays in the state's files, in the last snapshot, and in the log entry that wrote it, which is in the
//! log's table and journal. Each round rewrites the state's files that can contain keys, replaces the snapshot, and
//! erases the log up to where it was in the round before. So a key is gone after the second round, and a follower that
//! was away for less than one interval needs no snapshot because of this.
//!
//! Rounds do not depend on what was deleted, so there is nothing to remember across a restart.

use crate::disk::has_room;
use crate::host;
use crate::inner::Inner;
use crate::raft_types::Raft;
use holdfast_machine::{Space, StorageFault};
use holdfast_types::{Class, NamespaceId};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Raft postpones a purge until it has a snapshot, and while it sends these entries to a follower.
const PURGE_WAIT: Duration = Duration::from_secs(60);
const PURGE_POLL: Duration = Duration::from_millis(100);

type Failure = Box<dyn Error + Send + Sync>;

/// The prefixes of the rows that contain keys: the records about namespaces, and the system rows.
fn key_prefixes() -> [Vec<u8>; 2] {
    let mut namespaces = vec![Space::Record as u8];
    namespaces.extend_from_slice(&NamespaceId::ROOT.0);
    namespaces.extend_from_slice(&(Class::Namespace as u16).to_be_bytes());
    [namespaces, vec![Space::System as u8]]
}

/// Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>, interval: Duration) {
    loop {
        let applied = inner.applied.now();
        tokio::time::sleep(interval).await;
        let Ok(raft) = inner.raft() else {
            continue;
        };
        if let Err(error) = round(&inner, &raft, applied).await {
            tracing::warn!(%error, "cannot erase deleted keys, will retry");
        }
    }
}

async fn round(inner: &Inner, raft: &Raft, upto: u64) -> Result<(), Failure> {
    // A compaction that runs out of space stops the node.
    if !has_room(inner.disks.lock().own) {
        return Err("the disk is too full for a compaction".into());
    }
    let state = Arc::clone(&inner.state);
    host::blocking(move || state.erase_deleted(&key_prefixes())).await??;
    // The last snapshot has hard links to the files that were just replaced.
    raft.trigger().snapshot().await?;
    if upto > 0 {
        purge(inner, raft, upto).await?;
    }
    let (done, erased) = oneshot::channel();
    let answer = Box::new(move |result: Result<(), StorageFault>| {
        // The receiver is gone once the node has stopped.
        let _ = done.send(result);
    });
    let log = Arc::clone(&inner.log);
    host::blocking(move || log.erase_journal(answer)).await??;
    erased.await??;
    let log = Arc::clone(&inner.log);
    Ok(host::blocking(move || log.erase_purged()).await??)
}

/// Raft does the purge, so it never goes beyond the state that is durable.
async fn purge(inner: &Inner, raft: &Raft, upto: u64) -> Result<(), Failure> {
    let deadline = Instant::now() + PURGE_WAIT;
    let purged = || inner.log.bounds().purged.map(|purged| purged.index);
    while purged() < Some(upto) {
        if Instant::now() >= deadline {
            return Err("the log was not purged in time".into());
        }
        raft.trigger().purge_log(upto).await?;
        tokio::time::sleep(PURGE_POLL).await;
    }
    Ok(())
}
