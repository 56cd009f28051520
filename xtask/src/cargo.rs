//! Runs cargo with the cached RocksDB and the shared target directory.
//!
//! Invariant: the nested cargo gets the environment of the user's shell. Variables that `cargo run` adds, such as
//! `CARGO_PKG_NAME`, are removed, because build scripts that depend on them would run each time.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::child::Progress;
use crate::install::install;
use crate::places::Places;
use crate::rocksdb::{self, Need};

/// Time limit for a cargo command: four times that of the longest, a complete build from scratch.
pub(crate) const LIMIT: Duration = Duration::from_hours(1);
/// The same for a release build, which takes 35 minutes on two cores.
const RELEASE_LIMIT: Duration = Duration::from_hours(3);

/// Optimises the crates in which simulations spend most of their time. openraft is generic, so it is compiled in
/// `holdfast-consensus`.
pub(crate) const OPTIMISED: &str = "--config profile.dev.package.holdfast-check.opt-level=1 \
     --config profile.dev.package.holdfast-consensus.opt-level=1 \
     --config profile.dev.package.holdfast-sim.opt-level=1";

/// For code that is compiled once and not debugged. A panic names its line without debug information.
const BUILT_ONCE: [(&str, &str); 2] = [
    ("CARGO_INCREMENTAL", "0"),
    ("CARGO_PROFILE_DEV_DEBUG", "false"),
];

/// Cargo without RocksDB, for commands that compile none of the repository's crates.
pub(crate) fn plain(places: &Places) -> Command {
    let mut command = Command::new("cargo");
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    if env::var_os("CI").is_some() {
        command.envs(BUILT_ONCE);
    }
    places.checkout.configure(&mut command);
    command
        .current_dir(&places.root)
        .env("CARGO_TARGET_DIR", &places.target)
        .env("CARGO_TERM_COLOR", "never")
        .env("CARGO_TERM_PROGRESS_WHEN", "always")
        .env("CARGO_TERM_PROGRESS_WIDTH", "100");
    command
}

/// The output of `cargo metadata`. Downloads the crates if needed.
pub(crate) fn metadata(places: &Places) -> Result<Value> {
    let output = plain(places)
        .args(["metadata", "--locked", "--format-version", "1"])
        // It can download crates. Without a terminal, its progress would be hundreds of lines.
        .env("CARGO_TERM_PROGRESS_WHEN", "auto")
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo metadata")?;
    serde_json::from_slice(&output.stdout).context("cargo metadata failed")
}

/// Cargo with everything needed to compile the workspace. Installs missing packages and builds RocksDB first.
pub(crate) fn ready(places: &Places) -> Result<Command> {
    ready_with(places, Need::Optimised)
}

fn ready_with(places: &Places, need: Need) -> Result<Command> {
    let mut progress = Progress::start(places, "installing build requirements");
    install(places, "build", &mut progress)?;
    let library = rocksdb::ensure(places, need)?;
    let mut command = plain(places);
    command
        .env("ROCKSDB_STATIC", "1")
        .env("ROCKSDB_LIB_DIR", library);
    Ok(command)
}

/// Runs `cargo build` with these arguments, separated by spaces.
pub(crate) fn build(places: &Places, title: &str, args: &str, release: bool) -> Result<()> {
    let mut command = ready(places)?;
    command.args(["build", "--locked"]).args(args.split(' '));
    command.args(release.then_some("--release"));
    Progress::start(places, format!("building {title}")).finish("build", LIMIT, &mut command)
}

/// Builds the simulator and the chaos harness together, so that shared crates are compiled once.
pub(crate) fn build_harness(places: &Places, release: bool) -> Result<()> {
    let packages = "--bins --package holdfast-sim --package holdfast-chaos";
    let args = format!("{packages} {OPTIMISED}");
    build(places, "simulator and chaos harness", &args, release)
}

/// Builds the server with the features that users get. Returns the path of the binary.
pub(crate) fn build_server(places: &Places, release: bool) -> Result<PathBuf> {
    build(places, "holdfast", "--bins --package holdfast", release)?;
    Ok(places.built("holdfast", release))
}

/// Builds the server in the least time, for a dev cluster. Returns the path of the binary.
pub(crate) fn build_server_quickly(places: &Places) -> Result<PathBuf> {
    let mut command = ready_with(places, Need::Any)?;
    command.envs(BUILT_ONCE);
    command.args(["build", "--locked", "--bins", "--package", "holdfast"]);
    Progress::start(places, "building holdfast").finish("build", LIMIT, &mut command)?;
    Ok(places.built("holdfast", false))
}

/// Builds a release of the server whose panic messages name no directory of this machine. Returns the path of the binary.
pub(crate) fn build_for_others(places: &Places) -> Result<PathBuf> {
    let flags = remap_flags(&metadata(places)?, &places.checkout.build);
    let mut command = ready(places)?;
    command.args(["build", "--locked", "--release", "--package", "holdfast"]);
    // Unlike RUSTFLAGS, this adds to the flags in `.cargo/config.toml`.
    command.arg(format!("--config=target.'cfg(all())'.rustflags={flags}"));
    Progress::start(places, "building holdfast").finish("build", RELEASE_LIMIT, &mut command)?;
    Ok(places.built("holdfast", true))
}

/// rustc's flags that rename the directories of dependencies and of generated code. Paths in the workspace are relative.
fn remap_flags(metadata: &Value, target: &Path) -> Value {
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let mut folders: BTreeSet<&Path> = packages
        .filter(|package| package["source"].is_string())
        .filter_map(|package| {
            Path::new(package["manifest_path"].as_str()?)
                .parent()?
                .parent()
        })
        .collect();
    folders.insert(target);
    let flag = |folder: &Path| json!(format!("--remap-path-prefix={}=cargo", folder.display()));
    folders.into_iter().map(flag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_outside_the_workspace_are_renamed() {
        let metadata = json!({ "packages": [
            { "source": "registry", "manifest_path": "/mirror/a-1.0.0/Cargo.toml" },
            { "source": "registry", "manifest_path": "/mirror/b-1.0.0/Cargo.toml" },
            { "source": null, "manifest_path": "/clone/crates/c/Cargo.toml" },
        ] });
        let expected = ["/mirror", "/target"].map(|it| format!("--remap-path-prefix={it}=cargo"));
        assert_eq!(
            remap_flags(&metadata, Path::new("/target")),
            json!(expected)
        );
    }
}
