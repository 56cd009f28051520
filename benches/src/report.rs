//! Results, and their output as Markdown tables and JSON.

use crate::growth::Step;
use crate::scale::WithSecrets;
use crate::store::{Kind, Phase};
use serde::Serialize;
use std::fmt::Write as _;
use std::io::Write as _;
use std::time::Duration;

/// Throughput and latency of one phase.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Latency {
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) longest_ms: f64,
    pub(crate) failed: u64,
    /// Processor time of all nodes for each request, in microseconds; 0 if it was not measured.
    pub(crate) cpu_us: f64,
}

impl Latency {
    pub(crate) fn of(mut took: Vec<Duration>, span: Duration, failed: u64) -> Self {
        took.sort_unstable();
        let at = |percent: usize| {
            let index = (took.len() * percent / 100).min(took.len().saturating_sub(1));
            took.get(index)
                .map_or(0.0, |value| value.as_secs_f64() * 1000.0)
        };
        #[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
        let per_second = took.len() as f64 / span.as_secs_f64();
        Self {
            per_second,
            p50_ms: at(50),
            p99_ms: at(99),
            longest_ms: at(100),
            failed,
            cpu_us: 0.0,
        }
    }

    /// Adds the processor time that the nodes used during the phase of this length.
    pub(crate) fn note_cpu(&mut self, used: Duration, span: Duration) {
        self.cpu_us = used.as_secs_f64() * 1e6 / (self.per_second * span.as_secs_f64()).max(1.0);
    }
}

/// The phases of one system.
pub(crate) type Phases = Vec<(Phase, Latency)>;

/// All results.
#[derive(Default, Serialize)]
pub(crate) struct Figures {
    pub(crate) disk: Option<Latency>,
    pub(crate) holdfast: Phases,
    pub(crate) etcd: Phases,
    /// Logins, policies, audit and secrets engines.
    pub(crate) engines: crate::access::Rows,
    pub(crate) process: Option<Process>,
    pub(crate) failover: Vec<f64>,
    pub(crate) switchovers: crate::failover::Switchovers,
    pub(crate) growth: Vec<Step>,
    /// Operations on a cluster with many secrets.
    pub(crate) scale: Option<WithSecrets>,
}

/// Measurements of a process.
#[derive(Clone, Copy, Default, Serialize)]
pub(crate) struct Process {
    /// Resident memory of an idle node in MiB; the maximum of three nodes.
    pub(crate) idle_mib: f64,
    /// Median time from process start to the first response of `sys/seal-status`, in milliseconds.
    pub(crate) start_ms: f64,
}

#[expect(clippy::print_stderr, reason = "progress of a command")]
pub(crate) fn progress(what: &str) {
    eprintln!("  {what}");
}

/// Prints the tables.
pub(crate) fn print(text: &str) {
    let _closed = std::io::stdout().lock().write_all(text.as_bytes());
}

/// The report that `--save` writes.
pub(crate) fn file(tables: &str) -> String {
    format!(
        "# Benchmarks\n\n\
         Three nodes on one machine, with etcd in the same run. `docs/internals/benchmarks.md` \
         describes the method.\n\n\
         ![Requests per second by number of clients](throughput.svg)\n{tables}"
    )
}

/// All results as Markdown.
pub(crate) fn markdown(figures: &Figures) -> String {
    let mut out = String::new();
    let fault = "writing to a string cannot fail";
    if !figures.holdfast.is_empty() {
        key_value(&mut out, figures).expect(fault);
    }
    if !figures.engines.is_empty() {
        engines(&mut out, figures).expect(fault);
    }
    if let Some(process) = &figures.process {
        failover(&mut out, figures, process).expect(fault);
    }
    if !figures.growth.is_empty() {
        growth(&mut out, figures).expect(fault);
    }
    if let Some(scale) = &figures.scale {
        whole_state(&mut out, scale).expect(fault);
    }
    out
}

const fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Write => "write",
        Kind::Read => "linearizable read",
        Kind::Mixed => "90 % read, 10 % write",
    }
}

fn key_value(out: &mut String, figures: &Figures) -> std::fmt::Result {
    writeln!(out, "\n## Reads and writes\n")?;
    writeln!(
        out,
        "Holdfast: KV version 2 over HTTP and JSON, with TLS, a token, policies and encryption. etcd: gRPC with TLS. CPU: \
         processor time of all nodes for one request."
    )?;
    if let Some(disk) = &figures.disk {
        writeln!(
            out,
            "The disk syncs {:.0} times per second (`fdatasync`, median {:.3} ms).",
            disk.per_second, disk.p50_ms
        )?;
    }
    writeln!(
        out,
        "\n| {:<21} | {:>5} | {:>7} | {:>10} | {:>7} | {:>7} | {:>6} | {:>9} | {:>7} | {:>6} | {:>5} |",
        "request",
        "bytes",
        "clients",
        "Holdfast/s",
        "p50 ms",
        "p99 ms",
        "CPU µs",
        "etcd/s",
        "p50 ms",
        "CPU µs",
        "ratio"
    )?;
    writeln!(
        out,
        "|{:-<23}|{:->6}:|{:->8}:|{:->11}:|{:->8}:|{:->8}:|{:->7}:|{:->10}:|{:->8}:|{:->7}:|{:->6}:|",
        "", "", "", "", "", "", "", "", "", "", ""
    )?;
    for (phase, ours) in &figures.holdfast {
        let theirs = figures.etcd.iter().find(|(other, _)| other == phase);
        let theirs = theirs.map(|(_, latency)| *latency).unwrap_or_default();
        let ratio = match theirs.per_second > 0.0 {
            true => format!("{:.2}", ours.per_second / theirs.per_second),
            false => "–".to_owned(),
        };
        writeln!(
            out,
            "| {:<21} | {:>5} | {:>7} | {:>10.0} | {:>7.2} | {:>7.2} | {:>6.0} | {:>9.0} | {:>7.2} | {:>6.0} | {ratio:>5} |",
            name(phase.kind),
            phase.bytes,
            phase.clients,
            ours.per_second,
            ours.p50_ms,
            ours.p99_ms,
            ours.cpu_us,
            theirs.per_second,
            theirs.p50_ms,
            theirs.cpu_us,
        )?;
    }
    let failed: u64 = figures.holdfast.iter().map(|(_, row)| row.failed).sum();
    writeln!(out, "\n{failed} requests to Holdfast failed.")
}

