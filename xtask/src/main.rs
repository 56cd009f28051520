//! `cargo xtask`: the developer commands of Holdfast. `cargo xtask help` lists them.
//!
//! Everything that they build or download is stored in a cache directory outside the clone (see `places`), which all
//! clones share.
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
mod dist;
mod install;
mod places;
mod rocksdb;
mod sim;
mod sources;
mod tests_run;
mod tidy;
mod up;

use std::env;
use std::process::ExitCode;

use anyhow::Result;
use args::{Args, USAGE};
use places::Places;

fn main() -> ExitCode {
    let mut words = env::args().skip(1);
    let command = words.next().unwrap_or_else(|| "help".to_owned());
    run(&command, Args::new(words)).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        // The simulator and the chaos harness exit with 1 or 2 for test results, and with 3 if the test could not run.
        let is_harness = ["sim", "chaos"].contains(&command.as_str());
        ExitCode::from(if is_harness { 3 } else { 1 })
    })
}

fn run(command: &str, mut args: Args) -> Result<ExitCode> {
    let places = &Places::find()?;
    match command {
        // `--help` is for the programs that these start.
        "sim" => return sim::run(places, args),
        "chaos" => return chaos::run(places, args),
        "bench" => return bench::run(places, args),
        "up" => return up::run(places, args),
        "help" | "--help" | "-h" => println!("{USAGE}"),
        _ if args.flag("--help") || args.flag("-h") => println!("{USAGE}"),
        "build" => {
            let release = args.flag("--release");
            args.finish()?;
            println!("{}", cargo::build_server(places, release)?.display());
        }
        "dist" => dist::run(places, args)?,
        "rocksdb" => {
            args.finish()?;
            cargo::ready(places)?;
            let library = rocksdb::ensure(places, rocksdb::Need::Optimised)?;
            println!("{}", library.display());
        }
        "reference" => args
            .finish()
            .and_then(|()| tests_run::update_reference(places))?,
        "test" | "ci" => ci::run(places, args)?,
        step => ci::run(places, args.only(step))?,
    }
    Ok(ExitCode::SUCCESS)
}
