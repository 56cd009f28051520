//! The results of a run: its files, and the summary on the terminal.

use crate::network_namespace;
use crate::runner::{Facts, Keep, RunOptions, RunPlan, Testbed};
use crate::terminal::{Exit, table};
use anyhow::Context;
use holdfast_check::{Outcome, Ruling, Verdict};
use holdfast_report::figures::{RegionTimes, region_times};
use holdfast_report::{Run, Summary};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Violations shown per checker; the report has all of them.
const VIOLATIONS_MAX: usize = 5;
const NO_NAMESPACE: &str = "the run used this machine's loopback interface: a network namespace needs `unshare`, `ip`, and root or user namespaces";

/// Machine and server details for the report.
pub(crate) fn environment(
    plan: &RunPlan,
    options: &RunOptions,
) -> anyhow::Result<Vec<(String, String)>> {
    let version = Command::new(&options.binary)
        .arg("--version")
        .output()
        .with_context(|| format!("running {}", options.binary.display()))?;
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    let shape = &plan.scenario.cluster;
    let facts = [
        ("server", String::from_utf8_lossy(&version.stdout).trim().to_owned()),
        ("kernel", kernel.trim().to_owned()),
        ("processors", processors.to_string()),
        ("nodes", shape.nodes.to_string()),
        ("timing", format!("{:?}", shape.preset).to_lowercase()),
        ("clients", plan.scenario.workload.clients.to_string()),
    ];
    Ok(facts.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Notes for the report.
pub(crate) fn notes(
    facts: &Facts,
    leftovers: &[PathBuf],
    options: &RunOptions,
    dir: &Path,
) -> Vec<String> {
    let mut notes = Vec::new();
    if !network_namespace::is_entered() {
        notes.push(NO_NAMESPACE.to_owned());
    }
    for exit in &facts.exits {
        let (node, how) = (exit.node, &exit.how);
        let why = match exit.explained_by.as_slice() {
            [] => "no known fault".to_owned(),
            faults => faults.join(", "),
        };
        notes.push(format!("node {node} exited: {how}; caused by {why}"));
    }
    if !facts.slow_for.is_zero() {
        notes.push(format!(
            "throughput was still below half of its earlier rate after `calm`: clients went on for another {:.1} s",
            facts.slow_for.as_secs_f64()
        ));
    }
    let mut unexpected: BTreeMap<(u64, String), u64> = BTreeMap::new();
    for answer in &facts.unexpected.kept {
        *unexpected.entry((answer.node, answer.describe())).or_default() += 1;
    }
    let unexpected = unexpected.into_iter().map(|((node, what), times)| {
        format!("undocumented answer of node {node}: {what} ({times} times)")
    });
    notes.extend(unexpected);
    let leftovers = leftovers.iter().map(|path| path.display());
    notes.extend(leftovers.map(|path| format!("removed what an earlier run had left: {path}")));
    if options.keep == Keep::Always {
        let dir = dir.display();
        notes.push(format!("the files of the nodes are kept in {dir}, except for disk images"));
    }
    notes
}

pub(crate) fn write_file(dir: &Path, name: &str, text: String) -> anyhow::Result<()> {
    let path = dir.join(name);
    std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
}

/// Writes the files for people and for CI.
pub(crate) fn write_pages(run: &Run, out: &Path) -> anyhow::Result<()> {
    write_file(out, "report.html", holdfast_report::html(run))?;
    write_file(out, "junit.xml", holdfast_report::junit(std::slice::from_ref(run)))
}

/// Writes all files.
pub(crate) fn write(run: &Run, plan: &RunPlan, out: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(out).with_context(|| format!("creating {}", out.display()))?;
    write_file(out, "history.ndjson", run.history.to_ndjson())?;
    write_file(out, "run.json", holdfast_report::json_complete(run))?;
    write_file(out, "repro.json", serde_json::to_string_pretty(plan)? + "\n")?;
    write_pages(run, out)
}

/// Copies the node logs beside the report, unless they may contain a secret.
pub(crate) fn keep_logs(run: &Run, testbed: &Testbed, out: &Path) -> anyhow::Result<()> {
    let clean = |verdict: &Verdict| verdict.checker == "canaries" && verdict.ruling == Ruling::Ok;
    if !run.verdicts.iter().any(clean) {
        return Ok(());
    }
    for (id, node) in testbed.cluster.nodes() {
        let to = out.join(format!("node{id}.log"));
        std::fs::copy(&node.log, &to).with_context(|| format!("writing {}", to.display()))?;
    }
    Ok(())
}

/// The summary for the terminal.
pub(crate) fn summary(run: &Run, out: &Path) -> String {
    let word = Exit::from(run.ruling()).word();
    let mut text = format!("{word}  {}  seed {}\n{}\n\n", run.scenario, run.seed, run.title);
    text += &verdicts(&run.verdicts);
    text += &format!("\n{}", table(2, &figures(run)));
    let regions = regions(run);
    if regions.len() > 2 {
        text += &format!("\n{}\n", table(2, &regions));
    }
    for note in &run.notes {
        text += &format!("  note: {note}\n");
    }
    for skipped in &run.skipped {
        text += &format!("  skipped: {}: {}\n", skipped.fault, skipped.reason);
    }
    let page = out.join("report.html").display().to_string();
    let last = [["report", &page], ["reproduce", &run.reproduce]];
    text + "\n" + &table(2, &last.map(|row| row.map(str::to_owned)))
}

/// One line per checker, then the first violations of each.
pub(crate) fn verdicts(verdicts: &[Verdict]) -> String {
    let row = |verdict: &Verdict| {
        let word = match verdict.ruling {
            Ruling::Ok => "ok",
            Ruling::Violation => "VIOLATION",
            Ruling::Inconclusive => "inconclusive",
        };
        let (checker, summary) = (verdict.checker.clone(), verdict.summary.clone());
        [word.to_owned(), checker, verdict.checked.to_string(), summary]
    };
    let mut text = table(2, &verdicts.iter().map(row).collect::<Vec<_>>());
    for verdict in verdicts {
        for violation in verdict.violations.iter().take(VIOLATIONS_MAX) {
            text += &format!("    {}: {}", verdict.checker, violation.what);
            if !violation.operations.is_empty() {
                text += &format!(" (operations {:?})", violation.operations);
            }
            text.push('\n');
        }
    }
    text
}

fn figures(run: &Run) -> Vec<[String; 2]> {
    let operations = &run.history.operations;
    let count = |is: fn(&Outcome) -> bool| operations.iter().filter(|one| is(&one.outcome)).count();
    let done = count(|outcome| matches!(outcome, Outcome::Ok(_)));
    let unknown = count(|outcome| matches!(outcome, Outcome::Unknown));
    let refused = operations.len() - done - unknown;
    let mut faults: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for fault in &run.history.faults {
        let (all, effective) = faults.entry(&fault.kind).or_default();
        *all += 1;
        *effective += u64::from(fault.verified);
    }
    let faults: Vec<String> = faults
        .iter()
        .map(|(kind, (all, effective))| format!("{kind} {effective} of {all}"))
        .collect();
    let operations = format!("{done} done, {refused} refused, {unknown} unknown");
    let mut rows = vec![("operations", operations), ("faults", faults.join(", "))];
    let losses = leader_losses(Summary::of(run).first_acks_ns);
    rows.extend(losses.map(|losses| ("leader lost", losses)));
    rows.into_iter().map(|(name, value)| [name.to_owned(), value]).collect()
}

/// How often a leader was lost, and the times until the next acknowledged write; `None` if none was lost.
pub(crate) fn leader_losses(mut first_acks_ns: Vec<Option<u64>>) -> Option<String> {
    let count = first_acks_ns.len();
    if count == 0 {
        return None;
    }
    // A write that never came took longest.
    first_acks_ns.sort_by_key(|time| time.unwrap_or(u64::MAX));
    let percentile = |percent: usize| millis(first_acks_ns[(count * percent).div_ceil(100) - 1]);
    let [median, p99, worst] = [50, 99, 100].map(percentile);
    let count = if count == 1 { "once".to_owned() } else { format!("{count} times") };
    Some(format!(
        "{count}; to the first acknowledged write: median {median}, p99 {p99}, worst {worst}"
    ))
}

fn millis(time: Option<u64>) -> String {
    time.map_or_else(|| "-".to_owned(), |ns| format!("{} ms", ns / 1_000_000))
}

/// What clients experienced in each region, below headings.
fn regions(run: &Run) -> Vec<[String; 7]> {
    let headings = [
        "region",
        "write",
        "linearizable read",
        "stale read",
        "no write for",
        "no linearizable read for",
        "leads again after",
    ];
    let row = |times: RegionTimes| {
        [
            times.region,
            millis(times.write_ns),
            millis(times.linearizable_read_ns),
            millis(times.stale_read_ns),
            millis(times.write_outage_ns),
            millis(times.read_outage_ns),
            millis(times.leads_again_ns),
        ]
    };
    let rows = region_times(&run.nodes, &run.history).into_iter().map(row);
    std::iter::once(headings.map(str::to_owned)).chain(rows).collect()
}
