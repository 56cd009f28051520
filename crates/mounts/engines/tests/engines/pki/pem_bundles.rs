//! Tests that routes read every block of a PEM bundle, or name the one that they refuse.

use super::with_root;
use holdfast_fixture::{TestCluster, text};
use serde_json::json;

/// A cluster, and the key and certificate of a CA, each without a final line break.
async fn open() -> (TestCluster, String, String) {
    let (cluster, _) = with_root("ec", 256).await;
    let body = json!({ "common_name": "Other", "key_type": "ec" });
    let made = cluster.post_data("pki/root/generate/exported", body).await;
    (cluster, text(&made, "private_key").to_owned(), text(&made, "certificate").to_owned())
}

#[tokio::test]
async fn ordinary_variants_of_a_bundle_are_imported_whole() {
    let (cluster, key, certificate) = open().await;
    let bundles = [
        format!("{key}{certificate}"),
        format!("\u{feff}{key}\n\u{feff}{certificate}\n"),
        format!("{certificate}\n{key}\n").replace('\n', "\r"),
    ];
    for (number, bundle) in bundles.iter().enumerate() {
        cluster.post(&format!("sys/mounts/in{number}"), json!({ "type": "pki" })).await;
        let path = format!("in{number}/config/ca");
        let data = cluster.post_data(&path, json!({ "pem_bundle": bundle })).await;
        for field in ["imported_issuers", "imported_keys"] {
            assert_eq!(data[field].as_array().unwrap().len(), 1, "{number} {field}");
        }
    }
}

#[tokio::test]
async fn block_that_a_route_cannot_use_is_refused_with_its_number() {
    let (cluster, key, certificate) = open().await;
    for (path, kind) in [
        ("sys/auth/cert", "cert"),
        ("sys/auth/jwt", "jwt"),
        ("sys/mounts/kubernetes", "kubernetes"),
        ("sys/mounts/database", "database"),
    ] {
        cluster.post(path, json!({ "type": kind })).await;
    }
    for (path, field) in [
        ("pki/config/ca", "pem_bundle"),
        ("pki/issuers/import/cert", "pem_bundle"),
        ("pki/intermediate/set-signed", "certificate"),
        ("pki/root/sign-self-issued", "certificate"),
        ("auth/cert/certs/web", "certificate"),
        ("auth/jwt/config", "jwt_validation_pubkeys"),
        ("kubernetes/config", "kubernetes_ca_cert"),
        ("database/config/pg", "tls_certificate"),
    ] {
        for (second, cause) in [
            (certificate[..200].to_owned(), "truncated"),
            (certificate.replace("CERTIFICATE", "PKCS7"), "PKCS7"),
            (key.replace("EC PRIVATE", "ENCRYPTED PRIVATE"), "encrypted"),
        ] {
            let mut body = json!({ field: format!("{certificate}\n{second}") });
            if path.starts_with("database/") {
                body["plugin_name"] = json!("postgresql-database-plugin");
            }
            let why = cluster.refusal(path, body).await;
            assert!(why.contains("block 2") && why.contains(cause), "{path}: {why}");
        }
    }
}

#[tokio::test]
async fn route_for_one_block_refuses_several() {
    let (cluster, key, certificate) = open().await;
    cluster.enable_method("cert").await;
    cluster.enable_method("jwt").await;
    let crl = cluster.data("pki/cert/crl").await;
    for (path, field, block) in [
        ("pki/keys/import", "pem_bundle", key.as_str()),
        ("auth/cert/crls/both", "crl", text(&crl, "certificate")),
        ("auth/jwt/config", "jwt_validation_pubkeys", certificate.as_str()),
    ] {
        let why = cluster.refusal(path, json!({ field: format!("{block}\n{block}") })).await;
        assert!(why.contains("2 PEM blocks"), "{path}: {why}");
    }
}
