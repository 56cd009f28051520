//! Node records: written before a node gets a vote, kept after its removal, and checked against its data directory.

use super::cluster::{Cluster, SOON, STABLE_TIMING, eventually};
use crate::gossip;
use crate::inner::Phase;
use crate::member::NodeRecord;
use crate::members::{MemberChange, MembersError};
use crate::records;
use crate::start::{self, Options};
use crate::unknown_peers;
use holdfast_machine::{Replica as _, Role};
use holdfast_proto::peer::v1 as pb;
use holdfast_types::{NodeId, StoreId};
use pb::request::Body as Ask;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The node is removed before the leader would have written its record by itself.
#[tokio::test(start_paused = true)]
async fn removed_node_keeps_its_id_used() {
    let (mut cluster, fourth) = Cluster::memory(4).stable().up_without_last().await;
    cluster.start(4).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    let change = |change| cluster.node(leader).change_members(change, SOON);
    change(MemberChange::Add(fourth.clone())).await.unwrap();
    change(MemberChange::Remove(NodeId(4))).await.unwrap();
    let inner = &cluster.node(leader).inner;
    let record = records::get(inner, 4).unwrap();
    assert!(record.is_some(), "the removed node has a record");
    let back = change(MemberChange::Add(fourth)).await;
    assert!(matches!(back, Err(MembersError::Refused(text)) if text.contains("used before")));

    // A node that never answered gets a placeholder.
    let raft = inner.raft().unwrap();
    let timeout = Duration::from_millis(50);
    records::ensure_exists(inner, &raft, 9, timeout).await.unwrap();
    // Only members get records, so it counts as removed, also before the leader has marked it.
    let append = Ask::Append(pb::AppendRequest::default());
    assert!(!unknown_peers::is_allowed(inner, 9, &append));
    // The leader may have marked it by now.
    let not_removed = |record| NodeRecord { removed: false, ..record };
    let record = records::get(inner, 9).unwrap();
    assert_eq!(record.map(not_removed), Some(NodeRecord::placeholder()));

    // A member that answers gets a proper record in place of a placeholder.
    let follower = 1 + leader % 3;
    let record = || records::all(inner).unwrap().remove(&follower);
    eventually("the node has its record", async || record().is_some()).await;
    let (written_at, before) = record().unwrap();
    records::put(inner, follower, written_at, &NodeRecord::placeholder()).await;
    eventually("the record is back", async || {
        record().is_some_and(|(again_at, record)| again_at > written_at && record == before)
    })
    .await;
    cluster.down().await;
}

/// A member that never answered gets a placeholder record, but its removal fails. When the node starts, it must be able
/// to take part.
#[tokio::test(start_paused = true)]
async fn node_with_a_placeholder_record_can_join() {
    let (mut cluster, fourth) = Cluster::memory(4).stable().up_without_last().await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    let inner = &cluster.node(leader).inner;
    let raft = inner.raft().unwrap();
    raft.add_learner(4, fourth.info, false).await.unwrap();
    let timeout = Duration::from_millis(50);
    records::ensure_exists(inner, &raft, 4, timeout).await.unwrap();
    eventually("all nodes have the placeholder", async || {
        [1, 2, 3].iter().all(|id| {
            let record = records::get(&cluster.node(*id).inner, 4).unwrap();
            record == Some(NodeRecord::placeholder())
        })
    })
    .await;
    // Not all configured members answer, so node 4 asks the leader.
    cluster.stop(1 + leader % 3).await;
    cluster.start(4).await;
    eventually("node 4 takes part and has its record", async || {
        let node = cluster.node(4);
        let record = records::get(&node.inner, 4).unwrap();
        record.is_some_and(|record| record.store_id == node.inner.link.store_id)
    })
    .await;
    cluster.put(4, "a", 1).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn record_of_a_newer_version_is_not_replaced() {
    let quiet = |options: &mut Options| {
        options.timing = STABLE_TIMING;
        options.needs_tick = Arc::new(|| false);
        options.checkpoint_every = 100 * SOON;
    };
    let cluster = Cluster::memory(3).with_options(quiet).up().await;
    let leader = cluster.leader().await;
    let inner = &cluster.node(leader).inner;
    let raft = inner.raft().unwrap();
    let follower = 1 + leader % 3;
    let recorded = |id| records::get(inner, id).unwrap().is_some();
    eventually("all nodes have their records", async || [1, 2, 3].into_iter().all(recorded)).await;
    let (written_at, _) = records::all(inner).unwrap()[&follower];
    assert!(records::stores(inner).unwrap().1, "all records can be decoded");
    records::put_bytes(inner, follower, written_at, vec![2, 0]).await;
    assert!(records::get(inner, follower).is_err(), "the record is written");
    let before = inner.log.bounds().last;
    records::update_all(inner, &raft).await;
    records::update_all(inner, &raft).await;
    assert_eq!(inner.log.bounds().last, before, "an entry was proposed");

    let (known, complete) = records::stores(inner).unwrap();
    assert!(!complete && known.len() == 2, "one record cannot be decoded");
    // It may be a placeholder, and a voter must be bound to a data directory.
    assert!(records::ensure_bound(inner, &raft, follower).await.is_err());
    cluster.down().await;
}

/// The record is changed while the node takes part.
#[tokio::test(start_paused = true)]
async fn node_with_another_store_in_its_record_is_quarantined() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let inner = &cluster.node(leader).inner;
    let follower = 1 + leader % 3;
    let recorded = || records::all(inner).unwrap().remove(&follower);
    eventually("the node has its record", async || recorded().is_some()).await;
    let (written_at, _) = recorded().unwrap();
    let of_another = NodeRecord {
        store_id: StoreId([7; 16]),
        ..records::get(inner, follower).unwrap().unwrap()
    };
    records::put(inner, follower, written_at, &of_another).await;
    cluster.wait_for_role(follower, Role::Quarantined).await;
    let trouble = cluster.node(follower).status().trouble().unwrap();
    assert!(trouble.contains("another data directory"), "{trouble}");
    cluster.put(leader, "a", 1).await;
    cluster.down().await;
}

