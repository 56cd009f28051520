//! Tests of tokens as leases below `auth/`, and of the older lease paths.

use holdfast_access::token_leases::PAGE;
use holdfast_fixture::{TestCluster, expect_denied, expect_not_found, expect_text};
use serde_json::{Value as Json, json};

async fn keys(cluster: &TestCluster, prefix: &str) -> Json {
    cluster.keys(&format!("sys/leases/lookup/{prefix}")).await
}

async fn is_valid(cluster: &TestCluster, token: &str) -> bool {
    cluster.other.read(token, "auth/token/lookup-self").await.is_ok()
}

async fn login(cluster: &TestCluster, mount: &str) -> String {
    cluster.post(&format!("sys/auth/{mount}"), json!({ "type": "approle" })).await;
    let role = json!({ "role_id": "r", "token_policies": "only" });
    cluster.post(&format!("auth/{mount}/role/r"), role).await;
    let secret = cluster.post(&format!("auth/{mount}/role/r/secret-id"), json!({})).await;
    let body = json!({ "role_id": "r", "secret_id": secret.data.unwrap()["secret_id"] });
    cluster.node.post_auth("", &format!("auth/{mount}/login"), body).await.client_token
}

#[tokio::test]
async fn tokens_are_listed_and_revoked_by_the_path_that_issued_them() {
    let cluster = TestCluster::open().await;
    let creates = r#"path "auth/token/create" { capabilities = ["update"] }"#;
    cluster.policy("only", creates).await;
    let (first, second) = (login(&cluster, "old").await, login(&cluster, "ci-2").await);
    let child = cluster.node.post(&first, "auth/token/create", json!({})).await;
    let child = child.auth.unwrap().client_token;
    cluster.post("sys/remount", json!({ "from": "auth/old", "to": "auth/ci" })).await;
    assert_eq!(keys(&cluster, "").await, json!(["auth/"]));
    assert_eq!(keys(&cluster, "auth/").await, json!(["ci-2/", "ci/", "token/"]));
    assert_eq!(keys(&cluster, "auth/ci").await, json!(["login/"]));

    let revoked = cluster.post("sys/leases/revoke-prefix/auth/ci", json!({})).await;
    assert!(revoked.data.is_none() && revoked.warnings.is_empty());
    assert!(!is_valid(&cluster, &first).await && !is_valid(&cluster, &child).await);
    assert!(is_valid(&cluster, &second).await);
    assert_eq!(keys(&cluster, "auth/").await, json!(["ci-2/"]));

    let name = keys(&cluster, "auth/ci-2/login").await;
    let id = json!({ "lease_id": format!("auth/ci-2/login/{}", name[0].as_str().unwrap()) });
    let lease = cluster.post("sys/leases/lookup", id.clone()).await;
    assert_eq!(lease.data.unwrap()["renewable"], true);
    expect_text(cluster.write("sys/renew", id.clone()).await, "tokens cannot be renewed");
    for _ in 0..2 {
        cluster.post("sys/revoke", id.clone()).await;
        assert!(!is_valid(&cluster, &second).await);
    }
}

#[tokio::test]
async fn revocation_of_many_tokens_ends_with_the_caller() {
    let cluster = TestCluster::open().await;
    let caller = cluster.token(json!({ "ttl": "1h" })).await;
    let count = 3 * PAGE + 10;
    for _ in 0..count {
        cluster.token(json!({ "ttl": "1h" })).await;
    }
    let (path, body) = ("sys/revoke-prefix/auth", json!({ "count": true }));
    let revoked = cluster.other.post(&caller, path, body).await;
    assert_eq!(revoked.data.unwrap()["lease_count"], count + 1);
    assert!(!is_valid(&cluster, &caller).await && is_valid(&cluster, &cluster.root).await);
    expect_not_found(cluster.list("sys/leases/lookup/").await);
}

#[tokio::test]
async fn older_paths_need_the_same_rights() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(r#"path "sys/*" { capabilities = ["update"] }"#).await;
    for path in ["sys/revoke-prefix/auth", "sys/revoke-force/auth"] {
        expect_denied(cluster.node.write(&token, path, json!({})).await);
    }
    cluster.node.post(&token, "sys/revoke/kv/gone", json!({})).await;
}

#[tokio::test]
async fn denial_of_lease_paths_applies_to_their_deprecated_forms() {
    let cluster = TestCluster::open().await;
    let policy = r#"path "sys/*" { policy = "sudo" } path "sys/leases/*" { policy = "deny" }"#;
    let token = cluster.token_with(policy).await;
    for route in ["renew", "revoke", "revoke-prefix", "revoke-force"] {
        expect_denied(cluster.node.write(&token, &format!("sys/{route}/auth"), json!({})).await);
    }
}
