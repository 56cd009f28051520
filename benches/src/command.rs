//! The command line, and which parts it runs.

use crate::compare::{self, Peers};
use crate::report::{Figures, progress};
use crate::{
    access, backup, chart, disk, engines, failover, growth, migrate, read_leases, report, scale,
    stampede, store,
};
use clap::{Parser, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// Benchmark a Holdfast cluster next to etcd, Vault and the disk's sync rate.
#[derive(Parser)]
struct Args {
    /// Measure only this part.
    #[arg(long, value_name = "PART")]
    only: Vec<Part>,
    /// Measure key-value load only with this number of clients.
    #[arg(long, value_name = "COUNT")]
    clients: Option<usize>,
    /// Duration of each load phase in seconds. Those with 64 or more clients that write 256 bytes
    /// go on until 60,000 writes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Number of leader kills, and of leadership transfers of each kind, to measure.
    #[arg(long, default_value_t = 10)]
    kills: usize,
    /// Skip etcd.
    #[arg(long)]
    without_etcd: bool,
    /// Skip Vault.
    #[arg(long)]
    without_vault: bool,
    /// The program of etcd, for example a newer one than Debian's.
    #[arg(long, value_name = "PATH", default_value = "etcd", value_parser = program)]
    etcd: PathBuf,
    /// The program of Vault.
    #[arg(long, value_name = "PATH", default_value = "vault", value_parser = program)]
    vault: PathBuf,
    /// Maximum number of secrets in the parts `growth` and `scale`. With 0, `growth` skips these steps.
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    secrets: u64,
    /// Maximum number of leases in the part `growth`; 0 skips these steps.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    leases: u64,
    /// Maximum number of mounts, and of policies, in the part `growth`; 0 skips these steps.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000)]
    mounts: u64,
    #[command(flatten)]
    migrate: migrate::Options,
    /// Write the results as JSON to this file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write RESULTS.md and a chart into this directory.
    #[arg(long, value_name = "DIRECTORY")]
    save: Option<PathBuf>,
}

/// A part of the measurements.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Reads and writes beside etcd and Vault.
    Kv,
    /// Logins, policies, audit and secrets engines.
    Engines,
    /// Failover, leadership transfer and idle memory.
    Failover,
    /// Reads and writes with and without read leases, beside etcd. Runs only if it is named.
    ReadLeases,
    /// 10,000 workloads that start together and one hot secret, beside Vault, and overload. Runs only if it is named.
    Stampede,
    /// What many secrets, leases, mounts and policies cost. Takes long, so it runs only if it is named.
    Growth,
    /// New nodes, restarts and snapshots with many secrets. Runs only if it is named.
    Scale,
    /// Continuous backup: its RPO, and the restore of `--secrets` transactions. Runs only if it is named.
    Backup,
    /// Write throughput with and without a continuous backup. Runs only if it is named.
    BackupCost,
    /// `holdfast migrate` with many secrets and tokens. Runs only if it is named.
    Migrate,
}

/// A name to look up in `PATH`, or a path. That is made absolute, because the peers run in directories of their own.
fn program(text: &str) -> std::io::Result<PathBuf> {
    if text.contains('/') {
        std::path::absolute(text)
    } else {
        Ok(text.into())
    }
}

/// Runs the parts that the arguments name.
pub(crate) async fn run() -> anyhow::Result<()> {
    let args = Args::parse();
    let span = Duration::from_secs(args.seconds);
    let runs = |part| match &args.only[..] {
        [] => matches!(part, Part::Kv | Part::Engines | Part::Failover),
        only => only.contains(&part),
    };
    let mut figures = Figures::default();
    if runs(Part::Kv) {
        figures.disk = Some(disk::measure(span)?);
        progress("disk measured");
        let peers = Peers {
            etcd: (!args.without_etcd).then_some(&args.etcd),
            vault: (!args.without_vault).then_some(&args.vault),
        };
        figures.set_systems(compare::measure(store::phases(args.clients), &peers, span).await?);
    }
    if runs(Part::Engines) {
        figures.engines = access::measure(span).await?;
        figures.engines.extend(engines::measure(span).await?);
    }
    if runs(Part::Failover) {
        let (process, failover) = failover::measure(args.kills).await?;
        (figures.process, figures.failover) = (Some(process), failover);
        figures.switchovers = failover::switchovers(args.kills).await?;
    }
    if runs(Part::ReadLeases) {
        let etcd = (!args.without_etcd).then_some(args.etcd.as_path());
        figures.read_leases = read_leases::measure(store::phases(args.clients), etcd, span).await?;
    }
    if runs(Part::Stampede) {
        let vault = (!args.without_vault).then_some(args.vault.as_path());
        figures.stampede = Some(stampede::measure(vault, span).await?);
    }
    if runs(Part::Growth) {
        figures.growth = growth::measure(args.secrets, args.leases, args.mounts, span).await?;
    }
    if runs(Part::Scale) {
        figures.scale = Some(scale::measure(args.secrets).await?);
    }
    if runs(Part::Backup) {
        figures.backup = Box::pin(backup::measure(args.secrets, span)).await?;
    }
    if runs(Part::BackupCost) {
        figures
            .backup
            .extend(Box::pin(backup::measure_cost(span)).await?);
    }
    if runs(Part::Migrate) {
        figures.migrations = migrate::measure(&args.vault, &args.migrate).await?;
    }
    let text = report::markdown(&figures);
    report::print(&text);
    if let Some(path) = args.json {
        std::fs::write(path, serde_json::to_string_pretty(&figures)?)?;
    }
    if let Some(directory) = args.save {
        std::fs::create_dir_all(&directory)?;
        let chart = chart::throughput(&figures);
        std::fs::write(directory.join("throughput.svg"), chart)?;
        std::fs::write(directory.join("RESULTS.md"), report::file(&text))?;
    }
    Ok(())
}
