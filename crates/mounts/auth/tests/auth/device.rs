//! Tests of devices on two nodes. `holdfast device` with real connections is in the tests of whole systems.

use holdfast_contract::{Refusal, Reply};
use holdfast_doubles::certificates::leaf_params;
use holdfast_fixture::snapshots::{OPERATOR, download, replacement, restore_and_unseal};
use holdfast_fixture::{
    DAY_MS, Data, Node, TestCluster, Write, accounts, cluster_with_accounts, expect_denied,
    expect_not_found, expect_ok, expect_refusal, expect_text,
};
use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value as Json, json};

/// 2026-01-01.
const NOW_MS: u64 = 1_767_225_600_000;
const INVITE: &str = "auth/device/invite/laptop-anna";
const DEVICE: &str = "auth/device/devices/laptop-anna";

/// What a device shows on its connection.
struct Shown(Vec<u8>);

impl Shown {
    /// A certificate that the device made for itself.
    fn by(key: &KeyPair, name: &str) -> Self {
        Self(leaf_params(name).self_signed(key).unwrap().der().to_vec())
    }

    fn new() -> Self {
        Self::by(&KeyPair::generate().unwrap(), "laptop-anna")
    }

    async fn send(&self, node: &Node, path: &str, body: Json) -> Result<Reply, Refusal> {
        self.with_token(node, "", path, body).await
    }

    async fn with_token(
        &self,
        node: &Node,
        token: &str,
        path: &str,
        body: Json,
    ) -> Result<Reply, Refusal> {
        let show = |incoming: &mut holdfast_contract::Incoming| {
            incoming.client.certificates = [self.0.clone()].into();
        };
        node.adjusted(token, Write, path, body, show).await.result
    }

    async fn enroll(&self, node: &Node, code: &str) -> Result<Data, Refusal> {
        let reply = self.send(node, "auth/device/enroll", json!({ "code": code }));
        Ok(reply.await?.data.unwrap())
    }

    async fn log_in(&self, node: &Node) -> Result<String, Refusal> {
        let reply = self.send(node, "auth/device/login", json!({})).await?;
        Ok(reply.auth.unwrap().client_token)
    }
}

async fn enable(cluster: &TestCluster) {
    cluster.set_time_ms(NOW_MS).await;
    cluster.enable_method("device").await;
}

async fn open() -> TestCluster {
    let cluster = TestCluster::open().await;
    enable(&cluster).await;
    cluster
}

async fn invite(cluster: &TestCluster, body: Json) -> String {
    cluster.post_data(INVITE, body).await["code"].as_str().unwrap().to_owned()
}

async fn enrolled(cluster: &TestCluster, body: Json) -> Shown {
    let code = invite(cluster, body).await;
    let device = Shown::new();
    device.enroll(&cluster.other, &code).await.unwrap();
    device
}

#[tokio::test]
async fn device_of_an_undeleted_mount_can_be_revoked() {
    let cluster = open().await;
    let device = enrolled(&cluster, json!({ "token_type": "batch" })).await;
    let before = device.log_in(&cluster.node).await.unwrap();
    expect_ok(cluster.delete("sys/auth/device").await);
    cluster.post("sys/deleted-auth/device", json!({})).await;
    let after = device.log_in(&cluster.node).await.unwrap();
    expect_denied(cluster.other.read(&before, "auth/token/lookup-self").await);
    expect_ok(cluster.other.read(&after, "auth/token/lookup-self").await);
    expect_ok(cluster.delete(DEVICE).await);
    expect_denied(cluster.other.read(&after, "auth/token/lookup-self").await);
}

#[tokio::test]
async fn revoked_device_loses_tokens_and_leases_everywhere() {
    let cluster = cluster_with_accounts("device").await;
    enable(&cluster).await;
    let rules = "path \"db/*\" { capabilities = [\"read\"] }";
    cluster.policy("dev", rules).await;
    let device = enrolled(&cluster, json!({ "token_policies": "dev", "owner": "anna" })).await;
    let token = device.log_in(&cluster.other).await.unwrap();
    let other = device.log_in(&cluster.node).await.unwrap();
    for token in [&token, &other] {
        expect_ok(cluster.node.read(token, "db/creds/a").await);
    }
    assert_eq!(accounts("device"), 2);
    let listed = expect_ok(cluster.list("auth/device/devices").await).data.unwrap();
    let shown = &listed["key_info"]["laptop-anna"];
    assert_eq!((&shown["owner"], &shown["state"]), (&json!("anna"), &json!("enrolled")));
    assert!(shown["last_login"].as_str().unwrap().starts_with("2026-01-01T"));

    expect_ok(cluster.delete(DEVICE).await);
    for token in [&token, &other] {
        expect_denied(cluster.other.read(token, "auth/token/lookup-self").await);
    }
    expect_text(device.log_in(&cluster.other).await, "it was revoked");
    let renewed = device.send(&cluster.other, "auth/device/renew", json!({}));
    expect_text(renewed.await, "it was revoked");
    cluster.other.lead().await;
    assert_eq!(accounts("device"), 0);
    // A misspelt name is not reported as success.
    expect_not_found(cluster.delete(DEVICE).await);

    let next = enrolled(&cluster, json!({})).await;
    expect_text(device.log_in(&cluster.node).await, "not enrolled");
    next.log_in(&cluster.node).await.unwrap();
}

