//! Tests of PKI on two nodes. Certificates, revocation lists and OCSP responses are checked by webpki and, if it is
//! installed, by OpenSSL.

mod acme;
mod crl;
mod fields;
mod issuers;
mod pem_bundles;
mod vault_parity;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_contract::{Refusal, Reply};
use holdfast_fixture::{Data, TestCluster, expect_ok, expect_refusal, text};
use holdfast_keys::ocsp::CertificateId;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// Runs an OpenSSL command that must succeed.
fn openssl(directory: &tempfile::TempDir, arguments: &str) -> Option<String> {
    let (is_success, shown) = openssl_status(directory, arguments)?;
    assert!(is_success, "{arguments}: {shown}");
    Some(shown)
}

/// Runs OpenSSL in a directory. `None` if it is not installed.
fn openssl_status(directory: &tempfile::TempDir, arguments: &str) -> Option<(bool, String)> {
    let mut command = Command::new("openssl");
    command.args(arguments.split(' ')).current_dir(directory);
    let output =
        holdfast_skip::are_installed(&["/usr/bin/openssl"]).then(|| command.output())?.unwrap();
    let shown = [output.stdout, output.stderr].concat();
    let shown = String::from_utf8_lossy(&shown).into_owned();
    Some((output.status.success(), shown))
}

fn file(directory: &tempfile::TempDir, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = directory.path().join(name);
    std::fs::write(&path, content).unwrap();
    path
}

/// Whether webpki accepts a server with this chain.
pub(crate) fn accepts(root: &str, leaf: &str, chain: &str, name: &'static str) -> bool {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let der = |text: &str| CertificateDer::from_pem_slice(text.as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(der(root)).unwrap();
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
    let name = ServerName::try_from(name).unwrap();
    let intermediates = [der(chain)];
    verifier.verify_server_cert(&der(leaf), &intermediates, &name, &[], UnixTime::now()).is_ok()
}

/// A cluster with a root CA in the mount `pki`, and the root's response.
async fn with_root(kind: &str, bits: u64) -> (TestCluster, Data) {
    let cluster = TestCluster::open().await;
    // Others compare the times in certificates with the real one.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    cluster.set_time_ms(u64::try_from(now.as_millis()).unwrap()).await;
    let body = json!({ "type": "pki", "config": { "max_lease_ttl": "87600h" } });
    cluster.post("sys/mounts/pki", body).await;
    let body = json!({ "common_name": "Root", "key_type": kind, "key_bits": bits, "ttl": "8760h" });
    let data = cluster.post_data("pki/root/generate/internal", body).await;
    assert!(!data.contains_key("private_key"));
    (cluster, data)
}

async fn role(cluster: &TestCluster, name: &str, settings: Json) {
    cluster.post(&format!("pki/roles/{name}"), settings).await;
}

fn web() -> Json {
    json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "1h" })
}

#[tokio::test]
async fn chains_of_all_key_types_verify() {
    for (kind, bits) in [("ec", 256), ("ec", 384), ("ed25519", 0), ("rsa", 2048)] {
        let (cluster, root) = with_root(kind, bits).await;
        let (node, token) = (&cluster.node, &cluster.root);
        node.post(token, "sys/mounts/sub", json!({ "type": "pki" })).await;
        let body = json!({ "common_name": "Sub", "key_type": kind, "key_bits": bits });
        let csr = node.post_data(token, "sub/intermediate/generate/internal", body).await;
        let body =
            json!({ "common_name": "Sub", "csr": csr["csr"], "ttl": "700h", "max_path_length": 0 });
        let signed = node.post_data(token, "pki/root/sign-intermediate", body).await;
        let body = json!({ "certificate": signed["certificate"] });
        let set = node.post(token, "sub/intermediate/set-signed", body).await;
        assert_eq!(set.warnings, Vec::<String>::new());
        let mut settings = web();
        settings["key_type"] = json!(kind);
        node.post(token, "sub/roles/web", settings).await;
        let body = json!({ "common_name": "a.example.com", "ip_sans": "10.0.0.1" });
        let leaf = cluster.other.post_data(token, "sub/issue/web", body).await;
        assert_eq!(text(&leaf, "private_key_type"), kind);

        let (root, sub) = (text(&root, "certificate"), text(&signed, "certificate"));
        let certificate = text(&leaf, "certificate");
        assert!(accepts(root, certificate, sub, "a.example.com"), "{kind} {bits}");
        assert!(accepts(root, certificate, sub, "10.0.0.1"), "{kind} {bits}");
        assert!(!accepts(root, certificate, sub, "b.example.com"));
        let files = tempfile::tempdir().unwrap();
        file(&files, "root.pem", root);
        file(&files, "sub.pem", sub);
        file(&files, "leaf.pem", certificate);
        file(&files, "key.pem", text(&leaf, "private_key"));
        openssl(&files, "verify -x509_strict -CAfile root.pem -untrusted sub.pem leaf.pem");
        openssl(&files, "pkey -in key.pem -check -noout");
    }
}

