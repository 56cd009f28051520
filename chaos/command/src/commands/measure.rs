//! `measure`: latencies in each region and failover times, with and without read leases.
//!
//! Each figure comes from an ordinary scenario with all its checkers. No time affects the exit code.

use super::run::Options;
use super::until_interrupted;
use crate::report::write_file;
use crate::runner::{self, Changes, RunPlan};
use crate::scenario::Scenario;
use crate::terminal::{Exit, table};
use holdfast_check::{Action, Consistency, History, Operation};
use holdfast_report::figures::Quantiles;
use holdfast_report::{NodeInfo, Run, Summary};
use serde::Serialize;
use std::path::Path;
use tokio::sync::watch;

/// Operations that were sent less than this long before the first fault may have been delayed by it.
const BEFORE_FAULT_NS: u64 = 2_000_000_000;
const REGIONS: &str = "measure-regions";
const READ_LEASES: &str = "measure-read-leases";
const ONE_REGION: &str = "measure-failover";

#[derive(clap::Args)]
pub(crate) struct Measure {
    /// Override the seeds of the scenarios
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    options: Options,
}

/// The figures of all runs.
#[derive(Serialize)]
struct Results {
    without_read_leases: Measured,
    with_read_leases: Measured,
    one_region: Measured,
}

/// The figures of one run.
#[derive(Serialize)]
struct Measured {
    scenario: String,
    exit: Exit,
    /// In the order of their first nodes.
    regions: Vec<Latencies>,
    /// From each loss of the leader to the next acknowledged write.
    failover_ns: Quantiles,
}

/// Latencies before the first fault. An operation that did not succeed ranks above all others.
#[derive(Serialize)]
struct Latencies {
    region: String,
    /// Linearizable reads of a secret that nobody writes.
    read_ns: Quantiles,
    /// Writes of other secrets.
    write_ns: Quantiles,
}

pub(super) fn run(args: &Measure) -> anyhow::Result<Exit> {
    let binary = args.options.server()?;
    let out = args.options.output("measure")?;
    let results = until_interrupted(|stop| measure_all(args, &binary, &out, stop))?;
    let json = serde_json::to_string_pretty(&results)? + "\n";
    write_file(&out, "figures.json", json.clone())?;
    if args.options.json {
        print!("{json}");
    } else {
        println!("\n{}", table(0, &results.rows()));
        println!("reports {}", out.display());
    }
    let between_regions = results.without_read_leases.exit.max(results.with_read_leases.exit);
    Ok(between_regions.max(results.one_region.exit))
}

async fn measure_all(
    args: &Measure,
    binary: &Path,
    out: &Path,
    stop: watch::Receiver<bool>,
) -> anyhow::Result<Results> {
    Ok(Results {
        without_read_leases: measure(REGIONS, args, binary, out, &stop).await?,
        with_read_leases: measure(READ_LEASES, args, binary, out, &stop).await?,
        one_region: measure(ONE_REGION, args, binary, out, &stop).await?,
    })
}

async fn measure(
    name: &str,
    args: &Measure,
    binary: &Path,
    out: &Path,
    stop: &watch::Receiver<bool>,
) -> anyhow::Result<Measured> {
    let plan = RunPlan::new(name, Scenario::find(name)?, args.seed, &Changes::default())?;
    let out = out.join(plan.name());
    let options = args.options.for_run(binary.to_owned(), out);
    let run = Box::pin(runner::run(&plan, &options, stop.clone())).await?;
    let measured = Measured::of(&run);
    if !args.options.json {
        println!("{:<13} {name}", measured.exit.word());
    }
    Ok(measured)
}

impl Measured {
    fn of(run: &Run) -> Self {
        Self {
            scenario: run.scenario.clone(),
            exit: run.ruling().into(),
            regions: latencies(&run.nodes, &run.history),
            failover_ns: Quantiles::of(Summary::of(run).first_acks_ns),
        }
    }
}

fn latencies(nodes: &[NodeInfo], history: &History) -> Vec<Latencies> {
    let first_fault_ns = history.faults.first().map_or(u64::MAX, |one| one.from_ns);
    let until_ns = first_fault_ns.saturating_sub(BEFORE_FAULT_NS);
    let mut regions: Vec<&str> = Vec::new();
    for node in nodes {
        if !node.region.is_empty() && !regions.contains(&node.region.as_str()) {
            regions.push(&node.region);
        }
    }
    let of = |region: &str, is_wanted: fn(&Action) -> bool| {
        let is_here = |id: u64| nodes.iter().any(|one| one.id == id && one.region == region);
        let counted = history
            .operations
            .iter()
            .filter(|one| one.invoked_ns < until_ns && is_wanted(&one.action) && is_here(one.node));
        Quantiles::of(counted.map(latency_ns))
    };
    let row = |region: &str| Latencies {
        region: region.to_owned(),
        read_ns: of(region, is_read),
        write_ns: of(region, is_write),
    };
    regions.into_iter().map(row).collect()
}

