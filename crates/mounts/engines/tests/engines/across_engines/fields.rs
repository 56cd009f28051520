//! Tests that fields of Vault's secrets engines are enforced, read back or refused.

use holdfast_fixture::{Data, List, TestCluster, expect_ok, expect_text};
use serde_json::{Value as Json, json};

/// `holdfast` in base64.
const TEXT: &str = "aG9sZGZhc3Q=";

async fn open(engines: &[&str]) -> TestCluster {
    let cluster = TestCluster::open().await;
    for engine in engines {
        post(&cluster, &format!("sys/mounts/{engine}"), json!({ "type": engine })).await;
    }
    cluster
}

async fn post(cluster: &TestCluster, path: &str, body: Json) -> Data {
    let reply = cluster.post(path, body).await;
    let is_unknown = |warning: &String| warning.contains("unrecognized");
    assert!(!reply.warnings.iter().any(is_unknown), "{:?}", reply.warnings);
    reply.data.unwrap_or_default()
}

#[tokio::test]
async fn promises_that_are_not_kept_are_refused() {
    let cluster = open(&["aws", "azure", "gcp", "ldap", "pki", "ssh", "transit"]).await;
    for (path, field, value) in [
        ("aws/config/root", "rotation_period", json!("24h")),
        ("azure/config", "rotation_schedule", json!("0 0 * * *")),
        ("gcp/config", "identity_token_audience", json!("a")),
        ("ldap/config", "rotation_period", json!(3600)),
        ("pki/config/crl", "unified_crl", json!(true)),
        ("ssh/config/ca", "managed_key_name", json!("hsm")),
        ("transit/encrypt/k", "nonce", json!(TEXT)),
        ("transit/sign/k", "signature_context", json!(TEXT)),
    ] {
        let why = cluster.refusal(path, json!({ field: value })).await;
        assert!(why.contains(field) && why.contains("not supported"), "{path}: {why}");
    }
    expect_text(cluster.write("gcp/roleset/r/rotate-key", json!({})).await, "no key to rotate");
}

#[tokio::test]
async fn zero_values_are_accepted_and_inert_fields_are_read_back() {
    let cluster = open(&["aws", "pki"]).await;
    let aws = json!({
        "access_key": "id", "secret_key": "secret", "iam_endpoint": "http://127.0.0.1:1", "sts_endpoint": "http://127.0.0.1:1",
        "rotation_period": 0, "rotation_schedule": "", "sts_fallback_regions": [], "role_arn": "",
        "disable_automated_rotation": true, "identity_token_ttl": 600,
    });
    let tidy = json!({ "pause_duration": "1m30s", "tidy_revocation_queue": true, "min_startup_backoff_duration": 60 });
    let crl =
        json!({ "unified_crl": false, "cross_cluster_revocation": false, "max_crl_entries": 7 });
    for (path, body) in
        [("aws/config/root", aws), ("pki/config/auto-tidy", tidy), ("pki/config/crl", crl)]
    {
        post(&cluster, path, body.clone()).await;
        let shown = cluster.other.data(&cluster.root, path).await;
        for (field, value) in body.as_object().unwrap() {
            assert!(field == "secret_key" || shown[field] == *value, "{path} {field}");
        }
    }
}

#[tokio::test]
async fn deprecated_aws_fields_choose_the_credential_type() {
    let cluster = open(&["aws"]).await;
    let (policy, role) = ("arn:aws:iam::1:policy/a", "arn:aws:iam::1:role/a");
    for (body, kind, field, expected) in [
        (json!({ "policy": "{}" }), "iam_user,federation_token", "policy_document", json!("{}")),
        (json!({ "arn": policy }), "iam_user", "policy_arns", json!([policy])),
        (json!({ "arn": role }), "assumed_role", "role_arns", json!([role])),
    ] {
        post(&cluster, "aws/roles/r", body).await;
        let shown = cluster.data("aws/roles/r").await;
        assert_eq!((&shown["credential_type"], &shown[field]), (&json!(kind), &expected));
    }
    let both = json!({ "policy": "{}", "credential_type": "assumed_role" });
    assert!(cluster.refusal("aws/roles/r", both).await.contains("cannot be combined"));
}

#[tokio::test]
async fn rsa_ciphertext_has_the_requested_padding() {
    let cluster = open(&["transit"]).await;
    post(&cluster, "transit/keys/rsa", json!({ "type": "rsa-2048" })).await;
    let oaep = post(&cluster, "transit/encrypt/rsa", json!({ "plaintext": TEXT })).await;
    let rewrap = json!({ "ciphertext": oaep["ciphertext"], "encrypt_padding_scheme": "pkcs1v15" });
    let encrypt = json!({ "plaintext": TEXT, "padding_scheme": "pkcs1v15" });
    for (path, body) in [("transit/encrypt/rsa", encrypt.clone()), ("transit/rewrap/rsa", rewrap)] {
        let mut body = json!({ "ciphertext": post(&cluster, path, body).await["ciphertext"] });
        let why = cluster.refusal("transit/decrypt/rsa", body.clone()).await;
        assert!(why.contains("cannot be decrypted"), "{why}");
        body["padding_scheme"] = "pkcs1v15".into();
        assert_eq!(post(&cluster, "transit/decrypt/rsa", body).await["plaintext"], TEXT);
    }
    assert!(cluster.refusal("transit/encrypt/aes", encrypt).await.contains("padding_scheme"));
}

#[tokio::test]
async fn refused_transit_fields_are_refused_in_batch_items_too() {
    let cluster = open(&["transit"]).await;
    post(&cluster, "transit/keys/ed", json!({ "type": "ed25519" })).await;
    let made = post(&cluster, "transit/encrypt/aes", json!({ "plaintext": TEXT })).await;
    for (path, field, value) in [
        ("transit/encrypt/aes", "nonce", TEXT),
        ("transit/rewrap/aes", "decrypt_padding_scheme", "pkcs1v15"),
        ("transit/sign/ed", "signature_context", TEXT),
    ] {
        let item = json!({ "plaintext": TEXT, "input": TEXT, "ciphertext": made["ciphertext"], field: value });
        let data = post(&cluster, path, json!({ "batch_input": [item] })).await;
        let why = data["batch_results"][0]["error"].as_str().unwrap();
        assert!(why.contains(field), "{why}");
    }
    let prehashed = json!({ "input": TEXT, "prehashed": true });
    assert!(cluster.refusal("transit/sign/ed", prehashed).await.contains("prehashed"));
}

#[tokio::test]
async fn exclude_deleted_hides_secrets_whose_current_version_is_deleted() {
    let cluster = open(&[]).await;
    cluster.mount("secret", "2").await;
    let (node, root) = (&cluster.node, &cluster.root);
    let write = async |name: &str| {
        post(&cluster, &format!("secret/data/{name}"), json!({ "data": { "a": 1 } })).await
    };
    for name in ["a", "a/b", "a/c", "rewritten"] {
        write(name).await;
    }
    for name in ["a", "a/b", "rewritten"] {
        expect_ok(cluster.delete(&format!("secret/data/{name}")).await);
    }
    write("rewritten").await;
    for (path, exclude, expected) in [
        ("secret/metadata/", false, json!(["a", "a/", "rewritten"])),
        ("secret/metadata/", true, json!(["a/", "rewritten"])),
        ("secret/metadata/a/", true, json!(["c"])),
    ] {
        let reply = node.call(root, List, path, json!({ "exclude_deleted": exclude })).await;
        assert_eq!(expect_ok(reply).data.unwrap()["keys"], expected);
    }
}
