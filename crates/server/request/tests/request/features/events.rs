//! Tests of subscriptions to changes.

use holdfast_contract::{News, Notices, Refusal};
use holdfast_fixture::{Delete, Node, Patch, TestCluster, Write, expect_denied, expect_ok};
use serde_json::{Value as Json, json};
use std::time::Duration;
use tokio::time::timeout;

const SUBSCRIBER: &str = r#"
    path "sys/events/subscribe/*" { capabilities = ["read"] }
    path "secret/data/app/*" { capabilities = ["subscribe"] }
    path "kv/app" { capabilities = ["subscribe"] subscribe_event_types = ["kv-v1/write"] }"#;

type Stream = Box<dyn Notices>;

async fn try_subscribe(node: &Node, token: &str, query: &str) -> Result<Stream, Refusal> {
    let reply = node.read(token, &format!("sys/events/subscribe/kv*?{query}")).await?;
    Ok(reply.notices.expect("messages"))
}

async fn subscribe(node: &Node, token: &str, query: &str) -> Stream {
    let subscribed = try_subscribe(node, token, &format!("json=true&{query}")).await;
    subscribed.unwrap_or_else(|refusal| panic!("{refusal}"))
}

/// The next event as `TYPE PATH`, or `compacted`, with the index of the message.
async fn next(stream: &mut Stream) -> Result<(String, String), Refusal> {
    loop {
        let notice =
            timeout(Duration::from_secs(20), stream.next()).await.expect("a message in time")?;
        let text = match notice.news {
            News::Event(event) => format!("{} {}", event.event_type, event.change.path),
            News::Compacted => "compacted".to_owned(),
            News::Nothing => continue,
        };
        return Ok((text, notice.index));
    }
}

async fn expect(stream: &mut Stream, expected: &[&str]) -> String {
    let mut last = String::new();
    for expected in expected {
        let (text, index) = next(stream).await.unwrap_or_else(|why| panic!("{why}"));
        assert_eq!(&text, expected);
        last = index;
    }
    last
}

async fn write(node: &Node, root: &str, path: &str) {
    node.post(root, path, json!({ "data": { "password": "canary" }, "password": "canary" })).await;
}

#[tokio::test]
async fn subscriber_gets_events_that_its_policies_allow() {
    let cluster = TestCluster::with_kv2("secret").await;
    let (root, node) = (&cluster.root, &cluster.node);
    let token = cluster.token_with(SUBSCRIBER).await;
    let mut stream = subscribe(&cluster.other, &token, "").await;

    write(node, root, "secret/data/app/db").await;
    write(node, root, "secret/data/other").await;
    let patch = json!({ "data": { "user": "ada" } });
    expect_ok(node.call(root, Patch, "secret/data/app/db", patch).await);
    for (operation, path, body) in [
        (Delete, "secret/data/app/db", json!({})),
        (Write, "secret/undelete/app/db", json!({ "versions": [2] })),
        (Write, "secret/delete/app/db", json!({ "versions": [1] })),
        (Write, "secret/destroy/app/db", json!({ "versions": [1] })),
        (Write, "secret/metadata/app/db", json!({ "max_versions": 3 })),
        (Delete, "secret/metadata/app/db", json!({})),
        (Write, "kv/other", json!({ "a": 1 })),
        (Write, "kv/app", json!({ "a": 1 })),
        (Delete, "kv/app", json!({})),
        (Write, "secret/data/app/last", json!({ "data": {} })),
    ] {
        expect_ok(node.call(root, operation, path, body).await);
    }
    let expected = [
        "kv-v2/data-write secret/data/app/db",
        "kv-v2/data-patch secret/data/app/db",
        "kv-v2/data-delete secret/data/app/db",
        "kv-v2/undelete secret/undelete/app/db",
        "kv-v2/delete secret/delete/app/db",
        "kv-v2/destroy secret/destroy/app/db",
        "kv-v2/metadata-write secret/metadata/app/db",
        "kv-v2/metadata-delete secret/metadata/app/db",
        "kv-v1/write kv/app",
        "kv-v2/data-write secret/data/app/last",
    ];
    expect(&mut stream, &expected).await;
}

#[tokio::test]
async fn subscription_continues_on_another_node() {
    let cluster = TestCluster::with_kv2("secret").await;
    let (root, node) = (&cluster.root, &cluster.node);
    let mut stream = subscribe(node, root, "path=secret/").await;
    write(node, root, "secret/data/a").await;
    let index = expect(&mut stream, &["kv-v2/data-write secret/data/a"]).await;
    drop(stream);
    write(node, root, "secret/data/b").await;
    write(node, root, "kv/c").await;
    let mut stream = subscribe(&cluster.other, root, &format!("path=secret/&index={index}")).await;
    expect(&mut stream, &["kv-v2/data-write secret/data/b"]).await;

    cluster.replica.purge_log();
    let mut stream = subscribe(node, root, &format!("index={index}")).await;
    let from = expect(&mut stream, &["compacted"]).await;
    write(node, root, "kv/d").await;
    expect(&mut stream, &["kv-v1/write kv/d"]).await;
    // The message says where to continue.
    let mut stream = subscribe(&cluster.other, root, &format!("index={from}")).await;
    expect(&mut stream, &["kv-v1/write kv/d"]).await;
    // An index of another history.
    let index = holdfast_core::index::encode(1_000_000);
    let mut stream = subscribe(node, root, &format!("index={index}")).await;
    expect(&mut stream, &["compacted"]).await;
}

