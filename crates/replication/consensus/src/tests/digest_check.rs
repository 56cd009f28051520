//! The periodic check of the rows against the digest.

use super::cluster::{Cluster, SOON, eventually, key};
use crate::storage::digest_check;
use holdfast_machine::{DigestChecks, Replica as _, Role, Row};
use std::sync::Arc;
use std::time::Duration;

/// A cluster with one row, which node 1 has applied.
async fn with_one_row(size: u64) -> Cluster {
    let cluster = Cluster::memory(size).up().await;
    cluster.put(cluster.leader().await, "a", 1).await;
    cluster.node(1).read_index(SOON).await.unwrap();
    cluster
}

/// Changes the row on the disk of node 1, and runs a check there.
async fn forge_and_check(cluster: &Cluster) {
    let forged = Row { written_at: 1, value: b"forged".to_vec() };
    cluster.disk(1).forge_row(&key("a"), Some(&forged.encode()));
    cluster.put(1, "b", 2).await;
    let node = cluster.node(1);
    let checked = eventually("a mismatch", async || node.digest_checks().mismatched == 1);
    tokio::select! {
        () = digest_check::run(Arc::clone(&node.inner), Duration::ZERO) => panic!("the task ended"),
        () = checked => {}
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_nodes_pass_the_check_during_writes() {
    let cluster = Cluster::memory(3)
        .with_options(|options| options.digest_check_after = Duration::from_millis(500))
        .up()
        .await;
    let passed = DigestChecks { matched: 1, mismatched: 0 };
    eventually("all nodes have checked their rows", async || {
        cluster.put(1, "a", 1).await;
        (1..=3).all(|id| cluster.node(id).digest_checks() == passed)
    })
    .await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn node_with_a_modified_row_is_quarantined() {
    let cluster = with_one_row(3).await;
    forge_and_check(&cluster).await;
    let status = cluster.node(1).status();
    assert_eq!(status.role, Role::Quarantined);
    assert!(status.trouble().unwrap().contains("do not match its digest"));
    let leader = cluster.leader_among(&[2, 3]).await;
    assert_eq!(cluster.get(leader, "a").await, Ok(Some(1)));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn only_voter_with_a_modified_row_warns_and_serves() {
    let cluster = with_one_row(1).await;
    forge_and_check(&cluster).await;
    let trouble = cluster.node(1).status().trouble().unwrap();
    assert!(trouble.contains("do not match its digest"), "{trouble}");
    assert_eq!(cluster.get(1, "b").await, Ok(Some(2)));
    cluster.down().await;
}