#[tokio::test]
async fn role_limits_names_keys_and_times() {
    let (cluster, _) = with_root("ec", 256).await;
    role(&cluster, "web", web()).await;
    let (node, token) = (&cluster.node, &cluster.root);
    for body in [
        json!({ "common_name": "evil.org" }),
        json!({ "common_name": "a.example.com", "alt_names": "evil.org" }),
        json!({ "common_name": "a.example.com", "alt_names": "a@evil.org" }),
        json!({ "common_name": "a.example.com", "alt_names": "b.example.com, 10.0.0.1" }),
        json!({ "common_name": "a.example.com", "uri_sans": "https://a.example.com/" }),
        json!({ "common_name": "a.example.com", "other_sans": "1.2.3;UTF8:x" }),
        json!({ "common_name": "a.example.com", "user_ids": "root" }),
        json!({ "common_name": "evil.org", "exclude_cn_from_sans": true }),
        json!({ "common_name": "a.example.com", "not_after": "9999-12-31T23:59:59Z" }),
        json!({ "alt_names": "a.example.com" }),
    ] {
        let refused = expect_refusal(node.write(token, "pki/issue/web", body.clone()).await);
        let shown = refused.to_string();
        assert!(matches!(refused, Refusal::Invalid(_)), "{body}: {shown}");
        let has_name = body.to_string().contains("evil.org");
        assert_eq!(shown.ends_with("evil.org\""), has_name, "{body}: {shown}");
    }

    // The names in a client's own request are checked too.
    let key = rcgen::KeyPair::generate().unwrap();
    let csr = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = rcgen::CertificateParams::new(names).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.serialize_request(&key).unwrap().pem().unwrap()
    };
    let good = json!({ "csr": csr(&["b.example.com"]), "common_name": "a.example.com" });
    let signed = node.post_data(token, "pki/sign/web", good).await;
    assert!(!signed.contains_key("private_key"));
    let settings = json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "allow_ip_sans": false });
    role(&cluster, "strict", settings).await;
    for names in [&["evil.org"][..], &["b.example.com", "10.0.0.1"]] {
        let body = json!({ "csr": csr(names), "common_name": "a.example.com" });
        expect_refusal(node.write(token, "pki/sign/strict", body).await);
    }
    role(&cluster, "rsa", json!({ "allow_any_name": true, "key_type": "rsa" })).await;
    let body = json!({ "csr": csr(&["b.example.com"]), "common_name": "a.example.com" });
    expect_refusal(node.write(token, "pki/sign/rsa", body).await);
}

