//! Checks the relations between records in a node's state: no lease, child or cubbyhole outlives its token, and each
//! index has exactly the entries that the records call for. Every committed state must satisfy them.

use crate::cluster::Cluster;
use holdfast_access::TokenRecord;
use holdfast_barrier::{Name, STAMP_AHEAD_MS_MAX, ScanGuard, Txn, TxnError};
use holdfast_contract::{Lease, mounts};
use holdfast_types::{Class, NamespaceId};
use std::collections::BTreeSet;

const ROOT: NamespaceId = NamespaceId::ROOT;
const ALL: usize = 1_000_000;
const VIEW: ScanGuard<'_> = ScanGuard::PointInTime;

/// Checks at intervals, because the sweep of a new leader removes the evidence.
pub(crate) async fn run(cluster: Cluster) {
    loop {
        tokio::time::sleep(cluster.paced(4000)).await;
        check(&cluster);
    }
}

/// Checks the newest state that an unsealed node has.
pub(crate) fn check(cluster: &Cluster) {
    let begin = |node| cluster.handle(node)?.service.barrier().begin_local().ok();
    let views = cluster.active_nodes().into_iter().filter_map(begin);
    let Some(mut txn) = views.max_by_key(Txn::index) else {
        return;
    };
    let found = match violations(&mut txn) {
        Ok(found) => found,
        Err(TxnError::Storage(_)) => return,
        Err(other) => vec![other.to_string()],
    };
    cluster.operator.count("relations-check");
    for what in found {
        cluster.report("relations", format!("at index {}, {what}", txn.index()));
    }
}

fn violations(txn: &mut Txn) -> Result<Vec<String>, TxnError> {
    let all = |class| Name::new(ROOT, class);
    let tokens = txn.read_all_below::<TokenRecord>(&all(Class::Token), VIEW)?;
    let leases = txn.read_all_below::<Lease>(&all(Class::Lease), VIEW)?;
    let mut owners = Vec::new();
    let mut expected = BTreeSet::new();
    for (key, token) in &tokens {
        if let Some(parent) = &token.parent {
            owners.push((format!("child {key}"), parent.clone()));
            expected.insert(format!("TokenChild {parent} {key}"));
        }
        if !token.accessor.is_empty() {
            expected.insert(format!("Accessor {}", token.accessor));
        }
        expected.extend(token.due_ms.map(|at_ms| format!("Expiry {at_ms} token {key}")));
    }
    let mut found = Vec::new();
    for (_, lease) in &leases {
        let id = format!("{}/{}", lease.mount, lease.path);
        // These outlive the tokens that the restore has revoked.
        let is_restored =
            txn.was_restored_since(lease.issued_ms.saturating_sub(STAMP_AHEAD_MS_MAX));
        for owner in lease.token_key.lines() {
            if !is_restored || !owner.starts_with("entity ") {
                owners.push((format!("lease {id}"), owner.to_owned()));
            }
            expected.insert(format!("TokenLease {owner} {id}"));
        }
        if lease.token_key.is_empty() && lease.expires_ms > txn.now_ms() && !is_restored {
            // No workload gets leases with batch tokens.
            found.push(format!("lease {id} is valid without a token"));
        }
        expected.extend(lease.due_ms.map(|at_ms| format!("Expiry {at_ms} lease {id}")));
    }
    for child in txn.list(&all(Class::Engine).with(mounts::CUBBYHOLE.to_string()), VIEW)? {
        owners.push(("a cubbyhole".to_owned(), child.component));
    }
    let keys: BTreeSet<&String> = tokens.iter().map(|(key, _)| key).collect();
    owners.retain(|(_, owner)| !keys.contains(owner));
    found.extend(owners.iter().map(|(what, owner)| format!("{what} outlives token {owner}")));
    let stored = index_entries(txn)?;
    found.extend(
        expected.difference(&stored).map(|entry| format!("index entry {entry} is missing")),
    );
    found.extend(
        stored.difference(&expected).map(|entry| format!("index entry {entry} has no record")),
    );
    Ok(found)
}

/// The entries of all indexes of tokens and leases.
fn index_entries(txn: &mut Txn) -> Result<BTreeSet<String>, TxnError> {
    let mut entries = BTreeSet::new();
    for class in [Class::TokenChild, Class::Accessor, Class::TokenLease] {
        for components in txn.first_below(&Name::new(ROOT, class), ALL, VIEW)?.batch() {
            entries.insert(format!("{class:?} {}", components.join(" ")));
        }
    }
    for (at_ms, components) in txn.scan_ordered(ROOT, Class::Expiry, u64::MAX, ALL, VIEW)?.batch() {
        if components.first().is_some_and(|tag| tag == "token" || tag == "lease") {
            entries.insert(format!("Expiry {at_ms} {}", components.join(" ")));
        }
    }
    Ok(entries)
}
