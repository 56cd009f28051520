//! Evaluates the shipped alerts on scraped metrics, as if the scraped state lasted.

use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

pub const PROMTOOL: &str = "/usr/bin/promtool";
const RULES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../cluster-config/monitoring/rules.yml");
const SAMPLES: u32 = 65;
/// Ends of the names of counters, and of the gauges that grow while a fault lasts.
const GROWING: [&str; 5] = ["_total", "_bucket", "_count", "_lag_entries", "_waiting_bytes"];
/// These take a day to reach their thresholds.
const SLOW_ALERTS: [&str; 2] = ["HoldfastBackupOld", "HoldfastNodeBehind"];

/// The values by name and labels. A failed scrape is empty.
fn samples(scrape: &str) -> BTreeMap<(&str, &str), f64> {
    let lines = scrape.lines().filter(|line| line.starts_with("holdfast_"));
    let samples = lines.map(|line| {
        let (series, value) = line.rsplit_once(' ').unwrap();
        (
            series.trim_end_matches('}').split_once('{').unwrap_or((series, "")),
            value.parse().unwrap(),
        )
    });
    samples.chain([(("up", ""), f64::from(!scrape.is_empty()))]).collect()
}

/// The rules of the alerts whose names contain this text, with the records that they use. All would take a second.
fn rules_for(alert: &str) -> String {
    let all = std::fs::read_to_string(RULES).unwrap();
    let lines =
        all.split_inclusive('\n').filter(|line| line.starts_with("      ") && !line.contains("# "));
    let all = lines.collect::<String>();
    let select = |kind: &str, is_wanted: &dyn Fn(&str) -> bool| -> String {
        let rules = all.split("      - ").filter(|rule| {
            rule.strip_prefix(kind).and_then(|rest| rest.lines().next()).is_some_and(is_wanted)
        });
        rules.flat_map(|rule| ["      - ", rule]).collect()
    };
    let alerts = select("alert: ", &|name| name.contains(alert));
    let records = select("record: ", &|name| alerts.contains(name));
    format!("groups:\n  - name: all\n    rules:\n{records}{alerts}")
}

/// The alerts with `expected` in their names that fire if what happened between two scrapes of each node repeats every
/// minute, for an hour or for as long as they need.
#[must_use]
pub fn firing(expected: &str, before: &[String], after: &[String]) -> BTreeSet<String> {
    let minutes = if SLOW_ALERTS.contains(&expected) { 30 } else { 1 };
    let (rules, mut series) = (rules_for(expected), Vec::new());
    let rule_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rule_file, &rules).unwrap();
    for (node, (before, after)) in before.iter().zip(after).enumerate() {
        let before = samples(before);
        for (key @ (name, labels), mut value) in samples(after) {
            let mut step = 0.0;
            if GROWING.iter().any(|end| name.ends_with(end)) {
                step = (value - before.get(&key).unwrap_or(&0.0)).max(0.0);
            } else if name.ends_with("_snapshot_age_seconds") {
                step = 60.0;
            } else if name.ends_with("_timestamp_seconds") {
                // The tool's time starts at 0.
                value -= UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
            }
            series.extend(rules.contains(name).then(|| json!({
                "series": format!(r#"{name}{{job="holdfast",cluster="c",instance="{node}",{labels}}}"#),
                "values": format!("{value}+{}x{SAMPLES}", step * f64::from(minutes)),
            })));
        }
    }
    // The expectation always fails, so that the tool prints the result.
    let query = json!({
        "expr": r#"group by (alertname) (ALERTS{alertstate="firing"}) or vector(1)"#,
        "eval_time": format!("{}m", SAMPLES * minutes),
    });
    let interval = format!("{minutes}m");
    let test = json!({ "interval": interval, "input_series": series, "promql_expr_test": [query] });
    let file = json!({ "rule_files": [rule_file.path()], "evaluation_interval": interval, "tests": [test] });
    let mut tool = Command::new(PROMTOOL);
    tool.args(["test", "rules", "/dev/stdin"]).stdin(Stdio::piped());
    let mut tool = tool.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    tool.stdin.take().unwrap().write_all(file.to_string().as_bytes()).unwrap();
    let done = tool.wait_with_output().unwrap();
    let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert!(said.contains("got:"), "{said}");
    let names = said.split("alertname=\"").skip(1);
    names.map(|rest| rest.split('"').next().unwrap().to_owned()).collect()
}

/// Asserts that an alert fires for the second scrape of a node, and not for the first.
pub fn assert_fires(alert: &str, before: &str, after: &str) {
    let (before, after) = ([before.to_owned()], [after.to_owned()]);
    assert!(!firing(alert, &before, &before).contains(alert), "{alert} fired before");
    assert!(firing(alert, &before, &after).contains(alert), "{alert}: {}", after[0]);
}
