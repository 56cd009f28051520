//! `check` and `report`: check or render a recorded run again.

use crate::judge::{PROCESS_CHECKERS, judge_history};
use crate::report::{summary, verdicts, write_pages};
use crate::runner::RunPlan;
use crate::terminal::Exit;
use anyhow::Context;
use holdfast_check::{History, Verdict, overall};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Shown if there is no repro.json beside the history.
const NO_PLAN: &str = "no repro.json beside the history: coverage was not checked; expected losses count as violations";

#[derive(clap::Args)]
pub(crate) struct Check {
    /// The history.ndjson of a run
    history: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn check(args: &Check) -> anyhow::Result<Exit> {
    let (judged, note) = judge(&args.history)?;
    let ruling = overall(&judged);
    let exit = Exit::from(ruling);
    if args.json {
        println!("{}", json!({ "ruling": ruling, "verdicts": judged, "note": note }));
        return Ok(exit);
    }
    println!("{}  {}\n\n{}", exit.word(), args.history.display(), verdicts(&judged));
    let others = PROCESS_CHECKERS.iter().map(|(name, _)| *name);
    let others: Vec<&str> = ["canaries", "nonces"].into_iter().chain(others).collect();
    let others = others.join(", ");
    println!("  not checked, because a history lacks the data: {others}");
    if let Some(note) = note {
        println!("  {note}");
    }
    Ok(exit)
}

pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

/// Checks a history, with the plan of the run if its repro.json is in the same directory.
fn judge(path: &Path) -> anyhow::Result<(Vec<Verdict>, Option<&'static str>)> {
    let history = History::from_ndjson(&read(path)?)
        .with_context(|| format!("reading {}", path.display()))?;
    let beside = path.with_file_name("repro.json");
    if !beside.exists() {
        return Ok((judge_history(&history, None), Some(NO_PLAN)));
    }
    let plan: RunPlan = serde_json::from_str(&read(&beside)?).context("reading repro.json")?;
    Ok((judge_history(&history, Some(&plan.scenario)), None))
}

#[derive(clap::Args)]
pub(crate) struct Report {
    /// Output directory of a run
    dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn report(args: &Report) -> anyhow::Result<Exit> {
    let run =
        holdfast_report::read(&read(&args.dir.join("run.json"))?).context("reading run.json")?;
    write_pages(&run, &args.dir)?;
    if args.json {
        println!("{}", holdfast_report::json(&run));
    } else {
        print!("{}", summary(&run, &args.dir));
    }
    Ok(run.ruling().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::Changes;
    use crate::scenario::Scenario;

    #[test]
    fn history_without_plan_is_checked_with_a_note() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history.ndjson");
        std::fs::write(&path, History::default().to_ndjson()).unwrap();
        assert_eq!(judge(&path).unwrap().1, Some(NO_PLAN));
        let scenario = Scenario::find("leader-kill").unwrap();
        let plan = RunPlan::new("leader-kill", scenario, None, &Changes::default());
        let plan = serde_json::to_string(&plan.unwrap()).unwrap();
        std::fs::write(folder.path().join("repro.json"), plan).unwrap();
        let (verdicts, note) = judge(&path).unwrap();
        assert_eq!(note, None);
        assert!(verdicts.iter().any(|verdict| verdict.checker == "coverage"));
    }
}