#[tokio::test]
async fn revoked_token_ends_its_subscription() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(SUBSCRIBER).await;
    let mut stream = subscribe(&cluster.other, &token, "").await;
    write(&cluster.node, &cluster.root, "kv/app").await;
    expect(&mut stream, &["kv-v1/write kv/app"]).await;
    cluster.post("auth/token/revoke", json!({ "token": token })).await;
    write(&cluster.node, &cluster.root, "kv/app").await;
    let ended = next(&mut stream).await;
    assert!(matches!(ended, Err(Refusal::Denied)));
}

#[tokio::test]
async fn slow_subscriber_gets_nothing_after_revocation() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(SUBSCRIBER).await;
    let before = holdfast_machine::Replica::status(&*cluster.replica).applied;
    for _ in 0..2 {
        write(&cluster.node, &cluster.root, "kv/app").await;
    }
    let from = holdfast_core::index::encode(before);
    let mut stream = subscribe(&cluster.node, &token, &format!("index={from}")).await;
    // The second event is ready too.
    expect(&mut stream, &["kv-v1/write kv/app"]).await;
    cluster.post("auth/token/revoke", json!({ "token": token })).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3)).await;
    tokio::time::resume();
    assert!(matches!(next(&mut stream).await, Err(Refusal::Denied)));
}

#[tokio::test]
async fn events_stay_in_their_namespace() {
    let cluster = TestCluster::open().await;
    let node = &cluster.node;
    for name in ["team", "rival"] {
        cluster.post(&format!("sys/namespaces/{name}"), json!({})).await;
        cluster.post_in(name, "sys/mounts/kv", json!({ "type": "kv" })).await;
    }
    cluster.post_in("team", "sys/policies/acl/only", json!({ "policy": SUBSCRIBER })).await;
    let wanted = json!({ "policies": ["only"] });
    let made = node.call_in("team", &cluster.root, Write, "auth/token/create", wanted);
    let token = expect_ok(made.await).auth.expect("a token").client_token;

    let path = "team/sys/events/subscribe/*?json=true";
    let reply = expect_ok(node.read(&token, path).await);
    let mut own = reply.notices.expect("messages");
    let mut all = subscribe(&cluster.other, &cluster.root, "namespaces=te*").await;
    for path in ["rival/kv/app", "kv/app", "team/kv/app"] {
        write(node, &cluster.root, path).await;
    }
    expect(&mut own, &["kv-v1/write kv/app"]).await;
    expect(&mut all, &["kv-v1/write kv/app", "kv-v1/write kv/app"]).await;
    expect_denied(node.read(&token, "sys/events/subscribe/*?json=true").await);
}

#[tokio::test]
async fn denied_types_are_not_in_wider_subscriptions() {
    let cluster = TestCluster::with_kv2("secret").await;
    let denial = r#"path "sys/events/subscribe/kv-v2/data-write" { capabilities = ["deny"] }"#;
    let token = cluster.token_with(&format!("{SUBSCRIBER} {denial}")).await;
    let mut stream = subscribe(&cluster.node, &token, "").await;
    write(&cluster.node, &cluster.root, "secret/data/app/db").await;
    write(&cluster.node, &cluster.root, "kv/app").await;
    expect(&mut stream, &["kv-v1/write kv/app"]).await;
}

#[tokio::test]
async fn encrypting_records_again_is_no_change() {
    let cluster = TestCluster::open().await;
    let node = &cluster.node;
    write(node, &cluster.root, "kv/a").await;
    let mut stream = subscribe(node, &cluster.root, "").await;
    cluster.post("sys/rotate/keyring", json!({})).await;
    node.0.keyring_round().await.expect("re-encryption");
    write(node, &cluster.root, "kv/b").await;
    expect(&mut stream, &["kv-v1/write kv/b"]).await;
}

#[tokio::test]
async fn useless_subscriptions_are_refused() {
    let cluster = TestCluster::open().await;
    let node = &cluster.node;
    let blind = r#"path "sys/events/subscribe/*" { capabilities = ["read"] }
        path "kv/*" { capabilities = ["read"] }"#;
    let blind = cluster.token_with(blind).await;
    for (token, query, reason) in [
        (&cluster.root, "a=b", "\"json\""),
        (&cluster.root, "json=true&filter=x", "\"filter\""),
        (&cluster.root, "json=true&index=7", "\"index\""),
        (&blind, "json=true", "\"subscribe\""),
    ] {
        let text = try_subscribe(node, token, query).await.err().expect("a refusal").to_string();
        assert!(text.contains(reason), "{text}");
    }
    let allowed: Json = json!({ "policies": ["default"] });
    let other = cluster.token(allowed).await;
    let refused = try_subscribe(node, &other, "json=true").await.err();
    assert!(matches!(refused, Some(Refusal::Denied)));
}

#[tokio::test]
async fn subscription_to_events_that_are_never_sent_is_refused() {
    let cluster = TestCluster::open().await;
    for (wanted, is_sent) in [
        ("database*", false),
        ("kv-v2/data-wirte", false),
        ("*/write", true),
        ("kv-v2/data-patch", true),
    ] {
        let subscribed = cluster.read(&format!("sys/events/subscribe/{wanted}?json=true")).await;
        assert_eq!(subscribed.is_ok(), is_sent, "{wanted}");
    }
}
