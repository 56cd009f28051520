//! Unusual access on real nodes: found by one, listed and marked as expected through others.

use holdfast_tests::{Cluster, until};
use serde_json::{Value, json};
use std::time::Duration;

/// Nodes compare every ten seconds.
const PATIENCE: Duration = Duration::from_secs(60);

fn holdfast(cluster: &Cluster, node: usize, arguments: &[&str]) -> String {
    let done = cluster.cli(node).args(arguments).output().expect("holdfast");
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{arguments:?}: {errors}");
    String::from_utf8_lossy(&done.stdout).into_owned()
}

async fn token(cluster: &Cluster, name: &str) -> String {
    let rules = r#"path "secret/*" { capabilities = ["read"] }"#;
    cluster.root(1).token_with_policy(name, rules).await
}

#[tokio::test]
async fn unusual_access_is_found_and_marked_as_expected() {
    let cluster = Cluster::ready(3).await;
    let root = cluster.root(1);
    root.put_secret("payments/db", json!({ "password": "x" })).await;
    let (payments, web) = (token(&cluster, "payments").await, token(&cluster, "web").await);
    let config = "sys/unusual-access/config";
    holdfast(&cluster, 1, &["write", config, "learning_time=0"]);
    assert_eq!(holdfast(&cluster, 1, &["unusual"]), "No unusual access.\n");

    for token in [&payments, &web] {
        let client = cluster.http(2).with_token(token);
        client.get("secret/data/payments/db").await.expect(200);
    }
    let list = || async {
        let shown = holdfast(&cluster, 3, &["--json", "unusual"]);
        let shown: Value = serde_json::from_str(&shown).expect("JSON");
        match shown["data"]["findings"].as_array().map(Vec::as_slice) {
            Some([only]) => Ok(only.clone()),
            _ => Err(shown),
        }
    };
    let found = until("a finding", PATIENCE, list).await;
    let id = found["id"].as_str().expect("an id");
    let expected = "secret/payments/db was read by token (web) for the first time; before only by token (payments)";
    assert_eq!(found["text"], expected);
    let shown = holdfast(&cluster, 3, &["unusual"]);
    let next = format!("holdfast unusual expect {id}");
    assert!(shown.contains(expected) && shown.contains(&next), "{shown}");
    let metrics = cluster.root(2).get("sys/metrics?format=prometheus").await.expect(200).text;
    let counted: Vec<_> =
        metrics.lines().filter(|line| line.starts_with("holdfast_unusual_access_total")).collect();
    assert_eq!(counted, ["holdfast_unusual_access_total 1"]);

    holdfast(&cluster, 1, &["unusual", "expect", id]);
    assert_eq!(holdfast(&cluster, 3, &["unusual"]), "No unusual access.\n");
}
