//! The command line, and which parts it runs.

use crate::report::{Figures, progress};
use crate::store::Loaded;
use crate::{access, chart, disk, engines, etcd, failover, growth, holdfast, report, scale, store};
use clap::{Parser, ValueEnum};
use holdfast_tests::Cluster;
use std::path::PathBuf;
use std::time::Duration;

/// Benchmark a Holdfast cluster next to etcd and the disk's sync rate.
#[derive(Parser)]
struct Args {
    /// Measure only this part.
    #[arg(long, value_name = "PART")]
    only: Vec<Part>,
    /// Measure key-value load only with this number of clients.
    #[arg(long, value_name = "COUNT")]
    clients: Option<usize>,
    /// Duration of each load phase in seconds.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Number of leader kills, and of leadership transfers of each kind, to measure.
    #[arg(long, default_value_t = 10)]
    kills: usize,
    /// Skip etcd.
    #[arg(long)]
    without_etcd: bool,
    /// Maximum number of secrets in the parts `growth` and `scale`.
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    secrets: u64,
    /// Maximum number of leases in the part `growth`.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    leases: u64,
    /// Maximum number of mounts, and of policies, in the part `growth`.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000)]
    mounts: u64,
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
    /// Reads and writes beside etcd.
    Kv,
    /// Logins, policies, audit and secrets engines.
    Engines,
    /// Failover, leadership transfer and idle memory.
    Failover,
    /// What many secrets, leases, mounts and policies cost. Takes long, so it runs only if it is named.
    Growth,
    /// New nodes, restarts and snapshots with many secrets. Runs only if it is named.
    Scale,
}

/// Runs the parts that the arguments name.
pub(crate) async fn run() -> anyhow::Result<()> {
    let args = Args::parse();
    let span = Duration::from_secs(args.seconds);
    let runs = |part| match &args.only[..] {
        [] => !matches!(part, Part::Growth | Part::Scale),
        only => only.contains(&part),
    };
    let mut figures = Figures::default();
    if runs(Part::Kv) {
        figures.disk = Some(disk::measure(span)?);
        progress("disk measured");
        let phases = store::phases(args.clients);
        let cluster = Cluster::ready_for_load(3).await;
        let ours = holdfast::Holdfast::new(&cluster);
        let mut ours = Loaded::new("Holdfast", ours, span, store::KEYS);
        let mut theirs = match args.without_etcd {
            true => None,
            false => Some(etcd::Etcd::start().await?),
        }
        .map(|etcd| Loaded::new("etcd", etcd, span, store::KEYS));
        // In turns, because the speed of a shared machine changes from minute to minute.
        for phase in phases {
            figures.holdfast.push(ours.run(phase).await?);
            if let Some(theirs) = &mut theirs {
                figures.etcd.push(theirs.run(phase).await?);
            }
        }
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
    if runs(Part::Growth) {
        figures.growth = growth::measure(args.secrets, args.leases, args.mounts, span).await?;
    }
    if runs(Part::Scale) {
        figures.scale = Some(scale::measure(args.secrets).await?);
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
