//! `holdfast-chaos`: runs scenarios on clusters of real processes under faults and checks the results. It can also
//! rehearse failures on a running cluster.
//!
//! A scenario and a seed determine a schedule of faults. A run starts `holdfast server` processes whose peer traffic
//! goes through a relay, starts clients, injects and heals the faults, reads everything once more, stops the nodes,
//! reads their data directories and passes the history to the checkers.
//!
//! - A fault counts only if its effect was observed. A run without an expected fault is inconclusive.
//! - However a run ends, its processes, mounts and limits are removed.
//! - Shares and tokens are never written to a file.

mod agent;
mod budget;
mod catalogue;
mod cluster;
mod commands;
mod doctor;
mod evidence;
mod faults;
mod judge;
mod mutants;
mod network_namespace;
mod plugin;
mod report;
mod runner;
mod scenario;
mod schedule;

use clap::Parser;
use holdfast_gameday::{human_duration, target, terminal};
use std::process::ExitCode;
use terminal::Exit;

const AFTER_HELP: &str = "\
Exit codes:
  0  every check passed
  1  a check found a violation
  2  inconclusive: too little happened to judge
  3  the harness failed, was interrupted or was called with wrong arguments

Examples:
  holdfast-chaos run leader-kill       run one scenario and write a report
  holdfast-chaos doctor                show which faults this machine supports
  holdfast-chaos measure               measure latencies between regions and failover times
  holdfast-chaos sweep --budget 30m    run many seeds of every scenario";

/// Tests clusters of real Holdfast processes: runs clients, injects faults and checks the results
#[derive(Parser)]
#[command(name = "holdfast-chaos", version, after_help = AFTER_HELP, arg_required_else_help = true, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: commands::Command,
}

#[expect(clippy::print_stderr, reason = "errors go to the terminal")]
fn main() -> ExitCode {
    let exit = match Cli::try_parse() {
        Ok(cli) => cli.command.run().unwrap_or_else(|error| {
            eprintln!("error: {error:#}");
            Exit::Harness
        }),
        Err(shown) => {
            // An error while printing help does not change the exit code.
            drop(shown.print());
            if shown.use_stderr() { Exit::Harness } else { Exit::Pass }
        }
    };
    exit.into()
}
