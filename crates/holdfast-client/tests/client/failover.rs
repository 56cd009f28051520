//! Nodes that hang, queue or ask for a pause.

use crate::mock::{MockNode, answer, node, ok, refusal, scripted};
use futures::future::try_join_all;
use holdfast_client::{CallError, Client};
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
    let renewals = (0..20).map(|_| client.write("auth/token/renew-self", json!({})));
    let forwarded = http::Request::put("/v1/b?c").body("{}".into()).unwrap();
    tokio::try_join!(
        try_join_all(renewals),
        client.write("a", json!({})),
        client.forward(forwarded)
    )
    .unwrap();
    assert_eq!(
        (hung.count(""), other.count(""), *hung.checks.borrow()),
        (20, 22, 1)
    );
}

#[tokio::test]
async fn queued_request_waits_and_is_not_repeated_when_its_node_hangs() {
    let (slow, other, client) = pair().await;
    slow.holds.send_replace(Some("/db/"));
    let hang = async {
        slow.checks
            .subscribe()
            .wait_for(|count| *count > 3)
            .await
            .unwrap();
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
    let leader = ok(json!({ "raft_applied_index": 1, "leader_id": 1 }));
    let server = scripted(vec![leader, String::new(), refusal(403, "invalid token")]).await;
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
