//! Executes the command line.

use crate::command_line::{Args, Exit};
use crate::sweep::Total;
use crate::{figures, mutants, output, sweep};
use anyhow::anyhow;
use holdfast_check::Ruling;
use holdfast_sim::{Detail, Options, Outcome, catch_panic, run};

/// Executes the command line and returns the exit code.
pub(crate) fn execute(args: &Args) -> anyhow::Result<Exit> {
    if let Some(what) = args.measure {
        return figures::measure(what, args);
    }
    let mut options = args.options(false);
    let cores = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let jobs = args.jobs.unwrap_or(cores);
    if let Some(name) = &args.mutant {
        if args.replay.is_none() {
            return mutants::search(name, args, jobs);
        }
        (_, options) = mutants::activate(name, args)?;
    }
    if let Some(seed) = args.replay {
        let detail = if args.messages { Detail::All } else { Detail::Events };
        let outcome = catch_panic(|| run(seed, Options { detail, ..options }))
            .map_err(|message| anyhow!("seed {seed} panicked: {message}"))?;
        if args.json {
            println!("{}", output::transcript_json(&outcome));
        } else {
            output::transcript(&outcome);
        }
        return Ok(run_exit(&outcome));
    }
    let total = sweep::sweep(args.seeds.clone(), jobs, options, |_| false)?;
    if args.json {
        println!("{}", output::json(&total, args.traces));
    } else if args.traces {
        for (seed, trace) in &total.traces {
            println!("{seed} {trace}");
        }
    } else {
        output::table(&total);
    }
    output::failures(&total, options);
    let missed = total.missed();
    if !missed.is_empty() {
        eprintln!("never occurred in any of these seeds: {}", missed.join(", "));
    }
    Ok(sweep_exit(&total))
}

fn run_exit(outcome: &Outcome) -> Exit {
    let mut rulings = outcome.verdicts.iter().map(|verdict| verdict.ruling);
    let violated =
        !outcome.invariant_violations.is_empty() || rulings.any(|one| one == Ruling::Violation);
    match (outcome.passed(), violated) {
        (true, _) => Exit::Passed,
        (false, true) => Exit::Violation,
        (false, false) => Exit::Inconclusive,
    }
}

/// A violation takes precedence over an inconclusive result.
fn sweep_exit(total: &Total) -> Exit {
    let mut runs = total.failed.iter().map(|failed| run_exit(&failed.outcome));
    if runs.any(|exit| exit == Exit::Violation) {
        Exit::Violation
    } else if total.failed.is_empty() && total.missed().is_empty() {
        Exit::Passed
    } else {
        Exit::Inconclusive
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::time::Duration;

    fn typed(line: &str) -> Args {
        Args::try_parse_from(line.split(' ')).unwrap()
    }

    fn first() -> Outcome {
        let fault_duration = Duration::from_secs(1);
        let options = Options { fault_duration, ..Options::default() };
        run(1, options)
    }

    fn sweep_of(outcome: Outcome) -> Total {
        let mut total = Total::default();
        total.add(outcome);
        total
    }

    #[test]
    fn inconclusive_run_is_not_a_violation() {
        let passed = first();
        assert_eq!(run_exit(&passed), Exit::Passed);
        let mut outcome = passed.clone();
        outcome.verdicts[0].ruling = Ruling::Inconclusive;
        assert_eq!(run_exit(&outcome), Exit::Inconclusive);
        let mut total = sweep_of(outcome);
        assert_eq!(sweep_exit(&total), Exit::Inconclusive);
        let mut outcome = passed;
        outcome.verdicts[1].ruling = Ruling::Violation;
        assert_eq!(run_exit(&outcome), Exit::Violation);
        total.add(outcome);
        assert_eq!(sweep_exit(&total), Exit::Violation);
    }

    #[test]
    fn sweep_without_leader_changes_is_inconclusive() {
        let mut total = sweep_of(first());
        assert_eq!(sweep_exit(&total), Exit::Passed);
        (total.seeds, total.leaders) = (100, 1);
        assert_eq!(sweep_exit(&total), Exit::Inconclusive);
    }

    #[test]
    fn panic_is_reported_with_message_and_location() {
        assert_eq!(catch_panic(|| 7).unwrap(), 7);
        let message = catch_panic(|| -> u64 { panic!("no {} is left", "node") }).unwrap_err();
        assert!(message.starts_with("no node is left at "), "{message}");
        assert!(message.contains("commands.rs:"), "{message}");
    }

    #[test]
    fn passing_replay_exits_with_0() {
        let args = typed("holdfast-sim --replay 1 --trouble 1");
        assert_eq!(execute(&args).unwrap(), Exit::Passed);
    }
}
