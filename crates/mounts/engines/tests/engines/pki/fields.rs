//! Tests of the PKI fields that restrict certificates and CRLs. OpenSSL judges the name constraints.

use super::{file, openssl_status, with_root};
use holdfast_fixture::{Data, TestCluster, expect_text, text};
use rcgen::{CertificateParams, CustomExtension, DnType, KeyPair};
use serde_json::{Value as Json, json};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

pub(super) fn inspect<T>(data: &Data, look: impl FnOnce(&X509Certificate<'_>) -> T) -> T {
    let (_, pem) = x509_parser::pem::parse_x509_pem(text(data, "certificate").as_bytes()).unwrap();
    look(&pem.parse_x509().unwrap())
}

pub(super) fn csr(change: impl FnOnce(&mut CertificateParams)) -> String {
    let mut params = CertificateParams::new(["a.example.com".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "a.example.com");
    change(&mut params);
    params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap()
}

fn constrained_ca() -> Json {
    json!({
        "common_name": "Constrained CA", "key_type": "ec", "ttl": "100h",
        "permitted_dns_domains": "example.com", "excluded_dns_domains": "secret.example.com",
        "permitted_ip_ranges": "10.1.2.3/8,2001:db8::/32", "excluded_ip_ranges": "10.9.0.0/16",
        "permitted_email_addresses": "example.com", "excluded_email_addresses": "boss@example.com",
        "permitted_uri_domains": ".example.com", "excluded_uri_domains": "secret.example.com",
    })
}

/// Checks which certificates of the mount `sub` verify.
async fn assert_constrained(cluster: &TestCluster, root: &str) {
    let role =
        json!({ "allow_any_name": true, "allowed_uri_sans": "*", "key_type": "ec", "ttl": "1h" });
    cluster.post("sub/roles/any", role).await;
    let directory = tempfile::tempdir().unwrap();
    file(&directory, "root.pem", root);
    for (field, name, expected) in [
        ("alt_names", "b.example.com,me@example.com", "OK"),
        ("alt_names", "example.org", "permitted subtree"),
        ("alt_names", "a.secret.example.com", "excluded subtree"),
        ("alt_names", "me@example.org", "permitted subtree"),
        ("alt_names", "boss@example.com", "excluded subtree"),
        ("ip_sans", "10.200.0.1,2001:db8::1", "OK"),
        ("ip_sans", "192.0.2.1", "permitted subtree"),
        ("ip_sans", "10.9.0.1", "excluded subtree"),
        ("uri_sans", "spiffe://a.example.com/x", "OK"),
        ("uri_sans", "spiffe://example.org/x", "permitted subtree"),
        ("uri_sans", "spiffe://secret.example.com/x", "excluded subtree"),
    ] {
        let body = json!({ "common_name": "a.example.com", field: name });
        let is_allowed = expected == "OK";
        let checks = |disable: bool| json!({ "disable_name_constraint_checks": disable });
        cluster.post("sub/issuer/default", checks(false)).await;
        if !is_allowed {
            let why = cluster.refusal("sub/issue/any", body.clone()).await;
            assert!(why.contains("not authorized to sign for this name"), "{name}: {why}");
            cluster.post("sub/issuer/default", checks(true)).await;
        }
        let leaf = cluster.post_data("sub/issue/any", body).await;
        file(&directory, "leaf.pem", text(&leaf, "certificate"));
        file(&directory, "sub.pem", text(&leaf, "issuing_ca"));
        let verify = "verify -CAfile root.pem -untrusted sub.pem leaf.pem";
        if let Some((_, shown)) = openssl_status(&directory, verify) {
            assert!(shown.contains(expected), "{name}: {shown}");
        }
    }
}

#[tokio::test]
async fn default_issuer_that_cannot_issue_gets_a_warning() {
    let (cluster, _) = with_root("ec", 256).await;
    cluster.post("sys/mounts/sub", json!({ "type": "pki" })).await;
    let bundle = json!({ "pem_bundle": cluster.data("pki/cert/ca").await["certificate"] });
    let imported = cluster.post_data("sub/issuers/import/cert", bundle).await;
    let choice = json!({ "default": imported["imported_issuers"][0] });
    assert!(cluster.post("sub/config/issuers", choice).await.warnings[0].contains("has no key"));

    let retired = json!({ "issuer_name": "old", "usage": "crl-signing" });
    cluster.post("pki/issuer/default", retired).await;
    let choice = json!({ "default": "old" });
    let reply = (cluster.node).post(&cluster.root, "pki/config/issuers", choice);
    assert!(reply.await.warnings[0].contains("may not issue"));
}

#[tokio::test]
async fn name_constraints_of_roots_bind_their_certificates() {
    for route in ["root/generate", "issuers/generate/root", "root/rotate"] {
        let (cluster, _) = with_root("ec", 256).await;
        cluster.post("sys/mounts/sub", json!({ "type": "pki" })).await;
        let root = cluster.post_data(&format!("sub/{route}/internal"), constrained_ca()).await;
        cluster.post("sub/config/issuers", json!({ "default": root["issuer_id"] })).await;
        assert_constrained(&cluster, text(&root, "certificate")).await;
    }
}

#[tokio::test]
async fn name_constraints_of_intermediates_bind_their_certificates() {
    for (route, use_csr) in [("root", false), ("root", true), ("issuer/default", false)] {
        let (cluster, root) = with_root("ec", 256).await;
        cluster.post("sys/mounts/sub", json!({ "type": "pki" })).await;
        let made = cluster.post_data("sub/intermediate/generate/internal", constrained_ca()).await;
        let mut body = constrained_ca();
        body["csr"] = made["csr"].clone();
        body["use_csr_values"] = use_csr.into();
        let signed = cluster.post_data(&format!("pki/{route}/sign-intermediate"), body).await;
        let body = json!({ "certificate": signed["certificate"] });
        cluster.post("sub/intermediate/set-signed", body).await;
        assert_constrained(&cluster, text(&root, "certificate")).await;
    }
}

#[tokio::test]
async fn constraint_that_would_match_nothing_is_refused() {
    let (cluster, _) = with_root("ec", 256).await;
    for (field, value) in [
        ("excluded_dns_domains", "*.example.com"),
        ("excluded_ip_ranges", "10.0.0.1"),
        ("excluded_email_addresses", "@example.com"),
        ("excluded_uri_domains", "example.com/path"),
    ] {
        let body = json!({ "common_name": "CA", "key_type": "ec", field: value });
        let why = cluster.refusal("pki/root/generate/internal", body).await;
        assert!(why.contains(field), "{why}");
    }
}

#[tokio::test]
async fn use_csr_values_keeps_the_name_constraints_of_the_csr() {
    let (cluster, _) = with_root("ec", 256).await;
    let permits_com = b"\x30\x09\xa0\x07\x30\x05\x82\x03com".to_vec();
    let constraints = CustomExtension::from_oid_content(&[2, 5, 29, 30], permits_com);
    let request = csr(|params| params.custom_extensions.push(constraints));
    let mut body = json!({ "csr": request, "use_csr_values": true });
    let signed = cluster.post_data("pki/root/sign-intermediate", body.clone()).await;
    assert!(inspect(&signed, |made| made.name_constraints().unwrap().is_some()));
    body["excluded_dns_domains"] = "example.org".into();
    let why = cluster.refusal("pki/root/sign-intermediate", body).await;
    assert!(why.contains("constraints of its own"), "{why}");
}

#[tokio::test]
async fn intermediate_has_the_requested_usage_start_and_key_id() {
    let (cluster, _) = with_root("ec", 256).await;
    let body = json!({
        "csr": csr(|_| ()), "common_name": "Sub", "ttl": "1h",
        "key_usage": "CertSign,CRLSign", "not_before_duration": "2h", "skid": "01:Ab",
    });
    let signed = cluster.post_data("pki/root/sign-intermediate", body).await;
    inspect(&signed, |made| {
        let usage = made.key_usage().unwrap().unwrap().value;
        assert!(usage.key_cert_sign() && usage.crl_sign() && !usage.digital_signature());
        let validity = made.validity();
        assert_eq!(validity.not_after.timestamp() - validity.not_before.timestamp(), 3 * 3600);
        let skid = made.extensions().iter().find(|found| found.oid.to_id_string() == "2.5.29.14");
        assert_eq!(skid.unwrap().value, [4, 2, 1, 0xab]);
    });
}

#[tokio::test]
async fn intermediate_outlives_its_issuer_only_if_both_allow_it() {
    let (cluster, root) = with_root("ec", 256).await;
    let path = "pki/root/sign-intermediate";
    let mut body = json!({ "csr": csr(|_| ()), "common_name": "Sub", "ttl": "20000h" });
    assert_eq!(cluster.post_data(path, body.clone()).await["expiration"], root["expiration"]);
    body["enforce_leaf_not_after_behavior"] = true.into();
    expect_text(cluster.write(path, body.clone()).await, "longer than its issuer");
    cluster.post("pki/issuer/default", json!({ "leaf_not_after_behavior": "permit" })).await;
    assert!(
        cluster.post_data(path, body).await["expiration"].as_u64() > root["expiration"].as_u64()
    );
}

#[tokio::test]
async fn issuer_ref_in_the_body_applies_only_without_a_role() {
    let (cluster, root) = with_root("ec", 256).await;
    let body = json!({ "common_name": "Other", "key_type": "ed25519", "issuer_name": "other" });
    let other = cluster.post_data("pki/root/generate/internal", body).await;
    cluster.post("pki/roles/any", json!({ "allow_any_name": true, "key_type": "ec" })).await;
    for (route, issuer) in [
        ("sign-verbatim", &other),
        ("root/sign-intermediate", &other),
        ("sign-verbatim/any", &root),
        ("sign/any", &root),
        ("issue/any", &root),
    ] {
        let body =
            json!({ "csr": csr(|_| ()), "common_name": "a", "ttl": "1h", "issuer_ref": "other" });
        let reply = cluster.post(&format!("pki/{route}"), body).await;
        let is_warned = reply.warnings.iter().any(|text| text.contains("issuer_ref"));
        assert_eq!(is_warned, route.ends_with("/any"), "{route}");
        assert_eq!(reply.data.unwrap()["issuing_ca"], issuer["certificate"], "{route}");
    }
    let body = json!({ "certificate": other["certificate"], "require_matching_certificate_algorithms": true });
    let why = cluster.refusal("pki/root/sign-self-issued", body).await;
    assert!(why.contains("another key algorithm"), "{why}");
}

#[tokio::test]
async fn serial_number_source_decides_whether_the_csr_counts() {
    let (cluster, _) = with_root("ec", 256).await;
    let serial_number = DnType::CustomDnType(vec![2, 5, 4, 5]);
    let body = json!({ "csr": csr(|params| params.distinguished_name.push(serial_number, "S1")) });
    let mut role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" });
    assert_eq!(
        cluster.post_data("pki/roles/r", role.clone()).await["serial_number_source"],
        "json-csr"
    );
    expect_text(cluster.write("pki/sign/r", body.clone()).await, "serial_number_source=json");
    role["allowed_serial_numbers"] = "S*".into();
    for (source, expected) in [("json-csr", true), ("json", false)] {
        role["serial_number_source"] = source.into();
        assert_eq!(
            cluster.post_data("pki/roles/r", role.clone()).await["serial_number_source"],
            source
        );
        let signed = cluster.post_data("pki/sign/r", body.clone()).await;
        assert_eq!(inspect(&signed, |made| made.subject().to_string().contains("S1")), expected);
    }
}

#[tokio::test]
async fn request_cannot_extend_the_not_after_of_its_role() {
    let cluster = TestCluster::open_at(1_800_000_000_000).await;
    cluster.enable_engine("pki").await;
    cluster
        .post("pki/root/generate/internal", json!({ "common_name": "Root", "key_type": "ec" }))
        .await;
    let role =
        json!({ "allow_any_name": true, "key_type": "ec", "not_after": "2027-01-16T00:00:00Z" });
    cluster.post("pki/roles/r", role).await;
    let body = json!({ "common_name": "a", "not_after": "2027-01-23T00:00:00Z" });
    assert_eq!(cluster.post_data("pki/issue/r", body).await["expiration"], 1_800_057_600);
}

#[tokio::test]
async fn crl_is_not_built_beyond_max_crl_entries() {
    let (cluster, _) = with_root("ec", 256).await;
    cluster
        .post("pki/roles/r", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" }))
        .await;
    let entries = async || {
        let shown = cluster.data("pki/cert/crl").await;
        let (_, pem) =
            x509_parser::pem::parse_x509_pem(text(&shown, "certificate").as_bytes()).unwrap();
        let (_, crl) = CertificateRevocationList::from_der(&pem.contents).unwrap();
        crl.iter_revoked_certificates().count()
    };
    assert_eq!(
        cluster.post_data("pki/config/crl", json!({ "max_crl_entries": 1 })).await["max_crl_entries"],
        1
    );
    for is_beyond in [false, true] {
        let leaf = cluster.post_data("pki/issue/r", json!({ "common_name": "a" })).await;
        let body = json!({ "serial_number": leaf["serial_number"] });
        let reply = cluster.post("pki/revoke", body).await;
        assert_eq!(reply.warnings.concat().contains("max_crl_entries"), is_beyond);
        assert_eq!(entries().await, 1);
    }
    cluster.post("pki/config/crl", json!({ "max_crl_entries": -1 })).await;
    assert_eq!(entries().await, 2);
}

#[tokio::test]
async fn certificate_that_is_revoked_without_its_issuer_is_on_the_crl_when_it_returns() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/mounts/ca", json!({ "type": "pki" })).await;
    let root = json!({ "common_name": "Root", "key_type": "ec", "ttl": "9h" });
    let root = cluster.post_data("ca/root/generate/internal", root).await;
    let request = json!({ "csr": csr(|_| {}), "ttl": "1h" });
    let leaf = cluster.post_data("ca/sign-verbatim", request).await;
    assert!(cluster.delete("ca/issuer/default").await.is_ok());
    let serial = text(&leaf, "serial_number");
    let revoked = cluster.post_data("ca/revoke", json!({ "serial_number": serial })).await;
    let shown = cluster.data(&format!("ca/cert/{serial}")).await;
    assert_eq!(shown["revocation_time"], revoked["revocation_time"]);

    let bundle = json!({ "pem_bundle": root["certificate"] });
    let imported = cluster.post_data("ca/issuers/import/cert", bundle).await;
    let issuer = imported["imported_issuers"][0].as_str().unwrap();
    let list = cluster.data(&format!("ca/issuer/{issuer}/crl")).await;
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(list["crl"].as_str().unwrap().as_bytes()).unwrap();
    let (_, list) = CertificateRevocationList::from_der(&pem.contents).unwrap();
    let listed: Vec<_> =
        list.iter_revoked_certificates().map(|one| one.raw_serial_as_string()).collect();
    assert_eq!(listed, [serial]);
}
