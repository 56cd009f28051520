//! Upgrades a cluster of the previous release node by node, while clients write. `xtask/install.sh` names that release.

use crate::database_servers::DatabaseServer;
use crate::everything;
use holdfast_client::{Client, Token};
use holdfast_tests::{Cluster, binary, client_program, eventually};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::task::JoinHandle;

/// The newest format of the previous release.
const RELEASE_FORMAT: u32 = 2;

/// A client that writes numbered secrets. It prefers one node.
struct Writer {
    node: usize,
    written: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl Writer {
    fn start(cluster: &Cluster, node: usize, stop: Arc<AtomicBool>) -> Self {
        let mut nodes: Vec<_> = cluster.nodes.iter().collect();
        nodes.sort_by_key(|one| one.id != node);
        let client = Client::builder()
            .addrs(nodes.iter().map(|one| one.api.clone()))
            .token(Token::new(cluster.keys.root_token.clone()));
        let client = client.build().expect("a client");
        let written = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&written);
        let task = tokio::spawn(async move {
            // The period bounds the load, and leaves the processors to the other tests.
            let mut ticks = tokio::time::interval(std::time::Duration::from_millis(50));
            while !stop.load(Ordering::Relaxed) {
                ticks.tick().await;
                let n = count.load(Ordering::Relaxed);
                let (path, body) = (format!("load/data/{node}/{n}"), json!({"data": {"n": n}}));
                client.write(&path, body).await.expect("no write fails");
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self {
            node,
            written,
            task,
        }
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
    cluster.node(id).stop();
    cluster.node(id).binary = binary();
    cluster.start(id).await;
    cluster.unseal(id).await;
    for writer in writers {
        writer.makes_progress().await;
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
    upgrade_under_load(Stored::BeforeTheUpgrade).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_release_reads_what_an_upgraded_node_stores() {
    upgrade_under_load(Stored::ThroughTheFirstNewNode).await;
}

async fn upgrade_under_load(stored: Stored) {
    let release = client_program("HOLDFAST_RELEASE_BIN");
    let (Some(release), Some(postgres)) = (release, DatabaseServer::postgres()) else {
        return;
    };
    let mut cluster = Cluster::configured(3);
    for node in &mut cluster.nodes {
        node.binary.clone_from(&release);
    }
    let mut cluster = cluster.made_ready().await;
    let (root, kv) = (cluster.root(1), json!({ "type": "kv-v2" }));
    root.post("sys/mounts/load", kv).await.expect(204);
    let stop = Arc::new(AtomicBool::new(false));
    let writers = [1, 2, 3].map(|node| Writer::start(&cluster, node, Arc::clone(&stop)));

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
    upgrade(&mut cluster, second, &writers).await;

    // What an old node could not read is refused.
    let (root, newer) = (
        cluster.root(first),
        json!({"type": "kv", "seal_wrap": true}),
    );
    let refused = root
        .post("sys/mounts/newer", newer.clone())
        .await
        .expect(400);
    assert!(
        refused.text.contains("upgrade all nodes"),
        "{}",
        refused.text
    );

    upgrade(&mut cluster, last, &writers).await;
    eventually("the new format", || async {
        root.post("sys/mounts/newer", newer.clone()).await.status == 204
    })
    .await;
    stop.store(true, Ordering::Relaxed);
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
    everything::verify(&cluster.root(last), &checks).await;
}
