//! Operations on a whole cluster with many secrets: new nodes, restarts, snapshots.

use crate::access::post;
use crate::failover::resident_mib;
use crate::report::progress;
use crate::results::{BenchResults, ResultTable};
use anyhow::ensure;
use holdfast_tests::{Cluster, Http, until};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Clients that fill a cluster.
pub(crate) const FILL_CLIENTS: usize = 128;
/// For operations on the whole state.
const LONG: Duration = Duration::from_secs(1800);

/// Measures a cluster with small KV version 2 secrets. Its third node is stopped while they are written.
pub(crate) async fn measure(count: u64, results: &mut BenchResults) -> anyhow::Result<()> {
    let mut cluster = Cluster::ready(3).await;
    let root = cluster.root(1);
    post(&root, "sys/mounts/large", json!({ "type": "kv-v2" })).await?;
    cluster.node(3).stop();
    let table = results.table("Whole state");
    let (_, took) = timed(send_all(&cluster, FILL_CLIENTS, 0..count, |n| {
        let path = format!("large/data/app{}/{}", n / 1000, n % 1000);
        (path, json!({ "data": { "v": "a small secret" } }))
    }))
    .await?;
    table.add(&format!("Writing {count} secrets"), &[("Seconds", took)]);
    progress("secrets written");

    let started = Instant::now();
    cluster.start(3).await;
    cluster.unseal(3).await;
    serving(&cluster, 3).await;
    table.add("A new node catches up", &[("Seconds", started.elapsed().as_secs_f64())]);
    progress("new node measured");

    cluster.node(3).stop();
    let started = Instant::now();
    cluster.start(3).await;
    cluster.unseal(3).await;
    serving(&cluster, 3).await;
    table.add("Restart", &[("Seconds", started.elapsed().as_secs_f64())]);

    measure_snapshots(cluster, table).await
}

async fn measure_snapshots(mut cluster: Cluster, table: &mut ResultTable) -> anyhow::Result<()> {
    let (root, user) =
        (cluster.root(1), json!({ "password": "a long password", "token_policies": "op" }));
    post(&root, "sys/auth/userpass", json!({ "type": "userpass" })).await?;
    post(&root, "sys/policies/acl/op", json!({ "policy": r#"path "*" { policy = "sudo" }"# }))
        .await?;
    post(&root, "auth/userpass/users/op", user.clone()).await?;
    let file = cluster.dir().join("state.snapshot");
    let mut run = async |cluster: &Cluster, row: &str, args: &[&str]| {
        progress(row);
        forget_peaks(cluster)?;
        let seconds = snapshot(cluster, args, &file).await?;
        table.add(row, &[("Seconds", seconds), ("Peak MiB a node", peak_mib(cluster)?)]);
        anyhow::Ok(())
    };
    run(&cluster, "Saving a snapshot", &["save"]).await?;
    run(&cluster, "Preview of its restore", &["restore", "--dry-run"]).await?;
    post(&root, "sys/mounts/empty", json!({ "type": "kv" })).await?;
    let (large, empty) = (undelete_s(&root, "large").await?, undelete_s(&root, "empty").await?);
    let row = format!("Restore of its {} MiB", std::fs::metadata(&file)?.len() >> 20);
    run(&cluster, &row, &["restore", "--yes"]).await?;
    cluster.wait_for_sealed_nodes(&[1, 2, 3]).await;
    cluster.unseal(1).await;
    let login = cluster.http(1).post("auth/userpass/login/op", user).await;
    login.body["auth"]["client_token"]
        .as_str()
        .unwrap_or_default()
        .clone_into(&mut cluster.keys.root_token);
    run(&cluster, "Restore of the mount", &["restore", "--mount=large", "--to=copy", "--yes"])
        .await?;
    table.add("Disabling and undeleting the mount", &[("Seconds", large)]);
    table.add("The same for an empty mount", &[("Seconds", empty)]);
    Ok(())
}

/// The median time to disable and undelete a mount.
async fn undelete_s(root: &Http, mount: &str) -> anyhow::Result<f64> {
    let mut times = [0.0; 21];
    for took in &mut times {
        (_, *took) = timed(async {
            root.delete(&format!("sys/mounts/{mount}")).await;
            post(root, &format!("sys/deleted-mounts/{mount}"), json!({})).await
        })
        .await?;
    }
    times.sort_by(f64::total_cmp);
    Ok(times[times.len() / 2])
}

/// Sends a POST request for each number, spread over all running nodes. Repeats those that fail.
pub(crate) async fn send_all(
    cluster: &Cluster,
    clients: usize,
    numbers: std::ops::Range<u64>,
    request: impl Fn(u64) -> (String, Value) + Send + Sync + 'static,
) -> anyhow::Result<()> {
    let running = cluster.nodes.iter().filter(|node| node.runs());
    let nodes: Vec<Http> = running.map(|node| cluster.root(node.id)).collect();
    send_to(&nodes, clients, numbers, request).await
}

/// Like [`send_all`], for any servers.
pub(crate) async fn send_to(
    nodes: &[Http],
    clients: usize,
    numbers: std::ops::Range<u64>,
    request: impl Fn(u64) -> (String, Value) + Send + Sync + 'static,
) -> anyhow::Result<()> {
    let next = Arc::new(AtomicU64::new(numbers.start));
    let request = Arc::new(request);
    let clients = (0..clients).map(|client| {
        let node = nodes[client % nodes.len()].clone();
        let (next, request) = (Arc::clone(&next), Arc::clone(&request));
        tokio::spawn(async move {
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                if n >= numbers.end {
                    return anyhow::Ok(());
                }
                let (path, body) = request(n);
                let mut failures = 0;
                while let Err(error) = post(&node, &path, body.clone()).await {
                    failures += 1;
                    ensure!(failures < 100, error);
                }
            }
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await??;
    }
    Ok(())
}

/// Waits until the node answers a linearizable read.
pub(crate) async fn serving(cluster: &Cluster, id: usize) {
    let root = cluster.root(id);
    until("the node to answer reads", LONG, || async {
        match root.try_send("GET", "auth/token/lookup-self", None).await {
            Ok(answer) if answer.status == 200 => Ok(()),
            Ok(answer) => Err(answer.text),
            Err(error) => Err(error.to_string()),
        }
    })
    .await;
}

pub(crate) async fn timed<T>(
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, f64)> {
    let started = Instant::now();
    let done = work.await?;
    Ok((done, started.elapsed().as_secs_f64()))
}

/// Runs `holdfast operator snapshot` as a user does, and returns how long it took.
async fn snapshot(cluster: &Cluster, command: &[&str], file: &Path) -> anyhow::Result<f64> {
    let (_, took) =
        timed(cluster.snapshot(&[command, &[&file.to_string_lossy()]].concat())).await?;
    Ok(took)
}

/// Makes the kernel forget the most memory that each node has used.
fn forget_peaks(cluster: &Cluster) -> anyhow::Result<()> {
    for node in &cluster.nodes {
        std::fs::write(format!("/proc/{}/clear_refs", node.pid()), "5")?;
    }
    Ok(())
}

pub(crate) fn peak_mib(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut peak: f64 = 0.0;
    for node in &cluster.nodes {
        peak = peak.max(resident_mib(node.pid(), "VmHWM")?);
    }
    Ok(peak)
}
