//! Tests of the cache against a server that counts requests.

use super::*;
use crate::connection::Connection;
use bytes::Bytes;
use http::HeaderMap;
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// Answers each request with a new lease or KV secret, and refuses the token `bad`.
async fn server() -> (String, Arc<AtomicUsize>, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let count = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&count);
    let task = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = [0; 4096];
            let length = stream.read(&mut buffer).await.unwrap();
            let head = String::from_utf8_lossy(&buffer[..length]).to_lowercase();
            let number = seen.fetch_add(1, Ordering::SeqCst);
            let (status, body) = if head.contains("x-vault-token: bad") {
                ("403 Forbidden", json!({ "errors": ["permission denied"] }))
            } else if head.contains("leases/lookup") {
                match head.contains("x-vault-token: revoked-lease") {
                    true => ("400 Bad Request", json!({ "errors": ["invalid lease"] })),
                    false => ("200 OK", json!({ "data": { "ttl": 3600 } })),
                }
            } else if head.contains("lookup-self") && head.contains("x-vault-token: expiring") {
                ("200 OK", json!({ "data": { "ttl": 0, "expire_time": "now" } }))
            } else if head.contains("/creds/") {
                (
                    "200 OK",
                    json!({ "lease_id": format!("l{number}"), "lease_duration": 3600, "data": { "n": number } }),
                )
            } else {
                (
                    "200 OK",
                    json!({ "data": { "data": { "n": number }, "metadata": { "version": 1 } } }),
                )
            };
            let body = body.to_string();
            let answer = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    (address, count, task)
}

fn answers(address: &str, outage_time: Duration) -> Answers {
    let connection = Connection {
        addresses: vec![address.to_owned()],
        retries: Some(0),
        ..Connection::default()
    };
    let cache = Cache { bytes: 1 << 20, outage_time };
    Answers::new(&cache, Arc::new(Upstream::new(&connection).unwrap()), Login::channel().1)
}

fn get(path: &str, token: &'static str) -> Forward {
    let mut headers = HeaderMap::new();
    headers.insert(TOKEN, HeaderValue::from_static(token));
    Forward { method: Method::GET, target: format!("/v1/{path}"), headers, body: Bytes::new() }
}

#[test]
fn only_answers_of_the_api_are_shared() {
    let mut request = get("secret/data/a", "t");
    assert!(is_eligible(&request));
    for target in ["/ui/", "/ui", "/ui/secrets/secret/a", "/"] {
        target.clone_into(&mut request.target);
        assert!(!is_eligible(&request), "{target}");
    }
}

#[tokio::test]
async fn leased_answer_is_given_only_to_its_token() {
    let (address, _, _server) = server().await;
    let answers = answers(&address, Duration::ZERO);
    let one = answers.get(&get("db/creds/app", "a")).await.unwrap();
    let again = answers.get(&get("db/creds/app", "a")).await.unwrap();
    let other = answers.get(&get("db/creds/app", "b")).await.unwrap();
    assert_eq!((one.from, again.from, other.from), ("MISS", "HIT", "MISS"));
    assert_eq!(one.answer.body, again.answer.body);
    assert_ne!(one.answer.body, other.answer.body);
    let refused = answers.get(&get("db/creds/app", "bad")).await.unwrap();
    assert_eq!(refused.answer.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn equal_reads_are_one_request() {
    let (address, count, _server) = server().await;
    let answers = answers(&address, Duration::ZERO);
    let request = get("secret/data/app", "a");
    let all = futures::future::join_all((0..20).map(|_| answers.get(&request))).await;
    assert_eq!(count.load(Ordering::SeqCst), 1);
    assert!(all.iter().all(|found| found.as_ref().is_ok_and(|found| found.from == "MISS")));
    // Later reads are new requests.
    answers.get(&request).await.unwrap();
    assert_eq!(count.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn outage_is_bridged_for_the_configured_time() {
    for (time, expected) in [(Duration::from_secs(60), Some("STALE")), (Duration::ZERO, None)] {
        let (address, _, server) = server().await;
        let answers = answers(&address, time);
        answers.get(&get("secret/data/app", "a")).await.unwrap();
        server.abort();
        drop(server.await);
        let found = answers.get(&get("secret/data/app", "a")).await;
        assert_eq!(found.ok().map(|found| found.from), expected);
        assert!(answers.get(&get("secret/data/app", "b")).await.is_err());
        assert!(answers.get(&get("secret/data/other", "a")).await.is_err());
    }
}

#[tokio::test]
async fn write_removes_what_it_may_have_changed() {
    let (address, _, server) = server().await;
    let answers = answers(&address, Duration::from_secs(60));
    answers.get(&get("secret/data/app", "a")).await.unwrap();
    answers.get(&get("kv/app", "a")).await.unwrap();
    let mut write = get("secret/data/app", "a");
    write.method = Method::POST;
    answers.after_write(&write);
    server.abort();
    drop(server.await);
    assert!(answers.get(&get("secret/data/app", "a")).await.is_err());
    assert!(answers.get(&get("kv/app", "a")).await.is_ok());
}

#[test]
fn one_time_answers_are_not_kept() {
    for (path, expected) in [
        ("secret/data/a", true),
        ("db/creds/a", true),
        ("sys/wrapping/unwrap", false),
        ("auth/token/lookup-self", false),
        ("cubbyhole/a", false),
    ] {
        assert_eq!(is_eligible(&get(path, "a")), expected, "{path}");
    }
    let mut wrapped = get("secret/data/a", "a");
    wrapped.headers.insert("x-vault-wrap-ttl", HeaderValue::from_static("5m"));
    assert!(!is_eligible(&wrapped));
    let mut password = get("ssh/creds/a", "a");
    password.method = Method::POST;
    assert!(!is_eligible(&password));
}

#[tokio::test]
async fn account_is_not_given_after_its_lease_or_token_has_ended() {
    let (address, _, _server) = server().await;
    let answers = answers(&address, Duration::from_secs(60));
    for token in ["revoked-lease", "revoked-lease", "expiring", "expiring"] {
        assert_eq!(answers.get(&get("db/creds/app", token)).await.unwrap().from, "MISS");
    }
}
