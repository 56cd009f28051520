//! Restores of single KV secrets from a loaded snapshot.

use super::transfer::{put, value, with_history};
use holdfast_fixture::{Node, Read, TestCluster, Write, expect_ok, snapshots};
use serde_json::{Value as Json, json};
use tempfile::TempDir;

const METADATA: &str = "one/metadata/a";

struct Backup {
    cluster: TestCluster,
    node: Node,
    id: String,
    _files: TempDir,
}

impl Backup {
    async fn of(cluster: TestCluster) -> Self {
        let files = tempfile::tempdir().unwrap();
        let node = snapshots::node(&cluster.replica, &files);
        node.unseal(&cluster.share).await;
        let id = snapshots::load(&node, &cluster.root).await;
        Self { cluster, node, id, _files: files }
    }

    async fn request(&self, token: &str, path: &str, dry_run: bool) -> String {
        let body = json!({ "path": path, "dry_run": dry_run });
        let answer = self.node.adjusted(token, Write, "sys/kv/restore", body, |incoming| {
            incoming.query = vec![("read_snapshot_id".to_owned(), self.id.clone())];
        });
        match answer.await.result {
            Ok(reply) => json!([reply.data, reply.warnings]).to_string(),
            Err(why) => why.to_string(),
        }
    }

    /// Also checks that a dry run says the same, and that a repetition changes nothing.
    async fn restore(&self, token: &str, path: &str, expected: &str) {
        let promised = self.request(token, path, true).await;
        assert!(promised.contains(expected), "{promised}");
        assert_eq!(self.request(token, path, false).await, promised);
        let again = self.request(token, path, false).await;
        assert!(!again.contains("\"restored\""), "{again}");
    }

    async fn erase(&self) {
        expect_ok(self.node.delete(&self.cluster.root, METADATA).await);
    }

    /// The value of each version from 1 on; 0 if it cannot be read.
    async fn values(&self) -> Json {
        let mut values = Vec::new();
        for number in 1..=self.cluster.data(METADATA).await["current_version"].as_u64().unwrap() {
            let read =
                self.node.adjusted(&self.cluster.root, Read, "one/data/a", json!({}), |incoming| {
                    incoming.query = vec![("version".to_owned(), number.to_string())];
                });
            values.push(
                read.await
                    .result
                    .map_or(json!(0), |reply| reply.data.unwrap()["data"]["v"].clone()),
            );
        }
        values.into()
    }
}

#[tokio::test]
async fn erased_secret_returns_whole_and_behind_its_successor() {
    let backup = Backup::of(with_history().await).await;
    let (cluster, root) = (&backup.cluster, &backup.cluster.root);
    let before = cluster.data(METADATA).await;
    backup.restore(root, "one/a", "unchanged").await;
    backup.restore(root, "one/b", "absent").await;
    backup.erase().await;
    backup.restore(root, "one/a", "restored").await;
    assert_eq!(cluster.data(METADATA).await, before);
    cluster.post("one/undelete/a", json!({ "versions": [2, 3] })).await;
    assert_eq!(backup.values().await, json!([0, 0, 3, 4, 5]));

    backup.erase().await;
    cluster.set_time_ms(3_600_000).await;
    for number in [7, 8, 9] {
        put(cluster, "one/data/a", number).await;
    }
    backup.restore(root, "one/a", "version 2 becomes 4").await;
    assert_eq!(backup.values().await, json!([7, 8, 9, 0, 0, 4, 5]));
}

#[tokio::test]
async fn live_secret_gets_lost_versions_back_and_keeps_newer_ones() {
    let backup = Backup::of(with_history().await).await;
    let (cluster, root) = (&backup.cluster, &backup.cluster.root);
    cluster.post("one/destroy/a", json!({ "versions": [4] })).await;
    cluster.post("one/delete/a", json!({ "versions": [5] })).await;
    backup.restore(root, "one/a", "versions [4, 5] come back").await;
    assert_eq!(backup.values().await, json!([0, 0, 0, 4, 5]));

    let settings =
        json!({ "max_versions": 2, "cas_required": false, "custom_metadata": { "new": "x" } });
    cluster.post(METADATA, settings).await;
    for number in [6, 7, 8] {
        put(cluster, "one/data/a", number).await;
    }
    backup.restore(root, "one/a", r#"{"new":"x"}"#).await;
    assert_eq!(backup.values().await, json!([0, 0, 0, 4, 5, 0, 7, 8, 5]));
    assert_eq!(cluster.data(METADATA).await["custom_metadata"], json!({ "owner": "ops" }));
    cluster.post("one/data/a", json!({ "data": { "v": 1 }, "options": { "cas": 9 } })).await;
    assert_eq!(backup.values().await, json!([0, 0, 0, 0, 0, 0, 7, 8, 5, 1]));
}

#[tokio::test]
async fn restore_does_only_what_the_policies_allow() {
    let cluster = with_history().await;
    cluster.mount("plain", "1").await;
    put(&cluster, "plain/a", 1).await;
    let backup = Backup::of(cluster).await;
    let cluster = &backup.cluster;
    put(cluster, "plain/a", 2).await;
    cluster.post(METADATA, json!({ "max_versions": 9 })).await;
    cluster.post("one/destroy/a", json!({ "versions": [4, 5] })).await;
    let token = cluster
        .post_auth("auth/token/create", json!({ "policies": ["limited"] }))
        .await
        .client_token;
    for (limited, rule, path, expected) in [
        ("plain/a", r#"["read", "create"]"#, "plain/a", "needs \"update\""),
        ("plain/a", r#"["read", "update"]"#, "plain/a", "overwritten"),
        ("one/data/a", r#"["update"]"#, "one/a", "needs \"read\""),
        ("one/data/a", r#"["read", "create"]"#, "one/a", "needs \"update\""),
        (
            "one/data/a",
            r#"["read", "update"] denied_parameters = { data = [] }"#,
            "one/a",
            "constraints",
        ),
        ("sys/kv/*", r#"["deny"]"#, "one/a", "denies"),
        ("one/undelete/a", r#"["deny"]"#, "one/a", "undelete/"),
        (METADATA, r#"["read"]"#, "one/a", "metadata/"),
        (METADATA, r#"["update"]"#, "one/a", "metadata/"),
    ] {
        let policy = format!(
            "path \"one/*\" {{ policy = \"write\" }}\npath \"{limited}\" {{ capabilities = {rule} }}"
        );
        cluster.post("sys/policies/acl/limited", json!({ "policy": policy })).await;
        backup.restore(&token, path, expected).await;
    }
    assert_eq!(value(cluster, "plain/a").await, 1);
    assert_eq!(backup.values().await, json!([0, 0, 0, 0, 0, 5]));
    assert_eq!(cluster.data(METADATA).await["max_versions"], 9);
}
