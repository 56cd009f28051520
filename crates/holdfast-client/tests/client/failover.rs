//! Nodes that hang, queue or ask for a pause.

use crate::mock::{MockNode, answer, node, ok, refusal, scripted};
use futures::future::try_join_all;
use holdfast_client::{CallError, Client, ErrorKind, Request};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

async fn pair() -> (Arc<MockNode>, Arc<MockNode>, Client) {
    let (one, two) = (node(|_| ok(json!({}))).await, node(|_| ok(json!({}))).await);
    let client = one.builder().addr(&two.address).build().unwrap();
    (one, two, client)
}

#[tokio::test]
async fn hung_node_is_left_after_one_shared_check() {
    let (hung, other, client) = pair().await;
    hung.holds.send_replace(Some(""));
    let renewal = || Request::post("auth/token/renew-self", json!({})).repeatable();
    let renewals = (0..20).map(|_| client.call(renewal()));
    let forwarded = http::Request::put("/v1/b?c").body("{}".into()).unwrap();
    tokio::try_join!(
        try_join_all(renewals),
        client.write("a", json!({})),
        client.forward(forwarded)
    )
    .unwrap();
    assert_eq!((hung.count(""), other.count(""), *hung.checks.borrow()), (20, 22, 1));
}

#[tokio::test]
async fn queued_request_waits_and_is_not_repeated_when_its_node_hangs() {
    let (slow, other, client) = pair().await;
    slow.holds.send_replace(Some("/db/"));
    let hang = async {
        slow.checks.subscribe().wait_for(|count| *count > 3).await.unwrap();
        assert_eq!((slow.count(""), other.count("")), (2, 0));
        slow.holds.send_replace(Some(""));
    };
    let (account, role, ()) =
        tokio::join!(client.read("db/creds/a"), client.read("db/roles/a"), hang);
    assert!(matches!(account, Err(CallError::NoAnswer { source, .. }) if source.is_timeout()));
    assert!(role.is_ok() && other.count("creds") == 0);
}

#[tokio::test]
async fn retry_after_is_honored_within_the_deadline() {
    let wait = |status, seconds| answer(status, &format!("retry-after: {seconds}\r\n"), "");
    let server = scripted(vec![wait("429 No", 1), ok(json!({})), wait("503 No", 600)]).await;
    let (client, began) = (server.builder().build().unwrap(), Instant::now());
    client.write("a", json!({})).await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(1));
    assert_eq!(client.read("a").await.err().unwrap().status(), Some(503));
    assert_eq!(server.count(""), 3);
}

#[tokio::test]
async fn later_refusal_does_not_hide_an_unknown_outcome() {
    let server = scripted(vec![String::new(), refusal(403, "invalid token")]).await;
    *server.leader.lock().unwrap() = json!({ "raft_applied_index": 1, "leader_id": 1 });
    let client = server.builder().build().unwrap();
    let written = client.kv2("secret").put("a", &json!({}), None).await;
    assert!(matches!(written, Err(CallError::NoAnswer { .. })));
    assert_eq!(server.count("idempotency-key"), 2);
}

#[tokio::test]
async fn sealed_node_gets_its_key_share_but_no_other_write() {
    for (path, expected) in [("sys/unseal", 1), ("a", 0)] {
        let (sealed, _other, client) = pair().await;
        *sealed.health.lock().unwrap() = "503 Sealed";
        client.write(path, json!({})).await.unwrap();
        assert_eq!(sealed.count(""), expected, "{path}");
    }
}

#[tokio::test]
async fn write_keeps_its_key_exactly_while_an_attempt_is_unanswered() {
    let (lost, done) = (String::new, || ok(json!({})));
    let busy = || answer("503 No", "retry-after: 0\r\n", "");
    let applied = refusal(400, "an earlier attempt of this request was applied");
    for (answers, keys, expected) in [
        (vec![lost(), busy(), done()], 1, None),
        (vec![busy(), lost(), done()], 2, None),
        (vec![lost(), refusal(503, "the Idempotency-Key is used up"), done()], 2, None),
        (vec![lost(), refusal(403, "no")], 1, Some(ErrorKind::PermissionDenied)),
        (vec![lost(), applied], 1, Some(ErrorKind::Applied)),
        (vec![lost(), answer("403 No", "", "<html>")], 1, Some(ErrorKind::UnknownOutcome)),
        (vec![lost(), refusal(503, "it cannot be repeated")], 1, Some(ErrorKind::UnknownOutcome)),
    ] {
        let server = scripted(answers.clone()).await;
        *server.leader.lock().unwrap() =
            json!({ "raft_applied_index": 1, "leader_id": 1, "cluster_time_ms": 1 });
        let result = server.builder().build().unwrap().delete("a").await;
        assert_eq!(result.err().map(|error| error.kind()), expected, "{answers:?}");
        assert_eq!(server.count("x-holdfast-deadline: "), answers.len());
        assert_eq!(server.count("attempt: first"), keys);
        let asked = server.asked.lock().unwrap().concat();
        let mut sent: Vec<_> =
            asked.lines().filter(|line| line.starts_with("idempotency-key")).collect();
        sent.dedup();
        assert_eq!(sent.len(), keys);
    }
}

#[tokio::test]
async fn older_cluster_gets_no_key_beyond_kv_and_no_repetition() {
    let server = scripted(Vec::new()).await;
    *server.leader.lock().unwrap() = json!({ "raft_applied_index": 1, "leader_id": 1 });
    let client = server.builder().build().unwrap();
    let forwarded = http::Request::put("/v1/b").body("{}".into()).unwrap();
    assert!(client.delete("a").await.is_err() && client.forward(forwarded).await.is_err());
    assert_eq!((server.count(""), server.count("idempotency-key")), (2, 0));
}
