//! Tests of restoring one mount from a snapshot. The system tests go through all engines.

use holdfast_contract::Refusal;
use holdfast_fixture::snapshots::{Saved, send};
use holdfast_fixture::{
    MINUTE_MS, Node, TestCluster, accounts, cluster_with_accounts, expect_denied, expect_not_found,
    expect_ok, expect_text, hours_pass,
};
use serde_json::{Value as Json, json};

const RESUME: &str = "sys/restore/resume";

/// Loads a file. Returns the query that names it.
async fn load(cluster: &TestCluster, node: &Node, file: &[u8]) -> Result<String, Refusal> {
    let data =
        send(node, &cluster.root, "sys/storage/raft/snapshot-load", file).await?.data.unwrap();
    Ok(format!("?read_snapshot_id={}", data["snapshot_id"].as_str().unwrap()))
}

/// Loads the file anew for each step, as after the loss of a node. Returns whether the mount is complete.
async fn step(cluster: &TestCluster, saved: &Saved, body: &mut Json) -> Result<bool, Refusal> {
    let route = format!("sys/restore/mount{}", load(cluster, &saved.node, &saved.state).await?);
    let data = saved.node.write(&cluster.root, &route, body.clone()).await?.data.unwrap();
    body["id"] = data["id"].clone();
    Ok(data["complete"] == true)
}

pub(super) async fn restore_mount(
    cluster: &TestCluster,
    saved: &Saved,
    mut body: Json,
) -> Result<(), Refusal> {
    while !step(cluster, saved, &mut body).await? {}
    assert!(step(cluster, saved, &mut body).await?, "the last step can be repeated");
    Ok(())
}

#[tokio::test]
async fn interrupted_copy_is_invisible_and_purged() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    for number in 0..6 {
        cluster.post(&format!("kv/{number}"), json!({ "v": "a".repeat(300_000) })).await;
    }
    let saved = Saved::of(&cluster).await;
    hours_pass(&cluster, MINUTE_MS).await;
    let (before, mut body) = (cluster.records(), json!({ "mount": "kv", "to": "copy" }));
    for _ in 0..3 {
        assert!(!step(&cluster, &saved, &mut body).await.unwrap());
    }
    expect_not_found(cluster.list("copy").await);
    assert_eq!(cluster.data("sys/deleted-mounts").await["mounts"], json!([]));
    expect_text(cluster.write("sys/deleted-mounts/copy", json!({})).await, "no deleted mount");
    hours_pass(&cluster, 241 * MINUTE_MS).await;
    assert_eq!(cluster.records(), before);
    expect_text(step(&cluster, &saved, &mut body).await, "start the restore again");
    restore_mount(&cluster, &saved, json!({ "mount": "kv", "to": "copy" })).await.unwrap();
    let list = async |path| expect_ok(cluster.list(path).await).data;
    assert_eq!(list("copy").await, list("kv").await);
}

