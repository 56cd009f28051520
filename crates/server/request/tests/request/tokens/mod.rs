//! Tests of batch tokens and token roles.

mod leases;

use holdfast_fixture::{
    Read, TestCluster, Write, expect_denied, expect_ok, expect_refusal, expect_text,
};
use serde_json::json;

#[tokio::test]
async fn batch_tokens_end_with_their_parent() {
    let cluster = TestCluster::open().await;
    let parent = cluster.token(json!({ "policies": ["root"], "ttl": "2h" })).await;
    let before = cluster.records();
    let request = json!({ "type": "batch", "policies": ["default"], "ttl": "1h" });
    let made = cluster.node.post_auth(&parent, "auth/token/create", request).await;
    let token = made.client_token;
    assert!(made.is_batch && !made.renewable && token.starts_with("hfb."));
    assert_eq!(cluster.records(), before);
    let seen = cluster.other.data(&token, "auth/token/lookup-self").await;
    assert_eq!(seen["type"], json!("batch"));
    for path in ["auth/token/renew-self", "auth/token/revoke-self", "cubbyhole/a"] {
        let refused = cluster.node.write(&token, path, json!({ "a": 1 })).await;
        let text = expect_refusal(refused).to_string();
        assert!(text.contains("batch") || text.contains("service tokens"), "{path}: {text}");
    }
    let mut forged = token.clone().into_bytes();
    let last = forged.len() - 5;
    forged[last] = if forged[last] == b'A' { b'B' } else { b'A' };
    let forged = String::from_utf8(forged).unwrap();
    expect_denied(cluster.node.read(&forged, "auth/token/lookup-self").await);
    cluster.node.post(&parent, "auth/token/revoke-self", json!({})).await;
    expect_denied(cluster.other.read(&token, "auth/token/lookup-self").await);
}

#[tokio::test]
async fn token_role_limits_policies_and_lifetime() {
    let cluster = TestCluster::open().await;
    cluster.policy("maker", "path \"auth/token/create/ci\" { capabilities = [\"update\"] }").await;
    let role = json!({
        "allowed_policies_glob": ["ci-*"], "disallowed_policies": ["ci-admin"], "orphan": true,
        "token_period": "10m", "token_num_uses": 3,
    });
    cluster.post("auth/token/roles/ci", role).await;
    let maker = cluster.token(json!({ "policies": ["maker"] })).await;
    let create = |policy: &str| {
        let body = json!({ "policies": [policy], "ttl": "100h" });
        cluster.other.write(&maker, "auth/token/create/CI", body)
    };
    let made = expect_ok(create("ci-build").await).auth.unwrap();
    assert_eq!(made.policies, ["ci-build", "default"]);
    assert!(made.orphan && made.lease_duration_s == 600 && made.num_uses == 3);
    let seen = cluster.node.data(&made.client_token, "auth/token/lookup-self").await;
    assert_eq!((&seen["role"], &seen["path"]), (&json!("ci"), &json!("auth/token/create/ci")));
    for policy in ["ci-admin", "maker", "root", "CI-Admin"] {
        let text = expect_refusal(create(policy).await).to_string();
        assert!(text.contains("not allowed"), "{policy}: {text}");
    }
}

#[tokio::test]
async fn role_creates_tokens_for_allowed_entities() {
    let cluster = TestCluster::open().await;
    cluster.policy("build", "path \"kv/build\" { capabilities = [\"create\", \"update\"] }").await;
    let role =
        json!({ "allowed_policies": ["default"], "allowed_entity_aliases": ["Build-*", "deploy"] });
    cluster.post("auth/token/roles/ci", role).await;
    let create = |alias: &str| {
        let body = json!({ "entity_alias": alias });
        cluster.other.write(&cluster.root, "auth/token/create/ci", body)
    };
    let first = expect_ok(create("build-1").await).auth.unwrap();
    assert!(!first.entity_id.is_empty());
    let path = format!("identity/entity/id/{}", first.entity_id);
    cluster.post(&path, json!({ "policies": ["build"] })).await;
    let second = expect_ok(create("BUILD-1").await).auth.unwrap();
    assert_eq!(second.entity_id, first.entity_id);
    assert_eq!(second.identity_policies, ["build"]);
    cluster.node.post(&second.client_token, "kv/build", json!({ "a": 1 })).await;
    cluster.post(&path, json!({ "disabled": true })).await;
    expect_denied(create("build-1").await);
    let text = expect_refusal(create("admin").await).to_string();
    assert!(text.contains("entity_alias") && !text.contains("admin"), "{text}");
}

