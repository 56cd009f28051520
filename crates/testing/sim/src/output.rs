//! Formats the results: the table and JSON of a sweep, and the events of a single run.

use crate::sweep::Total;
use holdfast_check::{Ruling, active_mutant};
use holdfast_sim::{Options, Outcome};
use serde_json::{Value, json};
use std::fmt::Write as _;

/// Maximum number of failed runs shown in full.
const FAILED_SHOWN: usize = 10;

fn rows(total: &Total) -> [(&'static str, String); 7] {
    let hours = total.virtual_ns as f64 / 3.6e12;
    let seconds = total.took.as_secs_f64();
    [
        ("seeds", total.seeds.to_string()),
        ("virtual time", format!("{hours:.2} h in {seconds:.0} s")),
        ("events", total.steps.to_string()),
        ("elected leaders", total.leaders.to_string()),
        ("operations", total.operations.to_string()),
        ("successful operations", total.answered.to_string()),
        ("failed runs", total.failed.len().to_string()),
    ]
}

pub(crate) fn table(total: &Total) {
    for (what, value) in rows(total) {
        println!("{what:<38} {value:>20}");
    }
    let exercised: Vec<String> =
        total.exercised.iter().map(|(what, times)| format!("{what} {times}")).collect();
    println!("occurrences: {}", exercised.join(", "));
}

/// Prints failed runs and the commands that replay them to standard error.
pub(crate) fn failures(total: &Total, options: Options) {
    for failed in total.failed.iter().take(FAILED_SHOWN) {
        let failure = &failed.failure;
        let at = step(failure.step);
        eprintln!("\nseed {}, {at}: {}\n  {}", failed.seed, failure.checker, failure.what);
        eprintln!("  replay: {}", replay(failed.seed, options));
    }
    if total.failed.len() > FAILED_SHOWN {
        let rest: Vec<String> =
            total.failed[FAILED_SHOWN..].iter().map(|failed| failed.seed.to_string()).collect();
        eprintln!("\nfurther failed seeds: {}", rest.join(" "));
    }
}

fn step(step: Option<u64>) -> String {
    step.map_or_else(|| "at the end".to_owned(), |step| format!("after step {step}"))
}

/// The command that replays a seed with the same options and seeded bug.
pub(crate) fn replay(seed: u64, options: Options) -> String {
    let mut command = format!("cargo xtask sim --replay {seed}");
    if options.ca_rotation {
        command.push_str(" --ca-rotation");
    }
    if options.retention {
        command.push_str(" --retention");
    }
    if options.clock_steps {
        command.push_str(" --clock-steps");
    }
    if options.read_leases {
        command.push_str(" --read-leases");
    }
    if options.fault_duration != Options::new(options.read_leases).fault_duration {
        let _ = write!(command, " --trouble {}", options.fault_duration.as_secs());
    }
    if let Some(mutant) = active_mutant() {
        let _ = write!(command, " --mutant {}", mutant.name);
    }
    command
}

/// The result of a sweep as JSON, optionally with the trace hash of each seed.
pub(crate) fn json(total: &Total, traces: bool) -> Value {
    let failed: Vec<Value> = total.failed.iter().map(|failed| entry(&failed.outcome)).collect();
    let mut shown = json!({
        "seeds": total.seeds,
        "virtual_ns": total.virtual_ns,
        "took_ms": u64::try_from(total.took.as_millis()).unwrap_or(u64::MAX),
        "events": total.steps,
        "leaders": total.leaders,
        "operations": total.operations,
        "answered": total.answered,
        "exercised": total.exercised,
        "failed": failed,
        "never": total.missed(),
    });
    if traces {
        shown["traces"] = traces_json(total);
    }
    shown
}

/// One run as JSON: its first failure and all findings.
fn entry(outcome: &Outcome) -> Value {
    let violations = outcome.invariant_violations.iter().map(
        |violation| json!({ "checker": violation.checker, "what": violation.what, "step": violation.step }),
    );
    let first = outcome.first_failure();
    json!({
        "seed": outcome.seed,
        "nodes": outcome.nodes,
        "trace": outcome.trace,
        "step": first.as_ref().and_then(|first| first.step),
        "checker": first.as_ref().map(|first| &first.checker),
        "what": first.as_ref().map(|first| &first.what),
        "broken": violations.collect::<Vec<_>>(),
        "verdicts": outcome.verdicts,
    })
}

/// One run as JSON, with its events.
pub(crate) fn transcript_json(outcome: &Outcome) -> Value {
    let mut shown = entry(outcome);
    shown["lines"] = json!(outcome.lines);
    shown
}

/// The trace hash of each seed.
fn traces_json(total: &Total) -> Value {
    total.traces.iter().map(|(seed, trace)| json!({ "seed": seed, "trace": trace })).collect()
}

pub(crate) fn transcript(outcome: &Outcome) {
    for line in &outcome.lines {
        println!("{line}");
    }
    println!("\nseed {}, {} nodes, trace {}", outcome.seed, outcome.nodes, outcome.trace);
    for violation in &outcome.invariant_violations {
        let at = step(Some(violation.step));
        println!("VIOLATION  {:<22} {at}: {}", violation.checker, violation.what);
    }
    for verdict in &outcome.verdicts {
        let ruling = match verdict.ruling {
            Ruling::Ok => "ok",
            Ruling::Violation => "VIOLATION",
            Ruling::Inconclusive => "UNDECIDED",
        };
        println!(
            "{ruling:<10} {:<22} {:>7}  {}",
            verdict.checker, verdict.checked, verdict.summary
        );
        if verdict.ruling == Ruling::Violation {
            let at = step(outcome.first_visible_step(&verdict.checker));
            println!("           first visible {at}");
        }
        for violation in &verdict.violations {
            println!("           {}", violation.what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_sim::{Detail, run};
    use std::time::Duration;

    #[test]
    fn replay_command_repeats_the_options() {
        let options = Options::default();
        assert_eq!(replay(7, options), "cargo xtask sim --replay 7");
        let longer = Options { fault_duration: Duration::from_secs(60), ..options };
        assert_eq!(replay(7, longer), "cargo xtask sim --replay 7 --trouble 60");
        let with_leases = replay(7, Options::new(true));
        assert_eq!(with_leases, "cargo xtask sim --replay 7 --read-leases");
    }

    #[test]
    fn json_contains_events_traces_and_missed_kinds() {
        let options = Options {
            fault_duration: Duration::from_secs(1),
            detail: Detail::Events,
            ..Options::default()
        };
        let outcome = run(1, options);
        let shown = transcript_json(&outcome);
        assert_eq!((&shown["seed"], &shown["what"]), (&json!(1), &Value::Null));
        assert_eq!(shown["nodes"], json!(outcome.nodes));
        assert!(shown["lines"].as_array().is_some_and(|lines| !lines.is_empty()));
        assert!(shown["verdicts"].is_array() && shown["broken"].is_array());
        let trace = outcome.trace.clone();
        let mut total = Total::default();
        total.add(outcome);
        let traces = &json(&total, true)["traces"];
        assert_eq!(traces, &json!([{ "seed": 1, "trace": trace }]));
        assert!(json(&total, false).get("traces").is_none());
        let never = |total: &Total| json(total, false)["never"].clone();
        assert_eq!(never(&total), json!([]));
        total.seeds = 100;
        total.leaders = 100;
        let missed = never(&total);
        assert!(missed.as_array().unwrap().contains(&json!("leader change")));
    }
}
