//! Upgrades of KV mounts from version 1 to 2, and the authors in the metadata of version 2.

use holdfast_contract::Operation::Scan;
use holdfast_fixture::{Patch, TestCluster, expect_denied, expect_not_found, expect_ok};
use serde_json::{Value as Json, json};

const TUNE: &str = "sys/mounts/kv/tune";

fn version_2() -> Json {
    json!({ "options": { "version": "2" } })
}

/// Each secret has its own path as its value.
async fn upgraded(paths: &[&str]) -> TestCluster {
    let cluster = TestCluster::open().await;
    for path in paths {
        cluster.post(&format!("kv/{path}"), json!({ "v": path })).await;
    }
    let proposals = cluster.replica.proposals();
    assert_eq!(cluster.post(TUNE, version_2()).await.warnings.len(), 1);
    assert_eq!(cluster.replica.proposals(), proposals + 1);
    cluster
}

#[tokio::test]
async fn upgraded_secrets_are_version_1_on_every_node() {
    let cluster = upgraded(&["a", "a/b", "config", "d/e"]).await;
    for path in ["a", "a/b", "config"] {
        let read = cluster.other.data(&cluster.root, &format!("kv/data/{path}")).await;
        assert_eq!(read["data"]["v"], path);
        assert_eq!(read["metadata"]["version"], 1);
    }
    let shown = cluster.data("kv/metadata/a").await;
    let upgrade = json!({ "actor": "kv_upgrade", "operation": "upgrade" });
    assert_eq!(shown["versions"]["1"]["created_by"], upgrade);
    assert_eq!(shown["oldest_version"], 1);
    for path in ["kv/data/b", "kv/data/a", "kv/data/d/f"] {
        cluster.post(path, json!({ "data": { "v": 2 } })).await;
    }
    for (path, keys) in [
        ("metadata", json!(["a", "a/", "b", "config", "d/"])),
        ("metadata?after=a/&limit=2", json!(["b", "config"])),
        ("metadata/d?exclude_deleted=true", json!(["e", "f"])),
        ("detailed-metadata?after=a&limit=2", json!(["a/", "b"])),
    ] {
        let listed = expect_ok(cluster.other.list(&cluster.root, &format!("kv/{path}")).await);
        assert_eq!(listed.data.unwrap()["keys"], keys, "{path}");
    }
    let all = expect_ok(cluster.other.call(&cluster.root, Scan, "kv/metadata", json!({})).await);
    let expected = json!(["a", "a/b", "b", "config", "d/e", "d/f"]);
    assert_eq!(all.data.unwrap()["keys"], expected);
    assert_eq!(cluster.data("kv/data/a?version=1").await["data"]["v"], "a");
    assert!(cluster.post(TUNE, version_2()).await.warnings.is_empty());
}

