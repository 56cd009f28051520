//! Tests of the transit engine on two nodes.
//!
//! `vault_backups.jsonl` contains backups as Vault writes them, with ciphertexts and signatures of their keys. They
//! were calculated with Python's `cryptography`.

mod vault_parity;

use holdfast_contract::Refusal;
use holdfast_fixture::{Data, HOUR_MS, TestCluster, expect_denied, expect_ok, expect_refusal};
use serde_json::{Value as Json, json};

/// `holdfast` in base 64.
const TEXT: &str = "aG9sZGZhc3Q=";
/// `context` in base 64.
const CONTEXT: &str = "Y29udGV4dA==";

async fn transit(cluster: &TestCluster, path: &str, body: Json) -> Data {
    cluster.post(&format!("transit/{path}"), body).await.data.unwrap_or_default()
}

async fn transit_refuses(cluster: &TestCluster, path: &str, body: Json) -> String {
    cluster.other.refusal(&cluster.root, &format!("transit/{path}"), body).await
}

#[tokio::test]
async fn keys_of_vault_decrypt_and_verify() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    for line in include_str!("vault_backups.jsonl").lines() {
        let known: Json = serde_json::from_str(line).unwrap();
        let name = known["name"].as_str().unwrap();
        transit(&cluster, "restore", json!({ "backup": known["backup"] })).await;
        let own = cluster.data(&format!("transit/backup/{name}")).await;
        let copy = format!("{name}-copy");
        transit(&cluster, &format!("restore/{copy}"), json!({ "backup": own["backup"] })).await;
        for name in [name, &copy] {
            if let Some(ciphertext) = known.get("ciphertext") {
                let body = json!({ "ciphertext": ciphertext, "context": CONTEXT });
                let data = transit(&cluster, &format!("decrypt/{name}"), body).await;
                assert_eq!(data["plaintext"], TEXT, "{name}");
            }
            if let Some(signature) = known.get("signature") {
                let body = json!({ "input": TEXT, "signature": signature, "context": CONTEXT });
                let data = transit(&cluster, &format!("verify/{name}"), body).await;
                assert_eq!(data["valid"], true, "{name}");
            }
            if known.get("convergent").is_some() {
                let body = json!({ "plaintext": TEXT, "context": CONTEXT });
                let data = transit(&cluster, &format!("encrypt/{name}"), body).await;
                assert_eq!(data["ciphertext"], known["ciphertext"]);
            }
            if let Some(old) = known.get("old") {
                let body = json!({ "ciphertext": old });
                let path = format!("decrypt/{name}");
                let text = transit_refuses(&cluster, &path, body.clone()).await;
                assert!(text.contains("too old"), "{text}");
                let config = json!({ "min_decryption_version": 1 });
                transit(&cluster, &format!("keys/{name}/config"), config).await;
                assert_eq!(transit(&cluster, &path, body).await["plaintext"], TEXT);
            }
        }
    }
}

#[tokio::test]
async fn encryption_creates_a_key_only_with_create() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let may = |capability: &str| {
        format!(r#"path "transit/encrypt/*" {{ capabilities = ["{capability}"] }}"#)
    };
    let body = json!({ "plaintext": TEXT });
    let token = cluster.token_with(&may("update")).await;
    expect_denied(cluster.node.write(&token, "transit/encrypt/a", body.clone()).await);
    cluster.policy("only", &may("create")).await;
    cluster.node.post(&token, "transit/encrypt/a", body.clone()).await;
    expect_denied(cluster.other.write(&token, "transit/encrypt/a", body.clone()).await);

    transit(&cluster, "config/keys", json!({ "disable_upsert": true })).await;
    let text = transit_refuses(&cluster, "encrypt/b", body.clone()).await;
    assert!(text.contains("not found"), "{text}");
    let records = cluster.records();
    transit(&cluster, "encrypt/a", body).await;
    assert_eq!(cluster.records(), records);
}

#[tokio::test]
async fn old_versions_decrypt_until_they_are_trimmed() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let first = transit(&cluster, "encrypt/a", json!({ "plaintext": TEXT })).await;
    for _ in 0..2 {
        transit(&cluster, "keys/a/rotate", json!({})).await;
    }
    let body = json!({ "ciphertext": first["ciphertext"] });
    let new = transit(&cluster, "rewrap/a", body.clone()).await;
    assert_eq!(new["key_version"], 3);
    assert_eq!(transit(&cluster, "decrypt/a", body.clone()).await["plaintext"], TEXT);
    let versions = json!({ "min_decryption_version": 2, "min_encryption_version": 2 });
    transit(&cluster, "keys/a/config", versions).await;
    let records = cluster.records();
    let trimmed = transit(&cluster, "keys/a/trim", json!({ "min_available_version": 2 })).await;
    assert_eq!(trimmed["keys"].as_object().unwrap().len(), 2);
    assert_eq!(cluster.records(), records - 1);
    let lower = json!({ "min_decryption_version": 1 });
    assert!(transit_refuses(&cluster, "keys/a/config", lower).await.contains("min_available"));
    transit_refuses(&cluster, "decrypt/a", body).await;
    let body = json!({ "ciphertext": new["ciphertext"] });
    assert_eq!(transit(&cluster, "decrypt/a", body).await["plaintext"], TEXT);
    let old = json!({ "plaintext": TEXT, "key_version": 1 });
    transit_refuses(&cluster, "encrypt/a", old).await;
}

