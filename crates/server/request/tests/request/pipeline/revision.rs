//! The cache of callers' policies, and the revision that a write asserts in place of them.

use holdfast_fixture::{TestCluster, expect_denied, expect_ok};
use holdfast_machine::{Command, REVISION, Replica as _, Transaction};
use serde_json::json;
use std::sync::Arc;

const GRANT: &str = r#"path "kv/*" { capabilities = ["create", "read", "update"] }
path "secret/*" { capabilities = ["create", "read", "update"] }"#;
const DENY: &str = r#"path "kv/*" { capabilities = ["deny"] }"#;

/// Lets the revision become old enough to be asserted.
fn pass_entries(cluster: &TestCluster) {
    for _ in 0..100 {
        let tick = Command::Tick { proposed_at_ms: 0 };
        cluster.replica.commit_elsewhere(tick);
    }
}

fn last_transaction(cluster: &TestCluster) -> Transaction {
    let mut log = cluster.replica.read_log(0, usize::MAX).unwrap().unwrap();
    log.transactions.pop().unwrap().1
}

fn asserts_revision(txn: &Transaction) -> bool {
    txn.asserts.iter().any(|(key, _)| key == REVISION)
}

/// Each byte of an entry is written four times on every node.
#[tokio::test]
async fn log_entry_is_small_with_any_number_of_policies() {
    let cluster = TestCluster::with_kv2("secret").await;
    let names: Vec<String> = (0..20).map(|number| format!("p{number}")).collect();
    for name in &names {
        cluster.policy(name, GRANT).await;
    }
    pass_entries(&cluster);
    for names in [&names[..1], &names] {
        let token = cluster.token(json!({ "policies": names })).await;
        for _ in 0..11 {
            let body = json!({ "data": { "v": "x".repeat(256) } });
            cluster.node.post(&token, "secret/data/app/one", body).await;
        }
        let txn = last_transaction(&cluster);
        assert!(asserts_revision(&txn));
        assert_eq!(txn.writes.len(), 3);
        let bytes = Command::Transaction(txn).to_bytes().len();
        assert!(bytes <= 1_650, "{bytes} bytes with {} policies", names.len());
    }
}

#[tokio::test]
async fn every_change_of_a_policy_reaches_a_caller_whose_policies_are_cached() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/a", json!({ "v": 1 })).await;
    let token = cluster.token(json!({ "policies": ["first", "second"] })).await;
    let read = || cluster.node.read(&token, "kv/a");
    expect_denied(read().await);
    cluster.policy_on(&cluster.other, "first", GRANT).await;
    expect_ok(read().await);
    cluster.policy_on(&cluster.other, "second", DENY).await;
    expect_denied(read().await);
    expect_ok(cluster.delete("sys/policies/acl/second").await);
    expect_ok(read().await);
    cluster.policy_on(&cluster.other, "first", DENY).await;
    expect_denied(read().await);
}

/// Both while each policy is asserted, and when the revision is.
#[tokio::test]
async fn node_that_is_behind_does_not_write_with_cached_policies() {
    for is_quiet in [false, true] {
        let cluster = TestCluster::open().await;
        let token = cluster.token_with(GRANT).await;
        if is_quiet {
            pass_entries(&cluster);
        }
        cluster.node.post(&token, "kv/a", json!({ "v": 1 })).await;
        assert_eq!(asserts_revision(&last_transaction(&cluster)), is_quiet);
        cluster.replica.set_lagging(true);
        cluster.policy_on(&cluster.other, "only", DENY).await;
        expect_denied(cluster.node.write(&token, "kv/a", json!({ "v": 2 })).await);
        assert_eq!(cluster.data("kv/a").await["v"], 1);
    }
}

#[tokio::test]
async fn change_of_another_policy_delays_a_write_only_once() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(GRANT).await;
    pass_entries(&cluster);
    let (other, root) = (Arc::clone(&cluster.other), cluster.root.clone());
    let replica = Arc::clone(&cluster.replica);
    cluster.replica.before_next_proposal(async move {
        other.post(&root, "sys/policies/acl/unused", json!({ "policy": DENY })).await;
        for _ in 0..100 {
            replica.commit_elsewhere(Command::Tick { proposed_at_ms: 0 });
        }
    });
    cluster.node.post(&token, "kv/a", json!({ "v": 1 })).await;
    assert!(!asserts_revision(&last_transaction(&cluster)));
    assert_eq!(cluster.data("kv/a").await["v"], 1);
}

#[tokio::test]
async fn namespaces_do_not_share_cached_policies_of_the_same_name() {
    let cluster = TestCluster::with_namespace("team").await;
    cluster.post("team/sys/mounts/kv", json!({ "type": "kv" })).await;
    let tenant = cluster
        .post_auth("team/auth/token/create", json!({ "policies": ["only"] }))
        .await
        .client_token;
    let token = cluster.token_with(GRANT).await;
    cluster.node.post(&token, "kv/a", json!({ "v": 1 })).await;
    expect_denied(cluster.node.write(&tenant, "team/kv/a", json!({ "v": 1 })).await);
}
