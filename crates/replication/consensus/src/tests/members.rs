//! Membership changes while a node is away, and interrupted ones.

use super::cluster::{Cluster, SOON, eventually};
use crate::inner::Inner;
use crate::members::{MemberChange, MembersError};
use crate::start;
use crate::status::status;
use crate::unknown_peers;
use holdfast_machine::{Replica as _, Unavailable};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::{Channel, Packet, PeerState, Verdict};
use holdfast_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Node 3 is down while node 4 is added and node 1 removed. Then 1 and 2 stop. Node 3 knows no running member, and node
/// 4 needs it for a quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_accepts_a_leader_added_while_it_was_down() {
    let (mut cluster, fourth) = Cluster::quic(4).up_without_last().await;
    cluster.put(1, "a", 1).await;
    cluster.stop(3).await;
    cluster.start(4).await;
    let via = cluster.leader_among(&[1, 2]).await;
    cluster.change(via, MemberChange::Add(fourth)).await;
    cluster.change(via, MemberChange::Promote(NodeId(4))).await;
    eventually("node 4 is a voter", async || {
        cluster.node(4).status().members.iter().any(|member| member.id == NodeId(4) && member.voter)
    })
    .await;
    cluster.change(2, MemberChange::Remove(NodeId(1))).await;
    eventually("the removal is recorded", async || {
        let record = crate::records::get(&cluster.node(4).inner, 1).unwrap();
        record.is_some_and(|record| record.removed)
    })
    .await;
    cluster.put(4, "b", 2).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.start(3).await;
    cluster.leader().await;
    assert_eq!(cluster.get(3, "b").await, Ok(Some(2)));
    cluster.put(3, "c", 3).await;

    // A node without a leader still refuses a node that it knows to be removed.
    cluster.stop(4).await;
    eventually("node 3 has no leader", async || {
        unknown_peers::has_no_leader(&cluster.node(3).inner)
    })
    .await;
    cluster.start(1).await;
    eventually("the removed node is refused", async || {
        let peers = cluster.node(1).inner.link.transport.status();
        let refused = peers.iter().find(|peer| peer.id == NodeId(3));
        let why = refused.and_then(|peer| peer.last_error.clone());
        why.is_some_and(|why| why.contains("not a member"))
    })
    .await;
    let state = cluster.node(3).inner.link.transport.peer_state(NodeId(1));
    assert_eq!(state, None::<PeerState>);
    unknown_peer_has_few_rights(&cluster.node(3).inner);
    cluster.down().await;
}

/// A node without a leader accepts an unknown peer, for replication and elections only.
fn unknown_peer_has_few_rights(lost: &Inner) {
    use pb::request::Body as Ask;
    let from = "127.0.0.1:1".parse().unwrap();
    for id in [1, 9] {
        unknown_peers::on_unknown_peer(lost, id, from);
    }
    let accepted = unknown_peers::current(lost, &BTreeSet::new());
    assert!(!accepted.contains_key(&1), "node 1 was removed");
    assert!(accepted.contains_key(&9));
    // It may have opened a stream while it was a member.
    let append = Ask::Append(pb::AppendRequest::default());
    assert!(!unknown_peers::is_allowed(lost, 1, &append), "removed");
    let may = |body: Ask| unknown_peers::is_allowed(lost, 9, &body);
    assert!(may(Ask::Ping(pb::PingRequest::default())));
    assert!(may(Ask::Append(pb::AppendRequest::default())));
    let vote = |leadership_transfer| {
        Ask::Vote(pb::VoteRequest { leadership_transfer, ..pb::VoteRequest::default() })
    };
    assert!(may(vote(false)) && !may(vote(true)));
    assert!(!may(Ask::Members(pb::MembersRequest::default())));
    assert!(!may(Ask::Propose(pb::ProposeRequest::default())));
    assert!(!may(Ask::Join(pb::JoinRequest::default())));
    assert!(!may(Ask::StepDown(pb::StepDownRequest::default())));
    assert!(unknown_peers::is_allowed(lost, 4, &Ask::StepDown(pb::StepDownRequest::default())));
}

