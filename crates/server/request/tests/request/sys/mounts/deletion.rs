//! Tests of undeleting and purging disabled mounts.

use holdfast_fixture::{
    MINUTE_MS, TestCluster, accounts, cluster_with_accounts, expect_denied, expect_not_found,
    expect_ok, expect_text, hours_pass, with_system,
};
use serde_json::{Value as Json, json};

async fn disable(cluster: &TestCluster, path: &str) {
    let reply = expect_ok(cluster.delete(path).await);
    assert!(reply.data.is_none() && reply.warnings.is_empty());
    cluster.other.lead().await;
}

async fn deleted(cluster: &TestCluster) -> Vec<Json> {
    cluster.data("sys/deleted-mounts").await["mounts"].as_array().unwrap().clone()
}

#[tokio::test]
async fn each_of_several_mounts_of_one_path_can_return() {
    let cluster = TestCluster::open().await;
    for value in [1, 2] {
        cluster.mount("a", "1").await;
        cluster.post("a/x", json!({ "v": value })).await;
        disable(&cluster, "sys/mounts/a").await;
    }
    cluster.mount("a", "1").await;
    expect_not_found(cluster.read("a/x").await);
    let route = "sys/deleted-mounts/a";
    for (body, error) in [
        (json!({}), "--to"),
        (json!({ "to": "a/b" }), "in use"),
        (json!({ "to": "auth/b" }), "reserved"),
        (json!({ "too": "b" }), "unknown field"),
        (json!({ "id": "1" }), "with this ID"),
    ] {
        expect_text(cluster.write(route, body).await, error);
    }
    expect_text(cluster.delete(route).await, "2 deleted mounts");
    expect_text(cluster.write("sys/deleted-auth/a", json!({})).await, "no deleted mount");
    let all = r#"path "sys/*" { policy = "sudo" } path "sys/mounts/b" { policy = "deny" }"#;
    for policy in [r#"path "*" { policy = "write" }"#, all] {
        let token = cluster.token_with(policy).await;
        expect_denied(cluster.node.write(&token, route, json!({ "to": "b" })).await);
    }
    for (to, value) in [("b", 2), ("c", 1)] {
        cluster.post(route, json!({ "to": to })).await;
        cluster.other.lead().await;
        assert_eq!(cluster.data(&format!("{to}/x")).await["v"], value);
    }
}

#[tokio::test]
async fn data_is_erased_by_time_purge_and_namespace_deletion() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    for time in ["500ms", "366d"] {
        expect_text(
            cluster.write("sys/cluster/settings", json!({ "deleted_mount_retention": time })).await,
            "whole seconds",
        );
    }
    cluster.post("sys/cluster/settings", json!({ "deleted_mount_retention": "5h" })).await;
    cluster.post("sys/namespaces/t", json!({})).await;
    for (namespace, name) in [("", "a"), ("", "b"), ("t/", "c")] {
        let route = format!("{namespace}sys/mounts/{name}");
        cluster.post(&route, json!({ "type": "kv" })).await;
        for number in 0..50 {
            cluster.post(&format!("{namespace}{name}/{number}"), json!({ "v": 1 })).await;
        }
        disable(&cluster, &route).await;
    }
    hours_pass(&cluster, MINUTE_MS).await;
    assert_eq!(deleted(&cluster).await.len(), 2);
    for path in [Some("sys/deleted-mounts/a"), Some("sys/namespaces/t"), None] {
        let before = cluster.records();
        match path {
            Some(path) => drop(expect_ok(cluster.delete(path).await)),
            None => hours_pass(&cluster, 241 * MINUTE_MS).await,
        }
        cluster.other.lead().await;
        assert!(cluster.records() < before - 50, "{path:?}");
    }
    expect_text(cluster.write("sys/deleted-mounts/b", json!({})).await, "no deleted mount");
}

#[tokio::test]
async fn purge_waits_until_a_jump_of_time_is_confirmed() {
    let cluster = TestCluster::open_at(4_000_000_000_000).await;
    cluster.mount("a", "1").await;
    disable(&cluster, "sys/mounts/a").await;
    cluster.replica.step_clocks(30 * 86_400_000);
    cluster.set_time_ms(4_000_000_000_000 + 30 * 86_400_000).await;
    cluster.replica.correct_offset();
    for left in [1, 0] {
        cluster.other.lead().await;
        assert_eq!(deleted(&cluster).await.len(), left);
        cluster.post("sys/clock/confirm", json!({})).await;
    }
}

#[tokio::test]
async fn oldest_mount_is_purged_at_the_limit() {
    let cluster = TestCluster::open().await;
    for number in 0..1_000 {
        cluster.mount(&format!("m{number}"), "1").await;
        assert!(
            expect_ok(cluster.delete(&format!("sys/mounts/m{number}")).await).warnings.is_empty()
        );
    }
    let warnings = expect_ok(cluster.delete("sys/mounts/kv").await).warnings;
    assert!(matches!(&warnings[..], [one] if one.starts_with("Purged m0/")), "{warnings:?}");
    assert_eq!(deleted(&cluster).await.len(), 1_000);
}

