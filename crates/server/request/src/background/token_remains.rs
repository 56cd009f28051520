//! Ends what has outlived its token: leases, and cubbyholes in child namespaces. Version 0.2.0 could leave such leases, also
//! during a rolling upgrade, and a restore can bring them back. So each leader looks for both when it begins, and then hourly.

use holdfast_access::tokens;
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_contract::{Refusal, mounts, namespaces};
use holdfast_core::{Core, migration};
use holdfast_lease::leases;
use holdfast_types::NamespaceId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of leases or cubbyhole records that one transaction examines or ends.
const AT_ONCE: usize = 50;
/// Pause after each transaction, so that requests have priority.
const PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a node checks whether it must sweep.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two complete sweeps of one leader.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Sweeps while `leads` returns true. Never returns.
pub(super) async fn run_sweeps(core: &Core, leads: &(impl Fn() -> bool + Sync)) {
    let is_due = |swept: Option<Instant>| swept.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL);
    let (mut leases_swept, mut cubbyholes_swept) = (None, None);
    loop {
        sleep(CHECK_INTERVAL).await;
        if !leads() {
            (leases_swept, cubbyholes_swept) = (None, None);
            continue;
        }
        if is_due(leases_swept) {
            match sweep_leases(core).await {
                Ok(is_complete) => leases_swept = is_complete.then(Instant::now),
                Err(error) => tracing::warn!(%error, "sweep of leases failed, will retry"),
            }
        }
        if is_due(cubbyholes_swept) {
            match sweep_cubbyholes(core).await {
                Ok(()) => cubbyholes_swept = Some(Instant::now()),
                Err(error) => tracing::warn!(%error, "sweep of cubbyholes failed, will retry"),
            }
        }
    }
}

async fn sweep_cubbyholes(core: &Core) -> Result<(), Refusal> {
    let all = namespaces::all_below(&mut core.begin_local()?, NamespaceId::ROOT)?;
    for namespace in all {
        let mut cursor = Vec::new();
        loop {
            let owners =
                tokens::next_cubbyholes(&mut core.begin_local()?, namespace, &mut cursor, AT_ONCE)?;
            sleep(PAUSE).await;
            if owners.is_empty() {
                break;
            }
            for owner in owners {
                if tokens::was_deleted(&mut core.begin_local()?, &owner)? {
                    while delete_some(core, namespace, &owner).await? == AT_ONCE {}
                }
            }
        }
    }
    Ok(())
}

/// Deletes records of a cubbyhole if linearizable state confirms that its token was deleted. Returns their number.
async fn delete_some(core: &Core, namespace: NamespaceId, owner: &str) -> Result<usize, Refusal> {
    let mut count = 0;
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
        count = tokens::delete_stranded_cubbyhole(txn, namespace, owner, AT_ONCE)?;
        Ok(())
    })
    .await?;
    Ok(count)
}

/// Returns false if the sweep has to wait.
async fn sweep_leases(core: &Core) -> Result<bool, Refusal> {
    let mut cursor = Vec::new();
    loop {
        let mut txn = core.begin_local()?;
        if must_wait(&mut txn)? {
            return Ok(false);
        }
        let owners = leases::next_owners(&mut txn, &mut cursor, AT_ONCE)?;
        drop(txn);
        if owners.is_empty() {
            return Ok(true);
        }
        for owner in owners {
            if tokens::was_deleted(&mut core.begin_local()?, &owner)? {
                while revoke_some(core, &owner).await? == AT_ONCE {}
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
async fn revoke_some(core: &Core, owner: &str) -> Result<usize, Refusal> {
    let mut count = 0;
    core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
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
