//! Tests of keys in hardware security modules. Only the first of the two nodes has a module.

use crate::pki::{accepts, lists};
use holdfast_contract::Refusal;
use holdfast_fixture::{Node, TestCluster, expect_ok, expect_refusal, expect_text, text};
use holdfast_keys::{KeyModules, ModuleAnswer, ModuleError, ModuleRequest, ModuleTask, PrivateKey};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use zeroize::Zeroizing;

/// A module named `hsm` with keys in memory.
#[derive(Default)]
struct Memory {
    keys: Mutex<BTreeMap<String, PrivateKey>>,
    fails: AtomicBool,
}

impl Memory {
    fn answer(&self, request: &ModuleRequest) -> Result<Zeroizing<Vec<u8>>, ModuleError> {
        if request.module != "hsm" {
            return Err(ModuleError::not_configured());
        }
        if self.fails.load(Ordering::SeqCst) {
            return Err(ModuleError::Unavailable("no answer".to_owned()));
        }
        let mut keys = self.keys.lock();
        if let ModuleTask::Generate(key_type) = &request.task {
            let new = || {
                let mut random = |buffer: &mut [u8]| getrandom::fill(buffer).unwrap();
                PrivateKey::generate(*key_type, &mut random).unwrap()
            };
            keys.entry(request.label.clone()).or_insert_with(new);
        }
        let missing = || ModuleError::Missing("there is no such key".to_owned());
        let key = keys.get(&request.label).ok_or_else(missing)?;
        let refused = |why: holdfast_keys::KeyError| ModuleError::Refused(why.to_string());
        match &request.task {
            ModuleTask::PublicKey | ModuleTask::Generate(_) => {
                let public = key.public_key().map_err(refused)?;
                Ok(Zeroizing::new(public.spki_der().to_vec()))
            }
            ModuleTask::Sign { scheme, digest, .. } => {
                let signature = key.sign(*scheme, digest).map_err(refused)?;
                Ok(Zeroizing::new(signature))
            }
            ModuleTask::Decrypt { hash, ciphertext } => {
                key.decrypt_oaep(*hash, ciphertext).map_err(refused)
            }
        }
    }
}

impl KeyModules for Memory {
    fn ask<'a>(&'a self, request: &'a ModuleRequest) -> ModuleAnswer<'a> {
        Box::pin(async { self.answer(request) })
    }
}

async fn with_module() -> (TestCluster, Arc<Memory>) {
    let module = Arc::new(Memory::default());
    let mut cluster = TestCluster::open().await;
    cluster.node = Node(cluster.node.0.with_modules(Arc::clone(&module) as _));
    (cluster, module)
}

#[tokio::test]
async fn authority_has_its_key_in_a_module() {
    let (cluster, module) = with_module().await;
    let (node, other, token) = (&cluster.node, &cluster.other, &cluster.root);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now_ms = u64::try_from(now.as_millis()).unwrap();
    cluster.set_time_ms(now_ms).await;
    let body = json!({ "type": "pki", "config": { "max_lease_ttl": "87600h" } });
    node.post(token, "sys/mounts/pki", body).await;

    let managed = "sys/managed-keys/pkcs11/ca";
    let mut key = json!({ "library": "hsm", "key_label": "root", "curve": "P384" });
    expect_text(node.write(token, managed, key.clone()).await, "key_label");
    key["allow_generate_key"] = json!(true);
    node.post(token, managed, key).await;
    let body = json!({ "common_name": "Root", "managed_key_name": "ca", "ttl": "8760h" });
    let create = "pki/root/generate/kms";
    expect_text(node.write(token, create, body.clone()).await, "allowed_managed_keys");
    let tuned = json!({ "allowed_managed_keys": "ca" });
    node.post(token, "sys/mounts/pki/tune", tuned).await;
    let made = node.post(token, create, body).await;
    assert_eq!(made.warnings, Vec::<String>::new());
    let root = made.data.unwrap();

    let role = json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "1h" });
    node.post(token, "pki/roles/web", role).await;
    let body = json!({ "common_name": "a.example.com" });
    let leaf = node.post_data(token, "pki/issue/web", body.clone()).await;
    let issuer = text(&root, "certificate");
    assert!(accepts(issuer, text(&leaf, "certificate"), issuer, "a.example.com"));

    // The other node says what it lacks, and everything else works there.
    let refused = expect_refusal(other.write(token, "pki/issue/web", body).await);
    let shown = refused.to_string();
    assert!(matches!(refused, Refusal::Upstream(_)) && shown.contains("[[seal]]"), "{shown}");
    other.post(token, "kv/a", json!({ "a": 1 })).await;

    // A certificate is revoked even if the module fails. The list follows.
    let serial = text(&leaf, "serial_number");
    module.fails.store(true, Ordering::SeqCst);
    let revoked = node.post(token, "pki/revoke", json!({ "serial_number": serial }));
    let warnings = revoked.await.warnings;
    assert!(warnings[0].contains("no answer"), "{warnings:?}");
    let shown = other.data("", &format!("pki/cert/{serial}")).await;
    assert!(shown["revocation_time"].as_u64().unwrap() > 0);
    assert!(!lists(&cluster, "pki/crl", serial).await);
    module.fails.store(false, Ordering::SeqCst);
    cluster.set_time_ms(now_ms + 11 * 60_000).await;
    node.lead().await;
    assert!(lists(&cluster, "pki/crl", serial).await);
}