/// Its certificate could be stolen. The configuration still lists it, and so does the state after a crash.
#[tokio::test(start_paused = true)]
async fn restarted_node_refuses_a_removed_one() {
    let mut cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let (removed, restarted) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.stop(removed).await;
    let removal = MemberChange::Remove(NodeId(removed));
    cluster.change(leader, removal).await;
    eventually("the removal is recorded", async || {
        let record = crate::records::get(&cluster.node(restarted).inner, removed);
        record.unwrap().is_some_and(|record| record.removed)
    })
    .await;
    let crashed = cluster.image(restarted);
    for id in [restarted, leader] {
        cluster.stop(id).await;
    }
    cluster.restore(restarted, &crashed);

    // Before Raft runs.
    let options = cluster.options(restarted).await;
    assert_eq!(options.members.len(), 3);
    let transport = Arc::clone(&options.transport);
    let (starting, _rounds, tasks) = start::serve_peers(options);
    eventually("the node has its peers", async || transport.peer_state(NodeId(leader)).is_some())
        .await;
    assert_eq!(transport.peer_state(NodeId(removed)), None::<PeerState>);
    // The shares of an unsealing are sent to the members in the status.
    let members = status(&starting).members;
    assert!(members.iter().all(|member| member.id != NodeId(removed)));
    drop(tasks);
    transport.close().await;
    drop((starting, transport));

    // While it has no leader, and cannot know that the removal is committed.
    cluster.start(restarted).await;
    let inner = &cluster.node(restarted).inner;
    eventually("Raft knows the members", async || !inner.members_committed().is_empty()).await;
    assert!(!inner.is_known(removed));
    let append = pb::request::Body::Append(pb::AppendRequest::default());
    assert!(!unknown_peers::is_allowed(inner, removed, &append));
    cluster.down().await;
}

/// The new node learns of a leader that has no quorum and cannot answer it. Then that leader stops for good.
#[tokio::test(start_paused = true)]
async fn new_node_joins_although_a_configured_one_is_down() {
    let mut cluster = Cluster::memory(4);
    let fourth = cluster.members.pop().unwrap();
    cluster = cluster.up().await;
    let first = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != first).collect();
    for id in &others {
        cluster.stop(*id).await;
    }
    // The node that will stop comes first in the configuration.
    cluster.members.sort_by_key(|member| member.id.0 != first);
    cluster.members.push(fourth.clone());
    cluster.start(4).await;
    eventually("node 4 knows the first leader", async || {
        let view = cluster.node(4).inner.peers.get(first);
        view.and_then(|view| view.leader) == Some(first)
    })
    .await;
    cluster.stop(first).await;
    cluster.members.pop();
    for id in &others {
        cluster.start(*id).await;
    }
    let via = cluster.leader_among(&others).await;
    cluster.change(via, MemberChange::Add(fourth)).await;
    eventually("node 4 takes part", async || cluster.node(4).read_index(SOON).await.is_ok()).await;
    cluster.put(4, "a", 1).await;
    cluster.down().await;
}

/// A former leader wrote only the joint configuration.
#[tokio::test(start_paused = true)]
async fn leader_finishes_an_interrupted_membership_change() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let raft = cluster.node(leader).inner.raft().unwrap();
    let follower = 1 + leader % 3;
    let rest: BTreeSet<u64> = [1, 2, 3].into_iter().filter(|id| *id != follower).collect();
    let now = crate::inner::metrics(&raft).membership_config;
    let nodes: BTreeMap<u64, _> =
        now.membership().nodes().map(|(id, info)| (*id, info.clone())).collect();
    let joint = openraft::Membership::new(vec![BTreeSet::from([1, 2, 3]), rest], nodes).unwrap();
    let written = raft.append_membership(joint, openraft::EntryPayload::Blank, []).await;
    written.expect("the first half is written");
    eventually("the change is complete and the node is a learner", async || {
        let members = cluster.node(leader).members().unwrap();
        members.settled && members.all.get(&follower) == Some(&false)
    })
    .await;
    cluster.put(follower, "a", 1).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn demotion_that_would_lose_the_quorum_is_refused() {
    let mut cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let (down, up) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.crash(down).await;
    let change = |change| cluster.node(leader).change_members(change, SOON);
    eventually("the crashed node has not answered for a while", async || {
        let members = cluster.node(leader).status().members;
        let silent = members.iter().find(|member| member.id == NodeId(down));
        silent.and_then(|member| member.last_contact_ms) > Some(4_500)
    })
    .await;
    let refused = change(MemberChange::Demote(NodeId(up))).await;
    assert!(
        matches!(&refused, Err(MembersError::Refused(text)) if text.contains("too few")),
        "{refused:?}"
    );
    // The crashed node can be removed. The other two are a quorum of the rest.
    change(MemberChange::Remove(NodeId(down))).await.unwrap();
    cluster.put(up, "a", 1).await;
    cluster.down().await;
}

