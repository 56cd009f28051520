//! Tests of writes that clients repeat with `Idempotency-Key`.

use holdfast_contract::{Incoming, InlineAuth, Operation, Refusal, Reply};
use holdfast_core::index;
use holdfast_fixture::{
    Delete, Node, Read, TestCluster, Write, cluster_with_accounts, expect_denied, expect_ok,
    expect_text, with_system,
};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// The attempt and the deadline can follow the key, after spaces.
async fn send(
    node: &Node,
    token: &str,
    key: &str,
    (operation, path, body): (Operation, &str, Json),
) -> Result<Reply, Refusal> {
    let adjust = |incoming: &mut Incoming| {
        let headers = &mut incoming.client.headers;
        let names = ["idempotency-key", "x-holdfast-attempt", "x-holdfast-deadline"];
        for (name, value) in names.into_iter().zip(key.split(' ')) {
            headers.insert(name, value.parse().unwrap());
        }
    };
    node.adjusted(token, operation, path, body, adjust).await.result
}

fn version(reply: Result<Reply, Refusal>) -> Json {
    expect_ok(reply).data.expect("metadata")["version"].clone()
}

fn new_key(cluster: &TestCluster, name: &str) -> String {
    let seen = index::encode(holdfast_machine::Replica::status(&*cluster.replica).applied);
    format!("{seen}.{name:0>16}")
}

#[tokio::test]
async fn repeated_write_takes_effect_once() {
    let cluster = TestCluster::with_kv2("secret").await;
    let (root, node) = (&cluster.root, &cluster.node);
    let key = new_key(&cluster, "a");
    let cas = json!({ "data": { "a": 1 }, "options": { "cas": 0 } });
    let write = || (Write, "secret/data/a", cas.clone());
    // The first attempt has no answer, although it took effect.
    cluster.replica.lose_next_answer();
    let lost = send(node, root, &key, write()).await;
    assert!(matches!(lost, Err(Refusal::Commit(_))));
    for node in [node, &cluster.other] {
        assert_eq!(version(send(node, root, &key, write()).await), 1);
    }
    // Another key, another token or another request is another write.
    let write = || (Write, "secret/data/a", json!({ "data": { "a": 2 } }));
    assert_eq!(version(send(node, root, &key, write()).await), 2);
    let other = new_key(&cluster, "b");
    assert_eq!(version(send(node, root, &other, write()).await), 3);
    let writer = r#"path "secret/*" { capabilities = ["create", "update"] }"#;
    let token = cluster.token_with(writer).await;
    assert_eq!(version(send(node, &token, &other, write()).await), 4);
    assert_eq!(version(send(node, root, &other, write()).await), 3);
    let delete = || (Delete, "secret/data/a", json!({}));
    for _ in 0..2 {
        assert!(expect_ok(send(node, root, &other, delete()).await).data.is_none());
    }
}

#[tokio::test]
async fn attempts_at_the_same_time_take_effect_once() {
    let cluster = TestCluster::with_kv2("secret").await;
    let (root, node) = (&cluster.root, &cluster.node);
    let key = new_key(&cluster, "a");
    let write = || (Write, "secret/data/a", json!({ "data": { "a": 1 } }));
    // While the first attempt is on its way, another client writes and the second attempt arrives at another node.
    let (other, token, second) = (Arc::clone(&cluster.other), root.clone(), key.clone());
    let body = write();
    cluster.replica.before_next_proposal(async move {
        other.post(&token, "secret/data/a", json!({ "data": { "b": 2 } })).await;
        assert_eq!(version(send(&other, &token, &second, body).await), 2);
    });
    assert_eq!(version(send(node, root, &key, write()).await), 2);
    let metadata = cluster.data("secret/metadata/a").await;
    assert_eq!(metadata["current_version"], 2);
}

#[tokio::test]
async fn idempotency_key_is_refused_where_it_has_no_effect() {
    let cluster = TestCluster::open().await;
    let write = || (Write, "kv/a", json!({ "a": 1 }));
    for key in ["x", "djE6aGY6NDI6NDI6.short"] {
        let refused = send(&cluster.node, &cluster.root, key, write()).await;
        assert!(matches!(refused, Err(Refusal::Invalid(_))), "{key}");
    }
    // Each attempt has a token of its own, so a repeated one would be another write.
    let key = new_key(&cluster, "a");
    let adjust = |incoming: &mut Incoming| {
        let headers = &mut incoming.client.headers;
        headers.insert("idempotency-key", key.parse().unwrap());
        incoming.client.inline_auth = InlineAuth::Caller;
    };
    let (operation, path, body) = write();
    let refused = cluster.node.adjusted(&cluster.root, operation, path, body, adjust).await;
    assert!(matches!(refused.result, Err(Refusal::Invalid(_))));
    let future = format!("{}.{:0>16}", index::encode(1_000_000), "a");
    let refused = send(&cluster.node, &cluster.root, &future, write()).await;
    assert!(matches!(refused, Err(Refusal::Behind)));
}