#[tokio::test]
async fn revoked_device_loses_batch_tokens() {
    let cluster = open().await;
    let device = enrolled(&cluster, json!({ "token_type": "batch" })).await;
    let token = device.log_in(&cluster.node).await.unwrap();
    assert!(token.starts_with("hfb."));
    let own = "auth/token/lookup-self";
    expect_ok(cluster.other.read(&token, own).await);
    expect_ok(cluster.delete(DEVICE).await);
    expect_denied(cluster.other.read(&token, own).await);
}

#[tokio::test]
async fn code_works_for_one_key_and_an_hour() {
    let cluster = open().await;
    let code = invite(&cluster, json!({})).await;
    let (first, second) = (Shown::new(), Shown::new());
    first.enroll(&cluster.node, &code).await.unwrap();
    expect_text(second.enroll(&cluster.node, &code).await, "was used");
    // The answer may have been lost.
    first.enroll(&cluster.node, &code).await.unwrap();
    expect_text(cluster.write(INVITE, json!({})).await, "revoke it first");
    cluster.set_time_ms(NOW_MS + DAY_MS / 24 + 10_000).await;
    expect_text(first.enroll(&cluster.node, &code).await, "has expired");
    first.log_in(&cluster.node).await.unwrap();
}

#[tokio::test]
async fn repeated_requests_write_nothing_that_delays_a_revocation() {
    let cluster = open().await;
    let code = invite(&cluster, json!({})).await;
    let device = Shown::new();
    let first = device.enroll(&cluster.node, &code).await.unwrap();
    cluster.set_time_ms(NOW_MS + 30_000).await;
    let again = device.enroll(&cluster.node, &code).await.unwrap();
    assert_eq!(again["expire_time"], first["expire_time"]);
    let renew = async || device.send(&cluster.node, "auth/device/renew", json!({})).await;
    expect_text(renew().await, "less than a minute ago");
    cluster.set_time_ms(NOW_MS + 90_000).await;
    expect_ok(renew().await);
    expect_text(renew().await, "less than a minute ago");
}

#[tokio::test]
async fn key_belongs_to_one_device() {
    let cluster = open().await;
    let node = &cluster.node;
    let key = KeyPair::generate().unwrap();
    let device = Shown::by(&key, "laptop-anna");
    let code = invite(&cluster, json!({})).await;
    device.enroll(node, &code).await.unwrap();
    let made = cluster.post("auth/device/invite/other", json!({})).await;
    let code = made.data.unwrap()["code"].as_str().unwrap().to_owned();
    let other = Shown::by(&key, "other");
    expect_text(other.enroll(node, &code).await, "another device");
    expect_text(other.log_in(node).await, "not enrolled");
    expect_ok(cluster.delete(DEVICE).await);
    other.enroll(node, &code).await.unwrap();
}

#[tokio::test]
async fn wrong_codes_are_refused_and_change_nothing() {
    let cluster = open().await;
    let replaced = invite(&cluster, json!({})).await;
    let code = invite(&cluster, json!({})).await;
    let before = cluster.records();
    let device = Shown::new();
    let middle = code.len() / 2;
    let guess = if &code[middle..=middle] == "A" { "B" } else { "A" };
    let guess = format!("{}{guess}{}", &code[..middle], &code[middle + 1..]);
    for wrong in ["", "hfd.", "hfd.AAAA", &replaced, &guess] {
        expect_text(device.enroll(&cluster.node, wrong).await, "code");
    }
    let without_key = json!({ "code": code });
    let without_key = cluster.node.write("", "auth/device/enroll", without_key);
    expect_text(without_key.await, "https://");
    assert_eq!(cluster.records(), before);
    device.enroll(&cluster.node, &code).await.unwrap();
}

