//! Tests of AppRole on two nodes.

use holdfast_contract::{Refusal, Reply};
use holdfast_fixture::snapshots::{OPERATOR, download, replacement, restore_and_unseal};
use holdfast_fixture::{
    Node, TestCluster, expect_not_found, expect_ok, expect_refusal, expect_text, snapshots,
};
use serde_json::{Value as Json, json};
use std::sync::Arc;

const ROLE: &str = "auth/approle/role/web";

async fn cluster_with_role(settings: Json) -> TestCluster {
    let cluster = TestCluster::with_methods(&["approle"]).await;
    cluster.post(ROLE, settings).await;
    cluster
}

async fn role_id(cluster: &TestCluster) -> String {
    let data = cluster.data(&format!("{ROLE}/role-id")).await;
    data["role_id"].as_str().unwrap().to_owned()
}

/// Creates a secret ID. Returns it and its accessor.
async fn secret_id(cluster: &TestCluster, settings: Json) -> (String, String) {
    let data = cluster.post_data(&format!("{ROLE}/secret-id"), settings).await;
    let text = |name: &str| data[name].as_str().unwrap().to_owned();
    (text("secret_id"), text("secret_id_accessor"))
}

async fn login(node: &Node, role_id: &str, secret_id: &str) -> Result<Reply, Refusal> {
    let body = json!({ "role_id": role_id, "secret_id": secret_id });
    node.write("", "auth/approle/login", body).await
}

#[tokio::test]
async fn login_returns_token_with_role_and_metadata() {
    let settings = json!({ "token_policies": "Dev", "token_ttl": "20m", "secret_id_num_uses": 2 });
    let cluster = cluster_with_role(settings).await;
    let metadata = json!({ "metadata": "{\"team\": \"a\", \"role_name\": \"admin\"}" });
    let (secret, accessor) = secret_id(&cluster, metadata).await;
    let id = role_id(&cluster).await;
    let reply = expect_ok(login(&cluster.other, &id, &secret).await);
    let auth = reply.auth.unwrap();
    assert_eq!(auth.policies, ["default", "dev"]);
    assert_eq!((auth.lease_duration_s, auth.renewable), (1200, true));
    let own = cluster.node.data(&auth.client_token, "auth/token/lookup-self").await;
    assert_eq!(own["meta"], json!({ "team": "a", "role_name": "web" }));
    assert_eq!(own["display_name"], json!("approle"));
    // Names of roles ignore case.
    let path = "auth/approle/role/WEB/secret-id-accessor/lookup";
    let body = json!({ "secret_id_accessor": accessor });
    assert_eq!(cluster.post_data(path, body).await["secret_id_num_uses"], json!(1));
}

#[tokio::test]
async fn ids_from_files_log_in_whether_or_not_the_line_break_was_stored() {
    let cluster = cluster_with_role(json!({})).await;
    for stored in ["id", "id\n"] {
        cluster.post(ROLE, json!({ "role_id": stored })).await;
        let custom = json!({ "secret_id": stored, "metadata": "YT1i" });
        cluster.post(&format!("{ROLE}/custom-secret-id"), custom).await;
        let auth = expect_ok(login(&cluster.node, "id\n", "id\n").await).auth;
        assert_eq!(auth.unwrap().metadata.unwrap()[0], ("a".into(), "b".into()));
        let destroy = format!("{ROLE}/secret-id/destroy");
        cluster.post(&destroy, json!({ "secret_id": stored })).await;
    }
}

#[tokio::test]
async fn failed_logins_look_alike_and_lock_nobody_out() {
    let cluster = cluster_with_role(json!({})).await;
    let (secret, _) = secret_id(&cluster, json!({})).await;
    let bound = json!({ "cidr_list": "10.0.0.0/8" });
    let (elsewhere, _) = secret_id(&cluster, bound).await;
    let id = role_id(&cluster).await;
    let before = cluster.records();
    for _ in 0..3 {
        for (role, secret) in [
            (id.as_str(), "wrong"),
            (id.as_str(), ""),
            ("unknown", secret.as_str()),
            (id.as_str(), elsewhere.as_str()),
        ] {
            let refusal = expect_refusal(login(&cluster.node, role, secret).await);
            assert!(matches!(refusal, Refusal::LoginFailed { .. }));
            let missing = if secret.is_empty() { ": missing secret_id" } else { "" };
            assert_eq!(refusal.to_string(), format!("invalid role or secret ID{missing}"));
        }
    }
    assert_eq!(cluster.records(), before, "strangers cannot store records");
    expect_ok(login(&cluster.node, &id, &secret).await);
}

