//! Continuous backup to SeaweedFS on this machine: its cost, its RPO, and the time of a restore.

use crate::access::post;
use crate::kv::Kv;
use crate::load;
use crate::migrate::Run;
use crate::report::progress;
use crate::results::{BenchResults, ResultTable};
use crate::scale::{FILL_CLIENTS, peak_mib, send_all};
use crate::store::Store as _;
use anyhow::{Context, ensure};
use holdfast_tests::{Cluster, NumberedWriters, Seaweed};
use serde_json::json;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const SCHEDULE: &str = "sys/storage/raft/snapshot-auto/config/main";
/// Pairs of phases with and without the backup. Compactions make single pairs differ by more than its cost.
const ROUNDS: u32 = 40;
const IDLE_MINUTES: u32 = 5;

pub(crate) async fn measure_cost(span: Duration, results: &mut BenchResults) -> anyhow::Result<()> {
    let s3 = Seaweed::start(Path::new("weed")).await?;
    for (name, destination) in [("A directory", json!({})), ("S3", s3.schedule("cost"))] {
        for ratio in cost(destination, span).await? {
            results.table("Cost of a backup").add(name, &[("Writes with it ÷ without", ratio)]);
        }
        progress("cost measured");
    }
    Ok(())
}

pub(crate) async fn measure(
    transactions: u64,
    span: Duration,
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    let (s3, title) = (Seaweed::start(Path::new("weed")).await?, "Continuous backup");
    let busy = async {
        for delay_ms in [0, 500, 1000, 2000, 4000] {
            let seconds = rpo(&s3, delay_ms, span).await?;
            results.table(title).add("RPO in seconds", &[("Result", seconds)]);
        }
        progress("RPO measured");
        restore(&s3, transactions, results.table("Restore")).await
    };
    let (objects, ()) = tokio::try_join!(idle(), busy)?;
    results.table(title).add("Objects per minute of an idle cluster", &[("Result", objects)]);
    Ok(())
}

/// The writes per second of 64 clients.
async fn write_rate(kv: Kv, span: Duration) -> f64 {
    let write = move |client, number: u64| {
        let kv = kv.clone();
        async move { kv.write(client, number % 2000, &"v".repeat(256)).await }
    };
    load::run(64, span, write).await.per_second
}

/// The ratios of the rounds, whose order alternates.
async fn cost(destination: serde_json::Value, span: Duration) -> anyhow::Result<Vec<f64>> {
    let cluster = Cluster::ready_for_load(3).await;
    cluster.back_up_continuously(destination).await?;
    let (kv, root, mut ratios) = (Kv::of_holdfast(&cluster).await?, cluster.root(1), Vec::new());
    // Fills the version history of each secret.
    write_rate(kv.clone(), Duration::from_secs(15)).await;
    for round in 0..ROUNDS {
        let mut rates = [0.0; 2];
        for is_on in [round % 2 == 0, round % 2 == 1] {
            let saved = async || {
                root.get(&SCHEDULE.replace("config", "status")).await.body["data"]["last_snapshot_index"].take()
            };
            let before = saved().await;
            post(&root, SCHEDULE, json!({ "continuous": is_on })).await?;
            holdfast_tests::eventually("the schedule's snapshot", async || saved().await != before)
                .await;
            rates[usize::from(is_on)] = write_rate(kv.clone(), span).await;
        }
        ratios.push(rates[1] / rates[0]);
    }

    Ok(ratios)
}

async fn idle() -> anyhow::Result<f64> {
    let cluster = Cluster::ready(1).await;
    cluster.back_up_continuously(json!({})).await?;
    let entries = cluster.nodes[0].data.join("backups").read_dir()?;
    let folder = entries
        .flatten()
        .map(|entry| entry.path())
        .find(|path| path.is_dir())
        .context("there are no segments")?;
    let minute = Duration::from_mins(1);
    tokio::time::sleep(minute / 2).await;
    let before = folder.read_dir()?.count();
    tokio::time::sleep(minute * IDLE_MINUTES).await;
    Ok(f64::from(u32::try_from(folder.read_dir()?.count() - before)?) / f64::from(IDLE_MINUTES))
}

/// Restores on three new nodes.
async fn restored(s3: &Seaweed, source: &[&str]) -> anyhow::Result<(Cluster, Run)> {
    let mut new = Cluster::configured_for_load(3);
    new.start_all().await?;
    new.leader().await;
    let args = [&["restore", "--yes", "--endpoint", &s3.endpoint], source].concat();
    let (status, run) = Run::of(new.snapshot_command(&args).stdout(Stdio::null()).spawn()?).await?;
    ensure!(status.success(), "the restore failed: {status}");
    Ok((new, run))
}

async fn rpo(s3: &Seaweed, delay_ms: u64, span: Duration) -> anyhow::Result<f64> {
    let (mut cluster, folder) = (Cluster::ready_for_load(3).await, format!("rpo-{delay_ms}"));
    cluster.back_up_continuously(s3.schedule(&folder)).await?;
    // A light load is the worst case, because segments do not fill up.
    let writers = NumberedWriters::start(&cluster);
    tokio::time::sleep(span.max(Duration::from_millis(11_900))).await;
    let writes =
        writers.lose(&mut cluster, || tokio::time::sleep(Duration::from_millis(delay_ms))).await;
    let (mut new, _) = restored(s3, &[&format!("s3://backups/{folder}/"), "--at=latest"]).await?;
    new.unseal_restored(cluster.keys.clone()).await?;
    Ok(writes.oldest_lost(&new).await?.as_secs_f64())
}

/// Each transaction writes a new secret, so a snapshot at the end has about as many bytes as the segments.
async fn restore(s3: &Seaweed, transactions: u64, table: &mut ResultTable) -> anyhow::Result<()> {
    let cluster = Cluster::configured_for_load(3).made_ready().await;
    cluster.back_up_continuously(s3.schedule("restore")).await?;
    send_all(&cluster, FILL_CLIENTS, 0..transactions, |n| {
        (format!("secret/data/{}/{n}", n / 1000), json!({ "data": { "v": "a small secret" } }))
    })
    .await?;
    cluster.wait_for_archive(1).await?;
    progress("transactions archived");
    let (dir, location) = (tempfile::tempdir()?, "s3://backups/restore/");
    let bases = cluster.snapshot(&["list", location, "--endpoint", &s3.endpoint]).await?;
    ensure!(bases[1].is_null(), "the archive has a second base: {bases}");
    let file = dir.path().join("state.snap").display().to_string();
    let saved = cluster.snapshot(&["save", &file]).await?;
    let bundle =
        cluster.snapshot(&["verify", location, "--at=latest", "--endpoint", &s3.endpoint]).await?;
    drop(cluster);
    for (name, source, shown) in [
        ("A snapshot", &[file.as_str()][..], saved),
        ("A base and its segments", &[location, "--at=latest"], bundle),
    ] {
        let (new, run) = restored(s3, source).await?;
        let what = format!(
            "{name} with {transactions} transactions, {} MiB",
            shown["bytes"].as_u64().unwrap_or(0) >> 20
        );
        table.add(
            &what,
            &[
                ("Seconds", run.seconds),
                ("Peak MiB of the command", run.peak_mib),
                ("Of a node", peak_mib(&new)?),
            ],
        );
    }
    Ok(())
}
