//! Tests of freshness, conflicts, unknown outcomes and outages.

use holdfast_barrier::{CommitError, Environment, Freshness, SystemEnvironment};
use holdfast_contract::Refusal;
use holdfast_fixture::{
    Delete, List, Read, TestCluster, Write, expect_denied, expect_not_found, expect_ok,
    expect_refusal, expect_unavailable,
};
use holdfast_machine::testing::Step;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

const ALL_OF_KV: &str = r#"path "kv/*" { capabilities = ["create", "read", "update", "delete", "list"] }
path "sys/seal" { capabilities = ["update", "sudo"] }
path "sys/step-down" { capabilities = ["update", "sudo"] }
path "sys/metrics" { capabilities = ["read"] }
path "sys/ha-status" { capabilities = ["read"] }
path "sys/key-status" { capabilities = ["read"] }"#;

#[tokio::test]
async fn lagging_node_accepts_newly_created_token() {
    let cluster = TestCluster::open().await;
    cluster.replica.set_lagging(true);
    cluster.policy_on(&cluster.other, "kv", ALL_OF_KV).await;
    let token = cluster.token_on(&cluster.other, json!({ "policies": ["kv"] })).await;
    cluster.node.post(&token, "kv/a", json!({ "v": 1 })).await;
    cluster.other.post(&cluster.root, "kv/b", json!({ "v": 2 })).await;
    assert_eq!(cluster.node.data(&token, "kv/b").await["v"], json!(2));
    // The lagging node does not have this record yet. A delete that finds nothing is evaluated again on current state.
    cluster.other.post(&cluster.root, "kv/c", json!({ "v": 3 })).await;
    expect_ok(cluster.node.delete(&token, "kv/c").await);
    expect_not_found(cluster.other.read(&cluster.root, "kv/c").await);
}

#[tokio::test]
async fn lagging_node_rejects_revoked_token() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(ALL_OF_KV).await;
    cluster.node.post(&token, "kv/a", json!({ "v": 1 })).await;
    for body in [json!({ "token": token })] {
        cluster.replica.set_lagging(true);
        cluster.other.post(&cluster.root, "auth/token/revoke", body).await;
    }
    expect_denied(cluster.node.write(&token, "kv/a", json!({ "v": 2 })).await);
    expect_denied(cluster.node.read(&token, "kv/a").await);
    assert_eq!(cluster.data("kv/a").await["v"], json!(1));
}

#[tokio::test]
async fn lagging_node_applies_changed_policy_to_writes() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(ALL_OF_KV).await;
    cluster.replica.set_lagging(true);
    let nothing = r#"path "other/*" { capabilities = ["read"] }"#;
    cluster.policy_on(&cluster.other, "only", nothing).await;
    expect_denied(cluster.node.write(&token, "kv/a", json!({ "v": 2 })).await);
}

#[tokio::test]
async fn lagging_node_rejects_revoked_token_for_node_actions() {
    for (operation, path) in [
        (Write, "sys/step-down"),
        (Read, "sys/metrics"),
        (Read, "sys/ha-status"),
        (Read, "sys/key-status"),
        (Write, "sys/seal"),
    ] {
        let cluster = TestCluster::open().await;
        let token = cluster.token_with(ALL_OF_KV).await;
        expect_ok(cluster.node.read(&token, "sys/metrics").await);
        cluster.replica.set_lagging(true);
        cluster.other.post(&cluster.root, "auth/token/revoke", json!({ "token": token })).await;
        expect_denied(cluster.node.call(&token, operation, path, json!({})).await);
        assert!(!cluster.node.0.barrier().is_sealed(), "{path}");
    }
}

#[tokio::test]
async fn status_routes_work_without_a_leader() {
    let cluster = TestCluster::open_at(SystemEnvironment.wall_ms()).await;
    let token = cluster.token_with(ALL_OF_KV).await;
    cluster.replica.set_available(false);
    for path in ["sys/metrics", "sys/ha-status"] {
        expect_ok(cluster.node.read(&token, path).await);
    }
    for path in ["sys/metrics", "sys/ha-status"] {
        expect_denied(cluster.node.read("unknown", path).await);
    }
    expect_unavailable(cluster.node.write(&token, "sys/seal", json!({})).await);
    assert!(!cluster.node.0.barrier().is_sealed());
    expect_unavailable(cluster.read("sys/storage/raft/snapshot").await);

    // The metrics count what failed before its mount was found.
    expect_refusal(cluster.node.read(&token, "kv/a").await);
    let text = cluster.node.metrics(&cluster.root).await;
    let failed = r#"class="unknown",mount_type="none",operation="read",outcome="unavailable""#;
    assert!(text.contains(failed), "{text}");
}

