//! The agent's certificates for Envoy, with a real gRPC client.

use crate::agent::{agent, create_role};
use futures::channel::mpsc::{self, UnboundedSender};
use holdfast_proto::envoy::secret::Type;
use holdfast_proto::envoy::secret_discovery_service_client::SecretDiscoveryServiceClient;
use holdfast_proto::envoy::{DiscoveryRequest, DiscoveryResponse, Secret};
use holdfast_tests::{Cluster, Http, eventually};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::Connect;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::Uri;
use tonic::{Code, Streaming};

const APP: &str = "spiffe://example.com/app";
const AUTHORITIES: &str = "spiffe://example.com";

/// HTTP/2 over a Unix socket.
pub(crate) fn over_socket(
    path: &Path,
) -> Client<impl Connect + Clone + Send + Sync + 'static, Body> {
    let path = path.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let path = path.clone();
        Box::pin(async move { UnixStream::connect(path).await.map(TokioIo::new) })
    });
    Client::builder(TokioExecutor::new()).http2_only(true).build(connector)
}

/// An intermediate authority in `pki`, and a role that the agent may use.
async fn create_authority(root: &Http) {
    for mount in ["ca", "pki"] {
        let body = json!({ "type": "pki" });
        let path = format!("sys/mounts/{mount}");
        root.post(&path, body).await.expect(204);
    }
    let ca = json!({ "common_name": "Root", "key_type": "ec", "ttl": "24h" });
    root.post("ca/root/generate/internal", ca).await.expect(200);
    let wanted = json!({ "common_name": "Mesh", "key_type": "ec" });
    let made = root.post("pki/intermediate/generate/internal", wanted).await;
    let request =
        json!({ "csr": made.expect(200).body["data"]["csr"], "common_name": "Mesh", "ttl": "12h" });
    let signed = root.post("ca/root/sign-intermediate", request).await.expect(200);
    let part = |name: &str| signed.body["data"][name].as_str().expect("PEM").to_owned();
    let chain = format!("{}\n{}", part("certificate"), part("issuing_ca"));
    let body = json!({ "certificate": chain });
    root.post("pki/intermediate/set-signed", body).await.expect(200);
    let role = json!({
        "allowed_uri_sans": "spiffe://example.com/*", "require_cn": false, "key_type": "ec",
    });
    root.post("pki/roles/mesh", role).await.expect(200);
    let rules = r#"path "pki/issue/mesh" { capabilities = ["update"] }"#;
    root.write_policy("app", rules).await;
}

fn request(names: &[&str], response: Option<&DiscoveryResponse>) -> DiscoveryRequest {
    DiscoveryRequest {
        resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
        response_nonce: response.map_or_else(String::new, |response| response.nonce.clone()),
        error_detail: None,
    }
}

/// Verifies what Envoy would use, and returns the certificate.
fn verify(response: &DiscoveryResponse) -> Vec<u8> {
    let secrets: Vec<_> = response
        .resources
        .iter()
        .map(|resource| {
            let secret = Secret::decode(&*resource.value).expect("a secret");
            (secret.name, secret.r#type.expect("a type"))
        })
        .collect();
    let [(app, Type::TlsCertificate(certificate)), (domain, Type::ValidationContext(context))] =
        secrets.as_slice()
    else {
        panic!("a certificate and authorities")
    };
    assert_eq!((&**app, &**domain), (APP, AUTHORITIES));
    let pem = |source: &Option<holdfast_proto::envoy::DataSource>| {
        source.clone().expect("PEM").inline_bytes
    };
    let certificates = |pem: &[u8]| -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().expect("certificates")
    };
    let chain = certificates(&pem(&certificate.certificate_chain));
    let key = PrivateKeyDer::from_pem_slice(&pem(&certificate.private_key)).expect("a key");
    let provider = Arc::new(default_provider());
    CertifiedKey::from_der(chain.clone(), key, &provider).expect("the key of the certificate");
    let trusted = certificates(&pem(&context.trusted_ca));
    assert_eq!(trusted.len(), 1, "only the authority that issues");
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .expect("a verifier");
    verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).expect("a valid chain");
    let leaf = webpki::EndEntityCert::try_from(&chain[0]).expect("a certificate");
    assert_eq!(leaf.valid_uri_names().collect::<Vec<_>>(), [APP]);
    chain[0].to_vec()
}

async fn next(responses: &mut Streaming<DiscoveryResponse>) -> DiscoveryResponse {
    let response = timeout(Duration::from_secs(20), responses.message())
        .await
        .expect("a response in time")
        .expect("a response");
    response.expect("an open stream")
}

#[tokio::test]
async fn envoy_gets_and_keeps_a_valid_certificate() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    create_role(&root, cluster.dir()).await;
    create_authority(&root).await;
    let config = format!(
        r#"envoy {{ address = "DIR/envoy.sock" certificate "{APP}" {{ role = "mesh" ttl = "6s" }} }}"#
    );
    let _agent = agent(&cluster, "envoy", &config);
    let socket = cluster.dir().join("envoy.sock");
    eventually("the socket", || async { socket.exists() }).await;
    let mode = std::fs::metadata(&socket).expect("a socket").permissions();
    assert_eq!(mode.mode() & 0o777, 0o600);

    let origin = Uri::from_static("http://localhost");
    let mut client = SecretDiscoveryServiceClient::with_origin(over_socket(&socket), origin);
    let names = [APP, AUTHORITIES];
    let (requests, stream): (UnboundedSender<DiscoveryRequest>, _) = mpsc::unbounded();
    let send = |request| requests.unbounded_send(request).expect("an open stream");
    send(request(&names, None));
    let mut responses = client.stream_secrets(stream).await.expect("a stream").into_inner();
    let first = next(&mut responses).await;
    let before = verify(&first);
    send(request(&names, Some(&first)));
    let renewed = next(&mut responses).await;
    assert_ne!(verify(&renewed), before);

    let fetched = client.fetch_secrets(request(&names, None)).await;
    verify(&fetched.expect("secrets").into_inner());
    for unknown in ["spiffe://example.com/other", "spiffe://example.org", ""] {
        let refused = client.fetch_secrets(request(&[unknown], None)).await.err();
        assert_eq!(refused.expect("a refusal").code(), Code::NotFound);
    }
    send(request(&["spiffe://example.com/other"], Some(&renewed)));
    let refused =
        timeout(Duration::from_secs(20), responses.message()).await.expect("an end in time").err();
    assert_eq!(refused.expect("a refusal").code(), Code::NotFound);
    let log = std::fs::read_to_string(cluster.dir().join("envoy.log")).expect("a log");
    assert!(!log.contains("PRIVATE KEY"), "{log}");
}