#[tokio::test]
async fn refusals_that_vault_lacks_name_their_remedy() {
    let cluster = TestCluster::open().await;
    cluster.post("auth/token/roles/nomad", json!({ "disallowed_policies": "server" })).await;
    let nothing = cluster.token(json!({ "policies": ["default"] })).await;
    let token =
        cluster.token_with(r#"path "*" { capabilities = ["create", "read", "update"] }"#).await;
    let task =
        cluster.node.write(&token, "auth/token/create/nomad", json!({ "policies": ["web"] }));
    expect_text(task.await, "allowed_policies_glob=*");
    cluster.enable_engine("pki").await;
    for (operation, path) in [
        (Write, "auth/token/create-orphan"),
        (Write, "pki/issuer/default/sign-self-issued"),
        (Write, "sys/audit-hash/file"),
        (Read, "sys/locked-users"),
        (Write, "sys/locked-users/a/unlock/b"),
        (Write, "sys/storage/raft/autopilot/configuration"),
        (Write, "sys/storage/raft/remove-peer"),
        (Read, "sys/storage/raft/snapshot"),
        (Write, "sys/storage/raft/snapshot-force"),
    ] {
        expect_text(cluster.node.call(&token, operation, path, json!({})).await, "`sudo`");
        let refused = cluster.node.call(&nothing, operation, path, json!({})).await;
        assert!(matches!(refused, Err(holdfast_contract::Refusal::Denied)), "{path}");
    }
}

#[tokio::test]
async fn denial_that_vault_lacks_says_so_whether_or_not_the_mount_exists() {
    let cluster = TestCluster::open().await;
    let rules = r#"path "+/*" { capabilities = ["read"] }
        path "+/admin" { capabilities = ["deny"] }
        path "+/of/{{identity.entity.name}}" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(rules).await;
    for mount in ["kv", "missing"] {
        for (path, differs) in [("admin", false), ("Admin", true), ("of/ann", true)] {
            let refusal =
                expect_refusal(cluster.node.read(&token, &format!("{mount}/{path}")).await);
            assert_eq!(refusal.to_string().contains("unlike in Vault"), differs, "{mount}/{path}");
        }
    }
}

#[tokio::test]
async fn denial_names_an_unusable_template_value_or_a_parameter_constraint() {
    let cluster = TestCluster::open().await;
    let rules = r#"path "+/of/{{identity.entity.name}}/*" { capabilities = ["read"] }
        path "kv/limited" {
            capabilities = ["create", "update"]
            allowed_parameters = { "k" = ["dev"] }
        }"#;
    cluster.policy("p", rules).await;
    cluster.enable_method("userpass").await;
    let user = json!({ "password": "p", "policies": "p" });
    cluster.post("auth/userpass/users/ann", user.clone()).await;
    let auth = cluster.node.post_auth("", "auth/userpass/login/ann", user).await;
    let entity = format!("identity/entity/id/{}", auth.entity_id);
    cluster.post(&entity, json!({ "name": "ann/x" })).await;
    let token = auth.client_token.as_str();
    for mount in ["kv", "missing"] {
        for (path, differs) in [("ann/x/a", true), ("ben/a", false)] {
            let path = format!("{mount}/of/{path}");
            let refusal = expect_refusal(cluster.node.read(token, &path).await);
            assert_eq!(refusal.to_string().contains("segments N"), differs, "{path}");
        }
    }
    let refused = cluster.node.write(token, "kv/limited", json!({ "k": "ops" }));
    expect_text(refused.await, "permission denied: allowed_parameters");
}