/// A disk of a former cluster of the same name is started. The peers believe their own records.
#[tokio::test(start_paused = true)]
async fn disk_of_a_former_cluster_does_no_harm() {
    let mut cluster = Cluster::memory(3).up().await;
    all_recorded(&cluster).await;
    cluster.stop(3).await;
    let former = cluster.image(3);
    for id in [1, 2] {
        cluster.stop(id).await;
    }
    for id in [1, 2, 3] {
        cluster.wipe(id);
        cluster.start(id).await;
    }
    cluster.leader().await;
    all_recorded(&cluster).await;
    cluster.stop(3).await;
    cluster.restore(3, &former);
    cluster.start(3).await;
    eventually("its answers have arrived", async || {
        let (first, second) = (&cluster.node(1).inner, &cluster.node(2).inner);
        gossip::ping(first, 3, true).await && gossip::ping(second, 3, true).await
    })
    .await;
    let leader = cluster.leader_among(&[1, 2]).await;
    cluster.put(leader, "a", 1).await;
    for id in [1, 2] {
        let status = cluster.node(id).status();
        assert_ne!(status.role, Role::Quarantined, "{:?}", status.trouble());
    }
    // The leader's answers say nothing about the age of another cluster's state.
    let third = &cluster.node(3).inner;
    eventually("the leader answers node 3", async || gossip::ping(third, leader, true).await).await;
    assert_eq!(third.freshness.age(u64::MAX, Instant::now()), None);
    // A node that is starting does not know its members yet.
    cluster.stop(1).await;
    let options = cluster.options(1).await;
    let transport = Arc::clone(&options.transport);
    let (starting, _rounds, tasks) = start::serve_peers(options);
    eventually("node 3 answers node 1", async || gossip::ping(&starting, 3, true).await).await;
    assert!(matches!(&*starting.phase.borrow(), Phase::Joining(_)));
    drop(tasks);
    transport.close().await;
    drop((starting, transport));
    cluster.down().await;
}

/// Waits until every node has applied all three records.
async fn all_recorded(cluster: &Cluster) {
    eventually("all nodes have their records", async || {
        let knows = |id| {
            let (known, _) = records::stores(&cluster.node(id).inner).unwrap();
            known.len() == 3
        };
        [1, 2, 3].into_iter().all(knows)
    })
    .await;
}

/// Otherwise a node that voted and lost its disk could not be told from a new one.
#[tokio::test(start_paused = true)]
async fn promotion_writes_the_node_record_first() {
    let (mut cluster, fourth) = Cluster::memory(4).stable().up_without_last().await;
    cluster.start(4).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    let node = cluster.node(leader);
    cluster.change(leader, MemberChange::Add(fourth)).await;
    let recorded = || records::all(&node.inner).unwrap().remove(&4);
    eventually("the node has its record", async || recorded().is_some()).await;
    let (written_at, _) = recorded().unwrap();
    records::put(&node.inner, 4, written_at, &NodeRecord::placeholder()).await;
    cluster.change(leader, MemberChange::Promote(NodeId(4))).await;
    let store = cluster.node(4).inner.link.store_id;
    assert_eq!(recorded().and_then(|(_, record)| record?.bound_store()), Some(store));
    cluster.down().await;
}
