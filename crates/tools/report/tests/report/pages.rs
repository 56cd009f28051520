//! Tests of the HTML pages: well-formed, escaped, limited in size, and with the expected content.
//!
//! They leave the pages in cargo's directory for temporary files (`target/tmp`), to look at them.

use std::path::Path;

use holdfast_report::{html, html_index};
use roxmltree::{Document, Node};

use super::samples::*;

const HOSTILE: &str = "<script>alert('x')</script>&\"\u{1b}";

/// Parses a page as XML, without its first line.
fn parsed(page: &str) -> Document<'_> {
    let page = page.strip_prefix("<!DOCTYPE html>").unwrap();
    Document::parse(page).unwrap()
}

/// The text of a page, with a bar between elements.
fn text(page: &str) -> String {
    let page = parsed(page);
    let texts: Vec<&str> = page
        .descendants()
        .filter(Node::is_text)
        .filter_map(|node| node.text())
        .map(str::trim)
        .filter(|text| !text.is_empty())
        .collect();
    texts.join("|").replace('\u{a0}', " ")
}

/// Checks that the page contains these texts in this order.
fn contains_in_order(page: &str, parts: &[&str]) {
    let mut rest = page;
    for part in parts {
        let (_, after) = rest.split_once(part).unwrap_or_else(|| panic!("{part} in {rest}"));
        rest = after;
    }
}

fn save(name: &str, page: &str) {
    std::fs::write(Path::new(env!("CARGO_TARGET_TMPDIR")).join(name), page).unwrap();
}

#[test]
fn page_of_a_run_shows_everything() {
    let page = html(&run());
    save("report.html", &page);
    let text = text(&page);
    contains_in_order(
        &text,
        &[
            "Passed: leader-kill · seed 7",
            "Holdfast · real processes|Passed|Kill the leader",
            "2 checkers found no violation in 282 operations with 2 faults.",
            "Scenario|leader-kill|Seed|7|Nodes|3|Duration|3.00 s|Started|2026-11-21T06:00:00Z",
            "Reproduce|holdfast-chaos run leader-kill --seed 7|Copy",
            "Acknowledged writes lost|0|10 checked|Reads staler than allowed|0|10 checked",
            "Leader losses|1|1 fault on leaders, 1 leader change",
            "Leader loss to next write|705 ms|median; p99 705 ms",
            "Longest time without a write|695 ms|1 period over 250 ms|Operations|282|212 acknowledged",
            "|Timeline|",
            "No writes",
            "3 nodes over 3.00 s. 2 faults, 1 leader change, 1 period without an acknowledged write.",
            "1 kill on node-1 (the leader), at 1.00 s for 1.00 s",
            "2 slow disk on node-3, at 2.20 s, not healed; no effect observed; fdatasync +200 ms",
            "no acknowledged write for 695 ms, from 1.01 s",
            "node-1: leader, term 1, from 0 ms for 1.00 s|term 1",
            "node-1: down, from 1.00 s for 1.00 s|down",
            "node-1: follower, sealed, term 2, from 2.00 s for 400 ms",
            "node-2: candidate, term 1, from 1.40 s for 200 ms",
            "leader (number: term)|follower|C: candidate|N: learner (no vote)|Q: quarantined|D: down",
            "sealed|fault on the leader|fault without observed effect",
            "no acknowledged write for over 250 ms|successful|failed or unknown|latency",
            "read, stale",
            "|Faults|",
            "1|kill|node-1|leader lost|1.00 s|1.00 s|400 ms|600 ms|705 ms|100 ms",
            "2|slow disk|fdatasync +200 ms|no effect observed|node-3|2.20 s|not healed|–|–|5.0 ms|–",
            "Median|over 1 leader loss|400 ms|600 ms|705 ms|100 ms",
            "|Checkers|",
            "✓ passed|linearizability|10|linearizability summary",
            "|Operations|",
            "get|stale|1|1|0|0|0|0|0|2.0 ms|2.0 ms|2.0 ms",
            "|Regions|",
            "us-east|5.0 ms|–|2.0 ms|695 ms|–|–",
            "|Staleness of reads|",
            "stale|1|120 ms|120 ms|120 ms|276|276|276",
            "|Skipped faults|",
            "hung disk|no \"root\"",
            "|Notes|",
            "|Environment|version|0.1.0|node-1|10.0.0.1:8300",
        ],
    );
    assert!(!text.contains("Violations"));
    for external in ["http://", "https://", "@import", "src=", "<link", "url(h", "url(/"] {
        assert!(!page.contains(external), "{external}");
    }
}

