//! Snapshots for nodes that are too far behind, and membership changes, over QUIC.

use super::cluster::{CLUSTER, Cluster, SOON, eventually};
use crate::acknowledgments::Acknowledged;
use crate::durability_reports::DurabilityReports;
use crate::link::{KnownStores, Link, LinkError};
use crate::members::{MemberChange, MembersError};
use crate::panic_alarm::PanicAlarm;
use crate::peers::PingReply;
use crate::quorum_gate::QuorumGate;
use crate::raft_types::{LeaderId, Vote};
use crate::snapshot_out;
use crate::timing::Snapshots;
use crate::unknown_peers;
use holdfast_machine::{Replica as _, Role};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Transport as _;
use holdfast_types::{NodeId, StoreId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

fn with_frequent_snapshots(cluster: Cluster) -> Cluster {
    cluster.with_options(|options| {
        options.snapshots = Snapshots { every: 40, keep_behind: 5 };
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_behind_the_purged_log_gets_a_snapshot() {
    let mut cluster = with_frequent_snapshots(Cluster::quic(3)).up().await;
    let leader = cluster.leader().await;
    let behind = 1 + leader % 3;
    cluster.put(leader, "a", 1).await;
    cluster.stop(behind).await;
    let via = cluster.leader().await;
    for i in 0..200 {
        cluster.put(via, &format!("k{i}"), i).await;
    }
    eventually("the log is purged", async || {
        let purged = cluster.node(via).inner.log.bounds().purged;
        purged.is_some_and(|purged| purged.index > 100)
    })
    .await;
    cluster.start(behind).await;
    cluster.leader().await;
    assert_eq!(cluster.get(behind, "k199").await, Ok(Some(199)));
    for i in 0..200 {
        assert_eq!(cluster.local(behind, &format!("k{i}")), Some(i));
    }
    eventually("its log starts after the snapshot", async || {
        let purged = cluster.node(behind).inner.log.bounds().purged;
        purged.is_some_and(|purged| purged.index > 50)
    })
    .await;
    cluster.put(behind, "after", 1).await;
    cluster.down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_is_added_promoted_and_removed() {
    let (mut cluster, fourth) = with_frequent_snapshots(Cluster::quic(4)).up_without_last().await;
    for i in 0..120 {
        cluster.put(1 + i % 3, &format!("k{i}"), i).await;
    }
    cluster.start(4).await;
    // Through a follower, which forwards the changes to the leader.
    let follower = 1 + cluster.leader_among(&[1, 2, 3]).await % 3;
    let change = |change| cluster.node(follower).change_members(change, SOON);
    cluster.change(follower, MemberChange::Add(fourth.clone())).await;
    eventually("node 4 has caught up", async || cluster.get(4, "k119").await == Ok(Some(119)))
        .await;
    assert_eq!(cluster.node(4).status().role, Role::Learner);
    cluster.change(follower, MemberChange::Promote(NodeId(4))).await;
    eventually("node 4 is a voter", async || {
        let status = cluster.node(4).status();
        status.role == Role::Follower && status.members.len() == 4
    })
    .await;
    cluster.put(4, "from-4", 4).await;
    let again = change(MemberChange::Add(fourth.clone())).await;
    assert!(matches!(again, Err(MembersError::Refused(_))));
    cluster.change(follower, MemberChange::Remove(NodeId(4))).await;
    eventually("the removal is recorded", async || {
        let record = crate::records::get(&cluster.node(follower).inner, 4).unwrap();
        record.is_some_and(|record| record.removed)
    })
    .await;
    let back = change(MemberChange::Add(fourth)).await;
    assert!(matches!(back, Err(MembersError::Refused(text)) if text.contains("used before")));
    let nobody = change(MemberChange::Demote(NodeId(9))).await;
    assert!(matches!(nobody, Err(MembersError::Refused(_))));
    // The leader can be removed too.
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    cluster.change(follower, MemberChange::Remove(NodeId(leader))).await;
    let rest: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    let next = cluster.leader_among(&rest).await;
    cluster.put(next, "after", 1).await;
    cluster.down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_over_quic_survives_a_leader_crash() {
    let mut cluster = Cluster::quic(3).up().await;
    let leader = cluster.leader().await;
    cluster.put(leader, "a", 1).await;
    cluster.crash(leader).await;
    let via = *cluster.nodes.keys().next().unwrap();
    cluster.put(via, "a", 2).await;
    assert_eq!(cluster.get(via, "a").await, Ok(Some(2)));
    cluster.start(leader).await;
    cluster.leader().await;
    assert_eq!(cluster.get(leader, "a").await, Ok(Some(2)));
    cluster.down().await;
}

/// A node without a leader accepts connections from unknown peers. One that was never admitted must not replace its
/// state.
#[tokio::test(start_paused = true)]
async fn snapshot_from_unknown_peer_is_refused() {
    const STRANGER: u64 = 9;
    let mut cluster = Cluster::memory(3).up().await;
    cluster.put(3, "a", 1).await;
    eventually("node 3 knows the store of node 1", async || {
        cluster.node(3).inner.link.known.get(1).is_some()
    })
    .await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    let inner = &cluster.node(3).inner;
    eventually("node 3 has no leader", async || unknown_peers::has_no_leader(inner)).await;

    let transport = cluster.memory_net().join(NodeId(STRANGER));
    let address = "127.0.0.1:1".parse().unwrap();
    transport.set_peers(BTreeMap::from([(NodeId(3), vec![address])]));
    let stranger = Link {
        node: STRANGER,
        cluster: CLUSTER.to_owned(),
        store_id: StoreId([9; 16]),
        transport,
        clock: Arc::clone(&inner.clock),
        known: KnownStores::default(),
        snapshot_doubted: tokio::sync::Notify::new(),
        panic_alarm: PanicAlarm::default(),
        acknowledged: Acknowledged::default(),
        durability: DurabilityReports::starting_at(1, 0),
        gate: QuorumGate::new(Duration::ZERO, Duration::ZERO),
        leases: crate::lease::Leases::off(),
    };
    unknown_peers::on_unknown_peer(inner, STRANGER, address);
    eventually("node 3 accepts connections from the stranger", async || {
        inner.link.transport.peer_state(NodeId(STRANGER)).is_some()
    })
    .await;
    let snapshot = inner.state.build_snapshot().unwrap();
    let vote = Vote { leader_id: LeaderId { term: 1_000, node_id: STRANGER }, committed: true };
    let sent = snapshot_out::send(&stranger, 3, &vote, &snapshot).await;
    assert!(matches!(sent, Err(LinkError::Refused(_))), "{sent:?}");

    // A member that follows it vouches for it.
    let pong = pb::PingResponse { leader: STRANGER, ..pb::PingResponse::default() };
    let reply = PingReply {
        pong,
        store_id: inner.link.known.get(1).expect("node 1 has its record"),
        round_trip: Duration::ZERO,
    };
    inner.peers.update(1, &reply);
    let sent = snapshot_out::send(&stranger, 3, &vote, &snapshot).await;
    assert_eq!(sent, Ok(vote));
    cluster.down().await;
}
