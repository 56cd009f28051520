//! Requests through the outbound proxy, which is a setting of the whole process. The proxy is a
//! double on loopback that also plays the servers behind it, so no name is resolved.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

use holdfast_connectors::http::{Error, Request, Response};
use holdfast_connectors::outbound::{self, Asker, Rules, Trust};
use holdfast_doubles::{certificates, loopback};
use serde_json::json;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

/// `me:canary`.
const CREDENTIALS: &str = "Basic bWU6Y2FuYXJ5";

async fn head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await.unwrap()));
    }
    head
}

async fn respond(stream: &mut (impl AsyncWrite + Unpin), status: &str, body: &str) {
    let length = body.len();
    let text =
        format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).await.unwrap();
    drop(stream.shutdown().await);
}

/// Answers with the head of the request as the server received it.
async fn serve(mut stream: TcpStream, acceptor: TlsAcceptor) {
    let request = head(&mut stream).await;
    if request.starts_with("GET /direct ") {
        respond(&mut stream, "200 x", &request).await;
    } else if !request.contains(CREDENTIALS) {
        respond(&mut stream, "407 x", "").await;
    } else if request.starts_with("CONNECT service.test:443 ") {
        stream.write_all(b"HTTP/1.1 200 x\r\n\r\n").await.unwrap();
        let mut stream = acceptor.accept(stream).await.unwrap();
        let request = head(&mut stream).await;
        respond(&mut stream, "200 x", &request).await;
    } else if request.starts_with("GET http://service.test/moved ") {
        let own = stream.local_addr().unwrap();
        let status = format!("302 x\r\nLocation: http://{own}/direct");
        respond(&mut stream, &status, "").await;
    } else {
        respond(&mut stream, "403 x", "").await;
    }
}

/// Returns the URL of the proxy, and the certificate of `service.test`.
async fn start() -> (String, String) {
    // With the CA flag, as `openssl req -x509` makes it.
    let mut params = rcgen::CertificateParams::new(["service.test".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = params.self_signed(&key).unwrap();
    let acceptor = certificates::acceptor(&cert, &key);
    let address = loopback::serve(move |stream| serve(stream, acceptor.clone())).await;
    (format!("http://{address}"), cert.pem())
}

fn body(answer: Result<Response, Error>) -> String {
    let answer = answer.and_then(Response::successful).unwrap();
    String::from_utf8_lossy(&answer.body).into_owned()
}

#[tokio::test]
async fn seals_and_tenants_use_the_proxy_and_only_it_sees_its_credentials() {
    let (proxy, ca_pem) = start().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "me:canary\r\n").unwrap();
    let mut rules: Rules = serde_json::from_value(json!({
        "proxy": proxy, "proxy_credentials_file": file.path(), "proxy_resolves": [".test"],
    }))
    .unwrap();
    rules.install_proxy().unwrap();
    let tenant = Asker::new("team".to_owned(), Trust::Tenant, Arc::new(rules.clone()));
    let get = |url: &str| Request::get(url).trust(&ca_pem).follow_redirects().send();
    for asker in [Asker::process(), tenant.clone()] {
        let seen = body(asker.scope(get("https://service.test/keys")).await);
        assert!(seen.starts_with("GET /keys ") && !seen.contains(CREDENTIALS));
    }

    // The target of a redirect is judged again. It is on loopback, so it is reached directly.
    let moved = "http://service.test/moved";
    let seen = body(Asker::process().scope(get(moved)).await);
    assert!(seen.starts_with("GET /direct ") && !seen.contains(CREDENTIALS));
    let expected = outbound::Error::Address("127.0.0.1".to_owned());
    assert_eq!(tenant.scope(get(moved)).await.err(), Some(expected.into()));

    let refused = Asker::process().scope(get("https://other.test/")).await;
    let text = refused.err().unwrap().to_string();
    assert!(text.contains("CONNECT was refused"), "{text}");
    assert!(text.contains("proxy") && !text.contains("canary"), "{text}");
    rules.proxy_credentials_file = None;
    rules.install_proxy().unwrap();
    let refused = Asker::process().scope(get("https://service.test/")).await;
    let text = refused.err().unwrap().to_string();
    assert!(text.contains("proxy authorization required"), "{text}");
}
