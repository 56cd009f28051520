//! The home region, and members without a vote.

use super::cluster::{Cluster, eventually};
use crate::leader_rank::HomeRegion;
use holdfast_machine::{Replica as _, Role};
use holdfast_types::NodeId;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn leadership_returns_to_the_home_region() {
    let cluster = Cluster::memory(3)
        .with_options(|options| {
            options.home_region = Some(HomeRegion {
                return_after: Duration::from_millis(500),
                ..HomeRegion::new("region-2")
            });
        })
        .up()
        .await;
    let home = async || cluster.leader().await == 2;
    eventually("a leader in the home region", home).await;
    cluster.memory_net().isolate(NodeId(2));
    cluster.leader_among(&[1, 3]).await;
    cluster.put(1, "a", 1).await;
    cluster.memory_net().heal();
    eventually("leadership to return", home).await;
    assert_eq!(cluster.get(2, "a").await, Ok(Some(1)));
    cluster.down().await;
}

/// The member without a vote has the lowest id, so another one must create the cluster.
#[tokio::test(start_paused = true)]
async fn member_without_vote_serves_reads_and_writes() {
    let mut cluster = Cluster::memory(4)
        .with_options(|options| {
            options.learners.insert(NodeId(1));
        })
        .up()
        .await;
    cluster.put(1, "a", 1).await;
    assert_eq!(cluster.get(1, "a").await, Ok(Some(1)));
    let status = cluster.node(1).status();
    assert_eq!(status.role, Role::Learner);
    let voters: Vec<bool> = status.members.iter().map(|member| member.voter).collect();
    assert_eq!(voters, [false, true, true, true]);
    // No write waits for it.
    cluster.stop(1).await;
    cluster.put(2, "a", 2).await;
    cluster.down().await;
}