fn engines(out: &mut String, figures: &Figures) -> std::fmt::Result {
    writeln!(out, "\n## Logins, policies, audit and secrets engines\n")?;
    writeln!(
        out,
        "| {:<34} | {:>10} | {:>7} | {:>7} | {:>6} |\n|{:-<36}|{:->11}:|{:->8}:|{:->8}:|{:->7}:|",
        "64 clients", "per second", "p50 ms", "p99 ms", "failed", "", "", "", "", ""
    )?;
    for (name, row) in &figures.engines {
        writeln!(
            out,
            "| {name:<34} | {:>10.0} | {:>7.2} | {:>7.2} | {:>6} |",
            row.per_second, row.p50_ms, row.p99_ms, row.failed
        )?;
    }
    Ok(())
}

/// The median and the highest.
fn summary(mut values: Vec<f64>) -> (f64, f64) {
    values.sort_unstable_by(f64::total_cmp);
    let median = values.get(values.len() / 2).copied().unwrap_or_default();
    (median, values.last().copied().unwrap_or_default())
}

fn failover(out: &mut String, figures: &Figures, process: &Process) -> std::fmt::Result {
    let (median, worst) = summary(figures.failover.clone());
    writeln!(
        out,
        "\n## Failover and leadership transfer\n\n\
         - leader killed, until the next write is acknowledged: median {median:.0} ms, worst {worst:.0} ms of {}",
        figures.failover.len()
    )?;
    for (name, writes) in &figures.switchovers {
        let (median, worst) = summary(writes.iter().map(|writes| writes.longest_ms).collect());
        let failed: u64 = writes.iter().map(|writes| writes.failed).sum();
        writeln!(
            out,
            "- {name}, longest wait of a writer: median {median:.0} ms, worst {worst:.0} ms of {}, {failed} writes failed",
            writes.len()
        )?;
    }
    writeln!(
        out,
        "- process start to the first response: {:.0} ms\n- memory of an idle node: {:.1} MiB",
        process.start_ms, process.idle_mib
    )
}

fn growth(out: &mut String, figures: &Figures) -> std::fmt::Result {
    writeln!(out, "\n## Growth\n")?;
    writeln!(
        out,
        "| {:<19} | {:>9} | {:>7} | {:>6} | {:>7} | {:>6} | {:>8} | {:>11} | {:>9} |\n\
         |{:-<21}|{:->10}:|{:->8}:|{:->7}:|{:->8}:|{:->7}:|{:->9}:|{:->12}:|{:->10}:|",
        "64 clients",
        "number",
        "reads/s",
        "CPU µs",
        "write/s",
        "CPU µs",
        "node MiB",
        "failover ms",
        "unseal ms",
        "",
        "",
        "",
        "",
        "",
        "",
        "",
        "",
        ""
    )?;
    for step in &figures.growth {
        writeln!(
            out,
            "| {:<19} | {:>9} | {:>7.0} | {:>6.0} | {:>7.0} | {:>6.0} | {:>8.0} | {:>11.0} | {:>9.0} |",
            step.what,
            step.count,
            step.read.per_second,
            step.read.cpu_us,
            step.write.per_second,
            step.write.cpu_us,
            step.idle_mib,
            step.failover_ms,
            step.unseal_ms
        )?;
    }
    Ok(())
}

fn whole_state(out: &mut String, with: &WithSecrets) -> std::fmt::Result {
    writeln!(
        out,
        "\n## With {} small secrets\n\nThey were written at {:.0} per second.\n",
        with.secrets, with.written_per_second
    )?;
    for (what, value, unit) in [
        ("new node has everything and serves", with.new_node_s, "s"),
        ("restarted node serves", with.restart_s, "s"),
        ("snapshot saved", with.save_s, "s"),
        ("its size", with.snapshot_mib, "MiB"),
        ("most memory of a node meanwhile", with.save_peak_mib, "MiB"),
        ("snapshot restored", with.restore_s, "s"),
        (
            "most memory of a node meanwhile",
            with.restore_peak_mib,
            "MiB",
        ),
    ] {
        writeln!(out, "- {what}: {value:.1} {unit}")?;
    }
    Ok(())
}
