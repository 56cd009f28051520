//! Refuses new client data while disks are full.

use holdfast_barrier::{Barrier, Txn};
use holdfast_contract::{Kind, Operation, Refusal};
use holdfast_core::request::Request;

/// Refuses what would store more for a caller while too many disks are full: in a secrets engine, in a cubbyhole, or as a
/// wrapped response. What remains is needed to log in, to delete and revoke, and for the cluster itself.
pub(crate) fn check_room(
    barrier: &Barrier,
    txn: &Txn,
    request: &Request,
    kind: Option<&Kind>,
) -> Result<(), Refusal> {
    let stores = kind.is_some_and(|kind| kind.holds_client_data)
        || request.path.as_str() == "sys/migration/import"
        || request.path.as_str() == "sys/restore/mount"
        || request.path.as_str().ends_with("sys/kv/copy")
        || request.path.as_str().ends_with("sys/kv/restore");
    let wraps =
        request.client.wrap_ttl.is_some() || request.path.as_str().starts_with("sys/wrapping/");
    let changes = matches!(request.operation, Operation::Write | Operation::Patch);
    if !(wraps || changes && stores) {
        return Ok(());
    }
    let full = barrier.replica().full_disks();
    if full.is_empty() || !txn.stores_more()? {
        return Ok(());
    }
    let nodes: Vec<String> = full.iter().map(ToString::to_string).collect();
    let nodes = nodes.join(", ");
    Err(Refusal::Unavailable(format!(
        "disks are full (nodes: {nodes}), so nothing new can be stored. Delete secrets or enlarge the disks"
    )))
}