#[test]
fn violations_come_first_with_their_operations() {
    let page = html(&violated());
    save("violation.html", &page);
    contains_in_order(
        &text(&page),
        &[
            "Violation|Kill the leader|linearizability: linearizability summary",
            "Reads staler than allowed|30|at least; 10 checked",
            "|Violations|linearizability|a read returned <deleted> data|at 2.81 s; affects node-2",
            "30 ms, for 2.78 s|Response",
            "30|c1 → node-1|put k1 = 3|took 5.0 ms|ok, index 3",
            "2810|c1 → node-1|get k1, stale|took 2.0 ms|ok, index 3, 120 ms old",
            "1 further operation not shown.",
            "22 more violations of linearizability in run.json.",
            "|Timeline|",
        ],
    );
}

#[test]
fn run_without_data_does_not_look_passed() {
    let mut empty = run();
    empty.verdicts.clear();
    empty.history = History::default();
    let page = text(&html(&empty));
    let unknown = ["Inconclusive", "No checker was run.", "?|not checked", "?|not checked"];
    contains_in_order(&page, &unknown);
    assert!(page.contains("never sampled"));
    (empty.duration_ns, empty.nodes) = (0, Vec::new());
    assert!(text(&html(&empty)).contains("Nothing was recorded."));
}

#[test]
fn bars_and_labels_do_not_overlap() {
    for count in [1, 2, 30, 60, 150] {
        let mut run = run();
        run.duration_ns = 3_600_000 * MS;
        let step = 3_600_000 / count;
        let faults = (0..count).map(|n| kill(1, n * step, Some(n * step + 1000), false));
        run.history.faults = faults.collect();
        let page = html(&run);
        let page = parsed(&page);
        let plot = page.descendants().find(|node| node.attribute("class") == Some("plot"));
        let mut taken: Vec<(f64, f64, f64)> = Vec::new();
        for shape in plot.unwrap().children().filter(Node::is_element) {
            let number = |name| shape.attribute(name).unwrap().parse::<f64>().unwrap();
            let (top, width) = match shape.attribute("class") {
                Some("fault on-follower") => (number("y"), number("width")),
                Some("label") => {
                    let letters = shape.text().unwrap().chars().count();
                    (number("y") - 10.5, letters as f64 * 6.4)
                }
                _ => continue,
            };
            let (left, right) = (number("x"), number("x") + width);
            assert!(left >= 0.0 && width > 0.0 && right <= 1120.1, "{shape:?}");
            taken.push((top, left, right));
        }
        assert_eq!(taken.len() as u64, 2 * count, "every bar has a label");
        taken.sort_by(|a, b| a.partial_cmp(b).unwrap());
        let overlaps = |pair: &[(f64, f64, f64)]| pair[0].0 == pair[1].0 && pair[0].2 > pair[1].1;
        assert!(!taken.windows(2).any(overlaps), "{count}: {taken:?}");
    }
}

#[test]
fn all_text_is_escaped() {
    let hostile = || HOSTILE.to_owned();
    let mut run = violated();
    (run.title, run.scenario, run.started_at, run.reproduce) =
        (hostile(), hostile(), hostile(), hostile());
    let node = &mut run.nodes[0];
    (node.name, node.detail, node.region) = (hostile(), hostile(), hostile());
    run.environment.push((hostile(), hostile()));
    run.history.faults[0].kind = hostile();
    run.history.faults[0].detail = hostile();
    for verdict in &mut run.verdicts {
        (verdict.checker, verdict.summary) = (hostile(), hostile());
        verdict.violations.truncate(1);
        verdict.violations.iter_mut().for_each(|one| one.what = hostile());
    }
    (run.skipped[0].fault, run.skipped[0].reason) = (hostile(), hostile());
    run.notes.push(hostile());
    let mut sweep = full_sweep(HOSTILE);
    sweep.runs = vec![Summary::of(&run)];
    for page in [html(&run), html_index(&sweep)] {
        assert!(!page.contains("<script>alert"), "not escaped");
        let page = parsed(&page);
        let scripts = page.descendants().filter(|node| node.has_tag_name("script"));
        assert!(scripts.count() <= 2);
    }
}

