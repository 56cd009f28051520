//! Whether requests cost more when a cluster has many secrets, live leases, mounts or policies. Each step has a new
//! cluster, so that it does not pay for the compactions of the one before.

use crate::access::post;
use crate::compare::largest_mib;
use crate::failover::kill_leader;
use crate::kv::Kv;
use crate::report::progress;
use crate::results::BenchResults;
use crate::scale::{FILL_CLIENTS, send_all, serving};
use crate::store::{Data, Kind, Loaded, Phase, Store as _};
use anyhow::ensure;
use holdfast_tests::{Cluster, Node};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Leaders killed at each step.
const KILLS: usize = 3;

pub(crate) async fn measure(
    secrets: u64,
    leases: u64,
    mounts: u64,
    span: Duration,
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    for count in counts(secrets, &[100, 10, 1]) {
        let cluster = Cluster::ready_for_load(3).await;
        // So that every write drops a version in every step, without writing each secret eleven times.
        post(&cluster.root(1), "secret/config", json!({ "max_versions": 1 })).await?;
        step(cluster, ("secrets", count), span, Data::STEADY.with_keys(count), results).await?;
    }
    for count in counts(leases, &[10, 1]) {
        let cluster = Cluster::ready_for_load(3).await;
        let login = service(&cluster).await?;
        let request = move |_| ("auth/approle/login".to_owned(), login.clone());
        send_all(&cluster, FILL_CLIENTS, 0..count, request).await?;
        step(cluster, ("leases", count), span, Data::STEADY, results).await?;
    }
    for count in counts(mounts, &[10, 1]) {
        let cluster = Cluster::ready_for_load(3).await;
        let mount = |n| (format!("sys/mounts/team-{n}"), json!({ "type": "kv" }));
        // New mounts of one namespace conflict with each other, so more clients would only add retries.
        progress(&format!("creating {count} mounts"));
        send_all(&cluster, 1, 0..count, mount).await?;
        let policy = |n| {
            let rules = format!("path \"team-{n}/*\" {{ capabilities = [\"read\"] }}");
            (format!("sys/policies/acl/team-{n}"), json!({ "policy": rules }))
        };
        progress(&format!("creating {count} policies"));
        send_all(&cluster, FILL_CLIENTS, 0..count, policy).await?;
        step(cluster, ("mounts and policies", count), span, Data::STEADY, results).await?;
    }
    Ok(())
}

/// The sizes of the steps up to `largest`. There is none if it is 0.
fn counts(largest: u64, divisors: &[u64]) -> Vec<u64> {
    divisors.iter().map(|divisor| largest / divisor).filter(|count| *count > 0).collect()
}

/// Creates an AppRole role, and returns what logs in with it.
async fn service(cluster: &Cluster) -> anyhow::Result<Value> {
    let root = cluster.root(1);
    let policy = json!({ "policy": "path \"secret/*\" { capabilities = [\"read\"] }" });
    post(&root, "sys/policies/acl/app", policy).await?;
    post(&root, "sys/auth/approle", json!({ "type": "approle" })).await?;
    let role = json!({ "token_policies": "app", "token_ttl": "768h", "bind_secret_id": false,
        "token_bound_cidrs": "127.0.0.1/32" });
    post(&root, "auth/approle/role/app", role).await?;
    let id = root.get("auth/approle/role/app/role-id").await.body;
    Ok(json!({ "role_id": id["data"]["role_id"] }))
}

async fn step(
    mut cluster: Cluster,
    (what, count): (&'static str, u64),
    span: Duration,
    data: Data,
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    let cluster = &mut cluster;
    let mut store = Loaded::new(what, Kv::of_holdfast(cluster).await?, span, data);
    let write = store.run(Phase::usual(Kind::Write)).await?;
    let read = store.run(Phase::usual(Kind::Read)).await?;
    let loaded_mib = largest_mib(&store.store.processes())?;
    let mut gaps = Vec::new();
    for round in 0..KILLS {
        gaps.push(kill_leader(cluster, round).await.gap_ms);
    }
    gaps.sort_unstable_by(f64::total_cmp);
    let mut restart = Duration::ZERO;
    for id in 1..=cluster.nodes.len() {
        cluster.node(id).stop();
        let started = Instant::now();
        cluster.start(id).await;
        cluster.unseal(id).await;
        serving(cluster, id).await;
        restart = restart.max(started.elapsed());
    }
    let processes: Vec<u32> = cluster.nodes.iter().map(Node::pid).collect();
    let idle_mib = largest_mib(&processes)?;
    let root = cluster.root(1);
    let sealed = root.try_send("PUT", "sys/seal", None).await?;
    ensure!(sealed.status.is_success(), "sealing: {}", sealed.text);
    let started = Instant::now();
    for id in 1..=cluster.nodes.len() {
        // Does nothing if the node got the shares from another one.
        cluster.unseal(id).await;
        serving(cluster, id).await;
    }
    progress(&format!("{count} {what} measured"));
    let cells = [
        ("Read, CPU µs", read.usage.cpu_us),
        ("Write, CPU µs", write.usage.cpu_us),
        ("MiB loaded", loaded_mib),
        ("MiB idle", idle_mib),
        ("Failover, ms", gaps[gaps.len() / 2]),
        ("Restart, ms", restart.as_secs_f64() * 1000.0),
        ("Unseal, ms", started.elapsed().as_secs_f64() * 1000.0),
    ];
    results.table("Growth").add(&format!("{count} {what}"), &cells);
    Ok(())
}
