//! Values and error texts below `sys/` that Vault's clients depend on.

use holdfast_contract::Refusal;
use holdfast_fixture::{
    Delete, List, Node, Read, TestCluster, Write, expect_denied, expect_ok, expect_refusal,
    expect_text,
};
use serde_json::{Value as Json, json};
use std::os::unix::fs::PermissionsExt as _;

#[tokio::test]
async fn errors_contain_the_texts_of_vault() {
    let cluster = TestCluster::with_kv2("v2").await;
    let downgrade = json!({ "options": { "version": "1" } });
    let long = json!({ "type": "kv", "config": { "default_lease_ttl": "1000h" } });
    let none = || json!({});
    #[rustfmt::skip]
    let cases = [
        (Read, "sys/mounts/x", none(), "No secret engine mount at x/"),
        (Read, "sys/mounts/auth/x", none(), "No secret engine mount at auth/x/"),
        (Read, "sys/auth/x", none(), "No auth engine at x/"),
        (Read, "sys/auth/x/tune", none(), "cannot fetch sysview for path \"auth/x/\""),
        (Read, "x/y", none(), "no handler for route"),
        (Read, "sys/x", none(), "unsupported path"),
        (Read, "sys/config/auditing/request-headers/x", none(), "Could not find header in config"),
        (Write, "sys/mounts/x", json!({ "type": "x" }), "plugin not found in the catalog"),
        (Write, "sys/mounts/x", long, "greater than system max lease TTL"),
        (Write, "sys/mounts/v2/tune", downgrade, "cannot downgrade mount from version 2"),
        (Write, "sys/remount", json!({ "from": "kv", "to": "kv" }), "path already in use at \"kv/\""),
        (Write, "sys/config/cors", none(), "at least one origin"),
        (Write, "sys/plugins/reload/backend", none(), "plugin or mounts must be provided"),
        (Write, "sys/tools/random", json!({ "drbg": "x" }), "drbg"),
        (Delete, "sys/mounts", none(), "unsupported operation"),
        (Delete, "sys/auth/token", none(), "token credential backend cannot be disabled"),
    ];
    for (operation, path, body, expected) in cases {
        let result = cluster.node.call(&cluster.root, operation, path, body);
        let text = expect_refusal(result.await).to_string();
        assert!(text.contains(expected), "{path}: {text}");
    }
    for (operation, path) in [(Read, "v2/a"), (Write, "v2/a"), (List, "v2/data")] {
        let result = cluster.node.call(&cluster.root, operation, path, none());
        let Refusal::Misdirected(hint) = expect_refusal(result.await) else {
            panic!("{path} has no hint");
        };
        assert!(hint.starts_with("Invalid path for a versioned K/V secrets engine"));
    }
}

#[tokio::test]
async fn written_values_read_back_as_in_vault() {
    let cluster = TestCluster::with_kv2("v2").await;
    let initial = cluster.data("sys/quotas/config").await;
    assert_eq!(initial["rate_limit_exempt_paths"][4], "sys/health");
    cluster.post("sys/locked-users/x/unlock/y", json!({})).await;
    let quota = json!({ "rate": 900, "path": "kv", "block_interval": 60 });
    let metadata = json!({ "custom_metadata": { "n": 1.5, "b": true } });
    #[rustfmt::skip]
    let cases = [
        ("sys/mounts/a", json!({ "type": "openldap" }), "/type", json!("openldap")),
        ("sys/mounts/b", json!({ "type": "plugin", "plugin_name": "totp" }), "/type", json!("totp")),
        ("sys/mounts/b/tune", json!({ "max_lease_ttl": 60 }), "/max_lease_ttl", json!(60)),
        ("sys/mounts/b/tune", json!({ "max_lease_ttl": "system" }), "/max_lease_ttl", json!(2_764_800)),
        ("sys/config/auditing/request-headers/X-A", json!({ "hmac": true }), "/X-A/hmac", json!(true)),
        ("sys/quotas/config", json!({ "rate_limit_exempt_paths": "a" }), "/rate_limit_exempt_paths", json!(["a"])),
        ("sys/quotas/config", json!({}), "/rate_limit_exempt_paths", json!([])),
        ("sys/quotas/rate-limit/q", quota, "/block_interval", json!(60)),
        ("sys/quotas/rate-limit/q", json!({ "rate": 800 }), "/path", json!("kv/")),
        ("sys/quotas/rate-limit/q", json!({ "rate": 800, "path": "kv" }), "/block_interval", json!(0)),
        ("sys/config/cors", json!({ "allowed_origins": "*", "allowed_headers": "x-a" }), "/allowed_headers/10", json!("x-a")),
        ("v2/metadata/a", metadata, "/custom_metadata", json!({ "n": "1.5", "b": "1" })),
        ("v2/data/a?version=", json!({ "data": { "a": 1 } }), "/data/a", json!(1)),
    ];
    for (path, body, pointer, expected) in cases {
        cluster.post(path, body).await;
        let shown = Json::from(cluster.data(path).await);
        assert_eq!(shown.pointer(pointer), Some(&expected), "{path}");
    }
    #[rustfmt::skip]
    let cases = [
        ("sys/internal/ui/mounts/kv", "/config/max_lease_ttl", json!(2_764_800)),
        ("sys/internal/ui/mounts/auth/token", "/path", json!("token/")),
        ("sys/mounts/cubbyhole", "/local", json!(true)),
        ("sys/config/auditing/request-headers", "/headers/user-agent/hmac", json!(false)),
        ("sys/replication/status", "/mode", json!("disabled")),
        ("sys/generate-root", "/started", json!(false)),
        ("sys/plugins/catalog", "/auth/0", json!("approle")),
        ("sys/plugins/catalog/database/redis-database-plugin", "/builtin", json!(true)),
        ("sys/in-flight-req", "/a-request/request_path", json!("/v1/sys/in-flight-req")),
        ("sys/internal/specs/openapi", "/paths/~1cubbyhole~1{path}~1/get/parameters/2/name", json!("list")),
    ];
    for (path, pointer, expected) in cases {
        let shown = Json::from(cluster.data(path).await);
        assert_eq!(shown.pointer(pointer), Some(&expected), "{path}");
    }
}

