//! Tests of background work that fails or panics: it is parked, visible, delays nothing, and recovers.

use holdfast_fixture::{
    DAY_MS, MINUTE_MS, REPAIRED_MS, TestCluster, accounts, cluster_with_accounts, expect_denied,
    expect_ok, failures, hours_pass,
};
use serde_json::{Value as Json, json};
use std::sync::atomic::{AtomicU32, Ordering};

async fn mount(cluster: &TestCluster, fault: &str) {
    let body = json!({ "type": "faulty", "options": { "fault": fault } });
    cluster.post(&format!("sys/mounts/{fault}"), body).await;
}

/// Does all work that is due at this time. Fails if some of it stays due.
async fn work_at(cluster: &TestCluster, now_ms: u64) {
    cluster.set_time_ms(now_ms).await;
    let mut rounds = 0;
    while cluster.other.0.leader_round().await.unwrap() {
        rounds += 1;
        assert!(rounds < 20, "the leader spins");
    }
}

async fn parked(cluster: &TestCluster) -> Vec<Json> {
    let data = cluster.other.data(&cluster.root, "sys/jobs").await;
    data["parked"].as_array().unwrap().clone()
}

#[tokio::test]
async fn failing_jobs_are_parked_until_they_recover() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    for fault in ["panic", "lookup", "size", "none"] {
        mount(&cluster, fault).await;
    }
    for attempt in 1..=2 {
        work_at(&cluster, 2 * DAY_MS + attempt * MINUTE_MS).await;
        let jobs = parked(&cluster).await;
        assert_eq!(jobs.len(), 3, "{jobs:?}");
        for job in jobs {
            let expected = if job["mount"] == "size/" { "too large" } else { "panicked" };
            let error = job["error"].as_str().unwrap();
            assert!(error.contains(expected) && !error.contains("canary"), "{job}");
            assert_eq!(job["failures"], attempt, "{job}");
        }
        assert_eq!(failures(&cluster, "job").await, 3 * attempt);
    }
    let token = cluster.token(json!({ "policies": ["default"] })).await;
    expect_denied(cluster.node.read(&token, "sys/jobs").await);
    work_at(&cluster, REPAIRED_MS).await;
    assert!(parked(&cluster).await.is_empty());
}

#[tokio::test]
async fn failing_revocations_are_parked_and_delay_no_other() {
    let cluster = cluster_with_accounts("beside-faults").await;
    let mut ids = Vec::new();
    for fault in ["panic", "lookup", "size"] {
        mount(&cluster, fault).await;
        let reply = cluster.read(&format!("{fault}/creds")).await;
        ids.push(expect_ok(reply).lease.unwrap().lease_id);
    }
    cluster.data("db/creds/dev").await;
    work_at(&cluster, 40 * DAY_MS).await;
    assert_eq!(accounts("beside-faults"), 0);
    assert_eq!(failures(&cluster, "lease").await, 3);
    let count = async || cluster.data("sys/leases/count").await["lease_count"].clone();
    assert_eq!(count().await, ids.len());
    hours_pass(&cluster, REPAIRED_MS).await;
    assert_eq!(count().await, 0);
}

#[tokio::test]
async fn loop_is_restarted_after_a_panic() {
    let cluster = TestCluster::open().await;
    let starts = AtomicU32::new(0);
    let run = || async { assert!(starts.fetch_add(1, Ordering::Relaxed) == 2, "canary") };
    tokio::time::pause();
    cluster.other.0.supervise("test", run).await;
    tokio::time::resume();
    assert_eq!(starts.into_inner(), 3);
    assert_eq!(failures(&cluster, "loop").await, 2);
}
