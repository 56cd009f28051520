//! `holdfast migrate` with snapshots of a real Vault that has as many tokens as secrets.

use crate::failover::resident_mib;
use crate::report::progress;
use crate::results::BenchResults;
use crate::scale::{FILL_CLIENTS, send_to};
use crate::vault::Single;
use anyhow::{Context as _, ensure};
use holdfast_tests::{Cluster, binary};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

/// Longest time of one run of the command.
const RUN_TIME: Duration = Duration::from_secs(3600);

/// The options of the part `migrate`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Numbers of secrets, and of tokens, in the part `migrate`.
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', default_value = "10000,100000",
        value_parser = clap::value_parser!(u32).range(1..))]
    sizes: Vec<u32>,
    /// Keep Vault's snapshots for the part `migrate` in this directory, and use those that are there.
    #[arg(long, value_name = "DIRECTORY")]
    snapshots: Option<PathBuf>,
    /// Where Vault has its data while it is filled for the part `migrate`.
    #[arg(long, value_name = "DIRECTORY", default_value = "/dev/shm")]
    fill_in: PathBuf,
}

/// One run of a command.
pub(crate) struct Run {
    pub(crate) seconds: f64,
    /// Most resident memory of the command.
    pub(crate) peak_mib: f64,
}

/// Migrates each size into a new cluster of one node.
pub(crate) async fn measure(
    vault: &Path,
    options: &Options,
    results: &mut BenchResults,
) -> anyhow::Result<()> {
    let temporary = tempfile::tempdir()?;
    let directory = options.snapshots.as_deref().unwrap_or(temporary.path());
    fs::create_dir_all(directory)?;
    let directory = std::path::absolute(directory)?;
    for &count in &options.sizes {
        let snapshot = directory.join(format!("vault-{count}.snap"));
        // Written last, so an incomplete snapshot is not reused.
        let share = snapshot.with_extension("share");
        if !share.exists() || !snapshot.exists() {
            progress(&format!("filling Vault with {count} secrets and tokens"));
            let source = Single::start(vault, &options.fill_in).await?;
            fill(&source, count.into()).await?;
            source.save(vault, &snapshot)?;
            fs::write(&share, &source.share)?;
        }
        let cluster = Cluster::ready_for_load(1).await;
        let (first, moved) = run(&cluster, &snapshot, &share).await?;
        ensure!(moved >= 2 * u64::from(count), "only {moved} items moved");
        let (repeated, moved) = run(&cluster, &snapshot, &share).await?;
        ensure!(moved == 0, "the repeated run moved {moved} items");
        progress(&format!("{count} secrets and tokens migrated"));
        let cells = [
            ("Seconds", first.seconds),
            ("Repeated run", repeated.seconds),
            ("Peak MiB of the command", first.peak_mib.max(repeated.peak_mib)),
            ("Of the node", resident_mib(cluster.nodes[0].pid(), "VmHWM")?),
        ];
        results.table("Migration").add(&format!("{count} secrets"), &cells);
    }
    Ok(())
}

async fn fill(source: &Single, count: u64) -> anyhow::Result<()> {
    let mount = json!({ "type": "kv", "options": { "version": "2" } });
    source.write("sys/mounts/apps", mount).await?;
    source.write("apps/config", json!({ "max_versions": 10 })).await?;
    // So that the tokens of a kept snapshot do not expire.
    let ttl = json!({ "default_lease_ttl": "87600h", "max_lease_ttl": "87600h" });
    source.write("sys/auth/token/tune", ttl).await?;
    let nodes = std::slice::from_ref(&source.root);
    send_to(nodes, FILL_CLIENTS, 0..count, |n| {
        let value: String = std::iter::repeat_with(fastrand::alphanumeric).take(256).collect();
        let path = format!("apps/data/app{}/{}", n / 1000, n % 1000);
        (path, json!({ "data": { "value": value } }))
    })
    .await?;
    progress("secrets written");
    send_to(nodes, FILL_CLIENTS, 0..count, |n| {
        let body = json!({ "policies": ["default"], "meta": { "number": n.to_string() } });
        ("auth/token/create-orphan".to_owned(), body)
    })
    .await
}

/// Runs the command as a user does. Also returns the number of items that moved.
async fn run(cluster: &Cluster, snapshot: &Path, share: &Path) -> anyhow::Result<(Run, u64)> {
    let [ca, report, log] =
        ["migrate-ca.pem", "report.json", "migrate.log"].map(|name| cluster.dir().join(name));
    fs::write(&ca, cluster.api_ca.as_deref().context("no CA")?)?;
    let child = Command::new(binary())
        .arg("migrate")
        .arg(snapshot)
        .arg("--json")
        .env("HOLDFAST_ADDR", &cluster.nodes[0].api)
        .env("HOLDFAST_TOKEN", &cluster.keys.root_token)
        .env("HOLDFAST_CACERT", &ca)
        .stdin(File::open(share)?)
        .stdout(File::create(&report)?)
        .stderr(File::create(&log)?)
        .spawn()?;
    let (status, run) = Run::of(child).await?;
    let (report, log) = (fs::read_to_string(report)?, fs::read_to_string(log)?);
    ensure!(status.success(), "holdfast migrate: {status}\n{log}{report}");
    let report: Value = serde_json::from_str(&report)?;
    let counts = report["counts"].as_object().context("no counts")?;
    let moved = counts.values().filter_map(|count| count["moved"].as_u64());
    Ok((run, moved.sum()))
}

impl Run {
    /// Waits for a command that has just started.
    pub(crate) async fn of(mut child: Child) -> anyhow::Result<(ExitStatus, Self)> {
        let started = Instant::now();
        let mut peak_mib: f64 = 0.0;
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            // The kernel keeps the peak only while the process runs.
            peak_mib = peak_mib.max(resident_mib(child.id(), "VmHWM")?);
            if started.elapsed() > RUN_TIME {
                child.kill()?;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        let seconds = started.elapsed().as_secs_f64();
        Ok((status, Self { seconds, peak_mib }))
    }
}
