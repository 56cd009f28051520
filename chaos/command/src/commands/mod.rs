//! The commands. Only these modules print results.
#![expect(clippy::print_stdout, reason = "results go to the terminal")]

mod check;
mod gameday;
mod list;
mod measure;
mod run;
mod sweep;

use crate::network_namespace;
use crate::terminal::Exit;
use anyhow::Context;
use tokio::sync::watch;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List scenarios, faults, workloads and checkers
    List(list::List),
    /// Run one scenario and check the result
    Run(run::Run),
    /// Run many seeds of many scenarios within a time limit
    Sweep(sweep::Sweep),
    /// Measure latencies in three regions and failover times, with and without read leases; takes about seven minutes
    Measure(measure::Measure),
    /// Reproduce a run from its repro.json: same scenario, seed and schedule
    Reproduce(run::Reproduce),
    /// Check a recorded history again
    Check(check::Check),
    /// Regenerate the report of a recorded run
    Report(check::Report),
    /// Show which faults this machine supports, and why others do not work
    Doctor(list::Doctor),
    /// Run a game day: rehearse a failure on a live cluster
    Gameday(gameday::Gameday),
}

impl Command {
    /// Runs the command. An error is one of the harness.
    pub(crate) fn run(self) -> anyhow::Result<Exit> {
        if matches!(self, Self::Run(_) | Self::Sweep(_) | Self::Measure(_) | Self::Reproduce(_)) {
            network_namespace::enter()?;
        }
        match self {
            Self::List(args) => list::list(&args),
            Self::Run(args) => run::run(&args),
            Self::Reproduce(args) => run::reproduce(&args),
            Self::Check(args) => check::check(&args),
            Self::Report(args) => check::report(&args),
            Self::Sweep(args) => sweep::run(&args),
            Self::Measure(args) => measure::run(&args),
            Self::Doctor(args) => list::doctor(&args),
            Self::Gameday(command) => gameday::run(command),
        }
    }
}

/// Runs the work on this thread, because the kernel ends child processes together with the thread that started them.
fn until_interrupted<T, Work>(work: impl FnOnce(watch::Receiver<bool>) -> Work) -> anyhow::Result<T>
where
    Work: Future<Output = anyhow::Result<T>>,
{
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    runtime.block_on(crate::terminal::until_interrupted(work))
}
