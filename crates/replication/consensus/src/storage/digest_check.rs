//! Periodically compares this node's rows with its digest.
//!
//! The digest is updated with each write, so nodes that compare digests (`gossip.rs`) do not notice a row that changed
//! on disk. The scan runs in small steps with pauses, so that it takes little from requests and ends with the node.

use crate::host;
use crate::inner::Inner;
use crate::storage::damage;
use holdfast_store::VerifyError;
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
                tracing::info!("rows match the state digest");
            }
            Some(Err(error)) => damage::found(&inner, &error).await,
            None => {}
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Recomputes the digest from the rows and compares it; `None` if the node is stopping.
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
        progress = host::blocking(move || check.step(STEP_ROWS, STEP_BYTES)).await.ok()?;
    }
}
