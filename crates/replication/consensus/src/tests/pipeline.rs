//! Append requests that are in flight together.

use super::cluster::{Cluster, SOON, STABLE_TIMING, eventually};
use holdfast_machine::Replica as _;
use holdfast_transport::{Channel, Verdict};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn entries_and_commits_do_not_wait_for_earlier_answers() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let far = 1 + leader % 3;
    cluster.put(far, "a", 0).await;
    cluster.memory_net().filter(move |packet| {
        match packet.channel == Some(Channel::Log) && packet.from == NodeId(far) {
            true => Verdict::Delay(SOON),
            false => Verdict::Deliver,
        }
    });
    let start = Instant::now();
    for value in 1..=3 {
        cluster.put(far, "a", value).await;
    }
    let took = start.elapsed();
    assert!(took < STABLE_TIMING.election_max, "took {took:?}");
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn request_that_overtakes_another_is_not_taken_for_lost_entries() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let follower = 1 + leader % 3;
    let requests = Arc::new(AtomicUsize::new(0));
    cluster.memory_net().filter(move |packet| {
        let is_request = packet.channel == Some(Channel::Log) && packet.to == NodeId(follower);
        match is_request && requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(3) {
            true => Verdict::Delay(Duration::from_millis(50)),
            false => Verdict::Deliver,
        }
    });
    for value in 1..=100 {
        cluster.put(leader, "a", value).await;
    }
    let has_all = async || cluster.local(follower, "a") == Some(100);
    eventually("the follower has all entries", has_all).await;
    let node = cluster.node(leader);
    assert!(!node.inner.link.acknowledged.has_lost(follower));
    assert_eq!(node.status().leader, Some(NodeId(leader)));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_does_not_send_old_entries_again() {
    const WRITES: u64 = 400;
    let cluster = Cluster::memory(3).stable().up().await;
    let old = cluster.leader().await;
    let (new, other) = (1 + old % 3, 1 + (old + 1) % 3);
    let bytes = cluster.count_log_bytes(other);
    let is_everywhere = async |value| {
        let has_it = async || (1..=3).all(|id| cluster.local(id, "a") == Some(value));
        eventually("all nodes have the value", has_it).await;
    };
    cluster.put_many(old, WRITES).await;
    cluster.put(old, "a", WRITES).await;
    is_everywhere(WRITES).await;
    let whole_log = bytes.swap(0, Ordering::Relaxed);
    cluster.lead(new).await;
    cluster.put(new, "a", 0).await;
    is_everywhere(0).await;
    let sent = bytes.load(Ordering::Relaxed);
    assert!(sent < whole_log / 10, "{sent} of {whole_log} bytes");
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_does_not_bisect_its_log_for_a_peer_that_lacks_only_uncommitted_entries() {
    let mut cluster = Cluster::memory(3).stable().up().await;
    cluster.lead(1).await;
    cluster.put_many(1, 400).await;
    for id in [2, 3] {
        cluster.put(id, "a", 1).await;
    }
    // Only node 2 gets the next entry, and its acknowledgment is lost.
    cluster.memory_net().cut(NodeId(1), NodeId(3));
    cluster.memory_net().cut(NodeId(2), NodeId(1));
    let write = cluster.try_put(1, "a", 2, Duration::from_millis(200));
    assert!(write.await.is_err());
    cluster.crash(1).await;
    let bytes = cluster.count_log_bytes(3);
    eventually("the entry", async || cluster.local(3, "a") == Some(2)).await;
    let sent = bytes.load(Ordering::Relaxed);
    assert!(sent < 1_500, "{sent} bytes");
    cluster.down().await;
}

/// Read leases delay only the answers to log entries.
#[tokio::test(start_paused = true)]
async fn answers_to_heartbeats_commit_nothing() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    for id in cluster.ids() {
        cluster.put(id, "a", 1).await;
    }
    cluster.memory_net().filter(|packet| {
        match packet.channel == Some(Channel::Log) && packet.answer {
            true => Verdict::Lose,
            false => Verdict::Deliver,
        }
    });
    let write = cluster.try_put(leader, "a", 2, STABLE_TIMING.heartbeat * 4);
    assert!(write.await.is_err());
    let last = |id| cluster.node(id).status().last_index;
    assert_eq!(last(1 + leader % 3), last(leader));
    assert_eq!(cluster.get(leader, "a").await, Ok(Some(1)));
    cluster.down().await;
}
