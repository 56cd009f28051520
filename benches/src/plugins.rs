//! Vault's KV plugin: its throughput in Holdfast and in Vault, and the time without answers after the leader is killed.

use crate::access::post;
use crate::compare::run_round;
use crate::programs::{BenchPlan, cluster_of, version};
use crate::report::progress;
use crate::results::BenchResults;
use crate::stampede::Servers;
use crate::store::{Data, Kind, Loaded, Phase};
use crate::vault::{Vault, when_ready};
use anyhow::{Context as _, ensure};
use holdfast_tests::{Cluster, Http, KV_PLUGIN, binary, try_until};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const THROUGHPUT: &str = "KV plugin";
const MOUNTS: usize = 20;

pub(crate) async fn measure(
    plan: &BenchPlan,
    kills: usize,
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    let directory = std::env::var_os("HOLDFAST_PLUGINS").map(PathBuf::from);
    let directory = directory.context("HOLDFAST_PLUGINS must name the directory of the plugin")?;
    let mut cluster = cluster_of(&binary(), 3);
    cluster.share_plugin_directory(&directory);
    let mut cluster = cluster.made_ready().await;
    throughput(plan, &Servers::of(&cluster).await?, &directory, results).await?;
    let root = cluster.root(1);
    for number in 1..MOUNTS {
        mount(&root, &format!("secret{number}")).await?;
    }
    for round in 0..kills {
        let [first, last] = kill_leader(&mut cluster, round).await?;
        let table = results.table("Failover with 20 mounts of a plugin");
        table.add("From a kill of the leader to the first answer", &[("ms", first)]);
        table.add("Until each mount has answered", &[("ms", last)]);
        progress(&format!("leader kill {} of {kills} measured", round + 1));
    }
    Ok(())
}

/// Vault accepts the option for a new mount only with its built-in engine.
async fn mount(root: &Http, path: &str) -> anyhow::Result<()> {
    post(root, &format!("sys/mounts/{path}"), json!({ "type": KV_PLUGIN })).await?;
    post(root, &format!("sys/mounts/{path}/tune"), json!({ "options": { "version": "2" } }))
        .await?;
    when_ready(root, &format!("{path}/config"), json!({ "max_versions": 10 })).await.map(drop)
}

async fn throughput(
    plan: &BenchPlan,
    own: &Servers,
    directory: &Path,
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    let (vault, mut all) = (plan.vault.as_deref(), vec![("Holdfast", own)]);
    let started;
    if let Some(program) = vault {
        results.table(THROUGHPUT).beside(version(program)?);
        started = Vault::start(program).await?;
        all.push(("Vault", &started.servers));
    }
    let mut systems = Vec::new();
    for (name, servers) in all {
        servers.root.register_plugin(directory, KV_PLUGIN).await?;
        servers.root.delete("sys/mounts/secret").await.expect(204);
        mount(&servers.root, "secret").await?;
        systems.push(Loaded::new(name, servers.kv.clone(), plan.span, Data::FOR_VAULT));
    }
    for usual in [Kind::Read, Kind::Write].map(Phase::usual) {
        for phase in [Phase { clients: 1, ..usual }, usual] {
            for round in 0..plan.rounds {
                run_round(&mut systems, phase, round, THROUGHPUT, results).await?;
            }
        }
    }
    Ok(())
}

/// Returns the milliseconds until the first and the last mount have answered, each to a client of its own.
async fn kill_leader(cluster: &mut Cluster, round: usize) -> anyhow::Result<[f64; 2]> {
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let survivor = cluster.root(followers[round % followers.len()]);
    let killed = Instant::now();
    cluster.node(leader).kill();
    let answered = async |number: usize| {
        let path = if number == 0 { "secret".to_owned() } else { format!("secret{number}") };
        try_until("an answer of the plugin", Duration::from_secs(30), || async {
            let answer = survivor.try_send("GET", &format!("{path}/config"), None).await?;
            ensure!(answer.status == 200, "{}", answer.text);
            Ok(killed.elapsed().as_secs_f64() * 1000.0)
        })
        .await
    };
    let mut times = futures::future::try_join_all((0..MOUNTS).map(answered)).await?;
    times.sort_unstable_by(f64::total_cmp);
    cluster.start(leader).await;
    cluster.unseal(leader).await;
    Ok([times[0], times[MOUNTS - 1]])
}
