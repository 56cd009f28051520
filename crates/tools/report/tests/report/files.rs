//! Tests of JUnit and JSON.

use holdfast_report::{ReadError, json, json_complete, junit, junit_sweep, read};
use roxmltree::Document;

use super::samples::*;

#[test]
fn junit_reports_every_verdict_with_its_type() {
    let mut inconclusive = run();
    inconclusive.verdicts[0].ruling = Ruling::Inconclusive;
    let unchecked = Run { verdicts: Vec::new(), skipped: Vec::new(), ..run() };
    let text = "it \"exited\"";
    let runs = [run(), violated(), inconclusive, unchecked];
    let written = junit_sweep(&full_sweep(text), &runs);
    let document = Document::parse(&written).unwrap();
    let all = |tag: &str, name: &str| -> Vec<&str> {
        let nodes = document.descendants().filter(|node| node.has_tag_name(tag));
        nodes.filter_map(|node| node.attribute(name)).collect()
    };
    let suites = all("testsuite", "name").join(" ");
    let expected = "proc.leader-kill.seed-7 proc.leader-kill.seed-99 proc.leader-kill.seed-7 \
                    proc.leader-kill.seed-7 proc.it \"exited\".seed-9 proc.it \"exited\" proc.sweep \
                    sim.seeded-bugs";
    assert_eq!(suites, expected);
    let kinds = ["violation", "inconclusive", "inconclusive", "mutant-lived", "mutant-lived"];
    assert_eq!(all("failure", "type"), kinds);
    assert_eq!(all("error", "message"), [text, text]);
    let reasons = ["no \"root\"", "no \"root\"", "no \"root\"", text];
    assert_eq!(all("skipped", "message"), reasons);
    let root = |name| document.root_element().attribute(name).unwrap();
    let numbers = ["tests", "failures", "errors", "skipped"].map(root);
    assert_eq!(numbers, ["16", "5", "2", "4"]);
    assert_eq!(all("testsuite", "failures")[..2], ["0", "1"]);

    let failure = document.descendants().find(|node| node.has_tag_name("failure"));
    let words = failure.and_then(|node| node.text()).unwrap();
    assert!(words.contains("\n- a read returned <deleted> data (operations [2810, 30, 999999])"));
    assert!(words.ends_with("\nand 10 more\n\nreproduce: holdfast-chaos run leader-kill --seed 7"));
    Document::parse(&junit(&[])).unwrap();
}

#[test]
fn complete_json_round_trips() {
    let run = run();
    assert_eq!(read(&json_complete(&run)).unwrap(), run);
    assert!(matches!(read(&json(&run)), Err(ReadError::Incomplete)));
    let newer = json_complete(&run).replacen("\"schema\":2", "\"schema\":3", 1);
    assert!(matches!(read(&newer), Err(ReadError::Schema(3))));
    assert!(matches!(read("{}"), Err(ReadError::Shape(_))));
}

#[test]
fn short_json_omits_the_operations() {
    let value: serde_json::Value = serde_json::from_str(&json(&run())).unwrap();
    let at = |path| value.pointer(path).unwrap().clone();
    assert_eq!((at("/schema"), at("/ruling")), (2.into(), "Ok".into()));
    assert_eq!(at("/run/history/operations"), serde_json::json!([]));
    assert_eq!(at("/run/history/samples"), serde_json::json!([]));
    assert_eq!(at("/run/history/faults/0/kind"), "kill");
    assert_eq!(at("/run/level"), "proc");
    assert_eq!(at("/figures/operations"), 282);
    assert_eq!(at("/figures/recovery/elected/p50"), 600 * MS);
    assert_eq!(at("/figures/outages/0/until_ns"), 1705 * MS);
}

#[test]
fn file_name_is_safe() {
    let mut run = run();
    assert_eq!(run.stem(), "proc-leader-kill-7");
    run.scenario = "../../a b<&>é".to_owned();
    assert_eq!(run.stem(), "proc-------a-b-----7");
    run.scenario = "x".repeat(5000);
    assert!(run.stem().len() < 120);
}
