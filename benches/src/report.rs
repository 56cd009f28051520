//! Results, and their output as Markdown tables and JSON.

use crate::compare::{Phases, System};
use crate::growth::Step;
use crate::migrate::Migration;
use crate::read_leases::Compared;
use crate::scale::WithSecrets;
use crate::store::{Kind, Phase};
use crate::usage::Usage;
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
    /// Number of requests that succeeded.
    pub(crate) requests: f64,
    /// What one request used; 0 if it was not measured.
    #[serde(flatten)]
    pub(crate) usage: Usage,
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
        let requests = took.len() as f64;
        Self {
            per_second: requests / span.as_secs_f64(),
            p50_ms: at(50),
            p99_ms: at(99),
            longest_ms: at(100),
            failed,
            requests,
            usage: Usage::default(),
        }
    }
}

/// All results.
#[derive(Default, Serialize)]
pub(crate) struct Figures {
    pub(crate) disk: Option<Latency>,
    pub(crate) holdfast: Phases,
    pub(crate) etcd: Phases,
    pub(crate) vault: Phases,
    /// The version of each of these systems, and the memory of a node in MiB after the phases with small values.
    systems: Vec<(String, f64)>,
    /// Logins, policies, audit and secrets engines.
    pub(crate) engines: crate::access::Rows,
    pub(crate) process: Option<Process>,
    pub(crate) failover: Vec<f64>,
    pub(crate) switchovers: crate::failover::Switchovers,
    pub(crate) read_leases: Vec<Compared>,
    pub(crate) stampede: Option<crate::stampede::Stampede>,
    pub(crate) growth: Vec<Step>,
    /// Operations on a cluster with many secrets.
    pub(crate) scale: Option<WithSecrets>,
    pub(crate) backup: crate::backup::BackupFigures,
    pub(crate) migrations: Vec<Migration>,
}

impl Figures {
    /// Takes the results of Holdfast, etcd and Vault.
    pub(crate) fn set_systems(&mut self, systems: [System; 3]) {
        let measured = systems.iter().filter(|system| !system.phases.is_empty());
        self.systems = measured
            .map(|system| (system.version.clone(), system.loaded_mib))
            .collect();
        [self.holdfast, self.etcd, self.vault] = systems.map(|system| system.phases);
    }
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
         Three nodes on one machine, with etcd and Vault in the same run. `docs/internals/benchmarks.md` \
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
        cost(&mut out, figures).expect(fault);
    }
    if !figures.engines.is_empty() {
        engines(&mut out, figures).expect(fault);
    }
    if let Some(process) = &figures.process {
        failover(&mut out, figures, process).expect(fault);
    }
    if !figures.read_leases.is_empty() {
        read_leases(&mut out, &figures.read_leases).expect(fault);
    }
    if let Some(stampede) = &figures.stampede {
        stampede.markdown(&mut out).expect(fault);
    }
    if !figures.growth.is_empty() {
        growth(&mut out, figures).expect(fault);
    }
    if let Some(scale) = &figures.scale {
        whole_state(&mut out, scale).expect(fault);
    }
    if !figures.backup.is_empty() {
        out.push_str("\n| Continuous backup | |\n|---|--:|\n");
    }
    for (what, value) in &figures.backup {
        writeln!(out, "| {what} | {value:.3} |").expect(fault);
    }
    if !figures.migrations.is_empty() {
        migrations(&mut out, &figures.migrations).expect(fault);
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
    writeln!(out, "\n## Reads and writes in the steady state\n")?;
    for (version, mib) in &figures.systems {
        writeln!(out, "- {version}: {mib:.0} MiB of memory on a node")?;
    }
    if let Some(disk) = &figures.disk {
        writeln!(
            out,
            "- The disk syncs {:.0} times per second (`fdatasync`, median {:.3} ms).",
            disk.per_second, disk.p50_ms
        )?;
    }
    let columns = [
        "Holdfast/s",
        "p50 ms",
        "p99 ms",
        "etcd/s",
        "Vault/s",
        "÷ etcd",
        "÷ Vault",
    ];
    head(out, &columns)?;
    for (phase, ours) in &figures.holdfast {
        let peers = [&figures.etcd, &figures.vault].map(|phases| find(phases, *phase));
        let [etcd, vault] = peers.map(|peer| peer.map(|peer| peer.per_second));
        let ratio = |theirs: Option<f64>| theirs.map(|theirs| ours.per_second / theirs);
        let cells = [
            (Some(ours.per_second), 0),
            (Some(ours.p50_ms), 2),
            (Some(ours.p99_ms), 2),
            (etcd, 0),
            (vault, 0),
            (ratio(etcd), 2),
            (ratio(vault), 1),
        ];
        row(out, *phase, &columns, cells)?;
    }
    let failed = |phases: &Phases| phases.iter().map(|(_, row)| row.failed).sum::<u64>();
    let [ours, etcd, vault] = [&figures.holdfast, &figures.etcd, &figures.vault].map(failed);
    writeln!(
        out,
        "\nFailed requests: {ours} to Holdfast, {etcd} to etcd, {vault} to Vault."
    )
}

