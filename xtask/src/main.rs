//! `cargo xtask`: the developer commands of Holdfast. `cargo xtask help` lists them.
//! All checkouts share a cache with downloads and compiled dependencies (see `places` and `checkout`).
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line program prints to the terminal"
)]

mod args;
mod bench;
mod cargo;
mod chaos;
mod checkout;
mod child;
mod ci;
mod commands;
mod deny;
mod dist;
mod git;
mod install;
mod laptops;
mod places;
mod release;
mod rocksdb;
mod sdk;
mod sim;
mod sources;
mod suite;
mod tidy;
mod up;
mod workspace;

use std::env;
use std::process::ExitCode;

use args::Args;

fn main() -> ExitCode {
    let mut words = env::args().skip(1);
    let command = words.next().unwrap_or_else(|| "help".to_owned());
    commands::run(&command, Args::new(words)).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        // The simulator and the chaos harness exit with 1 or 2 for test results, and with 3 if the test could not run.
        let is_harness = ["sim", "chaos"].contains(&command.as_str());
        ExitCode::from(if is_harness { 3 } else { 1 })
    })
}
