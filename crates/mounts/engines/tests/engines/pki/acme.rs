//! A test client for ACME. Each of its requests reaches the other node.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_contract::{Incoming, Reply};
use holdfast_fixture::{Node, TestCluster, Write, expect_ok};
use rcgen::{KeyPair, PublicKeyData, SigningKey};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

const BASE: &str = "https://vault.example.com/v1/";
const DIRECTORY: &str = "pki/roles/web/acme";
/// The address of all names.
const WEB: Ipv4Addr = Ipv4Addr::new(127, 80, 0, 1);

struct Client<'a> {
    cluster: &'a TestCluster,
    key: KeyPair,
    account: Option<String>,
    nonce: String,
    requests: usize,
    address: SocketAddr,
}

fn header(reply: &Reply, name: &str) -> String {
    let found = reply.headers.iter().find(|(known, _)| *known == name);
    found.map(|(_, value)| value.clone()).unwrap_or_default()
}

fn body(reply: &Reply) -> Json {
    let text = reply.data.as_ref().map(|data| data["text"].as_str().unwrap());
    serde_json::from_str(text.unwrap_or("null")).unwrap_or(Json::Null)
}

impl<'a> Client<'a> {
    async fn new(cluster: &'a TestCluster) -> Self {
        let reply = expect_ok(cluster.node.read("", &format!("{DIRECTORY}/new-nonce")).await);
        Self {
            cluster,
            key: KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap(),
            account: None,
            nonce: header(&reply, "replay-nonce"),
            requests: 0,
            address: "192.0.2.1:1".parse().unwrap(),
        }
    }

    fn jwk(&self) -> Json {
        json!({ "crv": "Ed25519", "kty": "OKP", "x": BASE64.encode(self.key.der_bytes()) })
    }

    /// The text that proves control of a name.
    fn proof(&self, token: &Json) -> String {
        let thumbprint = BASE64.encode(Sha256::digest(self.jwk().to_string()));
        format!("{}.{thumbprint}", token.as_str().unwrap())
    }

    fn sign(&self, url: &str, payload: &str) -> Json {
        let mut protected = json!({ "alg": "EdDSA", "nonce": self.nonce, "url": url });
        match &self.account {
            Some(account) => protected["kid"] = json!(account),
            None => protected["jwk"] = self.jwk(),
        }
        let (protected, payload) = (BASE64.encode(protected.to_string()), BASE64.encode(payload));
        let signature = self.key.sign(format!("{protected}.{payload}").as_bytes()).unwrap();
        json!({ "protected": protected, "payload": payload, "signature": BASE64.encode(signature) })
    }

    async fn send(&mut self, url: &str, message: Json) -> Reply {
        self.requests += 1;
        let node: &Node =
            if self.requests.is_multiple_of(2) { &self.cluster.node } else { &self.cluster.other };
        let (_, path) = url.split_once("/v1/").unwrap();
        let address = self.address;
        let adjust = |incoming: &mut Incoming| incoming.client.address = Some(address);
        let answer = node.adjusted("", Write, path, message, adjust).await;
        let reply = expect_ok(answer.result);
        self.nonce = header(&reply, "replay-nonce");
        reply
    }

    async fn post(&mut self, url: &str, payload: &str) -> Reply {
        let message = self.sign(url, payload);
        self.send(url, message).await
    }
}

fn at(resource: &str) -> String {
    format!("{BASE}{DIRECTORY}/{resource}")
}

/// A DNS server that has one TXT record and the address [`WEB`] for every name.
async fn dns_server(record: Arc<Mutex<String>>) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let text = record.lock().unwrap().clone();
            let mut answer = buffer[..length].to_vec();
            let kind = answer[length - 3];
            let data = match kind {
                1 => WEB.octets().to_vec(),
                16 => [&[u8::try_from(text.len()).unwrap()][..], text.as_bytes()].concat(),
                _ => Vec::new(),
            };
            (answer[2], answer[3]) = (0x81, 0x80);
            if !data.is_empty() {
                answer[7] = 1;
                answer.extend_from_slice(&[0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 60, 0]);
                answer.push(u8::try_from(data.len()).unwrap());
                answer.extend_from_slice(&data);
            }
            socket.send_to(&answer, client).await.unwrap();
        }
    });
    address
}

