//! Nodes whose certificate a second process uses: somebody has copied the node's key, or started a copy of its machine.
//!
//! The transport refuses the second process while the node runs. This module reports it until the node is removed or this
//! process ends: a copied key stays dangerous, because it is accepted when the node stops.

use crate::inner::{Inner, Warning};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The address of the last second process of each node.
#[derive(Default)]
pub(crate) struct CopiedKeys(Mutex<BTreeMap<u64, SocketAddr>>);

/// Handles a second process with the certificate of `node`.
pub(crate) fn on_second_process(inner: &Inner, node: u64, address: SocketAddr) {
    inner.copied_keys.0.lock().insert(node, address);
    // The one that answers may be the copy: it can take the node's place while that is off, and report an address of its
    // own. So the address in the membership counts again.
    if let Some(info) = inner.members().remove(&node) {
        inner.peers.update_info(node, info);
    }
    check(inner);
}

/// Updates the warning for operators.
pub(crate) fn check(inner: &Inner) {
    let mut copied = inner.copied_keys.0.lock();
    copied.retain(|node, _| inner.is_known(*node));
    let first = copied.first_key_value().map(|(node, address)| {
        format!(
            "a second process uses the certificate of node {node}, from {address}. If that is not a copy of the machine \
             that you started, its key was stolen: run `holdfast operator members replace {node}`"
        )
    });
    drop(copied);
    inner.set_warning(Warning::CopiedKey, first);
}
