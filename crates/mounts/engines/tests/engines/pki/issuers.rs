//! A PKI mount holds thousands of issuers and keys, also beside those that earlier versions have stored.

use super::with_root;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_barrier::FormatGate;
use holdfast_doubles::certificates::ca_params;
use holdfast_fixture::{Data, TestCluster, expect_ok, expect_text, set_format, text};
use holdfast_keys::ocsp::CertificateId;
use rcgen::{CertifiedIssuer, KeyPair};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha384};
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

const GATE: FormatGate = FormatGate::PKI_ISSUER_RECORDS;

type Made = CertifiedIssuer<'static, KeyPair>;

async fn post(cluster: &TestCluster, path: &str, body: Json) -> Data {
    cluster.post(&format!("pki/{path}"), body).await.data.unwrap_or_default()
}

fn root(name: &str) -> Json {
    json!({ "common_name": name, "issuer_name": name, "key_name": name, "key_type": "ec", "ttl": "100h" })
}

async fn issue(cluster: &TestCluster, issuer: &str) -> Data {
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" });
    post(cluster, "roles/r", role).await;
    post(cluster, &format!("issuer/{issuer}/issue/r"), json!({ "common_name": "a" })).await
}

/// The records and bytes that issuing reads, and how often it asks the leader, which it would do after a scan.
async fn cost(cluster: &TestCluster, issuer: &str) -> (usize, usize, u64) {
    let rounds = cluster.replica.read_rounds();
    issue(cluster, issuer).await;
    let rounds = cluster.replica.read_rounds() - rounds;
    let replica = cluster.node.0.barrier().replica();
    let view = replica.view().unwrap();
    let log = replica.read_log(view.position().index - 1, usize::MAX);
    let read = log.unwrap().unwrap().transactions[0].1.asserts.clone();
    let rows = read.iter().filter_map(|(key, _)| view.get(key).unwrap());
    (read.len(), rows.map(|row| row.value.len()).sum(), rounds)
}

/// The number of a CRL, its entries, and whether it points to its delta.
async fn crl(cluster: &TestCluster, issuer: &str) -> (u64, usize, bool) {
    let shown = cluster.data(&format!("pki/issuer/{issuer}/crl")).await;
    let (_, pem) = parse_x509_pem(text(&shown, "crl").as_bytes()).unwrap();
    let (_, list) = CertificateRevocationList::from_der(&pem.contents).unwrap();
    let mut extensions = list.extensions().iter();
    (
        list.crl_number().unwrap().to_string().parse().unwrap(),
        list.iter_revoked_certificates().count(),
        extensions.any(|found| found.oid.to_id_string() == "2.5.29.46"),
    )
}

async fn count(cluster: &TestCluster, what: &str) -> usize {
    let info = cluster.list(&format!("pki/{what}")).await.ok().and_then(|reply| reply.data);
    info.map_or(0, |data| data["key_info"].as_object().unwrap().len())
}

/// Whether OCSP, asked with SHA-384, says that a certificate is revoked.
async fn is_revoked(cluster: &TestCluster, issued: &Data) -> bool {
    let pem = |name| parse_x509_pem(text(issued, name).as_bytes()).unwrap().1;
    let (ca, leaf) = (pem("issuing_ca"), pem("certificate"));
    let (ca, leaf) = (ca.parse_x509().unwrap(), leaf.parse_x509().unwrap());
    let (name, key) = (ca.subject().as_raw(), &*ca.public_key().subject_public_key.data);
    let mut id = CertificateId::new(name, key, leaf.raw_serial()).unwrap();
    id.hash.oid = "2.16.840.1.101.3.4.2.2".parse().unwrap();
    id.name_hash = der::asn1::OctetString::new(Sha384::digest(name).to_vec()).unwrap();
    id.key_hash = der::asn1::OctetString::new(Sha384::digest(key).to_vec()).unwrap();
    let body = json!({ "body": STANDARD.encode(id.request().unwrap()) });
    let response = STANDARD.decode(text(&post(cluster, "ocsp", body).await, "base64")).unwrap();
    let serial = leaf.raw_serial();
    let at = response.windows(serial.len()).position(|part| part == serial);
    response[at.unwrap() + serial.len()] == 0xa1
}

