//! Revokes leases that have outlived their token. Version 0.2.0 could leave such leases, also during a rolling upgrade,
//! and a restore can bring them back. So each leader looks for them when it begins, and then hourly.

use crate::base::{Base, migration};
use holdfast_access::tokens;
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_contract::{Refusal, mounts};
use holdfast_lease::leases;
use holdfast_types::NamespaceId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of leases that one transaction examines or revokes.
const AT_ONCE: usize = 50;
/// Pause after each transaction, so that requests have priority.
const PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a node checks whether it must sweep.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two complete sweeps of one leader.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Sweeps while `leads` returns true. Never returns.
pub(super) async fn run_sweeps(base: &Base, leads: &(impl Fn() -> bool + Sync)) {
    let mut swept: Option<Instant> = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        if !leads() {
            swept = None;
        } else if swept.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL) {
            match sweep(base).await {
                Ok(is_complete) => swept = is_complete.then(Instant::now),
                Err(error) => tracing::warn!(%error, "sweep of leases failed, will retry"),
            }
        }
    }
}

/// Returns false if the sweep has to wait.
async fn sweep(base: &Base) -> Result<bool, Refusal> {
    let mut cursor = Vec::new();
    loop {
        let mut txn = base.begin_local()?;
        if must_wait(&mut txn)? {
            return Ok(false);
        }
        let owners = leases::next_owners(&mut txn, &mut cursor, AT_ONCE)?;
        drop(txn);
        if owners.is_empty() {
            return Ok(true);
        }
        for owner in owners {
            if tokens::was_deleted(&mut base.begin_local()?, &owner)? {
                while revoke_some(base, &owner).await? == AT_ONCE {}
            }
        }
        sleep(PAUSE).await;
    }
}

/// Another server may still own the leases.
fn must_wait(txn: &mut Txn) -> Result<bool, TxnError> {
    Ok(txn.is_outbound_paused()? || migration::load(txn)?.is_some())
}

/// Revokes leases of a token if linearizable state confirms that it was deleted. Returns their number.
async fn revoke_some(base: &Base, owner: &str) -> Result<usize, Refusal> {
    let mut count = 0;
    base.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        count = 0;
        if !must_wait(txn)? && tokens::was_deleted(txn, owner)? {
            let guard = ScanGuard::Mark("the token or an ancestor is deleted");
            count = leases::end_of_token(txn, owner, AT_ONCE, guard)?;
        }
        Ok(())
    })
    .await?;
    if count > 0 {
        tracing::warn!(count, "revoking leases that outlived their token");
    }
    Ok(count)
}
