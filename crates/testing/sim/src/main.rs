//! The command `holdfast-sim` runs simulated clusters. `cargo xtask sim` builds and starts it.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line program prints to the terminal"
)]

mod command_line;
mod commands;
mod figures;
mod mutants;
mod output;
mod sweep;

use clap::Parser as _;
use command_line::{Args, Exit};
use std::process::ExitCode;

fn main() -> ExitCode {
    let args = match Args::try_parse() {
        Ok(args) => args,
        Err(message) => {
            // A failed print does not change the exit code.
            drop(message.print());
            let is_error = message.use_stderr();
            return if is_error { Exit::Error } else { Exit::Passed }.into();
        }
    };
    let result = commands::execute(&args);
    let exit = result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        Exit::Error
    });
    exit.into()
}
