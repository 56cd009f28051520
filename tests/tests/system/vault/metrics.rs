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

#[tokio::test]
async fn vault_metrics_have_vaults_shape_and_report_a_sealed_node() {
    let mut cluster = Cluster::configured(3);
    for node in &mut cluster.nodes {
        (node.variables).push(("HOLDFAST_TELEMETRY_VAULT_METRICS".into(), "true".into()));
    }
    let mut cluster = cluster.made_ready().await;
    let leader = cluster.root(cluster.leader().await);
    let scrape = async || leader.get("sys/metrics").await.text;
    let shows = async |it: &str| eventually(it, || async { scrape().await.contains(it) }).await;
    shows("creation_ttl=\"+Inf\",namespace=\"root\"} 1\n").await;
    shows("\nvault_autopilot_failure_tolerance 1\n").await;
    shows("# TYPE holdfast_requests_total counter\n").await;
    // The leader learns that a follower is unsealed only from its next ping.
    let has_vaults_shape =
        || async { shapes(&scrape().await) == shapes(include_str!("metrics.txt")) };
    eventually("the metrics of metrics.txt, and no other", has_vaults_shape).await;
    let follower = cluster.followers().await[0];
    cluster.node(follower).kill();
    cluster.node(follower).start();
    shows(&format!("peer_id=\"{follower}\"}} 0\n")).await;
}
