//! Upgrades a cluster of the previous release node by node, while clients write. `xtask/last-release` names that release.

use crate::everything;
use crate::verdicts::{assert_rule_fails, operator};
use holdfast_client::{Client, Token};
use holdfast_databases::DatabaseServer;
use holdfast_tests::{Cluster, Http, binary, client_program, eventually};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;

/// The newest format of the previous release.
const RELEASE_FORMAT: u32 = 18;
/// The writers' period while a node is replaced, and at other times, when they would only slow down the test.
const BUSY_PERIOD: Duration = Duration::from_millis(50);
const CALM_PERIOD: Duration = Duration::from_millis(500);

/// A client that writes numbered secrets and reads them back. It prefers one node.
struct Writer {
    node: usize,
    written: Arc<AtomicU64>,
    is_busy: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Writer {
    fn start(cluster: &Cluster, node: usize, token: &str, stop: Arc<AtomicBool>) -> Self {
        let mut nodes: Vec<_> = cluster.nodes.iter().collect();
        nodes.sort_by_key(|one| one.id != node);
        let client = Client::builder()
            .addrs(nodes.iter().map(|one| one.api.clone()))
            .token(Token::new(token.to_owned()))
            .build()
            .expect("a client");
        let written = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&written);
        let is_busy = Arc::new(AtomicBool::new(false));
        let busy = Arc::clone(&is_busy);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(BUSY_PERIOD);
            while !stop.load(Ordering::Relaxed) {
                ticks.tick().await;
                if !busy.load(Ordering::Relaxed) {
                    ticks.reset_after(CALM_PERIOD);
                }
                let n = count.load(Ordering::Relaxed);
                let (path, body) = (format!("load/data/{node}/{n}"), json!({"data": {"n": n}}));
                client.write(&path, body).await.expect("no write fails");
                let read = client.read(&path).await.expect("no read fails");
                assert!(read.is_some(), "{path} was acknowledged");
                // From the eleventh on, each version also deletes one.
                let next = json!({ "data": { "n": n }, "options": { "cas": n } });
                let path = format!("load/data/{node}/last");
                client.write(&path, next).await.expect("no update fails");
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { node, written, is_busy, task }
    }

    async fn makes_progress(&self) {
        let before = self.written.load(Ordering::Relaxed);
        eventually("more writes", || async {
            assert!(!self.task.is_finished(), "a write failed");
            self.written.load(Ordering::Relaxed) >= before + 5
        })
        .await;
    }
}

async fn upgrade(cluster: &mut Cluster, id: usize, writers: &[Writer]) {
    let (code, said) =
        operator(cluster, &cluster.keys.root_token, &format!("members can-stop {id}"));
    assert_eq!(code, 0, "{said}");
    for writer in writers {
        writer.is_busy.store(true, Ordering::Relaxed);
    }
    writers[id - 1].makes_progress().await;
    cluster.node(id).stop();
    cluster.node(id).binary = binary();
    cluster.start_unsealed(id).await;
    for writer in writers {
        writer.makes_progress().await;
        writer.is_busy.store(false, Ordering::Relaxed);
    }
}

/// When one of everything is stored.
#[derive(PartialEq)]
enum Stored {
    BeforeTheUpgrade,
    /// What a new node stores, an old one reads.
    ThroughTheFirstNewNode,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_release_is_upgraded_node_by_node_under_load() {
    upgrade_under_load(Stored::BeforeTheUpgrade, "lan").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_release_is_upgraded_with_the_timing_for_regions() {
    upgrade_under_load(Stored::BeforeTheUpgrade, "wan").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_release_reads_what_an_upgraded_node_stores() {
    upgrade_under_load(Stored::ThroughTheFirstNewNode, "lan").await;
}

/// Mounts `load/`, and returns a token that may use nothing else.
async fn token_for_load(root: &Http) -> String {
    let kv = json!({ "type": "kv-v2" });
    root.post("sys/mounts/load", kv).await.expect(204);
    let rules = r#"path "load/data/*" { capabilities = ["create", "read", "update"] }"#;
    root.write_policy("load", rules).await;
    let created = root.post("auth/token/create", json!({ "policies": ["load"] })).await;
    let token = &created.expect(200).body["auth"]["client_token"];
    token.as_str().expect("a token").to_owned()
}

async fn upgrade_under_load(stored: Stored, timing: &str) {
    let release = client_program("HOLDFAST_RELEASE_BIN");
    let (Some(release), Some(postgres)) = (release, DatabaseServer::postgres()) else {
        return;
    };
    let mut cluster = Cluster::configured(3);
    for node in &mut cluster.nodes {
        node.binary.clone_from(&release);
        (node.variables).push(("HOLDFAST_CLUSTER_TIMING".into(), timing.into()));
    }
    let mut cluster = cluster.made_ready().await;
    let token = token_for_load(&cluster.root(1)).await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers = [1, 2, 3].map(|node| Writer::start(&cluster, node, &token, Arc::clone(&stop)));

    let ([first, second], last) = (
        <[usize; 2]>::try_from(cluster.followers().await).expect("two followers"),
        cluster.leader().await,
    );
    if stored == Stored::ThroughTheFirstNewNode {
        upgrade(&mut cluster, first, &writers).await;
    }
    let mut requests = everything::write(&cluster.root(first), &postgres, RELEASE_FORMAT).await;
    requests.retain(|request| request.contains("GET "));
    let checks = everything::record(&cluster.root(second), requests).await;
    if stored == Stored::BeforeTheUpgrade {
        upgrade(&mut cluster, first, &writers).await;
    }
    let report = assert_rule_fails("versions", "different versions", &cluster).await.to_string();
    assert!(!report.contains("unexpected response"), "{report}");
    upgrade(&mut cluster, second, &writers).await;

    // An old node also follows a new leader.
    eventually("an upgraded leader", || async {
        let has_moved = cluster.leader().await != last;
        if !has_moved {
            let _may_be_refused = cluster.root(last).post("sys/step-down", json!({})).await;
        }
        has_moved
    })
    .await;
    writers[last - 1].makes_progress().await;

    let root = cluster.root(first);
    let status = async || root.get("sys/ha-status").await.expect(200).body;
    assert_eq!(status().await["answered_by"]["data_format"], RELEASE_FORMAT);
    upgrade(&mut cluster, last, &writers).await;
    eventually("the newest format", async || {
        let status = status().await;
        let mut nodes = status["nodes"].as_array().expect("nodes").iter();
        nodes.all(|node| node["newest_data_format"] == status["answered_by"]["data_format"])
    })
    .await;
    writers[0].makes_progress().await;
    stop.store(true, Ordering::Relaxed);
    assert_written_once(&cluster, writers).await;
    everything::verify(&cluster.root(last), &checks).await;
}

async fn assert_written_once(cluster: &Cluster, writers: [Writer; 3]) {
    for writer in writers {
        writer.task.await.expect("no write fails");
        let other = cluster.root(writer.node % 3 + 1);
        for n in 0..writer.written.load(Ordering::Relaxed) {
            let path = format!("load/data/{}/{n}", writer.node);
            let secret = other.get(&path).await;
            let secret = &secret.expect(200).body["data"];
            assert_eq!(secret["data"]["n"], n);
            assert_eq!(secret["metadata"]["version"], 1, "written once");
        }
    }
}