async fn run_jobs(cluster: &TestCluster, now_ms: &mut u64, runs: usize) {
    for _ in 0..runs {
        *now_ms += 1_100;
        cluster.set_time_ms(*now_ms).await;
        cluster.other.lead().await;
    }
    assert_eq!(cluster.data("sys/jobs").await["parked"], json!([]));
}

fn now_ms(cluster: &TestCluster) -> u64 {
    cluster.node.0.barrier().begin_local().unwrap().now_ms()
}

#[tokio::test]
async fn five_thousand_issuers_work_and_issuing_reads_no_more() {
    let (cluster, _) = with_root("ec", 256).await;
    // A slow machine must not miss a request's deadline.
    tokio::time::pause();
    post(&cluster, "root/generate/internal", root("ca-1")).await;
    let before = [cost(&cluster, "default").await, cost(&cluster, "ca-1").await];
    for at in 2..5_000 {
        post(&cluster, "root/generate/internal", root(&format!("ca-{at}"))).await;
    }
    for (issuer, (records, bytes, rounds)) in ["default", "ca-1"].into_iter().zip(before) {
        let after = cost(&cluster, issuer).await;
        // Each of the two counts has grown by a byte.
        assert!(
            after.0 == records && after.1 <= bytes + 2 && after.2 <= rounds,
            "{after:?} {before:?}"
        );
    }
    assert_eq!([count(&cluster, "issuers").await, count(&cluster, "keys").await], [5_000; 2]);
    expect_text(cluster.write("pki/root/generate/internal", root("ca-77")).await, "already in use");

    let issued = issue(&cluster, "ca-4999").await;
    assert!(!is_revoked(&cluster, &issued).await);
    post(&cluster, "revoke", json!({ "serial_number": issued["serial_number"] })).await;
    assert!(is_revoked(&cluster, &issued).await);
    assert_eq!(crl(&cluster, "ca-4999").await, (3, 1, false));
    assert_eq!(post(&cluster, "crl/rotate", json!({})).await["success"], true);
    for at in (1..4_999).step_by(97) {
        assert_eq!(crl(&cluster, &format!("ca-{at}")).await.0, 3);
    }

    let mut now_ms = now_ms(&cluster) + 101 * 3_600_000;
    run_jobs(&cluster, &mut now_ms, 1).await;
    drop(cluster.write("sys/clock/confirm", json!({})).await);
    let body = json!({ "tidy_expired_issuers": true, "issuer_safety_buffer": "1s" });
    post(&cluster, "tidy", body).await;
    assert_eq!(count(&cluster, "issuers").await, 1);
    expect_ok(cluster.delete("pki/root").await);
    assert_eq!([count(&cluster, "issuers").await, count(&cluster, "keys").await], [0; 2]);
}

#[tokio::test]
async fn job_builds_the_crls_that_do_not_fit_into_a_transaction() {
    let (cluster, _) = with_root("ec", 256).await;
    let names = Vec::from_iter((0..150).map(|at| format!("ca-{at}")));
    for name in &names {
        post(&cluster, "root/generate/internal", root(name)).await;
    }
    post(&cluster, "config/urls", json!({ "delta_crl_distribution_points": "http://a.test/d" }))
        .await;
    let body = json!({ "auto_rebuild": true, "enable_delta": true, "expiry": "13h" });
    let reply = cluster.post("pki/config/crl", body).await;
    assert!(reply.warnings.concat().contains("in the background"));
    assert_eq!(crl(&cluster, "default").await, (3, 0, true));
    let mut now_ms = now_ms(&cluster);
    for number in [3, 5] {
        run_jobs(&cluster, &mut now_ms, 5).await;
        for name in &names {
            assert_eq!(crl(&cluster, name).await, (number, 0, true), "{name}");
        }
        now_ms += 12 * 3_600_000;
    }
}

