//! Tests of writes that scan: on a lagging node, and with a row that is added between the scan and the commit.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_access::tokens;
use holdfast_barrier::{CommitError, Name, ScanGuard, TxnError};
use holdfast_contract::{Lease, LeaseState, mounts};
use holdfast_fixture::{
    Delete, MINUTE_MS, TestCluster, Write, accounts, cluster_with_accounts, expect_denied,
    expect_ok, expect_text, lead_until,
};
use holdfast_lease::{LeaseId, leases};
use holdfast_types::{Class, NamespaceId};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const ROOT: NamespaceId = NamespaceId::ROOT;
const SOON: Duration = Duration::from_secs(5);
const USER: &str = r#"path "db/creds/*" { capabilities = ["read"] }
path "auth/token/create" { capabilities = ["update"] }"#;

async fn child_of(cluster: &TestCluster, token: &str) -> String {
    let reply = cluster.other.post(token, "auth/token/create", json!({})).await;
    reply.auth.unwrap().client_token.to_string()
}

#[tokio::test]
async fn write_after_a_stale_scan_cannot_commit() {
    let cluster = TestCluster::open().await;
    let barrier = cluster.node.0.barrier();
    let mut txn = barrier.begin_local().unwrap();
    let name = Name::new(ROOT, Class::Config).with("test");
    txn.list(&name, ScanGuard::PointInTime).unwrap();
    txn.put(&name, Vec::new().into()).unwrap();
    let refused = barrier.commit(txn, SOON).await;
    assert!(matches!(refused, Err(CommitError::Txn(TxnError::Invariant(_)))));
}

#[tokio::test]
async fn everyday_writes_need_no_read_index() {
    let cluster = TestCluster::with_kv2("two").await;
    cluster.enable_method("approle").await;
    cluster.post("auth/approle/role/a", json!({ "role_id": "a" })).await;
    let secret = cluster.post("auth/approle/role/a/secret-id", json!({})).await;
    let login = json!({ "role_id": "a", "secret_id": secret.data.unwrap()["secret_id"] });
    let before = cluster.replica.read_rounds();
    for _ in 0..2 {
        cluster.post("kv/a", json!({ "v": 1 })).await;
        cluster.post("two/data/a", json!({ "data": { "v": 1 } })).await;
        cluster.node.post("", "auth/approle/login", login.clone()).await;
        expect_ok(cluster.delete("two/data/a").await);
        let token = cluster.token(json!({})).await;
        cluster.post("auth/token/revoke", json!({ "token": token })).await;
    }
    assert_eq!(cluster.replica.read_rounds(), before);
}

#[tokio::test]
async fn revocation_ends_what_a_token_got_just_before_its_commit() {
    for route in ["revoke", "revoke-orphan"] {
        let cluster = cluster_with_accounts(route).await;
        let token = cluster.token_with(USER).await;
        let child = child_of(&cluster, &token).await;
        let (other, users) = (Arc::clone(&cluster.other), [token.clone(), child]);
        cluster.replica.set_lagging(true);
        cluster.replica.before_next_proposal(async move {
            for user in users {
                expect_ok(other.read(&user, "db/creds/dev").await);
            }
            assert_eq!(accounts(route), 2);
        });
        cluster.post(&format!("auth/token/{route}"), json!({ "token": token })).await;
        cluster.other.lead().await;
        assert_eq!(accounts(route), usize::from(route == "revoke-orphan"));
    }
}

#[tokio::test]
async fn leader_finishes_a_revocation_whose_node_crashed_after_the_mark() {
    let cluster = cluster_with_accounts("marked").await;
    let token = cluster.token_with(USER).await;
    expect_ok(cluster.node.read(&token, "db/creds/dev").await);
    let crashed = cluster.replica.crash_at(1, false);
    tokio::select! {
        _ = cluster.write("auth/token/revoke", json!({ "token": token })) => panic!("no crash"),
        reached = crashed => reached.unwrap(),
    }
    expect_denied(cluster.other.read(&token, "db/creds/dev").await);
    cluster.other.lead().await;
    assert_eq!(accounts("marked"), 0);
}

#[tokio::test]
async fn expiry_ends_a_lease_that_was_evaluated_before_it() {
    let cluster = cluster_with_accounts("late").await;
    let token = cluster.token(json!({ "ttl": "10s" })).await;
    let mut late = cluster.other.0.barrier().begin_local().unwrap();
    let key = tokens::key(&late, &token);
    assert!(tokens::is_valid(&mut late, &key).unwrap());
    let mut lease = lease_of(&key);
    leases::store(&mut late, ROOT, &mut lease, Some(u64::MAX)).unwrap();
    cluster.set_time_ms(2 * MINUTE_MS).await;
    let other = Arc::clone(&cluster.other);
    cluster.replica.before_next_proposal(async move {
        other.0.barrier().commit(late, SOON).await.unwrap();
    });
    cluster.node.0.leader_round().await.unwrap();
    assert_eq!(state_of(&cluster, &key), Some(LeaseState::Revoking));
}

