//! Logins with client certificates over real TLS connections.

use holdfast_client::Client;
use holdfast_tests::{Cluster, eventually};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

/// An authority and a client with a certificate from it, as PEM with the key.
fn authority_and_client(name: &str) -> (String, String) {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key"));
    let authority = authority.expect("an authority");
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
        let request = client.post(format!("{follower}/v1/{path}"));
        let request = request.header("X-Vault-Token", token).body("{}");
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
