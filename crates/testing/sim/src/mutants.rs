//! Tests the checkers with seeded bugs (mutants). The checker named for each bug must find it within the given seeds.

use crate::command_line::{Args, Exit};
use crate::output;
use crate::sweep::sweep;
use anyhow::{Context as _, Result};
use holdfast_check::{MUTANTS, Mutant};
use holdfast_sim::Options;
use serde_json::json;
use std::time::UNIX_EPOCH;

/// Number of seeded bugs in a sample.
const SAMPLE: usize = 4;

/// Activates a seeded bug in this process. Returns it, and the options for its runs.
pub(crate) fn activate(name: &str, args: &Args) -> Result<(&'static Mutant, Options)> {
    let mutant = MUTANTS.iter().find(|mutant| mutant.name == name);
    let mutant = mutant.with_context(|| {
        let known = MUTANTS.each_ref().map(|mutant| mutant.name);
        format!("unknown mutant `{name}`; known are {}", known.join(", "))
    })?;
    mutant.activate();
    let options = Options {
        lying_disks: name == "lying-disks",
        early_seal: name == "seal-keeps-key",
        excess_drift: name == "drift-beyond-bound",
        clock_steps: args.clock_steps || name.starts_with("time-"),
        ca_rotation: args.ca_rotation || name.starts_with("ca-"),
        retention: args.retention || name.starts_with("retention-"),
        ..args.options(mutant.needs_leases)
    };
    Ok((mutant, options))
}

/// Searches for a seeded bug, for `all`, or for those of a sample.
pub(crate) fn search(name: &str, args: &Args, jobs: u64) -> Result<Exit> {
    let all = MUTANTS.iter().map(|mutant| mutant.name);
    let sample = |number: usize| {
        let first = number % MUTANTS.len() * SAMPLE;
        all.clone().cycle().skip(first).take(SAMPLE).collect()
    };
    let names: Vec<&str> = match (name, name.strip_prefix("sample-")) {
        ("all", _) => all.clone().collect(),
        ("daily", _) => sample(usize::try_from(UNIX_EPOCH.elapsed()?.as_secs() / 86_400)?),
        (_, Some(number)) => sample(number.parse().context("`sample-` needs a number")?),
        (one, None) => vec![one],
    };
    let mut worst = Exit::Passed;
    for name in names {
        let exit = search_one(name, args, jobs).unwrap_or_else(|error| {
            eprintln!("error: {error:#}");
            Exit::Error
        });
        worst = worst.max(exit);
    }
    Ok(worst)
}

/// Not finding the bug violates nothing, but the checker may be broken: the result is inconclusive.
fn search_one(name: &str, args: &Args, jobs: u64) -> Result<Exit> {
    let (mutant, options) = activate(name, args)?;
    let checker = mutant.checker;
    let total = sweep(args.seeds.clone(), jobs, options, |outcome| outcome.found_by(checker))?;
    let mut failed = total.failed.iter();
    let seed = failed.find(|failed| failed.outcome.found_by(checker)).map(|failed| failed.seed);
    let seeds = total.seeds;
    if args.json {
        let line = json!({ "mutant": name, "checker": checker, "killed": seed.is_some(), "seed": seed, "seeds": seeds });
        println!("{line}");
    } else if let Some(seed) = seed {
        let replay = output::replay(seed, options);
        println!(
            "{name:<24} found by {checker:<18} in seed {seed:>4}, {seeds:>4} seeds run; {replay}"
        );
    } else {
        let failed = total.failed.iter();
        let others: Vec<&str> = failed.map(|failed| &*failed.failure.checker).collect();
        println!(
            "{name:<24} NOT FOUND by {checker} in {seeds} seeds; other checkers that failed: {others:?}"
        );
    }
    Ok(match seed {
        Some(_) => Exit::Passed,
        None => Exit::Inconclusive,
    })
}
