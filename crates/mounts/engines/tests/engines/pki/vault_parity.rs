//! Tests that PKI responses, certificates and CRLs have the values that Vault 2.0 gives.

use super::fields::{csr, inspect};
use super::with_root;
use holdfast_fixture::{Data, expect_ok, merged, set_format, text};
use rcgen::{DnType, DnValue};
use serde_json::{Value as Json, json};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

const VAULT_ORDER: &str = "C=DE, ST=Land, L=Town, O=Org, OU=a + OU=b, CN=x";
const LEGACY_ORDER: &str = "C=DE, O=Org, OU=a + OU=b, L=Town, ST=Land, CN=x";

/// A request with a whole subject, for roles and for CAs.
fn named(more: &Json) -> Json {
    let body = json!({
        "common_name": "x", "country": "DE", "province": "Land", "locality": "Town",
        "organization": "Org", "ou": "b,a", "key_type": "ec", "allow_any_name": true, "ttl": "1h",
    });
    merged(body, more)
}

fn subject(data: &Data) -> String {
    inspect(data, |made| made.subject().to_string())
}

fn extension(data: &Data, oid: &str) -> Option<Vec<u8>> {
    inspect(data, |made| {
        let found = made.extensions().iter().find(|found| found.oid.to_id_string() == oid);
        found.map(|found| found.value.to_vec())
    })
}

/// The number of a CRL, whether it is a delta CRL, and its serial numbers.
fn crl(data: &Data) -> (String, bool, Vec<String>) {
    let (_, pem) = x509_parser::pem::parse_x509_pem(text(data, "crl").as_bytes()).unwrap();
    let (_, list) = CertificateRevocationList::from_der(&pem.contents).unwrap();
    let is_delta = list.extensions().iter().any(|found| found.oid.to_id_string() == "2.5.29.27");
    let mut serials = Vec::new();
    for entry in list.iter_revoked_certificates() {
        serials.push(entry.raw_serial_as_string());
    }
    (list.crl_number().unwrap().to_string(), is_delta, serials)
}

#[tokio::test]
async fn pem_bundle_of_an_intermediate_imports_the_whole_chain() {
    let (cluster, root) = with_root("ec", 256).await;
    cluster.post("sys/mounts/sub", json!({ "type": "pki" })).await;
    let request = cluster.post_data("sub/intermediate/generate/internal", named(&json!({}))).await;
    let body = json!({ "csr": request["csr"], "format": "pem_bundle" });
    let signed = cluster.post_data("pki/root/sign-intermediate", body).await;
    assert_eq!(subject(&signed), "CN=x");
    let (own, root) = (signed["ca_chain"][0].as_str().unwrap(), text(&root, "certificate"));
    let both = format!("{own}\n{root}");
    assert_eq!(signed["ca_chain"], json!([own, root]));
    assert_eq!(signed["certificate"], both);

    let imported =
        cluster.post_data("sub/intermediate/set-signed", json!({ "certificate": both })).await;
    assert_eq!(imported["imported_keys"], Json::Null);
    assert_eq!(cluster.data("sub/ca_chain").await["text"], both);
    assert_eq!(cluster.data("sub/ca/pem").await["text"], own);
    let issuer = cluster.data("sub/issuer/default").await;
    assert_eq!(issuer["ca_chain"], json!([format!("{own}\n"), format!("{root}\n")]));

    cluster.post("sub/roles/r", named(&json!({}))).await;
    let leaf = cluster
        .post_data("sub/issue/r", json!({ "common_name": "a", "format": "pem_bundle" }))
        .await;
    let bundle = text(&leaf, "certificate");
    assert!(bundle.starts_with(text(&leaf, "private_key")) && bundle.ends_with(&both));
}

#[tokio::test]
async fn chain_includes_a_cross_signed_root() {
    let (cluster, _) = with_root("ec", 256).await;
    let body =
        json!({ "common_name": "New", "key_type": "ec", "issuer_name": "new", "key_name": "new" });
    cluster.post("pki/root/generate/internal", body).await;
    let request = cluster
        .post_data("pki/intermediate/cross-sign", json!({ "common_name": "New", "key_ref": "new" }))
        .await;
    let crossed =
        cluster.post_data("pki/root/sign-intermediate", json!({ "csr": request["csr"] })).await;
    cluster.post("pki/issuers/import/cert", json!({ "pem_bundle": crossed["certificate"] })).await;
    let chain = &cluster.data("pki/issuer/new").await["ca_chain"];
    assert_eq!(chain.as_array().unwrap().len(), 3);
    assert_eq!(chain[1].as_str().unwrap().trim(), crossed["certificate"]);
}

