//! Recovery from the loss of a majority.

use super::cluster::{Cluster, eventually};
use crate::peers::PingReply;
use crate::recovery;
use holdfast_machine::{Replica as _, Role};
use holdfast_proto::peer::v1 as pb;
use std::time::Duration;

/// The plan of the node with the most complete log, once it has noticed that there is no majority.
async fn plan(cluster: &Cluster, among: &[u64]) -> (u64, String) {
    let mut found = None;
    eventually("a plan", async || {
        let plans = among.iter().filter_map(|id| {
            let plan = cluster.node(*id).plan_recovery().ok()?;
            // One that has just crashed still counts for a while.
            let staying = plan.members.iter().filter(|member| member.stays);
            staying.map(|member| member.id.0).eq(among.iter().copied()).then_some((*id, plan.id))
        });
        found = plans.min();
        found.is_some()
    })
    .await;
    found.unwrap()
}

#[tokio::test(start_paused = true)]
async fn survivors_form_a_new_cluster_and_shut_out_the_others() {
    let mut cluster = Cluster::memory(5).up().await;
    for i in 0..20 {
        cluster.put(1 + i % 5, &format!("k{i}"), i).await;
    }
    assert!(cluster.node(4).plan_recovery().is_err(), "it has a leader");
    for id in [1, 2, 3] {
        cluster.crash(id).await;
    }
    let (id, approved) = plan(&cluster, &[4, 5]).await;
    assert!(cluster.node(id).recover("another plan".to_owned()).await.is_err());
    cluster.node(id).recover(approved).await.unwrap();
    for i in 0..20 {
        for at in [4, 5] {
            assert_eq!(cluster.get(at, &format!("k{i}")).await, Ok(Some(i)));
        }
    }
    eventually("both to vote", async || {
        let members = cluster.node(id).members().unwrap();
        members.settled && members.all == [(4, true), (5, true)].into()
    })
    .await;
    cluster.put(9 - id, "new", 1).await;

    // The lost nodes come back. They have a majority of the old cluster.
    for id in [1, 2, 3] {
        cluster.start(id).await;
    }
    for id in [1, 2, 3] {
        cluster.wait_for_role(id, Role::Quarantined).await;
    }
    cluster.put(4, "new", 2).await;
    assert_eq!(cluster.get(5, "new").await, Ok(Some(2)));

    // They stay out when nobody can tell them.
    for id in cluster.ids() {
        cluster.stop(id).await;
    }
    for id in [1, 2, 3] {
        cluster.start(id).await;
        let status = cluster.node(id).status();
        assert_eq!(status.role, Role::Quarantined);
        let trouble = status.trouble().unwrap();
        assert!(trouble.contains("recovered without") && trouble.contains("cluster invite"));
    }
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn restart_completes_an_interrupted_recovery() {
    let mut cluster = Cluster::memory(3).up().await;
    cluster.put(3, "a", 1).await;
    for id in [1, 2] {
        cluster.crash(id).await;
    }
    let (_, approved) = plan(&cluster, &[3]).await;
    let written = recovery::change_log(&cluster.node(3).inner, &approved).await;
    assert_eq!(written.unwrap().left_behind.len(), 2);
    cluster.crash(3).await;
    cluster.start(3).await;
    assert_eq!(cluster.get(3, "a").await, Ok(Some(1)));
    cluster.put(3, "a", 2).await;
    cluster.start(1).await;
    cluster.wait_for_role(1, Role::Quarantined).await;
    cluster.down().await;
}

/// The only node that is left has no vote.
#[tokio::test(start_paused = true)]
async fn member_without_vote_can_recover_the_cluster() {
    let mut cluster = Cluster::memory(4)
        .with_options(|options| {
            options.learners.insert(holdfast_types::NodeId(4));
        })
        .up()
        .await;
    cluster.put(4, "a", 1).await;
    for id in [1, 2, 3] {
        cluster.crash(id).await;
    }
    let (_, approved) = plan(&cluster, &[4]).await;
    cluster.node(4).recover(approved).await.unwrap();
    cluster.put(4, "a", 2).await;
    cluster.stop(4).await;
    cluster.start(4).await;
    assert_eq!(cluster.get(4, "a").await, Ok(Some(2)));
    cluster.down().await;
}

/// The first leader of the new cluster gets a higher term than any node that is left.
#[tokio::test(start_paused = true)]
async fn member_with_a_forged_term_counts_as_lost() {
    let mut cluster = Cluster::memory(3).up().await;
    let store_id = cluster.node(1).inner.link.store_id;
    // Node 3 can know the leader before it has a log, and could not recover then.
    assert_eq!(cluster.get(3, "a").await, Ok(None));
    for id in [1, 2] {
        cluster.crash(id).await;
    }
    let (_, approved) = plan(&cluster, &[3]).await;
    let pong = pb::PingResponse {
        phase: pb::ping_response::Phase::Member.into(),
        term: u64::MAX,
        ..pb::PingResponse::default()
    };
    let reply = PingReply { pong, store_id, round_trip: Duration::ZERO };
    cluster.node(3).inner.peers.update(1, &reply);
    cluster.node(3).recover(approved).await.unwrap();
    cluster.put(3, "a", 1).await;
    cluster.down().await;
}
