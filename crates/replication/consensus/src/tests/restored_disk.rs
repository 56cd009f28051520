//! Nodes whose disk was restored from an older image. They are quarantined, and until then neither give nor get votes.

use super::cluster::{Cluster, SOON, eventually};
use crate::link::LinkError;
use crate::members::MemberChange;
use crate::{codec, quarantine, vote_guard};
use holdfast_machine::{Replica as _, Role};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use holdfast_types::StoreId;
use openraft::raft::VoteRequest;
use pb::request::Body as Ask;
use pb::response::Body as Answer;

#[tokio::test(start_paused = true)]
async fn follower_with_restored_disk_is_quarantined() {
    let mut cluster = Cluster::memory(3).up().await;
    let leader = cluster.leader().await;
    let victim = 1 + leader % 3;
    cluster.put(leader, "a", 1).await;
    cluster.node(victim).read_index(SOON).await.unwrap();
    cluster.stop(victim).await;
    let image = cluster.image(victim);
    cluster.start(victim).await;
    cluster.leader().await;
    for i in 0..5 {
        cluster.put(victim, "a", i).await;
    }
    cluster.stop(victim).await;
    cluster.restore(victim, &image);
    cluster.start(victim).await;
    is_quarantined(&cluster, victim).await;
    cluster.put(leader, "b", 1).await;
    assert_eq!(cluster.node(leader).status().role, Role::Leader);
    cluster.down().await;
}

/// Restarts a former leader with an older image of its disk. Returns its node id, its store, and the last batch that it
/// had reported as durable.
async fn restore_former_leader(cluster: &mut Cluster) -> (u64, StoreId, u64) {
    let first = cluster.leader().await;
    let victim = 1 + first % 3;
    cluster.put(first, "a", 1).await;
    cluster.stop(victim).await;
    let image = cluster.image(victim);
    cluster.start(victim).await;
    cluster.leader().await;
    cluster.put(victim, "a", 2).await;
    cluster.lead(victim).await;
    for i in 0..5 {
        cluster.put(victim, "a", i).await;
    }
    let own = &cluster.node(victim).inner;
    let (store, reported) = (own.link.store_id, own.log.batches().durable);
    for id in (1..=3).filter(|id| *id != victim) {
        has_report(cluster, id, (victim, store, reported)).await;
    }
    cluster.stop(victim).await;
    let leader = cluster.leader().await;
    cluster.put(leader, "b", 1).await;
    cluster.restore(victim, &image);
    cluster.start(victim).await;
    (victim, store, reported)
}

/// Waits until a node has another one's durability report.
async fn has_report(cluster: &Cluster, id: u64, (of, store, reported): (u64, StoreId, u64)) {
    eventually("the node has the report", async || {
        let reports = &cluster.node(id).inner.link.durability;
        reports.of_other_processes(of, store, 0) >= reported
    })
    .await;
}

/// Waits until a node is quarantined because it lost entries.
async fn is_quarantined(cluster: &Cluster, id: u64) {
    cluster.wait_for_role(id, Role::Quarantined).await;
    let trouble = cluster.node(id).status().trouble().unwrap();
    assert!(trouble.contains("lost entries"), "{trouble}");
}

/// It was the leader itself, so no leader knows its acknowledgements. But its peers have its durability reports.
#[tokio::test(start_paused = true)]
async fn former_leader_with_restored_disk_is_quarantined() {
    let mut cluster = Cluster::memory(3).up().await;
    let (victim, ..) = restore_former_leader(&mut cluster).await;
    is_quarantined(&cluster, victim).await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != victim).collect();
    let leader = cluster.leader_among(&others).await;
    cluster.put(leader, "b", 2).await;
    assert_eq!(cluster.node(leader).status().role, Role::Leader);
    cluster.down().await;
}

/// A quarantined node keeps reporting the batch that it lost, so restarted peers learn of it again.
#[tokio::test(start_paused = true)]
async fn quarantine_survives_a_rolling_restart() {
    let mut cluster = Cluster::memory(3).up().await;
    let (victim, store, reported) = restore_former_leader(&mut cluster).await;
    is_quarantined(&cluster, victim).await;
    for id in (1..=3).filter(|id| *id != victim) {
        cluster.stop(id).await;
        cluster.start(id).await;
        has_report(&cluster, id, (victim, store, reported)).await;
    }
    cluster.stop(victim).await;
    cluster.start(victim).await;
    is_quarantined(&cluster, victim).await;
    cluster.down().await;
}

/// The vote request that a candidate would send.
fn request(cluster: &Cluster, candidate: u64, receiver: u64) -> pb::VoteRequest {
    let leader = pb::LeaderId { term: 1, node: candidate };
    let vote = pb::Vote { leader: Some(leader), committed: false };
    let vote = codec::to_vote(Some(&vote)).unwrap();
    let link = &cluster.node(candidate).inner.link;
    vote_guard::request(link, receiver, &VoteRequest::new(vote, None))
}

