//! The client's address behind proxies. The trusted proxy is 127.0.0.1, and a stranger is 127.0.0.2.

use crate::scripted::{Scripted, Served, client, send, serve_with};
use crate::tls::certificate;
use futures::future::BoxFuture;
use holdfast_api::{
    ForwardedFor, Limits, ListenerOptions, Pipeline, ProxyProtocol, Security, TrustedProxies,
};
use holdfast_contract::Incoming;
use holdfast_request::Answer;
use parking_lot::Mutex;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const PROXY: u8 = 1;
const STRANGER: u8 = 2;
/// Longer than any step may take, and shorter than the time for a first request.
const STEP_TIME: Duration = Duration::from_secs(8);
const V1: &str = "PROXY TCP4 10.0.0.7 10.0.0.50 4007 8200\r\n";
/// From 10.0.0.8, port 258.
const V2: &str = "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\0\0\x08\x0a\0\0\x32\x01\x02\x20\x08";
const LOCAL: &str = "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
const FORWARDED: &str = "x-forwarded-for: 10.0.0.9\r\n";

/// Records the address and the number of certificates of each request.
#[derive(Default)]
struct Recorder {
    scripted: Scripted,
    seen: Mutex<Vec<(SocketAddr, usize)>>,
}

impl Pipeline for Recorder {
    fn handle(&self, incoming: Incoming) -> BoxFuture<'_, Answer> {
        let client = &incoming.client;
        let seen = (client.address.unwrap(), client.certificates.len());
        self.seen.lock().push(seen);
        self.scripted.handle(incoming)
    }

    fn committed_index(&self) -> u64 {
        self.scripted.committed_index()
    }

    fn reaches(&self, index: u64, time: Duration) -> BoxFuture<'_, bool> {
        self.scripted.reaches(index, time)
    }
}

struct Node {
    served: Served,
    recorder: Arc<Recorder>,
}

impl Node {
    async fn start(options: ListenerOptions) -> Self {
        let recorder = Arc::new(Recorder::default());
        let served = serve_with(Arc::clone(&recorder), options).await;
        Self { served, recorder }
    }

    async fn connect(&self, from: u8, first: &str) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, from], 0).into()).unwrap();
        let to = SocketAddr::from(([127, 0, 0, 1], self.served.addr.port()));
        let mut stream = socket.connect(to).await.unwrap();
        let _may_be_closed = stream.write_all(first.as_bytes()).await;
        stream
    }

    /// The IP address that the pipeline saw for a request after a PROXY header, or else the response.
    async fn ask(&self, from: u8, header: &str, path: &str, headers: &str) -> String {
        let stream = self.connect(from, header).await;
        let response = exchange(stream, &get(path, headers)).await;
        let seen = self.recorder.seen.lock().pop();
        seen.map_or(response, |(address, _)| address.ip().to_string())
    }
}

fn get(path: &str, headers: &str) -> String {
    format!("GET /v1/{path} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n{headers}\r\n")
}

/// Sends a text, and returns all that arrives until the node closes the connection.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, text: &str) -> String {
    let _may_be_closed = stream.write_all(text.as_bytes()).await;
    let _may_be_closed = stream.flush().await;
    let mut response = Vec::new();
    let read = timeout(STEP_TIME, stream.read_to_end(&mut response)).await;
    assert!(read.is_ok(), "the connection is still open");
    String::from_utf8(response).unwrap()
}

fn options(forwarded_for: ForwardedFor, protocol: ProxyProtocol) -> ListenerOptions {
    ListenerOptions {
        addr: "127.0.0.1:0".parse().unwrap(),
        security: Security::PlainLoopback,
        limits: Limits::default(),
        proxies: TrustedProxies { forwarded_for, protocol },
    }
}

fn http_proxy() -> ForwardedFor {
    ForwardedFor { authorized: vec!["127.0.0.1/32".parse().unwrap()], ..ForwardedFor::default() }
}

fn tcp_proxy() -> ProxyProtocol {
    ProxyProtocol { authorized: vec!["127.0.0.1/32".parse().unwrap()], deny_unauthorized: false }
}

#[track_caller]
fn assert_refused(response: &str, setting: &str) {
    let is_refused = response.starts_with("HTTP/1.1 400") && response.contains(setting);
    assert!(is_refused, "{response}");
}

#[tokio::test]
async fn no_proxy_is_trusted_by_default() {
    let node = Node::start(options(ForwardedFor::default(), ProxyProtocol::default())).await;
    assert_eq!(node.ask(PROXY, "", "a", FORWARDED).await, "127.0.0.1");
    for header in [V1, V2] {
        assert_eq!(node.ask(PROXY, header, "a", "").await, "");
    }
}