#[tokio::test]
async fn request_is_evaluated_again_after_a_conflict() {
    let cluster = TestCluster::with_kv2("versions").await;
    let body = json!({ "data": { "by": "other" } });
    cluster.meanwhile("versions/data/a", body);
    let body = json!({ "data": { "by": "node" } });
    assert_eq!(cluster.post_data("versions/data/a", body).await["version"], json!(2));
    let text = cluster.node.metrics(&cluster.root).await;
    assert!(text.contains("holdfast_conflicts_total 1"), "{text}");
}

#[tokio::test]
async fn token_revoked_before_commit_is_rejected() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(ALL_OF_KV).await;
    let (other, root, body) =
        (Arc::clone(&cluster.other), cluster.root.clone(), json!({ "token": token }));
    cluster.replica.before_next_proposal(async move {
        other.post(&root, "auth/token/revoke", body).await;
    });
    expect_denied(cluster.node.write(&token, "kv/a", json!({ "v": 1 })).await);
    expect_not_found(cluster.read("kv/a").await);
}

#[tokio::test]
async fn expired_token_cannot_write_on_a_lagging_node() {
    let cluster = TestCluster::open().await;
    cluster.policy("kv", ALL_OF_KV).await;
    let token = cluster.token(json!({ "policies": ["kv"], "ttl": "60s" })).await;
    cluster.replica.set_lagging(true);
    cluster.replica.set_age_ms(120_000);
    cluster.set_time_ms(120_000).await;
    // The token's records still exist, so the commit alone would not detect the expiry.
    expect_denied(cluster.node.write(&token, "kv/a", json!({ "v": 1 })).await);
}

#[tokio::test]
async fn responses_report_maximum_age_of_state() {
    let cluster = TestCluster::open().await;
    let read = async |freshness| {
        cluster.replica.set_age_ms(120_000);
        cluster.node.answer(&cluster.root, Read, "kv/absent", json!({}), freshness).await.age_ms
    };
    // The local state is too old, so the node asks the leader first.
    let bounded = read(Freshness::BoundedMs(2_000)).await;
    assert!(bounded.is_some_and(|age_ms| age_ms <= 2_000), "{bounded:?}");
    let stale = read(Freshness::Stale).await;
    assert!(stale.is_some_and(|age_ms| age_ms >= 120_000), "{stale:?}");
    assert_eq!(read(Freshness::Linearizable).await, None);
}

#[tokio::test]
async fn response_for_deleted_version_has_an_index() {
    let cluster = TestCluster::with_kv2("versions").await;
    let path = "versions/data/a";
    cluster.post(path, json!({ "data": { "v": 1 } })).await;
    expect_ok(cluster.delete(path).await);
    let answer =
        cluster.node.answer(&cluster.root, Read, path, json!({}), Freshness::Linearizable).await;
    assert!(matches!(answer.result, Err(Refusal::Gone(_))));
    assert!(answer.index.is_some());
}

#[tokio::test]
async fn seal_that_was_not_committed_reports_unknown_outcome() {
    let cluster = TestCluster::open().await;
    for _attempt in ["with a transcript", "without"] {
        let replica = Arc::clone(&cluster.replica);
        let refuse = async move { replica.refuse_next_proposal() };
        cluster.replica.before_next(Step::Propose, refuse);
    }
    let refusal = expect_refusal(cluster.write("sys/seal", json!({})).await);
    assert!(matches!(refusal, Refusal::Commit(CommitError::Unknown(_))), "{refusal}");
    // The node itself is sealed anyway.
    let answer = cluster.read("kv/a").await;
    assert!(matches!(answer, Err(Refusal::Sealed)));
}

#[tokio::test]
async fn lost_commit_response_reports_unknown_outcome() {
    let cluster = TestCluster::open().await;
    cluster.replica.lose_next_answer();
    let refusal = expect_refusal(cluster.write("kv/a", json!({ "v": 1 })).await);
    assert!(matches!(refusal, Refusal::Commit(CommitError::Unknown(_))), "{refusal}");
    assert_eq!(cluster.data("kv/a").await["v"], json!(1));
}

#[tokio::test]
async fn write_that_was_not_proposed_can_be_retried() {
    let cluster = TestCluster::open().await;
    cluster.replica.refuse_next_proposal();
    let call = || cluster.write("kv/a", json!({ "v": 1 }));
    let refusal = expect_refusal(call().await);
    assert!(matches!(refusal, Refusal::Commit(CommitError::Unavailable(_))), "{refusal}");
    expect_not_found(cluster.read("kv/a").await);
    expect_ok(call().await);
}

#[tokio::test]
async fn status_routes_need_a_leader_after_an_hour() {
    let cluster = TestCluster::open().await;
    let two_hours_ms = 2 * 60 * 60 * 1000;
    let time_ms = SystemEnvironment.wall_ms() - two_hours_ms;
    cluster.set_time_ms(time_ms).await;
    cluster.replica.set_available(false);
    expect_unavailable(cluster.read("sys/ha-status").await);
}

