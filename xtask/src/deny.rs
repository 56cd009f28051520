//! Runs cargo-deny. `cargo xtask advisories` is not a step of CI, because a new advisory would fail a commit that has passed.

use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};

use crate::args::Args;
use crate::checkout;
use crate::child::Progress;
use crate::git::git;
use crate::install::install;
use crate::places::Places;

/// If the database is unreachable, fetching it hangs without a timeout.
const LIMIT: Duration = Duration::from_mins(5);
/// cargo-deny's name for the RustSec database below `db-path`, with a hash of its URL.
const DATABASE: &str = "advisory-db-3157b0e258782691";
const DEFAULT_MAX_AGE_DAYS: u64 = 14;

/// `cargo deny check`, without the names of the checks.
pub(crate) fn command(places: &Places, progress: &mut Progress) -> Result<Command> {
    let mut command = Command::new(install(places, "cargo-deny", progress)?);
    command.current_dir(&places.root);
    command.args(["--locked", "check", "--hide-inclusion-graph"]);
    Ok(command)
}

/// `cargo xtask advisories`.
pub(crate) fn advisories(places: &Places, mut args: Args) -> Result<()> {
    let advisories = Advisories::from_flags(&mut args)?;
    args.finish()?;
    advisories.check(places).map(drop)
}

pub(crate) struct Advisories {
    /// A Git clone of the RustSec database. Without it, cargo-deny fetches one.
    local: Option<PathBuf>,
    max_age_days: u64,
}

impl Advisories {
    pub(crate) fn from_flags(args: &mut Args) -> Result<Self> {
        Ok(Self {
            local: args.value("--advisory-db")?,
            max_age_days: args.value("--max-age")?.unwrap_or(DEFAULT_MAX_AGE_DAYS),
        })
    }

    /// Checks the dependencies. Returns the commit and date of the database.
    pub(crate) fn check(&self, places: &Places) -> Result<String> {
        let mut progress = Progress::start(places, "advisories");
        let ended = self.run(places, &mut progress);
        progress.end(ended.is_ok(), ended.as_deref().unwrap_or_default());
        ended
    }

    fn run(&self, places: &Places, progress: &mut Progress) -> Result<String> {
        let home = places.target.join("advisories");
        checkout::remove(&home)?;
        fs::create_dir_all(&home).with_context(|| format!("cannot create {}", home.display()))?;
        let mut deny = command(places, progress)?;
        deny.env("HOLDFAST_ADVISORY_DBS", &home);
        // By default, it only warns if it cannot tell whether a crate is yanked.
        deny.args(["--deny", "index-failure", "advisories"]);
        if let Some(local) = &self.local {
            let source = path::absolute(local)?;
            git(&home, &["clone", "-q", &source.to_string_lossy(), DATABASE])
                .context("`--advisory-db` requires a Git clone of the RustSec database")?;
            // cargo-deny takes any repository for a database without advisories.
            ensure!(
                !git(&home.join(DATABASE), &["ls-files", "crates/*/RUSTSEC-*"])?.is_empty(),
                "{} has no advisories; pass a clone of the RustSec database",
                local.display()
            );
            deny.arg("--disable-fetch");
        }
        let outcome = progress.run("advisories", LIMIT, &mut deny)?;
        outcome.require_success()?;
        progress.print_warnings("advisories");
        self.require_recent(&home.join(DATABASE))
    }

    /// cargo-deny's own limit counts from the time of cloning, so it accepts a new copy of an old database.
    fn require_recent(&self, database: &Path) -> Result<String> {
        let name = git(database, &["log", "-1", "--format=RustSec %h of %cs"])?;
        let committed = git(database, &["log", "-1", "--format=%ct"])?.parse()?;
        let days = UNIX_EPOCH.elapsed()?.as_secs().saturating_sub(committed) / 86_400;
        ensure!(
            days <= self.max_age_days,
            "{name} is {days} days old; update it, or accept it with `--max-age {days}`"
        );
        Ok(name)
    }
}
