//! The data directory of version 0.1.0, which has format 1. `formats.rs` has the later ones.
//!
//! It is from a node that was killed while it served, so its log is read again as after a crash.

use holdfast_tests::{Cluster, Http, Keys};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases")
}

pub(crate) fn tar(arguments: &[&str], archive: &Path, dir: &Path) {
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

async fn read(http: &Http, root: &Http, ciphertext: &Value) {
    for (path, value) in [("secret/data/app", "second"), ("secret/data/app?version=1", "first")] {
        let secret = root.get(path).await.expect(200).body;
        assert_eq!(secret["data"]["data"]["value"], value);
    }
    let password = json!({ "password": "correct horse" });
    http.post("auth/userpass/login/ann", password).await.expect(200);
    let ciphertext = json!({ "ciphertext": ciphertext });
    let answer = root.post("transit/decrypt/app", ciphertext).await;
    assert_eq!(answer.expect(200).body["data"]["plaintext"], "aG9sZGZhc3Q=");
    root.put_secret("app", json!({ "value": "third" })).await;
}

#[tokio::test]
async fn data_of_format_1_can_be_opened() {
    let release = releases().join("0.1.0");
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
    cluster.start_unsealed(1).await;
    read(&cluster.http(1), &cluster.root(1), &known["ciphertext"]).await;
}
