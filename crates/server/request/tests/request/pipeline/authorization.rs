//! Tests of authentication and authorisation.

use holdfast_contract::{Operation, Refusal};
use holdfast_fixture::{
    Delete, List, Patch, Read, TestCluster, Write, expect_denied, expect_not_found, expect_ok,
    expect_refusal,
};
use serde_json::{Value as Json, json};

/// All routes that need no token.
const OPEN: &[&str] = &[
    "/auth/approle/login",
    "/auth/aws/login",
    "/auth/azure/login",
    "/auth/cert/login",
    "/auth/device/ca",
    "/auth/device/enroll",
    "/auth/device/login",
    "/auth/device/renew",
    "/auth/device/server/{fingerprint}",
    "/auth/device/tpm",
    "/auth/directory/login",
    "/auth/gcp/login",
    "/auth/github/login",
    "/auth/jwt/login",
    "/auth/jwt/oidc/auth_url",
    "/auth/jwt/oidc/callback",
    "/auth/jwt/oidc/poll",
    "/auth/kubernetes/login",
    "/auth/ldap/login/{username}",
    "/auth/oidc/login",
    "/auth/oidc/oidc/auth_url",
    "/auth/oidc/oidc/callback",
    "/auth/oidc/oidc/poll",
    "/auth/userpass/login/{username}",
    "/auth/userpass/password/{username}",
    "/identity/oidc/.well-known/keys",
    "/identity/oidc/.well-known/openid-configuration",
    "/identity/oidc/provider/{name}/.well-known/keys",
    "/identity/oidc/provider/{name}/.well-known/openid-configuration",
    "/identity/oidc/provider/{name}/client",
    "/identity/oidc/provider/{name}/token",
    "/identity/oidc/provider/{name}/userinfo",
    "/pki/acme/{path}",
    "/pki/ca",
    "/pki/ca/pem",
    "/pki/ca_chain",
    "/pki/cert/{serial}",
    "/pki/cert/{serial}/raw",
    "/pki/cert/{serial}/raw/pem",
    "/pki/crl",
    "/pki/crl/delta",
    "/pki/crl/delta/pem",
    "/pki/crl/pem",
    "/pki/issuer/{issuer_ref}/acme/{path}",
    "/pki/issuer/{issuer_ref}/crl",
    "/pki/issuer/{issuer_ref}/crl/delta",
    "/pki/issuer/{issuer_ref}/crl/delta/der",
    "/pki/issuer/{issuer_ref}/crl/delta/pem",
    "/pki/issuer/{issuer_ref}/crl/der",
    "/pki/issuer/{issuer_ref}/crl/pem",
    "/pki/issuer/{issuer_ref}/der",
    "/pki/issuer/{issuer_ref}/json",
    "/pki/issuer/{issuer_ref}/pem",
    "/pki/issuer/{issuer_ref}/roles/{role}/acme/{path}",
    "/pki/issuers",
    "/pki/ocsp",
    "/pki/ocsp/{request}",
    "/pki/roles/{role}/acme/{path}",
    "/ssh/public_key",
    "/ssh/verify",
    "/sys/ceremonies",
    "/sys/ceremonies/challenge",
    "/sys/ceremonies/holder",
    "/sys/ceremonies/prove",
    "/sys/cluster/authority",
    "/sys/cluster/bootstrap",
    "/sys/cluster/join",
    "/sys/decode-token",
    "/sys/generate-root",
    "/sys/generate-root-token/attempt",
    "/sys/generate-root-token/update",
    "/sys/generate-root/attempt",
    "/sys/generate-root/update",
    "/sys/health",
    "/sys/init",
    "/sys/internal/ui/feature-flags",
    "/sys/internal/ui/mounts",
    "/sys/leader",
    "/sys/mfa/validate",
    "/sys/recover",
    "/sys/rekey/init",
    "/sys/rekey/update",
    "/sys/rekey/verify",
    "/sys/replication/status",
    "/sys/seal-status",
    "/sys/share-set",
    "/sys/unseal",
    "/sys/wrapping/lookup",
];

