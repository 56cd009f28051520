//! What read leases gain and cost within one region, beside etcd.

use crate::etcd::Etcd;
use crate::kv::Kv;
use crate::report::Latency;
use crate::store::{Data, Kind, Loaded, Phase};
use anyhow::Context as _;
use holdfast_tests::Cluster;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

const NODES: [usize; 3] = [1, 2, 3];

/// The results of one phase.
#[derive(Serialize)]
pub(crate) struct Compared {
    pub(crate) phase: Phase,
    pub(crate) without: Latency,
    pub(crate) with: Latency,
    /// The percentage of reads that were local; `None` for a phase without reads.
    pub(crate) local_percent: Option<f64>,
    pub(crate) etcd: Option<Latency>,
}

/// Runs each phase with small values on a cluster without leases, on one with them, and on etcd.
pub(crate) async fn measure(
    phases: Vec<Phase>,
    etcd: Option<&Path>,
    span: Duration,
) -> anyhow::Result<Vec<Compared>> {
    let plain = Cluster::ready_for_load(NODES.len()).await;
    let leased = Cluster::configured_for_load(NODES.len()).with_lan_timing();
    leased.configure_read_leases(&[])?;
    let leased = leased.made_ready().await;
    leased.wait_for_read_leases(&NODES).await?;
    let load = |name, kv: Kv| Loaded::new(name, kv, span, Data::STEADY);
    let mut without = load("Holdfast", Kv::of_holdfast(&plain).await?);
    let mut with = load("Holdfast with leases", Kv::of_holdfast(&leased).await?);
    let mut etcd = match etcd {
        Some(program) => {
            let started = Etcd::start(program).await;
            let etcd = started.context("cannot start etcd; skip it with --without-etcd")?;
            Some(Loaded::new("etcd", etcd, span, Data::STEADY))
        }
        None => None,
    };
    let mut results = Vec::new();
    // In turns, because the speed of a shared machine changes from minute to minute.
    for phase in phases.into_iter().filter(|phase| phase.has_small_values()) {
        let before = reads(&leased).await?;
        let with = with.run(phase).await?;
        let after = reads(&leased).await?;
        let (local, quorum) = (after.0 - before.0, after.1 - before.1);
        let has_reads = phase.kind != Kind::Write;
        results.push(Compared {
            phase,
            with,
            local_percent: has_reads.then(|| 100.0 * local / (local + quorum).max(1.0)),
            without: without.run(phase).await?,
            etcd: match &mut etcd {
                Some(etcd) => Some(etcd.run(phase).await?),
                None => None,
            },
        });
    }
    Ok(results)
}

/// The linearizable reads of all nodes so far: those that were local, and the others.
async fn reads(cluster: &Cluster) -> anyhow::Result<(f64, f64)> {
    let mut sums = (0.0, 0.0);
    for id in NODES {
        let status = cluster.root(id).get("sys/ha-status").await;
        let count = |name: &str| {
            let count = status.body["data"]["answered_by"][name].as_f64();
            count.with_context(|| format!("node {id} does not report {name}"))
        };
        sums.0 += count("local_reads")?;
        sums.1 += count("quorum_reads")?;
    }
    Ok(sums)
}
