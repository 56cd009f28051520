//! Tests of unusual access to secrets.

use holdfast_contract::{Incoming, News, Operation};
use holdfast_fixture::{DAY_MS, Node, Read, TestCluster, Write, expect_denied, expect_ok};
use serde_json::{Value as Json, json};
use std::time::Duration;
use tokio::time::timeout;

const START_MS: u64 = 2_000_000_000_000;
const OFFICE: &str = "10.1.2.3:1";

/// A cluster with secrets in `secret/`, and a token that may read them.
async fn open(secrets: usize) -> (TestCluster, String) {
    let cluster = TestCluster::open_at(START_MS).await;
    cluster.mount("secret", "2").await;
    for number in 0..secrets {
        let path = format!("secret/data/pay/{number}");
        cluster.post(&path, json!({ "data": { "k": number } })).await;
    }
    let token = token(&cluster, "payments").await;
    (cluster, token)
}

/// A token with a policy of this name.
async fn token(cluster: &TestCluster, name: &str) -> String {
    let policy = "path \"secret/*\" { capabilities = [\"read\"] }";
    cluster.policy(name, policy).await;
    cluster.token(json!({ "policies": [name], "ttl": "700h" })).await
}

async fn read(node: &Node, token: &str, from: &str, path: &str) {
    let adjust = |incoming: &mut Incoming| {
        incoming.client.address = Some(from.parse().unwrap());
    };
    let answer = node.adjusted(token, Read, path, json!({}), adjust).await;
    expect_ok(answer.result);
}

async fn findings(cluster: &TestCluster, token: &str) -> Vec<Json> {
    for node in [&cluster.node, &*cluster.other] {
        node.0.compare_accesses().await.unwrap();
    }
    let found = cluster.other.data(token, "sys/unusual-access").await;
    found["findings"].as_array().unwrap().clone()
}

