//! The last checkpoint of each device and node, stored in the cluster. So whoever changes a node's files cannot hide it by
//! signing them again.

use crate::chain::Checkpoint;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_types::{Class, NamespaceId};

/// Maximum number of audit checkpoints (one per device and node) read from the cluster.
const CHECKPOINTS_MAX: usize = 1_000;

fn names() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("audit-checkpoint")
}

/// Stores a checkpoint, unless a later one is known.
///
/// # Errors
/// When the state cannot be read.
pub fn store_checkpoint(txn: &mut Txn, checkpoint: &Checkpoint) -> Result<(), TxnError> {
    let name = names()
        .with(&checkpoint.device)
        .with(checkpoint.node.to_string());
    let known = txn.load::<Checkpoint>(&name)?;
    if known.is_some_and(|known| known.seq >= checkpoint.seq) {
        return Ok(());
    }
    txn.store(&name, checkpoint)
}

/// The last checkpoint of each device and node.
///
/// # Errors
/// When the state cannot be read.
pub fn newest(txn: &mut Txn) -> Result<Vec<Checkpoint>, TxnError> {
    let mut found = Vec::new();
    for path in txn.first_below(&names(), CHECKPOINTS_MAX, ScanGuard::PointInTime)? {
        let name = names().with_all(path.iter().map(String::as_str));
        found.extend(txn.load::<Checkpoint>(&name)?.map(|known| (*known).clone()));
    }
    Ok(found)
}
