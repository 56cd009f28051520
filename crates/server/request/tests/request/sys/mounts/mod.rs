//! Tests of the mount table and of the removal of mounts.

mod deletion;
mod fields;

use holdfast_contract::Refusal;
use holdfast_fixture::{
    TestCluster, cluster_with_accounts, expect_not_found, expect_ok, expect_refusal, expect_text,
    expect_upstream, lead_until, mount_accounts, with_system,
};
use serde_json::{Value as Json, json};
use std::sync::Arc;

async fn enable(cluster: &TestCluster, path: &str, body: Json) -> Result<(), String> {
    let path = format!("sys/mounts/{path}");
    cluster.write(&path, body).await.map(drop).map_err(|refusal| refusal.to_string())
}

fn kv() -> Json {
    json!({ "type": "kv" })
}

#[tokio::test]
async fn nested_and_reserved_mount_paths_are_rejected() {
    let cluster = TestCluster::open().await;
    enable(&cluster, "a/b", kv()).await.unwrap();
    for (path, why) in [
        ("a/b", "path is already in use at a/b/"),
        ("a/b/c", "path is already in use at a/b/"),
        ("a/b/c/d", "path is already in use at a/b/"),
        ("a", "existing mount at a/"),
        ("sys", "reserved"),
        ("sys/x", "reserved"),
        ("auth/x", "use sys/auth"),
        ("cubbyhole/x", "reserved"),
    ] {
        let text = enable(&cluster, path, kv()).await.unwrap_err();
        assert!(text.contains(why), "{path}: {text}");
    }
    for path in ["a/c", "ab", "b/a"] {
        enable(&cluster, path, kv()).await.unwrap();
    }
    for (body, field) in [
        (json!({}), "type"),
        (json!({ "type": "canary" }), "type"),
        (json!({ "type": "cubbyhole" }), "type"),
        (json!({ "type": "kv", "options": { "version": "9" } }), "type"),
    ] {
        let text = enable(&cluster, "fresh", body).await.unwrap_err();
        assert!(text.contains(field) && !text.contains("canary"), "{text}");
    }
}

#[tokio::test]
async fn concurrent_nested_mounts_do_not_both_succeed() {
    let cluster = TestCluster::open().await;
    cluster.meanwhile("sys/mounts/x/y", kv());
    let text = enable(&cluster, "x", kv()).await.unwrap_err();
    assert!(text.contains("existing mount"), "{text}");
    cluster.meanwhile("sys/mounts/z", kv());
    let text = enable(&cluster, "z/y", kv()).await.unwrap_err();
    assert!(text.contains("in use"), "{text}");
}

#[tokio::test]
async fn disabling_a_mount_deletes_all_its_records() {
    let cluster = TestCluster::open().await;
    cluster.retain_no_mounts().await;
    let before = cluster.records();
    cluster.mount("gone", "2").await;
    for at in 0..9 {
        cluster.post(&format!("gone/data/{at}/deep"), json!({ "data": { "v": at } })).await;
    }
    assert!(cluster.records() > before + 18);
    expect_ok(cluster.delete("sys/mounts/gone").await);
    expect_not_found(cluster.read("gone/data/1/deep").await);
    cluster.node.lead().await;
    assert_eq!(cluster.records(), before);
    // Disabling again succeeds, and a new mount at the path is empty.
    expect_ok(cluster.delete("sys/mounts/gone").await);
    cluster.mount("gone", "2").await;
    expect_not_found(cluster.list("gone/metadata").await);
    expect_text(cluster.delete("sys/mounts/cubbyhole").await, "built-in");
}

#[tokio::test]
async fn stuck_leases_delay_no_removal_of_other_mounts() {
    let cluster = cluster_with_accounts("stuck mounts").await;
    cluster.retain_no_mounts().await;
    let disable = async |mount: &str| cluster.delete(&format!("sys/mounts/{mount}")).await;
    for at in 0..60 {
        let mount = format!("stuck{at}");
        mount_accounts(&cluster, &mount, "stuck mounts").await;
        cluster.data(&format!("{mount}/creds/dev")).await;
        with_system("stuck mounts", |system| system.down = true);
        expect_upstream(disable(&mount).await);
        with_system("stuck mounts", |system| system.down = false);
    }
    with_system("stuck mounts", |system| system.down = true);
    let before = cluster.records();
    for mount in ["a", "b", "c"] {
        cluster.mount(mount, "1").await;
        cluster.post(&format!("{mount}/x"), json!({ "v": 1 })).await;
        expect_ok(disable(mount).await);
    }
    assert!(cluster.records() > before);
    lead_until(&cluster, || cluster.records() == before).await;
}

