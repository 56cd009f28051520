//! Tests of fields of tokens, auth methods and identities: each is enforced, read back or refused.

use holdfast_contract::AuthReply;
use holdfast_fixture::{TestCluster, alias_of, expect_ok, expect_text};
use serde_json::{Value as Json, json};

const START_MS: u64 = 1_000_000;

async fn cluster_with(methods: &[&str]) -> TestCluster {
    let cluster = TestCluster::open_at(START_MS).await;
    for kind in methods {
        post(&cluster, &format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    }
    cluster
}

/// Sends a write that must succeed without warnings, and returns its data.
async fn post(cluster: &TestCluster, path: &str, body: Json) -> Json {
    let reply = cluster.post(path, body).await;
    assert_eq!(reply.warnings, [""; 0], "{path}");
    reply.data.unwrap_or_default().into()
}

async fn auth(cluster: &TestCluster, token: &str, path: &str, body: Json) -> AuthReply {
    cluster.node.post_auth(token, path, body).await
}

#[tokio::test]
async fn tokens_get_the_ttl_of_lease_and_of_their_role() {
    let cluster = cluster_with(&[]).await;
    for (name, role) in [
        ("short", json!({ "token_ttl": 600, "token_max_ttl": 900 })),
        ("batch", json!({ "token_max_ttl": 900, "token_type": "batch" })),
        ("periodic", json!({ "token_period": 600 })),
    ] {
        post(&cluster, &format!("auth/token/roles/{name}"), role).await;
    }
    for (path, mut body, expected) in [
        ("create", json!({ "lease": "20m" }), 1200),
        ("create-orphan", json!({ "lease": "20m", "ttl": "5m" }), 300),
        ("create/short", json!({}), 600),
        ("create/short", json!({ "ttl": "5h" }), 900),
        ("create/batch", json!({}), 900),
        ("create/periodic", json!({ "period": 60 }), 60),
        ("create/periodic", json!({ "period": 6000 }), 600),
    ] {
        body["policies"] = json!(["default"]);
        let made = auth(&cluster, &cluster.root, &format!("auth/token/{path}"), body).await;
        assert_eq!(made.lease_duration_s, expected, "{path}");
    }
}

#[tokio::test]
async fn renewal_follows_a_shorter_period_of_the_role() {
    let cluster = cluster_with(&["approle"]).await;
    let role = "auth/approle/role/r";
    post(&cluster, role, json!({ "role_id": "r", "token_period": "10h" })).await;
    let secret = post(&cluster, &format!("{role}/secret-id"), json!({})).await;
    let login = json!({ "role_id": "r", "secret_id": secret["secret_id"] });
    let token = auth(&cluster, "", "auth/approle/login", login).await.client_token;
    for (change, at_most) in [
        (json!({ "token_period": 600 }), 600),
        (json!({ "token_period": 0, "token_max_ttl": 300 }), 300),
    ] {
        post(&cluster, role, change).await;
        let renewed = auth(&cluster, &token, "auth/token/renew-self", json!({})).await;
        assert!((1..=at_most).contains(&renewed.lease_duration_s));
    }
}

#[tokio::test]
async fn renewal_follows_the_token_role_and_ends_with_it() {
    let cluster = cluster_with(&[]).await;
    let (role, renew) = ("auth/token/roles/r", "auth/token/renew-self");
    post(&cluster, role, json!({ "token_period": "10h" })).await;
    let body = json!({ "policies": ["default"] });
    let token = auth(&cluster, &cluster.root, "auth/token/create/r", body).await.client_token;
    for (change, at_most) in [
        (json!({ "token_period": 900 }), 900),
        (json!({ "token_period": 0, "token_max_ttl": 600 }), 600),
        (json!({ "token_explicit_max_ttl": 300 }), 300),
    ] {
        post(&cluster, role, change).await;
        let renewed = auth(&cluster, &token, renew, json!({})).await;
        assert!((1..=at_most).contains(&renewed.lease_duration_s));
    }
    expect_ok(cluster.delete(role).await);
    expect_text(cluster.node.write(&token, renew, json!({})).await, "token role");
}

#[tokio::test]
async fn secret_id_ttl_is_limited_by_the_mount() {
    let cluster = cluster_with(&["approle"]).await;
    post(&cluster, "sys/auth/approle/tune", json!({ "max_lease_ttl": 600 })).await;
    post(&cluster, "auth/approle/role/r", json!({ "secret_id_ttl": "1h" })).await;
    let reply = cluster.post("auth/approle/role/r/secret-id", json!({})).await;
    assert!(reply.warnings[0].contains("max_lease_ttl"));
    assert_eq!(reply.data.unwrap()["secret_id_ttl"], 600);
}

#[tokio::test]
async fn first_login_gives_the_alias_the_custom_metadata() {
    let cluster = cluster_with(&["userpass"]).await;
    for team in ["a", "b"] {
        let user = json!({ "password": "p", "alias_metadata": { "team": team } });
        post(&cluster, "auth/userpass/users/u", user).await;
        let made = auth(&cluster, "", "auth/userpass/login/u", json!({ "password": "p" })).await;
        let alias = alias_of(&cluster, &made.entity_id).await;
        assert_eq!(alias["custom_metadata"], json!({ "team": "a" }));
    }
}

#[tokio::test]
async fn alias_of_a_login_has_null_custom_metadata() {
    let cluster = cluster_with(&["approle"]).await;
    let ids = json!({ "role_id": "r", "secret_id": "s" });
    post(&cluster, "auth/approle/role/r", json!({ "role_id": "r" })).await;
    post(&cluster, "auth/approle/role/r/custom-secret-id", json!({ "secret_id": "s" })).await;
    let made = auth(&cluster, "", "auth/approle/login", ids).await;
    let alias = alias_of(&cluster, &made.entity_id).await;
    assert_eq!(alias.get("custom_metadata"), Some(&json!(null)));
}

#[tokio::test]
async fn written_fields_are_read_back() {
    let cluster = cluster_with(&["approle", "aws", "cert", "jwt", "kubernetes", "ldap"]).await;
    let arn = ["arn:aws:iam::123456789012:role/a"];
    let pairs = json!({ "a": "b" });
    let cases = json!({
        "auth/approle/role/r": { "alias_metadata": pairs },
        "auth/aws/role/r": { "alias_metadata": pairs, "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": true,
            "auth_type": "iam", "allow_instance_migration": false },
        "auth/aws/config/client": { "max_retries": 3, "iam_endpoint": "https://iam", "rotation_period": 0 },
        "auth/aws/config/identity": { "ec2_alias": "image_id" },
        "auth/cert/config": { "role_cache_size": 7, "enable_identity_alias_metadata": false },
        "auth/jwt/role/r": { "alias_metadata": pairs, "role_type": "jwt", "user_claim": "sub",
            "bound_claims": { "a": true, "b": [1, "2"] }, "bound_claims_as_text": false },
        "auth/kubernetes/role/r": { "alias_metadata": pairs, "bound_service_account_names": ["a"],
            "bound_service_account_namespaces": ["a"], "audience": "a" },
        "auth/ldap/config": { "alias_metadata": pairs, "schema": "ad", "deny_null_bind": false,
            "enable_samaccountname_login": true, "case_sensitive_names": false },
        "identity/entity/name/e": { "external_id": "x" },
        "sys/quotas/config": { "rate_limit_exempt_paths": ["a"], "absolute_rate_limit_exempt_paths": ["b"] },
        "sys/storage/raft/autopilot/configuration": { "disable_upgrade_migration": true },
    });
    for (path, body) in cases.as_object().unwrap() {
        post(&cluster, path, body.clone()).await;
        let shown = cluster.other.data(&cluster.root, path).await;
        for (name, value) in body.as_object().unwrap() {
            assert_eq!(shown[name], *value, "{path} {name}");
        }
    }
    for path in ["auth/jwt/role/r", "auth/kubernetes/role/r"] {
        post(&cluster, path, json!({ "num_uses": 3 })).await;
        assert_eq!(cluster.data(path).await["token_num_uses"], 3, "{path}");
    }
}

#[tokio::test]
async fn unsupported_settings_are_refused_by_name() {
    let cluster = cluster_with(&["aws", "cert", "jwt", "ldap"]).await;
    for (path, name, value) in [
        ("auth/aws/role/r", "disallow_reauthentication", json!(true)),
        ("auth/aws/config/client", "rotation_schedule", json!("0 * * * *")),
        ("auth/cert/crls/c", "url", json!("https://crl")),
        ("auth/jwt/config", "unsupported_critical_cert_extensions", json!(["1.2.3"])),
        ("auth/ldap/config", "rotation_period", json!("24h")),
        ("identity/entity/name/e", "id", json!("other")),
        ("identity/group/name/g", "id", json!("other")),
        ("sys/leases/revoke/kv/a", "lease_id", json!("kv/b")),
        ("sys/rotate/config", "max_operations", json!(1_000_000)),
    ] {
        let text = cluster.refusal(path, json!({ name: value })).await;
        assert!(text.contains(&format!("\"{name}\"")), "{path}: {text}");
    }
}

#[tokio::test]
async fn inert_fields_of_an_alias_follow_it_to_another_entity() {
    let cluster = cluster_with(&["userpass"]).await;
    let mount = cluster.data("sys/auth/userpass").await;
    let alias = json!({ "name": "u", "mount_accessor": mount["accessor"], "issuer": "i", "external_id": "x" });
    let alias = post(&cluster, "identity/entity-alias", alias).await;
    let second = post(&cluster, "identity/entity", json!({})).await;
    let third = post(&cluster, "identity/entity", json!({})).await;
    let moved = json!({ "id": alias["id"], "canonical_id": second["id"] });
    post(&cluster, "identity/entity-alias", moved).await;
    let merge = json!({ "from_entity_ids": [second["id"]], "to_entity_id": third["id"] });
    post(&cluster, "identity/entity/merge", merge).await;
    let shown = alias_of(&cluster, third["id"].as_str().unwrap()).await;
    assert_eq!((&shown["issuer"], &shown["external_id"]), (&json!("i"), &json!("x")));
}

#[tokio::test]
async fn providers_show_their_issuer_url_and_are_listed_by_client() {
    let cluster = cluster_with(&[]).await;
    let url = "https://id/v1/identity/oidc/provider/a";
    for issuer in ["https://id", url] {
        let path = "identity/oidc/provider/a";
        let body = json!({ "issuer": issuer, "allowed_client_ids": "one" });
        assert_eq!(cluster.post(path, body).await.warnings.len(), 1);
        assert_eq!(cluster.data(path).await["issuer"], url);
    }
    post(&cluster, "identity/oidc/provider/b", json!({ "allowed_client_ids": "two" })).await;
    let listed = expect_ok(cluster.list("identity/oidc/provider?allowed_client_id=two").await);
    assert_eq!(listed.data.unwrap()["keys"], json!(["b", "default"]));
}
