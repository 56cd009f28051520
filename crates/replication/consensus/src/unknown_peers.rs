//! Peers with a certificate of this cluster that are not members as far as this node knows.
//!
//! A node that was away while members changed knows only the old ones. If the new leader is not among them, the node
//! would refuse it and never learn of the new membership. So a node without a leader accepts connections from unknown
//! peers, except those it knows to be removed. An unknown peer may ping, append entries and request votes, and nothing
//! else. Its snapshots are refused unless a member names it as the leader: a snapshot replaces the whole state. While a
//! node has a leader, it learns of members through the log and accepts no unknown peers.

use crate::inner::{Inner, Phase, leadership, metrics};
use crate::raft_types::Metrics;
use crate::records;
use crate::status::leader_freshness;
use holdfast_proto::peer::v1 as pb;
use holdfast_types::limits::NODES_MAX;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time that a leaderless node accepts messages from a peer outside its known membership.
/// It suffices for the peer to win an election and send the new membership.
const KEEP_MIN: Duration = Duration::from_secs(2);

/// Accepted unknown peers, by node id.
#[derive(Default)]
pub(crate) struct UnknownPeers(Mutex<BTreeMap<u64, UnknownPeer>>);

struct UnknownPeer {
    address: SocketAddr,
    keep_until: Instant,
}

impl UnknownPeers {
    /// Accepts a peer. Returns false if it was accepted before, or the limit is reached.
    fn insert(&self, id: u64, address: SocketAddr) -> bool {
        let mut peers = self.0.lock();
        let keep_until = Instant::now() + KEEP_MIN;
        let peer = UnknownPeer { address, keep_until };
        peers.len() < NODES_MAX && peers.insert(id, peer).is_none()
    }
}

/// Whether a peer may send a request of this kind.
pub(crate) fn is_allowed(inner: &Inner, from: u64, body: &pb::request::Body) -> bool {
    use pb::request::Body as Ask;
    let open_to_all = match body {
        Ask::Ping(_) => return true,
        // A node that a recovery left behind may only learn of it.
        _ if inner.recovery.lock().left_behind.contains_key(&from) => return false,
        Ask::Append(_) | Ask::PreVote(_) => true,
        // A vote for a leadership transfer is granted although there is a leader.
        Ask::Vote(request) => !request.leadership_transfer,
        _ => false,
    };
    inner.is_known(from) || open_to_all && !was_removed(inner, from)
}

/// Whether a snapshot may come from this peer: it is a member, or a member follows it as its leader. The latter matters
/// when the members that this node knows are no longer the ones that lead.
pub(crate) fn may_send_snapshot(inner: &Inner, from: u64) -> bool {
    if inner.is_member(from) {
        return true;
    }
    let peers = inner.peers.all();
    let is_named = peers.iter().any(|(id, view)| {
        let known_store = inner.link.known.get(*id);
        view.leader == Some(from)
            && inner.is_member(*id)
            && known_store.is_none_or(|store| store == view.store_id)
    });
    is_named && !was_removed(inner, from)
}

/// Handles a connection attempt of a node that is not a peer: accepts it as an unknown peer if this node has no leader.
pub(crate) fn on_unknown_peer(inner: &Inner, from: u64, address: SocketAddr) {
    if from == inner.node() || !has_no_leader(inner) || was_removed(inner, from) {
        return;
    }
    if inner.unknown_peers.insert(from, address) {
        tracing::info!(node = from, "no leader: accepting messages from an unknown peer");
    }
}

/// The unknown peers to keep connections to, with their addresses. Drops those that became members, were removed, or
/// are no longer needed because this node has a leader.
pub(crate) fn current(inner: &Inner, members: &BTreeSet<u64>) -> BTreeMap<u64, String> {
    let mut peers = inner.unknown_peers.0.lock();
    if peers.is_empty() {
        return BTreeMap::new();
    }
    let no_leader = has_no_leader(inner);
    let leader = inner.raft().ok().and_then(|raft| leadership(&raft).leader);
    peers.retain(|id, peer| {
        let needed = no_leader || leader == Some(*id) || peer.keep_until > Instant::now();
        needed && !members.contains(id) && !was_removed(inner, *id)
    });
    peers.iter().map(|(id, peer)| (*id, peer.address.to_string())).collect()
}

/// Whether this node knows that a node was removed. An unreadable record counts as removed.
///
/// The leader marks the record a moment after the removal, and after a crash this node may lack records. So a node was also
/// removed if it is no member but was one: it has a record, or is in an earlier membership.
fn was_removed(inner: &Inner, id: u64) -> bool {
    let Ok(record) = records::get(inner, id) else {
        return true;
    };
    let was_member = record.is_some() || inner.removed_before.contains(&id);
    record.is_some_and(|record| record.removed) || was_member && !inner.is_known(id)
}

/// Whether this node is a member and has had no leader for longer than an election takes.
pub(crate) fn has_no_leader(inner: &Inner) -> bool {
    let Phase::Running(raft) = &*inner.phase.borrow() else {
        return false;
    };
    has_no_leader_for(inner, &metrics(raft), 2 * inner.timing.election_max)
}

/// Whether this node is a member, and no leader with a majority was known for this long.
pub(crate) fn has_no_leader_for(inner: &Inner, metrics: &Metrics, time: Duration) -> bool {
    let mut members = metrics.membership_config.membership().nodes();
    if members.next().is_none() {
        return false;
    }
    let since_leader = match leader_freshness(metrics) {
        Some((_, age)) => age,
        None => inner.freshness.since_leader(),
    };
    since_leader > time
}
