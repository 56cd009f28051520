//! Leaders that crash, are disconnected, or hand over.

use super::cluster::{Cluster, POLL, SOON, STABLE_TIMING, eventually};
use crate::codec;
use crate::inner::metrics;
use crate::leader_rank;
use holdfast_machine::{Outcome, ProposeError, Replica as _, Role};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::{Channel, Verdict};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_a_leader_crash() {
    let mut cluster = Cluster::memory(3).up().await;
    let leader = cluster.leader().await;
    let survivors: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for i in 0..50 {
        cluster.put(1 + i % 3, &format!("k{i}"), i).await;
    }
    cluster.crash(leader).await;
    // This write waits for the next leader.
    cluster.put(survivors[0], "after", 1).await;
    for i in 0..50 {
        for at in &survivors {
            assert_eq!(cluster.get(*at, &format!("k{i}")).await, Ok(Some(i)));
        }
    }
    cluster.start(leader).await;
    cluster.leader().await;
    assert_eq!(cluster.get(leader, "after").await, Ok(Some(1)));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn disconnected_leader_refuses_linearizable_reads() {
    let cluster = Cluster::memory(3).up().await;
    let old = cluster.leader().await;
    cluster.put(old, "a", 1).await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    cluster.memory_net().isolate(NodeId(old));
    let new = cluster.leader_among(&others).await;
    assert_ne!(new, old);
    cluster.put(new, "a", 2).await;
    let wait = Duration::from_secs(1);
    assert!(cluster.node(old).read_index(wait).await.is_err(), "it has no quorum");
    assert_eq!(cluster.local(old, "a"), Some(1), "the outdated value");
    let lost = cluster.try_put(old, "a", 9, wait).await;
    assert!(matches!(lost, Err(ProposeError::NotProposed(_) | ProposeError::Unknown(_))));
    let age = cluster.node(old).staleness_ms().expect("it was current before");
    assert!(age >= 500, "the reported age is too low: {age} ms");
    cluster.memory_net().heal();
    eventually("the old leader follows and reads the new value", async || {
        cluster.get(old, "a").await == Ok(Some(2))
    })
    .await;
    assert_eq!(cluster.node(old).status().role, Role::Follower);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn step_down_transfers_leadership_to_the_named_node() {
    let cluster = Arc::new(Cluster::memory(3).stable().up().await);
    let leader = cluster.leader().await;
    let target = 1 + leader % 3;
    let bystander = 1 + target % 3;
    let (stop, worst_us) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writer = {
        let (cluster, stop, worst) =
            (Arc::clone(&cluster), Arc::clone(&stop), Arc::clone(&worst_us));
        tokio::spawn(async move {
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                let start = Instant::now();
                cluster.put(bystander, "k", count).await;
                let took = u64::try_from(start.elapsed().as_micros()).unwrap();
                worst.fetch_max(took, Ordering::Relaxed);
                count += 1;
            }
            count
        })
    };
    // There and back, through a follower.
    for to in [target, leader] {
        cluster.node(bystander).step_down(Some(NodeId(to)), SOON).await.unwrap();
        assert_eq!(cluster.leader().await, to);
    }
    stop.store(true, Ordering::Relaxed);
    assert!(writer.await.unwrap() > 0);
    let worst = Duration::from_micros(worst_us.load(Ordering::Relaxed));
    assert!(worst < STABLE_TIMING.election_min, "a write waited for {worst:?}");
    // Without a name, the leader chooses the target.
    cluster.node(bystander).step_down(None, SOON).await.unwrap();
    assert_ne!(cluster.leader().await, leader);
    Arc::into_inner(cluster).expect("the writer is done").down().await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_receives_nothing_is_replaced() {
    let cluster = Arc::new(Cluster::memory(3).up().await);
    let old = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    let stop = Arc::new(AtomicBool::new(false));
    // It always has entries to send. They must not keep the others from electing a leader.
    let writer = {
        let (cluster, stop) = (Arc::clone(&cluster), Arc::clone(&stop));
        tokio::spawn(async move {
            let mut pace = tokio::time::interval(POLL);
            while !stop.load(Ordering::Relaxed) {
                pace.tick().await;
                let _ = cluster.try_put(old, "k", 1, Duration::from_millis(200)).await;
            }
        })
    };
    for other in &others {
        cluster.memory_net().cut(NodeId(*other), NodeId(old));
    }
    let start = Instant::now();
    let leader = cluster.leader_among(&others).await;
    let outage = start.elapsed();
    assert!(outage < Duration::from_secs(3), "took {outage:?}");
    cluster.put(leader, "a", 1).await;
    stop.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    Arc::into_inner(cluster).expect("the writer is done").down().await;
}

/// Leaves the leader alone with an entry that only it has, until it pauses. The pause is longer than [`SOON`], and the
/// follower that returns cannot be elected.
async fn follower_returns_during_a_pause(during_transfer: bool) {
    let mut cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let follower = 1 + leader % 3;
    cluster.crash(1 + follower % 3).await;
    cluster.crash(follower).await;
    let write = cluster.try_put(leader, "a", 1, Duration::from_millis(200));
    assert!(write.await.is_err());
    let inner = Arc::clone(&cluster.node(leader).inner);
    let raft = inner.raft().expect("it runs");
    let has_entry =
        || metrics(&raft).last_log_index > metrics(&raft).last_applied.map(|id| id.index);
    eventually("the leader has the entry", async || has_entry()).await;
    if during_transfer {
        raft.trigger().transfer_leader(follower).await.expect("it runs");
    }
    let is_paused = async || !inner.link.gate.is_open(Instant::now());
    eventually("the leader pauses", is_paused).await;
    cluster.start(follower).await;
    eventually("the entry is committed", async || !has_entry()).await;
    assert_eq!(cluster.local(leader, "a"), Some(1));
    drop((inner, raft));
    for id in [leader, follower] {
        cluster.crash(id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn paused_leader_sends_again_when_a_quorum_answers() {
    tokio::join!(follower_returns_during_a_pause(false), follower_returns_during_a_pause(true));
}

#[tokio::test(start_paused = true)]
async fn five_nodes_tolerate_two_failures() {
    let mut cluster = Cluster::memory(5).up().await;
    let leader = cluster.leader().await;
    let other = 1 + leader % 5;
    cluster.crash(leader).await;
    cluster.crash(other).await;
    let left = *cluster.nodes.keys().next().unwrap();
    cluster.put(left, "a", 1).await;
    // With three nodes down, reads and writes fail.
    let third = *cluster.nodes.keys().find(|id| **id != left).unwrap();
    cluster.crash(third).await;
    let wait = Duration::from_millis(800);
    assert!(cluster.node(left).read_index(wait).await.is_err());
    assert!(cluster.try_put(left, "a", 2, wait).await.is_err());
    cluster.start(other).await;
    eventually("three of five write again", async || {
        cluster.try_put(left, "b", 3, Duration::from_secs(2)).await.is_ok()
    })
    .await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn repeated_proposal_is_applied_once() {
    let cluster = Cluster::memory(3).up().await;
    let leader = cluster.leader().await;
    let via = 1 + leader % 3;
    cluster.put(via, "a", 1).await;
    let lost = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&lost);
    cluster.memory_net().filter(move |passage| {
        let answer = passage.channel == Some(Channel::Forward) && passage.answer;
        if answer && !seen.swap(true, Ordering::Relaxed) {
            return Verdict::Lose;
        }
        Verdict::Deliver
    });
    let before = cluster.node(leader).status().last_index;
    // Without deduplication, the second proposal would conflict with the first.
    let written = cluster.try_put(via, "a", 2, SOON).await;
    assert!(matches!(written, Ok(Outcome::Applied { .. })), "{written:?}");
    assert!(lost.load(Ordering::Relaxed), "the answer was lost");
    assert!(cluster.node(leader).status().last_index >= before + 2, "it was proposed twice");
    assert_eq!(cluster.get(via, "a").await, Ok(Some(2)));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn sealed_leader_hands_over_to_an_unsealed_voter_once() {
    let cluster = Cluster::memory(3).stable().up().await;
    let sealed = cluster.leader().await;
    let unsealed = 1 + sealed % 3;
    cluster.node(unsealed).set_unsealed(true);
    cluster.wait_for_role(unsealed, Role::Leader).await;
    assert_eq!(cluster.leader().await, unsealed);

    // The others are unsealed too: none of them suits better than the present leader.
    let term = cluster.node(unsealed).status().term;
    let inner = &cluster.node(unsealed).inner;
    let raft = inner.raft().unwrap();
    for id in cluster.ids() {
        cluster.node(id).set_unsealed(true);
        eventually("the leader knows that the node is unsealed", async || {
            id == unsealed || inner.peers.get(id).is_some_and(|view| view.unsealed)
        })
        .await;
        assert_eq!(leader_rank::higher_ranked(inner, &raft), None);
    }
    let status = cluster.node(unsealed).status();
    assert_eq!((status.role, status.term), (Role::Leader, term));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn sealed_leader_keeps_leadership_if_the_unsealed_voter_lags() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let lagging = 1 + leader % 3;
    let inner = &cluster.node(leader).inner;
    let raft = inner.raft().unwrap();
    // Its pings are answered, but it gets no entries.
    cluster.memory_net().filter(move |passage| {
        let log = passage.channel == Some(Channel::Log) && passage.to == NodeId(lagging);
        if log { Verdict::Lose } else { Verdict::Deliver }
    });
    cluster.put_many(leader, 1_100).await;
    cluster.node(lagging).set_unsealed(true);
    eventually("the leader knows that the node is unsealed", async || {
        inner.peers.get(lagging).is_some_and(|view| view.unsealed)
    })
    .await;
    assert_eq!(leader_rank::higher_ranked(inner, &raft), None);
    cluster.memory_net().heal();
    cluster.wait_for_role(lagging, Role::Leader).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn best_ranked_voter_that_answers_stands_first() {
    let mut cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let (low, high) = (others[0], others[1]);
    let ahead = |cluster: &Cluster, at: u64, other: u64| {
        leader_rank::competitors(&cluster.node(at).inner, &[other]).0
    };
    eventually("the higher id is first", async || {
        (ahead(&cluster, low, high), ahead(&cluster, high, low)) == (1, 0)
    })
    .await;
    for id in [leader, low] {
        cluster.node(id).set_unsealed(true);
    }
    eventually("the unsealed voter is first", async || {
        (ahead(&cluster, low, high), ahead(&cluster, high, low)) == (0, 1)
    })
    .await;
    cluster.crash(low).await;
    let is_first = async || ahead(&cluster, high, low) == 0;
    eventually("the lost voter no longer counts", is_first).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn voters_on_a_starved_machine_keep_a_leader_that_is_late() {
    let cluster = Cluster::memory(3).up().await;
    for node in cluster.nodes.values() {
        let now = Instant::now();
        node.inner.patience.observe(Duration::from_secs(1), now);
    }
    let leader = cluster.leader().await;
    let follower = cluster.node(1 + leader % 3);
    // A node reports no staleness before it has been current.
    follower.read_index(SOON).await.unwrap();
    eventually("the follower is current", async || follower.staleness_ms().is_some()).await;
    let term = follower.status().term;
    cluster.memory_net().isolate(NodeId(leader));
    let is_silent = async || follower.staleness_ms() > Some(900);
    eventually("three election timeouts of silence", is_silent).await;
    cluster.memory_net().heal();
    cluster.put(leader, "a", 1).await;
    assert_eq!(follower.status().term, term);
    cluster.down().await;
}

/// Each answer takes two heartbeat intervals.
#[tokio::test(start_paused = true)]
async fn late_answers_to_heartbeats_confirm_the_leader() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    cluster.memory_net().filter(|packet| match packet.answer {
        true => Verdict::Delay(STABLE_TIMING.heartbeat * 2),
        false => Verdict::Deliver,
    });
    assert_eq!(cluster.get(leader, "a").await, Ok(None));
    cluster.down().await;
}

/// The voter has not got the leader's announcement of the transfer.
#[tokio::test(start_paused = true)]
async fn only_a_transfer_to_a_later_term_overrides_the_lease_of_a_voter() {
    let cluster = Cluster::memory(3).stable().up().await;
    cluster.lead(1).await;
    cluster.put(2, "a", 1).await;
    let mut last = metrics(&cluster.node(2).inner.raft().unwrap()).local_committed.unwrap();
    last.index += 100;
    let now = last.leader_id.term;
    for (term, leadership_transfer, granted) in
        [(now + 1, false, false), (now, true, false), (now + 1, true, true)]
    {
        let request = pb::request::Body::Vote(pb::VoteRequest {
            vote: Some(pb::Vote { leader: Some(pb::LeaderId { term, node: 3 }), committed: false }),
            last: Some(codec::log_id(&last)),
            leadership_transfer,
            ..pb::VoteRequest::default()
        });
        let link = &cluster.node(3).inner.link;
        let answer = link.call(2, Channel::Heartbeat, request, SOON).await;
        assert!(
            matches!(&answer, Ok(pb::response::Body::Vote(vote)) if vote.granted == granted),
            "term {term}: {answer:?}"
        );
    }
    cluster.down().await;
}
