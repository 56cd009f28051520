//! The command line, and which parts it runs.

use crate::programs::{BenchPlan, processors, version};
use crate::results::BenchResults;
use crate::{
    access, backup, compare, disk, engines, failover, growth, instructions, migrate, pages,
    regions, scale, stampede, store,
};
use clap::{Parser, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Benchmark a Holdfast cluster next to etcd, Vault and the disk's sync rate.
#[derive(Parser)]
struct Args {
    /// Measure only this part.
    #[arg(long, value_name = "PART", default_values = ["kv", "engines", "failover"])]
    only: Vec<Part>,
    /// Measure key-value load only with this number of clients.
    #[arg(long, value_name = "COUNT")]
    clients: Option<usize>,
    /// Duration of each load phase in seconds. That of 64 clients that write 256 bytes goes on until 60,000 writes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Number of rounds, of which the tables show the median and the range.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// An earlier build of Holdfast to compare with, in the parts `kv`, `overload` and `instructions`.
    #[arg(long, value_name = "PATH", value_parser = program)]
    previous: Option<PathBuf>,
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
    /// Write RESULTS.md into this directory.
    #[arg(long, value_name = "DIRECTORY")]
    save: Option<PathBuf>,
    /// Replace the measured tables in benches/results.json, and the figures in the manual.
    #[arg(long, conflicts_with_all = ["clients", "rounds", "without_etcd", "without_vault"])]
    publish: bool,
}

/// A part of the measurements.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Reads and writes beside etcd and Vault.
    Kv,
    /// Logins, policies and secrets engines.
    Engines,
    /// Failover and leadership transfer.
    Failover,
    /// Reads and writes with and without read leases.
    ReadLeases,
    /// 10,000 workloads that start together and one hot secret, beside Vault.
    Stampede,
    /// Three times the load that the nodes can serve.
    Overload,
    /// A quiet tenant beside one that floods a node.
    Neighbor,
    /// Instructions per request. Needs Valgrind.
    Instructions,
    /// Latency and failover in three regions. Needs the chaos harness.
    Regions,
    /// What many secrets, leases, mounts and policies cost.
    Growth,
    /// New nodes, restarts and snapshots with many secrets.
    Scale,
    /// Continuous backup: its RPO, and the restore of `--secrets` transactions.
    Backup,
    /// Write throughput with and without a continuous backup.
    BackupCost,
    /// The requests and the memory with which the CLI finds a point in a day and in 90 days of segments.
    BackupSearch,
    /// `holdfast migrate` with many secrets and tokens.
    Migrate,
    /// The table of keys, the search and the access review, with 10,000 secrets and 200 people.
    Team,
    /// The time in which three nodes form a cluster from a bootstrap folder.
    Forming,
    /// Vault's KV plugin in Holdfast and in Vault, and failover with 20 of its mounts. Needs `HOLDFAST_PLUGINS`.
    Plugins,
    /// With `--publish`, only rewrites the manual.
    Nothing,
}

/// A name to look up in `PATH`, or a path. That is made absolute, because the peers run in directories of their own.
fn program(text: &str) -> std::io::Result<PathBuf> {
    if text.contains('/') { std::path::absolute(text) } else { Ok(text.into()) }
}

/// Runs the parts that the arguments name.
pub(crate) async fn run() -> anyhow::Result<()> {
    let args = Args::parse();
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let mut all = BenchResults::default();
    // Each part is written at once, so that a failure of the next one does not lose it.
    for &part in &args.only {
        let mut results = BenchResults::default();
        Box::pin(measure(part, &args, &mut results)).await?;
        if part != Part::Nothing {
            let binary = holdfast_tests::binary();
            let profile = binary.parent().and_then(Path::file_name).unwrap_or_default();
            results.measured_with(&format!(
                "{}, {}; {}",
                version(&binary)?,
                profile.display(),
                processors()?
            ));
        }
        let _closed = std::io::stdout().write_all(results.markdown().as_bytes());
        all.update(&results);
        if let Some(path) = &args.json {
            std::fs::write(path, serde_json::to_string_pretty(&all)?)?;
        }
        if let Some(directory) = &args.save {
            std::fs::create_dir_all(directory)?;
            std::fs::write(directory.join("RESULTS.md"), all.markdown())?;
        }
        if args.publish {
            pages::publish(Path::new("."), &results)?;
        }
    }
    Ok(())
}

async fn measure(part: Part, args: &Args, results: &mut BenchResults) -> anyhow::Result<()> {
    let (span, phases) = (Duration::from_secs(args.seconds), store::phases(args.clients));
    let plan = &BenchPlan {
        rounds: args.rounds,
        span,
        previous: args.previous.clone(),
        etcd: (!args.without_etcd).then(|| args.etcd.clone()),
        vault: (!args.without_vault).then(|| args.vault.clone()),
    };
    match part {
        Part::Kv => {
            let syncs = disk::measure(span)?.per_second;
            compare::measure(plan, &phases, results).await?;
            results.measured_with(&format!("{syncs:.0} syncs/s"));
        }
        Part::Engines => {
            access::measure(plan, results).await?;
            engines::measure(plan, results).await?;
        }
        Part::Failover => {
            failover::measure(args.kills, results).await;
            failover::switchovers(args.kills, results).await;
        }
        Part::ReadLeases => compare::measure_read_leases(plan, &phases, results).await?,
        Part::Stampede => stampede::measure(plan, results).await?,
        Part::Overload => stampede::overload::measure(plan, results).await?,
        Part::Neighbor => stampede::neighbor::measure(plan, results).await?,
        Part::Instructions => instructions::measure(plan, results).await?,
        Part::Regions => regions::measure(results)?,
        Part::Growth => {
            growth::measure(args.secrets, args.leases, args.mounts, span, results).await?
        }
        Part::Scale => scale::measure(args.secrets, results).await?,
        Part::Backup => backup::measure(args.secrets, span, results).await?,
        Part::BackupSearch => crate::backup_search::measure(results).await?,
        Part::BackupCost => backup::measure_cost(span, results).await?,
        Part::Migrate => migrate::measure(&args.vault, &args.migrate, results).await?,
        Part::Team => crate::team::measure(plan, results).await?,
        Part::Forming => crate::forming::measure(plan, results).await?,
        Part::Plugins => crate::plugins::measure(plan, args.kills, results).await?,
        Part::Nothing => {}
    }
    Ok(())
}
