//! Runs the measurements of `--measure` and prints their figures, as a table or as one JSON object per row.

use crate::command_line::{Args, Exit, Measurement};
use anyhow::{Result, anyhow};
use holdfast_sim::{Load, Loss, Traffic, measure_failover, measure_hot_secret, measure_scale};
use serde_json::{Value, json};
use std::io::IsTerminal as _;
use std::time::Duration;

const LOSSES: [(Loss, &str); 3] = [
    (Loss::Leader, "leader killed, one region"),
    (Loss::RegionKilled, "leader's region killed"),
    (Loss::RegionCutOff, "leader's region cut off"),
];

/// Writes and reads per second.
const LOADS: [(u32, u32); 4] = [(0, 0), (0, 500), (20, 500), (200, 500)];

pub(crate) fn measure(what: Measurement, args: &Args) -> Result<Exit> {
    match what {
        Measurement::Failover => failover(args)?,
        Measurement::Scale => scale(args)?,
        Measurement::HotSecret => hot_secret(args)?,
    }
    Ok(Exit::Passed)
}

fn failover(args: &Args) -> Result<()> {
    if !args.json {
        println!("loss                       leases  median ms  worst ms  seeds");
    }
    for (loss, name) in LOSSES {
        for leases in [false, true] {
            let mut times = Vec::new();
            for seed in args.seeds.clone() {
                show_progress(&format!("{name}: seed {seed} of {:?}", args.seeds));
                let took = measure_failover(seed, loss, leases);
                times.push(took.map_err(|why| anyhow!("{name}, seed {seed}: {why}"))?);
            }
            show_progress("");
            let (median, worst) = (percentile_ms(&times, 50), percentile_ms(&times, 100));
            let seeds = times.len();
            if args.json {
                let row = json!({
                    "loss": name, "read_leases": leases, "median_ms": median, "worst_ms": worst, "seeds": seeds,
                });
                println!("{row}");
            } else {
                let (median, worst) = (cell(median), cell(worst));
                println!("{name:<26} {leases:<6} {median:>10} {worst:>9} {seeds:>6}");
            }
        }
    }
    Ok(())
}

fn scale(args: &Args) -> Result<()> {
    if !args.json {
        println!(
            "writes/s reads/s leases {:>24} {:>24} {:>24}  write p50 ms  read p50 ms  read p95 ms",
            "leader sends/s", "leader receives/s", "other node sends/s"
        );
    }
    for (writes, reads) in LOADS {
        for leases in [false, true] {
            let name = format!("{writes} writes/s, {reads} reads/s, leases {leases}");
            show_progress(&name);
            let result = measure_scale(args.seeds.start, Load { writes, reads }, leases)
                .map_err(|why| anyhow!("{name}: {why}"))?;
            show_progress("");
            let traffic = [result.sent, result.received, result.sent_by_others];
            let write = percentile_ms(&result.writes, 50);
            let [read, slow_read] = [50, 95].map(|percent| percentile_ms(&result.reads, percent));
            if args.json {
                let [sent, received, others] = traffic.map(traffic_json);
                let row = json!({
                    "writes_per_s": writes, "reads_per_s": reads, "read_leases": leases,
                    "leader_sent_per_s": sent, "leader_received_per_s": received, "other_node_sent_per_s": others,
                    "write_p50_ms": write, "read_p50_ms": read, "read_p95_ms": slow_read,
                });
                println!("{row}");
            } else {
                let [sent, received, others] = traffic.map(traffic_cell);
                let [write, read, slow_read] = [write, read, slow_read].map(cell);
                println!(
                    "{writes:>8} {reads:>7} {leases:<6} {sent:>24} {received:>24} {others:>24} {write:>13} {read:>12} {slow_read:>12}"
                );
            }
        }
    }
    Ok(())
}

fn hot_secret(args: &Args) -> Result<()> {
    if !args.json {
        println!("nodes clients/node writes/s median ms worst ms");
    }
    for (nodes, clients) in [(5, 1), (5, 7), (31, 1)] {
        show_progress(&format!("{nodes} nodes with {clients} clients each"));
        let result = measure_hot_secret(args.seeds.start, nodes - 5, clients);
        let (took, writes) = result.map_err(|why| anyhow!("{nodes} nodes: {why}"))?;
        show_progress("");
        let rate = f64::from(u32::try_from(writes.len())?) / took.as_secs_f64();
        let [median, worst] = [50, 100].map(|percent| percentile_ms(&writes, percent));
        if args.json {
            let row = json!({
                "nodes": nodes, "clients_per_node": clients, "writes_per_s": rate, "median_ms": median, "worst_ms": worst,
            });
            println!("{row}");
        } else {
            let (median, worst) = (cell(median), cell(worst));
            println!("{nodes:>5} {clients:>12} {rate:>8.1} {median:>9} {worst:>8}");
        }
    }
    Ok(())
}

fn traffic_json(traffic: Traffic) -> Value {
    json!({ "messages": traffic.messages, "bytes": traffic.bytes })
}

fn traffic_cell(traffic: Traffic) -> String {
    format!("{} msgs, {} kB", traffic.messages, traffic.bytes / 1000)
}

fn cell(millis: Option<u64>) -> String {
    millis.map_or_else(|| "-".to_owned(), |millis| millis.to_string())
}

/// By the nearest rank; `None` without samples.
fn percentile_ms(times: &[Duration], percent: usize) -> Option<u64> {
    let mut times = times.to_vec();
    times.sort_unstable();
    let rank = (times.len() * percent).div_ceil(100).checked_sub(1)?;
    u64::try_from(times.get(rank)?.as_millis()).ok()
}

/// Replaces the line of progress on a terminal. Elsewhere, the rows show the progress.
fn show_progress(text: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r{text:78}\r");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_take_the_nearest_rank() {
        let times = [30, 10, 20].map(Duration::from_millis);
        let found = [1, 50, 100].map(|percent| percentile_ms(&times, percent));
        assert_eq!(found, [Some(10), Some(20), Some(30)]);
        assert_eq!(percentile_ms(&[], 50), None);
    }
}
