//! `cargo xtask release`: checks, packages, signs and tags the current commit. It pushes and publishes nothing.
//!
//! Invariant: a run that fails leaves neither a signature nor a tag, and does not touch a finished release.

mod signature;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::args::Args;
use crate::child::Progress;
use crate::deny::Advisories;
use crate::dist::{self, CHECKSUMS, VERSION, read, write};
use crate::git::git;
use crate::places::Places;
use crate::{cargo, checkout, sdk, tidy};

const SIGNATURE: &str = "SHA256SUMS.sig";

pub(crate) fn run(places: &Places, mut args: Args) -> Result<()> {
    let key: Option<PathBuf> = args.value("--key")?;
    let advisories = Advisories::from_flags(&mut args)?;
    args.finish()?;
    let release = Release {
        root: places.root.clone(),
        version: VERSION,
        key: key.context("pass the SSH key that signs the release with `--key FILE`")?,
        out: places.target.join(format!("dist-{VERSION}")),
    };
    release.make(|out| {
        ensure!(dist::is_root(), "run this as root, to verify the packages");
        let database = advisories.check(places)?;
        sdk::semver(places)?;
        // Unlike `cargo xtask ci`, the script fails if a test lacks a program.
        let mut ci = Command::new(places.root.join(".ci/run"));
        let status = ci.arg("--full").status().context("cannot run .ci/run")?;
        ensure!(status.success(), "`.ci/run --full` failed: {status}");
        let binary = cargo::build_for_others(places)?;
        Progress::step(places, "dist", |progress| {
            dist::make(places, progress, &binary, out, false, dist::System::Linux)?;
            dist::verify::all(places, progress, out).map(|()| String::new())
        })?;
        Ok(format!("Advisories: {database}"))
    })?;
    eprintln!("tagged v{VERSION}; RELEASING.md has the next steps");
    println!("{}", release.out.display());
    Ok(())
}

struct Release {
    root: PathBuf,
    version: &'static str,
    key: PathBuf,
    /// The directory of the artifacts.
    out: PathBuf,
}

impl Release {
    /// `build` runs the long checks, writes the artifacts and their checksums, and returns a note for the tag.
    fn make(&self, build: impl FnOnce(&Path) -> Result<String>) -> Result<()> {
        let tag = format!("v{}", self.version);
        ensure!(
            git(&self.root, &["tag", "--list", &tag])?.is_empty(),
            "the tag {tag} exists; set a new version"
        );
        checkout::remove(&self.out)?;
        let commit = self.clean_head()?;
        self.check_version()?;
        git(&self.root, &["var", "GIT_COMMITTER_IDENT"])
            .context("Git cannot create a tag; set `user.name` and `user.email`")?;
        let scratch = self.out.join("signing");
        signature::sign(&self.key, "a test of the key\n", &scratch)?;

        let note = build(&self.out)?;

        let checksums = read(&self.out.join(CHECKSUMS))?;
        // This can wait for a passphrase, so the commit is checked after it.
        let signature = signature::sign(&self.key, &checksums, &scratch)?;
        ensure!(
            self.clean_head()? == commit,
            "HEAD has moved from {commit:.8} during the release; start again"
        );
        let message = format!("Holdfast {}\n\n{note}\n\n{checksums}", self.version);
        let file = self.out.join(SIGNATURE);
        let tagged = write(&file, &signature)
            .and_then(|()| git(&self.root, &["tag", "-a", "-m", &message, &tag, &commit]));
        if tagged.is_err() {
            checkout::remove(&file)?;
        }
        tagged.map(drop)
    }

    /// The current commit, if the working tree equals it.
    fn clean_head(&self) -> Result<String> {
        let changes = git(&self.root, &["status", "--porcelain", "-unormal"])?;
        ensure!(
            changes.is_empty(),
            "the working tree has changes; commit or remove them:\n{changes}"
        );
        git(&self.root, &["rev-parse", "HEAD"])
    }

    fn check_version(&self) -> Result<()> {
        let version = self.version;
        ensure!(
            !version.ends_with("-dev"),
            "{version} is a development version; remove `-dev` as RELEASING.md describes"
        );
        let changelog = read(&self.root.join("CHANGELOG.md"))?;
        let heading = changelog.lines().find_map(|line| line.strip_prefix("## "));
        ensure!(
            heading.and_then(|heading| heading.split(' ').next()) == Some(version),
            "the first section of CHANGELOG.md is not `## {version}`; rename `## Unreleased`"
        );
        tidy::version::check(&self.root, version)
    }
}