#[tokio::test]
async fn existing_role_keeps_its_subject_order_until_it_is_switched() {
    let (cluster, _) = with_root("ec", 256).await;
    for (format, role, more, order, expected) in [
        (3, "old", json!({}), "legacy", LEGACY_ORDER),
        (4, "old", json!({}), "legacy", LEGACY_ORDER),
        (4, "new", json!({}), "vault", VAULT_ORDER),
        (4, "old", json!({ "subject_order": "vault" }), "vault", VAULT_ORDER),
    ] {
        set_format(&cluster, format).await;
        let shown = cluster.post_data(&format!("pki/roles/{role}"), named(&more)).await;
        assert_eq!(shown["subject_order"], order);
        let leaf =
            cluster.post_data(&format!("pki/issue/{role}"), json!({ "common_name": "x" })).await;
        assert_eq!(subject(&leaf), expected);
    }
}

#[tokio::test]
async fn reissued_ca_keeps_its_subject_order() {
    let (cluster, _) = with_root("ec", 256).await;
    for (mount, first, expected) in [("a", "", VAULT_ORDER), ("b", "legacy", LEGACY_ORDER)] {
        cluster.post(&format!("sys/mounts/{mount}"), json!({ "type": "pki" })).await;
        for (kind, key_type, order) in [("internal", "ec", first), ("existing", "", "")] {
            let body = named(&json!({ "subject_order": order, "key_type": key_type }));
            let root = cluster.post_data(&format!("{mount}/root/generate/{kind}"), body).await;
            assert_eq!(subject(&root), expected);
        }
        let request = cluster
            .post_data(
                &format!("{mount}/intermediate/cross-sign"),
                named(&json!({ "key_type": "" })),
            )
            .await;
        let crossed = cluster
            .post_data("pki/root/sign-intermediate", named(&json!({ "csr": request["csr"] })))
            .await;
        assert_eq!(subject(&crossed), expected);
    }
}

#[tokio::test]
async fn root_has_the_usage_urls_and_names_that_vault_gives_it() {
    let (cluster, _) = with_root("ec", 256).await;
    cluster.post("pki/config/urls", json!({ "crl_distribution_points": "http://a/crl" })).await;
    let body = json!({ "common_name": "Z.a", "alt_names": "B.a", "key_type": "ec", "not_after": "9999-12-31T23:59:59Z" });
    let root = cluster.post_data("pki/root/generate/internal", body).await;
    assert_eq!(root["expiration"], 253_402_300_799_u64);
    assert_eq!(extension(&root, "2.5.29.15").unwrap(), [3, 2, 1, 6]);
    assert_eq!(extension(&root, "2.5.29.17").unwrap(), b"\x30\x0a\x82\x03B.a\x82\x03Z.a");
    assert!(extension(&root, "2.5.29.31").unwrap().ends_with(b"http://a/crl"));
}

#[tokio::test]
async fn doubtful_requests_that_vault_accepts_get_a_warning() {
    let (cluster, _) = with_root("ec", 256).await;
    let body = named(&json!({ "excluded_uri_domains": "ftp://example.com" }));
    let root = cluster.post("pki/root/generate/internal", body).await;
    assert!(root.warnings.concat().contains("matches no URI"));
    assert!(extension(&root.data.unwrap(), "2.5.29.30").unwrap().ends_with(b"ftp://example.com"));

    cluster.post("pki/roles/r", named(&json!({ "max_ttl": "2h" }))).await;
    let body = json!({ "common_name": "a", "not_after": "9999-12-31T23:59:59Z" });
    let leaf = cluster.post("pki/issue/r", body).await;
    assert!(leaf.warnings.concat().contains("shortened"));
    let seconds = inspect(&leaf.data.unwrap(), |made| {
        made.validity().not_after.timestamp() - made.validity().not_before.timestamp()
    });
    assert_eq!(seconds, 2 * 3600 + 30);
}

