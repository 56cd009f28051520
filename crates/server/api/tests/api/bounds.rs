//! Limits, panics and shutdown.

use crate::scripted::{client, scripted, send};
use holdfast_api::Limits;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Longer than any step may take.
const PATIENCE: Duration = Duration::from_secs(20);

#[tokio::test]
async fn panic_fails_only_its_request() {
    let (served, _) = scripted(Limits::default()).await;
    let client = client();
    let (status, _, body) = send(client.get(served.url("/v1/panic"))).await;
    assert_eq!((status, body.to_string().as_str()), (500, r#"{"errors":["internal error"]}"#));
    assert_eq!(send(client.get(served.url("/v1/a"))).await.0, 200);
}

#[tokio::test]
async fn oversized_body_is_refused() {
    let (served, _) = scripted(Limits { body_bytes: 1024 * 1024, ..Limits::default() }).await;
    let client = client();
    let body = format!("{{\"a\":\"{}\"}}", "x".repeat(1024 * 1024));
    let request = client.post(served.url("/v1/a")).header("x-vault-token", "t");
    let (status, _, answer) = send(request.body(body)).await;
    assert_eq!(status, 413, "{answer}");
    assert_eq!(send(client.post(served.url("/v1/a")).body("{}")).await.0, 200);
}

#[tokio::test]
async fn health_and_unseal_are_answered_under_load() {
    let limits = Limits { requests: 1, queue_time: Duration::from_millis(50), ..Limits::default() };
    let (served, pipeline) = scripted(limits).await;
    let client = client();
    let slow = tokio::spawn(send(client.get(served.url("/v1/slow"))));
    tokio::time::timeout(PATIENCE, pipeline.slow_started.notified()).await.unwrap();
    let (status, headers, _) = send(client.get(served.url("/v1/a"))).await;
    assert_eq!((status, headers["retry-after"].to_str().unwrap()), (503, "1"));
    for path in ["/v1/sys/health", "/v1/sys/seal-status"] {
        assert_eq!(send(client.get(served.url(path))).await.0, 200, "{path}");
    }
    assert_eq!(send(client.put(served.url("/v1/sys/unseal")).body("{}")).await.0, 200);
    pipeline.slow.notify_one();
    assert_eq!(slow.await.unwrap().0, 200);
    assert_eq!(send(client.get(served.url("/v1/a"))).await.0, 200);
}

#[tokio::test]
async fn stalled_writes_leave_slots_to_reads_and_revocations() {
    let limits =
        Limits { requests: 4, queued_requests: 1, queue_time: PATIENCE * 2, ..Limits::default() };
    let (served, pipeline) = scripted(limits).await;
    let post = |path| send(client().post(served.url(path)).body("{}"));
    for _ in 0..3 {
        tokio::spawn(post("/v1/slow"));
        tokio::time::timeout(PATIENCE, pipeline.slow_started.notified()).await.unwrap();
    }
    // One is queued, and the other is refused at once.
    let both = futures::future::select_all(["/v1/a"; 2].map(|path| Box::pin(post(path))));
    let ((status, headers, _), _, mut queued) = tokio::time::timeout(PATIENCE, both).await.unwrap();
    assert!(status == 503 && headers.contains_key("retry-after"));
    assert_eq!(send(client().get(served.url("/v1/a"))).await.0, 200);
    assert_eq!(post("/v1/auth/token/revoke").await.0, 200);
    pipeline.slow.notify_one();
    assert_eq!(queued.remove(0).await.0, 200);
}

#[tokio::test]
async fn requests_without_their_bodies_keep_nobody_out() {
    let limits = Limits { open_requests: 4, ..Limits::default() };
    let (served, pipeline) = scripted(limits).await;
    let running = tokio::spawn(send(client().get(served.url("/v1/slow"))));
    let started = pipeline.slow_started.notified();
    tokio::time::timeout(PATIENCE, started).await.unwrap();
    let mut waiting = Vec::new();
    for source in ["127.0.0.1:0", "127.0.0.2:0"] {
        for _ in 0..3 {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(source.parse().unwrap()).unwrap();
            let mut stream = socket.connect(served.addr).await.unwrap();
            let request = b"POST /v1/a HTTP/1.1\r\nhost: h\r\ncontent-length: 9\r\n\r\n";
            stream.write_all(request).await.unwrap();
            waiting.push(stream);
        }
        // One source has two places, so its third request replaces one.
        let mut answer = [0; 12];
        let own = waiting.len() - 3;
        let replaced = waiting[own].read_exact(&mut answer);
        tokio::time::timeout(PATIENCE, replaced).await.unwrap().unwrap();
        assert_eq!(&answer, b"HTTP/1.1 503");
    }
    assert_eq!(send(client().get(served.url("/v1/a"))).await.0, 200);
    pipeline.slow.notify_one();
    assert_eq!(running.await.unwrap().0, 200);
}

#[tokio::test]
async fn overdue_request_has_unknown_outcome() {
    let limits = Limits { request_time: Duration::from_millis(50), ..Limits::default() };
    let (served, _) = scripted(limits).await;
    let (status, headers, body) = send(client().get(served.url("/v1/slow"))).await;
    assert_eq!(status, 503, "{body}");
    assert!(!headers.contains_key("retry-after"), "a write must not be repeated");
}

#[tokio::test]
async fn pipeline_sees_that_client_has_left() {
    let (served, pipeline) = scripted(Limits::default()).await;
    let mut stream = TcpStream::connect(served.addr).await.unwrap();
    let request = b"GET /v1/left HTTP/1.1\r\nhost: h\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let reached = |step| tokio::time::timeout(PATIENCE, step);
    reached(pipeline.slow_started.notified()).await.unwrap();
    drop(stream);
    reached(pipeline.slow.notified()).await.unwrap();
}

/// Whether the server closes the connection by itself.
async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut sink = Vec::new();
    tokio::time::timeout(PATIENCE, stream.read_to_end(&mut sink)).await.is_ok()
}

#[tokio::test]
async fn silent_clients_are_disconnected() {
    let limits = Limits {
        first_request_time: Duration::from_millis(100),
        body_silence: Duration::from_millis(100),
        ..Limits::default()
    };
    let (served, _) = scripted(limits).await;
    for beginning in [
        "",
        "GET /v1/a HTTP/1.1\r\nhost: ",
        "POST /v1/a HTTP/1.1\r\nhost: h\r\ncontent-length: 9\r\n\r\n{",
    ] {
        let mut stream = TcpStream::connect(served.addr).await.unwrap();
        stream.write_all(beginning.as_bytes()).await.unwrap();
        assert!(is_closed(&mut stream).await, "{beginning}");
    }
}

#[tokio::test]
async fn oversized_head_is_refused() {
    let (served, _) = scripted(Limits::default()).await;
    let huge = "x".repeat(200_000);
    let asked = client().get(served.url("/v1/a")).header("x-vault-token", huge).send().await;
    assert!(asked.is_err() || asked.is_ok_and(|answer| answer.status().is_client_error()));
}

#[tokio::test]
async fn shutdown_finishes_running_requests() {
    let (mut served, pipeline) = scripted(Limits::default()).await;
    let client = client();
    let running = tokio::spawn(send(client.get(served.url("/v1/slow"))));
    tokio::time::timeout(PATIENCE, pipeline.slow_started.notified()).await.unwrap();
    let addr = served.addr;
    served.stop();
    let mut tries = 0;
    while TcpStream::connect(addr).await.is_ok() {
        tries += 1;
        assert!(tries < 10_000, "it still accepts connections");
        tokio::task::yield_now().await;
    }
    pipeline.slow.notify_one();
    assert_eq!(running.await.unwrap().0, 200);
    tokio::time::timeout(PATIENCE, served.stopped()).await.unwrap();
}

/// A client that has just sent its next request when the node stops must get an answer.
#[tokio::test]
async fn open_connections_take_one_more_request_after_shutdown_began() {
    let (mut served, _) =
        scripted(Limits { last_request_time: PATIENCE, ..Limits::default() }).await;
    let mut stream = TcpStream::connect(served.addr).await.unwrap();
    let request = b"GET /v1/a HTTP/1.1\r\nhost: h\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut first = [0; 1024];
    let read = stream.read(&mut first).await.unwrap();
    let first = String::from_utf8_lossy(&first[..read]).to_lowercase();
    assert!(!first.contains("connection: close"), "{first}");
    served.stop();
    while TcpStream::connect(served.addr).await.is_ok() {
        tokio::task::yield_now().await;
    }
    stream.write_all(request).await.unwrap();
    let mut last = String::new();
    stream.read_to_string(&mut last).await.unwrap();
    assert!(last.to_lowercase().contains("connection: close"), "{last}");
    tokio::time::timeout(PATIENCE, served.stopped()).await.unwrap();
}

#[tokio::test]
async fn shutdown_has_a_time_limit() {
    let (mut served, pipeline) =
        scripted(Limits { drain_time: Duration::from_millis(50), ..Limits::default() }).await;
    let running = tokio::spawn(client().get(served.url("/v1/slow")).send());
    tokio::time::timeout(PATIENCE, pipeline.slow_started.notified()).await.unwrap();
    served.stop();
    tokio::time::timeout(PATIENCE, served.stopped()).await.unwrap();
    assert!(running.await.unwrap().is_err());
}

#[tokio::test]
async fn overloaded_node_refuses_before_parsing_and_keeps_the_connection() {
    let (served, pipeline) = scripted(Limits {
        requests: 1,
        queued_requests: 20,
        queue_time: PATIENCE * 30,
        ..Limits::default()
    })
    .await;
    let client = client();
    let post = |path, body| send(client.post(served.url(path)).body(body));
    tokio::spawn(post("/v1/slow", "{}"));
    pipeline.slow_started.notified().await;
    assert_eq!(post("/v1/a", "{malformed").await.0, 400);
    let mut flood: tokio::task::JoinSet<_> = (0..21).map(|_| post("/v1/a", "{}")).collect();
    assert_eq!(flood.join_next().await.unwrap().unwrap().0, 503);
    let overload = async {
        loop {
            assert_eq!(post("/v1/a", "{}").await.0, 503);
            if let (503, headers, _) = post("/v1/a", "{malformed").await {
                return headers;
            }
        }
    };
    let headers = tokio::time::timeout(PATIENCE, overload).await.unwrap();
    assert!(headers.contains_key("retry-after") && !headers.contains_key("connection"));
    for path in ["/v1/auth/token/revoke", "/v1/sys/unseal"] {
        assert_eq!(post(path, "{}").await.0, 200);
    }
    pipeline.slow.notify_one();
    assert!(flood.join_all().await.iter().all(|queued| queued.0 == 200));
}

/// Reads one response. Returns its head in lower case.
async fn response_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await.unwrap()).to_ascii_lowercase());
    }
    let length = |line: &str| line.strip_prefix("content-length: ")?.parse().ok();
    let mut body = vec![0; head.lines().find_map(length).unwrap_or(0)];
    stream.read_exact(&mut body).await.unwrap();
    head
}

