//! What operators have left to do after a restore or a quorum recovery.
//!
//! A restore carries its comparison of the two states into the new one. Where there is none, the leader notes only the time
//! after which changes are lost. Entries stay until an operator deletes them.

use super::outside_facts::OutlivingFacts;
use super::preview;
use crate::snapshots::{blocking, not_received};
use holdfast_barrier::snapshot::OpenSnapshot;
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_contract::Refusal;
use holdfast_core::{Core, mount_copies, mount_retention};
use holdfast_types::{Class, NamespaceId, rfc3339};
use holdfast_wire::undo::{RecoveryStatus, RestoreDifference};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

/// Maximum size in bytes of the list of what is left to do after restores. The rest is reported as unknown changes.
const LIST_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Default, Serialize, Deserialize)]
struct FollowUps {
    /// The changes that need an operator, each a [`RestoreDifference`] in JSON.
    differences: Vec<String>,
    /// By the time of each loss: the time after which changes are missing, or `None` if `differences` has all of them.
    losses: BTreeMap<u64, Option<u64>>,
}

impl Stored for FollowUps {
    const VERSION: u8 = 1;
}

impl FollowUps {
    fn load(txn: &mut Txn) -> Result<Self, TxnError> {
        Ok(txn.load(&name())?.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    fn parsed(&self) -> Option<Vec<RestoreDifference>> {
        self.differences.iter().map(|text| serde_json::from_str(text).ok()).collect()
    }

    /// Returns whether all fit.
    fn extend(&mut self, differences: &[RestoreDifference]) -> bool {
        let mut bytes: usize = self.differences.iter().map(String::len).sum();
        for text in differences
            .iter()
            .filter(|one| one.follow_up().is_some())
            .map(|one| json!(one).to_string())
        {
            bytes += text.len();
            if bytes > LIST_BYTES_MAX {
                return false;
            }
            if !self.differences.contains(&text) {
                self.differences.push(text);
            }
        }
        true
    }
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("follow-ups of restores")
}

/// The comparison of the restore that this node is about to begin, as `membership/carry_over.rs` carries it. Empty without one.
#[derive(Default)]
pub struct CarriedComparison(pub Mutex<(Vec<u8>, OutlivingFacts)>);

impl CarriedComparison {
    /// Compares a snapshot with the state. A state that cannot be compared must still be replaceable.
    pub(crate) async fn prepare(core: &Core, file: &File) {
        let made = Self::make(core, file).await.inspect_err(
            |error| tracing::warn!(%error, "cannot compare the snapshot with the state"),
        );
        *core.barrier.memory::<Self>().0.lock() = made.unwrap_or_default();
    }

    async fn make(core: &Core, file: &File) -> Result<(Vec<u8>, OutlivingFacts), Refusal> {
        let copy = file.try_clone();
        let file = blocking(|| Ok(OpenSnapshot::new(copy?)?)).await?.map_err(not_received)?;
        let mut before = core.begin_local()?;
        // What an earlier restore has lost is in neither of the two states.
        let mut list = FollowUps::load(&mut before)?;
        let (preview, facts) = preview::compare(core, &file).await?;
        let is_all = list.extend(&preview.differences) && preview.complete;
        let later = core
            .barrier
            .replica()
            .read_log(before.index(), LIST_BYTES_MAX)
            .map_err(TxnError::from)?;
        let unknown_after_ms = match later {
            _ if !is_all => Some(file.header().time_ms),
            Some(log) if log.transactions.is_empty() => None,
            // The cluster has served meanwhile.
            _ => Some(before.now_ms()),
        };
        let encoded = postcard::to_vec(&(list, unknown_after_ms));
        Ok((encoded.expect("plain data that postcard can encode"), facts))
    }

    /// Stores what was carried. If it does not parse, the changes are reported as unknown.
    pub fn store(txn: &mut Txn, carried: &[u8]) -> Result<(), TxnError> {
        let (Ok((carried, unknown_after_ms)), Some(loss)) =
            (postcard::from_bytes::<(FollowUps, Option<u64>)>(carried), txn.history_loss())
        else {
            return Ok(());
        };
        let mut list = FollowUps::load(txn)?;
        let is_all = carried.parsed().is_some_and(|differences| list.extend(&differences));
        list.losses.extend(carried.losses);
        if is_all && txn.was_restored_since(loss.at_ms) {
            list.losses.insert(loss.at_ms, unknown_after_ms);
        }
        txn.store(&name(), &list)
    }
}

/// Notes the last loss of history, before or after [`CarriedComparison::store`].
pub(crate) fn note_loss(txn: &mut Txn, differences: &[RestoreDifference]) -> Result<(), TxnError> {
    let Some(loss) = txn.history_loss() else {
        return Ok(());
    };
    let mut list = FollowUps::load(txn)?;
    if !list.extend(differences) || !list.losses.contains_key(&loss.at_ms) {
        list.losses.insert(loss.at_ms, Some(loss.after_ms));
    }
    txn.store(&name(), &list)
}

fn is_repairing(txn: &mut Txn) -> Result<bool, TxnError> {
    Ok(txn.has_carried()? || super::jobs_after_restore::has_unnoted_loss(txn)?)
}

/// What is left to do, without the state of the cluster CA's rotation.
pub fn status(txn: &mut Txn) -> Result<RecoveryStatus, Refusal> {
    let (list, history) = (FollowUps::load(txn)?, txn.key_history()?);
    Ok(RecoveryStatus {
        revived_holders: txn.revived_holders()?,
        exposed_ca: Some(history.exposes_ca),
        exposed_audit_key: Some(history.exposes_audit_key),
        ca_rotation_unfinished: None,
        ca_unconfirmed_nodes: None,
        repairing: is_repairing(txn)?,
        lost_after: list.losses.values().flatten().map(|at_ms| rfc3339(txn.date(*at_ms))).collect(),
        differences: list.parsed().ok_or(TxnError::Corrupt("follow-up"))?,
        paused_mounts: mount_copies::paused(txn)?,
        deleted_mount_retention: mount_retention::seconds(txn)?,
    })
}

/// Marks all entries as done.
pub fn clear(txn: &mut Txn) -> Result<(), Refusal> {
    if is_repairing(txn)? {
        return Err(Refusal::Unavailable(
            "the list is not complete yet; try again in some seconds".to_owned(),
        ));
    }
    Ok(txn.delete(&name())?)
}
