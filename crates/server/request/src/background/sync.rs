//! Secrets sync: the leader keeps secrets in external destinations up to date.
//!
//! The leader compares versions: that of each secret with the one that was synced last. This reads
//! only its own state, and misses nothing, whatever happened before it became the leader. Each
//! destination has its own task, so one that does not answer delays no other.

use super::failures;
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_barrier::Barrier;
use holdfast_contract::{Purpose, Refusal, mounts};
use holdfast_core::tenants::{Tenant, fits};
use holdfast_core::{Core, outbound};
use holdfast_host::sync::{self, Due};
use holdfast_types::NamespaceId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Interval between two comparisons of versions.
const INTERVAL: Duration = Duration::from_secs(1);
/// Minimum ratio of the pause after a secrets sync scan to the duration of the scan. It bounds the
/// CPU use, however many secrets are synced.
const LOAD_MAX: u32 = 20;
/// Maximum number of destinations that are synced concurrently.
const RUNNING_MAX: usize = 16;
/// Maximum number of destinations per namespace that are synced concurrently, so that one tenant's
/// unresponsive destinations delay no other tenant.
const RUNNING_PER_NAMESPACE_MAX: usize = 4;
/// Most secrets of a destination before others get their turn.
const SECRETS_AT_ONCE: usize = 10;
/// Maximum number of consecutive transactions to sync one secret. It takes two, or more if the
/// secret changes meanwhile.
const STEPS_MAX: usize = 8;

/// A destination with its tenant and namespace.
type Destination = (Tenant, NamespaceId, (String, String));

/// Whether the copies of a destination can be updated now.
fn has_place(busy: &BTreeSet<Destination>, destination: &Destination) -> bool {
    let of_namespace = busy.iter().filter(|other| other.1 == destination.1);
    let own = busy.iter().filter(|other| other.0 == destination.0).count();
    fits(RUNNING_MAX, busy.len() + 1, own + 1, destination.0 == Tenant::ROOT)
        && of_namespace.count() < RUNNING_PER_NAMESPACE_MAX
        && !busy.contains(destination)
}

/// Copies changed secrets while `leads` returns true. Never returns.
pub(crate) async fn run_sync(core: &Core, leads: &(impl Fn() -> bool + Sync)) {
    let mut running = FuturesUnordered::new();
    let mut busy: BTreeSet<Destination> = BTreeSet::new();
    let mut last: Option<Destination> = None;
    loop {
        let mut wait = INTERVAL;
        if leads() {
            let started = Instant::now();
            match due_copies(&core.barrier).await {
                Ok(due) => {
                    let mut due: Vec<_> = due.into_iter().collect();
                    // Begins after the last one, so that each gets its turn.
                    let next = due.iter().position(|(id, _)| Some(id) > last.as_ref());
                    due.rotate_left(next.unwrap_or(0));
                    for (destination, secrets) in due {
                        if !has_place(&busy, &destination) {
                            continue;
                        }
                        last = Some(destination.clone());
                        busy.insert(destination.clone());
                        running.push(async move {
                            copy_some(core, &secrets).await;
                            destination
                        });
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot scan for secrets to sync, will retry"),
            }
            wait = wait.max(started.elapsed() * LOAD_MAX);
        }
        tokio::select! {
            Some(done) = running.next() => drop(busy.remove(&done)),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Copies the secrets that have changed, once. For `leader_round`.
pub(crate) async fn sync_round(core: &Core) -> Result<bool, Refusal> {
    let due = due_copies(&core.barrier).await?;
    for secrets in due.values() {
        copy_some(core, secrets).await;
    }
    Ok(!due.is_empty())
}

async fn due_copies(barrier: &Barrier) -> Result<BTreeMap<Destination, Vec<Due>>, Refusal> {
    let begin = || barrier.begin_local().map_err(|_| Refusal::Sealed);
    let namespaces = sync::namespaces(&mut begin()?)?;
    let mut found: BTreeMap<Destination, Vec<Due>> = BTreeMap::new();
    for namespace in namespaces {
        if outbound::is_held(&mut begin()?, namespace, Purpose::Other)? {
            continue;
        }
        let due = sync::due(&mut begin()?, namespace).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot scan a namespace for secrets to sync, will retry");
            Vec::new()
        });
        let tenant = Tenant::of(&mut begin()?, namespace)?;
        for due in due {
            let destination = (tenant, due.namespace, due.destination.clone());
            found.entry(destination).or_default().push(due);
        }
        // Other work of this thread must not wait for all namespaces.
        tokio::task::yield_now().await;
    }
    Ok(found)
}

/// Copies secrets to one destination.
async fn copy_some(core: &Core, secrets: &[Due]) {
    for due in secrets.iter().take(SECRETS_AT_ONCE) {
        if let Err(error) = failures::sync_or_park(core, due, copy(core, due)).await {
            let (kind, name) = &due.destination;
            tracing::warn!(kind, name, %error, "cannot sync secrets, will retry");
            return;
        }
    }
}

async fn copy(core: &Core, due: &Due) -> Result<(), Refusal> {
    let mut again = true;
    for _ in 0..STEPS_MAX {
        let step = core.until_committed(due.namespace, mounts::SYSTEM, |txn, lookups| {
            again = false;
            let system = mounts::by_id(txn, due.namespace, mounts::SYSTEM)?;
            let Some((system, _)) = system else {
                return Ok(());
            };
            let mut ctx = core.context(txn, lookups, due.namespace, &system);
            again = sync::advance(&mut ctx, due)?;
            Ok(())
        });
        step.await?;
        if !again {
            break;
        }
    }
    Ok(())
}
