//! Tests of the auth method `kubernetes` with a double of the API server.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::https::{Received, serve};
use holdfast_fixture::{TestCluster, alias_of, expect_ok, expect_refusal, expect_text};
use serde_json::{Value as Json, json};

/// A service account's token. The API server's double accepts the signature `valid`.
fn token(account: &str, audience: &str, signature: &str) -> String {
    let claims = json!({ "sub": account, "aud": [audience] }).to_string();
    format!("e30.{}.{signature}", URL_SAFE_NO_PAD.encode(claims))
}

fn api(_: &str, received: &Received) -> (u16, Json) {
    if !received.headers.contains("Bearer reviewer") {
        return (401, json!({}));
    }
    if let Some((_, account)) = received.line.split_once("/serviceaccounts/") {
        let key = format!("vault.hashicorp.com/alias-metadata-{account}");
        return (200, json!({ "metadata": { "annotations": { key: "x", "other": "y" } } }));
    }
    if let Some(namespace) = received.line.strip_prefix("GET /api/v1/namespaces/") {
        let labels = json!({ "stage": namespace });
        return (200, json!({ "metadata": { "labels": labels } }));
    }
    assert_eq!(received.line, "POST /apis/authentication.k8s.io/v1/tokenreviews");
    let review: Json = serde_json::from_str(&received.body).unwrap();
    let parts: Vec<&str> = review["spec"]["token"].as_str().unwrap().split('.').collect();
    let claims: Json = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(parts[1]).unwrap()).unwrap();
    let meant = review["spec"]["audiences"] == claims["aud"];
    let user = json!({ "username": claims["sub"], "uid": "uid-1" });
    let status = if parts[2] == "valid" && meant {
        json!({ "authenticated": true, "user": user, "audiences": claims["aud"] })
    } else {
        json!({ "error": "canary" })
    };
    (201, json!({ "status": status }))
}

/// A cluster with the roles `app` (accounts `app-*` in `prod`) and `staged` (namespaces with a label).
async fn cluster_with_kubernetes() -> TestCluster {
    let cluster = TestCluster::open().await;
    let api = serve(api).await;
    cluster.enable_method("kubernetes").await;
    let config = json!({
        "kubernetes_host": api.url, "kubernetes_ca_cert": api.ca_pem, "token_reviewer_jwt": "reviewer",
        "use_annotations_as_alias_metadata": true,
    });
    cluster.post("auth/kubernetes/config", config).await;
    let app = json!({
        "bound_service_account_names": "app-*", "bound_service_account_namespaces": "prod",
        "audience": "vault", "token_policies": "app",
    });
    cluster.post("auth/kubernetes/role/app", app).await;
    let staged = json!({
        "bound_service_account_names": "*", "alias_name_source": "serviceaccount_name",
        "bound_service_account_namespace_selector":
            { "matchExpressions": [{ "key": "stage", "operator": "In", "values": ["test"] }] },
    });
    cluster.post("auth/kubernetes/role/staged", staged).await;
    cluster
}

async fn login(cluster: &TestCluster, role: &str, token: &str) -> Result<Reply, Refusal> {
    cluster.other.write("", "auth/kubernetes/login", json!({ "role": role, "jwt": token })).await
}

#[tokio::test]
async fn service_account_logs_in_until_its_role_is_deleted() {
    let cluster = cluster_with_kubernetes().await;
    let own = token("system:serviceaccount:prod:app-1", "vault", "valid");
    let auth = expect_ok(login(&cluster, "APP", &own).await).auth.unwrap();
    assert_eq!(auth.token_policies, ["app", "default"]);
    let metadata = auth.metadata.unwrap();
    for (key, value) in [
        ("role", "app"),
        ("service_account_name", "app-1"),
        ("service_account_namespace", "prod"),
        ("service_account_uid", "uid-1"),
    ] {
        assert!(metadata.contains(&(key.to_owned(), value.to_owned())), "{key}");
    }
    let token = auth.client_token;
    let renew = || cluster.node.write(&token, "auth/token/renew-self", json!({}));
    expect_ok(renew().await);
    let role = "auth/kubernetes/role/app";
    expect_ok(cluster.delete(role).await);
    expect_text(renew().await, "role");
}

#[tokio::test]
async fn refused_service_accounts_all_get_the_same_answer() {
    let cluster = cluster_with_kubernetes().await;
    let good = "system:serviceaccount:prod:app-1";
    for (role, account, audience, signature) in [
        ("app", good, "vault", "forged"),
        ("app", good, "other", "valid"),
        ("none", good, "vault", "valid"),
        ("app", "system:serviceaccount:prod:other", "vault", "valid"),
        ("app", "system:serviceaccount:test:app-1", "vault", "valid"),
        ("app", "admin", "vault", "valid"),
        ("staged", good, "vault", "valid"),
    ] {
        let token = token(account, audience, signature);
        let refusal = expect_refusal(login(&cluster, role, &token).await);
        assert!(matches!(refusal, Refusal::Denied), "{role} {account}");
    }
    assert!(matches!(expect_refusal(login(&cluster, "app", "canary").await), Refusal::Denied));
}

#[tokio::test]
async fn namespace_selector_admits_labelled_namespaces() {
    let cluster = cluster_with_kubernetes().await;
    let own = token("system:serviceaccount:test:any", "x", "valid");
    let auth = expect_ok(login(&cluster, "staged", &own).await).auth;
    assert!(!auth.unwrap().client_token.is_empty());
}

#[tokio::test]
async fn annotations_become_alias_metadata_but_replace_none() {
    let cluster = cluster_with_kubernetes().await;
    let of = |account: &str| token(&format!("system:serviceaccount:test:{account}"), "x", "valid");
    let auth = expect_ok(login(&cluster, "staged", &of("team")).await).auth.unwrap();
    assert!(auth.metadata.unwrap().iter().all(|(key, _)| key != "team"));
    let metadata = &alias_of(&cluster, &auth.entity_id).await["metadata"];
    assert_eq!((&metadata["team"], &metadata["other"]), (&json!("x"), &Json::Null));
    expect_text(login(&cluster, "staged", &of("role")).await, "reserved");
}
