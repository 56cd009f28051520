//! A leader whose syncs work, but whose reads of files never return.

use holdfast_shim_layout::{self as layout, calls, effect, rule};
use holdfast_tests::{Cluster, eventually};
use serde_json::json;
use std::os::unix::fs::FileExt as _;

#[tokio::test]
async fn leader_that_cannot_read_reports_it_and_is_replaced() {
    let mut cluster = Cluster::ready(3).await;
    let (sick, healthy) = (cluster.root(1), cluster.root(2));
    let secret = json!({ "data": { "a": "b".repeat(8_000) } });
    let paths: Vec<_> = (0..16).map(|n| format!("secret/data/{n}")).collect();
    for path in &paths {
        sick.post(path, secret.clone()).await.expect(200);
    }
    let control = tempfile::NamedTempFile::new().unwrap();
    let file = control.as_file();
    file.set_len(layout::PAGE_BYTES as u64).unwrap();
    let set = |word: usize, value: u64| {
        file.write_all_at(&value.to_ne_bytes(), word as u64 * 8)
            .unwrap()
    };
    set(layout::MAGIC_AT, layout::MAGIC);
    set(rule::CALLS, calls::READ);
    set(rule::EFFECT, effect::HANG);
    let built = std::env::current_exe()
        .unwrap()
        .with_file_name("libholdfast_shim.so");
    let library = std::env::var_os("HOLDFAST_SHIM").unwrap_or_else(|| built.into());
    cluster.node(1).variables = vec![
        ("LD_PRELOAD".into(), library),
        (layout::CONTROL_ENV.into(), control.path().into()),
    ];
    // A restart moves the rows into a file and empties the caches.
    cluster.node(1).stop();
    cluster.start(1).await;
    cluster.unseal(1).await;
    eventually("node 1 to lead", || async {
        healthy.post("sys/step-down", json!({ "node_id": 1 })).await;
        sick.get("sys/health").await.status == 200
    })
    .await;

    set(rule::ACTIVE, 1);
    for path in paths.clone() {
        let sick = cluster.root(1);
        tokio::spawn(async move { sick.try_send("GET", &path, None).await.is_ok() });
    }
    for path in &paths {
        eventually("a write", || async {
            healthy.post(path, secret.clone()).await.status == 200
        })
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

    set(rule::ACTIVE, 0);
    eventually("node 1 to recover", || async {
        sick.get("sys/health?standbyok=true").await.status == 200
    })
    .await;
    sick.get(&paths[0]).await.expect(200);
}
