//! Tests of what the plugin catalog refuses. The system tests run a real plugin.

use holdfast_connectors::plugin::PluginSettings;
use holdfast_fixture::{Node, TestCluster, Write, expect_denied, expect_not_found, expect_text};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::fs;
use tempfile::TempDir;

const PATH: &str = "sys/plugins/catalog/database/own";

/// A cluster whose plugin directory has the shell as `sh`, and a request that registers it.
async fn open() -> (TestCluster, TempDir, Json) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("sh");
    fs::copy("/bin/sh", &file).unwrap();
    let sha256 = hex::encode(Sha256::digest(fs::read(file).unwrap()));
    let mut cluster = TestCluster::open().await;
    let plugins = Some(directory.path().to_owned());
    cluster.node = Node(
        cluster
            .node
            .0
            .with_plugins(PluginSettings { directory: plugins, ..PluginSettings::default() }),
    );
    let body = json!({ "command": "sh", "sha256": sha256 });
    (cluster, directory, body)
}

#[tokio::test]
async fn registration_names_what_is_wrong_and_stores_nothing() {
    let (cluster, _directory, valid) = open().await;
    #[rustfmt::skip]
    let cases = [
        ("command", json!(""), "\"command\""),
        ("command", json!("../sh"), "without a path"),
        ("command", json!("/bin/sh"), "without a path"),
        ("command", json!("missing"), "every node needs the file"),
        ("sha256", json!("00"), "64 hexadecimal digits"),
        ("sha256", json!("0".repeat(64)), "checksums did not match"),
        ("version", json!("latest"), "semantic version"),
        ("env", json!(["A"]), "NAME=value"),
        ("env", json!(["LD_PRELOAD=a.so"]), "LD_"),
        ("env", json!(["TMPDIR=a"]), "TMPDIR"),
        ("oci_image", json!("a"), "containers"),
        ("args", json!(["-c", "exit 1"]), "exited before the handshake"),
        ("args", json!(["-c", "echo hello"]), "not the handshake"),
    ];
    for (field, value, expected) in cases {
        let mut body = valid.clone();
        body[field] = value;
        let error = cluster.refusal(PATH, body).await;
        assert!(error.contains(expected), "{field}: {error}");
    }
    expect_not_found(cluster.read(PATH).await);
    let built_in = "sys/plugins/catalog/database/redis-database-plugin";
    expect_text(cluster.write(built_in, valid.clone()).await, "built-in");
    expect_text(cluster.other.write(&cluster.root, PATH, valid).await, "set plugins.directory");
}

#[tokio::test]
async fn failed_start_shows_the_output_without_the_environment() {
    let (cluster, _directory, mut body) = open().await;
    body["args"] = json!(["-c", "echo no library for $KEY >&2"]);
    body["env"] = json!(["KEY=canary-value"]);
    let error = cluster.refusal(PATH, body).await;
    assert!(error.ends_with("no library for [redacted]"), "{error}");
}

#[tokio::test]
async fn registration_needs_sudo_in_the_root_namespace() {
    let (cluster, _directory, body) = open().await;
    let policy = r#"path "sys/plugins/*" { capabilities = ["create", "update"] }"#;
    let token = cluster.token_with(policy).await;
    expect_denied(cluster.node.write(&token, PATH, body.clone()).await);
    cluster.post("sys/namespaces/team", json!({})).await;
    expect_text(cluster.node.call_in("team", &cluster.root, Write, PATH, body).await, "namespaces");
}

#[tokio::test]
async fn built_in_plugin_warns_of_settings_that_it_does_not_know() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/mounts/db", json!({ "type": "database" })).await;
    let body = json!({
        "plugin_name": "redis-database-plugin", "host": "127.0.0.1", "verify_connection": false,
        "name": "a", "odd": 1,
    });
    let reply = cluster.post("db/config/a", body).await;
    let expected = "Endpoint ignored these unrecognized parameters: [odd]";
    assert_eq!(reply.warnings, [expected]);
}
