//! The last checkpoint of each device and node, stored in the cluster. So whoever changes a node's files cannot hide it by
//! signing them again.

use crate::chain::Checkpoint;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_types::{Class, NamespaceId};

fn names() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("audit-checkpoint")
}

/// Stores a checkpoint, unless a later one is known.
pub fn store_checkpoint(txn: &mut Txn, checkpoint: &Checkpoint) -> Result<(), TxnError> {
    let name = names().with(&checkpoint.device).with(checkpoint.node.to_string());
    let known = txn.load::<Checkpoint>(&name)?;
    if known.is_some_and(|known| known.seq >= checkpoint.seq) {
        return Ok(());
    }
    txn.store(&name, checkpoint)
}

/// The last checkpoint of each device and node.
pub fn newest(txn: &mut Txn) -> Result<Vec<Checkpoint>, TxnError> {
    let all = txn.read_all_below(&names(), ScanGuard::PointInTime)?;
    Ok(all.into_iter().map(|(_, checkpoint)| checkpoint).collect())
}
