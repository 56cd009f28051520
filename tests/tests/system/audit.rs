//! Audit devices of a cluster of processes, and the verification of their files.

use holdfast_tests::{Cluster, eventually};
use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};

fn file(cluster: &Cluster, id: usize) -> PathBuf {
    cluster.nodes[id - 1].data.join("audit/audit.log")
}

fn records(path: &Path) -> Vec<Json> {
    let text = std::fs::read_to_string(path).expect("an audit file");
    text.lines().map(serde_json::from_str).map(|record| record.expect("a record")).collect()
}

#[tokio::test]
async fn every_node_records_its_requests() {
    let mut cluster = Cluster::ready(3).await;
    cluster.root(2).enable_audit("audit.log").await;
    for id in 1..=3 {
        let secret = json!({ "data": { "password": "canary" } });
        let path = format!("secret/data/by-{id}");
        cluster.root(id).post(&path, secret).await.expect(200);
        let path = Json::from(path);
        let kinds: Vec<Json> = records(&file(&cluster, id))
            .iter()
            .filter(|record| record["request"]["path"] == path)
            .map(|record| record["type"].clone())
            .collect();
        assert_eq!(kinds, ["request", "response"], "node {id}");
    }

    // Sealing and unsealing are recorded, also after a restart.
    cluster.node(3).stop();
    cluster.start_unsealed(3).await;
    let unseals = |record: &Json| record["request"]["path"] == "sys/unseal";
    let found = records(&file(&cluster, 3));
    assert!(found.iter().any(unseals));
    let text = std::fs::read_to_string(file(&cluster, 3)).expect("an audit file");
    let shares = &cluster.keys.shares;
    assert!(!text.contains("canary") && !shares.iter().any(|share| text.contains(share)));

    // The cluster soon knows a checkpoint of each node.
    let root = cluster.root(1);
    eventually("checkpoints of all nodes", || async {
        let known = root.get("sys/audit-checkpoints").await.expect(200).body;
        known["data"]["checkpoints"].as_array().map(Vec::len) == Some(3)
    })
    .await;
    let path = file(&cluster, 3);
    let done = cluster.run(&["audit", "verify", &path.to_string_lossy()]);
    assert!(done.status.success(), "{done:?}");
    let text = std::fs::read_to_string(&path).expect("an audit file");
    let copy = cluster.dir().join("copy.log");
    std::fs::write(&copy, text.replacen("by-3", "by-4", 1)).expect("a file");
    let done = cluster.run(&["audit", "verify", &copy.to_string_lossy()]);
    let error = String::from_utf8_lossy(&done.stderr);
    assert!(error.contains("was altered"), "{error}");
}

#[tokio::test]
async fn search_asks_all_nodes_and_names_missing_ones() {
    let mut cluster = Cluster::ready(3).await;
    let device = json!({ "type": "file", "options": { "file_path": "audit.log" } });
    let root = cluster.root(1);
    root.post("sys/audit/file", device).await.expect(204);
    for id in 1..=3 {
        let secret = json!({ "data": { "password": "canary" } });
        let path = format!("secret/data/by-{id}");
        cluster.root(id).post(&path, secret).await.expect(200);
    }
    let search = |cluster: &Cluster| {
        let found = cluster.run(&["audit", "search", "secret/data/by-", "--since", "1h"]);
        assert!(found.status.success(), "{found:?}");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        (text(found.stdout), text(found.stderr))
    };
    let (found, gaps) = search(&cluster);
    let shown = |id: usize| found.contains(&format!("secret/data/by-{id}"));
    assert!((1..=3).all(shown) && !found.contains("canary"), "{found}");
    assert_eq!(gaps, "");

    cluster.node(3).stop();
    let (found, gaps) = search(&cluster);
    assert!(found.contains("by-2") && !found.contains("by-3"), "{found}");
    assert!(gaps.contains("incomplete: node 3"), "{gaps}");
}

#[tokio::test]
async fn chain_continues_after_a_rotation_while_the_node_is_stopped() {
    use crate::cluster_settings::run;
    use crate::members::Machine;
    let parent = tempfile::tempdir().unwrap();
    let mut one = Machine::new(&parent, "one");
    let keys = one.found_cluster().await;
    run(&one, &keys, "audit enable file file_path=audit.log");
    run(&one, &keys, "secrets list");
    one.kill();
    let files = ["audit/audit.log.1", "audit/audit.log"].map(|name| one.dir.join(name));
    std::fs::rename(&files[1], &files[0]).unwrap();
    one.start(&[]);
    one.unseal(&keys.share).await;
    run(&one, &keys, "secrets list");
    one.kill();
    let text = files.map(|file| std::fs::read_to_string(file).unwrap()).concat();
    for (seq, line) in (1..).zip(text.lines()) {
        assert_eq!(serde_json::from_str::<serde_json::Value>(line).unwrap()["seq"], seq);
    }
    assert_eq!(text.lines().filter(|line| line.contains("sys/mounts")).count(), 4);
}