/// Starts a web server that redirects to a page with this text. Returns false if this user cannot listen on port 80.
async fn serve_web(page: Arc<Mutex<String>>) -> bool {
    let Ok(listener) = TcpListener::bind((WEB, 80)).await else {
        return false;
    };
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = [0; 4096];
            let length = stream.read(&mut buffer).await.unwrap();
            let answer = if buffer[..length].starts_with(b"GET /page ") {
                let page = page.lock().unwrap().clone();
                format!("HTTP/1.1 200 x\r\nContent-Length: {}\r\n\r\n{page}", page.len())
            } else {
                "HTTP/1.1 301 x\r\nLocation: /page\r\nContent-Length: 0\r\n\r\n".to_owned()
            };
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    true
}

async fn cluster(resolver: &str, eab_policy: &str) -> TestCluster {
    let cluster = TestCluster::open().await;
    let (node, token) = (&cluster.node, &cluster.root);
    node.post(token, "sys/mounts/pki", json!({ "type": "pki" })).await;
    let body = json!({ "common_name": "Root", "key_type": "ec" });
    node.post(token, "pki/root/generate/internal", body).await;
    let body = json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "require_cn": false });
    node.post(token, "pki/roles/web", body).await;
    node.post(token, "pki/config/cluster", json!({ "path": format!("{BASE}pki") })).await;
    let body = json!({ "enabled": true, "dns_resolver": resolver, "eab_policy": eab_policy });
    node.post(token, "pki/config/acme", body).await;
    cluster
}

/// The payload that asks for the certificate of a name.
fn request_for(key: &KeyPair, name: &str) -> String {
    let mut params = rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let der = params.serialize_request(key).unwrap().der().to_vec();
    json!({ "csr": BASE64.encode(der) }).to_string()
}