#[tokio::test]
async fn revocation_is_published_by_the_other_node() {
    let (cluster, root) = with_root("ec", 256).await;
    role(&cluster, "web", web()).await;
    let (node, other, token) = (&cluster.node, &cluster.other, &cluster.root);
    let body = json!({ "common_name": "a.example.com" });
    let revoked = node.post_data(token, "pki/issue/web", body.clone()).await;
    let good = node.post_data(token, "pki/issue/web", body).await;
    let serial = text(&revoked, "serial_number");
    let first = node.post(token, "pki/revoke", json!({ "serial_number": serial })).await;
    let again =
        other.post(token, "pki/revoke", json!({ "serial_number": serial.to_uppercase() })).await;
    assert_eq!(first.data.unwrap()["revocation_time"], again.data.unwrap()["revocation_time"]);
    let shown = other.data("", &format!("pki/cert/{serial}")).await;
    assert!(shown["revocation_time"].as_u64().unwrap() > 0);

    let files = tempfile::tempdir().unwrap();
    file(&files, "root.pem", text(&root, "certificate"));
    file(&files, "revoked.pem", text(&revoked, "certificate"));
    file(&files, "good.pem", text(&good, "certificate"));
    let crl = other.data("", "pki/crl/pem").await;
    file(&files, "crl.pem", text(&crl, "text"));
    let Some(shown) = openssl(&files, "crl -in crl.pem -noout -text -CAfile root.pem") else {
        return;
    };
    let digits = serial.replace(':', "").to_uppercase();
    assert!(shown.contains("verify OK") && shown.contains(&digits), "{shown}");
    assert_eq!(shown.matches("Serial Number").count(), 1);
    openssl(&files, "verify -crl_check -CAfile root.pem -CRLfile crl.pem good.pem");

    openssl(&files, "ocsp -issuer root.pem -cert revoked.pem -cert good.pem -reqout request.der");
    let request = std::fs::read(files.path().join("request.der")).unwrap();
    let answer = other.post_data("", "pki/ocsp", json!({ "body": STANDARD.encode(request) })).await;
    file(&files, "response.der", STANDARD.decode(text(&answer, "base64")).unwrap());
    let check = "ocsp -issuer root.pem -cert revoked.pem -cert good.pem -respin response.der -CAfile root.pem -no_nonce";
    let shown = openssl(&files, check).unwrap();
    assert!(shown.contains("Response verify OK"), "{shown}");
    assert!(shown.contains("revoked.pem: revoked") && shown.contains("good.pem: good"), "{shown}");
}

/// RSA signatures are computed on the pool for computations, whose queue is bounded.
#[tokio::test]
async fn ocsp_requests_of_one_client_are_limited() {
    let (mut cluster, root) = with_root("rsa", 2048).await;
    let limits = holdfast_core::wait_lanes::WaitLimits {
        requests: 8,
        computations: 1,
        ..Default::default()
    };
    cluster.node.0 = cluster.node.0.with_wait_limits(limits);
    let pem = text(&root, "certificate").as_bytes();
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem).unwrap();
    let issuer = pem.parse_x509().unwrap();
    let key = &issuer.public_key().subject_public_key.data;
    let id = CertificateId::new(issuer.subject().as_raw(), key, issuer.raw_serial()).unwrap();
    let body = json!({ "body": STANDARD.encode(id.request().unwrap()) });
    let requests = (0..20).map(|_| cluster.node.post("", "pki/ocsp", body.clone()));
    let answers = futures::future::join_all(requests).await;
    let try_later = STANDARD.encode([0x30_u8, 3, 0x0a, 1, 3]);
    let is_refused = |reply: &&Reply| reply.data.as_ref().unwrap()["base64"] == try_later;
    let refused = answers.iter().filter(is_refused).count();
    assert!((1..20).contains(&refused), "{refused}");
}

#[tokio::test]
async fn concurrent_requests_do_not_conflict() {
    let (cluster, _) = with_root("ec", 256).await;
    role(&cluster, "web", web()).await;
    let mut settings = web();
    settings["no_store"] = json!(true);
    role(&cluster, "unstored", settings).await;
    let before = cluster.records();
    let body = || json!({ "common_name": "a.example.com" });
    let requests = (0..20).map(|at| {
        let node = if at % 2 == 0 { &cluster.node } else { &*cluster.other };
        node.post(&cluster.root, "pki/issue/web", body())
    });
    let mut serials: Vec<String> = futures::future::join_all(requests)
        .await
        .into_iter()
        .map(|reply| text(&reply.data.unwrap(), "serial_number").to_owned())
        .collect();
    serials.sort_unstable();
    serials.dedup();
    assert_eq!(serials.len(), 20);
    assert_eq!(cluster.records(), before + 20);
    cluster.post("pki/issue/unstored", body()).await;
    assert_eq!(cluster.records(), before + 20);
}