#[tokio::test]
async fn auth_methods_are_read_and_tuned_without_sudo_but_not_disabled() {
    let cluster = TestCluster::open().await;
    let node = &cluster.node;
    cluster.post("sys/auth/a/b", json!({ "type": "approle" })).await;
    let policy = r#"
        path "sys/mounts/auth/*" { capabilities = ["read", "update", "delete"] }
        path "gone/*" { capabilities = ["read"] }"#;
    let token = cluster.token_with(policy).await;
    node.post(&token, "sys/mounts/auth/a/b/tune", json!({ "description": "d" })).await;
    let shown = node.data(&token, "sys/mounts/auth/a/b").await;
    assert_eq!(shown, cluster.data("sys/auth/a/b").await);
    assert_eq!(shown["description"], "d");
    expect_refusal(node.delete(&token, "sys/mounts/auth/a/b").await);
    // Terraform must see that a mount is gone, also without the root policy.
    let refusal = expect_refusal(node.read(&token, "gone/a").await);
    assert!(matches!(refusal, Refusal::NoRoute(_)), "{refusal}");
    expect_denied(node.read(&token, "other/a").await);
}

#[tokio::test]
async fn version_is_recorded_once() {
    let cluster = TestCluster::open().await;
    for _ in 0..2 {
        cluster.node.0.record_version().await.unwrap();
    }
    let listed = cluster.other.list(&cluster.root, "sys/version-history");
    let shown = expect_ok(listed.await).data.unwrap();
    let status = cluster.data("sys/seal-status").await;
    let version = status["version"].as_str().unwrap();
    assert_eq!(shown["keys"], json!([version]));
    assert_eq!(shown["key_info"][version]["previous_version"], Json::Null);
}

#[tokio::test]
async fn absolute_audit_paths_stay_in_allowed_directories() {
    let cluster = TestCluster::open().await;
    let [own, logs, outside, second] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let service = cluster.node_in(&own).await.0;
    let node = Node(service.with_audit_directories(vec![logs.path().to_owned()]));
    std::os::unix::fs::symlink(outside.path(), logs.path().join("folder")).unwrap();
    std::os::unix::fs::symlink(outside.path().join("a"), logs.path().join("link")).unwrap();
    let enable = |file: std::path::PathBuf| {
        let options = json!({ "file_path": file, "mode": "0640", "prefix": "" });
        node.write(&cluster.root, "sys/audit/a", json!({ "type": "file", "options": options }))
    };
    for (file, expected) in [
        (outside.path().join("a"), "audit.allowed_directories"),
        (logs.path().join("../a"), "audit.allowed_directories"),
        (logs.path().join("folder/a"), "audit.allowed_directories"),
        (logs.path().join("link"), "cannot write there"),
    ] {
        expect_text(enable(file).await, expected);
    }
    assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
    let file = logs.path().join("audit.log");
    expect_ok(enable(file.clone()).await);
    let device = node.data(&cluster.root, "sys/audit").await["a/"].clone();
    assert_eq!(device["options"]["file_path"], json!(file));
    assert!(std::fs::read_to_string(&file).unwrap().contains("sys/audit"));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640);
    // A node without the setting still serves, and keeps its records.
    cluster.node_in(&second).await.data(&cluster.root, "sys/mounts").await;
    let name = format!("{}.log", device["accessor"].as_str().unwrap());
    let kept = std::fs::read_to_string(second.path().join(name)).unwrap();
    assert!(kept.contains("sys/mounts"));
}

#[tokio::test]
async fn constraints_on_the_type_of_a_mount_apply_to_plugin_name() {
    let cluster = TestCluster::open().await;
    let policy =
        r#"path "sys/mounts/*" { policy = "write" denied_parameters = { type = ["totp"] } }"#;
    let token = cluster.token_with(policy).await;
    let mount = |body| cluster.node.write(&token, "sys/mounts/x", body);
    expect_denied(mount(json!({ "plugin_name": "totp" })).await);
    expect_denied(mount(json!({ "type": "plugin", "config": { "plugin_name": "totp" } })).await);
    expect_ok(mount(json!({ "type": "plugin", "plugin_name": "kv" })).await);
}