/// A removed leader must commit its own removal. So the followers must keep it as a peer until then, not only until
/// they have the entry.
#[tokio::test(start_paused = true)]
async fn removed_leader_commits_its_own_removal() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    // Longer than the interval at which a node updates its peers, and shorter than the deadline of an append request.
    let late = |passage: &Packet| match (passage.channel, passage.answer) {
        (Some(Channel::Log), true) => Verdict::Delay(Duration::from_millis(150)),
        _ => Verdict::Deliver,
    };
    cluster.memory_net().filter(late);
    let change = MemberChange::Remove(NodeId(leader));
    let removed = cluster.node(leader).change_members(change, SOON).await;
    assert_eq!(removed, Ok(()));
    cluster.memory_net().heal();
    cluster.down().await;
}

/// A new leader has no acknowledgements yet. A membership change waits for them.
#[tokio::test(start_paused = true)]
async fn membership_change_waits_for_acknowledgements() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let late = 1 + leader % 3;
    let mute = move |passage: &Packet| match (passage.channel, passage.answer) {
        (Some(Channel::Log | Channel::Heartbeat), true) if passage.from == NodeId(late) => {
            Verdict::Lose
        }
        _ => Verdict::Deliver,
    };
    cluster.memory_net().filter(mute);
    eventually("its last acknowledgement is too old", async || {
        let members = cluster.node(leader).status().members;
        let silent = members.iter().find(|member| member.id == NodeId(late));
        silent.and_then(|member| member.last_contact_ms) > Some(3_500)
    })
    .await;
    let change = MemberChange::Remove(NodeId(leader));
    // Twice the usual wait: earlier messages to the slow node must time out first.
    let mut removal = Box::pin(cluster.node(leader).change_members(change, 2 * SOON));
    let early = tokio::time::timeout(Duration::from_millis(200), &mut removal).await;
    assert!(early.is_err(), "the change did not wait: {early:?}");
    cluster.memory_net().heal();
    assert_eq!(removal.await, Ok(()));
    cluster.down().await;
}

/// Another change is written between the check and the write of this one.
#[tokio::test(start_paused = true)]
async fn membership_change_fails_after_a_concurrent_one() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    let raft = node.inner.raft().unwrap();
    let (demoted, removed) = (1 + leader % 3, 1 + (leader + 1) % 3);
    let seen = crate::inner::metrics(&raft);
    let demotion = MemberChange::Demote(NodeId(demoted));
    assert_eq!(node.change_members(demotion, SOON).await, Ok(()));
    let before = node.members().unwrap();
    let removal = openraft::ChangeMembers::RemoveVoters(BTreeSet::from([removed]));
    let written = crate::members::write(&raft, &seen, removal, false).await;
    let lost = MembersError::Unavailable(Unavailable::NoLeader);
    assert_eq!(written, Err(lost));
    let after = node.members().unwrap();
    assert_eq!(after.all, before.all);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn refusal_of_a_membership_change_is_forwarded() {
    let cluster = Cluster::memory(3).stable().up().await;
    let follower = 1 + cluster.leader().await % 3;
    let change = MemberChange::Remove(NodeId(9));
    let refused = cluster.node(follower).change_members(change, SOON).await;
    assert!(
        matches!(&refused, Err(MembersError::Refused(text)) if text.contains("no member")),
        "{refused:?}"
    );
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn voter_is_removed_through_a_joint_configuration() {
    let cluster = Cluster::memory(3).stable().up().await;
    cluster.lead(1).await;
    cluster.change(1, MemberChange::Remove(NodeId(3))).await;
    let log = cluster.node(1).inner.log.read(0, u64::MAX, usize::MAX);
    let mut memberships = Vec::new();
    for (_, bytes) in log.unwrap() {
        let entry = crate::codec::to_entry_bytes(bytes).unwrap();
        if let openraft::EntryPayload::Membership(one) = entry.payload {
            memberships.push((one.get_joint_config().clone(), one.nodes().count()));
        }
    }
    let (old, new) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2]));
    assert_eq!(memberships[1..], [(vec![old, new.clone()], 3), (vec![new], 2)]);
    cluster.down().await;
}
