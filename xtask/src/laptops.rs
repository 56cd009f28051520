//! `cargo xtask windows` and `cargo xtask laptops`: the CLI for other systems, built on Linux.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail};

use crate::cargo::{self, Profile};
use crate::child::Progress;
use crate::dist;
use crate::install::install;
use crate::places::Places;

pub(crate) const WINDOWS: &str = "x86_64-pc-windows-gnu";
pub(crate) const MACOS: &str = "aarch64-apple-darwin";

/// Completes and runs a cargo command for the CLI. Warnings are errors.
fn compile(places: &Places, target: &str, command: &mut Command) -> Result<()> {
    Progress::step(places, target, |progress| {
        let library = install(places, target, progress)?;
        if library != "compiled" {
            command.arg("-Zbuild-std").env("RUSTC_BOOTSTRAP", "1");
            // Otherwise the source would have to be copied into the user's toolchain.
            command.env("__CARGO_TESTS_ONLY_SRC_ROOT", library);
        }
        command.args(["--locked", "--keep-going", "--package=holdfast-cli"]);
        let outcome = progress.run(target, cargo::LIMIT, command.args(["--target", target]))?;
        outcome.require_success()?;
        if outcome.output.contains("warning: `holdfast") {
            progress.print_warnings(target);
            bail!("there are warnings for {target}");
        }
        Ok(String::new())
    })
}

/// Returns the path of the binary.
pub(crate) fn build_for_windows(places: &Places, profile: Profile) -> Result<PathBuf> {
    install(places, "mingw", &mut Progress::start(places, "MinGW"))?;
    let mut command = cargo::plain(places);
    command.args(["build", "--profile", profile.name(), &cargo::remap_option(places)?]);
    compile(places, WINDOWS, &mut command)?;
    let directory = places.target.join(WINDOWS).join(profile.directory());
    Ok(directory.join("holdfast-cli.exe"))
}

/// Tests the archive of an unoptimized build under Wine, against a Linux server.
pub(crate) fn test_windows(places: &Places) -> Result<()> {
    let client = build_for_windows(places, Profile::Dev)?;
    let server = cargo::build_server(places, Profile::Dev)?;
    Progress::step(places, "wine", |progress| {
        install(places, "wine", progress)?;
        let out = places.target.join("dist-wine");
        dist::make(places, progress, &client, &out, true, dist::System::Windows)?;
        let mut test = Command::new(places.root.join("tests/clients/windows.sh"));
        test.args([server, out]);
        progress.output("wine", Duration::from_mins(10), &mut test)
    })
}

/// Runs clippy on the CLI for macOS and Windows.
pub(crate) fn lint(places: &Places) -> Result<()> {
    install(places, "mingw", &mut Progress::start(places, "MinGW"))?;
    for target in [MACOS, WINDOWS] {
        let mut command = cargo::plain(places);
        // The C code of dependencies needs Apple's SDK. A check links nothing, so it is not compiled.
        command.envs(["CC", "AR"].map(|tool| (format!("{tool}_{MACOS}"), "true")));
        compile(places, target, command.arg("clippy"))?;
    }
    Ok(())
}
