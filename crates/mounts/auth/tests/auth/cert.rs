//! Tests of logins with TLS certificates. Each past vulnerability of this method in Vault and `OpenBao` has a test that
//! names it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_contract::{Incoming, Refusal, Reply};
use holdfast_doubles::certificates::leaf_params;
use holdfast_doubles::https::{receive_bytes, respond};
use holdfast_doubles::loopback;
use holdfast_fixture::{
    Node, TestCluster, Write, alias_of, expect_ok, expect_refusal, expect_text,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// 2026-01-01.
const NOW_MS: u64 = 1_767_225_600_000;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn params(common_name: &str, serial: u64) -> CertificateParams {
    let mut params = leaf_params(common_name);
    params.serial_number = Some(SerialNumber::from(serial));
    params.use_authority_key_identifier_extension = true;
    params
}

fn authority_params(name: &str, serial: u64) -> CertificateParams {
    let mut params = params(name, serial);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn authority(name: &str) -> Authority {
    CertifiedIssuer::self_signed(authority_params(name, 1), KeyPair::generate().unwrap()).unwrap()
}

fn issue(authority: &Authority, params: &CertificateParams) -> rcgen::Certificate {
    params.signed_by(&KeyPair::generate().unwrap(), authority).unwrap()
}

fn der(certificates: &[&rcgen::Certificate]) -> Vec<Vec<u8>> {
    certificates.iter().map(|one| one.der().to_vec()).collect()
}

async fn open() -> TestCluster {
    let cluster = TestCluster::open_at(NOW_MS).await;
    cluster.enable_method("cert").await;
    cluster
}

async fn role(cluster: &TestCluster, name: &str, mut body: Json, trusted: &str) {
    body["certificate"] = json!(trusted);
    cluster.post(&format!("auth/cert/certs/{name}"), body).await;
}

/// Sends a POST over a connection with client certificates.
async fn send(
    node: &Node,
    certificates: &[Vec<u8>],
    token: &str,
    path: &str,
    body: Json,
) -> Result<Reply, Refusal> {
    let adjust = |incoming: &mut Incoming| incoming.client.certificates = certificates.into();
    node.adjusted(token, Write, path, body, adjust).await.result
}

async fn login(
    cluster: &TestCluster,
    certificates: &[Vec<u8>],
    role: &str,
) -> Result<Reply, Refusal> {
    send(&cluster.other, certificates, "", "auth/cert/login", json!({ "name": role })).await
}

#[track_caller]
fn expect_rejected(result: Result<Reply, Refusal>) {
    let refusal = expect_refusal(result);
    let text = "invalid certificate or no client certificate supplied";
    assert_eq!(refusal.to_string(), text);
}

#[tokio::test]
async fn login_returns_token_of_matching_role() {
    let cluster = open().await;
    let root = authority("root");
    let between = authority_params("intermediate", 2);
    let between = CertifiedIssuer::signed_by(between, KeyPair::generate().unwrap(), &root).unwrap();
    let ops = json!({ "allowed_common_names": "ops-*", "policies": "ops" });
    role(&cluster, "a-ops", ops, &root.pem()).await;
    let web =
        json!({ "allowed_dns_sans": "*.example.com", "policies": "web", "display_name": "w" });
    role(&cluster, "web", web, &root.pem()).await;
    let mut client = params("web-1", 77);
    let name = "web-1.example.com".to_owned().try_into().unwrap();
    client.subject_alt_names.push(rcgen::SanType::DnsName(name));
    let client = issue(&between, &client);

    let chain = der(&[&client, between.as_ref()]);
    let auth = expect_ok(login(&cluster, &chain, "").await).auth.unwrap();
    assert_eq!(auth.policies, ["default", "web"]);
    let own = cluster.node.data(&auth.client_token, "auth/token/lookup-self").await;
    assert_eq!(own["display_name"], json!("cert-w"));
    let meta = own["meta"].as_object().unwrap();
    assert_eq!(meta["cert_name"], json!("web"));
    assert_eq!(meta["common_name"], json!("web-1"));
    assert_eq!(meta["serial_number"], json!("77"));

    expect_ok(login(&cluster, &chain, "WEB").await);
    expect_rejected(login(&cluster, &chain, "a-ops").await);
    expect_rejected(login(&cluster, &chain, "unknown").await);
    expect_rejected(login(&cluster, &der(&[&client]), "").await);
    expect_rejected(login(&cluster, &[], "").await);
}

/// CVE-2024-2048 and CVE-2025-6037: only serial number and key identifiers of a trusted leaf were compared.
#[tokio::test]
async fn imitation_of_trusted_leaf_is_rejected() {
    let cluster = open().await;
    let [real, fake] = [(); 2].map(|()| {
        let mut params = authority_params("authority", 1);
        params.key_identifier_method = KeyIdMethod::PreSpecified(vec![1; 20]);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    });
    let client = issue(&real, &params("client", 7));
    role(&cluster, "one", json!({}), &client.pem()).await;
    expect_ok(login(&cluster, &der(&[&client]), "").await);

    // The same names, serial number and key identifiers, but another key.
    let copy = issue(&fake, &params("client", 7));
    expect_rejected(login(&cluster, &der(&[&copy]), "").await);
    expect_rejected(login(&cluster, &der(&[&copy, &client]), "").await);
    // The issuer of a trusted leaf is not trusted, and a leaf cannot issue.
    let sibling = issue(&real, &params("client", 8));
    expect_rejected(login(&cluster, &der(&[&sibling, real.as_ref()]), "").await);
}

/// CVE-2026-39388: renewal accepted another certificate.
#[tokio::test]
async fn renewal_requires_same_certificate() {
    let cluster = open().await;
    let root = authority("authority");
    role(&cluster, "web", json!({}), &root.pem()).await;
    let first = der(&[&issue(&root, &params("client", 7))]);
    let second = der(&[&issue(&root, &params("client", 7))]);
    let auth = expect_ok(login(&cluster, &first, "").await).auth.unwrap();
    let token = auth.client_token.as_str();
    let path = "auth/token/renew-self";
    expect_ok(send(&cluster.node, &first, token, path, json!({})).await);
    for other in [&second[..], &[]] {
        expect_text(
            send(&cluster.node, other, token, path, json!({})).await,
            "only with the certificate",
        );
    }
    revoke(&cluster, &root, 7).await;
    expect_text(send(&cluster.node, &first, token, path, json!({})).await, "no longer accepts");
    cluster.post("auth/cert/config", json!({ "disable_binding": true })).await;
    expect_ok(send(&cluster.node, &[], token, path, json!({})).await);
}

async fn revoke(cluster: &TestCluster, authority: &Authority, serial: u64) {
    let day = date_time_ymd(2025, 12, 1);
    let list = CertificateRevocationListParams {
        this_update: day,
        next_update: date_time_ymd(2025, 12, 2),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: day,
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(authority).unwrap().pem().unwrap();
    cluster.post("auth/cert/crls/main", json!({ "crl": list })).await;
}

/// CVE-2022-41316: a node that had not loaded the list accepted revoked certificates.
#[tokio::test]
async fn revoked_certificates_are_rejected_on_all_nodes() {
    let cluster = open().await;
    let root = authority("root");
    let between = authority_params("intermediate", 200);
    let between = CertifiedIssuer::signed_by(between, KeyPair::generate().unwrap(), &root).unwrap();
    let client = issue(&between, &params("client", 200));
    role(&cluster, "web", json!({}), &root.pem()).await;
    role(&cluster, "pinned", json!({}), &client.pem()).await;
    let chain = der(&[&client, between.as_ref()]);
    expect_ok(login(&cluster, &chain, "web").await);

    // The same serial number of another issuer does not count.
    revoke(&cluster, &authority("other"), 200).await;
    expect_ok(login(&cluster, &chain, "web").await);
    revoke(&cluster, &root, 200).await;
    expect_rejected(login(&cluster, &chain, "web").await);
    expect_ok(login(&cluster, &chain, "pinned").await);
    revoke(&cluster, &between, 200).await;
    expect_rejected(login(&cluster, &chain, "pinned").await);
    let list = cluster.data("auth/cert/crls/main").await;
    assert_eq!(list["serials"], json!({ "200": {} }));
}

/// An OCSP server that passes requests to the mount `pki`.
struct Responder {
    url: String,
    /// Changes the last byte of answers, which belongs to the signature.
    forges: Arc<AtomicBool>,
}

async fn responder(node: Arc<Node>) -> Responder {
    let forges = Arc::new(AtomicBool::new(false));
    let forging = Arc::clone(&forges);
    let address = loopback::serve(move |mut stream| {
        let (node, forging) = (Arc::clone(&node), Arc::clone(&forging));
        async move {
            let (_, request) = receive_bytes(&mut stream).await.expect("the request ended early");
            let body = json!({ "body": STANDARD.encode(request) });
            let answer = node.post_data("", "pki/ocsp", body).await;
            let mut answer = STANDARD.decode(answer["base64"].as_str().unwrap()).unwrap();
            if forging.load(Ordering::SeqCst) {
                *answer.last_mut().unwrap() ^= 1;
            }
            respond(&mut stream, 200, "", &answer).await;
        }
    });
    Responder { url: format!("http://{}/ocsp", address.await), forges }
}

/// A certificate of the mount `pki`: its text, its serial number, and that of its authority.
async fn issued(cluster: &TestCluster) -> (Vec<u8>, Json, String) {
    let text = |reply: &Reply, name: &str| reply.data.as_ref().unwrap()[name].clone();
    cluster.enable_engine("pki").await;
    let authority = json!({ "common_name": "Root", "key_type": "ec", "ttl": "700h" });
    let authority = cluster.post("pki/root/generate/internal", authority).await;
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" });
    cluster.post("pki/roles/any", role).await;
    let made = cluster.post("pki/issue/any", json!({ "common_name": "client.example.com" })).await;
    let pem = text(&made, "certificate");
    let der = CertificateDer::from_pem_slice(pem.as_str().unwrap().as_bytes()).unwrap();
    let authority = text(&authority, "certificate").as_str().unwrap().to_owned();
    (der.to_vec(), text(&made, "serial_number"), authority)
}

/// CVE-2024-2660: invalid answers of an OCSP server were accepted.
#[tokio::test]
async fn ocsp_server_can_refuse_certificates() {
    let cluster = open().await;
    let (client, serial, authority) = issued(&cluster).await;
    let chain = [client];
    let server = responder(Arc::clone(&cluster.other)).await;
    let settings = json!({ "ocsp_enabled": true, "ocsp_servers_override": server.url });
    role(&cluster, "web", settings, &authority).await;
    expect_ok(login(&cluster, &chain, "").await);

    server.forges.store(true, Ordering::SeqCst);
    expect_text(login(&cluster, &chain, "").await, "no OCSP server confirms");
    role(&cluster, "web", json!({ "ocsp_fail_open": true }), &authority).await;
    expect_ok(login(&cluster, &chain, "").await);

    server.forges.store(false, Ordering::SeqCst);
    cluster.post("pki/revoke", json!({ "serial_number": serial })).await;
    expect_rejected(login(&cluster, &chain, "").await);
    // Of several servers, one may be dead; unless all must agree.
    let servers = json!(["http://127.0.0.1:1/", server.url]);
    for all in [false, true] {
        let settings = json!({ "ocsp_servers_override": servers, "ocsp_query_all_servers": all });
        role(&cluster, "web", settings, &authority).await;
        expect_rejected(login(&cluster, &chain, "").await);
    }
    assert_eq!(cluster.data("auth/cert/certs/web").await["ocsp_max_retries"], json!(4));
}

#[tokio::test]
async fn unusable_certificates_are_rejected() {
    let cluster = open().await;
    let (root, other) = (authority("root"), authority("other"));
    role(&cluster, "web", json!({}), &root.pem()).await;
    role(&cluster, "other", json!({}), &other.pem()).await;
    let good = issue(&root, &params("client", 7));
    expect_ok(login(&cluster, &der(&[&good]), "web").await);
    expect_rejected(login(&cluster, &der(&[&good]), "other").await);

    let mut expired = params("client", 8);
    expired.not_after = date_time_ymd(2025, 12, 31);
    let mut server = params("client", 9);
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    for (name, params) in [("expired", expired), ("server", server)] {
        let client = issue(&root, &params);
        role(&cluster, name, json!({}), &client.pem()).await;
        expect_rejected(login(&cluster, &der(&[&client]), "").await);
    }
    let mut old = authority_params("old", 1);
    old.not_after = date_time_ymd(2025, 12, 31);
    let old = CertifiedIssuer::self_signed(old, KeyPair::generate().unwrap()).unwrap();
    role(&cluster, "old", json!({}), &old.pem()).await;
    let client = issue(&old, &params("client", 1));
    expect_rejected(login(&cluster, &der(&[&client]), "").await);
}

#[tokio::test]
async fn required_extensions_must_match() {
    let cluster = open().await;
    let root = authority("root");
    let oid = [1, 2, 3, 45];
    let body = json!({ "required_extensions": "1.2.3.45:team-*,hex:1.2.3.45:0c06*",
        "allowed_metadata_extensions": "1.2.3.45" });
    role(&cluster, "web", body, &root.pem()).await;
    for (text, accepted) in [("team-a", true), ("guest1", false)] {
        let mut client = params("client", 7);
        let value = [&[0x0c, 6], text.as_bytes()].concat();
        let extension = rcgen::CustomExtension::from_oid_content(&oid, value);
        client.custom_extensions.push(extension);
        let result = login(&cluster, &der(&[&issue(&root, &client)]), "").await;
        if accepted {
            let token = expect_ok(result).auth.unwrap().client_token;
            let own = cluster.node.data(&token, "auth/token/lookup-self").await;
            assert_eq!(own["meta"]["1-2-3-45"], json!("team-a"));
        } else {
            expect_rejected(result);
        }
    }
}

#[tokio::test]
async fn role_restricts_organizations_and_alias_metadata_can_be_turned_off() {
    let cluster = open().await;
    let root = authority("root");
    let settings =
        json!({ "allowed_organizations": "Acme*", "lease": 600, "alias_metadata": { "a": "b" } });
    role(&cluster, "web", settings, &root.pem()).await;
    let of = |organization: Option<&str>| {
        let mut params = params("web", 2);
        if let Some(name) = organization {
            params.distinguished_name.push(DnType::OrganizationName, name);
        }
        der(&[&issue(&root, &params)])
    };
    expect_rejected(login(&cluster, &of(None), "").await);
    expect_rejected(login(&cluster, &of(Some("Other")), "").await);
    for enabled in [true, false] {
        let config = json!({ "enable_identity_alias_metadata": enabled });
        cluster.post("auth/cert/config", config).await;
        let auth = expect_ok(login(&cluster, &of(Some("Acme Inc")), "").await).auth.unwrap();
        assert_eq!(auth.lease_duration_s, 600);
        let alias = alias_of(&cluster, &auth.entity_id).await;
        assert_eq!(alias["metadata"]["common_name"] == "web", enabled);
        assert_eq!(alias["custom_metadata"], json!({ "a": "b" }));
    }
}

#[tokio::test]
async fn uri_constraints_and_any_usage_are_evaluated() {
    let cluster = open().await;
    let root = authority("root");
    let mut between = authority_params("intermediate", 2);
    let permitted = [&[0x30, 12, 0xa0, 10, 0x30, 8, 0x86, 6][..], b"a.test"].concat();
    let constraint = rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 30], permitted);
    between.custom_extensions.push(constraint);
    let between = CertifiedIssuer::signed_by(between, KeyPair::generate().unwrap(), &root).unwrap();
    role(&cluster, "web", json!({}), &root.pem()).await;
    let chain = |uri: &str| {
        let mut client = params("web", 3);
        client.subject_alt_names = vec![rcgen::SanType::URI(uri.try_into().unwrap())];
        client.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
        vec![issue(&between, &client).der().to_vec(), between.der().to_vec()]
    };
    expect_ok(login(&cluster, &chain("spiffe://a.test/web"), "").await);
    expect_rejected(login(&cluster, &chain("spiffe://b.test/web"), "").await);
    revoke(&cluster, &root, 2).await;
    expect_rejected(login(&cluster, &chain("spiffe://a.test/web"), "").await);
}
