//! Holds requests back after a restore, until the data that outlives it is in the restored state.
//!
//! The restore carries that data in one row, which `holdfast-membership` applies and deletes.

use crate::Core;
use holdfast_barrier::Txn;
use holdfast_contract::Refusal;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time for which requests after a restore wait until the carried data is back.
const WAIT_TIME: Duration = Duration::from_secs(3);

/// The end of the wait in this unseal.
#[derive(Default)]
struct WaitDeadline(OnceLock<Instant>);

/// Whether a request should wait for the carried data, which is normally back within a second of the unseal.
pub fn is_awaited(txn: &Txn) -> bool {
    txn.was_restored_since(0) && {
        let until =
            *txn.unseal().memory::<WaitDeadline>().0.get_or_init(|| Instant::now() + WAIT_TIME);
        Instant::now() < until && txn.has_carried() == Ok(true)
    }
}

/// Waits while [`is_awaited`].
pub async fn wait(core: &Core) {
    while core.begin_local().is_ok_and(|txn| is_awaited(&txn)) {
        sleep(Duration::from_millis(20)).await;
    }
}

/// Fails until the carried data is back.
pub fn check(txn: &Txn) -> Result<(), Refusal> {
    if txn.has_carried()? {
        let text = "a snapshot was just restored, and what outlives it is not back yet; try again";
        return Err(Refusal::Unavailable(text.to_owned()));
    }
    Ok(())
}
