//! Tests of parsing and validation.

use super::*;
use crate::catalogue;
use crate::schedule::schedule;
use std::path::Path;

const GOOD: &str = r#"name = "x"
about = "x"
duration = "20s"

[cluster]
nodes = 5
regions = { us = [1, 2], eu = [3, 4], ap = [5] }
distances = [{ between = ["eu", "us"], round_trip = "80ms", jitter = "1ms" }]

[[phase]]
at = "1s"
for = "2s"
fault = "kill"
target = "leader"
"#;

fn refusal(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "{from}");
    let error = Scenario::parse(&GOOD.replace(from, to)).unwrap_err();
    format!("{error:#}")
}

#[test]
fn shipped_scenarios_are_valid_and_use_every_fault() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let files = std::fs::read_dir(folder).unwrap().count();
    let scenarios = Scenario::all().unwrap();
    assert_eq!(scenarios.len(), files, "all files are compiled in");
    for (scenario, (name, _)) in scenarios.iter().zip(SHIPPED) {
        assert_eq!(scenario.name, *name);
        let steps = schedule(scenario, scenario.seed);
        for (fault, least) in &scenario.expect.installed {
            let times = steps.iter().filter(|step| step.fault == *fault).count() as u64;
            assert!(times >= *least, "{name} schedules {fault} only {times} times");
        }
        let json = serde_json::to_string(scenario).unwrap();
        assert_eq!(serde_json::from_str::<Scenario>(&json).unwrap(), *scenario);
    }
    for fault in catalogue::ALL {
        let is_used = scenarios.iter().any(|one| one.faults().contains(&fault.name));
        assert!(is_used, "{} is in no scenario", fault.name);
    }
    let ci = scenarios.iter().filter(|one| one.ci).map(|one| one.name.as_str());
    let expected = ["leader-kill", "leader-pause", "power-cut-all", "partition-mix", "holder-loss"];
    assert!(ci.eq(expected), "CI runs these five");
}

#[test]
fn unknown_fields_are_rejected_with_name_and_line() {
    for (from, to, name, line) in [
        ("about =", "abuot =", "abuot", "line 2"),
        ("nodes = 5", "nods = 5", "nods", "line 6"),
        ("for = ", "four = ", "four", "line 12"),
        ("\"leader\"", "\"lieder\"", "lieder", "line 14"),
    ] {
        let error = refusal(from, to);
        assert!(error.contains(name) && error.contains(line), "{error}");
    }
}

#[test]
fn invalid_values_are_rejected_with_their_field() {
    for (from, to, expected) in [
        ("name = \"x\"", "name = \"X y\"", "name: "),
        ("kill", "purged-log", "phase 1: target: `purged-log` needs"),
        ("nodes = 5", "nodes = 10", "cluster.nodes: must be 1 to 9"),
        ("ap = [5]", "ap = [4]", "cluster.regions: node 4 must be in one region, but is in 2"),
        ("ap = [5]", "ap = [6]", "cluster.regions.ap: "),
        ("\"us\"]", "\"mars\"]", "cluster.distances 1: between: `mars`"),
        ("\"us\"]", "\"eu\"]", "cluster.distances 1: between: must be two regions"),
        ("nodes = 5", "nodes = 5\nhome = \"mars\"", "cluster.home: `mars`"),
        ("[cluster]", "[workload]\nseed = 7\n[cluster]", "workload.seed: "),
        ("\"20s\"", "\"90s\"\nci = true", "duration: "),
        ("\"kill\"", "\"kil\"", "phase 1: fault: unknown fault `kil`"),
        ("\"kill\"", "\"power-cut\"", "phase 1: fault: `power-cut` needs disk"),
        ("\"leader\"", "[6]", "phase 1: target: "),
        ("\"leader\"", "{ region = \"mars\" }", "phase 1: target: `mars`"),
        ("\"leader\"", "\"all\"\nrepeat = 2", "phase 1: repeat: "),
        ("\"1s\"", "\"21s\"", "phase 1: at: "),
        ("[[phase]]", "[expect]\nloss = true\n[[phase]]", "expect.loss: "),
        ("[[phase]]", "[expect]\ninstalled = { pause = 1 }\n[[phase]]", "expect.installed.pause: "),
    ] {
        let error = refusal(from, to);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn read_leases_need_valid_holders() {
    for (from, to, expected) in [
        ("nodes = 5", "nodes = 5\nread_lease_holders = [6]", "cluster.read_lease_holders: "),
        ("\"leader\"", "\"holder-region\"", "phase 1: target: `holder-region` needs"),
        ("[[phase]]", "[expect]\none_lease_wait = true\n[[phase]]", "expect.one_lease_wait: "),
    ] {
        let error = refusal(from, to);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn invalid_fault_parameters_are_rejected() {
    for (fault, params, expected) in [
        ("kill", "los = 0.1", "params: `kill` has no parameter `los`"),
        ("bit-flip", "file = \"logs\"", "params.file: must be one of log, table, log-manifest"),
        ("bit-flip", "bits = 0", "params.bits: must be 1 to 4096"),
        ("bit-flip", "bits = 1.5", "params.bits: must be 1 to 4096"),
        ("cpu-starved", "share = 0.01", "params.share: must be 0.02 to 1"),
        ("clock-drift", "speed = nan", "params.speed: must be 0.0 to 100"),
        ("slow-disk", "delay = 5", "params.delay: must be 1ms to 10m"),
        ("flaky", "loss = 0.0", "params: `flaky` needs at least one of delay, "),
    ] {
        let error = refusal("\"kill\"", &format!("\"{fault}\"\nparams = {{ {params} }}"));
        assert!(error.starts_with(&format!("phase 1: {expected}")), "{error}");
    }
}

#[test]
fn partition_needs_nodes_on_both_sides() {
    let regions = GOOD.find("regions").unwrap()..GOOD.find("\n[[phase]]").unwrap();
    let mut whole = GOOD.replace("\"kill\"", "\"halves\"");
    whole.replace_range(regions, "regions = { us = [1, 2, 3, 4, 5] }\n");
    for target in ["\"all\"", "[3, 1, 2, 5, 4]", "\"leader-region\"", "{ region = \"us\" }"] {
        let error = Scenario::parse(&whole.replace("\"leader\"", target)).unwrap_err();
        assert!(error.to_string().contains("on the other side"), "{error}");
    }
}

#[test]
fn scenario_in_the_manual_is_valid() {
    let page = include_str!("../../../../docs/internals/chaos.md");
    let toml = page.split("```toml\n").nth(1).unwrap();
    let shown = Scenario::parse(toml.split("```").next().unwrap()).unwrap();
    assert_eq!(shown.faults(), ["flaky", "kill"]);
}

#[test]
fn each_direction_has_half_the_round_trip() {
    let cluster = Scenario::parse(GOOD).unwrap().cluster;
    let delay = |from, to| cluster.distance(from, to).delay.as_millis();
    assert_eq!([delay(1, 3), delay(4, 2), delay(1, 2), delay(3, 5)], [40, 40, 0, 0]);
}

#[test]
fn service_is_checked_within_budget_or_with_recovers() {
    let with = |budget: &str| Scenario::parse(&format!("{GOOD}[budget]\n{budget}")).unwrap();
    assert_eq!((with("").budget(), with("").must_recover()), (2, true));
    assert!(!with("broken = 3").must_recover());
    assert!(with("broken = 3\nrecovers = true").must_recover());
}
