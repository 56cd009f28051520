//! Tests of HTTP requests, against servers on loopback.

use super::*;
use crate::outbound::Asker;
use crate::outbound::tests::tenant;
use serde_json::json;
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
        while stream
            .read(&mut buffer)
            .await
            .is_ok_and(|length| length > 0)
        {
            stream.write_all(text.as_bytes()).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn answers_are_limited_and_errors_show_no_path() {
    let long = answering("HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\nhello world").await;
    let refused = send(Request::get(&long).answer_bytes_max(10)).await;
    let text = refused.err().unwrap().to_string();
    assert!(text.contains("larger than 10") && !text.contains("canary"));
    let gone = "http://127.0.0.1:1/canary?canary";
    let text = send(Request::get(gone)).await.err().unwrap().to_string();
    assert!(
        text.contains("127.0.0.1") && !text.contains("canary"),
        "{text}"
    );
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
    for host in [
        "localhost",
        "127.0.0.1",
        "127.1",
        "2130706433",
        "0.0.0.0",
        "[::ffff:7f00:1]",
    ] {
        let request = Request::get(url.replace("127.0.0.1", host));
        let refused = tenant(json!({})).scope(request.send()).await.err();
        assert!(
            matches!(refused, Some(Error::Outbound(_))),
            "{host}: {refused:?}"
        );
    }
}

#[tokio::test]
async fn target_of_a_redirect_is_judged() {
    let target = answering(OK).await.replace("127.0.0.1", "127.0.0.2");
    let moved = format!("HTTP/1.1 302 x\r\nLocation: {target}\r\nContent-Length: 0\r\n\r\n");
    let request = Request::get(answering(&moved).await).follow_redirects();
    let asker = tenant(json!({ "allow": ["127.0.0.1"] }));
    let expected = outbound::Error::Address("127.0.0.2".to_owned());
    assert_eq!(
        asker.scope(request.send()).await.err(),
        Some(expected.into())
    );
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
