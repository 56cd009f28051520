//! An `awskms` seal whose `kms_key_id` changes.

use holdfast_doubles::https::{Received, serve_plain};
use holdfast_tests::{Cluster, eventually};
use serde_json::{Value as Json, json};
use std::fs;
use std::sync::{Arc, Mutex};

const ARN: &str = "arn:aws:kms:eu-west-1:1:key/";

/// A ciphertext is its key's ID and the plaintext. The key `deny` only encrypts, and `none` does not exist.
fn kms(request: &Received, used: &Mutex<String>) -> Option<Json> {
    let body: Json = serde_json::from_str(&request.body).ok()?;
    if let Some(text) = body["Plaintext"].as_str() {
        let id = body["KeyId"].as_str()?.rsplit('/').next()?;
        let answer =
            json!({ "KeyId": ARN.to_owned() + id, "CiphertextBlob": id.to_owned() + text });
        return (id != "none").then_some(answer);
    }
    let (id, text) = body["CiphertextBlob"].as_str()?.split_at(4);
    id.clone_into(&mut *used.lock().ok()?);
    (id != "deny").then(|| json!({ "KeyId": ARN.to_owned() + id, "Plaintext": text }))
}

#[tokio::test]
async fn changed_key_is_followed_or_reported() {
    let used = Arc::new(Mutex::new(String::new()));
    let noted = Arc::clone(&used);
    let url = serve_plain(move |request| match kms(request, &noted) {
        Some(answer) => (200, "", answer.to_string()),
        None => (400, "", r#"{"__type":"AccessDeniedException"}"#.to_owned()),
    })
    .await;
    // The double must outlive a node that is killed during a request.
    drop(std::net::TcpStream::connect(url.trim_start_matches("http://")).unwrap());
    let mut cluster = Cluster::configured(1);
    let node = cluster.node(1);
    let credentials = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
    node.variables.extend(credentials.map(|name| (name.into(), "test".into())));
    let (file, original) = (node.config.clone(), fs::read_to_string(&node.config).unwrap());
    let configure = |key: &str| {
        let seal = "[[seal]]\nname = 'aws'\ntype = 'awskms'\nregion = 'eu-west-1'";
        let text = format!("{original}\n{seal}\nendpoint = '{url}'\nkms_key_id = '{key}'");
        fs::write(&file, text).unwrap();
    };
    configure("key1");
    let mut cluster = cluster.made_ready().await;
    let arn = format!("{ARN}key3");
    for key in ["key2", "alias/none", "deny", &arn] {
        cluster.node(1).kill();
        configure(key);
        cluster.start(1).await;
        let works = key.contains("key");
        let metric = format!("auto_unseal_healthy{{seal=\"aws\"}} {}", u8::from(works));
        eventually(key, async || {
            let metrics = cluster.root(1).get("sys/metrics?format=prometheus").await;
            metrics.text.contains(&metric)
        })
        .await;
        let report = cluster.root(1).get("sys/auto-unseal").await.expect(200);
        assert_eq!(report.text.contains("kms_key_id"), !works, "{key}");
        assert!(!works || key.ends_with(&*used.lock().unwrap()), "{key}");
    }
}
