//! Caches, watches and live values with a server that has no events.

use crate::mock::{MockNode, answer, node, ok, refusal};
use holdfast_client::{Client, DatabaseAccount, ErrorKind, Event, Live};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Sender;

fn version(number: u32) -> String {
    ok(json!({ "data": { "data": { "n": number } } }))
}

/// The sender sets the response for all secrets.
async fn server(poll_ms: u64, first: String) -> (Arc<MockNode>, Client, Sender<String>) {
    let (sender, response) = tokio::sync::watch::channel(first);
    let server = node(move |request| match request {
        _ if request.contains("sys/") => refusal(404, "unsupported path"),
        _ => response.borrow().clone(),
    })
    .await;
    let builder = Client::builder().addr(&server.address).attempts(1);
    let client = builder.poll_interval(Duration::from_millis(poll_ms)).build().unwrap();
    (server, client, sender)
}

#[tokio::test]
async fn cache_sees_writes_of_clones_by_any_route() {
    let (_server, client, _response) = server(60_000, version(1)).await;
    let cache = client.with_namespace("team").cache("kv/");
    let read = async || cache.read("kv/data/a").await.unwrap().unwrap();
    while !Arc::ptr_eq(&read().await, &read().await) {}
    for (path, is_kept) in
        [("data/b", true), ("data/a", false), ("destroy/a", false), ("metadata/a", false)]
    {
        let before = read().await;
        client.write(&format!("team/kv/{path}"), json!({})).await.unwrap();
        assert_eq!(Arc::ptr_eq(&before, &read().await), is_kept, "{path}");
    }
}

#[tokio::test]
async fn stale_value_is_served_on_request_and_never_after_403() {
    for (path, text) in [("kv/data/a", "permission denied"), ("other", "invalid token")] {
        let (_server, client, response) = server(100, version(1)).await;
        let (strict, cache) = (client.cache("kv/"), client.cache("kv/").serve_stale(Duration::MAX));
        cache.read("kv/data/a").await.unwrap();
        strict.read("kv/data/a").await.unwrap();
        response.send_replace(String::new());
        while strict.read("kv/data/a").await.is_ok() {
            tokio::task::yield_now().await;
        }
        response.send_replace(refusal(503, "Vault is sealed"));
        assert!(client.write("kv/data/a", json!({})).await.is_err());
        assert!(cache.read("kv/data/a").await.unwrap().is_some());
        response.send_replace(refusal(403, text));
        assert!(client.read(path).await.is_err());
        response.send_replace(String::new());
        assert!(cache.read("kv/data/a").await.is_err(), "{text}");
    }
}

#[tokio::test]
async fn live_secret_survives_an_outage_but_not_a_refusal() {
    let (server, client, response) = server(100, version(1)).await;
    assert_eq!(client.discover().await.unwrap(), 1);
    assert_eq!(client.watch("kv/").next().await.unwrap(), Event::Missed);
    let mut live = client.kv2("kv").live::<Json>("a").await.unwrap();
    response.send_replace(refusal(503, "Vault is sealed"));
    while server.count("kv/data/a") < 3 {
        tokio::task::yield_now().await;
    }
    for (next, expected) in [
        (version(1), Ok(json!(1))),
        (version(2), Ok(json!(2))),
        (refusal(403, "no"), Err(ErrorKind::PermissionDenied)),
        (version(2), Ok(json!(2))),
    ] {
        response.send_replace(next);
        let got = live.next().await.unwrap();
        assert_eq!(got.map(|value| value["n"].clone()).map_err(|error| error.kind()), expected);
    }
}

#[tokio::test]
async fn live_account_is_replaced_once_on_request_and_expires_in_an_outage() {
    let account = |ttl| {
        ok(
            json!({ "lease_id": "l", "lease_duration": ttl, "data": { "username": "u", "password": "canary" } }),
        )
    };
    let (server, client, response) = server(60_000, account(u64::MAX)).await;
    let mut live = client.database("db").live("a").await.unwrap();
    let first = live.current().unwrap();
    assert!(!format!("{first:?}").contains("canary"));
    response.send_replace(account(1));
    let (one, two) = tokio::try_join!(live.replace(&first), live.replace(&first)).unwrap();
    assert!(Arc::ptr_eq(&one, &two) && server.count("creds") == 2);
    response.send_replace(String::new());
    assert!(live.next().await.unwrap().is_ok());
    assert_eq!(live.next().await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    response.send_replace(account(60));
    assert!(live.next().await.unwrap().is_ok());
}

#[tokio::test]
async fn wrapped_and_plain_responses_are_not_lost() {
    let (_server, client, response) =
        server(100, ok(json!({ "wrap_info": { "token": "w", "ttl": 5 } }))).await;
    let wrapped = client.with_wrap_ttl("5s").write("a", json!({})).await.unwrap().unwrap();
    assert_eq!(wrapped.wrap_info().unwrap().token.expose(), "w");
    let waiting = client.kv1("kv").write("a", &json!({})).await.unwrap_err();
    assert!(waiting.kind() == ErrorKind::Wrapped && waiting.wrap_info().is_some());
    response.send_replace(answer("200 OK", "", "PEM"));
    assert!(client.read("pki/ca/pem").await.is_err());
    assert_eq!(client.read_bytes("pki/ca/pem").await.unwrap(), b"PEM");
}

#[tokio::test]
async fn valid_account_survives_a_400_and_is_not_replaced_for_each_wish() {
    let account = json!({ "lease_id": "l", "lease_duration": 3600, "data": { "username": "u", "password": "p" } });
    let (server, client, response) = server(60_000, ok(account)).await;
    let live = client.database("db").live("a").await.unwrap();
    for _ in 0..6 {
        live.replace(&live.current().unwrap()).await.unwrap();
    }
    assert!(server.count("creds") < 6);
    let live = client.database("db").live("a").await.unwrap();
    response.send_replace(refusal(400, "no"));
    let first = live.current().unwrap();
    assert!(Arc::ptr_eq(&first, &live.replace(&first).await.unwrap()));
}

#[tokio::test]
async fn password_of_a_static_role_ends_with_its_rotation() {
    let account = |password| {
        ok(
            json!({ "data": { "username": "u", "password": password, "ttl": 1, "rotation_period": 5 } }),
        )
    };
    let (_server, client, response) = server(60_000, account("one")).await;
    let cache = client.cache("kv/").serve_stale(Duration::MAX);
    cache.read("db/static-creds/a").await.unwrap();
    let mut live = client.database("db").live_static("a").await.unwrap();
    response.send_replace(account("two"));
    while live.next().await.unwrap().unwrap().password.expose() == "one" {}
    response.send_replace(String::new());
    assert!(live.next().await.unwrap().is_err());
    assert!(cache.read("db/static-creds/a").await.is_err());
    response.send_replace(account("two"));
    assert_eq!(live.get().await.unwrap().password.expose(), "two");
}

#[tokio::test]
async fn concurrent_misses_are_one_request() {
    let (server, client, _response) = server(60_000, version(1)).await;
    let cache = client.cache("kv/");
    futures::future::try_join_all((0..100).map(|_| cache.read("kv/data/a"))).await.unwrap();
    assert_eq!(server.count("kv/data/a"), 1);
}

#[test]
fn live_value_needs_no_client_and_no_runtime() {
    let (live, set) = Live::manual(DatabaseAccount::new("one", "p"));
    set(Ok(DatabaseAccount::new("two", "p")));
    assert_eq!(live.current().unwrap().username, "two");
}
