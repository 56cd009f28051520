//! The transit engine answers as Vault 2.0.1 does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_fixture::{TestCluster, expect_ok, expect_refusal};
use serde_json::{Value as Json, json};

async fn post(cluster: &TestCluster, path: &str, body: Json) -> Json {
    cluster.post(path, body).await.data.unwrap_or_default().into()
}

#[tokio::test]
async fn key_gets_a_certificate_that_a_backup_keeps() {
    let cluster = TestCluster::with_engines(&["transit", "pki"]).await;
    let root = json!({ "common_name": "ca", "key_type": "ec", "ttl": "2h" });
    let root = post(&cluster, "pki/root/generate/internal", root).await["certificate"].clone();
    let key = json!({ "type": "ecdsa-p384", "exportable": true, "allow_plaintext_backup": true });
    cluster.post("transit/keys/k", key).await;
    let template = json!({ "common_name": "app.example.com", "key_type": "ec" });
    let template = post(&cluster, "pki/intermediate/generate/internal", template).await;
    let csr = post(&cluster, "transit/keys/k/csr", json!({ "csr": template["csr"] })).await;
    let body = json!({ "csr": csr["csr"], "ttl": "1h" });
    let leaf = post(&cluster, "pki/sign-verbatim", body).await["certificate"].clone();
    let (leaf, root) = (leaf.as_str().unwrap().trim(), root.as_str().unwrap().trim());
    let set = |chain: String| {
        cluster.write("transit/keys/k/set-certificate", json!({ "certificate_chain": chain }))
    };
    expect_refusal(set(format!("{root}\n{leaf}")).await);
    expect_refusal(set(format!("{leaf}\n{leaf}")).await);
    let chain = format!("{leaf}\n{root}");
    expect_ok(set(chain.clone()).await);

    let backup = cluster.data("transit/backup/k").await;
    for status in [None, Some(500)] {
        let restored = cluster.post("transit/restore/copy", backup.clone().into()).await;
        assert_eq!(restored.status, status);
    }
    let copy = cluster.data("transit/keys/copy").await;
    assert_eq!(copy["keys"]["1"]["certificate_chain"], chain);
    assert_eq!(copy["backup_info"]["version"], 1);
    let exported = cluster.data("transit/export/certificate-chain/k").await;
    assert_eq!(exported["keys"]["1"], chain);

    cluster.post("transit/keys/k/rotate", json!({})).await;
    expect_refusal(set(chain).await);
}

#[tokio::test]
async fn digest_is_signed_without_a_hash_function() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    for kind in ["rsa-2048", "ecdsa-p384"] {
        cluster.post(&format!("transit/keys/{kind}"), json!({ "type": kind })).await;
        let (sign, verify) = (format!("transit/sign/{kind}"), format!("transit/verify/{kind}"));
        let mut body = json!({ "input": STANDARD.encode([7; 48]), "hash_algorithm": "none", "prehashed": true });
        expect_refusal(cluster.write(&sign, body.clone()).await);
        body["signature_algorithm"] = json!("pkcs1v15");
        body["signature"] = post(&cluster, &sign, body.clone()).await["signature"].clone();
        assert_eq!(post(&cluster, &verify, body.clone()).await["valid"], true);
        body["input"] = STANDARD.encode([8; 48]).into();
        assert_eq!(post(&cluster, &verify, body).await["valid"], false);
    }
}

#[tokio::test]
async fn failed_items_and_errors_have_the_members_and_words_of_vault() {
    let cluster = TestCluster::with_engines(&["transit"]).await;
    cluster.post("transit/keys/k", json!({})).await;
    cluster.post("transit/keys/e", json!({ "type": "ed25519" })).await;
    for (path, member, value) in [
        ("decrypt/k", "plaintext", json!("")),
        ("sign/e", "key_version", json!(0)),
        ("verify/e", "valid", json!(false)),
        ("hmac/k", "valid", json!(false)),
    ] {
        let reply =
            post(&cluster, &format!("transit/{path}"), json!({ "batch_input": [{}] })).await;
        let item = &reply["batch_results"][0];
        assert!(item["error"].is_string() && item[member] == value, "{item}");
    }
    let forged = format!("vault:v1:{}", STANDARD.encode([0; 40]));
    let mixed = json!([{ "plaintext": "", "context": "YQ==" }, { "plaintext": "" }]);
    for (path, body, text) in [
        ("decrypt/k", json!({ "ciphertext": forged }), "cipher: message authentication failed"),
        ("decrypt/k", json!({ "ciphertext": "x" }), "invalid ciphertext: no prefix"),
        ("encrypt/k", json!({ "batch_input": mixed }), "in all the request blocks or in none"),
        ("sign/absent", json!({ "input": "" }), "signing key not found"),
    ] {
        let refusal = expect_refusal(cluster.write(&format!("transit/{path}"), body).await);
        assert!(refusal.to_string().contains(text), "{refusal}");
    }
    expect_refusal(cluster.delete("transit/keys/absent").await);
}
