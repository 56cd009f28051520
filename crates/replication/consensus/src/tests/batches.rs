//! Proposals and reads that share messages, and reads that a follower's vote confirms.

use super::cluster::{Cluster, SOON, eventually, put};
use crate::{codec, propose_batch, read_index};
use bytes::Bytes;
use futures::future::join_all;
use holdfast_machine::{Outcome, Replica as _};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::{Channel, Verdict};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

fn others(cluster: &Cluster, but: &[u64]) -> Vec<u64> {
    cluster.ids().into_iter().filter(|id| !but.contains(id)).collect()
}

#[tokio::test(start_paused = true)]
async fn concurrent_proposals_share_a_message_and_have_their_own_outcomes() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let follower = others(&cluster, &[leader])[0];
    let node = cluster.node(follower);
    cluster.put(follower, "taken", 0).await;
    let knows = async || node.inner.peers.accepts_batches(leader);
    eventually("the leader answers a ping", knows).await;
    let messages = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&messages);
    cluster.memory_net().filter(move |packet| {
        let forwards = packet.channel == Some(Channel::Forward) && !packet.answer;
        counted.fetch_add(usize::from(forwards), Ordering::Relaxed);
        Verdict::Deliver
    });
    let name = |number: u64| match number % 2 {
        0 => number.to_string(),
        _ => "taken".to_owned(),
    };
    let proposals = (0..20).map(|number| node.propose(put(&name(number), number, 0), SOON));
    for (number, outcome) in (0..).zip(join_all(proposals).await) {
        let is_applied = matches!(outcome.unwrap(), Outcome::Applied { .. });
        assert_eq!(is_applied, number % 2 == 0, "{number}");
        let value = if is_applied { number } else { 0 };
        assert_eq!(cluster.local(follower, &name(number)), Some(value));
    }
    assert_eq!(messages.load(Ordering::Relaxed), 1);
    cluster.down().await;
}

