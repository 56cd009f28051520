//! Data directories that released versions wrote. Every later version must open them.
//!
//! Each is from a node that was killed while it served, so its log is read again as after a crash. To add that of this
//! version when it is released: `HOLDFAST_WRITE_GOLDEN=1 cargo test -p holdfast-tests releases`.

use holdfast_tests::{Cluster, Http, Keys};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases")
}

fn tar(arguments: &[&str], archive: &Path, dir: &Path) {
    let status = Command::new("tar")
        .args(arguments)
        .arg("--file")
        .arg(archive)
        .arg("--directory")
        .arg(dir)
        .arg(".")
        .status()
        .expect("tar is installed");
    assert!(status.success(), "tar {arguments:?}");
}

/// Writes one of each: a secret with two versions, a user, a key and a ciphertext, which it returns.
async fn write(root: &Http) -> Value {
    for value in ["first", "second"] {
        let data = json!({ "data": { "value": value } });
        root.post("secret/data/app", data).await.expect(200);
    }
    let kind = |kind: &str| json!({ "type": kind });
    root.post("sys/auth/userpass", kind("userpass"))
        .await
        .expect(204);
    let user = json!({ "password": "correct horse", "token_policies": "default" });
    root.post("auth/userpass/users/ann", user).await.expect(204);
    root.post("sys/mounts/transit", kind("transit"))
        .await
        .expect(204);
    root.post("transit/keys/app", json!({})).await.expect(200);
    let plaintext = json!({ "plaintext": "aG9sZGZhc3Q=" });
    let answer = root.post("transit/encrypt/app", plaintext).await;
    answer.expect(200).body["data"]["ciphertext"].clone()
}

async fn read(http: &Http, root: &Http, ciphertext: &Value) {
    for (path, value) in [
        ("secret/data/app", "second"),
        ("secret/data/app?version=1", "first"),
    ] {
        let secret = root.get(path).await.expect(200).body;
        assert_eq!(secret["data"]["data"]["value"], value);
    }
    let password = json!({ "password": "correct horse" });
    http.post("auth/userpass/login/ann", password)
        .await
        .expect(200);
    let ciphertext = json!({ "ciphertext": ciphertext });
    let answer = root.post("transit/decrypt/app", ciphertext).await;
    assert_eq!(answer.expect(200).body["data"]["plaintext"], "aG9sZGZhc3Q=");
    let data = json!({ "data": { "value": "third" } });
    root.post("secret/data/app", data).await.expect(200);
}

async fn record(release: &Path) {
    let mut cluster = Cluster::ready(1).await;
    let ciphertext = write(&cluster.root(1)).await;
    cluster.node(1).kill();
    fs::create_dir_all(release).expect("a directory");
    let archive = release.join("data.tar.gz");
    let arguments = [
        "--create",
        "--gzip",
        "--owner=0",
        "--group=0",
        "--exclude=LOG*",
    ];
    tar(&arguments, &archive, &cluster.node(1).data);
    let keys = &cluster.keys;
    let known = json!({
        "shares": keys.shares,
        "threshold": keys.threshold,
        "root_token": keys.root_token,
        "ciphertext": ciphertext,
    });
    fs::write(release.join("keys.json"), format!("{known:#}\n")).expect("a file");
}

#[tokio::test]
async fn data_of_released_versions_can_be_opened() {
    if std::env::var_os("HOLDFAST_WRITE_GOLDEN").is_some() {
        record(&releases().join(env!("CARGO_PKG_VERSION"))).await;
    }
    for release in fs::read_dir(releases()).unwrap() {
        let release = release.unwrap().path();
        // It must be migrated first; see `format0.rs`.
        if release.ends_with("format-0") {
            continue;
        }
        let known = fs::read(release.join("keys.json")).unwrap();
        let known: Value = serde_json::from_slice(&known).unwrap();
        let mut cluster = Cluster::configured(1);
        let data = cluster.node(1).data.clone();
        fs::create_dir_all(&data).unwrap();
        let arguments = ["--extract", "--gzip", "--no-same-owner"];
        tar(&arguments, &release.join("data.tar.gz"), &data);
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let shares = known["shares"].as_array().unwrap();
        cluster.keys = Keys {
            shares: shares.iter().map(text).collect(),
            threshold: usize::try_from(known["threshold"].as_u64().unwrap()).unwrap(),
            root_token: text(&known["root_token"]),
        };
        cluster.start(1).await;
        cluster.unseal(1).await;
        read(&cluster.http(1), &cluster.root(1), &known["ciphertext"]).await;
    }
}
