//! Clients without a token cannot keep others out. Health, unseal and writes are answered under each attack.

use crate::scripted::{APPLIED, Served, client, node, node_on, scripted, send, unsealed};
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_api::Limits;
use holdfast_machine::testing::MemoryReplica;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value as Json, json};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than any step may take, shorter than the limits that an attack would otherwise exhaust.
const PATIENCE: Duration = Duration::from_secs(4);
const KIB: usize = 1024;

async fn soon<T>(step: impl Future<Output = T>) -> T {
    timeout(PATIENCE, step).await.expect("it took too long")
}

/// Health, unseal and an ordinary write are answered 200, each on a new connection.
async fn others_are_served(served: &Served) {
    let (status, _, body) = soon(send(client().get(served.url("/v1/sys/health")))).await;
    assert_eq!(status, 200, "health: {body}");
    let unseal = client().put(served.url("/v1/sys/unseal")).body("{}");
    let (status, _, body) = soon(send(unseal)).await;
    assert_eq!(status, 200, "unseal: {body}");
    let write = client().post(served.url("/v1/a")).body(r#"{"a": 1}"#);
    let (status, _, body) = soon(send(write)).await;
    assert_eq!(status, 200, "write: {body}");
}

/// Sends the beginning of a request on a new connection.
async fn begin(served: &Served, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(served.addr).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

/// A POST of which `sent` bytes arrive and the rest does not.
async fn upload(served: &Served, path: &str, declared: usize, sent: usize) -> TcpStream {
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: h\r\nx-vault-token: t\r\ncontent-length: {declared}\r\n\r\n"
    );
    let mut stream = begin(served, &head).await;
    stream.write_all(&vec![b' '; sent]).await.unwrap();
    stream
}

fn http2() -> Client<HttpConnector, Body> {
    Client::builder(TokioExecutor::new()).http2_only(true).build_http()
}

/// A gRPC call whose request begins with `sent` and then stays silent.
async fn silent_call(served: &Served, sent: Vec<u8>) -> Response<hyper::body::Incoming> {
    let sent = futures::stream::iter([Ok::<_, std::io::Error>(Bytes::from(sent))]);
    let request = Request::post(served.url("/holdfast.v1.KvV2/Put"))
        .header("content-type", "application/grpc")
        .header("x-vault-token", "t")
        .body(Body::from_stream(sent.chain(futures::stream::pending())))
        .unwrap();
    soon(http2().request(request)).await.unwrap()
}

#[tokio::test]
async fn silent_grpc_upload_is_refused() {
    let limits = Limits { body_silence: Duration::from_millis(100), ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let response = silent_call(&served, vec![0, 0, 0, 0, 9, 1]).await;
    assert_eq!(response.headers()["grpc-status"], "3");
}

#[tokio::test]
async fn grpc_upload_counts_against_body_budget() {
    let limits = Limits { body_bytes_total: 128 * KIB, ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let response = silent_call(&served, vec![0; 256 * KIB]).await;
    assert_eq!(response.headers()["grpc-status"], "14");
}

#[tokio::test]
async fn reads_waiting_for_an_index_leave_room_for_others() {
    let limits = Limits { requests: 1, queue_time: Duration::from_millis(50), ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let index = crate::scripted::index(APPLIED + 1);
    let read = format!("GET /v1/a HTTP/1.1\r\nhost: h\r\nx-vault-index: {index}\r\n\r\n");
    let post = format!(
        "POST /v1/a HTTP/1.1\r\nhost: h\r\nx-vault-index: {index}\r\ncontent-length: 0\r\n\r\n"
    );
    let _waiting = [begin(&served, &read).await, begin(&served, &read).await];
    let mut written = begin(&served, &post).await;
    let mut first = [0; 12];
    soon(written.read_exact(&mut first)).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    others_are_served(&served).await;
}

#[tokio::test]
async fn index_far_ahead_is_refused_at_once() {
    let (served, _) = scripted(Limits::default()).await;
    let read =
        client().get(served.url("/v1/a")).header("x-vault-index", crate::scripted::index(u64::MAX));
    let (status, headers, _) = soon(send(read)).await;
    assert_eq!(status, 412);
    assert!(headers.contains_key("retry-after"));
}

#[tokio::test]
async fn slow_large_uploads_leave_room_for_small_bodies() {
    let limits = Limits { body_bytes_total: 256 * KIB, ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let mut uploads = Vec::new();
    for _ in 0..4 {
        uploads.push(upload(&served, "/v1/a", 1024 * KIB, 128 * KIB).await);
    }
    // Until a large body is refused, the uploads above have not all arrived.
    let large = || {
        let body = format!(r#"{{"a": "{}"}}"#, "x".repeat(200 * KIB));
        let request = client().post(served.url("/v1/a")).body(body);
        send(request.header("x-vault-token", "t"))
    };
    soon(async { while large().await.0 != 503 {} }).await;
    others_are_served(&served).await;
}

#[tokio::test]
async fn dripping_body_is_refused() {
    let limits = Limits { body_silence: Duration::from_millis(200), ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let (mut answer, mut body) = upload(&served, "/v1/a", 64 * KIB, 1).await.into_split();
    let drip = async {
        let mut pace = tokio::time::interval(Duration::from_millis(20));
        while body.write_all(b" ").await.is_ok() {
            pace.tick().await;
        }
        std::future::pending::<()>().await;
    };
    let mut first = [0; 12];
    let read = async {
        tokio::select! {
            read = answer.read_exact(&mut first) => read,
            () = drip => unreachable!(),
        }
    };
    soon(read).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 400");
}

#[tokio::test]
async fn large_body_takes_memory_before_it_arrives() {
    // One body for each source.
    let limits = Limits { body_bytes_total: 32 * KIB, ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let answered = async || {
        let mut stream = upload(&served, "/v1/a", 128 * KIB, 0).await;
        let mut first = [0; 12];
        stream.read_exact(&mut first).await.unwrap();
        first
    };
    let refused = async {
        tokio::select! {
            first = answered() => first,
            first = answered() => first,
        }
    };
    assert_eq!(&soon(refused).await, b"HTTP/1.1 503");
}

#[tokio::test]
async fn repeated_headers_are_refused() {
    let (served, _) = scripted(Limits::default()).await;
    let mut request = Request::get(served.url("/v1/a"));
    for _ in 0..200 {
        request = request.header("a", "");
    }
    let request = request.body(Body::empty()).unwrap();
    let response = soon(http2().request(request)).await.unwrap();
    assert_eq!(response.status(), 400);
}

#[tokio::test]
async fn client_that_receives_no_response_is_disconnected() {
    let limits = Limits { response_time: Duration::from_millis(100), ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(0_u32)
        .build_http::<Body>();
    let request = Request::get(served.url("/v1/a")).body(Body::empty());
    let response = soon(client.request(request.unwrap())).await.unwrap();
    assert_eq!(response.status(), 200);
    assert!(soon(response.into_body().collect()).await.is_err());
}

#[tokio::test]
async fn large_body_without_token_is_refused() {
    let (served, _) = scripted(Limits::default()).await;
    let post = |path: &str| {
        let body = format!(r#"{{"a": "{}"}}"#, "x".repeat(2048 * KIB));
        client().post(served.url(path)).body(body)
    };
    assert_eq!(soon(send(post("/v1/a"))).await.0, 413);
    let with_token = post("/v1/a").header("x-vault-token", "t");
    assert_eq!(soon(send(with_token)).await.0, 200);
    let unseal = post("/v1/sys/unseal").header("x-vault-token", "t");
    assert_eq!(soon(send(unseal)).await.0, 413);
}

#[tokio::test]
async fn idle_connections_leave_room_for_new_ones() {
    let limits = Limits { connections: 4, ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let mut idle = Vec::new();
    for text in [
        "",
        "GET /v1/a HTTP/1.1\r\nhost: ",
        "GET /v1/a HTTP/1.1\r\nhost: h\r\n\r\n",
        "POST /v1/a HTTP/1.1\r\nhost: h\r\ncontent-length: 9\r\n\r\n{",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
    ] {
        for _ in 0..4 {
            idle.push(begin(&served, text).await);
        }
        others_are_served(&served).await;
    }
}

#[tokio::test]
async fn connection_with_a_running_request_is_kept() {
    let limits = Limits { connections: 4, ..Limits::default() };
    let (served, pipeline) = scripted(limits).await;
    let slow = tokio::spawn(send(client().get(served.url("/v1/slow"))));
    soon(pipeline.slow_started.notified()).await;
    let mut idle = Vec::new();
    for _ in 0..8 {
        idle.push(begin(&served, "").await);
    }
    others_are_served(&served).await;
    pipeline.slow.notify_one();
    assert_eq!(soon(slow).await.unwrap().0, 200);
}

/// Initialised with three shares, two of which open it, and still sealed.
async fn sealed() -> (Served, Vec<String>) {
    let served = node().await;
    let init = client()
        .put(served.url("/v1/sys/init"))
        .body(r#"{"secret_shares": 3, "secret_threshold": 2}"#);
    let (_, _, made) = send(init).await;
    let shares = made["keys"].as_array().unwrap();
    let shares = shares.iter().map(|key| key.as_str().unwrap().to_owned());
    (served, shares.collect())
}

async fn unseal(served: &Served, body: Json) -> (u16, Json) {
    let request = client().put(served.url("/v1/sys/unseal"));
    let (status, _, body) = soon(send(request.body(body.to_string()))).await;
    (status, body)
}

#[tokio::test]
async fn unseal_attempt_cannot_be_reset_from_another_address() {
    let (served, shares) = sealed().await;
    let (_, given) = unseal(&served, json!({ "key": shares[0] })).await;
    assert_eq!(given["progress"], 1);
    // As hvac sends it.
    let reset = json!({ "migrate": false, "reset": true });
    let stranger =
        reqwest::Client::builder().no_proxy().local_address(std::net::IpAddr::from([127, 0, 0, 2]));
    let request =
        stranger.build().unwrap().put(served.url("/v1/sys/unseal")).body(reset.to_string());
    let (status, _, body) = soon(send(request)).await;
    assert_eq!((status, &body["progress"]), (200, &json!(1)));
    let guessed = json!({ "reset": true, "key": "00" });
    assert_eq!(unseal(&served, guessed).await.0, 400);
    let (status, body) = unseal(&served, reset).await;
    assert_eq!((status, &body["progress"]), (200, &json!(0)));
    for share in &shares[..2] {
        assert_eq!(unseal(&served, json!({ "key": share })).await.0, 200);
    }
    let (_, _, shown) = send(client().get(served.url("/v1/sys/seal-status"))).await;
    assert_eq!(shown["sealed"], false);
}

#[tokio::test]
async fn init_of_an_initialised_cluster_needs_no_quorum() {
    let replica = Arc::new(MemoryReplica::new());
    let served = node_on(Arc::clone(&replica)).await;
    unsealed(&served).await;
    replica.set_available(false);
    let rounds = replica.read_rounds();
    let init = client()
        .put(served.url("/v1/sys/init"))
        .body(r#"{"secret_shares": 1, "secret_threshold": 1}"#);
    let (status, _, body) = soon(send(init)).await;
    assert_eq!(status, 400);
    assert_eq!(body["errors"][0], "Vault is already initialized");
    assert_eq!(replica.read_rounds(), rounds);
}
