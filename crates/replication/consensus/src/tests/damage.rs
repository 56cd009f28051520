//! Damage stays on its node, and is remembered.

use super::cluster::{Cluster, SOON, eventually, key};
use crate::quarantine;
use crate::timing::Snapshots;
use holdfast_machine::{Replica as _, Role, Row, View as _};
use std::fs;

/// Node 1 leads and has the row `cold`. Node 3 is stopped.
async fn with_absent_follower(cluster: Cluster) -> Cluster {
    let snapshots = Snapshots { every: 40, keep_behind: 5 };
    let mut cluster = cluster.with_options(move |options| options.snapshots = snapshots).up().await;
    cluster.lead(1).await;
    cluster.stop(3).await;
    cluster.put(1, "cold", 7).await;
    cluster
}

async fn purge_log(cluster: &Cluster) {
    for number in 0..45 {
        cluster.put(1, "busy", number).await;
    }
    eventually("the log is purged", async || cluster.node(1).inner.log.bounds().purged.is_some())
        .await;
}

async fn restart(cluster: &mut Cluster, id: u64) {
    cluster.stop(id).await;
    cluster.start(id).await;
}

fn is_quarantined(cluster: &Cluster, id: u64) -> bool {
    cluster.node(id).status().role == Role::Quarantined
}

/// Reads all rows, which must stop the node.
async fn fail_on_a_read(cluster: &Cluster, id: u64) {
    let node = cluster.node(id);
    assert!(node.inner.state.view().scan(&[], &[], usize::MAX).is_err());
    tokio::time::timeout(SOON, node.fatal()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn damaged_leader_yields_to_a_node_with_an_intact_snapshot() {
    for has_valid_checksum in [false, true] {
        let mut cluster = with_absent_follower(Cluster::memory(3)).await;
        if has_valid_checksum {
            let (written_at, value) = (1, vec![0; 8]);
            let forged = Row { written_at, value }.encode();
            cluster.disk(1).forge_row(&key("cold"), Some(&forged));
        } else {
            assert!(cluster.disk(1).damage_row(&key("cold")));
        }
        purge_log(&cluster).await;
        cluster.start(3).await;
        eventually("the quarantine", async || is_quarantined(&cluster, 1)).await;
        cluster.put(3, "after", 1).await;
        assert_eq!(cluster.get(3, "cold").await, Ok(Some(7)));
        cluster.node(3).inner.state.verify_digest().unwrap();
        restart(&mut cluster, 1).await;
        assert!(is_quarantined(&cluster, 1));
        cluster.down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_replaces_a_snapshot_whose_damage_is_not_in_its_state() {
    let mut cluster = with_absent_follower(Cluster::rocksdb(3)).await;
    purge_log(&cluster).await;
    let file = cluster.dir(1).join("snapshots/ready-1/CURRENT");
    fs::write(&file, vec![b'x'; fs::read(&file).unwrap().len()]).unwrap();
    cluster.start(3).await;
    eventually("node 3 has caught up", async || cluster.local(3, "cold") == Some(7)).await;
    assert!(!is_quarantined(&cluster, 1));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn damaged_log_entry_stops_only_the_leader_that_has_it() {
    let mut cluster = with_absent_follower(Cluster::memory(3)).await;
    let index = cluster.node(1).inner.log.bounds().last.unwrap();
    cluster.put(1, "later", 1).await;
    // Now the entry is only on its disk.
    restart(&mut cluster, 1).await;
    cluster.lead(1).await;
    assert!(cluster.disk(1).flip_log_entry(index));
    cluster.start(3).await;
    tokio::time::timeout(SOON, cluster.node(1).fatal()).await.unwrap();
    restart(&mut cluster, 1).await;
    assert!(is_quarantined(&cluster, 1));
    cluster.put(3, "after", 1).await;
    assert_eq!(cluster.get(3, "cold").await, Ok(Some(7)));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn node_returns_after_a_read_error_but_not_after_damage() {
    let mut cluster = Cluster::memory(3).up().await;
    cluster.put(2, "cold", 7).await;
    assert_eq!(cluster.get(2, "cold").await, Ok(Some(7)));
    cluster.disk(2).fail_read(Some(0));
    fail_on_a_read(&cluster, 2).await;
    restart(&mut cluster, 2).await;
    cluster.put(2, "after", 1).await;

    assert!(cluster.disk(2).damage_row(&key("cold")));
    fail_on_a_read(&cluster, 2).await;
    for _ in 0..2 {
        restart(&mut cluster, 2).await;
        assert!(is_quarantined(&cluster, 2));
    }
    cluster.put(1, "after", 2).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn only_voter_serves_the_rows_beside_a_damaged_one() {
    let mut cluster = Cluster::memory(1).up().await;
    cluster.put(1, "cold", 7).await;
    cluster.put(1, "intact", 1).await;
    assert!(cluster.disk(1).damage_row(&key("cold")));
    fail_on_a_read(&cluster, 1).await;
    restart(&mut cluster, 1).await;
    let trouble = cluster.node(1).status().trouble().unwrap();
    assert!(trouble.contains("data is damaged"), "{trouble}");
    assert!(cluster.node(1).inner.state.view().get(&key("cold")).is_err());
    cluster.put(1, "after", 2).await;
    assert_eq!(cluster.get(1, "intact").await, Ok(Some(1)));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn loss_that_peers_reported_is_remembered_without_them() {
    let mut cluster = Cluster::memory(3).up().await;
    let inner = &cluster.node(2).inner;
    let entering = async { quarantine::enter(inner, quarantine::LOST_ENTRIES) };
    crate::host::hosted(inner.host.clone(), entering).await;
    cluster.put(1, "after", 1).await;
    restart(&mut cluster, 2).await;
    assert!(is_quarantined(&cluster, 2));
    cluster.down().await;
}
