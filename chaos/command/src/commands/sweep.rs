//! `sweep`: many seeds of many scenarios within a time limit.

use super::run::Options;
use super::until_interrupted;
use crate::doctor;
use crate::human_duration::HumanDuration;
use crate::mutants;
use crate::report::{leader_losses, write_file};
use crate::runner::{self, Changes, Keep, RunOptions, RunPlan};
use crate::scenario::Scenario;
use crate::terminal::{Exit, table};
use anyhow::Context;
use holdfast_check::History;
use holdfast_report::{HarnessFailure, Level, Run, SkippedScenario, Summary};
use serde::Serialize;
use serde_json::json;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Number of harness errors whose working directories are kept, so that repeated errors do not fill the disk.
const BROKEN_KEPT_MAX: usize = 5;
/// Seeds without `--seeds`. The time limit ends the sweep first.
const ENDLESS: Range<u64> = 1..1_000_000;

#[derive(clap::Args)]
pub(crate) struct Sweep {
    /// Names or files of scenarios [default: all]
    scenarios: Vec<String>,
    /// One seed, or a range `A..B` that excludes B [default: from 1 until the time limit]
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    seeds: Option<Range<u64>>,
    /// Time limit: no run starts later. If --seeds is given, missing runs make the sweep inconclusive
    #[arg(long, value_name = "TIME", default_value = "10m")]
    budget: HumanDuration,
    /// Only scenarios that CI runs
    #[arg(long)]
    ci: bool,
    /// Results of the seeded bugs, as printed by `cargo xtask sim --mutant all --json`, to include in the report. A bug
    /// that was not found makes the sweep inconclusive
    #[arg(long, value_name = "FILE")]
    mutants: Option<PathBuf>,
    /// Stop at the first run that does not pass
    #[arg(long)]
    fail_fast: bool,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    options: Options,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| {
        let expected = |_| "expected a seed like `7` or a range like `1..100`".to_owned();
        text.parse::<u64>().map_err(expected)
    };
    let range = match text.split_once("..") {
        None => number(text)?..number(text)?.saturating_add(1),
        Some((from, to)) => number(from)?..number(to)?,
    };
    if range.is_empty() {
        return Err("the range is empty".to_owned());
    }
    Ok(range)
}

/// The result of a run, as in `index.json`.
#[derive(Serialize)]
struct Row {
    scenario: String,
    seed: u64,
    exit: Exit,
    summary: String,
    #[serde(rename = "again")]
    reproduce: String,
    /// Notes of a run that did not pass.
    notes: Vec<String>,
}

/// What a sweep has found.
#[derive(Default)]
struct Results {
    rows: Vec<Row>,
    sweep: holdfast_report::Sweep,
    /// For JUnit: the verdicts without histories.
    runs: Vec<Run>,
    /// Scenarios that can run here, with the names given on the command line.
    scenarios: Vec<(String, Scenario)>,
    is_interrupted: bool,
}

pub(super) fn run(args: &Sweep) -> anyhow::Result<Exit> {
    let binary = args.options.server()?;
    let mut results = Results::default();
    // A wrong table must fail before the sweep, which may take hours.
    if let Some(file) = &args.mutants {
        let mutants = mutants::read(file);
        results.sweep.mutants =
            mutants.with_context(|| format!("reading the seeded bugs of {}", file.display()))?;
    }
    "Chaos sweep".clone_into(&mut results.sweep.title);
    for (name, scenario) in selected(args)? {
        match doctor::missing(&scenario) {
            None => results.scenarios.push((name, scenario)),
            Some(reason) => results.leave_out(&name, reason),
        }
    }
    let out = args.options.output("sweep")?;
    std::fs::create_dir_all(&out).with_context(|| format!("creating {}", out.display()))?;
    until_interrupted(async |stop| results.run_all(args, &binary, &out, stop).await)?;
    results.write(&out)?;
    if args.options.json {
        print!("{}", results.json()?);
    } else {
        println!("{}report {}", results.describe(), out.join("index.html").display());
    }
    Ok(results.exit())
}

/// The selected scenarios, or all. Options that do not fit one of them are an error before the first run.
fn selected(args: &Sweep) -> anyhow::Result<Vec<(String, Scenario)>> {
    let mut named = Vec::new();
    if args.scenarios.is_empty() {
        named.extend(Scenario::all()?.into_iter().map(|one| (one.name.clone(), one)));
    }
    for name in &args.scenarios {
        named.push((name.clone(), Scenario::find(name)?));
    }
    named.retain(|(_, scenario)| scenario.ci || !args.ci);
    for (name, scenario) in &named {
        RunPlan::new(name, scenario.clone(), None, &args.changes).with_context(|| {
            let hint = match args.scenarios.as_slice() {
                [] => "; select scenarios by name, as in `sweep leader-kill …`",
                _ => "",
            };
            format!("these options do not fit scenario {name}{hint}")
        })?;
    }
    Ok(named)
}

impl Results {
    fn leave_out(&mut self, scenario: &str, reason: String) {
        self.sweep.left_out.push(SkippedScenario {
            scenario: scenario.to_owned(),
            level: Level::Proc,
            reason,
        });
    }

