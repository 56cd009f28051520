//! Cubbyholes that outlive their token.
//!
//! A token can have a cubbyhole in each namespace below its own. Its revocation deletes only the one at home, because it
//! cannot afford to search thousands of namespaces. The leader sweeps the others, and until then only a new token with the
//! same ID could reach them.

use super::keys::{cubbyhole_name, load, stored_key};
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_contract::{Refusal, mounts, namespaces};
use holdfast_types::NamespaceId;
use holdfast_types::limits::REVOKED_SECRETS_AT_ONCE_MAX;
use std::collections::BTreeSet;

const DELETED: ScanGuard<'_> = ScanGuard::Mark("the token is deleted");

/// The keyed hashes of the tokens that own the next `limit` cubbyhole records of a namespace; none after the last.
pub fn next_cubbyholes(
    txn: &mut Txn,
    namespace: NamespaceId,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<BTreeSet<String>, TxnError> {
    if !txn.has_namespace(namespace)? {
        return Ok(BTreeSet::new());
    }
    let all = mounts::prefix(namespace, mounts::CUBBYHOLE);
    let names = txn.next_below(&all, cursor, limit, ScanGuard::Repeated)?;
    Ok(names.into_iter().filter_map(|name| name.into_iter().next()).collect())
}

/// Deletes up to `limit` records of a cubbyhole, unless its token exists. Returns their number.
pub fn delete_stranded_cubbyhole(
    txn: &mut Txn,
    namespace: NamespaceId,
    key: &str,
    limit: usize,
) -> Result<usize, TxnError> {
    if load(txn, key)?.is_some() || !txn.has_namespace(namespace)? {
        return Ok(0);
    }
    txn.delete_below(&cubbyhole_name(namespace, key), limit, DELETED)
}

/// Deletes the cubbyholes of an earlier token with the ID that a client has chosen.
pub(crate) fn delete_former_cubbyholes(txn: &mut Txn, token: &str) -> Result<(), Refusal> {
    let key = stored_key(txn, token)?;
    let mut budget = REVOKED_SECRETS_AT_ONCE_MAX;
    for namespace in namespaces::all_below(txn, NamespaceId::ROOT)? {
        // The reads of all namespaces would exceed the limit of a transaction.
        let has_records = txn.unverified(|txn| {
            Ok::<_, TxnError>(
                txn.has_namespace(namespace)?
                    && txn.has_at_least(&cubbyhole_name(namespace, &key), 1, DELETED)?,
            )
        })?;
        if !has_records {
            continue;
        }
        budget -= delete_stranded_cubbyhole(txn, namespace, &key, budget)?;
        if budget == 0 {
            let text = "belonged to a token whose cubbyhole is still being deleted; choose another, or try again in an hour";
            return Err(Refusal::field("id", text));
        }
    }
    Ok(())
}
