//! Compares the `vault_*` metrics with a scrape of Vault.

use holdfast_tests::{Cluster, eventually};
use std::collections::BTreeSet;

/// The types, names and label names.
fn shapes(scrape: &str) -> BTreeSet<String> {
    let shape = |line: &str| match line.rsplit_once(' ') {
        Some((name, _)) if line.starts_with("vault_") => Some(name.split('"').step_by(2).collect()),
        _ => line.starts_with("# TYPE vault_").then(|| line.to_owned()),
    };
    scrape.lines().filter_map(shape).collect()
}

/// Only the leader has all metrics, and leadership can move.
async fn scrape(cluster: &Cluster) -> String {
    cluster.root(cluster.leader().await).get("sys/metrics").await.text
}

async fn shows(cluster: &Cluster, text: &str) {
    eventually(text, || async { scrape(cluster).await.contains(text) }).await;
}

#[tokio::test]
async fn vault_metrics_have_vaults_shape_and_report_a_sealed_node() {
    let mut cluster = Cluster::configured(3);
    for node in &mut cluster.nodes {
        (node.variables).push(("HOLDFAST_TELEMETRY_VAULT_METRICS".into(), "true".into()));
    }
    let mut cluster = cluster.made_ready().await;
    shows(&cluster, "creation_ttl=\"+Inf\",namespace=\"root\"} 1\n").await;
    shows(&cluster, "\nvault_autopilot_failure_tolerance 1\n").await;
    shows(&cluster, "# TYPE holdfast_requests_total counter\n").await;
    let has_vaults_shape =
        || async { shapes(&scrape(&cluster).await) == shapes(include_str!("metrics.txt")) };
    eventually("the metrics of metrics.txt, and no other", has_vaults_shape).await;
    let telegraf = cluster.root(cluster.leader().await).with_header("accept", "application/json");
    let json = telegraf.get("sys/metrics").await.expect(200).body;
    assert!(json["Timestamp"].as_str().unwrap().ends_with(" +0000 UTC"));
    for (kind, name, field) in [
        ("Gauges", "vault.core.unsealed", "Value"),
        ("Samples", "vault.core.handle_request", "Count"),
    ] {
        let mut all = json[kind].as_array().unwrap().iter();
        let found = all.find(|one| one["Name"] == name).expect(name);
        assert!(found[field].as_u64() > Some(0) && found["Labels"].is_object());
    }
    let text = telegraf.get("sys/metrics?format=prometheus").await.text;
    assert!(text.contains("\nvault_core_unsealed{"));
    let follower = cluster.followers().await[0];
    cluster.node(follower).kill();
    cluster.node(follower).start();
    shows(&cluster, &format!("peer_id=\"{follower}\"}} 0\n")).await;
}