#[tokio::test]
async fn forwarded_for_counts_only_from_a_trusted_proxy() {
    let node = Node::start(options(http_proxy(), ProxyProtocol::default())).await;
    for (headers, expected) in [
        ("", "127.0.0.1"),
        (FORWARDED, "10.0.0.9"),
        ("x-forwarded-for: forged, 10.0.0.1, 10.0.0.2:443\r\n", "10.0.0.2"),
        ("x-forwarded-for: 10.0.0.1\r\nX-Forwarded-For: fd00::3\r\n", "fd00::3"),
        ("x-forwarded-for: ::ffff:10.0.0.4\r\n", "10.0.0.4"),
    ] {
        assert_eq!(node.ask(PROXY, "", "a", headers).await, expected);
        assert_eq!(node.ask(STRANGER, "", "a", headers).await, "127.0.0.2");
    }
    let garbage = "x-forwarded-for: 10.0.0.1, canary\r\n";
    let response = node.ask(PROXY, "", "a", garbage).await;
    assert_refused(&response, "malformed x-forwarded-for IP address");
    assert!(!response.contains("canary"));
}

#[tokio::test]
async fn strict_forwarded_for_admits_only_the_proxy_and_health_checks() {
    let rules = ForwardedFor {
        hop_skips: 1,
        reject_not_authorized: true,
        reject_not_present: true,
        ..http_proxy()
    };
    let node = Node::start(options(rules, ProxyProtocol::default())).await;
    let chain = "x-forwarded-for: 10.0.0.1, 10.0.0.2, 10.0.0.3\r\n";
    assert_eq!(node.ask(PROXY, "", "a", chain).await, "10.0.0.2");
    for (from, headers, setting) in [
        (PROXY, FORWARDED, "api.x_forwarded_for_hop_skips"),
        (PROXY, "", "api.x_forwarded_for_reject_not_present"),
        (STRANGER, "", "api.x_forwarded_for_reject_not_present"),
        (STRANGER, chain, "api.x_forwarded_for_reject_not_authorized"),
    ] {
        assert_refused(&node.ask(from, "", "a", headers).await, setting);
    }
    let health = "sys/health?standbyok=true";
    assert_eq!(node.ask(PROXY, "", health, "").await, "127.0.0.1");
}