#[tokio::test]
async fn without_a_leader_only_stale_reads_succeed() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/a", json!({ "v": 1 })).await;
    cluster.set_time_ms(SystemEnvironment.wall_ms()).await;
    cluster.replica.set_available(false);
    let started = Instant::now();
    for (operation, path) in [(Read, "kv/a"), (List, "kv"), (Write, "kv/a"), (Delete, "kv/never")] {
        let body = json!({ "v": 2 });
        let refusal = expect_refusal(cluster.node.call(&cluster.root, operation, path, body).await);
        let unavailable = matches!(
            refusal,
            Refusal::Unavailable(_) | Refusal::Commit(CommitError::Unavailable(_))
        );
        assert!(unavailable, "{path}: {refusal}");
    }
    assert!(started.elapsed() < Duration::from_secs(1));
    let stale = cluster.node.answer(&cluster.root, Read, "kv/a", json!({}), Freshness::Stale).await;
    assert!(stale.index.is_some());
    assert_eq!(expect_ok(stale.result).data.unwrap()["v"], json!(1));
}

#[tokio::test]
async fn read_at_unreached_index_reports_behind() {
    let cluster = TestCluster::open().await;
    let far = Freshness::AtLeast(1_000_000);
    let answer = cluster.node.answer(&cluster.root, Read, "kv/a", json!({}), far).await;
    assert!(matches!(expect_refusal(answer.result), Refusal::Behind));
    assert_eq!(answer.index, None);
}

#[tokio::test]
async fn read_at_index_of_a_write_sees_the_write() {
    let cluster = TestCluster::open().await;
    cluster.replica.set_lagging(true);
    let written = cluster
        .other
        .answer(&cluster.root, Write, "kv/a", json!({ "v": 1 }), Freshness::Linearizable)
        .await;
    let seen = Freshness::AtLeast(written.index.unwrap());
    let read = cluster.node.answer(&cluster.root, Read, "kv/a", json!({}), seen).await;
    assert_eq!(expect_ok(read.result).data.unwrap()["v"], json!(1));
    assert!(read.index >= written.index);
}

#[tokio::test]
async fn sealed_nodes_reject_requests_until_unsealed() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/seal", json!({})).await;
    for node in [&cluster.node, &*cluster.other] {
        for operation in [Read, Write, List, Delete] {
            let refusal =
                expect_refusal(node.call(&cluster.root, operation, "kv/a", json!({})).await);
            assert!(matches!(refusal, Refusal::Sealed), "{refusal}");
        }
    }
    cluster.node.unseal(&cluster.share).await;
    expect_not_found(cluster.read("kv/a").await);
}

#[tokio::test]
async fn failed_requests_consume_token_uses() {
    let cluster = TestCluster::open().await;
    cluster.policy("kv", ALL_OF_KV).await;
    for (operation, path) in [
        (Read, "kv/missing"),
        (Read, "elsewhere/denied"),
        (Write, "kv"),
        (Read, "sys/metrics"),
        (List, "kv"),
    ] {
        let token = cluster.token(json!({ "policies": ["kv"], "num_uses": 2 })).await;
        for _ in 0..2 {
            let _answer = cluster.node.call(&token, operation, path, json!({})).await;
        }
        expect_denied(cluster.node.read(&token, "sys/metrics").await);
        missing_token(&cluster, &token).await;
    }
}

/// Checks that a lookup of the token fails.
async fn missing_token(cluster: &TestCluster, token: &str) {
    expect_denied(cluster.write("auth/token/lookup", json!({ "token": token })).await);
}

#[tokio::test]
async fn conflict_consumes_only_one_token_use() {
    let cluster = TestCluster::open().await;
    cluster.policy("kv", ALL_OF_KV).await;
    let token = cluster.token(json!({ "policies": ["kv"], "num_uses": 2 })).await;
    cluster.meanwhile("kv/a", json!({ "by": "other" }));
    cluster.node.post(&token, "kv/a", json!({ "by": "node" })).await;
    assert_eq!(cluster.node.data(&token, "kv/a").await["by"], json!("node"));
    expect_denied(cluster.node.read(&token, "kv/a").await);
}

/// Every request allocates, moves and wipes its future. Box a new branch that is large and rare.
#[test]
fn future_of_a_request_is_small() {
    fn size<'a, F>(
        _: fn(&'a holdfast_request::NodeService, holdfast_contract::Incoming) -> F,
    ) -> usize {
        size_of::<F>()
    }
    let bytes = size(holdfast_request::NodeService::handle);
    assert!(bytes <= 6 << 10, "{bytes} bytes");
}

#[tokio::test(start_paused = true)]
async fn write_that_conflicts_late_gets_more_time() {
    let cluster = TestCluster::open().await;
    let (other, root) = (Arc::clone(&cluster.other), cluster.root.clone());
    cluster.replica.before_next_proposal(async move {
        other.post(&root, "kv/a", json!({ "by": "other" })).await;
        tokio::time::advance(Duration::from_millis(4500)).await;
    });
    cluster.post("kv/a", json!({ "by": "slow" })).await;
    assert_eq!(cluster.data("kv/a").await["by"], "slow");
}
