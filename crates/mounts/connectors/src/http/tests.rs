//! Tests of HTTP requests, against servers on loopback.

use super::*;
use crate::outbound::Asker;
use crate::outbound::tests::tenant;
use serde_json::json;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

async fn send(request: Request) -> Result<Response, Error> {
    Asker::process().scope(request.send()).await
}

/// Answers all requests of one connection with a fixed text; returns its address.
async fn answering(text: &str) -> String {
    let text = text.to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}/canary", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut buffer = [0; 4096];
        while stream.read(&mut buffer).await.is_ok_and(|length| length > 0) {
            stream.write_all(text.as_bytes()).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn answers_are_limited_and_errors_show_no_path() {
    let long = answering("HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\nhello world").await;
    let text = send(Request::get(&long).answer_bytes_max(10)).await.err().unwrap().to_string();
    assert!(text.contains("larger than 10") && !text.contains("canary"));
    let gone = "http://127.0.0.1:1/canary?canary";
    let text = send(Request::get(gone)).await.err().unwrap().to_string();
    assert!(text.contains("127.0.0.1") && !text.contains("canary"), "{text}");
}

#[tokio::test]
async fn redirects_are_not_followed_unless_asked_for() {
    let moved = "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n";
    let answer = send(Request::get(answering(moved).await)).await;
    assert_eq!(answer.ok().unwrap().status, 302);
    let followed = Request::get(answering(moved).await).follow_redirects();
    assert!(send(followed).await.is_err());
}

#[tokio::test]
async fn accepted_reports_first_line_of_reason() {
    let refused = "HTTP/1.1 403 x\r\nContent-Length: 40\r\n\r\n{\"error\":{\"message\":\"no right\\ncanary\"}}";
    let request = Request::get(answering(refused).await);
    let answer = Asker::process().scope(async { request.send().await?.accepted() });
    let text = answer.await.err().unwrap().to_string();
    assert_eq!(text, "127.0.0.1 answered with status 403: no right");
}

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

#[tokio::test]
async fn tenant_reaches_loopback_by_no_spelling_and_no_pooled_connection() {
    let url = answering(OK).await;
    let by_name = url.replace("127.0.0.1", "localhost");
    assert!(send(Request::get(&by_name)).await.is_ok());
    for host in ["localhost", "127.0.0.1", "127.1", "2130706433", "0.0.0.0", "[::ffff:7f00:1]"] {
        let request = Request::get(url.replace("127.0.0.1", host));
        let refused = tenant(json!({})).scope(request.send()).await.err();
        assert!(matches!(refused, Some(Error::Outbound(_))), "{host}: {refused:?}");
    }
}

#[tokio::test]
async fn target_of_a_redirect_is_judged() {
    let target = answering(OK).await.replace("127.0.0.1", "127.0.0.2");
    let moved = format!("HTTP/1.1 302 x\r\nLocation: {target}\r\nContent-Length: 0\r\n\r\n");
    let request = Request::get(answering(&moved).await).follow_redirects();
    let asker = tenant(json!({ "allow": ["127.0.0.1"] }));
    let expected = outbound::Error::Address("127.0.0.2".to_owned());
    assert_eq!(asker.scope(request.send()).await.err(), Some(expected.into()));
}

#[tokio::test]
async fn tenant_sees_a_reason_only_with_the_setting() {
    let refused = "HTTP/1.1 403 x\r\nContent-Length: 18\r\n\r\n{\"error\":\"canary\"}";
    for is_shown in [false, true] {
        let request = Request::get(answering(refused).await);
        let asker = tenant(json!({ "allow": ["127.0.0.1"], "tenant_error_texts": is_shown }));
        let answer = asker.scope(async { request.send().await?.accepted() });
        let text = answer.await.err().unwrap().to_string();
        assert_eq!(text.contains("canary"), is_shown, "{text}");
        assert_eq!(text.contains("tenant_error_texts"), !is_shown, "{text}");
    }
}

#[test]
fn only_tls_and_loopback_are_protected() {
    for (url, expected) in [
        ("https://h/x", true),
        ("http://127.0.0.1:1", true),
        ("http://[::1]:1", true),
        ("http://localhost", true),
        ("http://127.0.0.1.example", false),
        ("http://h", false),
        ("ftp://127.0.0.1", false),
        ("h", false),
    ] {
        assert_eq!(is_protected(url), expected, "{url}");
    }
}

#[tokio::test]
async fn invalid_settings_are_refused() {
    for url in ["", "ftp://h", "unix:/x", "h:1"] {
        let refused = Request::get(url).send().await.err();
        assert_eq!(refused, Some(Error::Url), "{url}");
    }
    let refused = send(Request::get("https://h").trust("no PEM")).await;
    assert_eq!(refused.err(), Some(Error::Authority));
}

/// Answers with these heads in turn, and then always with the last. Returns its address and the requests so far.
async fn scripted(heads: &[&str]) -> (String, Arc<Mutex<Vec<String>>>) {
    let heads: Vec<String> = heads.iter().map(|head| (*head).to_owned()).collect();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}/", listener.local_addr().unwrap());
    let requests = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&requests);
    tokio::spawn(async move {
        for head in heads.iter().chain(heads.last().into_iter().cycle()) {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = [0; 4096];
            let length = stream.read(&mut buffer).await.unwrap();
            let request = String::from_utf8_lossy(&buffer[..length]).into_owned();
            received.lock().push(request);
            let text = format!("HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
            stream.write_all(text.as_bytes()).await.unwrap();
        }
    });
    (address, requests)
}

