//! Transit keys.

use super::kv::alike;
use super::source::Move;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_tests::Http;
use serde_json::{Value as Json, json};

/// `canary` in base64.
const TEXT: &str = "Y2FuYXJ5";

async fn post(server: &Http, path: &str, body: Json) -> Json {
    server.write(&format!("transit/{path}"), body).await["data"].take()
}

/// What either server makes with each usable version, the other one accepts.
async fn interchangeable(both: &Move, name: &str) {
    let path = format!("transit/keys/{name}");
    alike(both, &path).await;
    let key = both.old.get(&path).await.body["data"].take();
    let context = if key["derived"] == true { "YQ==" } else { "" };
    let number = |name: &str| key[name].as_u64().expect("a version");
    for version in number("min_decryption_version")..=number("latest_version") {
        let call = async |server: &Http, operation: &str, mut body: Json| {
            body["context"] = context.into();
            body["key_version"] = version.into();
            post(server, &format!("{operation}/{name}"), body).await
        };
        for (maker, checker) in [(&both.old, &both.new), (&both.new, &both.old)] {
            let input = json!({ "input": TEXT });
            let hmac = call(maker, "hmac", input.clone()).await;
            assert_eq!(call(checker, "hmac", input.clone()).await["hmac"], hmac["hmac"]);
            if key["supports_signing"] == true {
                let signed = call(maker, "sign", input).await;
                let body = json!({ "input": TEXT, "signature": signed["signature"] });
                assert_eq!(call(checker, "verify", body).await["valid"], true, "{name}");
            }
            if key["supports_encryption"] == false {
                continue;
            }
            let plain = json!({ "plaintext": TEXT });
            let mut encrypted = call(maker, "encrypt", plain.clone()).await;
            if key["convergent_encryption"] == true {
                assert_eq!(call(checker, "encrypt", plain).await, encrypted, "{name}");
            }
            encrypted["plaintext"] = TEXT.into();
            for made in [encrypted, call(maker, "datakey/plaintext", json!({})).await] {
                let body = json!({ "ciphertext": made["ciphertext"] });
                let decrypted = call(checker, "decrypt", body).await;
                assert_eq!(decrypted["plaintext"], made["plaintext"], "{name}");
            }
        }
    }
}

/// Restores a key as Vault's first releases created it.
async fn restore_old(vault: &Http, name: &str, kdf: u8, convergent_version: u8) {
    let secret = STANDARD.encode([7_u8; 32]);
    let entry = json!({
        "key": secret, "hmac_key": secret, "time": "2016-01-01T00:00:00Z", "creation_time": 1_451_606_400,
    });
    let policy = json!({
        "name": name, "type": 0, "keys": { "1": entry }, "derived": true, "kdf": kdf,
        "convergent_encryption": convergent_version > 0, "convergent_version": convergent_version,
        "latest_version": 1, "archive_version": 1, "min_decryption_version": 1,
        "exportable": true, "allow_plaintext_backup": true,
    });
    let backup = json!({ "policy": policy, "archived_keys": { "keys": [{}, entry] } });
    let body = json!({ "backup": STANDARD.encode(backup.to_string()) });
    post(vault, "restore", body).await;
}

async fn backup_keeps_the_scheme(both: &Move, name: &str) {
    let saved = both.new.get(&format!("transit/backup/{name}")).await;
    let body = json!({ "backup": saved.body["data"]["backup"], "force": true });
    post(&both.new, "restore/copy", body).await;
    let body = json!({ "plaintext": TEXT, "context": "YQ==", "key_version": 1 });
    let encrypted = post(&both.new, "encrypt/copy", body).await;
    let body = json!({ "ciphertext": encrypted["ciphertext"], "context": "YQ==" });
    let decrypted = post(&both.old, &format!("decrypt/{name}"), body).await;
    assert_eq!(decrypted["plaintext"], TEXT);
}

async fn start() -> Option<Move> {
    let both = Move::start().await?;
    both.write("sys/mounts/transit", json!({ "type": "transit" })).await;
    Some(both)
}