const fn is_read(action: &Action) -> bool {
    matches!(action, Action::UseToken { consistency: Consistency::Linearizable, .. })
}

const fn is_write(action: &Action) -> bool {
    matches!(action, Action::Put { .. })
}

fn latency_ns(operation: &Operation) -> Option<u64> {
    let returned_ns = operation.returned_ns.filter(|_| operation.is_ok())?;
    Some(returned_ns.saturating_sub(operation.invoked_ns))
}

impl Results {
    fn rows(&self) -> Vec<[String; 3]> {
        let (without, with) = (&self.without_read_leases, &self.with_read_leases);
        let regions = || without.regions.iter().zip(&with.regions);
        let latency = |times: &Quantiles| cell(times, "p95", times.p95);
        let failover = |times: &Quantiles| cell(times, "worst", times.max);
        let mut rows = vec![["", "without read leases", "with read leases"].map(str::to_owned)];
        for (off, on) in regions() {
            let what = format!("linearizable read in {}", off.region);
            rows.push([what, latency(&off.read_ns), latency(&on.read_ns)]);
        }
        for (off, on) in regions() {
            let what = format!("write in {}", off.region);
            rows.push([what, latency(&off.write_ns), latency(&on.write_ns)]);
        }
        rows.push([
            "next write after the loss of the leader's region".to_owned(),
            failover(&without.failover_ns),
            failover(&with.failover_ns),
        ]);
        rows.push([
            "next write after the loss of the leader in one region".to_owned(),
            failover(&self.one_region.failover_ns),
            String::new(),
        ]);
        rows
    }
}

/// The median, a higher percentile with its name, and the number of samples.
fn cell(times: &Quantiles, name: &str, higher: Option<u64>) -> String {
    let (median, higher, count) = (millis(times.p50), millis(higher), times.count);
    match times.missing {
        0 => format!("median {median}, {name} {higher} (n={count})"),
        failed => format!("median {median}, {name} {higher} (n={count}, {failed} failed)"),
    }
}

fn millis(time_ns: Option<u64>) -> String {
    match time_ns {
        None => "-".to_owned(),
        Some(ns) if ns < 100_000_000 => format!("{}.{} ms", ns / 1_000_000, ns / 100_000 % 10),
        Some(ns) => format!("{} ms", ns / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_check::{Fault, Outcome, Seen};

    const MS: u64 = 1_000_000;

    fn node(id: u64, region: &str) -> NodeInfo {
        NodeInfo { id, name: String::new(), detail: String::new(), region: region.to_owned() }
    }

    fn read(node: u64, invoked_ms: u64, took_ms: u64) -> Operation {
        Operation {
            id: invoked_ms,
            client: 1,
            node,
            invoked_ns: invoked_ms * MS,
            returned_ns: Some((invoked_ms + took_ms) * MS),
            action: Action::UseToken { token: 1, consistency: Consistency::Linearizable },
            outcome: Outcome::Ok(Seen::default()),
        }
    }

    #[test]
    fn latencies_include_failures_but_not_the_time_of_faults() {
        let mut operations: Vec<Operation> = (1..=20).map(|ms| read(1 + ms % 2, ms, ms)).collect();
        operations.push(read(1, 9_000, 3_000));
        operations.push(Operation { outcome: Outcome::Unavailable, ..read(3, 30, 1) });
        operations.push(Operation {
            action: Action::Put { key: 1, value: 1, cas: None },
            ..read(3, 40, 300)
        });
        let history = History {
            operations,
            faults: vec![Fault {
                kind: "kill".to_owned(),
                nodes: vec![1, 2],
                detail: String::new(),
                from_ns: 10_000 * MS,
                until_ns: None,
                verified: true,
                hit_leader: true,
            }],
            ..History::default()
        };
        let found = latencies(&[node(1, "us"), node(2, "us"), node(3, "ap")], &history);
        let names: Vec<&str> = found.iter().map(|one| one.region.as_str()).collect();
        assert_eq!(names, ["us", "ap"]);
        let shown = |times: &Quantiles| cell(times, "p95", times.p95);
        assert_eq!(
            [&found[0].read_ns, &found[1].read_ns, &found[1].write_ns].map(shown),
            [
                "median 10.0 ms, p95 19.0 ms (n=20)",
                "median -, p95 - (n=1, 1 failed)",
                "median 300 ms, p95 300 ms (n=1)",
            ]
        );
    }

    #[test]
    fn compared_scenarios_differ_only_in_read_leases() {
        let without = Scenario::find(REGIONS).unwrap();
        let mut with = Scenario::find(READ_LEASES).unwrap();
        assert_eq!(with.cluster.read_lease_holders, [1, 2, 3, 4, 5]);
        with.cluster.read_lease_holders.clear();
        with.expect.local_reads = 0;
        with.name.clone_from(&without.name);
        with.about.clone_from(&without.about);
        assert_eq!(with, without);
        let one_region = Scenario::find(ONE_REGION).unwrap();
        assert!(one_region.cluster.regions.is_empty());
    }
}