fn lease_of(owner: &str) -> Lease {
    let mut lease =
        Lease::new(mounts::SYSTEM, format!("of{owner}"), owner.to_owned(), String::new());
    (lease.state, lease.expires_ms) = (LeaseState::Active, u64::MAX);
    lease
}

fn state_of(cluster: &TestCluster, owner: &str) -> Option<LeaseState> {
    let mut txn = cluster.other.0.barrier().begin_local().unwrap();
    leases::load(&mut txn, ROOT, &LeaseId::of(&lease_of(owner))).unwrap().map(|lease| lease.state)
}

#[tokio::test]
async fn leader_sweeps_only_the_leases_of_deleted_tokens() {
    let cluster = cluster_with_accounts("stranded").await;
    let token = cluster.token_with(USER).await;
    for user in [&token, &child_of(&cluster, &token).await, &cluster.root] {
        expect_ok(cluster.node.read(user, "db/creds/dev").await);
    }
    let barrier = cluster.node.0.barrier();
    let mut txn = barrier.begin_local().unwrap();
    txn.delete(&Name::new(ROOT, Class::Token).with(tokens::key(&txn, &token))).unwrap();
    // A migrated lease, and those of batch tokens without a parent token.
    let without_token = ["no token", "", "mount 1"];
    for owner in without_token {
        leases::store(&mut txn, ROOT, &mut lease_of(owner), Some(u64::MAX)).unwrap();
    }
    barrier.commit(txn, SOON).await.unwrap();
    lead_until(&cluster, || accounts("stranded") <= 1).await;
    cluster.other.lead().await;
    assert_eq!(accounts("stranded"), 1);
    for owner in without_token {
        assert_eq!(state_of(&cluster, owner), Some(LeaseState::Active));
    }
}

#[tokio::test]
async fn namespace_is_not_deleted_above_a_concurrent_child() {
    let cluster = TestCluster::with_namespace("a").await;
    cluster.meanwhile("a/sys/namespaces/b", json!({}));
    expect_text(cluster.delete("sys/namespaces/a").await, "contains other namespaces");
}

#[tokio::test]
async fn concurrent_claims_of_one_text_conflict() {
    let cluster = TestCluster::open().await;
    let barrier = cluster.node.0.barrier();
    let [first, same, other] = ["app", "APP", "web"].map(|text| {
        let mut txn = barrier.begin_local().unwrap();
        txn.claim(&Name::new(ROOT, Class::Config).with("test"), text).unwrap();
        txn
    });
    barrier.commit(first, SOON).await.unwrap();
    assert_eq!(barrier.commit(same, SOON).await, Err(CommitError::Conflict));
    barrier.commit(other, SOON).await.unwrap();
}

#[tokio::test]
async fn lagging_node_signs_a_crl_with_every_acknowledged_revocation() {
    let cluster = TestCluster::with_engines(&["pki"]).await;
    cluster
        .post("pki/root/generate/internal", json!({ "common_name": "ca", "key_type": "ec" }))
        .await;
    cluster.post("pki/config/crl", json!({ "auto_rebuild": true })).await;
    cluster
        .post("pki/roles/a", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" }))
        .await;
    let issued = cluster.post_data("pki/issue/a", json!({ "common_name": "a" })).await;
    let serial = issued["serial_number"].as_str().unwrap();
    cluster.replica.set_lagging(true);
    cluster.other.post(&cluster.root, "pki/revoke", json!({ "serial_number": serial })).await;
    cluster.post("pki/crl/rotate", json!({})).await;
    let crl = cluster.data("pki/cert/crl").await;
    let lines = crl["certificate"].as_str().unwrap().lines();
    let encoded: String = lines.filter(|line| !line.starts_with('-')).collect();
    assert!(hex::encode(STANDARD.decode(encoded).unwrap()).contains(&serial.replace(':', "")));
}

#[tokio::test]
async fn later_child_namespace_conflicts_only_if_it_loses_its_sibling() {
    let cluster = TestCluster::with_namespace("a").await;
    cluster.post("a/sys/namespaces/b", json!({})).await;
    for (operation, path, own, proposals) in
        [(Write, "a/sys/namespaces/c", "d", 1), (Delete, "a/sys/namespaces/b", "e", 2)]
    {
        let (other, root) = (Arc::clone(&cluster.other), cluster.root.clone());
        cluster.replica.before_next_proposal(async move {
            expect_ok(other.call(&root, operation, path, json!({})).await);
        });
        let before = cluster.replica.proposals();
        cluster.post(&format!("a/sys/namespaces/{own}"), json!({})).await;
        assert_eq!(cluster.replica.proposals() - before, proposals);
    }
}