#[tokio::test]
async fn transit_uses_keys_in_a_module() {
    let (cluster, _module) = with_module().await;
    let (node, other, token) = (&cluster.node, &cluster.other, &cluster.root);
    node.post(token, "sys/mounts/transit", json!({ "type": "transit" })).await;
    for (name, size, value) in [
        ("first", "curve", json!("P256")),
        ("second", "curve", json!("P256")),
        ("box", "key_bits", json!(2048)),
    ] {
        let key = json!({
            "library": "hsm", "key_label": name, "allow_generate_key": true, "any_mount": true, size: value,
        });
        node.post(token, &format!("sys/managed-keys/pkcs11/{name}"), key).await;
    }
    let new = json!({ "type": "managed_key", "managed_key_name": "first" });
    for field in ["derived", "exportable", "allow_plaintext_backup"] {
        let mut body = new.clone();
        body[field] = json!(true);
        let shown = node.refusal(token, "transit/keys/doc", body).await;
        assert!(shown.contains(field), "{shown}");
    }
    node.post(token, "transit/keys/doc", new).await;
    for (path, body) in [
        ("transit/hmac/doc", json!({ "input": "YQ==" })),
        ("transit/keys/doc/config", json!({ "exportable": true })),
        ("transit/keys/doc/rotate", json!({ "managed_key_name": "box" })),
    ] {
        node.refusal(token, path, body).await;
    }
    expect_refusal(cluster.read("transit/export/signing-key/doc").await);
    assert_eq!(expect_ok(cluster.read("transit/backup/doc").await).status, Some(500));

    let next = json!({ "managed_key_name": "second" });
    node.post(token, "transit/keys/doc/rotate", next).await;
    let batch = json!({ "batch_input": [{ "input": "YQ==", "key_version": 1 }, { "input": "!" }, { "input": "YQ==" }] });
    let signed = node.post(token, "transit/sign/doc", batch).await;
    let signed = signed.data.unwrap()["batch_results"].clone();
    assert!(signed[1]["error"].is_string());
    for (at, version) in [(0, "vault:v1:"), (2, "vault:v2:")] {
        let signature = signed[at]["signature"].as_str().unwrap();
        assert!(signature.starts_with(version), "{signature}");
        let body = json!({ "input": "YQ==", "signature": signature });
        let verified = other.post(token, "transit/verify/doc", body).await;
        assert_eq!(verified.data.unwrap()["valid"], json!(true));
    }

    let new = json!({ "type": "managed_key", "managed_key_name": "box" });
    node.post(token, "transit/keys/box", new).await;
    let body = json!({ "plaintext": "c2VjcmV0" });
    let encrypted = other.post(token, "transit/encrypt/box", body).await;
    let encrypted = json!({ "ciphertext": encrypted.data.unwrap()["ciphertext"] });
    let decrypted = node.write(token, "transit/decrypt/box", encrypted.clone());
    let decrypted = expect_ok(decrypted.await).data.unwrap();
    assert_eq!(decrypted["plaintext"], json!("c2VjcmV0"));
    expect_text(other.write(token, "transit/decrypt/box", encrypted).await, "[[seal]]");
    // Nobody could decrypt what a forgotten key encrypts.
    let forgotten = "sys/managed-keys/pkcs11/box";
    expect_ok(node.delete(token, forgotten).await);
    other.refusal(token, "transit/encrypt/box", json!({ "plaintext": "c2VjcmV0" })).await;
}
