//! Tests of userpass on two nodes.

use holdfast_contract::{Refusal, Reply};
use holdfast_fixture::{TestCluster, expect_denied, expect_ok, expect_refusal, expect_text};
use serde_json::json;

async fn cluster_with_userpass() -> TestCluster {
    let cluster = TestCluster::with_methods(&["userpass"]).await;
    let user = json!({ "password": "correct", "token_policies": "Dev", "token_ttl": "1h" });
    cluster.post("auth/userpass/users/Alice", user).await;
    let policy = "path \"kv/*\" { capabilities = [\"read\", \"create\", \"update\"] }
        path \"auth/token/create\" { capabilities = [\"update\"] }";
    cluster.policy("dev", policy).await;
    cluster
}

async fn login(cluster: &TestCluster, user: &str, password: &str) -> Result<Reply, Refusal> {
    let path = format!("auth/userpass/login/{user}");
    cluster.other.write("", &path, json!({ "password": password })).await
}

#[tokio::test]
async fn login_returns_token_with_users_policies() {
    let cluster = cluster_with_userpass().await;
    let auth = expect_ok(login(&cluster, "ALICE", "correct").await).auth.unwrap();
    assert_eq!(auth.policies, ["default", "dev"]);
    assert_eq!((auth.lease_duration_s, auth.orphan), (3600, true));
    let token = auth.client_token;
    cluster.node.post(&token, "kv/a", json!({ "v": 1 })).await;
    expect_denied(cluster.node.read(&token, "sys/mounts").await);
    let own = cluster.node.data(&token, "auth/token/lookup-self").await;
    assert_eq!(own["path"], json!("auth/userpass/login/ALICE"));
    assert_eq!(own["display_name"], json!("userpass-alice"));
}

#[tokio::test]
async fn wrong_password_and_unknown_user_return_same_error() {
    let cluster = cluster_with_userpass().await;
    let wrong = expect_refusal(login(&cluster, "alice", "canary").await);
    let unknown = expect_refusal(login(&cluster, "nobody", "canary").await);
    assert_eq!(wrong.to_string(), "invalid username or password");
    assert_eq!(wrong.to_string(), unknown.to_string());
    expect_ok(login(&cluster, "alice", "correct").await);
    let data = cluster.other.data(&cluster.root, "sys/metrics").await;
    let text = data["text"].as_str().unwrap();
    for (outcome, count) in [("refused", 2), ("ok", 1)] {
        let line =
            format!("holdfast_logins_total{{method=\"userpass\",outcome=\"{outcome}\"}} {count}");
        assert!(text.contains(&line), "{line}\n{text}");
    }
}

#[tokio::test]
async fn failed_logins_lock_user_out_on_all_nodes() {
    let cluster = cluster_with_userpass().await;
    cluster.set_time_ms(60_000).await;
    for name in ["alice", "nobody"] {
        for _ in 0..5 {
            assert!(matches!(
                expect_refusal(login(&cluster, name, "wrong").await),
                Refusal::LoginFailed { .. }
            ));
        }
        expect_denied(login(&cluster, name, "wrong").await);
        expect_denied(login(&cluster, name, "correct").await);
    }
    let node =
        cluster.node.write("", "auth/userpass/login/alice", json!({ "password": "correct" }));
    expect_denied(node.await);
    let before = cluster.records();
    cluster.set_time_ms(60_000 + 16 * 60_000).await;
    cluster.other.lead().await;
    assert!(cluster.records() < before);
    expect_ok(login(&cluster, "alice", "correct").await);
}

#[tokio::test]
async fn successful_login_forgets_failures() {
    let cluster = cluster_with_userpass().await;
    for _ in 0..3 {
        for _ in 0..4 {
            expect_refusal(login(&cluster, "alice", "wrong").await);
        }
        expect_ok(login(&cluster, "alice", "correct").await);
    }
}

