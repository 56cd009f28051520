//! Full disks: nothing new can be stored, but everything that an operator needs works.

use holdfast_contract::{Incoming, Refusal};
use holdfast_fixture::{Delete, Read, TestCluster, Write, expect_ok, expect_refusal};
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn full_disks_stop_new_secrets_only() {
    let cluster = TestCluster::with_kv2("kv2").await;
    let (node, root) = (&cluster.node, cluster.root.as_str());
    let small = json!({ "a": "b" });
    let large = json!({ "a": "b".repeat(5_000) });
    node.post(root, "kv/old", small.clone()).await;
    for _ in 0..2 {
        node.post(root, "kv2/data/old", json!({ "data": small })).await;
    }
    let user = cluster.token_on(node, json!({ "policies": ["default"] })).await;

    cluster.replica.set_full_disk(true);
    for (path, body) in [
        ("kv/new", small.clone()),
        ("kv/old", large),
        ("kv2/data/old", json!({ "data": small })),
        ("kv2/data/new", json!({ "data": small })),
        ("cubbyhole/new", small.clone()),
    ] {
        let refusal = expect_refusal(node.write(root, path, body).await);
        let text = refusal.to_string();
        assert!(matches!(refusal, Refusal::Unavailable(_)), "{path}: {text}");
        assert!(text.contains("disks are full (nodes: 1)"), "{text}");
    }
    let wrap = |incoming: &mut Incoming| incoming.client.wrap_ttl = Some(Duration::from_secs(60));
    let wrapped = node.adjusted(root, Read, "kv/old", json!({}), wrap).await;
    let refusal = expect_refusal(wrapped.result);
    assert!(matches!(refusal, Refusal::Unavailable(_)));
    node.data(root, "kv/old").await;
    node.post(root, "kv/old", small.clone()).await;
    for (operation, path, body) in [
        (Delete, "kv2/data/old", json!({})),
        (Write, "kv2/undelete/old", json!({ "versions": [2] })),
        (Write, "kv2/destroy/old", json!({ "versions": [1] })),
        (Delete, "kv2/metadata/old", json!({})),
        (Delete, "kv/old", json!({})),
        (Write, "auth/token/create", json!({ "ttl": "1m" })),
        (Write, "auth/token/revoke", json!({ "token": user })),
    ] {
        expect_ok(node.call(root, operation, path, body).await);
    }
    expect_refusal(node.read(&user, "auth/token/lookup-self").await);

    cluster.replica.set_full_disk(false);
    node.post(root, "kv/new", small).await;
}