#[tokio::test]
async fn one_use_allows_one_of_two_concurrent_logins() {
    let cluster = cluster_with_role(json!({ "secret_id_num_uses": 1 })).await;
    let (secret, _) = secret_id(&cluster, json!({ "ttl": "1h" })).await;
    let id = role_id(&cluster).await;
    let (other, theirs) = (Arc::clone(&cluster.other), (id.clone(), secret.clone()));
    cluster.replica.before_next_proposal(async move {
        expect_ok(login(&other, &theirs.0, &theirs.1).await);
    });
    let refusal = expect_refusal(login(&cluster.node, &id, &secret).await);
    assert!(matches!(refusal, Refusal::LoginFailed { .. }), "{refusal}");
    expect_not_found(cluster.list(&format!("{ROLE}/secret-id")).await);
}

#[tokio::test]
async fn expired_secret_ids_fail_and_are_deleted() {
    let cluster = cluster_with_role(json!({ "secret_id_ttl": "1m" })).await;
    let id = role_id(&cluster).await;
    cluster.set_time_ms(1_000_000).await;
    // The entity of the first login stays; its token and secret ID do not.
    let (first, _) = secret_id(&cluster, json!({})).await;
    expect_ok(login(&cluster.other, &id, &first).await);
    cluster.set_time_ms(4_000_000_000).await;
    cluster.other.lead().await;
    let before = cluster.records();
    let (secret, accessor) = secret_id(&cluster, json!({})).await;
    expect_ok(login(&cluster.other, &id, &secret).await);
    let path = format!("{ROLE}/secret-id-accessor/lookup");
    let body = json!({ "secret_id_accessor": accessor });
    cluster.post(&path, body.clone()).await;
    cluster.set_time_ms(9_000_000_000).await;
    expect_refusal(login(&cluster.other, &id, &secret).await);
    let gone = expect_refusal(cluster.write(&path, body).await);
    assert!(
        matches!(gone, Refusal::Gone(data) if data["error"].to_string().contains("failed to find accessor entry"))
    );
    cluster.other.lead().await;
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn deleted_role_ends_secret_ids_and_renewals() {
    let cluster = cluster_with_role(json!({ "role_id": "web-id" })).await;
    let (secret, _) = secret_id(&cluster, json!({})).await;
    let auth = expect_ok(login(&cluster.other, "web-id", &secret).await).auth;
    let token = auth.unwrap().client_token;
    let renew = || cluster.node.write(&token, "auth/token/renew-self", json!({}));
    expect_ok(renew().await);
    let before = cluster.records();
    expect_ok(cluster.delete(ROLE).await);
    expect_text(renew().await, "no longer exists");
    // The same name and role ID, but none of the old secret IDs.
    cluster.post(ROLE, json!({ "role_id": "web-id" })).await;
    expect_refusal(login(&cluster.other, "web-id", &secret).await);
    cluster.other.lead().await;
    assert_eq!(cluster.records(), before - 1);
}

#[tokio::test]
async fn single_settings_are_shown_changed_and_reset() {
    let cluster = cluster_with_role(json!({})).await;
    for (component, name, value, fresh) in [
        ("policies", "token_policies", json!(["a", "b"]), json!([])),
        ("token-ttl", "token_ttl", json!(60), json!(0)),
        ("token-max-ttl", "token_max_ttl", json!(90), json!(0)),
        ("token-num-uses", "token_num_uses", json!(3), json!(0)),
        ("period", "token_period", json!(30), json!(0)),
        ("secret-id-ttl", "secret_id_ttl", json!(60), json!(0)),
        ("secret-id-num-uses", "secret_id_num_uses", json!(4), json!(0)),
        ("token-bound-cidrs", "token_bound_cidrs", json!(["10.0.0.0/8"]), Json::Null),
        ("bound-cidr-list", "bound_cidr_list", json!(["10.0.0.0/8"]), Json::Null),
        ("bind-secret-id", "bind_secret_id", json!(true), json!(true)),
    ] {
        let path = format!("{ROLE}/{component}");
        cluster.post(&path, json!({ name: value })).await;
        assert_eq!(cluster.data(&path).await[name], value, "{component}");
        expect_ok(cluster.delete(&path).await);
        assert_eq!(cluster.data(&path).await[name], fresh, "{component}");
    }
}

#[tokio::test]
async fn secret_ids_cannot_exceed_their_role() {
    let settings = json!({
        "secret_id_ttl": 60, "secret_id_num_uses": 5, "secret_id_bound_cidrs": "10.0.0.0/8",
    });
    let cluster = cluster_with_role(settings).await;
    for (path, body, field) in [
        ("/secret-id", json!({ "ttl": 61 }), "ttl"),
        ("/secret-id", json!({ "ttl": 0 }), "ttl"),
        ("/secret-id", json!({ "num_uses": 0 }), "num_uses"),
        ("/secret-id", json!({ "cidr_list": "11.0.0.1" }), "cidr_list"),
        ("/secret-id", json!({ "metadata": "canary" }), "metadata"),
        ("/custom-secret-id", json!({}), "secret_id"),
        ("", json!({ "local_secret_ids": true }), "local_secret_ids"),
        ("", json!({ "bind_secret_id": false, "secret_id_bound_cidrs": [] }), "bind_secret_id"),
    ] {
        let text = cluster.refusal(&format!("{ROLE}{path}"), body).await;
        assert!(text.contains(field) && !text.contains("canary"), "{text}");
    }
    let custom = json!({ "secret_id": "chosen by the client" });
    let path = format!("{ROLE}/custom-secret-id");
    cluster.post(&path, custom.clone()).await;
    expect_text(cluster.write(&path, custom).await, "exists");
    let roles = cluster.list("auth/approle/role");
    assert_eq!(expect_ok(roles.await).data.unwrap()["keys"], json!(["web"]));
    expect_not_found(cluster.read("auth/approle/role/x").await);
}

#[tokio::test]
async fn later_snapshots_keep_secret_ids_destroyed() {
    let cluster = cluster_with_role(json!({ "token_policies": "ops" })).await;
    cluster.policy("ops", OPERATOR).await;
    let dir = tempfile::tempdir().unwrap();
    let (node, id) = (cluster.node_in(&dir).await, role_id(&cluster).await);
    let (kept, _) = secret_id(&cluster, json!({})).await;
    let (destroyed, _) = secret_id(&cluster, json!({})).await;
    let (used, _) = secret_id(&cluster, json!({ "num_uses": 1 })).await;
    // More than one transaction examines, in a child namespace.
    cluster.post("sys/namespaces/team", json!({})).await;
    cluster.post("team/sys/auth/approle", json!({ "type": "approle" })).await;
    cluster.post(&format!("team/{ROLE}"), json!({ "role_id": "r" })).await;
    let logins = (0..210).map(|at| json!({ "role_id": "r", "secret_id": at.to_string() }));
    for body in logins.clone() {
        cluster.post(&format!("team/{ROLE}/custom-secret-id"), body).await;
    }
    let first = snapshots::save(&node);
    let body = json!({ "secret_id": destroyed });
    cluster.post(&format!("{ROLE}/secret-id/destroy"), body).await;
    expect_ok(login(&node, &id, &used).await);
    restore_and_unseal(&cluster, &node, first.clone()).await;

    let auth = expect_ok(login(&node, &id, &kept).await).auth.unwrap();
    let copy = replacement(&cluster, &download(&node, &auth.client_token).await).await;
    for (secret, is_valid) in [(&kept, true), (&destroyed, false), (&used, false)] {
        assert_eq!(login(&copy, &id, secret).await.is_ok(), is_valid);
    }

    let (token, end) = (&auth.client_token, "sys/storage/raft/snapshot-secret-ids");
    expect_ok(node.delete(token, end).await);
    node.0.restore_members("").await.unwrap();
    let reply = expect_ok(snapshots::restore(&node, token, "10.0.0.1", &first, true).await);
    let old_state = std::fs::read(reply.data.unwrap()["old_state"].as_str().unwrap());
    let undone = replacement(&cluster, &old_state.unwrap()).await;
    for body in logins {
        expect_refusal(undone.write("", "team/auth/approle/login", body).await);
    }
    copy.post("", "team/auth/approle/login", json!({ "role_id": "r", "secret_id": "0" })).await;
}

#[tokio::test]
async fn restore_keeps_secret_ids_destroyed() {
    const END: &str = "sys/storage/raft/snapshot-secret-ids";
    let cluster = cluster_with_role(json!({ "token_policies": "ops" })).await;
    let policy = format!(
        "path \"{ROLE}/*\" {{ capabilities = [\"create\", \"update\"] }}
path \"{END}\" {{ capabilities = [\"delete\", \"sudo\"] }}"
    );
    cluster.policy("ops", &policy).await;
    let dir = tempfile::tempdir().unwrap();
    let node = cluster.node_in(&dir).await;
    cluster.set_time_ms(1_000_000).await;
    let id = role_id(&cluster).await;
    let (kept, _) = secret_id(&cluster, json!({})).await;
    let (destroyed, accessor) = secret_id(&cluster, json!({})).await;
    let snapshot = node.0.barrier().snapshot().unwrap().flat_map(Result::unwrap).collect();
    let path = format!("{ROLE}/secret-id-accessor/destroy");
    cluster.post(&path, json!({ "secret_id_accessor": accessor })).await;
    cluster.set_time_ms(2_000_000).await;
    restore_and_unseal(&cluster, &node, snapshot).await;

    expect_refusal(login(&node, &id, &destroyed).await);
    let auth = expect_ok(login(&node, &id, &kept).await).auth.unwrap();
    // Who does not know what was destroyed can end all of them.
    let operator = &auth.client_token;
    expect_ok(node.delete(operator, END).await);
    expect_refusal(login(&node, &id, &kept).await);
    let made = node.post_data(operator, &format!("{ROLE}/secret-id"), json!({})).await;
    expect_ok(login(&node, &id, made["secret_id"].as_str().unwrap()).await);
}
