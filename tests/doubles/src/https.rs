//! A small HTTPS server, as a double of another system.

use crate::certificates::acceptor;
use crate::loopback::listen;
use serde_json::{Value as Json, json};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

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
    let acceptor = acceptor(&made.cert, &made.signing_key);
    let (listener, address) = listen().await;
    let url = format!("https://{address}");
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
                respond(&mut stream, status, "", body.to_string().as_bytes()).await;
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
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let Some(received) = receive(&mut stream).await else {
                continue;
            };
            let (status, headers, body) = answer(&received);
            respond(&mut stream, status, headers, body.as_bytes()).await;
        }
    });
    format!("http://{address}")
}

/// Sends the only response of a connection. `headers` are whole lines.
pub async fn respond(
    stream: &mut (impl AsyncWriteExt + Unpin),
    status: u16,
    headers: &str,
    body: &[u8],
) {
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status} x\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n"
    );
    let _client_left = stream.write_all(&[head.as_bytes(), body].concat()).await;
}

async fn receive(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<Received> {
    let (head, body) = receive_bytes(stream).await?;
    let (line, headers) = head.split_once("\r\n").unwrap();
    Some(Received {
        line: line.trim_end_matches(" HTTP/1.1").to_owned(),
        headers: headers.to_owned(),
        body: String::from_utf8(body).unwrap(),
    })
}

/// The head and the body of a request. `None` if the client leaves first, as a node that a test kills does.
pub async fn receive_bytes(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<(String, Vec<u8>)> {
    let mut bytes = Vec::new();
    loop {
        if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            let (head, body) = (str::from_utf8(&bytes[..end]).unwrap(), &bytes[end + 4..]);
            let length = head.lines().find_map(|header| {
                let (name, value) = header.split_once(": ")?;
                name.eq_ignore_ascii_case("content-length").then(|| value.parse::<usize>().unwrap())
            });
            if body.len() >= length.unwrap_or(0) {
                return Some((head.to_owned(), body.to_vec()));
            }
        }
        stream.read_buf(&mut bytes).await.ok().filter(|count| *count > 0)?;
    }
}