#[tokio::test]
async fn undelete_waits_until_the_leases_are_revoked() {
    let cluster = cluster_with_accounts("undelete").await;
    cluster.data("db/creds/a").await;
    with_system("undelete", |system| system.down = true);
    expect_text(cluster.delete("sys/mounts/db").await, "is disabled");
    expect_text(cluster.write("sys/deleted-mounts/db", json!({})).await, "(1 left)");
    with_system("undelete", |system| system.down = false);
    hours_pass(&cluster, MINUTE_MS).await;
    cluster.post("sys/deleted-mounts/db", json!({})).await;
    assert_eq!(accounts("undelete"), 0);
    cluster.data("db/creds/a").await;
    cluster.other.lead().await;
    assert_eq!(accounts("undelete"), 1);
}

#[tokio::test]
async fn suggested_revocation_names_the_namespace() {
    let cluster = TestCluster::with_namespace("t").await;
    cluster.post("t/sys/namespaces/u", json!({})).await;
    let mount = json!({ "type": "accounts", "options": { "system": "suggested" } });
    cluster.post("t/u/sys/mounts/db", mount).await;
    cluster.data("t/u/db/creds/a").await;
    with_system("suggested", |system| system.down = true);
    let command = "`holdfast lease revoke --force --removed --prefix db --namespace t/u`";
    expect_text(cluster.delete("t/u/sys/mounts/db").await, command);
    expect_text(cluster.write("t/u/sys/deleted-mounts/db", json!({})).await, command);
}

/// A namespace with two auth methods. The first has quotas and an external group.
async fn tenant() -> TestCluster {
    let cluster = TestCluster::with_namespace("t").await;
    for path in ["t/sys/auth/a", "t/sys/auth/b"] {
        cluster.post(path, json!({ "type": "directory" })).await;
    }
    let mounts = cluster.data("t/sys/auth").await;
    let group =
        cluster.post_data("t/identity/group", json!({ "type": "external", "policies": "p" })).await;
    cluster.post("t/identity/group-alias", json!({ "name": "g", "canonical_id": group["id"], "mount_accessor": mounts["a/"]["accessor"] })).await;
    cluster
        .post("t/sys/policies/acl/p", json!({ "policy": r#"path "sys/auth" { policy = "read" }"# }))
        .await;
    cluster.post("sys/quotas/lease-count/q", json!({ "path": "t/auth/a", "max_leases": 1 })).await;
    cluster.post("t/sys/quotas/rate-limit/r", json!({ "path": "auth/a", "rate": 99 })).await;
    cluster
}

#[tokio::test]
async fn auth_method_returns_with_aliases_and_quotas_but_without_tokens() {
    let cluster = tenant().await;
    let mounts = cluster.data("t/sys/auth").await;
    let login = async |mount: &str| {
        cluster
            .node
            .write("", &format!("t/auth/{mount}/login"), json!({ "name": "ann", "groups": "g" }))
            .await
            .map(|reply| reply.auth.unwrap())
    };
    let first = login("a").await.unwrap();
    cluster.post("t/identity/entity-alias", json!({ "name": "ann", "canonical_id": first.entity_id, "mount_accessor": mounts["b/"]["accessor"] })).await;
    let elsewhere = login("b").await.unwrap().client_token;
    let is_visible = async || {
        let entity = cluster.data(&format!("t/identity/entity/id/{}", first.entity_id)).await;
        [
            entity["aliases"].as_array().unwrap().len() == 2,
            cluster.list("t/identity/group-alias/id").await.is_ok(),
            cluster.node.read(&elsewhere, "t/sys/auth").await.is_ok(),
            cluster.read("sys/quotas/lease-count/q").await.is_ok(),
            cluster.read("t/sys/quotas/rate-limit/r").await.is_ok(),
        ]
    };
    assert_eq!(is_visible().await, [true; 5]);
    disable(&cluster, "t/sys/auth/a").await;
    login("b").await.unwrap();
    assert_eq!(is_visible().await, [false; 5]);
    cluster.post("t/sys/deleted-auth/a", json!({ "to": "c" })).await;
    assert_eq!(is_visible().await, [true; 5]);
    assert_eq!(cluster.data("t/sys/auth").await["c/"], mounts["a/"]);
    assert_eq!(cluster.data("t/sys/quotas/rate-limit/r").await["path"], "auth/c/");
    expect_denied(cluster.node.read(&first.client_token, "t/auth/token/lookup-self").await);
    assert_eq!(login("c").await.unwrap().entity_id, first.entity_id);
    expect_text(login("c").await, "quota exceeded");
}