fn made(
    name: &str,
    key: &KeyPair,
    parent: Option<&Made>,
    usages: &[rcgen::KeyUsagePurpose],
) -> Made {
    let mut params = ca_params(name);
    params.key_usages = usages.to_vec();
    let key = KeyPair::from_pem(&key.serialize_pem()).unwrap();
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

async fn import(cluster: &TestCluster, pem: String) -> String {
    let data = post(cluster, "config/ca", json!({ "pem_bundle": pem })).await;
    data["imported_issuers"][0].as_str().unwrap_or_default().to_owned()
}

/// The mount must have one issuer and no key.
async fn fill_to_the_old_cap(cluster: &TestCluster, refused: &Made) {
    for at in 1..64 {
        post(cluster, "root/generate/internal", root(&format!("ca-{at}"))).await;
    }
    let full = cluster.write("pki/config/ca", json!({ "pem_bundle": refused.pem() })).await;
    expect_text(full, "already has 64 issuers, and more need a newer data format");
    post(cluster, "keys/generate/internal", json!({ "key_type": "ec" })).await;
    let full = cluster.write("pki/keys/generate/internal", json!({ "key_type": "ec" })).await;
    expect_text(full, "already has 64 keys");
}

#[tokio::test]
async fn issuers_of_an_earlier_format_keep_their_cap_until_the_upgrade_and_then_join_new_ones() {
    let cluster = TestCluster::open_at(1_767_225_600_000).await;
    set_format(&cluster, GATE.format() - 1).await;
    cluster.enable_engine("pki").await;
    let keys = [(); 3].map(|()| KeyPair::generate().unwrap());
    let top = made("top", &keys[0], None, &[]);
    let other = made("other", &keys[1], None, &[]);
    let crossed = made("top", &keys[0], Some(&other), &[]);
    let low = import(&cluster, made("low", &keys[2], Some(&top), &[]).pem()).await;
    fill_to_the_old_cap(&cluster, &top).await;

    set_format(&cluster, GATE.format()).await;
    import(&cluster, keys[2].serialize_pem()).await;
    let chain = async || issue(&cluster, &low).await["ca_chain"].as_array().unwrap().len();
    let mut ids = Vec::new();
    for (at, ca) in [&top, &crossed, &other].into_iter().enumerate() {
        assert_eq!(chain().await, at + 1);
        ids.push(import(&cluster, ca.pem()).await);
    }
    assert_eq!(chain().await, 4);
    let (path, body) =
        (format!("issuer/{low}"), json!({ "manual_chain": ["self", ids[0], ids[1]] }));
    post(&cluster, &path, body).await;
    expect_ok(cluster.delete(&format!("pki/issuer/{}", ids[1])).await);
    assert_eq!(chain().await, 2);
    let renamed =
        cluster.write(&format!("pki/issuer/{}", ids[0]), json!({ "issuer_name": "ca-1" })).await;
    expect_text(renamed, "already in use");
    let key = cluster.data(&format!("pki/{path}")).await;
    expect_text(
        cluster.delete(&format!("pki/key/{}", text(&key, "key_id"))).await,
        "an issuer uses",
    );
    assert_eq!([count(&cluster, "issuers").await, count(&cluster, "keys").await], [66, 65]);
    expect_ok(cluster.delete("pki/root").await);
    assert_eq!([count(&cluster, "issuers").await, count(&cluster, "keys").await], [0; 2]);
}

#[tokio::test]
async fn imported_ca_without_crl_sign_publishes_no_crl() {
    let (cluster, _) = with_root("ec", 256).await;
    let key = KeyPair::generate().unwrap();
    let ca = made("ca", &key, None, &[rcgen::KeyUsagePurpose::KeyCertSign]);
    let body = json!({ "pem_bundle": ca.pem() + &key.serialize_pem() });
    let reply = cluster.post("pki/config/ca", body).await;
    assert!(reply.warnings.concat().contains("publishes no CRL"));
    let id = reply.data.unwrap()["imported_issuers"][0].clone();
    let path = format!("pki/issuer/{}", id.as_str().unwrap());
    expect_text(cluster.write(&path, json!({ "usage": "crl-signing" })).await, "CRLSign");
    cluster.post(&path, json!({ "issuer_name": "ca" })).await;
    cluster.post("pki/crl/rotate", json!({})).await;
    assert!(cluster.read(&format!("{path}/crl")).await.is_err());
}
