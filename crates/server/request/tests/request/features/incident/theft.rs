//! Tests of `sys/incident/theft`.

use holdfast_fixture::{
    Delete, MINUTE_MS, TestCluster, Write, accounts, cluster_with_accounts, expect_denied,
    expect_ok, expect_text,
};
use holdfast_wire::theft::{StolenKind as Kind, TheftStatus};
use serde_json::{Value as Json, json};

const ROUTE: &str = "sys/incident/theft";

async fn status(cluster: &TestCluster) -> TheftStatus {
    serde_json::from_value(cluster.other.data(&cluster.root, ROUTE).await.into()).unwrap()
}

async fn paths(cluster: &TestCluster, kind: Kind) -> Vec<String> {
    let left = status(cluster).await.left.remove(&kind).unwrap_or_default();
    assert_eq!(left.count, left.items.len());
    left.items.into_iter().map(|item| item.path).collect()
}

/// What is created afterwards is a minute later than the cut-off.
async fn begin(cluster: &TestCluster, stage: &str) {
    cluster.post(ROUTE, json!({ "stage": stage })).await;
    let now_ms = cluster.node.0.barrier().clock_status().unwrap().now_ms;
    cluster.replica.set_time_ms(now_ms + MINUTE_MS);
    cluster.post("sys/policies/acl/tick", json!({ "policy": format!("# {now_ms}") })).await;
}

async fn begin_all(cluster: &TestCluster) {
    for stage in ["logins", "tokens", "secrets"] {
        begin(cluster, stage).await;
    }
}

async fn remedy(cluster: &TestCluster, kind: Kind) {
    for item in status(cluster).await.left.remove(&kind).unwrap_or_default().items {
        let remedy = item.remedy.unwrap();
        let operation = if remedy.is_deletion { Delete } else { Write };
        expect_ok(cluster.node.call(&cluster.root, operation, &remedy.path, remedy.fields).await);
    }
}

async fn write_all(cluster: &TestCluster, requests: &[(&str, Json)]) {
    for (path, body) in requests {
        cluster.post(path, body.clone()).await;
    }
}

#[tokio::test]
async fn every_kind_of_mount_says_what_it_holds() {
    let cluster = TestCluster::open().await;
    let silent: Vec<_> = cluster
        .node
        .0
        .kinds()
        .iter()
        .filter(|kind| kind.held.is_none())
        .map(|kind| kind.name)
        .collect();
    assert_eq!(silent.len(), 4, "only the doubles may be silent: {silent:?}");
}

async fn cluster_with_logins() -> TestCluster {
    let cluster = cluster_with_accounts("theft of logins").await;
    let stolen = json!({ "password": "stolen" });
    write_all(
        &cluster,
        &[
            ("sys/namespaces/t", json!({})),
            ("t/sys/auth/up", json!({ "type": "userpass" })),
            ("t/auth/up/users/ann", stolen.clone()),
            ("t/sys/auth/old", json!({ "type": "userpass" })),
            ("t/auth/old/users/admin", stolen),
            ("t/sys/auth/ar", json!({ "type": "approle" })),
            ("t/auth/ar/role/app", json!({})),
            ("t/auth/ar/role/app/secret-id", json!({})),
        ],
    )
    .await;
    expect_ok(cluster.delete("t/sys/auth/old").await);
    cluster
}