fn policy(operation: Operation) -> (Operation, &'static str, Json) {
    let rules = json!({ "policy": r#"path "a" { capabilities = ["read"] }"# });
    (operation, "sys/policies/acl/p", if operation == Write { rules } else { json!({}) })
}

#[tokio::test]
async fn abandoned_attempt_does_not_undo_a_later_write() {
    // The repeated deletion finds nothing to delete.
    for (abandoned, later) in [(Write, Delete), (Delete, Write)] {
        for attempt in ["", " repeated"] {
            let cluster = TestCluster::open().await;
            let (root, node, key) = (&cluster.root, &cluster.node, new_key(&cluster, "a"));
            expect_ok(
                send(&cluster.other, root, &format!("{key}{attempt}"), policy(abandoned)).await,
            );
            expect_ok(send(node, root, &new_key(&cluster, "b"), policy(later)).await);
            drop(send(node, root, &format!("{key} first"), policy(abandoned)).await);
            assert_eq!(cluster.read("sys/policies/acl/p").await.is_ok(), later == Write);
        }
    }
}

#[tokio::test]
async fn refusal_of_a_repetition_is_final() {
    let cluster = TestCluster::open().await;
    let (node, key) = (&cluster.node, new_key(&cluster, "a"));
    let token = cluster.token_on(node, json!({ "policies": ["w"] })).await;
    let (first, repeated) = (format!("{key} first"), format!("{key} repeated"));
    let proposals = cluster.replica.proposals();
    expect_denied(send(node, &token, &first, policy(Write)).await);
    expect_text(send(node, "stranger", &repeated, policy(Write)).await, "cannot be repeated");
    assert_eq!(cluster.replica.proposals(), proposals);
    expect_denied(send(node, &token, &repeated, policy(Write)).await);
    cluster.policy_on(node, "w", r#"path "sys/*" { capabilities = ["create", "update"] }"#).await;
    expect_text(send(node, &token, &first, policy(Write)).await, "is used up");
}

#[tokio::test]
async fn only_the_attempt_that_took_effect_has_its_response() {
    let cluster = TestCluster::open().await;
    let (root, node, key) = (&cluster.root, &cluster.node, new_key(&cluster, "a"));
    let create = || (Write, "auth/token/create", json!({}));
    let (other, token, same) = (Arc::clone(&cluster.other), root.clone(), key.clone());
    cluster.replica.before_next_proposal(async move {
        assert!(expect_ok(send(&other, &token, &same, create()).await).auth.is_some());
    });
    for _ in 0..2 {
        expect_text(send(node, root, &key, create()).await, "was applied");
    }
}

#[tokio::test]
async fn write_cannot_commit_after_its_deadline() {
    for (time_ms, is_written) in [(5_000, false), (5_001, true)] {
        let cluster = TestCluster::open().await;
        let now_ms = cluster.data("sys/leader").await["cluster_time_ms"].as_u64().unwrap();
        let key = format!("{} first {}", new_key(&cluster, "a"), now_ms + time_ms);
        let replica = Arc::clone(&cluster.replica);
        cluster.replica.before_next_proposal(async move { replica.set_time_ms(now_ms + 5_000) });
        let result = send(&cluster.node, &cluster.root, &key, policy(Write)).await;
        assert_eq!(result.is_ok(), is_written);
        assert_eq!(cluster.read("sys/policies/acl/p").await.is_ok(), is_written);
    }
}

#[tokio::test]
async fn node_action_is_not_repeated() {
    let cluster = TestCluster::open().await;
    let (root, node, key) = (&cluster.root, &cluster.node, new_key(&cluster, "a"));
    let seal = || (Write, "sys/seal", json!({}));
    expect_text(send(node, root, &format!("{key} repeated"), seal()).await, "cannot be repeated");
    expect_ok(send(node, root, &format!("{key} first"), seal()).await);
}

#[tokio::test]
async fn deadline_without_a_key_is_refused() {
    let cluster = TestCluster::open().await;
    let adjust = |incoming: &mut Incoming| {
        drop(incoming.client.headers.insert("x-holdfast-deadline", 0.into()))
    };
    let (operation, path, body) = policy(Write);
    let answer = cluster.node.adjusted(&cluster.root, operation, path, body, adjust).await;
    expect_text(answer.result, "is required with");
}

async fn now_ms(cluster: &TestCluster) -> u64 {
    let leader = cluster.data("sys/leader").await;
    leader["cluster_time_ms"].as_u64().unwrap()
}

#[tokio::test]
async fn repeatable_route_runs_again_under_any_path() {
    let cluster = cluster_with_accounts("repeatable").await;
    let id = expect_ok(cluster.read("db/creds/dev").await).lease.unwrap().lease_id;
    cluster.post("sys/namespaces/team", json!({})).await;
    let token = cluster.post("team/auth/token/create", json!({ "ttl": "1h" })).await;
    let token = token.auth.unwrap().client_token;
    for (path, body) in [
        ("sys/leases/renew".to_owned(), json!({ "lease_id": id })),
        (format!("sys/renew/{id}"), json!({})),
        ("team/auth/token/renew".to_owned(), json!({ "token": token })),
        (format!("sys/leases/revoke/{id}"), json!({})),
        ("sys/leases/revoke-prefix/db".to_owned(), json!({})),
    ] {
        let key = new_key(&cluster, "a");
        for attempt in ["", " repeated"] {
            let key = format!("{key}{attempt}");
            expect_ok(send(&cluster.node, &cluster.root, &key, (Write, &path, body.clone())).await);
        }
    }
    assert_eq!(with_system("repeatable", |system| system.accounts.len()), 0);
}

#[tokio::test]
async fn deadline_is_checked_before_another_system_is_changed() {
    let cluster = cluster_with_accounts("deadline").await;
    let (root, node) = (&cluster.root, &cluster.node);
    let id = expect_ok(cluster.read("db/creds/dev").await).lease.unwrap().lease_id;
    let (key, now_ms) = (new_key(&cluster, "a"), now_ms(&cluster).await);
    let renew = || (Write, "sys/leases/renew", json!({ "lease_id": id }));
    let revoke = (Write, "sys/leases/revoke", json!({ "lease_id": id }));
    for request in [renew(), revoke, (Read, "db/creds/dev", json!({}))] {
        let late = send(node, root, &format!("{key} first {now_ms}"), request).await;
        expect_text(late, "past its deadline");
    }
    let malformed = send(node, root, &format!("{key} first soon"), renew()).await;
    expect_text(malformed, "X-Holdfast-Deadline");
    let changes = || with_system("deadline", |it| (it.extended, it.accounts.len()));
    assert_eq!(changes(), (0, 1));
    // A deadline that passes after the change does not leave the renewal half done.
    let replica = Arc::clone(&cluster.replica);
    let pass = async move { replica.set_time_ms(now_ms + 10) };
    cluster.replica.before_next_proposal(pass);
    expect_ok(send(node, root, &format!("{key} first {}", now_ms + 5), renew()).await);
    assert_eq!(changes(), (1, 1));
}

#[tokio::test]
async fn repeatable_write_cannot_commit_after_its_deadline() {
    let cluster = cluster_with_accounts("commit-late").await;
    let id = expect_ok(cluster.read("db/creds/dev").await).lease.unwrap().lease_id;
    let now_ms = now_ms(&cluster).await;
    let replica = Arc::clone(&cluster.replica);
    let pass = async move { replica.set_time_ms(now_ms + 10) };
    cluster.replica.before_next_proposal(pass);
    let key = format!("{} first {}", new_key(&cluster, "a"), now_ms + 5);
    let revoke = (Write, "sys/leases/revoke", json!({ "lease_id": id }));
    expect_text(send(&cluster.node, &cluster.root, &key, revoke).await, "past its deadline");
    assert_eq!(with_system("commit-late", |it| it.accounts.len()), 1);
}

#[tokio::test]
async fn node_action_does_not_ignore_a_deadline() {
    let cluster = TestCluster::open().await;
    let (key, now_ms) = (new_key(&cluster, "a"), now_ms(&cluster).await);
    let seal = || (Write, "sys/seal", json!({}));
    let late = send(&cluster.node, &cluster.root, &format!("{key} first {now_ms}"), seal()).await;
    expect_text(late, "past its deadline");
    let adjust = |incoming: &mut Incoming| {
        let headers = &mut incoming.client.headers;
        headers.insert("idempotency-key", key.parse().unwrap());
        headers.insert("x-holdfast-deadline", (now_ms + 5_000).into());
    };
    let answer = cluster.node.adjusted(&cluster.root, Write, "sys/seal", json!({}), adjust).await;
    expect_text(answer.result, "cannot be enforced");
    expect_ok(cluster.read("sys/mounts").await);
}
