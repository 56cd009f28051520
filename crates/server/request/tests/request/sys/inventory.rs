//! Tests of the metrics about old and unused secrets.

use holdfast_fixture::{DAY_MS, TestCluster, expect_ok};
use serde_json::json;

const START_MS: u64 = 2_000_000_000_000;

#[tokio::test]
async fn old_and_unused_secrets_are_counted_by_class() {
    let cluster = TestCluster::open().await;
    cluster.set_time_ms(START_MS).await;
    cluster.mount("secret", "2").await;
    for (name, max_age) in [("a", "30d"), ("b/c", "100d"), ("gone", "30d")] {
        let data = json!({ "data": { "k": 1 } });
        cluster.post(&format!("secret/data/{name}"), data).await;
        let custom = json!({ "class": "pci", "max_age": max_age });
        let metadata = json!({ "custom_metadata": custom });
        cluster.post(&format!("secret/metadata/{name}"), metadata).await;
    }
    expect_ok(cluster.delete("secret/data/gone").await);
    cluster.set_time_ms(START_MS + 91 * DAY_MS).await;
    expect_ok(cluster.read("secret/data/b/c").await);
    cluster.node.0.write_read_times().await.unwrap();
    cluster.post("secret/data/new", json!({ "data": {} })).await;

    cluster.node.0.count_secrets().await.unwrap();
    let metrics = cluster.data("sys/metrics").await;
    let metrics = metrics["text"].as_str().unwrap();
    let mut lines: Vec<&str> =
        metrics.lines().filter(|line| line.starts_with("holdfast_secrets")).collect();
    lines.sort_unstable();
    let expected = [
        "holdfast_secrets_ending{class=\"none\"} 0",
        "holdfast_secrets_ending{class=\"pci\"} 1",
        "holdfast_secrets_overdue{class=\"none\"} 0",
        "holdfast_secrets_overdue{class=\"pci\"} 1",
        "holdfast_secrets_unused{class=\"none\"} 0",
        "holdfast_secrets_unused{class=\"pci\"} 1",
        "holdfast_secrets{class=\"none\"} 1",
        "holdfast_secrets{class=\"pci\"} 2",
    ];
    assert_eq!(lines, expected);
}