#[tokio::test]
async fn logins_stay_listed_until_their_values_change() {
    let cluster = cluster_with_logins().await;
    expect_text(cluster.read(ROUTE).await, "theft open");
    expect_text(cluster.write(ROUTE, json!({ "stage": "tokens" })).await, "must follow");
    begin(&cluster, "logins").await;
    write_all(
        &cluster,
        &[
            ("t/auth/up/users/ann/policies", json!({ "token_policies": "a" })),
            ("sys/auth/up", json!({ "type": "userpass" })),
            ("auth/up/users/new", json!({ "password": "new" })),
            ("t/sys/remount", json!({ "from": "auth/up", "to": "auth/moved" })),
            ("t/auth/ar/role/app/secret-id", json!({})),
        ],
    )
    .await;
    // A repetition must not mark the new user.
    begin(&cluster, "logins").await;
    assert_eq!(paths(&cluster, Kind::Passwords).await, ["t/auth/moved/users/ann"]);
    assert_eq!(paths(&cluster, Kind::SecretIds).await, ["t/auth/ar/role/app"]);
    assert_eq!(paths(&cluster, Kind::DeletedMounts).await, ["t/auth/old/"]);

    cluster.post("t/auth/moved/users/ann/password", json!({ "password": "new" })).await;
    cluster.post("t/sys/deleted-auth/old", json!({})).await;
    assert_eq!(paths(&cluster, Kind::Passwords).await, ["t/auth/old/users/admin"]);
    expect_ok(cluster.delete("t/sys/auth/old").await);
    for kind in [Kind::SecretIds, Kind::DeletedMounts] {
        remedy(&cluster, kind).await;
        assert!(paths(&cluster, kind).await.is_empty());
    }
    let kept = expect_ok(cluster.list("t/auth/ar/role/app/secret-id").await);
    assert_eq!(kept.data.unwrap()["keys"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn tokens_and_leases_after_their_cut_off_are_not_listed() {
    let cluster = cluster_with_accounts("theft of tokens").await;
    let issue = async || {
        expect_ok(cluster.read("db/creds/dev").await);
        cluster.post_auth("t/auth/token/create", json!({ "policies": ["a"] })).await.client_token
    };
    cluster.post("sys/namespaces/t", json!({})).await;
    begin(&cluster, "logins").await;
    let stolen = issue().await;
    begin(&cluster, "tokens").await;
    let fresh = issue().await;
    for kind in [Kind::Tokens, Kind::Leases] {
        assert_eq!(paths(&cluster, kind).await.len(), 1);
        remedy(&cluster, kind).await;
        assert!(paths(&cluster, kind).await.is_empty());
    }
    assert_eq!(accounts("theft of tokens"), 1);
    expect_ok(cluster.node.read(&fresh, "t/auth/token/lookup-self").await);
    assert!(cluster.node.read(&stolen, "t/auth/token/lookup-self").await.is_err());
    let silent = status(&cluster).await.not_examined;
    assert!(silent.contains(&"mounts of the type accounts".to_owned()));
}

#[tokio::test]
async fn token_from_which_the_callers_descends_is_listed_but_not_revoked() {
    let cluster = cluster_with_accounts("theft of a parent").await;
    cluster.post("sys/namespaces/t", json!({})).await;
    begin(&cluster, "logins").await;
    let child = cluster
        .token_with(r#"path "sys/incident/theft" { capabilities = ["read", "sudo"] }"#)
        .await;
    let left = cluster.node.data(&child, ROUTE).await;
    assert_eq!(
        (&left["left"]["tokens"]["count"], &left["left"]["tokens"]["manual"]),
        (&json!(1), &json!(1))
    );
    expect_denied(cluster.node.write(&child, ROUTE, json!({ "stage": "secrets" })).await);
    expect_text(cluster.read(&format!("t/{ROUTE}")).await, "unavailable in namespaces");
}

#[tokio::test]
async fn secrets_and_keys_stay_listed_until_every_value_is_new() {
    let cluster = cluster_with_accounts("theft of secrets").await;
    cluster.mount("v2", "2").await;
    let both = |a: &str, b: &str| json!({ "user": "app", "a": a, "b": b });
    write_all(
        &cluster,
        &[
            ("kv/clock", both("1a", "1b")),
            ("v2/data/s", json!({ "data": both("2a", "2b") })),
            ("sys/mounts/transit", json!({ "type": "transit" })),
            ("transit/keys/k", json!({})),
            ("sys/mounts/ssh", json!({ "type": "ssh" })),
            ("ssh/config/ca", json!({ "key_type": "ed25519" })),
            ("sys/mounts/pki", json!({ "type": "pki" })),
            ("pki/keys/generate/internal", json!({ "key_type": "ec" })),
            ("sys/mounts/totp", json!({ "type": "totp" })),
            ("totp/keys/k", json!({ "key": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP" })),
            ("identity/oidc/key/k", json!({ "algorithm": "ES256" })),
        ],
    )
    .await;
    begin_all(&cluster).await;
    cluster.post("v2/data/later", json!({ "data": both("3a", "3b") })).await;
    for (b, left) in [(None, &["kv/clock", "v2/data/s"][..]), (Some("new"), &[])] {
        cluster.post("kv/clock", both("x", b.unwrap_or("1b"))).await;
        cluster.post("v2/data/s", json!({ "data": both("x", b.unwrap_or("2b")) })).await;
        assert_eq!(paths(&cluster, Kind::Secrets).await, left);
    }
    assert_eq!(paths(&cluster, Kind::CaKeys).await.len(), 2);
    assert_eq!(paths(&cluster, Kind::TotpKeys).await, ["totp/keys/k"]);
    for (kind, rounds) in [(Kind::TransitKeys, 1), (Kind::OidcKeys, 2)] {
        for _ in 0..rounds {
            assert_eq!(paths(&cluster, kind).await.len(), 1);
            remedy(&cluster, kind).await;
        }
        assert!(paths(&cluster, kind).await.is_empty());
    }
    assert_eq!(paths(&cluster, Kind::TransitVersions).await, ["transit/keys/k"]);
    cluster.post("transit/keys/k/config", json!({ "min_decryption_version": 2 })).await;
    assert!(paths(&cluster, Kind::TransitVersions).await.is_empty());
    assert_eq!(paths(&cluster, Kind::ClusterKeys).await, ["the audit key", "the key shares"]);
}

#[tokio::test]
async fn connections_that_share_a_credential_are_not_rotated() {
    let cluster = cluster_with_accounts("theft of connections").await;
    cluster.post("sys/mounts/pg", json!({ "type": "database" })).await;
    for (name, password) in [("a", "canary-shared"), ("b", "canary-shared"), ("c", "canary-own")] {
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "verify_connection": false, "username": "admin", "password": password,
            "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/postgres",
        });
        cluster.post(&format!("pg/config/{name}"), connection).await;
    }
    let in_url = json!({ "connection_url": "postgresql://admin:canary-shared@127.0.0.1:1/postgres", "password": "", "verify_connection": false });
    cluster.post("pg/config/b", in_url).await;
    begin_all(&cluster).await;
    let left = status(&cluster).await.left.remove(&Kind::Connections).unwrap();
    assert_eq!((left.count, left.manual), (3, 2));
    assert_eq!(left.items[2].remedy.as_ref().unwrap().path, "pg/rotate-root/c");
    assert!(!json!(left).to_string().contains("canary"));
}

#[tokio::test]
async fn more_values_than_a_transaction_holds_are_marked_and_forgotten() {
    let cluster = cluster_with_accounts("theft of many").await;
    for secret in 0..120 {
        let values = (0..50).map(|key| (format!("k{key}"), json!(format!("{secret}-{key}"))));
        cluster.post(&format!("kv/s{secret}"), Json::Object(values.collect())).await;
    }
    cluster.post("sys/policies/acl/tick", json!({ "policy": "# 0" })).await;
    let before = cluster.records();
    begin_all(&cluster).await;
    let left = status(&cluster).await.left.remove(&Kind::Secrets).unwrap();
    assert_eq!((left.count, left.items.len()), (121, 100));
    assert!(cluster.records() > before + 6000);
    expect_ok(cluster.delete(ROUTE).await);
    assert!(cluster.records() < before + 10);
}

#[tokio::test]
async fn deleting_a_secret_that_other_systems_accept_does_not_clear_it() {
    let cluster = cluster_with_accounts("theft and deletion").await;
    cluster.mount("v2", "2").await;
    let (stolen, rabbit) =
        (json!({ "data": { "password": "stolen" } }), json!({ "type": "rabbitmq" }));
    let connection = json!({ "connection_uri": "http://127.0.0.1:1", "username": "a", "password": "b", "verify_connection": false });
    write_all(
        &cluster,
        &[
            ("v2/data/again", stolen.clone()),
            ("v2/data/early", stolen.clone()),
            ("sys/mounts/mq", rabbit),
            ("mq/config/connection", connection),
        ],
    )
    .await;
    expect_ok(cluster.delete("sys/mounts/mq").await);
    begin(&cluster, "logins").await;
    expect_ok(cluster.delete("v2/metadata/early").await);
    begin_all(&cluster).await;
    expect_ok(cluster.delete("v2/metadata/again").await);
    cluster.post("v2/data/again", stolen).await;
    cluster.post("sys/remount", json!({ "from": "kv", "to": "moved" })).await;
    assert_eq!(
        paths(&cluster, Kind::Secrets).await,
        ["moved/clock", "v2/data/again", "v2/data/early"]
    );
    assert_eq!(status(&cluster).await.left[&Kind::DeletedMounts].manual, 1);
    assert_eq!(paths(&cluster, Kind::Connections).await, ["mq/config/connection"]);
    expect_ok(cluster.delete("sys/deleted-mounts/mq").await);
    assert_eq!(paths(&cluster, Kind::Connections).await, ["mq/config/connection"]);
}
