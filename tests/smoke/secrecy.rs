//! Tests that no secret is written to a disk or a log in plaintext.

use holdfast_tests::{Cluster, files_below, files_containing};
use serde_json::json;

/// One marker text for each kind of secret.
const CANARIES: [&str; 7] = [
    "canary-value-7f3a91c2",
    "canary-name-5d20be88",
    "canary-mount-11aa22bb",
    "canary-policy-path-90ab",
    "canary-policy-name-44",
    "canary-display-66",
    "canary-token-aa55",
];

/// Sends the canaries in valid and invalid requests. Returns the patterns that must not be found.
async fn plant(cluster: &Cluster) -> Vec<Vec<u8>> {
    let [value, name, mount, policy_path, policy_name, display, token] = CANARIES;
    let root = cluster.root(2);
    let secret = json!({ "data": { "k": value } });
    root.post(&format!("secret/data/dir/{name}"), secret).await.expect(200);
    root.post(&format!("sys/mounts/{mount}"), json!({ "type": "kv" })).await.expect(204);
    let policy = format!("path \"secret/data/{policy_path}\" {{ capabilities = [\"read\"] }}");
    let policy = json!({ "policy": policy });
    root.post(&format!("sys/policies/acl/{policy_name}"), policy).await.expect(204);
    let child = json!({ "policies": ["default"], "display_name": display });
    let child = root.post("auth/token/create", child).await.expect(200).body;

    let bad = format!("secret/data/{name}/bad");
    root.post(&bad, json!({ "data": value })).await.expect(400);
    root.post("auth/token/create", json!({ "ttl": value })).await.expect(400);
    cluster.http(3).with_token(token).get("secret/data/x").await.expect(403);
    cluster.http(1).send("PUT", "sys/unseal", Some(json!({ "key": value }))).await;

    let text = |field: &str| child["auth"][field].as_str().expect("a text").as_bytes().to_vec();
    let mut needles: Vec<Vec<u8>> = CANARIES.iter().map(|text| text.as_bytes().to_vec()).collect();
    needles.extend([text("client_token"), text("accessor")]);
    needles.push(cluster.keys.root_token.as_bytes().to_vec());
    for share in &cluster.keys.shares {
        needles.push(share.as_bytes().to_vec());
        needles.push(hex::decode(&share[..64]).expect("hexadecimal"));
    }
    needles
}

#[tokio::test]
async fn no_secret_is_stored_in_plaintext() {
    let mut cluster = Cluster::ready(3).await;
    let needles = plant(&cluster).await;
    // Check the search itself: every configuration file contains the cluster's name.
    assert!(!files_containing(cluster.dir(), b"name = \"test\"").is_empty());
    for node in &mut cluster.nodes {
        node.stop();
    }
    for needle in needles {
        let found = files_containing(cluster.dir(), &needle);
        assert!(found.is_empty(), "a canary of {} bytes is in {found:?}", needle.len());
    }
}

#[tokio::test]
async fn data_files_are_private_to_the_user() {
    use std::os::unix::fs::PermissionsExt;
    let cluster = Cluster::ready(1).await;
    let data = &cluster.nodes[0].data;
    assert_eq!(std::fs::metadata(data).unwrap().permissions().mode() & 0o777, 0o700);
    let mut files = Vec::new();
    files_below(data, &mut files);
    for file in files {
        if let Ok(meta) = std::fs::metadata(&file) {
            assert_eq!(
                meta.permissions().mode() & 0o077,
                0,
                "{} is open to others",
                file.display()
            );
        }
    }
}