#[tokio::test]
async fn grpc_and_ui_see_the_client_of_each_request_on_a_connection() {
    let node = Node::start(options(http_proxy(), ProxyProtocol::default())).await;
    let client = client();
    let grpc = client
        .post(node.served.url("/holdfast.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .body(vec![0_u8; 5]);
    let page = client.get(node.served.url("/ui/key-holders"));
    for (request, address) in [(grpc, "10.0.0.1:7"), (page, "10.0.0.2:8")] {
        send(request.header("x-forwarded-for", address)).await;
        let mut seen = std::mem::take(&mut *node.recorder.seen.lock());
        seen.dedup();
        assert_eq!(seen, [(address.parse::<SocketAddr>().unwrap(), 0)]);
    }
}

#[tokio::test]
async fn proxy_header_counts_only_from_a_trusted_proxy() {
    let node = Node::start(options(ForwardedFor::default(), tcp_proxy())).await;
    let mapped = "PROXY TCP6 ::ffff:10.0.0.6 ::1 7 8\r\n";
    for (from, header, expected) in [
        (PROXY, V1, "10.0.0.7"),
        (PROXY, V2, "10.0.0.8"),
        (PROXY, mapped, "10.0.0.6"),
        (PROXY, LOCAL, "127.0.0.1"),
        (PROXY, "", "127.0.0.1"),
        (PROXY, "PROXY TCP4 garbage\r\n", ""),
        (STRANGER, "", "127.0.0.2"),
        (STRANGER, V1, ""),
        (STRANGER, V2, ""),
    ] {
        let seen = node.ask(from, header, "a", "").await;
        assert_eq!(seen, expected, "{header:?}");
    }
}

#[tokio::test]
async fn client_behind_a_tcp_proxy_cannot_name_another_address() {
    let node = Node::start(options(http_proxy(), tcp_proxy())).await;
    assert_eq!(node.ask(PROXY, V1, "a", FORWARDED).await, "10.0.0.7");
    // A second header is not HTTP.
    let response = node.ask(PROXY, &format!("{V2}{V1}"), "a", "").await;
    assert!(response.is_empty() || response.starts_with("HTTP/1.1 400"), "{response}");
}

#[tokio::test]
async fn deny_unauthorized_closes_other_connections() {
    let rules = ProxyProtocol { deny_unauthorized: true, ..tcp_proxy() };
    let node = Node::start(options(ForwardedFor::default(), rules)).await;
    assert_eq!(node.ask(STRANGER, "", "a", "").await, "");
    assert_eq!(node.ask(PROXY, V1, "a", "").await, "10.0.0.7");
    assert_eq!(node.ask(PROXY, "", "sys/health", "").await, "127.0.0.1");
}

#[tokio::test]
async fn incomplete_proxy_header_delays_nobody() {
    let node = Node::start(options(ForwardedFor::default(), tcp_proxy())).await;
    let (begun, rest) = V1.split_at(3);
    let slow = node.connect(PROXY, begun).await;
    assert_eq!(node.ask(PROXY, V2, "a", "").await, "10.0.0.8");
    let response = exchange(slow, &format!("{rest}{}", get("a", ""))).await;
    assert!(response.contains("10.0.0.7:4007"), "{response}");
}

#[tokio::test]
async fn incomplete_proxy_header_has_a_time_limit() {
    let mut options = options(ForwardedFor::default(), tcp_proxy());
    options.limits.first_request_time = Duration::from_millis(100);
    let node = Node::start(options).await;
    for begun in ["", &V1[..20], &V2[..20]] {
        assert_eq!(exchange(node.connect(PROXY, begun).await, "").await, "");
    }
}

#[tokio::test]
async fn connection_limit_applies_to_each_client_and_not_to_the_proxy() {
    let mut options = options(http_proxy(), tcp_proxy());
    options.limits.connections_per_source = 1;
    let node = Node::start(options).await;
    let mut running = Vec::new();
    for (header, headers) in [(V1, ""), ("", FORWARDED), ("", FORWARDED)] {
        let request = format!("{header}{}", get("slow", headers));
        running.push(node.connect(PROXY, &request).await);
        let started = node.recorder.scripted.slow_started.notified();
        timeout(STEP_TIME, started).await.unwrap();
    }
    node.recorder.seen.lock().clear();
    assert_eq!(node.ask(PROXY, V1, "a", "").await, "");
    assert_eq!(node.ask(PROXY, V2, "a", "").await, "10.0.0.8");
    drop(running);
}

/// Starts a listener with TLS. The connector trusts it, and presents a certificate.
async fn start_with_tls(mut options: ListenerOptions) -> (Node, TlsConnector) {
    let folder = tempfile::tempdir().unwrap();
    let made = certificate(folder.path());
    let own = CertificateDer::from_pem_slice(made.cert_pem.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_file(&made.files.key_file).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(own.clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![own], key)
        .unwrap();
    options.security = Security::Tls(made.files);
    let node = Node::start(options).await;
    (node, TlsConnector::from(Arc::new(config)))
}

/// The IP address and the number of certificates that the pipeline saw.
async fn ask_with_tls(
    node: &Node,
    tls: &TlsConnector,
    header: &str,
    headers: &str,
) -> (String, usize) {
    let name = ServerName::try_from("localhost").unwrap();
    let stream = node.connect(PROXY, header).await;
    let stream = tls.connect(name, stream).await.unwrap();
    exchange(stream, &get("a", headers)).await;
    let (address, certificates) = node.recorder.seen.lock().pop().unwrap();
    (address.ip().to_string(), certificates)
}

#[tokio::test]
async fn certificate_is_the_clients_only_behind_a_tcp_proxy() {
    let (node, tls) = start_with_tls(options(http_proxy(), tcp_proxy())).await;
    for (header, headers, address, certificates) in [
        (V1, "", "10.0.0.7", 1),
        (V2, "", "10.0.0.8", 1),
        ("", "", "127.0.0.1", 1),
        ("", FORWARDED, "10.0.0.9", 0),
    ] {
        let seen = ask_with_tls(&node, &tls, header, headers).await;
        assert_eq!(seen, (address.to_owned(), certificates));
    }
}

#[tokio::test]
async fn listener_on_all_ipv6_addresses_sees_ipv4_clients_as_such() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        holdfast_skip::unsupported("this machine has no IPv6");
        return;
    }
    let mut options = options(ForwardedFor::default(), tcp_proxy());
    options.addr = "[::]:0".parse().unwrap();
    let (node, tls) = start_with_tls(options).await;
    assert_eq!(ask_with_tls(&node, &tls, "", "").await.0, "127.0.0.1");
    assert_eq!(ask_with_tls(&node, &tls, V1, "").await.0, "10.0.0.7");
}
