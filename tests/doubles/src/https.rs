//! A small HTTPS server, as a double of another system.

use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value as Json, json};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// The address of a double, and the certificate that its clients must trust.
pub struct Double {
    pub url: String,
    pub ca_pem: String,
}

/// A request to the double.
pub struct Received {
    /// Method and path, such as `GET /keys`.
    pub line: String,
    /// All headers.
    pub headers: String,
    pub body: String,
}

/// Answers requests until the test ends. `answer` returns the status and the body.
pub async fn serve(
    answer: impl Fn(&str, &Received) -> (u16, Json) + Send + Sync + 'static,
) -> Double {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let own_url = url.clone();
    let answer = Arc::new(answer);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (acceptor, answer, url) = (acceptor.clone(), Arc::clone(&answer), own_url.clone());
            tokio::spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else {
                    return;
                };
                let Some(received) = receive(&mut stream).await else {
                    return;
                };
                let (status, body) = answer(&url, &received);
                let body = body.to_string();
                let length = body.len();
                let text = format!(
                    "HTTP/1.1 {status} x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                );
                let _client_left = stream.write_all(text.as_bytes()).await;
                stream.shutdown().await.ok();
            });
        }
    });
    Double { url, ca_pem: made.cert.pem() }
}

pub type Requests = Arc<Mutex<Vec<String>>>;

/// A server that accepts everything, and the request lines that it has received.
pub async fn recording() -> (Requests, Double) {
    let requests = Requests::default();
    let own = Arc::clone(&requests);
    let double = serve(move |_, received| {
        own.lock().unwrap().push(received.line.clone());
        (200, json!({}))
    });
    (requests, double.await)
}

/// Like [`serve`] without TLS, for clients that cannot be given a CA. `answer` returns the status,
/// further header lines, and the body. Returns the URL.
pub async fn serve_plain(
    answer: impl Fn(&Received) -> (u16, &'static str, String) + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let Some(received) = receive(&mut stream).await else {
                continue;
            };
            let (status, headers, body) = answer(&received);
            let length = body.len();
            let text = format!(
                "HTTP/1.1 {status} x\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
            );
            let _client_left = stream.write_all(text.as_bytes()).await;
        }
    });
    url
}

/// `None` if the client leaves first, as a node that a test kills does.
async fn receive(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<Received> {
    let mut text = String::new();
    loop {
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let (line, headers) = head.split_once("\r\n").unwrap();
            let length = headers.lines().find_map(|header| {
                let (name, value) = header.split_once(": ")?;
                name.eq_ignore_ascii_case("content-length").then(|| value.parse::<usize>().unwrap())
            });
            if body.len() >= length.unwrap_or(0) {
                return Some(Received {
                    line: line.trim_end_matches(" HTTP/1.1").to_owned(),
                    headers: headers.to_owned(),
                    body: body.to_owned(),
                });
            }
        }
        let mut buffer = [0; 4096];
        let count = stream.read(&mut buffer).await.ok().filter(|count| *count > 0)?;
        text.push_str(std::str::from_utf8(&buffer[..count]).unwrap());
    }
}
