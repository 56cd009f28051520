//! Tests of the users and roles in `sys/access`, which need no live token.

use holdfast_fixture::{Data, TestCluster};
use serde_json::{Value as Json, json};

const ACCESS: &str = "sys/access/kv/db";

/// A cluster with every auth method at the path of its type, and a policy `app` for `kv/`.
async fn with_methods() -> TestCluster {
    let cluster = TestCluster::with_all_methods().await;
    cluster.policy("app", r#"path "kv/*" { policy = "read" }"#).await;
    cluster
}

fn paths(data: &Data) -> Vec<&str> {
    data["logins"].as_array().unwrap().iter().map(|login| login["path"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn users_and_roles_of_all_methods_are_listed() {
    let cluster = with_methods().await;
    let certificate = rcgen::generate_simple_self_signed(["web".to_owned()]).unwrap();
    let jwt = json!({ "role_type": "jwt", "user_claim": "sub", "bound_subject": "ci" });
    let pods =
        json!({ "bound_service_account_names": "a", "bound_service_account_namespaces": "a" });
    let arn = json!({ "bound_iam_principal_arn": "arn:aws:iam::123456789012:role/*" });
    for (path, mut body) in [
        ("approle/role/deploy", json!({})),
        ("aws/role/web", arn),
        ("cert/certs/web", json!({ "certificate": certificate.cert.pem() })),
        ("device/invite/laptop", json!({})),
        ("jwt/role/ci", jwt.clone()),
        ("kubernetes/role/pod", pods),
        ("oidc/role/ci", jwt),
        ("userpass/users/carol", json!({ "password": "long enough" })),
    ] {
        body["token_policies"] = json!(["app"]);
        cluster.post(&format!("auth/{path}"), body).await;
    }
    for (path, body) in [
        ("approle/role/other", json!({ "token_policies": "other" })),
        ("github/map/teams/ops", json!({ "value": "other, App" })),
        ("ldap/groups/ops", json!({ "policies": "app" })),
        ("ldap/users/dan", json!({ "groups": "ops" })),
        ("token/roles/glob", json!({ "allowed_policies_glob": "a*" })),
        ("token/roles/not", json!({ "allowed_policies_glob": "*", "disallowed_policies": "app" })),
    ] {
        cluster.post(&format!("auth/{path}"), body).await;
    }
    let data = cluster.other.data(&cluster.root, ACCESS).await;
    assert_eq!(
        paths(&data),
        [
            "auth/approle/role/deploy",
            "auth/aws/role/web",
            "auth/cert/certs/web",
            "auth/device/devices/laptop",
            "auth/github/map/teams/ops",
            "auth/jwt/role/ci",
            "auth/kubernetes/role/pod",
            "auth/ldap/groups/ops",
            "auth/ldap/users/dan",
            "auth/oidc/role/ci",
            "auth/token/roles/glob",
            "auth/userpass/users/carol",
        ]
    );
    assert_eq!(data["logins"][0]["policies"], json!(["app"]));
    assert_eq!((&data["complete"], &data["gaps"]), (&json!(true), &json!([])));
}

#[tokio::test]
async fn roles_that_the_caller_cannot_read_are_a_gap() {
    let cluster = with_methods().await;
    for name in ["open", "hidden"] {
        let path = format!("auth/approle/role/{name}");
        cluster.post(&path, json!({ "token_policies": "app" })).await;
    }
    let text = r#"
        path "sys/access/*" { policy = "sudo" }
        path "auth/*" { policy = "read" }
        path "auth/approle/role/hidden" { policy = "deny" }"#;
    let token = cluster.token_with(text).await;
    let data = cluster.node.data(&token, ACCESS).await;
    assert_eq!(paths(&data), ["auth/approle/role/open"]);
    assert_eq!(data["complete"], false);
    assert!(!Json::Object(data).to_string().contains("hidden"));
}

#[tokio::test]
async fn more_roles_than_the_read_set_holds_are_a_gap() {
    let cluster = with_methods().await;
    for number in 0..holdfast_types::limits::TXN_ASSERTS_MAX {
        cluster.post(&format!("auth/ldap/groups/g{number}"), json!({ "policies": "app" })).await;
    }
    let data = cluster.data(ACCESS).await;
    assert!(paths(&data).len() > 1_000);
    assert_eq!(data["complete"], false);
    assert!(data["gaps"][0].as_str().unwrap().contains("auth/ldap/"));
}