#[tokio::test]
async fn csr_may_use_any_string_type() {
    let (cluster, _) = with_root("ec", 256).await;
    cluster.post("pki/roles/r", json!({ "allow_any_name": true, "key_type": "ec" })).await;
    for name in [
        DnValue::BmpString("ann@example.com".try_into().unwrap()),
        DnValue::TeletexString("ann@example.com".try_into().unwrap()),
    ] {
        let request = csr(|params| params.distinguished_name.push(DnType::CommonName, name));
        let body = json!({ "csr": request.replace("CERTIFICATE", "NEW CERTIFICATE") });
        for route in ["pki/sign/r", "pki/sign-verbatim"] {
            assert_eq!(
                subject(&cluster.post_data(route, body.clone()).await),
                "CN=ann@example.com"
            );
        }
    }
}

#[tokio::test]
async fn policy_qualifiers_reach_the_certificate() {
    let (cluster, _) = with_root("ec", 256).await;
    let given = r#"[{"notice":"a, b","cps":"http://c","oid":"1.2.3"},{"oid":"1.2.4"}]"#;
    let role =
        cluster.post_data("pki/roles/r", named(&json!({ "policy_identifiers": given }))).await;
    let stored = [r#"{"oid":"1.2.3","cps":"http://c","notice":"a, b"}"#, r#"{"oid":"1.2.4"}"#];
    assert_eq!(role["policy_identifiers"], json!(stored));
    let leaf = cluster.post_data("pki/issue/r", json!({ "common_name": "a" })).await;
    let expected = b"\x30\x38\x30\x30\x06\x02\x2a\x03\x30\x2a\
        \x30\x14\x06\x08\x2b\x06\x01\x05\x05\x07\x02\x01\x16\x08http://c\
        \x30\x12\x06\x08\x2b\x06\x01\x05\x05\x07\x02\x02\x30\x06\x0c\x04a, b\
        \x30\x04\x06\x02\x2a\x04";
    assert_eq!(extension(&leaf, "2.5.29.32").unwrap(), expected);
}

#[tokio::test]
async fn roles_are_read_back_as_in_vault() {
    let (cluster, _) = with_root("ec", 256).await;
    for (body, field, expected) in [
        (json!({}), "signature_bits", json!(0)),
        (json!({ "issuer_ref": "later" }), "signature_bits", json!(256)),
        (json!({ "issuer_ref": "" }), "issuer_ref", json!("default")),
        (json!({ "key_type": "ed25519", "key_bits": 2048 }), "key_bits", json!(2048)),
        (json!({ "cn_validations": [] }), "cn_validations", json!(["email", "hostname"])),
        (json!({ "no_store": true, "generate_lease": true }), "generate_lease", json!(false)),
        (
            json!({ "policy_identifiers": "1.2.3, 1.2.4" }),
            "policy_identifiers",
            json!(["1.2.3", "1.2.4"]),
        ),
    ] {
        assert_eq!(cluster.post_data("pki/roles/r", body).await[field], expected, "{field}");
    }
}

#[tokio::test]
async fn settings_are_read_back_as_in_vault() {
    let (cluster, _) = with_root("ec", 256).await;
    let (issuer, algorithm) = ("pki/issuer/default", "revocation_signature_algorithm");
    assert_eq!(cluster.data(issuer).await[algorithm], "ECDSAWithSHA256");
    for (path, field, written, expected) in [
        (issuer, "usage", "crl-signing", "crl-signing,read-only"),
        (issuer, algorithm, "ecdsawithsha384", "ECDSAWithSHA384"),
        ("pki/config/cluster", "path", "http://a/", "http://a/"),
        ("pki/config/crl", "delta_rebuild_interval", "0", "0"),
        ("pki/config/auto-tidy", "pause_duration", "60s", "1m0s"),
    ] {
        let shown = cluster.post_data(path, json!({ field: written })).await;
        assert_eq!(shown[field], expected, "{path} {field}");
    }
    let revoked = cluster.post_data("pki/issuer/default/revoke", json!({})).await;
    assert_eq!(revoked["usage"], "crl-signing,ocsp-signing,read-only");
}

#[tokio::test]
async fn errors_have_the_texts_that_clients_match() {
    let (cluster, _) = with_root("ec", 256).await;
    cluster.post("pki/roles/r", json!({ "key_type": "ec" })).await;
    let both =
        json!({ "common_name": "localhost", "ttl": "1h", "not_after": "2040-01-01T00:00:00Z" });
    for (path, body, expected) in [
        ("issue/none", json!({}), "unknown role"),
        ("issue/r", json!({ "common_name": "a.b" }), "not allowed by this role"),
        ("issue/r", both, "Either ttl or not_after"),
        ("issuer/none/issue/r", json!({}), "unable to find PKI issuer for reference"),
        (
            "issuer/default",
            json!({ "revocation_signature_algorithm": "SHA256WithRSA" }),
            "ECDSAWithSHA256",
        ),
        ("config/auto-tidy", json!({ "enabled": true }), "no tidy operations"),
        ("tidy", json!({ "safety_buffer": 0 }), "greater than zero"),
    ] {
        let why = cluster.refusal(&format!("pki/{path}"), body).await;
        assert!(why.contains(expected), "{path}: {why}");
    }
    for path in ["pki/issuer/none", "pki/issuer/none/json", "pki/issuer/none/pem"] {
        let deleted = expect_ok(cluster.read(path).await);
        assert_eq!(deleted.status, Some(500));
        assert_eq!(deleted.data.unwrap()["errors"][0], "unable to find PKI issuer for reference");
    }
}

#[tokio::test]
async fn tidy_status_has_every_field_before_and_after_a_run() {
    let (cluster, _) = with_root("ec", 256).await;
    let before = cluster.data("pki/tidy-status").await;
    assert_eq!((&before["state"], &before["tidy_acme"]), (&json!("Inactive"), &Json::Null));
    let body = json!({ "tidy_acme": true, "tidy_revocation_queue": true });
    assert_eq!(cluster.post("pki/tidy", body).await.status, Some(202));
    let after = cluster.data("pki/tidy-status").await;
    assert!(before.keys().eq(after.keys()));
    assert_eq!(
        (&after["tidy_revocation_queue"], &after["total_acme_account_count"]),
        (&json!(true), &json!(0))
    );
}

#[tokio::test]
async fn issuer_signs_and_combines_crls() {
    let (cluster, _) = with_root("ec", 256).await;
    let delta = cluster.data("pki/issuer/default/crl/delta").await;
    assert_eq!(crl(&delta), ("2".to_owned(), true, Vec::new()));
    let sign = "pki/issuer/default/sign-revocation-list";
    let entry = |serial: Json| json!({ "serial_number": serial, "revocation_time": "2020-01-01T00:00:00Z" });
    let mut crls = Vec::new();
    for other in [json!("01:02"), json!(3)] {
        let body = json!({ "revoked_certs": [entry(json!("0a")), entry(other)] });
        crls.push(cluster.post_data(sign, body).await["crl"].clone());
    }
    let body = json!({ "crls": crls, "crl_number": 7 });
    let (number, is_delta, serials) =
        crl(&cluster.post_data("pki/issuer/default/resign-crls", body.clone()).await);
    assert_eq!((number.as_str(), is_delta), ("7", false));
    assert_eq!(serials, ["01:02", "03", "0a"]);

    let reserved = json!({ "extensions": [{ "id": "2.5.29.20", "value": "AgEH" }] });
    assert!(cluster.refusal(sign, reserved).await.contains("reserved"));
    cluster.post("pki/root/rotate/internal", named(&json!({}))).await;
    let why = cluster.refusal("pki/issuer/next/resign-crls", body).await;
    assert!(why.contains("not signed by requested issuer"), "{why}");
}

#[tokio::test]
async fn acme_can_be_enabled_before_the_cluster_path_is_set() {
    let (cluster, _) = with_root("ec", 256).await;
    let enabled = cluster.post("pki/config/acme", json!({ "enabled": true })).await;
    assert!(enabled.warnings.concat().contains("config/cluster"));
    assert!(cluster.read("pki/acme/directory").await.is_err());
    cluster.post("pki/config/cluster", json!({ "path": "http://a/v1/pki/" })).await;
    let directory = cluster.data("pki/acme/directory").await;
    assert!(text(&directory, "text").contains("http://a/v1/pki/acme/new-order"));
}