#[tokio::test]
async fn concurrent_write_to_removed_mount_fails() {
    let cluster = TestCluster::open().await;
    cluster.retain_no_mounts().await;
    let before = cluster.records();
    cluster.mount("gone", "1").await;
    let (other, root) = (Arc::clone(&cluster.other), cluster.root.clone());
    cluster.replica.before_next_proposal(async move {
        expect_ok(other.delete(&root, "sys/mounts/gone").await);
        other.lead().await;
    });
    expect_not_found(cluster.write("gone/a", json!({ "v": 1 })).await);
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn mount_settings_are_validated_and_returned() {
    let cluster = TestCluster::open().await;
    let tune = |body: Json| cluster.write("sys/mounts/kv/tune", body);
    expect_ok(
        tune(json!({ "default_lease_ttl": "1h", "max_lease_ttl": "2h", "description": "d" })).await,
    );
    let shown_now = cluster.data("sys/mounts/kv/tune").await;
    assert_eq!(shown_now["default_lease_ttl"], json!(3600));
    for body in [
        json!({ "default_lease_ttl": "3h" }),
        json!({ "default_lease_ttl": "canary" }),
        json!({ "listing_visibility": "canary" }),
        json!({ "options": { "version": "3" } }),
        json!({ "options": (0..1000).map(|at| (at.to_string(), Json::from("x"))).collect::<serde_json::Map<_, _>>() }),
    ] {
        let refusal = expect_refusal(tune(body).await);
        assert!(matches!(refusal, Refusal::Invalid(_)), "{refusal}");
        assert!(!refusal.to_string().contains("canary"), "{refusal}");
    }
    assert_eq!(cluster.data("sys/mounts/kv/tune").await, shown_now);
    let all = cluster.data("sys/mounts").await;
    for path in ["kv/", "cubbyhole/", "sys/"] {
        assert!(all.contains_key(path), "{path}");
    }
}

#[tokio::test]
async fn moved_mounts_keep_id_data_and_tokens() {
    let cluster = TestCluster::open().await;
    let root = &cluster.root;
    cluster.post("kv/a", json!({ "v": 1 })).await;
    cluster.post("sys/auth/people", json!({ "type": "userpass" })).await;
    let user = json!({ "password": "correct" });
    cluster.post("auth/people/users/alice", user.clone()).await;
    let login = cluster.node.post("", "auth/people/login/alice", user);
    let token = login.await.auth.unwrap().client_token;
    for (from, to) in [("kv/", "kv/deeper"), ("auth/people", "auth/staff")] {
        let body = json!({ "from": from, "to": to });
        let moved = cluster.other.post(root, "sys/remount", body).await;
        let id = moved.data.unwrap()["migration_id"].clone();
        let status = cluster.data(&format!("sys/remount/status/{}", id.as_str().unwrap())).await;
        assert_eq!(status["migration_info"]["status"], json!("success"));
        assert_eq!(status["migration_info"]["target_mount"], json!(format!("{to}/")));
    }
    assert_eq!(cluster.data("kv/deeper/a").await["v"], json!(1));
    expect_not_found(cluster.read("kv/a").await);
    cluster.node.post(&token, "auth/token/renew-self", json!({})).await;
    let back = json!({ "from": "kv/deeper", "to": "kv" });
    cluster.post("sys/remount", back).await;
    for (from, to, why) in [
        ("nowhere", "x", "from"),
        ("kv", "auth/staff", "auth/"),
        ("kv", "sys/x", "reserved"),
        ("sys", "x", "built-in"),
        ("auth/staff", "auth/token", "in use"),
    ] {
        let text = cluster.refusal("sys/remount", json!({ "from": from, "to": to })).await;
        assert!(text.contains(why), "{from} to {to}: {text}");
    }
}

#[tokio::test]
async fn auth_settings_are_stored_and_lockout_follows_them() {
    let cluster = TestCluster::open().await;
    let method = json!({ "type": "userpass", "config": {
        "token_type": "default-batch", "audit_non_hmac_request_keys": ["a", "b"],
        "user_lockout_config": { "lockout_threshold": "2", "lockout_duration": "1m" },
    } });
    cluster.post("sys/auth/people", method).await;
    let shown = cluster.data("sys/auth/people/tune").await;
    assert_eq!(shown["token_type"], json!("default-batch"));
    assert_eq!(shown["audit_non_hmac_request_keys"], json!(["a", "b"]));
    assert_eq!(shown["user_lockout_duration"], json!(60));
    let user = json!({ "password": "correct" });
    cluster.post("auth/people/users/alice", user.clone()).await;
    cluster.set_time_ms(1_000_000).await;
    let login = |body: Json| cluster.node.write("", "auth/people/login/alice", body);
    for _ in 0..2 {
        expect_refusal(login(json!({ "password": "wrong" })).await);
    }
    assert!(matches!(expect_refusal(login(user.clone()).await), Refusal::Denied));
    cluster.set_time_ms(1_000_000 + 61_000).await;
    expect_ok(login(user.clone()).await);
    let off = json!({ "user_lockout_config": { "lockout_disable": true } });
    cluster.post("sys/auth/people/tune", off).await;
    for _ in 0..3 {
        expect_refusal(login(json!({ "password": "wrong" })).await);
    }
    expect_ok(login(user).await);
    let body = json!({ "token_type": "batch" });
    expect_text(cluster.write("sys/mounts/kv/tune", body).await, "token_type");
}