#[tokio::test]
async fn locked_user_can_be_unlocked() {
    let cluster = cluster_with_userpass().await;
    for _ in 0..5 {
        expect_refusal(login(&cluster, "alice", "wrong").await);
    }
    expect_denied(login(&cluster, "alice", "correct").await);
    let locked = cluster.data("sys/locked-users").await;
    assert_eq!(locked["total"], json!(1));
    let of_mount = &locked["by_namespace"][0]["mount_accessors"][0];
    assert_eq!(of_mount["alias_identifiers"], json!(["alice"]));
    let accessor = of_mount["mount_accessor"].as_str().unwrap();
    cluster.post(&format!("sys/locked-users/{accessor}/unlock/Alice"), json!({})).await;
    expect_ok(login(&cluster, "alice", "correct").await);
}

#[tokio::test]
async fn unlock_in_the_wrong_namespace_warns() {
    let cluster = cluster_with_userpass().await;
    cluster.post("sys/namespaces/team", json!({})).await;
    cluster.post("team/sys/auth/userpass", json!({ "type": "userpass" })).await;
    let methods = cluster.data("team/sys/auth").await;
    let accessor = methods["userpass/"]["accessor"].as_str().unwrap();
    cluster.post("sys/namespaces/other", json!({})).await;
    for (namespace, warnings) in [("", 1), ("other/", 1), ("team/", 0)] {
        let path = format!("{namespace}sys/locked-users/{accessor}/unlock/alice");
        assert_eq!(cluster.post(&path, json!({})).await.warnings.len(), warnings);
    }
}

#[tokio::test]
async fn policies_route_changes_only_policies() {
    let cluster = cluster_with_userpass().await;
    let path = "auth/userpass/users/alice/policies";
    cluster.post(path, json!({ "policies": ["ops", "dev", "ops"], "token_ttl": "9h" })).await;
    let user = cluster.data("auth/userpass/users/alice").await;
    assert_eq!(user["token_policies"], json!(["dev", "ops"]));
    assert_eq!(user["token_ttl"], json!(3600));
}

#[tokio::test]
async fn renewal_fails_after_policies_of_user_changed() {
    let cluster = cluster_with_userpass().await;
    let token = expect_ok(login(&cluster, "alice", "correct").await).auth.unwrap().client_token;
    let renew = || cluster.node.write(&token, "auth/token/renew-self", json!({}));
    expect_ok(renew().await);
    cluster.post("auth/userpass/users/alice/policies", json!({ "token_policies": "ops" })).await;
    expect_text(renew().await, "policies have changed");
}

#[tokio::test]
async fn disabling_auth_method_revokes_its_tokens() {
    let cluster = cluster_with_userpass().await;
    cluster.retain_no_mounts().await;
    let before = cluster.records();
    let token = expect_ok(login(&cluster, "alice", "correct").await).auth.unwrap().client_token;
    let child = cluster.node.post(&token, "auth/token/create", json!({})).await;
    let child = child.auth.unwrap().client_token;
    expect_ok(cluster.delete("sys/auth/userpass").await);
    for token in [&token, &child] {
        expect_denied(cluster.other.read(token, "auth/token/lookup-self").await);
    }
    cluster.other.lead().await;
    assert!(cluster.records() < before);
    let all = cluster.data("sys/auth").await;
    assert!(all.contains_key("token/") && !all.contains_key("userpass/"));
}

#[tokio::test]
async fn bound_networks_apply_and_root_policy_is_rejected() {
    let cluster = cluster_with_userpass().await;
    let bound = json!({ "password": "correct", "token_bound_cidrs": "10.0.0.0/8" });
    cluster.post("auth/userpass/users/bob", bound).await;
    let elsewhere = expect_refusal(login(&cluster, "bob", "correct").await);
    assert_eq!(elsewhere.to_string(), "invalid username or password");
    let body = json!({ "password": "x", "policies": ["ROOT"] });
    expect_text(cluster.write("auth/userpass/users/eve", body).await, "root");
    let users = expect_ok(cluster.list("auth/userpass/users").await);
    assert_eq!(users.data.unwrap()["keys"], json!(["alice", "bob"]));
}