#[tokio::test]
async fn fields_beside_a_batch_are_ignored_with_a_warning() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let body = json!({ "batch_input": [{ "plaintext": TEXT }], "associated_data": TEXT, "key_version": 0 });
    let reply = cluster.post("transit/encrypt/a", body).await;
    assert_eq!(
        reply.warnings,
        ["associated_data is ignored beside batch_input; set it in each item"]
    );
    let body = json!({ "batch_input": [{ "ciphertext": "vault:v1:" }], "key_version": 1 });
    let rewrap = cluster.post("transit/rewrap/a", body);
    assert_eq!(
        rewrap.await.warnings,
        ["key_version is ignored beside batch_input; set it in each item"]
    );
}

#[tokio::test]
async fn failed_items_do_not_affect_others() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let body =
        json!({ "batch_input": [{ "plaintext": TEXT, "reference": "x" }, { "plaintext": "?" }] });
    let partly = cluster.post("transit/encrypt/a", body.clone()).await;
    assert_eq!(partly.status, Some(400));
    let results = partly.data.unwrap()["batch_results"].clone();
    assert_eq!(results[0]["reference"], "x");
    assert!(results[1]["error"].is_string() && results[1]["ciphertext"].is_null());
    let encrypted = results[0]["ciphertext"].as_str().unwrap();
    let other = format!("{}AAAA", &encrypted[..encrypted.len() - 4]);
    let body = json!({
        "batch_input": [{ "ciphertext": other }, { "ciphertext": encrypted }],
        "partial_failure_response_code": 207,
    });
    let partly = cluster.other.post(&cluster.root, "transit/decrypt/a", body).await;
    assert_eq!(partly.status, Some(207));
    let results = partly.data.unwrap()["batch_results"].clone();
    assert!(results[0]["error"].is_string());
    assert_eq!(results[1]["plaintext"], TEXT);
    for wrong in [json!([]), json!("x"), json!([1])] {
        transit_refuses(&cluster, "encrypt/a", json!({ "batch_input": wrong })).await;
    }
}

#[tokio::test]
async fn associated_data_cannot_be_combined_with_convergent_encryption() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let mut body = json!({ "plaintext": TEXT, "context": CONTEXT, "associated_data": TEXT });
    let encrypted = transit(&cluster, "encrypt/derived", body.clone()).await;
    let mut request = json!({ "ciphertext": encrypted["ciphertext"], "context": CONTEXT });
    transit_refuses(&cluster, "decrypt/derived", request.clone()).await;
    request["associated_data"] = TEXT.into();
    assert_eq!(transit(&cluster, "decrypt/derived", request).await["plaintext"], TEXT);
    body["convergent_encryption"] = true.into();
    let text = transit_refuses(&cluster, "encrypt/convergent", body).await;
    assert!(text.contains("associated_data"), "{text}");
}

#[tokio::test]
async fn deletion_must_be_allowed() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let records = cluster.records();
    transit(&cluster, "keys/a", json!({ "auto_rotate_period": "1h" })).await;
    let path = "transit/keys/a";
    let delete = || cluster.delete(path);
    expect_refusal(delete().await);
    let soft = "transit/keys/a/soft-delete";
    expect_ok(cluster.delete(soft).await);
    transit_refuses(&cluster, "encrypt/a", json!({ "plaintext": TEXT })).await;
    transit(&cluster, "keys/a/soft-delete-restore", json!({})).await;
    transit(&cluster, "encrypt/a", json!({ "plaintext": TEXT })).await;
    transit(&cluster, "keys/a/config", json!({ "deletion_allowed": true })).await;
    expect_ok(delete().await);
    assert_eq!(cluster.records(), records);
    let gone = cluster.other.read(&cluster.root, path).await;
    assert!(matches!(gone, Err(Refusal::NotFound)));
}

