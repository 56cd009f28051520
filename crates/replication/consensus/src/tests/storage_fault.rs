//! Faults that no caller waits for.

use super::cluster::{Cluster, SOON, eventually};

/// No caller waits for the write of the committed index. If it fails, the node can neither vote nor write any more and
/// must stop.
#[tokio::test(start_paused = true)]
async fn fault_in_a_background_write_stops_the_node() {
    let cluster = Cluster::memory(1).up().await;
    cluster.put(1, "a", 1).await;
    eventually("node 1 has its record, so nothing is left to write", async || {
        crate::records::get(&cluster.node(1).inner, 1).is_ok_and(|record| record.is_some())
    })
    .await;
    cluster.disk(1).fail_write(0);
    let log = &cluster.node(1).inner.log;
    let committed = log.committed();
    log.save_committed(committed).expect("the write is queued");
    let why = tokio::time::timeout(SOON, cluster.node(1).fatal())
        .await
        .expect("the node reports the fault");
    // The fault is reported by this write, not by a later one.
    assert!(why.starts_with("storage failed: writing the log"), "{why}");
    cluster.down().await;
}

/// This is all that openraft reports when its state machine worker has panicked.
#[tokio::test(start_paused = true)]
async fn raft_that_stops_without_a_cause_stops_the_node() {
    let cluster = Cluster::memory(1).up().await;
    let raft = cluster.node(1).inner.raft().unwrap();
    raft.shutdown().await.unwrap();
    let why = tokio::time::timeout(SOON, cluster.node(1).fatal()).await;
    assert_eq!(why.as_deref(), Ok("raft stopped"));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn failed_assertion_in_a_watched_task_stops_the_node() {
    let cluster = Cluster::memory(1).up().await;
    let task =
        tokio::spawn(crate::panic_alarm::watched(&cluster.node(1).inner, async { panic!() }));
    assert!(task.await.is_err());
    let why = tokio::time::timeout(SOON, cluster.node(1).fatal()).await;
    assert_eq!(why.as_deref(), Ok("a task of consensus panicked"));
    cluster.down().await;
}