#[tokio::test]
async fn only_open_routes_work_without_a_token() {
    let cluster = TestCluster::open().await;
    let document = cluster.data("sys/internal/specs/openapi").await;
    let mut open = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        if item["x-vault-unauthenticated"] == json!(true) {
            open.push(path.clone());
            continue;
        }
        let path = path
            .trim_start_matches('/')
            .replace("{kv_v1_mount_path}", "kv")
            .replace("{kv_v2_mount_path}", "kv")
            .replace(['{', '}'], "");
        let path = path.trim_end_matches('/');
        let verbs: Vec<&str> = item.as_object().unwrap().keys().map(String::as_str).collect();
        for operation in
            [("get", Read), ("get", List), ("post", Write), ("patch", Patch), ("delete", Delete)]
                .into_iter()
                .filter_map(|(verb, operation)| verbs.contains(&verb).then_some(operation))
        {
            for token in ["", "hfs.unknown"] {
                let refusal =
                    expect_refusal(cluster.node.call(token, operation, path, json!({})).await);
                let shut = matches!(refusal, Refusal::Denied | Refusal::InvalidToken)
                    || matches!(refusal, Refusal::Unsupported) && matches!(operation, Read | List)
                    || matches!(refusal, Refusal::Invalid(_)) && path == "sys/wrapping/unwrap";
                assert!(shut, "{operation:?} {path}: {refusal}");
            }
        }
    }
    open.sort_unstable();
    assert_eq!(open, OPEN);
}

#[tokio::test]
async fn default_policy_grants_only_access_to_own_token() {
    let cluster = TestCluster::open().await;
    let token = cluster.token(json!({ "policies": ["default"] })).await;
    let own = cluster.node.data(&token, "auth/token/lookup-self").await;
    assert_eq!(own["policies"], json!(["default"]));
    cluster.node.post(&token, "cubbyhole/mine", json!({ "v": 1 })).await;
    for (operation, path) in [
        (Read, "kv/a"),
        (Write, "kv/a"),
        (List, "kv"),
        (Write, "auth/token/create"),
        (Write, "auth/token/lookup"),
        (Read, "sys/mounts"),
        (Write, "sys/mounts/mine"),
        (Delete, "sys/mounts/kv"),
        (Read, "sys/policies/acl/default"),
        (Write, "sys/policies/acl/default"),
        (Write, "sys/seal"),
        (Write, "sys/step-down"),
        (Read, "sys/metrics"),
    ] {
        let body = json!({ "policy": "path \"*\" { capabilities = [\"sudo\"] }", "token": "x" });
        expect_denied(cluster.node.call(&token, operation, path, body).await);
    }
    expect_not_found(cluster.read("cubbyhole/mine").await);
}