#[tokio::test]
async fn temporary_failures_are_retried_within_limits() {
    type Make = fn(String) -> Request;
    let cases: [(Make, &[&str], u16, usize); 7] = [
        (Request::get, &["502 x", "429 x", "200 x"], 200, 3),
        (Request::get, &["500 x"], 500, 4),
        (Request::get, &["429 x\r\nRetry-After: 60"], 429, 1),
        (Request::post, &["429 x", "200 x"], 200, 2),
        (Request::post, &["500 x", "200 x"], 500, 1),
        (|url| Request::post(url).idempotent(), &["500 x", "200 x"], 200, 2),
        (|url| Request::get(url).without_retries(), &["429 x"], 429, 1),
    ];
    for (make, heads, status, count) in cases {
        let (url, requests) = scripted(heads).await;
        let answer = send(make(url)).await.ok().unwrap();
        let found = (answer.status, requests.lock().len());
        assert_eq!(found, (status, count), "{heads:?}");
    }
}

#[tokio::test]
async fn repeated_change_waits_for_retry_after_and_for_the_gate() {
    let (url, requests) = scripted(&["503 x\r\nRetry-After: 1", "200 x"]).await;
    let started = Instant::now();
    let mut work = Box::pin(send(Request::post(url)));
    assert!(gate::until_change(&mut work, false).await.is_none());
    assert!(gate::until_change(&mut work, true).await.is_none());
    assert_eq!(requests.lock().len(), 1);
    assert!(started.elapsed() >= Duration::from_secs(1));
    let answer = gate::until_change(&mut work, true).await.unwrap();
    assert_eq!(answer.ok().unwrap().status, 200);
}

#[tokio::test]
async fn redirects_are_limited_and_keep_headers_only_within_the_origin() {
    let (other, at_other) = scripted(&["200 x"]).await;
    let away = format!("307 x\r\nLocation: {other}");
    let (url, at_own) = scripted(&["302 x\r\nLocation: /next", away.as_str()]).await;
    let answer = send(Request::get(url).bearer("canary").follow_redirects()).await;
    assert_eq!(answer.ok().unwrap().status, 200);
    let second = at_own.lock()[1].clone();
    assert!(second.starts_with("GET /next") && second.contains("canary"));
    assert!(!at_other.lock()[0].contains("canary"));
    let (url, requests) = scripted(&["302 x\r\nLocation: /"]).await;
    let error = send(Request::get(url).follow_redirects()).await.err();
    assert!(error.unwrap().to_string().contains("too many redirects"));
    assert_eq!(requests.lock().len(), REDIRECTS_MAX + 1);
}