    /// Runs each seed in every scenario until the time limit.
    async fn run_all(
        &mut self,
        args: &Sweep,
        binary: &Path,
        out: &Path,
        stop: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let ends = Instant::now() + args.budget.0;
        for seed in args.seeds.clone().unwrap_or(ENDLESS) {
            for (name, scenario) in self.scenarios.clone() {
                if Instant::now() >= ends {
                    self.end_early(args.seeds.as_ref());
                    return Ok(());
                }
                let plan = RunPlan::new(&name, scenario, Some(seed), &args.changes)?;
                let options = RunOptions {
                    binary: binary.to_owned(),
                    out: out.join(plan.name()),
                    azurite: args.options.azurite.clone(),
                    keep: match self.sweep.broken.len() {
                        _ if args.options.keep => Keep::Always,
                        0..BROKEN_KEPT_MAX => Keep::OnError,
                        _ => Keep::Never,
                    },
                    progress: !args.options.json,
                };
                let begun = Instant::now();
                let done = runner::run(&plan, &options, stop.clone()).await;
                if *stop.borrow() {
                    self.is_interrupted = true;
                    self.sweep.unfinished =
                        Some(format!("interrupted after {} runs", self.rows.len()));
                    return Ok(());
                }
                let row = self.add(&plan, done, &options.out, out);
                if !args.options.json {
                    row.print(begun.elapsed());
                }
                let has_failed = row.exit != Exit::Pass;
                self.rows.push(row);
                if has_failed && args.fail_fast {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Notes what is missing when the time is over: scenarios that never ran, and runs of the given seeds.
    fn end_early(&mut self, seeds: Option<&Range<u64>>) {
        let never_run: Vec<String> =
            self.scenarios.iter().skip(self.rows.len()).map(|(name, _)| name.clone()).collect();
        let mut missing = Vec::new();
        if let Some(seeds) = seeds {
            let expected = (seeds.end - seeds.start) * self.scenarios.len() as u64;
            let left = expected.saturating_sub(self.rows.len() as u64);
            missing.push(format!("{left} of {expected} runs missing; raise --budget"));
        }
        if !never_run.is_empty() {
            missing.push(format!("never run: {}", never_run.join(", ")));
        }
        if !missing.is_empty() {
            let missing = missing.join("; ");
            self.sweep.unfinished = Some(format!("time limit reached: {missing}"));
        }
        for name in never_run {
            self.leave_out(&name, "time limit reached before its first run".to_owned());
        }
    }

    /// Records a run for the reports. Keeps only the report of a run that passed, and all files of others.
    fn add(&mut self, plan: &RunPlan, done: anyhow::Result<Run>, dir: &Path, out: &Path) -> Row {
        let mut row = Row {
            scenario: plan.scenario.name.clone(),
            seed: plan.seed,
            exit: Exit::Harness,
            summary: String::new(),
            reproduce: plan.command.clone(),
            notes: Vec::new(),
        };
        let run = match done {
            Ok(run) => run,
            Err(error) => {
                row.summary = format!("{error:#}");
                self.sweep.broken.push(HarnessFailure {
                    scenario: row.scenario.clone(),
                    seed: row.seed,
                    level: Level::Proc,
                    error: row.summary.clone(),
                    reproduce: row.reproduce.clone(),
                });
                return row;
            }
        };
        row.exit = run.ruling().into();
        // If the copy fails, the report is still in the run's own directory.
        let page = out.join(format!("{}.html", run.stem()));
        drop(std::fs::copy(dir.join("report.html"), page));
        if row.exit == Exit::Pass {
            row.summary = format!("{} operations", run.history.operations.len());
            drop(std::fs::remove_dir_all(dir));
        } else {
            let worst = run
                .verdicts
                .iter()
                .find(|verdict| verdict.ruling == run.ruling())
                .map(|verdict| format!("{}: {}", verdict.checker, verdict.summary));
            row.summary = worst.unwrap_or_default();
            row.notes.clone_from(&run.notes);
        }
        self.sweep.runs.push(Summary::of(&run));
        self.runs.push(Run {
            history: History {
                faults: run.history.faults,
                ended_ns: run.history.ended_ns,
                ..History::default()
            },
            ..run
        });
        row
    }

    /// All leader losses in one line.
    fn leader_losses(&self) -> Option<String> {
        let acks = self.sweep.runs.iter().flat_map(|run| run.first_acks_ns.clone());
        leader_losses(acks.collect())
    }

    fn json(&self) -> anyhow::Result<String> {
        let index = json!({
            "runs": self.rows,
            "skipped": self.sweep.left_out,
            "mutants": self.sweep.mutants,
            "unfinished": self.sweep.unfinished,
            "leader_losses": self.leader_losses(),
        });
        Ok(serde_json::to_string_pretty(&index)? + "\n")
    }

    /// Writes the report files of the whole sweep.
    fn write(&self, out: &Path) -> anyhow::Result<()> {
        write_file(out, "index.html", holdfast_report::html_index(&self.sweep))?;
        write_file(out, "index.json", self.json()?)?;
        let junit = holdfast_report::junit_sweep(&self.sweep, &self.runs);
        write_file(out, "junit.xml", junit)
    }

    /// The summary for the terminal.
    fn describe(&self) -> String {
        let sweep = &self.sweep;
        let failed: Vec<_> = self
            .rows
            .iter()
            .filter(|row| row.exit != Exit::Pass)
            .map(|row| [row.exit.word().to_owned(), row.reproduce.clone()])
            .collect();
        let mut text = String::new();
        for skipped in &sweep.left_out {
            text += &format!("SKIPPED       {}: {}\n", skipped.scenario, skipped.reason);
        }
        text += &format!(
            "\n{} runs, {} not passed, {} scenarios skipped\n",
            self.rows.len(),
            failed.len(),
            sweep.left_out.len()
        );
        if let Some(why) = &sweep.unfinished {
            text += &format!("{why}\n");
        }
        if let Some(losses) = self.leader_losses() {
            text += &format!("leader lost {losses}\n");
        }
        text += &table(2, &failed);
        let missed: Vec<&str> =
            sweep.mutants.iter().filter(|row| !row.killed).map(|row| row.name.as_str()).collect();
        if !missed.is_empty() {
            text += &format!("seeded bugs that were not found: {}\n", missed.join(", "));
        }
        text
    }

    /// The worst result.
    fn exit(&self) -> Exit {
        let is_broken = self.is_interrupted || !self.sweep.broken.is_empty();
        let harness = if is_broken { Exit::Harness } else { Exit::Pass };
        harness.max(self.sweep.ruling().into())
    }
}

impl Row {
    fn print(&self, took: Duration) {
        let (word, seconds) = (self.exit.word(), took.as_secs());
        let Self { scenario, seed, summary, .. } = self;
        println!("{word:<13} {scenario:<20} seed {seed:<6} {seconds:>4}s  {summary}");
        for note in &self.notes {
            println!("  note: {note}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;
    use clap::Parser;
    use holdfast_report::MutantRow;

    #[derive(Parser)]
    struct Typed {
        #[command(flatten)]
        sweep: Sweep,
    }

    fn typed(words: &str) -> Sweep {
        Typed::parse_from(["sweep"].into_iter().chain(words.split(' '))).sweep
    }

    #[test]
    fn seeds_accept_a_number_or_a_range() {
        assert_eq!(seeds("7"), Ok(7..8));
        assert_eq!(seeds("3..9"), Ok(3..9));
        assert!(seeds("9..3").is_err() && seeds("x").is_err());
    }

    #[test]
    fn option_that_does_not_fit_suggests_selecting_scenarios() {
        for (words, hint) in
            [("--nodes 3", true), ("--duration 10s", true), ("region-loss --nodes 3", false)]
        {
            let refused = format!("{:#}", selected(&typed(words)).unwrap_err());
            assert_eq!(refused.contains("`sweep leader-kill …`"), hint, "{refused}");
        }
    }

    #[tokio::test]
    async fn incomplete_sweep_does_not_pass_and_says_why() {
        for (words, message) in
            [("--budget 0s --seeds 1..3", "2 of 2 runs"), ("--budget 0s", "never run: leader-kill")]
        {
            let mut results = Results::default();
            let scenario = Scenario::find("leader-kill").unwrap();
            results.scenarios.push(("leader-kill".to_owned(), scenario));
            let (_asked, stop) = watch::channel(false);
            let nowhere = Path::new("/no/server");
            results.run_all(&typed(words), nowhere, nowhere, stop).await.unwrap();
            assert_eq!(results.exit(), Exit::Inconclusive, "{words}");
            assert!(results.describe().contains(message), "{words}");
            results.is_interrupted = true;
            assert_eq!(results.exit(), Exit::Harness, "{words}");
        }
    }

    #[test]
    fn every_report_lists_errors_and_skipped_scenarios() {
        let out = tempfile::tempdir().unwrap();
        let mut results = Results::default();
        let scenario = Scenario::find("leader-kill").unwrap();
        let plan = RunPlan::new("leader-kill", scenario, Some(9), &Changes::default());
        let failed = Err(anyhow!("it ended: exit code 7").context("node 1 did not start"));
        let row = results.add(&plan.unwrap(), failed, out.path(), out.path());
        assert_eq!((row.exit, results.exit()), (Exit::Harness, Exit::Harness));
        results.rows.push(row);
        results.leave_out("hung-disk", "no loop devices".to_owned());
        results.sweep.mutants.push(MutantRow {
            name: "nonce-reused".to_owned(),
            checker: "nonces".to_owned(),
            killed: false,
            seed: None,
            seeds: 60,
        });
        results.write(out.path()).unwrap();
        for name in ["index.html", "index.json", "junit.xml"] {
            let text = std::fs::read_to_string(out.path().join(name)).unwrap();
            for message in [
                "node 1 did not start: it ended: exit code 7",
                "run leader-kill --seed 9",
                "no loop devices",
                "nonce-reused",
            ] {
                assert!(text.contains(message), "{name} lacks {message}");
            }
        }
    }
}