#[tokio::test]
async fn unread_body_is_skipped_or_the_close_is_announced() {
    let (served, _) = scripted(Limits::default()).await;
    let body = vec![b' '; 200_000];
    for start in [
        "PATCH /v1/a HTTP/1.1\r\nhost: h",
        "POST /v1/a//b HTTP/1.1\r\nhost: h",
        "POST /v1/a HTTP/1.1\r\nhost: h\r\nx-vault-wrap-ttl: x",
        "POST /v1/a HTTP/1.1\r\nhost: h\r\nx-holdfast-node: 99",
        "POST /v1/a HTTP/1.1",
        "POST /other HTTP/1.1\r\nhost: h",
        "PUT /ui/x HTTP/1.1\r\nhost: h",
        "GET /v1/a HTTP/1.1\r\nhost: h",
    ] {
        let head = format!("{start}\r\ncontent-length: {}\r\n\r\n", body.len());
        let mut stream = TcpStream::connect(served.addr).await.unwrap();
        for _ in 0..2 {
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.write_all(&body).await.unwrap();
            let response = response_head(&mut stream).await;
            assert!(!response.contains("connection: close"), "{start}");
        }
    }
    for more in ["", "expect: 100-continue\r\n"] {
        let head = format!("PATCH /v1/a HTTP/1.1\r\nhost: h\r\n{more}content-length: 9\r\n\r\n");
        let mut stream = TcpStream::connect(served.addr).await.unwrap();
        stream.write_all(head.as_bytes()).await.unwrap();
        let response = response_head(&mut stream).await;
        assert!(response.contains(" 415 ") && response.contains("connection: close"));
    }
}
