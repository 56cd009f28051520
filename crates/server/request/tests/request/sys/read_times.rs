//! Tests of the recorded times of reads.

use holdfast_fixture::{TestCluster, expect_ok};
use serde_json::json;

#[tokio::test]
async fn reads_are_recorded_later_and_together() {
    let cluster = TestCluster::with_kv2("secret").await;
    let (node, other, root) = (&cluster.node, &cluster.other, &cluster.root);
    for name in ["a", "b"] {
        node.post(root, &format!("secret/data/{name}"), json!({ "data": { "k": 1 } })).await;
    }
    let proposals = cluster.replica.proposals();
    for _ in 0..3 {
        node.data(root, "secret/data/a").await;
        node.data(root, "secret/data/b").await;
    }
    assert_eq!(cluster.replica.proposals(), proposals);
    let shown = other.data(root, "secret/metadata/a").await;
    assert!(!shown.contains_key("last_read_time"));

    // Nothing is left of a secret that is deleted in the meantime.
    expect_ok(node.delete(root, "secret/metadata/b").await);
    let before = cluster.records();
    node.0.write_read_times().await.unwrap();
    assert_eq!(cluster.replica.proposals(), proposals + 2);
    assert_eq!(cluster.records(), before + 1);
    assert!(other.data(root, "secret/metadata/a").await["last_read_time"].is_string());
}