#[tokio::test]
async fn keys_that_are_due_are_rotated() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let made = transit(&cluster, "keys/a", json!({ "auto_rotate_period": "2h" })).await;
    transit(&cluster, "keys/b", json!({})).await;
    let listed = cluster.data("sys/rotations").await;
    assert_eq!(listed["rotations"].as_array().unwrap().len(), 1);
    assert_eq!(listed["rotations"][0]["path"], "transit/keys/a");
    let from_ms = made["keys"]["1"].as_u64().unwrap() * 1000;
    for (hours, version) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 2), (6, 3)] {
        cluster.set_time_ms(from_ms + hours * HOUR_MS + 10_000).await;
        cluster.node.lead().await;
        let key = cluster.other.data(&cluster.root, "transit/keys/a").await;
        assert!(key["latest_version"].as_u64().unwrap() >= version, "after {hours} hours");
    }
    let other = cluster.data("transit/keys/b").await;
    assert_eq!(other["latest_version"], 1);
}

#[tokio::test]
async fn signatures_of_every_type_verify() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    for (key_type, options) in [
        ("ed25519", json!({})),
        ("ecdsa-p256", json!({ "marshaling_algorithm": "jws" })),
        ("ecdsa-p384", json!({ "hash_algorithm": "sha3-224" })),
        ("rsa-2048", json!({ "signature_algorithm": "pkcs1v15" })),
        ("ml-dsa", json!({})),
    ] {
        transit(&cluster, &format!("keys/{key_type}"), json!({ "type": key_type })).await;
        // So many that RSA signatures are calculated in a lookup.
        let items = vec![json!({ "input": TEXT }); 20];
        let mut body = options.clone();
        body["batch_input"] = items.into();
        let signed = transit(&cluster, &format!("sign/{key_type}"), body).await;
        let signature = signed["batch_results"][19]["signature"].clone();
        let mut body = options;
        body["signature"] = signature;
        for (input, valid) in [(TEXT, true), (CONTEXT, false)] {
            body["input"] = input.into();
            let verified = transit(&cluster, &format!("verify/{key_type}"), body.clone()).await;
            assert_eq!(verified["valid"], valid, "{key_type}");
        }
    }
    let mac = transit(&cluster, "hmac/ed25519/sha2-512", json!({ "input": TEXT })).await;
    let body = json!({ "input": TEXT, "hmac": mac["hmac"] });
    assert_eq!(transit(&cluster, "verify/ed25519/sha2-512", body.clone()).await["valid"], true);
    assert_eq!(transit(&cluster, "verify/ed25519", body).await["valid"], false);
}

#[tokio::test]
async fn key_moves_to_another_mount_without_being_shown() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    cluster.post("sys/mounts/there", json!({ "type": "transit" })).await;
    let wrapping = cluster.data("there/wrapping_key").await;
    let again = cluster.other.data(&cluster.root, "there/wrapping_key").await;
    assert_eq!(wrapping, again);
    let body = json!({ "public_key": wrapping["public_key"], "type": "rsa-4096" });
    transit(&cluster, "keys/there/import", body).await;
    for (name, key_type) in [("a", "aes256-gcm96"), ("b", "ecdsa-p256")] {
        transit(&cluster, &format!("keys/{name}"), json!({ "type": key_type })).await;
        let path = format!("transit/byok-export/there/{name}/latest");
        expect_refusal(cluster.read(&path).await);
        transit(&cluster, &format!("keys/{name}/config"), json!({ "exportable": true })).await;
        let exported = cluster.data(&path).await;
        let body = json!({ "ciphertext": exported["keys"]["1"], "type": key_type });
        cluster.post(&format!("there/keys/{name}/import"), body).await;
    }
    let encrypted = transit(&cluster, "encrypt/a", json!({ "plaintext": TEXT })).await;
    let body = json!({ "ciphertext": encrypted["ciphertext"] });
    let decrypted = cluster.post_data("there/decrypt/a", body).await;
    assert_eq!(decrypted["plaintext"], TEXT);
    let ours = cluster.data("transit/export/public-key/b").await;
    let theirs = cluster.data("there/export/public-key/b").await;
    assert_eq!(ours["keys"], theirs["keys"]);
    expect_refusal(cluster.write("there/keys/a/rotate", json!({})).await);
}

#[tokio::test]
async fn tools_work_without_a_mount() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    let token = cluster.token(json!({ "policies": ["default"] })).await;
    let body = json!({ "input": TEXT });
    let hash = cluster.node.post(&token, "sys/tools/hash/sha2-256", body.clone()).await;
    assert_eq!(transit(&cluster, "hash", body).await, hash.data.unwrap());
    let random = cluster.node.post(&token, "sys/tools/random/16", json!({ "format": "hex" })).await;
    assert_eq!(random.data.unwrap()["random_bytes"].as_str().unwrap().len(), 32);
    expect_refusal(cluster.node.write(&token, "sys/tools/random/131073", json!({})).await);
}
