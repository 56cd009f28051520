//! What a node does when a scan finds its own data damaged or unreadable.
//!
//! Invariants, checked by `tests/damage.rs`: the node neither leads nor votes afterwards, also after a restart, until a
//! start has read all its data. The only voter is the exception, because no other node could serve what is intact.

use crate::host;
use crate::inner::{Inner, Warning, leadership};
use crate::quarantine;
use holdfast_store::{SnapshotHandle, VerifyError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Longest wait for Raft to replace a damaged snapshot.
const REBUILD_WAIT: Duration = Duration::from_secs(60);
const REBUILD_POLL: Duration = Duration::from_millis(100);
/// Time between two checks of the snapshot. A receiver with a bad disk refuses every transfer.
const CHECK_PAUSE: Duration = Duration::from_secs(10);

/// Notes the result of a scan for the next start, and acts on it.
pub(crate) async fn found(inner: &Arc<Inner>, error: &VerifyError) {
    let (state, why) = (Arc::clone(&inner.state), error.to_string());
    if host::blocking(move || state.suspect(&why)).await.is_ok()
        && let Ok(raft) = inner.raft()
    {
        contain(inner, error, leadership(&raft).sole_voter);
    }
}

/// Takes the node out of service, unless it is the only voter.
pub(crate) fn contain(inner: &Arc<Inner>, error: &VerifyError, is_sole_voter: bool) {
    inner.digest_checks.lock().mismatched += 1;
    let reason = match error {
        VerifyError::Mismatch(mismatch) => format!(
            "the rows of this node's state do not match its digest at entry {}",
            mismatch.index
        ),
        VerifyError::Disk(fault) if error.is_damage() => {
            format!("this node's data is damaged; {fault}")
        }
        VerifyError::Disk(fault) => format!("this node cannot read all of its data; {fault}"),
    };
    if is_sole_voter {
        let remedy = "check its hardware, and restart it. If this warning returns, restore a snapshot into a new cluster. \
                      Before you add a voter, read docs/operations/disaster-recovery.md#damaged-data";
        inner.set_warning(Warning::Damage, Some(format!("{reason}; {remedy}")));
    } else if error.is_damage() {
        quarantine::enter_until_restart(inner, &reason);
    } else {
        inner.fail(&format!(
            "{reason}; check its disk and start it again, or replace it if the error stays"
        ));
    }
}

/// Checks this node's snapshot whenever a transfer has put it in doubt. Runs until aborted.
pub(crate) async fn check_doubted_snapshots(inner: Arc<Inner>) {
    loop {
        inner.link.snapshot_doubted.notified().await;
        if let Some(error) = snapshot_damage(&inner).await {
            // Only a start can clear it.
            return found(&inner, &error).await;
        }
        tokio::time::sleep(CHECK_PAUSE).await;
    }
}

/// A damaged snapshot may have files that the state no longer uses, so a new one decides.
async fn snapshot_damage(inner: &Inner) -> Option<VerifyError> {
    let old = inner.state.current_snapshot()?;
    let error = verify(old.clone()).await?;
    tracing::warn!(%error, "snapshot failed its verification, building another");
    inner.raft().ok()?.trigger().snapshot().await.ok()?;
    let deadline = Instant::now() + REBUILD_WAIT;
    while Instant::now() < deadline {
        tokio::time::sleep(REBUILD_POLL).await;
        let current = inner.state.current_snapshot()?;
        if !current.is_same(&old) {
            host::drop_blocking(old);
            return verify(current).await;
        }
    }
    Some(error)
}

/// `None` if it is intact, or the node is stopping.
async fn verify(snapshot: SnapshotHandle) -> Option<VerifyError> {
    host::blocking(move || snapshot.verify()).await.ok()?.err()
}
