//! Keeps the transport's peers, the ping tasks and the known data directories in step with the membership.

use crate::gossip;
use crate::host;
use crate::inner::Inner;
use crate::panic_alarm::watched;
use crate::records;
use crate::recovery;
use crate::resolver::{self, Resolver};
use crate::unknown_peers;
use holdfast_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::AbortHandle;

/// Interval at which the membership is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The ping task of each peer. Aborts them when dropped.
#[derive(Default)]
struct PingTasks(BTreeMap<u64, AbortHandle>);

impl PingTasks {
    /// Stops the tasks of nodes that are no longer peers and starts those of new peers.
    fn update(&mut self, inner: &Arc<Inner>, peers: &BTreeSet<u64>) {
        self.0.retain(|id, task| {
            let keep = peers.contains(id);
            if !keep {
                task.abort();
            }
            keep
        });
        for id in peers {
            self.0.entry(*id).or_insert_with(|| {
                host::spawn(watched(inner, gossip::ping_loop(Arc::clone(inner), *id)))
                    .abort_handle()
            });
        }
    }
}

impl Drop for PingTasks {
    fn drop(&mut self) {
        for task in self.0.values() {
            task.abort();
        }
    }
}

/// Reads which data directory belongs to each node, and the last recovery. Returns false if the records cannot be read.
pub(crate) fn read_known_stores(inner: &Inner) -> bool {
    recovery::refresh(inner);
    let stores = records::stores(inner);
    stores.is_ok_and(|(stores, _)| {
        inner.link.known.replace(stores);
        true
    })
}

/// Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>) {
    let mut resolvers: BTreeMap<u64, Resolver> = BTreeMap::new();
    let mut current = None;
    let mut ping_tasks = PingTasks::default();
    let mut records_read_at = None;
    loop {
        let mut peers = BTreeMap::new();
        let names = peer_names(&inner);
        resolvers.retain(|id, _| names.contains_key(id));
        // By id, not by address: a node whose name cannot be resolved now is still a peer.
        inner.link.durability.retain(|id| names.contains_key(&id));
        for (id, name) in names {
            let addresses = resolvers.entry(id).or_default().poll(&name, resolver::look_up);
            if !addresses.is_empty() {
                peers.insert(NodeId(id), addresses.to_vec());
            }
        }
        inner.peers.retain(|id| peers.contains_key(&NodeId(id)));
        inner.link.known.retain(|id| peers.contains_key(&NodeId(id)));
        if current.as_ref() != Some(&peers) {
            let left_behind = inner.recovery.lock().left_behind.clone();
            let pinged = peers.keys().map(|id| id.0).filter(|id| !left_behind.contains_key(id));
            ping_tasks.update(&inner, &pinged.collect());
            inner.link.transport.set_peers(peers.clone());
            current = Some(peers);
        }
        let applied = inner.applied.now();
        if records_read_at != Some(applied) && read_known_stores(&inner) {
            records_read_at = Some(applied);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Host names or addresses of all peers by node id: the members (as configured, until there is a membership), removed
/// members until their removal is committed, nodes that are being added, accepted unknown peers, and nodes that a
/// recovery left behind.
fn peer_names(inner: &Inner) -> BTreeMap<u64, String> {
    // A leader that is being removed must commit its own removal, so it stays a peer until then.
    let members = inner.members_committed().into_iter().chain(inner.members());
    let mut names: BTreeMap<u64, String> = members.map(|(id, info)| (id, info.peer_addr)).collect();
    for (id, info) in &*inner.pending_members.lock() {
        names.insert(*id, info.peer_addr.clone());
    }
    let members: BTreeSet<u64> = names.keys().copied().collect();
    names.extend(unknown_peers::current(inner, &members));
    for (id, address) in &inner.recovery.lock().left_behind {
        names.entry(*id).or_insert_with(|| address.clone());
    }
    names.remove(&inner.node());
    for (id, name) in names.iter_mut().filter(|(id, _)| members.contains(id)) {
        // What a node reports about itself is newer than what the membership says.
        if let Some(view) = inner.peers.get(*id)
            && !view.info.peer_addr.is_empty()
        {
            *name = view.info.peer_addr;
        }
    }
    names
}