#[tokio::test]
async fn one_of_two_racing_enrolments_wins() {
    let cluster = open().await;
    for _ in 0..4 {
        let code = invite(&cluster, json!({})).await;
        let (one, other) = (Shown::new(), Shown::new());
        let results =
            tokio::join!(one.enroll(&cluster.node, &code), other.enroll(&cluster.other, &code));
        assert!(results.0.is_ok() != results.1.is_ok());
        let (winner, loser) = if results.0.is_ok() { (one, other) } else { (other, one) };
        winner.log_in(&cluster.node).await.unwrap();
        expect_text(loser.log_in(&cluster.node).await, "not enrolled");
        expect_ok(cluster.delete(DEVICE).await);
    }
}

#[tokio::test]
async fn only_the_key_renews_certificate_and_token() {
    let cluster = open().await;
    let device = enrolled(&cluster, json!({})).await;
    let token = device.log_in(&cluster.node).await.unwrap();
    let thief = Shown::new();
    let renewal = "auth/token/renew-self";
    expect_ok(device.with_token(&cluster.node, &token, renewal, json!({})).await);
    expect_refusal(thief.with_token(&cluster.node, &token, renewal, json!({})).await);
    expect_refusal(cluster.node.write(&token, renewal, json!({})).await);

    cluster.set_time_ms(NOW_MS + 20 * DAY_MS).await;
    expect_refusal(thief.send(&cluster.node, "auth/device/renew", json!({})).await);
    let renewed = device.send(&cluster.node, "auth/device/renew", json!({}));
    let renewed = expect_ok(renewed.await).data.unwrap();
    let expires = renewed["expire_time"].as_str().unwrap();
    assert!(expires.starts_with("2026-02-20T00:00:"), "{expires}");
    cluster.set_time_ms(NOW_MS + 45 * DAY_MS).await;
    device.log_in(&cluster.node).await.unwrap();
    cluster.set_time_ms(NOW_MS + 51 * DAY_MS).await;
    expect_text(device.log_in(&cluster.node).await, "has expired");
    expect_refusal(device.send(&cluster.node, "auth/device/renew", json!({})).await);
}

/// The auth method `cert` checks certificates as other services do.
#[tokio::test]
async fn other_services_can_verify_certificates() {
    let cluster = open().await;
    let (node, root) = (&cluster.node, cluster.root.as_str());
    let code = invite(&cluster, json!({})).await;
    let key = KeyPair::generate().unwrap();
    let made = Shown::by(&key, "anything").enroll(node, &code).await.unwrap();
    let certificate = made["certificate"].as_str().unwrap();
    let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
    node.post(root, "sys/auth/cert", json!({ "type": "cert" })).await;
    let authority = node.data("", "auth/device/ca").await;
    let role =
        json!({ "certificate": authority["certificate"], "allowed_dns_sans": "laptop-anna" });
    node.post(root, "auth/cert/certs/devices", role.clone()).await;
    let device = Shown(certificate.to_vec());
    expect_ok(device.send(node, "auth/cert/login", json!({})).await);
    device.log_in(node).await.unwrap();

    // Nobody claims that this key is in a TPM.
    assert_eq!(made["hardware_bound"], json!(false));
    let mut role = role;
    role["allowed_organizational_units"] = json!("hardware-bound");
    node.post(root, "auth/cert/certs/devices", role).await;
    expect_refusal(device.send(node, "auth/cert/login", json!({})).await);
    let claim = json!({ "code": code, "tpm_secret": "00".repeat(32) });
    let claim = Shown::by(&key, "x").send(node, "auth/device/enroll", claim).await;
    expect_text(claim, "tpm_secret");
}

#[tokio::test]
async fn restore_keeps_devices_revoked() {
    let cluster = open().await;
    let dir = tempfile::tempdir().unwrap();
    let node = cluster.node_in(&dir).await;
    let lost = enrolled(&cluster, json!({})).await;
    let kept = Shown::by(&KeyPair::generate().unwrap(), "kept");
    cluster.policy_on(&node, "ops", OPERATOR).await;
    let made = cluster.post("auth/device/invite/kept", json!({ "token_policies": "ops" })).await;
    let code = made.data.unwrap()["code"].as_str().unwrap().to_owned();
    kept.enroll(&cluster.node, &code).await.unwrap();
    let snapshot = node.0.barrier().snapshot().unwrap().flat_map(Result::unwrap).collect();
    expect_ok(cluster.delete(DEVICE).await);
    cluster.set_time_ms(NOW_MS + 60_000).await;
    restore_and_unseal(&cluster, &node, snapshot).await;

    expect_text(lost.log_in(&node).await, "it was revoked");
    let token = kept.log_in(&node).await.unwrap();
    expect_text(kept.enroll(&node, &code).await, "code");

    let copy = replacement(&cluster, &download(&node, &token).await).await;
    expect_text(lost.log_in(&copy).await, "it was revoked");
    kept.log_in(&copy).await.unwrap();
}
