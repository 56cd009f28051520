//! `run` and `reproduce`: a single run.

use super::{check, until_interrupted};
use crate::doctor;
use crate::report::summary;
use crate::runner::{self, Changes, Keep, RunOptions, RunPlan};
use crate::scenario::Scenario;
use crate::terminal::Exit;
use anyhow::{Context, bail, ensure};
use std::path::PathBuf;

/// Options of all commands that run scenarios.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Server binary [default: `holdfast` beside this program]
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BIN")]
    binary: Option<PathBuf>,
    /// Output directory [default: a new one in HOLDFAST_CHAOS_REPORTS or chaos-reports]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Save continuous backups to Azurite, with this program (`azurite-blob`), and not to a directory
    #[arg(long, value_name = "FILE")]
    pub(super) azurite: Option<PathBuf>,
    /// Keep the working directory of the nodes
    #[arg(long)]
    pub(super) keep: bool,
    /// Print JSON and no progress
    #[arg(long)]
    pub(super) json: bool,
}

impl Options {
    /// The server binary under test.
    pub(super) fn server(&self) -> anyhow::Result<PathBuf> {
        let program = std::env::current_exe().context("finding this program")?;
        let beside = || program.with_file_name("holdfast");
        let found = self.binary.clone().unwrap_or_else(beside);
        let shown = found.display();
        ensure!(
            found.is_file(),
            "no server binary at {shown}: set --binary or HOLDFAST_BIN, or use `cargo xtask chaos`, which builds one"
        );
        found.canonicalize().with_context(|| format!("finding {shown}"))
    }

    /// The directory given, or a new one of this name, so that no earlier report is overwritten.
    pub(super) fn output(&self, name: &str) -> anyhow::Result<PathBuf> {
        if let Some(given) = &self.out {
            return Ok(given.clone());
        }
        let parent = std::env::var_os("HOLDFAST_CHAOS_REPORTS")
            .map_or_else(|| "chaos-reports".into(), PathBuf::from);
        std::fs::create_dir_all(&parent)
            .with_context(|| format!("creating {}", parent.display()))?;
        let mut dir = parent.join(name);
        for number in 2_u32.. {
            match std::fs::create_dir(&dir) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                created => {
                    created.with_context(|| format!("creating {}", dir.display()))?;
                    break;
                }
            }
            dir = parent.join(format!("{name}-{number}"));
        }
        Ok(dir)
    }

    /// The options of a single run.
    pub(super) fn for_run(&self, binary: PathBuf, out: PathBuf) -> RunOptions {
        RunOptions {
            binary,
            out,
            azurite: self.azurite.clone(),
            keep: if self.keep { Keep::Always } else { Keep::OnError },
            progress: !self.json,
        }
    }
}

#[derive(clap::Args)]
pub(crate) struct Run {
    /// Name or file of a scenario
    scenario: String,
    /// Override the scenario's seed
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    options: Options,
}

pub(super) fn run(args: &Run) -> anyhow::Result<Exit> {
    let scenario = Scenario::find(&args.scenario)?;
    let plan = RunPlan::new(&args.scenario, scenario, args.seed, &args.changes)?;
    once(&plan, &args.options)
}

#[derive(clap::Args)]
pub(crate) struct Reproduce {
    /// The repro.json of a run
    file: PathBuf,
    #[command(flatten)]
    options: Options,
}

pub(super) fn reproduce(args: &Reproduce) -> anyhow::Result<Exit> {
    let plan: RunPlan = serde_json::from_str(&check::read(&args.file)?)
        .with_context(|| format!("reading {}", args.file.display()))?;
    plan.scenario.check()?;
    once(&plan, &args.options)
}

fn once(plan: &RunPlan, options: &Options) -> anyhow::Result<Exit> {
    let run_options = options.for_run(options.server()?, options.output(&plan.name())?);
    if let Some(why) = doctor::missing(&plan.scenario) {
        bail!("this machine cannot run {}: {why}", plan.scenario.name);
    }
    let run = until_interrupted(|stop| runner::run(plan, &run_options, stop))?;
    if options.json {
        println!("{}", holdfast_report::json(&run));
    } else {
        print!("{}", summary(&run, &run_options.out));
    }
    Ok(run.ruling().into())
}
