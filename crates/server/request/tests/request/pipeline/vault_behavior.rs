//! Error texts, names, limits and token roles, with the values that Vault 2.0 gives.

use holdfast_contract::{Incoming, Refusal};
use holdfast_fixture::{
    Read, TestCluster, Write, expect_denied, expect_not_found, expect_ok, expect_refusal,
};
use serde_json::json;
use std::fmt::Write as _;
use std::time::Duration;

#[tokio::test]
async fn only_invalid_tokens_are_called_invalid() {
    let cluster = TestCluster::with_namespace("team").await;
    let valid = cluster.token(json!({ "policies": ["default"] })).await;
    let once = cluster.token(json!({ "policies": ["default"], "num_uses": 1 })).await;
    let revoked = cluster.token(json!({})).await;
    cluster.post("auth/token/revoke", json!({ "token": format!("{revoked}\n") })).await;
    let last_use = expect_refusal(cluster.node.read(&once, "kv/a").await);
    assert!(matches!(last_use, Refusal::Denied), "{last_use}");
    for path in ["kv/a", "nowhere", "sys/nothing", "team/kv/a", "team/sys/internal/ui/mounts"] {
        for (token, is_invalid) in
            [("", false), (&*valid, false), (&*once, true), (&*revoked, true)]
        {
            let text = expect_refusal(cluster.node.read(token, path).await).to_string();
            assert!(text.starts_with("permission denied"), "{path}: {text}");
            assert_eq!(text.contains("invalid token"), is_invalid, "{path}");
        }
    }
}

#[tokio::test]
async fn errors_contain_the_texts_that_clients_match() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(r#"path "*" { policy = "sudo" }"#).await;
    for (path, body, expected) in [
        ("nowhere/a", json!({}), "no handler for route"),
        ("sys/nothing", json!({}), "unsupported path"),
        ("auth/token/lookup", json!({ "token": "x" }), "bad token"),
        ("auth/token/renew", json!({ "token": "x" }), "token not found"),
        ("auth/token/revoke", json!({ "token": "" }), "missing token ID"),
        ("auth/token/revoke-orphan", json!({ "token": "x" }), "token to revoke not found"),
        ("auth/token/create/none", json!({}), "unknown role"),
        ("sys/leases/renew", json!({ "lease_id": "kv/x" }), "lease not found"),
    ] {
        let text = cluster.node.refusal(&token, path, body).await;
        assert!(text.contains(expected) && !text.contains("invalid token"), "{path}: {text}");
    }
}