#[tokio::test]
async fn client_gets_and_revokes_a_certificate_on_both_nodes() {
    let record = Arc::new(Mutex::new(String::new()));
    let cluster = cluster(&dns_server(Arc::clone(&record)).await, "not-required").await;
    let mut client = Client::new(&cluster).await;
    let made = client.post(&at("new-account"), r#"{"contact":["mailto:a@example.com"]}"#).await;
    assert_eq!(made.status, Some(201), "{}", body(&made));
    client.account = Some(header(&made, "location"));

    let evil = client
        .post(&at("new-order"), r#"{"identifiers":[{"type":"dns","value":"evil.org"}]}"#)
        .await;
    assert_eq!(evil.status, Some(400));
    let wanted = r#"{"identifiers":[{"type":"dns","value":"*.a.example.com"}]}"#;
    let order = client.post(&at("new-order"), wanted).await;
    let (url, order) = (header(&order, "location"), body(&order));
    assert_eq!(order["status"], "pending");
    let key = KeyPair::generate().unwrap();
    let csr = |name| request_for(&key, name);
    let finalize = order["finalize"].as_str().unwrap();
    assert_eq!(client.post(finalize, &csr("*.a.example.com")).await.status, Some(403));

    let authorization = client.post(order["authorizations"][0].as_str().unwrap(), "").await;
    let challenges = body(&authorization)["challenges"].clone();
    assert_eq!(challenges.as_array().unwrap().len(), 1, "wildcards need dns-01");
    let proof = client.proof(&challenges[0]["token"]);
    *record.lock().unwrap() = BASE64.encode(Sha256::digest(proof));
    let answered = client.post(challenges[0]["url"].as_str().unwrap(), "{}").await;
    assert_eq!(body(&answered)["status"], "valid");

    assert_eq!(client.post(finalize, &csr("b.example.com")).await.status, Some(400));
    let done = body(&client.post(finalize, &csr("*.a.example.com")).await);
    assert_eq!(done["status"], "valid", "{done}");
    assert_eq!(body(&client.post(&url, "").await)["status"], "valid");
    let chain = client.post(done["certificate"].as_str().unwrap(), "").await.data.unwrap();
    let chain = chain["text"].as_str().unwrap();
    assert_eq!(chain.matches("BEGIN CERTIFICATE").count(), 2);
    let leaf = pem_to_der(chain);
    let revoke = json!({ "certificate": BASE64.encode(leaf) }).to_string();
    assert_eq!(client.post(&at("revoke-cert"), &revoke).await.status, Some(200));
    assert_eq!(client.post(&at("revoke-cert"), &revoke).await.status, Some(400));
}

fn pem_to_der(text: &str) -> Vec<u8> {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;
    CertificateDer::from_pem_slice(text.as_bytes()).unwrap().to_vec()
}

#[tokio::test]
async fn replayed_and_redirected_messages_are_refused() {
    let cluster = cluster("", "not-required").await;
    let mut client = Client::new(&cluster).await;
    let message = client.sign(&at("new-account"), "{}");
    let made = client.send(&at("new-account"), message.clone()).await;
    let replayed = client.send(&at("new-account"), message).await;
    assert_eq!(body(&replayed)["type"], "urn:ietf:params:acme:error:badNonce");
    client.account = Some(header(&made, "location"));
    let message = client.sign(&at("new-order"), "{}");
    assert_eq!(client.send(&at("orders"), message).await.status, Some(401));
    let mut stranger = Client::new(&cluster).await;
    stranger.account = client.account.clone();
    assert_eq!(stranger.post(&at("orders"), "").await.status, Some(401));
}

#[tokio::test]
async fn web_server_found_by_chosen_resolver_proves_control() {
    let page = Arc::new(Mutex::new(String::new()));
    if !serve_web(Arc::clone(&page)).await {
        return holdfast_skip::unsupported("port 80 is in use, or needs root");
    }
    let cluster = cluster(&dns_server(Arc::default()).await, "not-required").await;
    let mut client = Client::new(&cluster).await;
    let made = client.post(&at("new-account"), "{}").await;
    client.account = Some(header(&made, "location"));
    for (permitted, excluded, expected) in [
        ("", "", "invalid"),
        ("127.0.0.0/8", "127.81.0.0/16", "valid"),
        ("127.81.0.0/16", "", "invalid"),
        ("127.0.0.0/8", "127.80.0.1", "invalid"),
    ] {
        let ranges = json!({ "challenge_permitted_ip_ranges": permitted, "challenge_excluded_ip_ranges": excluded });
        cluster.post("pki/config/acme", ranges).await;
        let wanted = r#"{"identifiers":[{"type":"dns","value":"a.example.com"}]}"#;
        let order = body(&client.post(&at("new-order"), wanted).await);
        let authorization = order["authorizations"][0].as_str().unwrap();
        let challenge = body(&client.post(authorization, "").await)["challenges"][0].clone();
        assert_eq!(challenge["type"], "http-01");
        *page.lock().unwrap() = client.proof(&challenge["token"]);
        let url = challenge["url"].as_str().unwrap();
        assert_eq!(body(&client.post(url, "{}").await)["status"], expected);
    }
}

#[tokio::test]
async fn account_stays_valid_when_the_cluster_moves() {
    let cluster = cluster("", "not-required").await;
    let mut client = Client::new(&cluster).await;
    let made = client.post(&at("new-account"), "{}").await;
    client.account = Some(header(&made, "location"));
    let moved = "https://new.example.com/v1/pki";
    cluster.post("pki/config/cluster", json!({ "path": moved })).await;

    let shown = client.post(&format!("{moved}/roles/web/acme/orders"), "").await;
    assert_eq!(body(&shown), json!({ "orders": [] }));
    let other = client.post(&format!("{moved}/acme/orders"), "").await;
    assert_eq!(
        body(&other)["type"],
        "urn:ietf:params:acme:error:accountDoesNotExist",
        "the account belongs to another directory"
    );
    assert_eq!(client.post(&at("orders"), "").await.status, Some(401));
}

#[tokio::test]
async fn external_account_admits_one_client() {
    let cluster = cluster("", "always-required").await;
    let mut client = Client::new(&cluster).await;
    assert_eq!(client.post(&at("new-account"), "{}").await.status, Some(403));
    let eab = cluster.post_data(&format!("{DIRECTORY}/new-eab"), json!({})).await;
    let bind = |client: &Client<'_>| {
        let protected = json!({ "alg": "HS256", "kid": eab["id"], "url": at("new-account") });
        let protected = BASE64.encode(protected.to_string());
        let payload = BASE64.encode(client.jwk().to_string());
        let secret = BASE64.decode(eab["key"].as_str().unwrap()).unwrap();
        let mut mac = Hmac::<Sha256>::new_from_slice(&secret).unwrap();
        mac.update(format!("{protected}.{payload}").as_bytes());
        let signature = BASE64.encode(mac.finalize().into_bytes());
        let binding = json!({ "protected": protected, "payload": payload, "signature": signature });
        json!({ "externalAccountBinding": binding }).to_string()
    };
    let payload = bind(&client);
    assert_eq!(client.post(&at("new-account"), &payload).await.status, Some(201));
    let mut second = Client::new(&cluster).await;
    let payload = bind(&second);
    assert_eq!(second.post(&at("new-account"), &payload).await.status, Some(401));
}

#[tokio::test]
async fn flood_does_not_lock_other_clients_out() {
    let cluster = cluster("", "not-required").await;
    let order = |name: usize| {
        format!(r#"{{"identifiers":[{{"type":"dns","value":"a{name}.example.com"}}]}}"#)
    };
    let mut honest = Client::new(&cluster).await;
    let made = honest.post(&at("new-account"), "{}").await;
    honest.account = Some(header(&made, "location"));
    let first = honest.post(&at("new-order"), &order(0)).await;
    let first = header(&first, "location");

    let mut flood = Client::new(&cluster).await;
    flood.address = "198.51.100.1:1".parse().unwrap();
    let mut keys = Vec::new();
    for _ in 0..130 {
        flood.key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let made = flood.post(&at("new-account"), "{}").await;
        assert_eq!(made.status, Some(201));
        keys.push(flood.key.serialize_der());
    }
    let existing = r#"{"onlyReturnExisting":true}"#;
    flood.key = keys[0].as_slice().try_into().unwrap();
    let replaced = flood.post(&at("new-account"), existing).await;
    assert_eq!(replaced.status, Some(400));
    assert_eq!(honest.post(&first, "").await.status, Some(200));

    // Too many orders replace the oldest ones of the same account.
    for (name, now_ms) in (1..=100).zip(10_000..) {
        cluster.set_time_ms(now_ms).await;
        let made = honest.post(&at("new-order"), &order(name)).await;
        assert_eq!(made.status, Some(201), "{}", body(&made));
    }
    assert_eq!(honest.post(&first, "").await.status, Some(404));
}

#[tokio::test]
async fn certificate_ends_within_max_ttl() {
    let record = Arc::new(Mutex::new(String::new()));
    let cluster = cluster(&dns_server(Arc::clone(&record)).await, "not-required").await;
    cluster.post("pki/config/acme", json!({ "max_ttl": "2h" })).await;
    let mut client = Client::new(&cluster).await;
    client.account = Some(header(&client.post(&at("new-account"), "{}").await, "location"));
    let wanted = r#"{"identifiers":[{"type":"dns","value":"*.example.com"}]}"#;
    let order = body(&client.post(&at("new-order"), wanted).await);
    let authorization = order["authorizations"][0].as_str().unwrap();
    let challenge = body(&client.post(authorization, "").await)["challenges"][0].clone();
    *record.lock().unwrap() = BASE64.encode(Sha256::digest(client.proof(&challenge["token"])));
    client.post(challenge["url"].as_str().unwrap(), "{}").await;
    let csr = request_for(&KeyPair::generate().unwrap(), "*.example.com");
    let done = body(&client.post(order["finalize"].as_str().unwrap(), &csr).await);
    let chain = client.post(done["certificate"].as_str().unwrap(), "").await;
    let der = pem_to_der(chain.data.unwrap()["text"].as_str().unwrap());
    let (_, leaf) = x509_parser::parse_x509_certificate(&der).unwrap();
    let seconds = leaf.validity().not_after.timestamp() - leaf.validity().not_before.timestamp();
    assert!((7200..=7230).contains(&seconds), "{seconds}");
}

#[tokio::test]
async fn allowed_issuers_also_restricts_the_issuer_of_a_role() {
    let cluster = cluster("", "not-required").await;
    let other = json!({ "common_name": "Other", "key_type": "ec", "issuer_name": "other" });
    cluster.post("pki/root/generate/internal", other).await;
    for (allowed, expected) in [("other", false), ("other,default", true)] {
        cluster.post("pki/config/acme", json!({ "allowed_issuers": allowed })).await;
        let directory = cluster.node.read("", &format!("{DIRECTORY}/directory")).await;
        assert_eq!(directory.is_ok(), expected);
    }
}

#[tokio::test]
async fn operator_reads_revokes_and_restores_an_account() {
    let cluster = cluster("", "not-required").await;
    let mut client = Client::new(&cluster).await;
    let made = client.post(&at("new-account"), "{}").await;
    client.account = Some(header(&made, "location"));
    let wanted = r#"{"identifiers":[{"type":"dns","value":"a.example.com"}]}"#;
    client.post(&at("new-order"), wanted).await;

    let accounts = "pki/acme/mgmt/account/keyid";
    let listed = expect_ok(cluster.list(accounts).await);
    let path = format!("{accounts}/{}", listed.data.unwrap()["keys"][0].as_str().unwrap());
    let shown = cluster.data(&path).await;
    assert_eq!(shown["directory"], "roles/web/acme/");
    assert_eq!(shown["orders"][0]["identifiers"], json!(["a.example.com"]));
    assert!(cluster.node.read("", &path).await.is_err());
    for (status, is_accepted) in [("revoked", false), ("valid", true)] {
        let changed = cluster.post(&path, json!({ "status": status })).await;
        assert_eq!(changed.data.unwrap()["status"], status);
        let order = client.post(&at("new-order"), wanted).await;
        assert_eq!(order.status == Some(201), is_accepted);
    }
}
