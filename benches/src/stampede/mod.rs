//! Crowds, with TLS and a file audit device: workloads that start together, writers of one secret, a noisy tenant, and overload.

mod neighbor;
mod overload;
mod workloads;

use crate::access::post;
use crate::kv::Kv;
use crate::load;
use crate::report::{Latency, progress};
use crate::store::Store as _;
use crate::vault::Vault;
use anyhow::Context as _;
use holdfast_tests::{Cluster, Http};
use overload::Overload;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;
use serde_json::json;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;
use workloads::Started;

const HOT_WRITERS: usize = 32;

/// A running cluster of Holdfast or Vault.
pub(crate) struct Servers {
    pub(crate) root: Http,
    pub(crate) addresses: Vec<String>,
    /// The CA of the API, in PEM.
    pub(crate) ca: String,
    pub(crate) kv: Kv,
    pub(crate) audit_file: String,
}

/// The results of this part.
#[derive(Serialize)]
pub(crate) struct Stampede {
    holdfast: CrowdFigures,
    vault: Option<CrowdFigures>,
    neighbor: neighbor::Neighbor,
    overload: Overload,
}

#[derive(Serialize)]
struct CrowdFigures {
    workloads: Started,
    hot_secret: Latency,
}

pub(crate) async fn measure(vault: Option<&Path>, span: Duration) -> anyhow::Result<Stampede> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )?;
    let vault = match vault {
        Some(program) => Some(crowds("Vault", &Vault::start(program).await?.servers, span).await?),
        None => None,
    };
    let (cluster, servers) = start_holdfast().await?;
    let holdfast = crowds("Holdfast", &servers, span).await?;
    let overload = overload::measure(&servers, &cluster.keys.shares[0], span).await?;
    drop(cluster);
    // What floods leave in queues and in memory would count toward other figures.
    let (_cluster, servers) = start_holdfast().await?;
    enable_audit(&servers).await?;
    Ok(Stampede {
        holdfast,
        vault,
        neighbor: neighbor::measure(&servers, span).await?,
        overload,
    })
}

async fn start_holdfast() -> anyhow::Result<(Cluster, Servers)> {
    let mut cluster = Cluster::configured_for_load(3).with_lan_timing();
    cluster
        .node(1)
        .variables
        .push(("HOLDFAST_OUTBOUND_ALLOW".into(), "127.0.0.1/32".into()));
    let cluster = cluster.made_ready().await;
    let servers = Servers {
        root: cluster.root(1),
        addresses: cluster.nodes.iter().map(|node| node.api.clone()).collect(),
        ca: cluster.api_ca.clone().context("the cluster has no TLS")?,
        kv: Kv::of_holdfast(&cluster).await?,
        audit_file: "audit.log".to_owned(),
    };
    Ok((cluster, servers))
}

async fn enable_audit(servers: &Servers) -> anyhow::Result<()> {
    let file = json!({ "type": "file", "options": { "file_path": servers.audit_file } });
    post(&servers.root, "sys/audit/file", file).await.map(drop)
}

async fn crowds(name: &str, servers: &Servers, span: Duration) -> anyhow::Result<CrowdFigures> {
    enable_audit(servers).await?;
    progress(&format!("{name}: workloads are starting"));
    let workloads = workloads::start(servers).await?;
    progress(&format!("{name}: {HOT_WRITERS} clients write one secret"));
    let kv = servers.kv.clone();
    let write = move |client, _| {
        let kv = kv.clone();
        async move { kv.write(client, 0, "hot").await }
    };
    Ok(CrowdFigures {
        workloads,
        hot_secret: load::run(HOT_WRITERS, span, write).await,
    })
}

impl Stampede {
    pub(crate) fn markdown(&self, out: &mut String) -> std::fmt::Result {
        writeln!(out, "\n## Stampede\n")?;
        writeln!(
            out,
            "| System | All workloads, s | Failed | p50 ms | CPU µs each | Generator µs | Peak MiB a node | Writes/s of one secret | Failed | p99 ms |\n\
             |---|--:|--:|--:|--:|--:|--:|--:|--:|--:|"
        )?;
        let vault = self.vault.as_ref().map(|figures| ("Vault", figures));
        for (name, figures) in [("Holdfast", &self.holdfast)].into_iter().chain(vault) {
            let (
                Started {
                    seconds,
                    each,
                    peak_mib,
                },
                hot,
            ) = (&figures.workloads, &figures.hot_secret);
            writeln!(
                out,
                "| {name} | {seconds:.1} | {} | {:.0} | {:.0} | {:.0} | {peak_mib:.0} | {:.0} | {} | {:.0} |",
                each.failed,
                each.p50_ms,
                each.usage.cpu_us,
                each.usage.generator_us,
                hot.per_second,
                hot.failed,
                hot.p99_ms
            )?;
        }
        if let Some(vault) = &self.vault {
            let time = self.holdfast.workloads.seconds / vault.workloads.seconds;
            let rate = self.holdfast.hot_secret.per_second / vault.hot_secret.per_second;
            writeln!(out, "| Ratio | {time:.2} | | | | | | {rate:.1} | | |")?;
        }
        self.neighbor.markdown(out)?;
        self.overload.markdown(out)
    }
}

/// The most memory that one of the nodes has had, in MiB.
fn peak_mib(servers: &Servers) -> anyhow::Result<f64> {
    let larger =
        |most: f64, process| Ok(most.max(crate::failover::resident_mib(process, "VmHWM")?));
    servers.kv.processes().into_iter().try_fold(0.0, larger)
}