#[tokio::test]
async fn unusual_names_are_distinct_and_authorized_as_they_are_stored() {
    let cluster = TestCluster::open().await;
    let text = r#"path "kv/a" { policy = "read" }
        path "kv/*/b" { policy = "read" }
        path "sys/policies/acl/*" { policy = "read" }
        path "sys/policies/acl/Team/Secret" { policy = "deny" }"#;
    for name in ["Team/Web", "team/secret", "ann@example.com", "web team:a"] {
        let path = format!("sys/policies/acl/{name}");
        let written = cluster.post(&path, json!({ "policy": text })).await;
        assert!(written.warnings.last().unwrap().starts_with("line 2: \"*\" is a wildcard only"));
        assert_eq!(cluster.data(&path).await["name"], name.to_lowercase());
    }
    let token = cluster.token(json!({ "policies": ["team/WEB", ""] })).await;
    expect_ok(cluster.node.read(&token, "sys/policies/acl/TEAM/web").await);
    expect_denied(cluster.node.read(&token, "sys/policies/acl/team/SECRET ").await);
    for (name, is_allowed) in
        [("a", true), ("a.", false), ("a ", false), ("a\\b", false), ("*/b", true), ("x/b", false)]
    {
        let path = format!("kv/{name}");
        expect_not_found(cluster.read(&path).await);
        cluster.post(&path, json!({ "name": name })).await;
        assert_eq!(cluster.node.read(&token, &path).await.is_ok(), is_allowed, "{name}");
    }
    let policy = json!({ "policy": r#"length = 4 rule charset { charset = "${" }"# });
    cluster.post("sys/policies/password/a/b", policy).await;
    let made = cluster.data("sys/policies/password/a/b/generate").await;
    assert_eq!(made["password"].as_str().unwrap().len(), 4);
}

#[tokio::test]
async fn large_policies_and_lists_are_stored() {
    let cluster = TestCluster::open().await;
    let mut text = String::new();
    for team in 0..5000 {
        writeln!(text, r#"path "kv/team-{team}/*" {{ capabilities = ["read", "list"] }}"#).unwrap();
    }
    let token = cluster.token_with(&text).await;
    expect_not_found(cluster.node.read(&token, "kv/team-4999/a").await);
    expect_denied(cluster.node.read(&token, "kv/team-5000/a").await);
    let names: Vec<String> = (0..300).map(|number| format!("p{number}")).collect();
    cluster.post("auth/token/roles/r", json!({ "allowed_policies": names })).await;
    let made = cluster.post("auth/token/create/r", json!({})).await;
    assert_eq!(made.auth.unwrap().policies.len(), 301);
}

#[tokio::test]
async fn request_overrides_only_a_default_token_type() {
    let cluster = TestCluster::open().await;
    for (token_type, are_batch) in [
        ("default-service", [false, false, true]),
        ("default-batch", [true, false, true]),
        ("service", [false; 3]),
        ("batch", [true; 3]),
    ] {
        cluster.post("auth/token/roles/r", json!({ "token_type": token_type })).await;
        assert_eq!(cluster.data("auth/token/roles/r").await["token_type"], token_type);
        for (requested, is_batch) in ["", "service", "batch"].into_iter().zip(are_batch) {
            let body = json!({ "type": requested, "policies": ["a"] });
            let made = cluster.post("auth/token/create/r", body).await;
            assert_eq!(made.auth.unwrap().is_batch, is_batch, "{token_type} {requested}");
        }
    }
}

#[tokio::test]
async fn token_role_is_read_back_as_in_vault() {
    let cluster = TestCluster::open().await;
    for (written, expected) in [
        (json!({}), json!({ "token_type": "default-service", "allowed_entity_aliases": null })),
        (
            json!({ "period": "1h", "bound_cidrs": "10.0.0.1/32", "allowed_policies": "B,a,a" }),
            json!({ "period": 3600, "token_period": 3600, "bound_cidrs": ["10.0.0.1"], "allowed_policies": ["a", "b"] }),
        ),
        (
            json!({ "token_period": 60, "token_bound_cidrs": null, "allowed_entity_aliases": [] }),
            json!({ "period": 0, "token_period": 60, "bound_cidrs": null, "allowed_entity_aliases": [] }),
        ),
    ] {
        cluster.post("auth/token/roles/r", written).await;
        let role = json!(cluster.data("auth/token/roles/r").await);
        for (name, value) in expected.as_object().unwrap() {
            assert_eq!(&role[name], value, "{name}");
        }
    }
}

#[tokio::test]
async fn token_reads_its_entity_and_lookups_show_its_policies() {
    let cluster = TestCluster::open().await;
    cluster.post("auth/token/roles/r", json!({ "allowed_entity_aliases": "*" })).await;
    let create = async |alias: &str| {
        let body = json!({ "policies": ["default"], "entity_alias": alias });
        cluster.post_auth("auth/token/create/r", body).await
    };
    let (ann, bob) = (create("ann").await, create("bob").await);
    let entity = format!("identity/entity/id/{}", ann.entity_id);
    cluster.post(&entity, json!({ "policies": ["staff"] })).await;
    expect_ok(cluster.node.read(&ann.client_token, &entity).await);
    expect_denied(cluster.node.read(&bob.client_token, &entity).await);
    let path = format!("auth/token/lookup?token={}\n", ann.client_token);
    assert_eq!(cluster.data(&path).await["identity_policies"], json!(["staff"]));
}

#[tokio::test]
async fn wrapping_shows_the_accessor_of_a_secret_id_only() {
    let cluster = TestCluster::with_methods(&["approle"]).await;
    cluster.post("auth/approle/role/r", json!({})).await;
    cluster.post("kv/a", json!({ "secret_id": "a", "secret_id_accessor": "b" })).await;
    for (operation, path, kind) in
        [(Write, "auth/approle/role/r/secret-id", "approle"), (Read, "kv/a", "kv")]
    {
        let wraps =
            |incoming: &mut Incoming| incoming.client.wrap_ttl = Some(Duration::from_secs(60));
        let answer = cluster.node.adjusted(&cluster.root, operation, path, json!({}), wraps);
        let wrap = expect_ok(answer.await.result).wrap.unwrap();
        let token = json!({ "token": format!("{}\n", wrap.token) });
        let inner = cluster.post("sys/wrapping/unwrap", token).await;
        assert_eq!(inner.mount_type.as_deref(), Some(kind));
        let is_shown = inner.data.unwrap()["secret_id_accessor"] == wrap.wrapped_accessor;
        assert_eq!(is_shown, kind == "approle");
    }
}
