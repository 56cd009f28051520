//! Crowds, with TLS and a file audit device: workloads that start together, writers of one secret, a noisy tenant, and overload.

pub(crate) mod neighbor;
pub(crate) mod overload;
mod workloads;

use crate::access::post;
use crate::kv::Kv;
use crate::load;
use crate::programs::{BenchPlan, cluster_of, version};
use crate::report::progress;
use crate::results::{BenchResults, turns};
use crate::store::Store as _;
use crate::vault::Vault;
use anyhow::Context as _;
use holdfast_tests::{Cluster, Http, binary};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

const HOT_WRITERS: usize = 32;

/// A running cluster of Holdfast or Vault.
#[derive(Clone)]
pub(crate) struct Servers {
    pub(crate) root: Http,
    pub(crate) addresses: Vec<String>,
    /// The CA of the API, in PEM.
    pub(crate) ca: String,
    pub(crate) kv: Kv,
    pub(crate) audit_file: String,
}

impl Servers {
    pub(crate) async fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        Ok(Self {
            root: cluster.root(1),
            addresses: cluster.nodes.iter().map(|node| node.api.clone()).collect(),
            ca: cluster.api_ca.clone().context("the cluster has no TLS")?,
            kv: Kv::of_holdfast(cluster).await?,
            audit_file: "audit.log".to_owned(),
        })
    }

    pub(crate) async fn set_audit(&self, is_on: bool) -> anyhow::Result<()> {
        let was_on = self.root.get("sys/audit").await.expect(200).body["data"]["file/"].is_object();
        if is_on && !was_on {
            let file = json!({ "type": "file", "options": { "file_path": self.audit_file } });
            post(&self.root, "sys/audit/file", file).await?;
        } else if was_on && !is_on {
            self.root.delete("sys/audit/file").await.expect(204);
        }
        Ok(())
    }
}

pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    let table = results.table("Stampede");
    if let Some(program) = &plan.vault {
        table.beside(version(program)?);
    }
    for round in 0..plan.rounds {
        for at in turns(round, 2) {
            let (name, rows) = match (at, &plan.vault) {
                (0, _) => {
                    ("Holdfast", crowds(&start_audited(&binary()).await?.1, plan.span).await?)
                }
                (_, Some(program)) => {
                    ("Vault", crowds(&Vault::start(program).await?.servers, plan.span).await?)
                }
                (_, None) => continue,
            };
            for (row, value) in rows {
                table.add(row, &[(name, value)]);
            }
        }
    }
    Ok(())
}

/// Each round has a new cluster, because what a flood leaves in queues and in memory would count toward the next.
async fn start_audited(program: &Path) -> anyhow::Result<(Cluster, Servers)> {
    let mut cluster = cluster_of(program, 3);
    cluster.node(1).variables.push(("HOLDFAST_OUTBOUND_ALLOW".into(), "127.0.0.1/32".into()));
    let cluster = cluster.made_ready().await;
    let servers = Servers::of(&cluster).await?;
    servers.set_audit(true).await?;
    Ok((cluster, servers))
}

async fn crowds(servers: &Servers, span: Duration) -> anyhow::Result<[(&'static str, f64); 5]> {
    servers.set_audit(true).await?;
    progress("workloads are starting");
    let started = workloads::start(servers).await?;
    progress(&format!("{HOT_WRITERS} clients write one secret"));
    let kv = servers.kv.clone();
    let write = move |client, _| {
        let kv = kv.clone();
        async move { kv.write(client, 0, "hot").await }
    };
    let hot = load::run(HOT_WRITERS, span, write).await;
    Ok([
        ("Seconds until all have their secrets", started.seconds),
        ("CPU µs per workload", started.each.usage.cpu_us),
        ("Peak MiB a node", started.peak_mib),
        ("Writes of one secret per second", hot.per_second),
        ("Failed requests", started.each.failed + hot.failed),
    ])
}

/// The most memory that one of the nodes has had, in MiB.
fn peak_mib(servers: &Servers) -> anyhow::Result<f64> {
    let larger =
        |most: f64, process| Ok(most.max(crate::failover::resident_mib(process, "VmHWM")?));
    servers.kv.processes().into_iter().try_fold(0.0, larger)
}
