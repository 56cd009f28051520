//! A node's memory does not outlive a restore, even if nothing on the node has noticed the seal.

use holdfast_contract::Refusal;
use holdfast_fixture::snapshots::restore_and_unseal;
use holdfast_fixture::snapshots::save;
use holdfast_fixture::{Node, TestCluster, expect_refusal};
use holdfast_machine::testing::Step;
use serde_json::json;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::oneshot;

/// Restores on a third node. The others learn of it only from the resulting state, as from a Raft snapshot.
async fn restore_elsewhere(cluster: &TestCluster, node: &Node, snapshot: Vec<u8>) {
    let dir = tempfile::tempdir().unwrap();
    restore_and_unseal(cluster, &cluster.node_in(&dir).await, snapshot).await;
    assert!(node.0.barrier().begin_local().is_err());
    node.unseal(&cluster.share).await;
}

#[tokio::test]
async fn audit_devices_are_those_of_the_snapshot() {
    let first_requests = ["kv/first", "sys/generate-root/attempt"];
    for (has_device, path) in first_requests.iter().flat_map(|path| [(true, path), (false, path)]) {
        let (cluster, dir) = (TestCluster::open().await, tempfile::tempdir().unwrap());
        let (node, root) = (cluster.node_in(&dir).await, &cluster.root);
        let file = |name| json!({ "type": "file", "options": { "file_path": name } });
        if has_device {
            node.post(root, "sys/audit/old", file("old")).await;
        }
        let snapshot = save(&node);
        node.delete(root, "sys/audit/old").await.unwrap();
        node.post(root, "sys/audit/new", file("new")).await;
        node.data(root, "sys/audit").await;
        restore_elsewhere(&cluster, &node, snapshot).await;

        drop(node.write("", path, json!({})).await);
        let is_in = |name| {
            std::fs::read_to_string(dir.path().join(name)).is_ok_and(|log| log.contains(path))
        };
        assert_eq!((is_in("old"), is_in("new")), (has_device, false), "{path}");
    }
}

#[tokio::test]
async fn earlier_reads_are_not_recorded_in_the_restored_state() {
    let cluster = TestCluster::with_kv2("secret").await;
    cluster.post("secret/data/a", json!({ "data": {} })).await;
    let snapshot = save(&cluster.node);
    cluster.data("secret/data/a").await;
    restore_elsewhere(&cluster, &cluster.node, snapshot).await;

    let before = cluster.records();
    cluster.node.0.write_read_times().await.unwrap();
    cluster.node.0.compare_accesses().await.unwrap();
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn request_does_not_continue_in_the_next_unseal() {
    let cluster = TestCluster::open().await;
    let ((pause, paused), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
    // A refusal is evaluated again after a read index.
    cluster.replica.before_next(Step::ReadIndex, async move {
        pause.send(()).unwrap();
        resumed.await.unwrap();
    });
    let operator = async {
        paused.await.unwrap();
        restore_elsewhere(&cluster, &cluster.node, save(&cluster.node)).await;
        resume.send(()).unwrap();
    };
    let (result, ()) = tokio::join!(cluster.node.write("wrong", "kv/a", json!({})), operator);
    assert!(matches!(expect_refusal(result), Refusal::Sealed));
}

#[tokio::test]
async fn loops_and_memory_outlive_a_rotation_but_not_a_restore() {
    let cluster = TestCluster::open().await;
    let (barrier, starts) = (cluster.node.0.barrier(), AtomicU32::new(0));
    let mut looping = Box::pin(barrier.during_each_unseal(|| async {
        starts.fetch_add(1, Ordering::SeqCst);
    }));
    let mut poll = async || {
        tokio::task::yield_now().await;
        assert!(futures::poll!(&mut looping).is_pending());
        let polls = barrier.memory::<AtomicU32>().fetch_add(1, Ordering::SeqCst);
        (starts.load(Ordering::SeqCst), polls)
    };
    assert_eq!(poll().await, (1, 0));
    cluster.post("sys/rotate", json!({})).await;
    let snapshot = save(&cluster.node);
    assert_eq!(poll().await, (1, 1));
    restore_elsewhere(&cluster, &cluster.node, snapshot).await;
    assert_eq!(poll().await, (2, 0));
}