/// Sends a pre-vote request, which changes no state.
async fn pre_vote(
    cluster: &Cluster,
    (candidate, receiver): (u64, u64),
    request: pb::VoteRequest,
) -> Result<Answer, LinkError> {
    let link = &cluster.node(candidate).inner.link;
    let body = Ask::PreVote(request);
    link.call(receiver, Channel::Heartbeat, body, SOON).await
}

/// Returns a follower and the leader, which has the follower's durability report, with the follower's store and the
/// reported batch.
async fn follower_with_report(cluster: &Cluster) -> ((u64, u64), StoreId, u64) {
    let leader = cluster.leader().await;
    let follower = 1 + leader % 3;
    cluster.put(leader, "a", 1).await;
    cluster.node(follower).read_index(SOON).await.unwrap();
    let own = &cluster.node(follower).inner;
    let (store, reported) = (own.link.store_id, own.log.batches().durable);
    has_report(cluster, leader, (follower, store, reported)).await;
    ((follower, leader), store, reported)
}

/// A report of an earlier process about a batch that the store does not have.
fn report_of_lost_batch(store: StoreId, reported: u64) -> pb::Told {
    pb::Told {
        store_id: store.0.to_vec().into(),
        promise: Some(pb::Promise { life: 7, batch: reported + 1000 }),
    }
}

/// The node may get the request before its first ping is answered. The request itself carries the report.
#[tokio::test(start_paused = true)]
async fn vote_request_quarantines_a_voter_that_lost_data() {
    let cluster = Cluster::memory(3).up().await;
    let ((follower, candidate), store, reported) = follower_with_report(&cluster).await;
    let mut request = request(&cluster, candidate, follower);
    let told = request.told.last().unwrap();
    let batch = told.promise.as_ref().unwrap().batch;
    assert!(told.store_id[..] == store.0 && batch >= reported);
    // Reports of the running process and of another data directory do not count.
    request.told.last_mut().unwrap().promise.as_mut().unwrap().batch += 1000;
    let elsewhere = report_of_lost_batch(StoreId([9; 16]), reported);
    request.told.push(elsewhere);
    let answer = pre_vote(&cluster, (candidate, follower), request.clone()).await;
    assert!(matches!(answer, Ok(Answer::Vote(_))), "{answer:?}");
    request.told.push(report_of_lost_batch(store, reported));
    let answer = pre_vote(&cluster, (candidate, follower), request).await;
    assert!(matches!(answer, Err(LinkError::Refused(_))), "{answer:?}");
    is_quarantined(&cluster, follower).await;
    cluster.down().await;
}

/// An unknown peer gets no vote, and no node is quarantined because of what it reports.
#[tokio::test(start_paused = true)]
async fn report_of_unknown_peer_quarantines_no_node() {
    let cluster = Cluster::memory(3).up().await;
    let ((follower, leader), store, reported) = follower_with_report(&cluster).await;
    let inner = &cluster.node(follower).inner;
    let mut request = request(&cluster, leader, follower);
    request.told = vec![report_of_lost_batch(store, reported)];
    let unknown = 9;
    let refused = vote_guard::check(inner, (unknown, None), &request);
    assert!(refused.is_err());
    assert_eq!(cluster.node(follower).status().role, Role::Follower);
    let own = inner.link.durability.own(&inner.log).batch;
    assert!(own < reported + 1000, "the report was remembered");
    cluster.down().await;
}

/// Also to a member that was added later and is not in its configuration.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quarantined_node_reports_to_its_last_members() {
    let (mut cluster, fourth) = Cluster::quic(4).up_without_last().await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    cluster.start(4).await;
    cluster.change(leader, MemberChange::Add(fourth)).await;
    let ((follower, _), store, reported) = follower_with_report(&cluster).await;
    eventually("the follower knows node 4", async || {
        cluster.node(follower).inner.members().contains_key(&4)
    })
    .await;
    let inner = &cluster.node(follower).inner;
    let known = inner.members();
    quarantine::enter(inner, quarantine::LOST_ENTRIES);
    assert!(inner.raft().is_err());
    assert_eq!(inner.members(), known);
    cluster.stop(4).await;
    cluster.start(4).await;
    has_report(&cluster, 4, (follower, store, reported)).await;
    cluster.down().await;
}

/// It may request votes before its first ping is answered.
#[tokio::test(start_paused = true)]
async fn candidate_that_lost_data_gets_no_vote() {
    let cluster = Cluster::memory(3).up().await;
    let ((candidate, receiver), ..) = follower_with_report(&cluster).await;
    let valid = request(&cluster, candidate, receiver);
    let answer = pre_vote(&cluster, (candidate, receiver), valid.clone()).await;
    assert!(matches!(answer, Ok(Answer::Vote(_))), "{answer:?}");
    // A new process of the same data directory that lacks the batch reported by the present one.
    let began = pb::Promise { life: valid.began_with.unwrap().life.wrapping_add(1), batch: 0 };
    let restored = pb::VoteRequest { began_with: Some(began), ..valid };
    let answer = pre_vote(&cluster, (candidate, receiver), restored).await;
    assert!(matches!(answer, Err(LinkError::Refused(_))), "{answer:?}");
    cluster.down().await;
}
