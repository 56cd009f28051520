//! Periodically compares this node's rows with its digest.
//!
//! The digest is updated with each write, so nodes that compare digests (`gossip.rs`) do not notice a row that changed
//! on disk. The scan runs in small steps with pauses, so that it takes little from requests and ends with the node.

use crate::host;
use crate::inner::{Inner, Warning, leadership};
use crate::quarantine;
use holdfast_store::{DigestMismatch, VerifyError};
use std::sync::Arc;
use std::time::Duration;

/// Time from the end of a check to the next one.
const INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);
/// Limits of a step, which then takes about 3 ms.
const STEP_ROWS: usize = 1_000;
const STEP_BYTES: usize = 1 << 20;
/// Time between steps. A million rows take about half a minute.
const PAUSE: Duration = Duration::from_millis(25);

/// Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>, first_after: Duration) {
    tokio::time::sleep(first_after).await;
    loop {
        match scan(&inner).await {
            Some(Ok(())) => {
                inner.digest_checks.lock().matched += 1;
                inner.set_warning(Warning::Rows, None);
                tracing::info!("rows match the state digest");
            }
            Some(Err(VerifyError::Mismatch(mismatch))) => on_mismatch(&inner, &mismatch),
            // The store reports its faults itself, and the node stops.
            Some(Err(VerifyError::Disk(_))) | None => {}
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// `None` if the node is stopping.
async fn scan(inner: &Inner) -> Option<Result<(), VerifyError>> {
    let state = Arc::clone(&inner.state);
    let begun = host::blocking(move || state.check_digest()).await.ok()?;
    let mut progress = begun.map(Some).map_err(VerifyError::Disk);
    loop {
        let check = match progress {
            Ok(Some(check)) => check,
            ended => return Some(ended.map(drop)),
        };
        tokio::time::sleep(PAUSE).await;
        progress = host::blocking(move || check.step(STEP_ROWS, STEP_BYTES))
            .await
            .ok()?;
    }
}

fn on_mismatch(inner: &Arc<Inner>, mismatch: &DigestMismatch) {
    inner.digest_checks.lock().mismatched += 1;
    let index = mismatch.index;
    let reason = format!("the rows of this node's state do not match its digest at entry {index}");
    // No other node can take over, and the operator needs this one to read what is intact.
    if inner.raft().is_ok_and(|raft| leadership(&raft).sole_voter) {
        let remedy = "check its disk and memory, and restore a snapshot into a new cluster";
        inner.set_warning(Warning::Rows, Some(format!("{reason}; {remedy}")));
    } else {
        quarantine::enter(inner, &reason);
    }
}