#[test]
fn page_size_is_limited() {
    let mut run = violated();
    run.duration_ns = 3_600_000 * MS;
    let operation = |n: u64| {
        let mut read = get(n * 36, n * 36 + n * 7907 % 300, Consistency::Stale, n / 3);
        if let Outcome::Ok(seen) = &mut read.outcome {
            seen.age_ms = Some(n * 7919 % 5000);
        }
        if n.is_multiple_of(3) { put(n * 36, n * 36 + 1, n) } else { read }
    };
    run.history.operations = (0..100_000).map(operation).collect();
    let states = [Follower, Candidate, Leader, Down].iter().cycle();
    let states =
        (0..10_000).zip(states).flat_map(|(n, state)| (0..7).map(move |node| (node, n, state)));
    let samples = states.map(|(node, n, state)| sample((node, n * 360, *state, n)));
    run.history.samples = samples.collect();
    let fault = |n: u64| Fault {
        nodes: (0..7).collect(),
        detail: "x".repeat(5000),
        ..kill(1, n * 1000, Some(n * 1000 + 900), n.is_multiple_of(2))
    };
    run.history.faults = (0..500).map(fault).collect();
    let page = html(&run);
    assert!(page.len() < 1_500_000, "{} bytes", page.len());
    parsed(&page);

    let page = html_index(&Sweep { runs: vec![Summary::of(&run); 4000], ..Sweep::default() });
    assert!(page.len() < 1_500_000, "{} bytes", page.len());
    assert!(text(&page).contains("and 2\u{202f}500 more runs"));
}

#[test]
fn index_lists_failed_runs_first() {
    let mut inconclusive = run();
    inconclusive.verdicts[0].ruling = Ruling::Inconclusive;
    let sweep =
        Sweep { runs: sweep(&[run(), inconclusive, violated()]).runs, ..full_sweep("some text") };
    let page = html_index(&sweep);
    save("index.html", &page);
    let links = ["proc-leader-kill-99.html", "proc-leader-kill-7.html"];
    contains_in_order(&page, &links);
    contains_in_order(
        &text(&page),
        &[
            "Holdfast · sweep|Violation|some text",
            "3 runs: 1 with violations, 1 inconclusive, 1 passed.",
            "1 run failed with a harness error.",
            "2 seeded bugs were not found.",
            "1 scenario was skipped.",
            "Incomplete: some text.",
            "Acknowledged writes lost|?|inconclusive; 30 checked",
            "Leader losses|3|in 6 faults|Leader loss to next write|705 ms",
            "Operations|846|in 9.00 s of runs",
            "✕ violation|leader-kill|99|proc|3|3.00 s|282|2|1|705 ms|695 ms",
            "linearizability: linearizability summary|holdfast-chaos run leader-kill --seed 7",
            "! harness error|some text|9|proc|some text|some text",
            "? inconclusive|leader-kill",
            "✓ passed|leader-kill",
            "– skipped|some text|proc|some text",
            "Seeded bugs|Bugs added on purpose to test the checkers: 1 of 3 found.",
            "✓ found|some text|some text|4|5",
            "✕ not found|some text|some text|–|60",
            "? not tested",
            "Skipped faults",
            "hung disk|no \"root\" (in 3 runs)",
        ],
    );
}

#[test]
fn sweep_passes_only_if_everything_passed() {
    let broken = full_sweep("").broken;
    let passed = Sweep {
        left_out: full_sweep("").left_out,
        mutants: full_sweep("").mutants[..1].to_vec(),
        ..sweep(&[run()])
    };
    assert_eq!(passed.ruling(), Ruling::Ok, "skipped scenarios do not fail a sweep");
    assert!(text(&html_index(&passed)).contains("No violations in 1 run."));
    let mut changed = [(); 4].map(|()| passed.clone());
    changed[0].unfinished = Some("time limit reached".to_owned());
    changed[1].mutants = full_sweep("").mutants;
    changed[2].broken = broken;
    changed[3].runs.clear();
    for sweep in changed {
        assert_eq!(sweep.ruling(), Ruling::Inconclusive);
    }
    assert!(text(&html_index(&Sweep::default())).contains("Nothing was run."));
}

#[test]
fn expected_losses_of_a_control_are_not_counted() {
    let mut control = run();
    control.verdicts = vec![verdict("control", Ruling::Ok)];
    let with = text(&html_index(&sweep(&[run(), control])));
    contains_in_order(&with, &["Acknowledged writes lost|0|10 checked", "control"]);
}