/// Without batches, each request takes more than one call, whatever the machine.
#[tokio::test(start_paused = true)]
async fn many_clients_need_few_calls_and_syncs() {
    const CLIENTS: u64 = 96;
    const ROUNDS: u64 = 10;
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    for follower in others(&cluster, &[leader]) {
        let knows = async || cluster.node(follower).inner.peers.accepts_batches(leader);
        eventually("the leader answers a ping", knows).await;
    }
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    cluster.memory_net().filter(move |packet| {
        counted.fetch_add(usize::from(!packet.answer), Ordering::Relaxed);
        Verdict::Deliver
    });
    let synced = |id| cluster.node(id).inner.log.batches().durable;
    let syncs = || (1..=3).map(synced).sum::<u64>();
    let (shared, requests, before) = (&cluster, CLIENTS * ROUNDS, syncs());
    for writes in [true, false] {
        let client = |client: u64| async move {
            for number in (0..ROUNDS).map(|round| round * CLIENTS + client) {
                let (node, name) = (shared.node(client % 3 + 1), number.to_string());
                match writes {
                    true => drop(node.propose(put(&name, number, 0), SOON).await.unwrap()),
                    false => assert_eq!(shared.get(client % 3 + 1, &name).await, Ok(Some(number))),
                }
            }
        };
        join_all((0..CLIENTS).map(client)).await;
        let calls = calls.swap(0, Ordering::Relaxed) as u64;
        assert!(calls < requests / 2, "{calls} calls, writes: {writes}");
    }
    let syncs = syncs() - before;
    assert!(syncs < requests / 3, "{syncs} syncs");
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn batch_with_a_malformed_command_is_refused_as_a_whole() {
    let cluster = Cluster::memory(1).up().await;
    let inner = &cluster.node(1).inner;
    let request = |command: Bytes| pb::ProposeRequest {
        takes_turns: false,
        command,
        deadline_ms: 10_000,
        traceparent: String::new(),
    };
    let valid = request(put("a", 1, 0).to_bytes().into());
    for batch in [vec![], vec![valid, request(Bytes::from_static(b"\x7f"))]] {
        let served = propose_batch::serve(inner, &inner.raft().unwrap(), 1, &batch).await;
        assert!(served.is_none());
    }
    cluster.put(1, "b", 2).await;
    assert_eq!(cluster.local(1, "a"), None);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn follower_of_three_confirms_its_own_read() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let follower = others(&cluster, &[leader])[0];
    cluster.put(follower, "a", 1).await;
    let written = cluster.node(follower).inner.applied.now();
    cluster.memory_net().filter(move |packet| {
        match packet.from == NodeId(leader) && !packet.answer {
            true => Verdict::Lose,
            false => Verdict::Deliver,
        }
    });
    let index = read_index::round(&cluster.node(follower).inner, SOON).await;
    assert!(index.unwrap() >= written);
    cluster.memory_net().heal();
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn read_waits_for_a_failover_and_then_names_the_cause() {
    let cluster = Cluster::memory(3).up().await;
    let leader = cluster.leader().await;
    let follower = others(&cluster, &[leader])[0];
    let inner = &cluster.node(follower).inner;
    let failover = inner.timing.failover();
    cluster.memory_net().isolate(NodeId(follower));
    let index = {
        let mut read = Box::pin(read_index::round(inner, failover * 2));
        let early = tokio::time::timeout(failover / 2, &mut read).await;
        assert!(early.is_err(), "it must still wait: {early:?}");
        cluster.memory_net().heal();
        read.await
    };
    assert!(index.is_ok(), "{index:?}");
    cluster.memory_net().isolate(NodeId(follower));
    // The follower still knows its leader.
    let brief = read_index::round(inner, inner.timing.heartbeat).await;
    assert_eq!(brief, Err(holdfast_machine::Unavailable::NoQuorum));
    let began = tokio::time::Instant::now();
    assert!(read_index::round(inner, failover * 3).await.is_err());
    assert!((failover..failover * 2).contains(&began.elapsed()));
    cluster.memory_net().heal();
    cluster.down().await;
}

/// What a leader answers to a follower's round, whether or not they are connected.
async fn answer(cluster: &Cluster, leader: u64, follower: u64) -> Option<u64> {
    let vote = cluster.node(follower).inner.log.vote().unwrap();
    let request = pb::ReadIndexRequest {
        deadline_ms: 100,
        vote: Some(codec::vote(&codec::to_vote_bytes(&vote).unwrap())),
    };
    let inner = &cluster.node(leader).inner;
    let answer = read_index::serve(inner, &inner.raft().unwrap(), follower, request).await;
    match answer.unwrap().result {
        Some(pb::read_index_response::Result::Index(index)) => Some(index),
        _ => None,
    }
}

#[tokio::test(start_paused = true)]
async fn replaced_leader_is_not_confirmed_by_a_follower_of_the_new_one() {
    let cluster = Cluster::memory(3).up().await;
    let old = cluster.leader().await;
    cluster.memory_net().isolate(NodeId(old));
    let rest = others(&cluster, &[old]);
    let new = cluster.leader_among(&rest).await;
    cluster.put(new, "a", 1).await;
    for follower in rest {
        assert_eq!(answer(&cluster, old, follower).await, None);
    }
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn replaced_leader_of_five_is_not_confirmed_by_one_follower() {
    let cluster = Cluster::memory(5).up().await;
    let old = cluster.leader().await;
    let loyal = others(&cluster, &[old])[0];
    cluster.put(loyal, "a", 1).await;
    let rest = others(&cluster, &[old, loyal]);
    for other in &rest {
        for id in [old, loyal] {
            cluster.memory_net().cut_both(NodeId(id), NodeId(*other));
        }
    }
    let new = cluster.leader_among(&rest).await;
    cluster.put(new, "a", 2).await;
    assert_eq!(answer(&cluster, old, loyal).await, None);
    cluster.down().await;
}
