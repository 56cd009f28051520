//! Runs the command that the first argument names.

use std::process::ExitCode;

use anyhow::Result;

use crate::args::{Args, USAGE};
use crate::places::Places;
use crate::{bench, cargo, chaos, ci, deny, dist, laptops, release, sdk, sim, suite, up};

pub(crate) fn run(command: &str, mut args: Args) -> Result<ExitCode> {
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