#[tokio::test]
async fn bad_requests_change_nothing() {
    let cluster = TestCluster::open().await;
    let token = cluster
        .token_with(r#"path "*" { policy = "write" } path "sys/storage/*" { policy = "sudo" }"#)
        .await;
    let mut saved = Saved::of(&cluster).await;
    let before = cluster.records();
    for (body, error) in [
        (json!({ "mount": "kv" }), "already in use"),
        (json!({ "mount": "none" }), "--contents"),
        (json!({ "mount": "cubbyhole", "to": "a" }), "not built in"),
        (json!({ "mount": "auth/userpass", "to": "a" }), "auth undelete"),
        (json!({ "mount": "kv", "to": "auth/a" }), "reserved"),
        (json!({ "mount": "kv", "to": "a", "dryrun": true }), "unknown field"),
        (
            json!({ "mount": "kv", "id": cluster.data("sys/mounts/kv").await["uuid"] }),
            "unfinished copy",
        ),
    ] {
        expect_text(restore_mount(&cluster, &saved, body).await, error);
    }
    let body = json!({ "mount": "kv", "to": "a" });
    let query = load(&cluster, &saved.node, &saved.state).await.unwrap();
    expect_denied(
        saved.node.write(&token, &format!("sys/restore/mount{query}"), body.clone()).await,
    );
    for (from_end, error) in [(1, "changed after it was saved"), (200, "damaged")] {
        *saved.state.iter_mut().nth_back(from_end).unwrap() ^= 1;
        expect_text(restore_mount(&cluster, &saved, body.clone()).await, error);
    }
    saved.state = Saved::of(&TestCluster::open().await).await.state;
    expect_text(restore_mount(&cluster, &saved, body).await, "another cluster");
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn only_the_root_namespace_reaches_a_deleted_namespace() {
    let cluster = TestCluster::open().await;
    let create = async || {
        cluster.post("sys/namespaces/t", json!({})).await;
        cluster.post("t/sys/mounts/kv", json!({ "type": "kv" })).await;
        cluster
            .post("t/sys/policies/acl/all", json!({ "policy": r#"path "*" { policy = "sudo" }"# }))
            .await;
        cluster.post_auth("t/auth/token/create", json!({ "policies": "all" })).await.client_token
    };
    create().await;
    cluster.post("t/kv/a", json!({ "v": 1 })).await;
    let saved = Saved::of(&cluster).await;
    expect_ok(cluster.delete("sys/namespaces/t").await);
    hours_pass(&cluster, 0).await;
    cluster.post("sys/rotate/root", json!({})).await;
    expect_text(
        restore_mount(&cluster, &saved, json!({ "mount": "t/kv" })).await,
        "no longer exists",
    );
    let (tenant, query) =
        (create().await, load(&cluster, &saved.node, &saved.state).await.unwrap());
    let (route, body) = (format!("t/sys/kv/restore{query}"), json!({ "path": "kv/a" }));
    expect_text(saved.node.write(&tenant, &route, body.clone()).await, "root namespace");
    expect_text(
        saved
            .node
            .write(
                &tenant,
                &format!("t/sys/restore/mount{query}"),
                json!({ "mount": "t/kv", "to": "t/b" }),
            )
            .await,
        "unavailable in namespaces",
    );
    saved.node.post(&cluster.root, &route, body).await;
    restore_mount(&cluster, &saved, json!({ "mount": "t/kv", "to": "t/old" })).await.unwrap();
    for path in ["t/kv/a", "t/old/a"] {
        assert_eq!(cluster.data(path).await["v"], 1);
    }
}

#[tokio::test]
async fn only_one_of_an_original_and_its_copy_runs() {
    let cluster = cluster_with_accounts("copied").await;
    let saved = Saved::of(&cluster).await;
    restore_mount(&cluster, &saved, json!({ "mount": "db", "to": "copy" })).await.unwrap();
    expect_text(cluster.read("copy/creds/a").await, "resume --mount copy");
    assert_eq!(accounts("copied"), 0);
    expect_text(cluster.write(RESUME, json!({ "mount": "copy" })).await, "--force");
    expect_ok(cluster.delete("sys/mounts/db").await);
    expect_text(cluster.write(RESUME, json!({ "mount": "copy" })).await, "db/ (deleted)");
    cluster.post(RESUME, json!({ "mount": "copy", "force": true })).await;
    cluster.data("copy/creds/a").await;
    cluster.post("sys/deleted-mounts/db", json!({})).await;
    expect_text(cluster.read("db/creds/a").await, "resume --mount db");
    assert_eq!(cluster.data("sys/restore/status").await["paused_mounts"], json!(["db/"]));
}

#[tokio::test]
async fn mount_that_the_snapshot_only_retains_is_restored_without_later_keys() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/mounts/a", json!({ "type": "transit" })).await;
    cluster.post("a/keys/k", json!({})).await;
    let id = cluster.data("sys/mounts/a").await["uuid"].clone();
    expect_ok(cluster.delete("sys/mounts/a").await);
    let saved = Saved::of(&cluster).await;
    cluster.post("sys/deleted-mounts/a", json!({})).await;
    cluster.post("a/keys/k/rotate", json!({})).await;
    for (mount, to) in [(json!("a"), "b"), (id, "c")] {
        restore_mount(&cluster, &saved, json!({ "mount": mount, "to": to })).await.unwrap();
        let plan = cluster.post_data(RESUME, json!({ "mount": to, "dry_run": true })).await;
        assert_eq!(plan["lost_keys"], json!(["k v2"]));
    }
    cluster.post(RESUME, json!({ "mount": "c", "force": true })).await;
    let rotated = cluster.post("c/keys/k/rotate", json!({})).await;
    assert_eq!(rotated.data.unwrap()["latest_version"], 3);
    let token = cluster
        .token_with(r#"path "*" { policy = "sudo" } path "sys/mounts/b" { policy = "deny" }"#)
        .await;
    expect_denied(cluster.node.write(&token, RESUME, json!({ "mount": "b", "force": true })).await);
}
