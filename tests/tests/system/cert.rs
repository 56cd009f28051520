//! Logins with client certificates over real TLS connections.

use crate::members::{Machine, invite};
use holdfast_client::Client;
use holdfast_tests::{Cluster, binary, eventually};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use std::process::Command;

/// A CA that Holdfast does not know.
pub(crate) fn new_ca() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a CA")
}

/// An authority and a client with a certificate from it, as PEM with the key.
pub(crate) fn authority_and_client(name: &str) -> (String, String) {
    let authority = new_ca();
    let mut client = CertificateParams::new(Vec::new()).expect("no names");
    client.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().expect("a key");
    let client = client.signed_by(&key, &authority).expect("a certificate");
    (authority.pem(), client.pem() + &key.serialize_pem())
}

#[tokio::test]
async fn follower_accepts_client_certificate() {
    let cluster = Cluster::ready_with_tls(3).await;
    let (authority, client) = authority_and_client("build-7");
    let (_, stranger) = authority_and_client("build-7");
    let root = cluster.root(1);
    let made = root.post("sys/auth/cert", json!({ "type": "cert" })).await;
    assert_eq!(made.status, 204, "{}", made.text);
    let role = json!({ "certificate": authority, "allowed_common_names": "build-*" });
    let made = root.post("auth/cert/certs/builds", role).await;
    assert_eq!(made.status, 204, "{}", made.text);

    let follower = &cluster.nodes[cluster.followers().await[0] - 1].api;
    let ca = cluster.api_ca.as_ref().expect("TLS is on");
    let send = async |identity: &str, path: &str, token: &str| {
        let identity = reqwest::Identity::from_pem(identity.as_bytes()).expect("a pair");
        let ca = reqwest::Certificate::from_pem(ca.as_bytes()).expect("a certificate");
        let client = reqwest::Client::builder()
            .tls_certs_only([ca])
            .identity(identity)
            .no_proxy()
            .build()
            .expect("an HTTP client");
        let request =
            client.post(format!("{follower}/v1/{path}")).header("X-Vault-Token", token).body("{}");
        let answer = request.send().await.expect("an answer");
        let status = answer.status().as_u16();
        let body: Value = answer.json().await.expect("JSON");
        (status, body)
    };
    let (status, body) = send(&client, "auth/cert/login", "").await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(body["auth"]["metadata"]["common_name"], json!("build-7"));
    assert_eq!(send(&stranger, "auth/cert/login", "").await.0, 400);

    let token = body["auth"]["client_token"].as_str().expect("a token");
    let renew = "auth/token/renew-self";
    assert_eq!(send(&client, renew, token).await.0, 200);
    assert_eq!(send(&stranger, renew, token).await.0, 400);

    // An SDK client has an open connection when its certificate is replaced.
    let file = cluster.dir().join("client.pem");
    std::fs::write(&file, &stranger).expect("a file");
    let sdk = Client::builder()
        .addr(follower)
        .ca_cert(ca.clone())
        .client_cert(stranger.clone())
        .reload_client_cert_from([&file])
        .build()
        .expect("a client");
    let login = async || sdk.write("auth/cert/login", json!({})).await;
    assert_eq!(login().await.err().and_then(|why| why.status()), Some(400));
    std::fs::write(&file, &client).expect("a file");
    eventually("the new certificate", async || login().await.is_ok()).await;
}

/// Two CAs of the same name, each with a client. OpenSSL before 3.2 gives the clients X.509 version 1.
const OPENSSL_CLIENTS: &str = "set -e; for n in own other; do
    openssl req -x509 -newkey ed25519 -nodes -subj /CN=ca -keyout $n.key -out $n.ca
    openssl req -newkey ed25519 -nodes -subj /CN=app -keyout $n.pem -out $n.csr
    openssl x509 -req -in $n.csr -CA $n.ca -CAkey $n.key -set_serial 7 >> $n.pem
done";

#[tokio::test]
async fn mutual_tls_admits_only_clients_and_nodes_of_the_current_ca() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let [mut one, mut two, mut blank] = ["1", "2", "3"].map(|name| Machine::new(&dir, name));
    let keys = one.found_cluster().await;
    let invitation = invite(&one, &keys, &["cluster", "invite"]);
    one.kill();
    let address = format!("https://{}", one.address);
    let shell = |script: &str| {
        let output = Command::new("sh")
            .args(["-c", script])
            .arg(binary())
            .current_dir(&dir)
            .envs([("HOLDFAST_CACERT", "1/ca.pem"), ("HOLDFAST_ADDR", &address)])
            .env("HOLDFAST_TOKEN", &keys.root)
            .output()
            .expect("a shell");
        (output.status.success(), format!("{output:?}"))
    };
    let cli = |name: &str, words: &str| shell(&format!("\"$0\" {words} --client-cert {name}.pem"));
    assert!(shell(OPENSSL_CLIENTS).0);
    let required = "[api.tls]\nrequire_and_verify_client_cert = true\nclient_ca_file = '../own.ca'";
    one.configure("[api.tls]", required);
    one.start(&[]);
    let unseal = format!("write sys/unseal key={}", keys.share);
    eventually("the unseal", async || cli("own", &unseal).0).await;

    let (_, text) = shell("\"$0\" read sys/health");
    assert!(text.contains("requires a client certificate"), "{text}");
    one.await_log("peer sent no certificates").await;
    let (_, text) = cli("other", "read sys/health");
    assert!(text.contains("refused the client certificate"), "{text}");
    eventually("the mount", async || cli("own", "auth enable cert").0).await;
    for ca in ["other", "own"] {
        let role = format!("write auth/cert/certs/{ca} certificate=@{ca}.ca");
        assert!(cli("own", &role).0);
        assert_eq!(cli("own", "write -f auth/cert/login").0, ca == "own");
    }

    // A first node that has lost its disk must not create a second cluster.
    let nodes = format!("--join={},{}", blank.address, one.address);
    blank.start(&[nodes, format!("--token-file={}", path("absent"))]);
    blank.await_log("Waiting for an invitation").await;
    two.variables = vec![("HOLDFAST_CLIENT_CERT", path("own.pem"))];
    two.start(&invitation);
    two.await_log("joined; next").await;
    let second = format!("status --addr https://{}", two.address);
    let (_, text) = shell(&format!("\"$0\" {second}"));
    assert!(text.contains("requires a client certificate"), "{text}");
    let (_, text) = cli("own", &second);
    assert!(text.contains("sealed") || text.contains("Sealed"), "{text}");

    std::fs::write(path("own.ca"), "").expect("a file");
    one.await_log("no usable PEM certificate").await;
    let (authority, client) = authority_and_client("next");
    std::fs::write(path("next.pem"), client).expect("a file");
    assert!(cli("own", "status").0 && !cli("next", "status").0);
    std::fs::write(path("own.ca"), authority).expect("a file");
    eventually("the next CA", async || cli("next", "status").0).await;
    assert!(!cli("own", "status").0);
}
