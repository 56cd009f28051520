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
            let profile = cargo::Profile::from_flags(&mut args)?;
            args.finish()?;
            println!("{}", up::build(places, profile)?.display());
        }
        "dist" => dist::run(places, args)?,
        "release" => release::run(places, args)?,
        "windows" => args.finish().and_then(|()| laptops::test_windows(places))?,
        "rocksdb" => args.finish().and_then(|()| cargo::print_rocksdb(places))?,
        "reference" => args.finish().and_then(|()| suite::update_reference(places))?,
        "advisories" => deny::advisories(places, args)?,
        "semver" => args.finish().and_then(|()| sdk::semver(places))?,
        "test" | "unit" => suite::run(places, args)?,
        "system" => suite::run(places, args.after_word("system"))?,
        "ci" => ci::run(places, args)?,
        step => ci::run(places, args.only(step))?,
    }
    Ok(ExitCode::SUCCESS)
}