#[tokio::test]
async fn changes_of_upgraded_secrets_keep_or_remove_the_old_value() {
    let cluster = upgraded(&["patched", "deleted", "destroyed", "erased", "pruned"]).await;
    let creator = r#"path "kv/data/*" { capabilities = ["create"] }"#;
    let creator = cluster.token_with(creator).await;
    let data = || json!({ "data": { "w": 1 }, "options": { "cas": 1 } });
    expect_denied(cluster.node.write(&creator, "kv/data/patched", data()).await);
    expect_ok(cluster.node.call(&cluster.root, Patch, "kv/data/patched", data()).await);
    let merged = json!({ "v": "patched", "w": 1 });
    assert_eq!(cluster.data("kv/data/patched").await["data"], merged);
    let first = || json!({ "versions": [1] });
    expect_ok(cluster.delete("kv/data/deleted").await);
    assert!(cluster.read("kv/data/deleted").await.is_err());
    cluster.post("kv/undelete/deleted", first()).await;
    assert_eq!(cluster.data("kv/data/deleted").await["data"]["v"], "deleted");

    cluster.post("kv/config", json!({ "max_versions": 1 })).await;
    let before = cluster.records();
    // The secret's record replaces the value.
    cluster.post("kv/destroy/destroyed", first()).await;
    assert_eq!(cluster.records(), before);
    expect_ok(cluster.delete("kv/metadata/erased").await);
    expect_not_found(cluster.read("kv/data/erased").await);
    assert_eq!(cluster.records(), before - 1);
    cluster.post("kv/data/pruned", data()).await;
    expect_not_found(cluster.read("kv/data/pruned?version=1").await);
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn write_of_version_1_cannot_commit_after_the_upgrade() {
    let cluster = TestCluster::open().await;
    cluster.meanwhile(TUNE, version_2());
    expect_not_found(cluster.write("kv/a", json!({ "v": 1 })).await);
    expect_not_found(cluster.read("kv/data/a").await);
}

#[tokio::test]
async fn metadata_names_the_authors_of_versions() {
    let cluster = TestCluster::with_kv2("v").await;
    let data = || json!({ "data": {} });
    for _ in 0..3 {
        cluster.post("v/data/a", data()).await;
    }
    expect_ok(cluster.node.call(&cluster.root, Patch, "v/data/a", data()).await);
    expect_ok(cluster.delete("v/data/a").await);
    let shown = cluster.data("v/metadata/a").await;
    for (number, operation) in [("1", "create"), ("3", "update"), ("4", "patch")] {
        let author = &shown["versions"][number]["created_by"];
        assert_eq!(author["operation"], operation);
        // As Vault computes it for the root policy.
        let id = "0DHqvq2D77kL2/JTPSZkTMJbkFVmUu0TzMi0jiXcFy8=";
        assert_eq!(author["client_id"], id);
    }
    assert_eq!(shown["versions"]["3"]["deleted_by"], Json::Null);
    assert_eq!(shown["versions"]["4"]["deleted_by"]["operation"], "delete");
    cluster.post("v/undelete/a", json!({ "versions": [4] })).await;
    let shown = cluster.data("v/metadata/a").await;
    assert_eq!(shown["versions"]["4"]["deleted_by"], Json::Null);
    assert_eq!(shown["last_updated_by"]["operation"], "undelete");
}

#[tokio::test]
async fn secret_with_more_versions_than_one_transaction_removes_is_deleted() {
    let cluster = TestCluster::with_kv2("v").await;
    cluster.post("v/config", json!({ "max_versions": 100_000 })).await;
    let before = cluster.records();
    for _ in 0..1_030 {
        cluster.post("v/data/a", json!({ "data": {} })).await;
    }
    assert_eq!(cluster.records(), before + 1_031);
    expect_ok(cluster.delete("v/metadata/a").await);
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn upgrade_does_not_count_as_the_change_of_a_leaked_secret() {
    let cluster = TestCluster::open().await;
    cluster.mount("old", "1").await;
    cluster.post("old/a", json!({ "v": 1 })).await;
    let token = cluster.token_with(r#"path "*" { policy = "read" }"#).await;
    let own = cluster.node.data(&token, "auth/token/lookup-self").await;
    let open = format!("sys/incident/open/{}", own["accessor"].as_str().unwrap());
    let plan = json!({ "token": token, "by_hand": ["old/a", "old/data/a"] });
    cluster.post(&open, plan).await;
    cluster.post(&open, json!({ "contained": true })).await;
    let changed = async || {
        let by_hand = &cluster.data(&open).await["by_hand"];
        json!([by_hand[0]["changed"], by_hand[1]["changed"]])
    };
    cluster.set_time_ms(60_000).await;
    cluster.post("sys/mounts/old/tune", version_2()).await;
    assert_eq!(changed().await, json!([null, null]));
    cluster.set_time_ms(120_000).await;
    let new = json!({ "data": { "v": 2 } });
    cluster.post("old/data/a", new).await;
    assert_eq!(changed().await, json!([true, true]));
}