fn cost(out: &mut String, figures: &Figures) -> std::fmt::Result {
    writeln!(out, "\n## Cost of one request on all nodes together")?;
    let columns = [
        "CPU µs",
        "generator µs",
        "kB written",
        "disk flushes",
        "UDP sends",
        "etcd CPU µs",
        "etcd generator µs",
        "etcd kB",
    ];
    head(out, &columns)?;
    for (phase, ours) in &figures.holdfast {
        let (ours, etcd) = (
            ours.usage,
            find(&figures.etcd, *phase).map(|etcd| etcd.usage),
        );
        let cells = [
            (Some(ours.cpu_us), 0),
            (Some(ours.generator_us), 0),
            (Some(ours.written_bytes / 1000.0), 1),
            (Some(ours.flushes), 2),
            (Some(ours.udp_sends), 2),
            (etcd.map(|etcd| etcd.cpu_us), 0),
            (etcd.map(|etcd| etcd.generator_us), 0),
            (etcd.map(|etcd| etcd.written_bytes / 1000.0), 1),
        ];
        row(out, *phase, &columns, cells)?;
    }
    Ok(())
}

fn read_leases(out: &mut String, results: &[Compared]) -> std::fmt::Result {
    writeln!(out, "\n## Read leases in one region")?;
    let columns = [
        "without/s",
        "p50 ms",
        "p99 ms",
        "with leases/s",
        "p50 ms",
        "p99 ms",
        "local %",
        "etcd/s",
        "p50 ms",
        "p99 ms",
    ];
    head(out, &columns)?;
    for one in results {
        let cells = [
            (Some(one.without.per_second), 0),
            (Some(one.without.p50_ms), 2),
            (Some(one.without.p99_ms), 2),
            (Some(one.with.per_second), 0),
            (Some(one.with.p50_ms), 2),
            (Some(one.with.p99_ms), 2),
            (one.local_percent, 1),
            (one.etcd.map(|etcd| etcd.per_second), 0),
            (one.etcd.map(|etcd| etcd.p50_ms), 2),
            (one.etcd.map(|etcd| etcd.p99_ms), 2),
        ];
        row(out, one.phase, &columns, cells)?;
    }
    let failed = |of: fn(&Compared) -> u64| results.iter().map(of).sum::<u64>();
    writeln!(
        out,
        "\nFailed requests: {} without leases, {} with them, {} to etcd.",
        failed(|one| one.without.failed),
        failed(|one| one.with.failed),
        failed(|one| one.etcd.map_or(0, |etcd| etcd.failed))
    )
}

fn find(phases: &Phases, phase: Phase) -> Option<&Latency> {
    let (_, latency) = phases.iter().find(|(other, _)| *other == phase)?;
    Some(latency)
}

/// The head of a table with a row for each phase.
fn head(out: &mut String, columns: &[&str]) -> std::fmt::Result {
    writeln!(
        out,
        "\n| {:<21} | bytes | clients | {} |",
        "request",
        columns.join(" | ")
    )?;
    write!(out, "|{:-<23}|------:|--------:|", "")?;
    for column in columns {
        write!(out, "-{}:|", "-".repeat(column.chars().count()))?;
    }
    writeln!(out)
}

/// Each cell has a number, if it was measured, and its decimal places.
fn row<const N: usize>(
    out: &mut String,
    phase: Phase,
    columns: &[&str; N],
    cells: [(Option<f64>, usize); N],
) -> std::fmt::Result {
    write!(
        out,
        "| {:<21} | {:>5} | {:>7} |",
        name(phase.kind),
        phase.bytes,
        phase.clients
    )?;
    for (column, (number, places)) in columns.iter().zip(cells) {
        let text = number.map_or_else(|| "–".to_owned(), |number| format!("{number:.places$}"));
        write!(out, " {text:>width$} |", width = column.chars().count())?;
    }
    writeln!(out)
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
        "| {:<19} | {:>9} | {:>7} | {:>6} | {:>7} | {:>6} | {:>10} | {:>8} | {:>11} | {:>10} | {:>9} |\n\
         |{:-<21}|{:->10}:|{:->8}:|{:->7}:|{:->8}:|{:->7}:|{:->11}:|{:->9}:|{:->12}:|{:->11}:|{:->10}:|",
        "64 clients",
        "number",
        "reads/s",
        "CPU µs",
        "write/s",
        "CPU µs",
        "loaded MiB",
        "idle MiB",
        "failover ms",
        "restart ms",
        "unseal ms",
        "",
        "",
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
            "| {:<19} | {:>9} | {:>7.0} | {:>6.0} | {:>7.0} | {:>6.0} | {:>10.0} | {:>8.0} | {:>11.0} | {:>10.0} | {:>9.0} |",
            step.what,
            step.count,
            step.read.per_second,
            step.read.usage.cpu_us,
            step.write.per_second,
            step.write.usage.cpu_us,
            step.loaded_mib,
            step.idle_mib,
            step.failover_ms,
            step.restart_ms,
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
        ("restore previewed", with.preview_s, "s"),
        ("mount restored online", with.mount_s, "s"),
        (
            "most memory of a node meanwhile",
            with.mount_peak_mib,
            "MiB",
        ),
        (
            "mount disabled and undeleted",
            with.undelete_ratio,
            "times as long as an empty one",
        ),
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

fn migrations(out: &mut String, sizes: &[Migration]) -> std::fmt::Result {
    writeln!(
        out,
        "\n## Migration from Vault\n\n\
         | Secrets, and tokens | Time | Repeated run | Peak of the command | Peak of the server | Time per item, relative |\n\
         |---:|---:|---:|---:|---:|---:|"
    )?;
    let per_item = |size: &Migration| size.first.seconds / f64::from(size.count);
    for size in sizes {
        writeln!(
            out,
            "| {} | {:.1} s | {:.1} s | {:.0} MiB | {:.0} MiB | {:.2} |",
            size.count,
            size.first.seconds,
            size.repeated.seconds,
            size.first.peak_mib.max(size.repeated.peak_mib),
            size.server_mib,
            per_item(size) / per_item(&sizes[0]),
        )?;
    }
    Ok(())
}
