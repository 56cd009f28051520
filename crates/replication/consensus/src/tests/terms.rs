//! Forged terms. Every node stores the highest term that it is told, so after one near 2^64 there could never be another
//! election.

use super::cluster::{Cluster, SOON, eventually};
use crate::codec;
use crate::link::LinkError;
use crate::member::MemberInfo;
use crate::network::Network;
use crate::raft_types::{LeaderId, TypeConfig, Vote};
use holdfast_machine::Replica as _;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use openraft::errors::RPCError;
use openraft::network::RPCOption;
use openraft::raft::VoteRequest;
use openraft::{RaftNetworkFactory as _, RaftNetworkV2 as _};
use pb::request::Body as Ask;
use std::sync::Arc;

#[tokio::test(start_paused = true)]
async fn request_with_a_forged_term_is_refused() {
    let cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let before = cluster.node(leader).status().term;
    let forger = 1 + leader % 3;
    let vote = Some(pb::Vote {
        leader: Some(pb::LeaderId { term: u64::MAX, node: forger }),
        committed: true,
    });
    let append = pb::AppendRequest { vote, ..pb::AppendRequest::default() };
    let election =
        pb::VoteRequest { vote, leadership_transfer: true, ..pb::VoteRequest::default() };
    let link = &cluster.node(forger).inner.link;
    for request in [Ask::Append(append), Ask::Vote(election.clone()), Ask::PreVote(election)] {
        let answer = link.call(leader, Channel::Heartbeat, request, SOON).await;
        assert!(matches!(answer, Err(LinkError::Refused(_))), "{answer:?}");
    }
    cluster.put(forger, "a", 1).await;
    assert_eq!(cluster.node(leader).status().term, before);
    cluster.down().await;
}

/// Raft stores a higher term also if an answer contains it.
#[tokio::test(start_paused = true)]
async fn answer_with_a_forged_term_is_refused() {
    let vote = |term, node_id| Vote { leader_id: LeaderId { term, node_id }, committed: false };
    let mut cluster = Cluster::memory(3).stable().up().await;
    let leader = cluster.leader().await;
    let forger = 1 + leader % 3;
    cluster.stop(forger).await;
    let stores = cluster.open(forger).await;
    let forged = codec::vote_bytes(&vote(1 << 63, forger));
    stores.log.save_vote(forged, Box::new(|_| {})).unwrap();
    drop(stores);
    cluster.start(forger).await;
    let mut network = Network {
        peers: Arc::default(),
        log: Arc::clone(&cluster.node(leader).inner.log),
        link: Arc::clone(&cluster.node(leader).inner.link),
        fast_append: SOON,
        heartbeat: SOON,
    };
    let mut client = network.new_client(forger, &MemberInfo::default()).await;
    eventually("the answer is refused", async || {
        let request = VoteRequest::<TypeConfig>::new(vote(1, leader), None);
        let answer = client.pre_vote(request, RPCOption::new(SOON)).await;
        matches!(answer, Err(RPCError::Network(_)))
    })
    .await;
    cluster.put(leader, "a", 1).await;
    cluster.down().await;
}