#[tokio::test]
async fn every_type_of_key_is_interchangeable_with_vaults() {
    let Some(both) = start().await else {
        return;
    };
    let mut keys = vec![
        ("hmac", json!({ "type": "hmac", "key_size": 40 })),
        ("derived", json!({ "derived": true, "auto_rotate_period": "1000h" })),
        ("derived-ed", json!({ "type": "ed25519", "derived": true })),
    ];
    for kind in ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305"] {
        keys.push((kind, json!({ "type": kind, "derived": true, "convergent_encryption": true })));
    }
    for kind in ["ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048"] {
        keys.push((kind, json!({ "type": kind })));
    }
    for (name, settings) in &keys {
        post(&both.old, &format!("keys/{name}"), settings.clone()).await;
    }
    restore_old(&both.old, "counter", 0, 0).await;
    restore_old(&both.old, "convergent-2", 1, 2).await;
    let old_keys = ["counter", "convergent-2"];
    let names: Vec<&str> = keys.iter().map(|(name, _)| *name).chain(old_keys).collect();
    for name in &names {
        post(&both.old, &format!("keys/{name}/rotate"), json!({})).await;
    }
    restore_old(&both.old, "convergent-1", 1, 1).await;

    let report = both.migrate(&[], 4);
    assert_eq!(report["omitted"].as_array().map(Vec::len), Some(1), "{report}");
    assert_eq!(report["omitted"][0]["what"], "transit/keys/convergent-1");
    for name in names {
        interchangeable(&both, name).await;
    }
    both.new.get("transit/export/signing-key/ed25519").await.expect(400);
    for name in old_keys {
        backup_keeps_the_scheme(&both, name).await;
    }
}

#[tokio::test]
async fn imported_keys_certificates_and_settings_move() {
    let Some(both) = start().await else {
        return;
    };
    let old = &both.old;
    let wrapping = old.get("transit/wrapping_key").await.body["data"]["public_key"].take();
    post(old, "keys/public/import", json!({ "type": "rsa-4096", "public_key": wrapping })).await;
    let ed25519 = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=\n-----END PUBLIC KEY-----\n";
    post(old, "keys/public-ed/import", json!({ "type": "ed25519", "public_key": ed25519 })).await;
    post(old, "keys/source", json!({ "type": "ecdsa-p256", "exportable": true })).await;
    let exported = old.get("transit/byok-export/public/source").await.expect(200).body;
    let wrapped = json!({ "type": "ecdsa-p256", "ciphertext": exported["data"]["keys"]["1"], "allow_rotation": true });
    post(old, "keys/imported/import", wrapped.clone()).await;

    both.write("sys/mounts/pki", json!({ "type": "pki" })).await;
    let root = json!({ "common_name": "root", "key_type": "ec", "ttl": "2h" });
    both.write("pki/root/generate/internal", root).await;
    let request = post(old, "keys/source/csr", json!({})).await;
    let signed =
        both.write("pki/sign-verbatim", json!({ "csr": request["csr"], "ttl": "1h" })).await;
    old.delete("sys/mounts/pki").await.expect(204);
    let chain = json!({ "certificate_chain": signed["data"]["certificate"] });
    post(old, "keys/source/set-certificate", chain).await;
    post(old, "config/keys", json!({ "disable_upsert": true })).await;
    post(old, "cache-config", json!({ "size": 20 })).await;

    both.migrate(&[], 0);
    for path in ["keys/public", "keys/public-ed", "wrapping_key", "config/keys", "cache-config"] {
        alike(&both, &format!("transit/{path}")).await;
    }
    interchangeable(&both, "source").await;
    interchangeable(&both, "imported").await;
    post(&both.new, "keys/wrapped-for-vault/import", wrapped).await;
}

#[tokio::test]
async fn newer_snapshot_rotates_trims_and_deletes_but_keeps_holdfasts_versions() {
    let Some(both) = start().await else {
        return;
    };
    let (old, new) = (&both.old, &both.new);
    for name in ["trimmed", "gone", "own"] {
        post(old, &format!("keys/{name}"), json!({})).await;
        post(old, &format!("keys/{name}/rotate"), json!({})).await;
        post(old, &format!("keys/{name}/config"), json!({ "deletion_allowed": true })).await;
    }
    let plain = json!({ "plaintext": TEXT });
    let archived = post(old, "encrypt/trimmed", plain.clone()).await;
    let own = post(old, "encrypt/own", plain).await;
    both.migrate(&[], 0);

    post(new, "keys/own/rotate", json!({})).await;
    post(old, "keys/trimmed/rotate", json!({})).await;
    let lowest = json!({ "min_decryption_version": 3, "min_encryption_version": 3 });
    post(old, "keys/trimmed/config", lowest).await;
    post(old, "keys/trimmed/trim", json!({ "min_available_version": 2 })).await;
    for name in ["gone", "own"] {
        old.delete(&format!("transit/keys/{name}")).await.expect(204);
    }
    let report = both.migrate(&[], 4);
    assert_eq!(report["conflicts"].as_array().map(Vec::len), Some(1), "{report}");
    new.get("transit/keys/gone").await.expect(404);
    let body = json!({ "ciphertext": own["ciphertext"] });
    assert_eq!(post(new, "decrypt/own", body).await["plaintext"], TEXT);
    interchangeable(&both, "trimmed").await;
    let body = json!({ "ciphertext": archived["ciphertext"] });
    new.post("transit/decrypt/trimmed", body.clone()).await.expect(400);
    post(new, "keys/trimmed/config", json!({ "min_decryption_version": 2 })).await;
    assert_eq!(post(new, "decrypt/trimmed", body).await["plaintext"], TEXT);
}