#[tokio::test]
async fn lease_revokes_its_certificate() {
    let (cluster, _) = with_root("ec", 256).await;
    let mut settings = web();
    settings["generate_lease"] = json!(true);
    role(&cluster, "leased", settings).await;
    let issued = cluster.post("pki/issue/leased", json!({ "common_name": "a.example.com" })).await;
    let lease = issued.lease.unwrap();
    assert!(!lease.renewable && (3500..=3601).contains(&lease.duration_s));
    cluster.post("sys/leases/revoke", json!({ "lease_id": lease.lease_id, "sync": true })).await;
    let listed = cluster.other.list(&cluster.root, "pki/certs/revoked").await;
    let serial = issued.data.unwrap()["serial_number"].clone();
    assert_eq!(expect_ok(listed).data.unwrap()["keys"], json!([serial]));
}

#[tokio::test]
async fn second_root_replaces_the_first() {
    let (cluster, first) = with_root("ec", 256).await;
    let (node, token) = (&cluster.node, &cluster.root);
    role(&cluster, "web", web()).await;
    let body = json!({ "common_name": "Root 2", "key_type": "ed25519", "ttl": "8760h" });
    let second = node.post_data(token, "pki/root/rotate/internal", body).await;
    let issue = async || {
        let body = json!({ "common_name": "a.example.com" });
        node.post_data(token, "pki/issue/web", body).await["issuing_ca"].clone()
    };
    assert_eq!(issue().await, first["certificate"]);
    node.post(token, "pki/root/replace", json!({})).await;
    assert_eq!(issue().await, second["certificate"]);
    let old = format!("pki/issuer/{}", text(&first, "issuer_id"));
    node.post(token, &format!("{old}/revoke"), json!({})).await;
    let body = json!({ "common_name": "a.example.com" });
    expect_refusal(node.write(token, &format!("{old}/issue/web"), body).await);
    let key = format!("pki/key/{}", text(&first, "key_id"));
    expect_refusal(node.delete(token, &key).await);
    expect_ok(node.delete(token, &old).await);
    expect_ok(node.delete(token, &key).await);
    let deleted = expect_ok(cluster.other.read(token, &old).await);
    assert_eq!(deleted.status, Some(500));
}

/// Whether a revocation list contains a serial number.
pub(crate) async fn lists(cluster: &TestCluster, path: &str, serial: &str) -> bool {
    let list = cluster.other.data("", path).await;
    let Some(list) = list.get("base64").and_then(Json::as_str) else {
        return false;
    };
    let list = STANDARD.decode(list).unwrap();
    let digits = serial.split(':');
    let serial: Vec<u8> = digits.map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    list.windows(serial.len()).any(|window| window == serial)
}

#[tokio::test]
async fn jobs_renew_lists_and_tidy_deletes_expired_records() {
    let (cluster, _) = with_root("ec", 256).await;
    let (node, token) = (&cluster.node, &cluster.root);
    role(&cluster, "web", web()).await;
    let settings = json!({
        "expiry": "4h", "auto_rebuild": true, "auto_rebuild_grace_period": "1h", "enable_delta": true,
    });
    node.post(token, "pki/config/crl", settings).await;
    let body = json!({ "common_name": "a.example.com", "ttl": "10h" });
    let issued = node.post_data(token, "pki/issue/web", body).await;
    let serial = text(&issued, "serial_number");
    node.post(token, "pki/revoke", json!({ "serial_number": serial })).await;
    assert!(!lists(&cluster, "pki/crl", serial).await);

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let start_ms = u64::try_from(now.as_millis()).unwrap();
    let minutes_pass = async |minutes: u64| {
        for minute in (0..=minutes).step_by(5) {
            cluster.set_time_ms(start_ms + minute * 60_000).await;
            cluster.other.lead().await;
        }
    };
    minutes_pass(30).await;
    assert!(lists(&cluster, "pki/crl/delta", serial).await);
    assert!(!lists(&cluster, "pki/crl", serial).await);
    minutes_pass(200).await;
    assert!(lists(&cluster, "pki/crl", serial).await);

    let tidy =
        json!({ "tidy_cert_store": true, "tidy_revoked_certs": true, "safety_buffer": "1h" });
    node.post(token, "pki/tidy", tidy.clone()).await;
    expect_ok(node.list(token, "pki/certs/revoked").await);
    cluster.set_time_ms(start_ms + 12 * 3_600_000).await;
    node.post(token, "pki/tidy", tidy).await;
    expect_refusal(node.list(token, "pki/certs/revoked").await);
    let status = cluster.other.data(token, "pki/tidy-status").await;
    assert_eq!(status["cert_store_deleted_count"], json!(1));
}
