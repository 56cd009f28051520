//! A leader whose syncs work, but whose reads of files never return.

use crate::verdicts::faults::Shim;
use holdfast_shim_layout::{calls, effect};
use holdfast_tests::{Cluster, eventually};
use serde_json::json;

#[tokio::test]
async fn leader_that_cannot_read_reports_it_and_is_replaced() {
    let mut cluster = Cluster::ready(3).await;
    let (sick, healthy) = (cluster.root(1), cluster.root(2));
    let secret = json!({ "data": { "a": "b".repeat(8_000) } });
    let paths: Vec<_> = (0..16).map(|n| format!("secret/data/{n}")).collect();
    for path in &paths {
        sick.post(path, secret.clone()).await.expect(200);
    }
    let shim = Shim::new();
    cluster.node(1).variables = shim.variables();
    // A restart moves the rows into a file and empties the caches.
    cluster.node(1).stop();
    cluster.start_unsealed(1).await;
    eventually("node 1 to lead", || async {
        healthy.post("sys/step-down", json!({ "node_id": 1 })).await;
        sick.get("sys/health").await.status == 200
    })
    .await;

    shim.break_disk(calls::READ, effect::HANG, 0);
    for path in paths.clone() {
        let sick = cluster.root(1);
        tokio::spawn(async move { sick.try_send("GET", &path, None).await.is_ok() });
    }
    for path in &paths {
        eventually("a write", || async { healthy.post(path, secret.clone()).await.status == 200 })
            .await;
    }
    eventually("another leader", || async {
        healthy.get("sys/leader").await.body["leader_id"].as_u64() > Some(1)
    })
    .await;
    let health = sick.get("sys/health").await.expect(474);
    assert!(health.body["trouble"].as_str().unwrap().contains("stalled"));
    eventually("autopilot to report it", || async {
        let state = healthy.get("sys/storage/raft/autopilot/state").await;
        let server = &state.body["data"]["servers"]["1"];
        server["healthy"] == false && server["disk_stalled"] == true
    })
    .await;

    shim.repair_disk();
    eventually("node 1 to recover", || async {
        sick.get("sys/health?standbyok=true").await.status == 200
    })
    .await;
    sick.get(&paths[0]).await.expect(200);
}