fn texts(findings: &[Json]) -> Vec<&str> {
    findings.iter().map(|one| one["text"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn new_caller_gives_one_finding_after_learning() {
    let (cluster, payments) = open(53).await;
    let (node, root) = (&cluster.node, &cluster.root);
    let web = token(&cluster, "web").await;
    let paths = || (0..51).map(|number| format!("secret/data/pay/{number}"));
    for path in paths() {
        read(node, &payments, OFFICE, &path).await;
    }
    read(node, &payments, OFFICE, "secret/data/pay/52").await;
    read(node, &web, OFFICE, "secret/data/pay/51").await;
    assert!(findings(&cluster, root).await.is_empty(), "secrets are new");

    cluster.set_time_ms(START_MS + 20 * DAY_MS).await;
    for (number, path) in paths().take(50).enumerate() {
        let node = if number % 2 == 0 { node } else { &*cluster.other };
        read(node, &web, OFFICE, &path).await;
        read(node, &payments, OFFICE, &path).await;
    }
    let found = findings(&cluster, root).await;
    let expected = "secret/pay/0 and 49 others were read by token (web) for the first time in 20 days; before only by token (payments)";
    assert_eq!(texts(&found), [expected]);
    assert_eq!(found[0]["reason"], "caller");
    let own = node.data(&web, "auth/token/lookup-self").await;
    assert_eq!(found[0]["accessor"], own["accessor"]);

    // What has the same cause becomes usual for these secrets, not for others.
    let expect = async |found: &[Json]| {
        let id = found[0]["id"].as_str().unwrap();
        node.post(root, &format!("sys/unusual-access/{id}/expect"), json!({})).await;
    };
    expect(&found).await;
    assert!(findings(&cluster, root).await.is_empty());
    read(node, &web, OFFICE, "secret/data/pay/50").await;
    read(node, &web, OFFICE, "secret/data/pay/1").await;
    let found = findings(&cluster, root).await;
    assert_eq!(found.len(), 1);
    assert_eq!(found[0]["secrets"], json!(["secret/pay/50"]));
    expect(&found).await;
    assert!(findings(&cluster, root).await.is_empty());
    cluster.set_time_ms(START_MS + 60 * DAY_MS).await;
    let web = token(&cluster, "web").await;
    read(node, &web, OFFICE, "secret/data/pay/50").await;
    read(node, &web, OFFICE, "secret/data/pay/0").await;
    assert!(findings(&cluster, root).await.is_empty());
    read(node, &web, OFFICE, "secret/data/pay/52").await;
    assert_eq!(findings(&cluster, root).await[0]["secrets"], json!(["secret/pay/52"]));
}

#[tokio::test]
async fn copy_from_kv_version_1_counts_as_a_read() {
    let (cluster, payments) = open(0).await;
    cluster.mount("flat", "1").await;
    cluster.post("flat/a", json!({ "k": 1 })).await;
    let policy = "path \"flat/*\" { capabilities = [\"read\"] }";
    cluster.policy("payments", policy).await;
    read(&cluster.node, &payments, OFFICE, "flat/a").await;
    assert!(findings(&cluster, &cluster.root).await.is_empty());
    cluster.set_time_ms(START_MS + 20 * DAY_MS).await;
    let copy = json!({ "from": "flat/a", "to": "secret/a" });
    cluster.post("sys/kv/copy", copy).await;
    assert_eq!(findings(&cluster, &cluster.root).await[0]["secrets"], json!(["flat/a"]));
    let records = cluster.records();
    cluster.node.0.write_read_times().await.unwrap();
    assert_eq!(cluster.records(), records);
}

#[tokio::test]
async fn new_network_and_sudden_rate_are_reported() {
    let (cluster, token) = open(2).await;
    let (node, root) = (&cluster.node, &cluster.root);
    let path = "secret/data/pay/0";
    read(node, &token, OFFICE, path).await;
    assert!(findings(&cluster, root).await.is_empty());
    cluster.set_time_ms(START_MS + 15 * DAY_MS).await;
    read(node, &token, "10.1.2.77:1", path).await;
    assert!(findings(&cluster, root).await.is_empty());

    read(node, &token, "203.0.113.9:1", path).await;
    let found = findings(&cluster, root).await;
    let expected = "secret/pay/0 was read by token (payments) from 203.0.113.0/24 for the first time in 15 days; before only from 10.1.2.0/24";
    assert_eq!(texts(&found), [expected]);
    // Dealt with, but not expected.
    let path_of =
        |found: &[Json]| format!("sys/unusual-access/{}", found[0]["id"].as_str().unwrap());
    expect_ok(cluster.delete(&path_of(&found)).await);
    assert!(findings(&cluster, root).await.is_empty());

    for _ in 0..1_100 {
        read(node, &token, OFFICE, path).await;
    }
    let found = findings(&cluster, root).await;
    assert_eq!(found[0]["reason"], "rate", "{found:?}");
}

#[tokio::test]
async fn findings_are_shown_only_to_those_who_may_know() {
    let (cluster, payments) = open(2).await;
    let (node, root) = (&cluster.node, &cluster.root);
    let in_team = async |operation: Operation, path: &str, body: Json| {
        expect_ok(node.call_in("team", root, operation, path, body).await)
    };
    cluster.post("sys/namespaces/team", json!({})).await;
    in_team(Write, "sys/mounts/kv", json!({ "type": "kv" })).await;
    in_team(Write, "kv/a", json!({ "k": 1 })).await;
    cluster.post("sys/unusual-access/config", json!({ "learning_time": 0 })).await;
    read(node, &payments, OFFICE, "secret/data/pay/0").await;
    read(node, &payments, OFFICE, "secret/data/pay/1").await;
    let request = json!({ "policies": ["root"], "ttl": "1h", "display_name": "first" });
    let first = in_team(Write, "auth/token/create", request).await.auth.unwrap().client_token;
    expect_ok(node.call_in("team", &first, Read, "kv/a", json!({})).await);
    assert!(findings(&cluster, root).await.is_empty());
    read(node, root, OFFICE, "secret/data/pay/0").await;
    read(node, root, OFFICE, "secret/data/pay/1").await;
    in_team(Read, "kv/a", json!({})).await;

    let all = findings(&cluster, root).await;
    let mut paths: Vec<&Json> = all.iter().map(|one| &one["secrets"]).collect();
    paths.sort_by_key(|paths| paths.to_string());
    let expected = [&json!(["secret/pay/0", "secret/pay/1"]), &json!(["team/kv/a"])];
    assert_eq!(paths, expected);
    // Only the own namespace, without what is above it.
    let own = node.call_in("team", &first, Read, "sys/unusual-access", json!({}));
    let own = expect_ok(own.await).data.unwrap();
    assert_eq!(own["findings"].as_array().unwrap().len(), 1);
    assert_eq!(own["findings"][0]["secrets"], json!(["kv/a"]));

    let sudo = "path \"sys/unusual-access\" { capabilities = [\"read\", \"sudo\"] }";
    let denied = "path \"secret/data/pay/0\" { capabilities = [\"deny\"] }";
    let auditor = cluster.token_with(&format!("{sudo} {denied}")).await;
    let seen = findings(&cluster, &auditor).await;
    assert_eq!(seen.len(), 1);
    assert_eq!(seen[0]["secrets"], json!(["secret/pay/1"]));
    assert!(!seen[0].to_string().contains("pay/0"));
    expect_denied(node.read(&payments, "sys/unusual-access").await);
}

#[tokio::test]
async fn event_about_a_finding_names_no_secret() {
    let (cluster, payments) = open(1).await;
    cluster.post("sys/unusual-access/config", json!({ "learning_time": 0 })).await;
    let path = "sys/events/subscribe/unusual-access/*?json=true";
    let mut notices = expect_ok(cluster.read(path).await).notices.unwrap();
    read(&cluster.node, &payments, OFFICE, "secret/data/pay/0").await;
    read(&cluster.node, &cluster.root, OFFICE, "secret/data/pay/0").await;
    let found = findings(&cluster, &cluster.root).await;
    let event = loop {
        let notice = timeout(Duration::from_secs(20), notices.next()).await;
        if let News::Event(event) = notice.unwrap().unwrap().news {
            break event;
        }
    };
    assert_eq!(event.event_type, "unusual-access/found");
    assert_eq!(event.change.data_path, "sys/unusual-access");
    let id = found[0]["id"].as_str().unwrap().to_owned();
    let expected = vec![("id", id), ("reason", "caller".to_owned())];
    assert_eq!(event.change.metadata, expected);
}