#[tokio::test]
async fn each_operation_requires_its_capability() {
    let cases = [
        ("create", vec![(Write, "kv/new")]),
        ("update", vec![(Write, "kv/old")]),
        ("read", vec![(Read, "kv/old"), (Read, "kv/new")]),
        ("delete", vec![(Delete, "kv/old"), (Delete, "kv/new")]),
        ("list", vec![(List, "kv")]),
    ];
    for (granted, _) in &cases {
        let cluster = TestCluster::open().await;
        cluster.post("kv/old", json!({ "v": 0 })).await;
        let policy = format!(r#"path "kv/*" {{ capabilities = ["{granted}"] }}"#);
        let token = cluster.token_with(&policy).await;
        for (needed, request) in &cases {
            for (operation, path) in request {
                let answer = cluster.node.call(&token, *operation, path, json!({ "v": 1 })).await;
                let is_denied = matches!(answer, Err(Refusal::Denied));
                assert_eq!(is_denied, needed != granted, "{granted}: {operation:?} {path}");
            }
        }
    }
}

#[tokio::test]
async fn tokens_without_rights_cannot_detect_mounts() {
    let cluster = TestCluster::with_kv2("versions").await;
    let token = cluster.token(json!({ "policies": ["default"] })).await;
    let operations = [Read, List, Operation::Scan, Write, Patch, Delete];
    for mount in ["kv", "versions", "nothing"] {
        for tail in ["", "/a", "/data/a", "/config", "/no/such/route"] {
            for operation in operations {
                let path = format!("{mount}{tail}");
                expect_denied(cluster.node.call(&token, operation, &path, json!({})).await);
            }
        }
    }
    // Callers with rights on the path get the actual error.
    let allowed = cluster.token_with(r#"path "kv/*" { capabilities = ["patch"] }"#).await;
    let refusal = expect_refusal(cluster.node.call(&allowed, Patch, "kv/a", json!({})).await);
    assert!(matches!(refusal, Refusal::Unsupported), "{refusal}");
    let refusal = expect_refusal(cluster.write("kv", json!({})).await);
    assert!(matches!(refusal, Refusal::Invalid(_)), "{refusal}");
    expect_not_found(cluster.read("nothing/a").await);
}

#[tokio::test]
async fn invalid_input_is_reported_only_to_authorised_callers() {
    let cluster = TestCluster::open().await;
    let token = cluster.token(json!({ "policies": ["default"] })).await;
    let odd = json!({ "config": 7, "ttl": "canary", "policies": { "a": 1 } });
    expect_denied(cluster.node.write(&token, "sys/mounts/a", odd.clone()).await);
    expect_denied(cluster.node.write(&token, "auth/token/create", odd.clone()).await);
    let refusal = expect_refusal(cluster.write("auth/token/create", odd).await);
    assert!(!refusal.to_string().contains("canary"), "{refusal}");
}

#[tokio::test]
async fn sudo_routes_require_sudo() {
    let cluster = TestCluster::open().await;
    let text =
        |sudo: &str| format!(r#"path "sys/step-down" {{ capabilities = ["update"{sudo}] }}"#);
    let plain = cluster.token_with(&text("")).await;
    expect_denied(cluster.node.write(&plain, "sys/step-down", json!({})).await);
    let sudo = cluster.token_with(&text(r#", "sudo""#)).await;
    cluster.node.post(&sudo, "sys/step-down", json!({})).await;
}

#[tokio::test]
async fn denied_directory_is_denied_with_and_without_slash() {
    let cluster = TestCluster::open().await;
    let text = r#"path "kv/*" { capabilities = ["create", "read", "update", "delete", "list"] }
path "kv/secret" { capabilities = ["deny"] }
path "kv/secret/*" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(text).await;
    for path in ["kv/secret", "kv/secret/", "kv/secret/a", "kv/secret/a/"] {
        for operation in [Read, List, Delete] {
            expect_denied(cluster.node.call(&token, operation, path, json!({})).await);
        }
    }
    expect_not_found(cluster.node.list(&token, "kv/other").await);
}

#[tokio::test]
async fn tokens_see_only_mounts_with_rights() {
    let cluster = TestCluster::open().await;
    cluster.mount("hidden", "1").await;
    let token = cluster.token_with(r#"path "kv/team/*" { capabilities = ["read"] }"#).await;
    let seen = cluster.node.data(&token, "sys/internal/ui/mounts").await;
    let mut names: Vec<&String> = seen["secret"].as_object().unwrap().keys().collect();
    names.sort_unstable();
    assert_eq!(names, ["cubbyhole/", "identity/", "kv/", "sys/"]);
    let one = cluster.node.data(&token, "sys/internal/ui/mounts/kv/team/a").await;
    assert_eq!(one["path"], Json::from("kv/"));
    for path in ["hidden/a", "nothing/a"] {
        let path = format!("sys/internal/ui/mounts/{path}");
        let text = expect_refusal(cluster.node.read(&token, &path).await).to_string();
        assert!(text.starts_with("permission denied: preflight capability check"));
    }
}

#[tokio::test]
async fn denied_policy_name_is_denied_in_any_case() {
    let cluster = TestCluster::open().await;
    cluster.policy("admin", "path \"kv/*\" { capabilities = [\"read\"] }").await;
    let text = r#"path "sys/policies/acl/*" { capabilities = ["update"] }
        path "sys/policies/acl/admin" { capabilities = ["deny"] }
        path "sys/policy/*" { capabilities = ["update"] }
        path "sys/policy/admin" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(text).await;
    let body = json!({ "policy": "path \"*\" { capabilities = [\"sudo\"] }" });
    for name in ["admin", "ADMIN", " admin", " Admin", "\u{a0}admin"] {
        for route in ["policies/acl", "policy"] {
            let path = format!("sys/{route}/{name}");
            expect_denied(cluster.node.write(&token, &path, body.clone()).await);
        }
    }
    cluster.node.post(&token, "sys/policies/acl/other", body).await;
}

#[tokio::test]
async fn denied_parameters_are_denied_in_every_notation() {
    let cluster = TestCluster::open().await;
    cluster.policy("admin", "path \"kv/*\" { capabilities = [\"read\"] }").await;
    let text = r#"path "auth/token/create" {
        capabilities = ["update", "sudo"]
        denied_parameters = { policies = ["admin"], no_parent = [true] }
    }"#;
    let token = cluster.token_with(text).await;
    for body in [
        json!({ "policies": ["Admin"] }),
        json!({ "policies": " ADMIN" }),
        json!({ "policies": ["default"], "no_parent": "1" }),
        json!({ "policies": ["default"], "no_parent": 1 }),
    ] {
        expect_denied(cluster.node.write(&token, "auth/token/create", body).await);
    }
    let body = json!({ "policies": ["default"], "no_parent": false });
    cluster.node.post(&token, "auth/token/create", body).await;
}

#[tokio::test]
async fn recursive_lists_omit_denied_paths() {
    let cluster = TestCluster::with_kv2("two").await;
    for path in ["team/a", "team/secret/b", "team/c/d"] {
        cluster.post(&format!("two/data/{path}"), json!({ "data": { "v": 1 } })).await;
        cluster.post(&format!("kv/{path}"), json!({ "v": 1 })).await;
    }
    let text = r#"path "two/*" { capabilities = ["list", "scan"] }
        path "two/metadata/team/secret/*" { capabilities = ["deny"] }
        path "two/metadata/team/c/d" { capabilities = ["deny"] }
        path "kv/*" { capabilities = ["list", "scan"] }
        path "kv/team/secret" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(text).await;
    for (path, expected) in [
        ("two/metadata/team", json!(["a"])),
        ("two/detailed-metadata/team", json!(["a"])),
        ("kv/team", json!(["a", "c/d"])),
    ] {
        let found = cluster.node.call(&token, Operation::Scan, path, json!({})).await;
        assert_eq!(expect_ok(found).data.unwrap()["keys"], expected, "{path}");
    }
}

#[tokio::test]
async fn auth_methods_need_rights_on_sys_auth() {
    let cluster = TestCluster::open().await;
    let node = &cluster.node;
    let kind = json!({ "type": "userpass" });
    cluster.post("sys/auth/people", kind.clone()).await;
    let token = cluster
        .token_with(
            "path \"sys/*\" { capabilities = [\"create\", \"read\", \"update\", \"delete\"] }
            path \"sys/auth/*\" { capabilities = [\"deny\"] }",
        )
        .await;
    expect_denied(node.read(&token, "sys/mounts/auth/people").await);
    for operation in [Write, Delete] {
        for path in ["sys/mounts/auth/people", "sys/mounts/auth"] {
            let body = json!({ "type": "userpass" });
            let refusal = expect_refusal(node.call(&token, operation, path, body).await);
            assert!(matches!(refusal, Refusal::Invalid(_)), "{path}: {refusal}");
        }
    }
    let tune = "sys/mounts/auth/people/tune";
    expect_denied(node.read(&token, tune).await);
    expect_denied(node.write(&token, tune, json!({})).await);
    // Clients use this path to change the settings of auth methods.
    cluster.post(tune, json!({ "description": "x" })).await;

    let without_sudo = "path \"sys/auth/*\" { capabilities = [\"create\", \"update\"] }";
    let token = cluster.token_with(without_sudo).await;
    expect_denied(node.write(&token, "sys/auth/more", kind).await);
}

#[tokio::test]
async fn change_that_takes_its_authors_rights_is_refused_on_request() {
    const ADMIN: &str =
        r#"path "*" { capabilities = ["create", "read", "update", "delete", "sudo"] }"#;
    let cluster = TestCluster::open().await;
    cluster.policy("admin", ADMIN).await;
    cluster.enable_method("userpass").await;
    cluster.post("auth/userpass/users/u", json!({ "password": "p", "policies": "admin" })).await;
    let login =
        cluster.node.post_auth("", "auth/userpass/login/u", json!({ "password": "p" })).await;
    let denial = json!({ "policy": r#"path "sys/*" { capabilities = ["deny"] }"# });
    for (operation, path, body, locks_out) in [
        (Write, "sys/policies/acl/other", denial.clone(), false),
        (Write, "sys/policies/acl/default", denial, true),
        (Delete, "sys/policy/admin", json!({}), true),
        (Delete, "sys/auth/userpass", json!({}), true),
        (Write, "identity/entity", json!({ "id": login.entity_id, "disabled": true }), true),
        (Write, "sys/policies/acl/admin", json!({ "policy": ADMIN }), false),
    ] {
        let answer =
            cluster.node.adjusted(&login.client_token, operation, path, body, |incoming| {
                incoming.client.headers.insert("x-holdfast-refuse-lockout", 1.into());
            });
        let error = answer.await.result.err().map(|why| why.to_string().contains("lock you out"));
        assert_eq!(error, locks_out.then_some(true), "{path}");
    }
    assert!(cluster.node.delete(&login.client_token, "sys/policy/admin").await.is_ok());
}
