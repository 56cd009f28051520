//! The record that names the one process which may use a mount's storage.
//!
//! A start replaces it, and each call of the process reads it in its own transaction. So nothing that an earlier process
//! sends commits after that start. While the record exists, the data of a disabled mount is not deleted.

use holdfast_barrier::{Barrier, CommitError, Freshness, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_types::{Class, MountId, NamespaceId};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum number of mounts with external plugins. The leader runs a process for each.
const PLUGIN_MOUNTS_MAX: usize = 256;
const COMMIT_TIME: Duration = Duration::from_secs(5);
const CONFLICT_PAUSE: Duration = Duration::from_millis(1);

/// The process of a mount. Both members are 0 before the first start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PluginInstance {
    pub(super) node: u64,
    /// Random.
    pub(super) id: [u8; 16],
}

impl Stored for PluginInstance {
    const VERSION: u8 = 1;
}

fn folder() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("plugin instance")
}

fn name(mount: MountId) -> Name {
    folder().with(mount.to_string())
}

pub(super) fn load(txn: &mut Txn, mount: MountId) -> Result<Option<PluginInstance>, TxnError> {
    Ok(txn.load(&name(mount))?.as_deref().copied())
}

/// Whether a process may still use the records of a mount.
pub fn is_claimed(txn: &mut Txn, mount: MountId) -> Result<bool, TxnError> {
    txn.contains(&name(mount))
}

pub(super) fn claim(
    txn: &mut Txn,
    mount: MountId,
    instance: PluginInstance,
) -> Result<(), Refusal> {
    if !is_claimed(txn, mount)?
        && txn.has_at_least(&folder(), PLUGIN_MOUNTS_MAX, ScanGuard::SoftLimit)?
    {
        let text =
            format!("at most {PLUGIN_MOUNTS_MAX} mounts can have external plugins; disable one");
        return Err(Refusal::Invalid(text));
    }
    Ok(txn.store(&name(mount), &instance)?)
}

pub(super) fn release(txn: &mut Txn, mount: MountId) -> Result<(), TxnError> {
    txn.delete(&name(mount))
}

/// The mounts that have the record.
pub fn mounts(txn: &mut Txn) -> Result<Vec<MountId>, TxnError> {
    let children = txn.list(&folder(), ScanGuard::PointInTime)?.into_iter();
    let ids = children.map(|child| child.component.parse().ok());
    ids.map(|id| id.ok_or(TxnError::Corrupt("plugin instance"))).collect()
}

/// Runs a function in a transaction and commits it. Retries after conflicts.
pub(super) async fn commit<T>(
    barrier: &Barrier,
    freshness: Freshness,
    mut work: impl FnMut(&mut Txn) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let deadline = Instant::now() + COMMIT_TIME;
    loop {
        let begun = match freshness {
            Freshness::Stale => barrier.begin_local(),
            _ => barrier.begin(freshness, COMMIT_TIME).await,
        };
        let mut txn = begun.map_err(|why| Refusal::Unavailable(why.to_string()))?;
        let result = work(&mut txn)?;
        match barrier.commit(txn, COMMIT_TIME).await {
            Ok(_) => return Ok(result),
            Err(CommitError::Conflict) if Instant::now() < deadline => sleep(CONFLICT_PAUSE).await,
            Err(error) => return Err(error.into()),
        }
    }
}
