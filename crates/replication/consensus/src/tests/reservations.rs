//! Keys that the leader reserves for one node.

use super::cluster::{Cluster, SOON, eventually, key, put};
use holdfast_machine::{KeyHash, Outcome, Priority, Replica as _, Reservation};
use holdfast_transport::{Channel, Verdict};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The cluster, its leader and its followers.
async fn three() -> (Cluster, u64, [u64; 2]) {
    let cluster = Cluster::memory(3).up().await;
    let leader = cluster.leader().await;
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for follower in followers {
        let knows = async || cluster.node(follower).inner.peers.accepts_batches(leader);
        eventually("the leader answers a ping", knows).await;
    }
    (cluster, leader, followers)
}

async fn reserve(cluster: &Cluster, node: u64) -> Arc<dyn Reservation> {
    let keys = [KeyHash::of(&key("hot"))].into();
    cluster.node(node).reserve(&keys, Priority::Normal, SOON).await.unwrap()
}

async fn write(cluster: &Cluster, node: u64, name: &str) -> Option<Outcome> {
    cluster.node(node).propose_in_turn(put(name, node, 0), SOON).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn reserved_key_is_written_only_by_its_holder_and_then_passed_on() {
    let (cluster, leader, [holder, next]) = three().await;
    let reservation = reserve(&cluster, holder).await;
    for other in [leader, next] {
        assert_eq!(write(&cluster, other, "hot").await, None);
        assert!(write(&cluster, other, "cold").await.is_some());
    }
    let soon = Duration::from_millis(300);
    let mut waiting = Box::pin(reserve(&cluster, next));
    assert!(timeout(soon, &mut waiting).await.is_err());
    assert!(matches!(write(&cluster, holder, "hot").await, Some(Outcome::Applied { .. })));
    drop(reservation);
    let _reservation = timeout(soon, waiting).await.unwrap();
    assert_eq!(cluster.local(next, "hot"), Some(holder));
    assert_eq!(write(&cluster, holder, "hot").await, None);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn reservation_that_is_never_released_expires() {
    let (cluster, leader, [holder, _]) = three().await;
    let forgotten = reserve(&cluster, holder).await;
    let _reservation = reserve(&cluster, leader).await;
    assert!(forgotten.is_over() && write(&cluster, leader, "hot").await.is_some());
    cluster.down().await;
}

/// Turning it back would tell its client that it had no effect.
#[tokio::test(start_paused = true)]
async fn proposal_whose_answer_was_lost_is_not_turned_back() {
    let (cluster, leader, [proposer, _]) = three().await;
    cluster.memory_net().filter(|packet| match packet.channel {
        Some(Channel::Forward) if packet.answer => Verdict::Lose,
        _ => Verdict::Deliver,
    });
    let keep_reserved = async {
        eventually("it is applied", async || cluster.local(leader, "hot").is_some()).await;
        let mut held = vec![reserve(&cluster, leader).await];
        tokio::time::advance(Duration::from_millis(100)).await;
        cluster.memory_net().heal();
        loop {
            held.push(reserve(&cluster, leader).await);
        }
    };
    tokio::select! {
        outcome = write(&cluster, proposer, "hot") => assert!(matches!(outcome, Some(Outcome::Applied { .. }))),
        () = keep_reserved => {}
    }
    cluster.down().await;
}
