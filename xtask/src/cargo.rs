//! Runs cargo with the cached RocksDB and the shared build directory.
//!
//! Invariants: the nested cargo gets the environment of the user's shell, without the variables that `cargo run` adds,
//! because build scripts that depend on them would run each time. All builds but releases have the features of the
//! whole workspace, so that a dependency is compiled once per profile.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::args::Args;
use crate::child::Progress;
use crate::install::install;
use crate::places::Places;
use crate::rocksdb::{self, Need};

/// Time limit for a cargo command: four times that of the longest, a complete build from scratch.
pub(crate) const LIMIT: Duration = Duration::from_hours(1);
/// The same for a release build.
const RELEASE_LIMIT: Duration = Duration::from_hours(3);
/// Lets rustc's allocator use transparent huge pages, which saves 6 % of a large crate's time in a virtual machine.
const MALLOC_CONF: &str = "thp:always,metadata_thp:always";

/// A profile of the workspace's manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    Dev,
    Optimized,
    Release,
}

impl Profile {
    /// Reads `--optimized` and `--release`.
    pub(crate) fn from_flags(args: &mut Args) -> Result<Self> {
        Ok(match (args.flag("--optimized"), args.flag("--release")) {
            (false, false) => Self::Dev,
            (true, false) => Self::Optimized,
            (false, true) => Self::Release,
            (true, true) => bail!("pass either `--optimized` or `--release`"),
        })
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Dev => "dev",
            Self::Optimized => "optimized",
            Self::Release => "release",
        }
    }

    /// Its directory below `target`.
    pub(crate) const fn directory(self) -> &'static str {
        match self {
            Self::Dev => "debug",
            other => other.name(),
        }
    }
}

/// Cargo for another project than this workspace.
pub(crate) fn foreign(places: &Places) -> Command {
    let mut command = Command::new("cargo");
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    if env::var_os("MALLOC_CONF").is_none() {
        command.env("MALLOC_CONF", MALLOC_CONF);
    }
    command
        .current_dir(&places.root)
        .env("CARGO_TERM_COLOR", "never")
        .env("CARGO_TERM_PROGRESS_WHEN", "always")
        .env("CARGO_TERM_PROGRESS_WIDTH", "100");
    command
}

/// Cargo without RocksDB, for commands that do not link it.
pub(crate) fn plain(places: &Places) -> Command {
    let mut command = foreign(places);
    command.env("CARGO_TARGET_DIR", &places.target);
    places.checkout.configure(&mut command);
    command
}

/// The output of `cargo metadata`. Downloads the crates if needed.
pub(crate) fn metadata(places: &Places) -> Result<Value> {
    read_metadata(places, None)
}

/// The same without the packages outside of the workspace, which is faster.
pub(crate) fn workspace_metadata(places: &Places) -> Result<Value> {
    read_metadata(places, Some("--no-deps"))
}

fn read_metadata(places: &Places, flag: Option<&str>) -> Result<Value> {
    let output = plain(places)
        .args(["metadata", "--locked", "--format-version", "1"])
        .args(flag)
        // It can download crates. With a width, cargo draws its progress bar into a log file too.
        .env("CARGO_TERM_PROGRESS_WHEN", "auto")
        .env_remove("CARGO_TERM_PROGRESS_WIDTH")
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo metadata")?;
    serde_json::from_slice(&output.stdout).context("cargo metadata failed")
}

/// Cargo with everything needed to compile the workspace. Installs missing packages and builds RocksDB first.
pub(crate) fn ready(places: &Places, need: Need) -> Result<Command> {
    let mut progress = Progress::start(places, "installing build requirements");
    install(places, "build", &mut progress)?;
    let library = rocksdb::ensure(places, need)?;
    let mut command = plain(places);
    command.env("ROCKSDB_STATIC", "1").env("ROCKSDB_LIB_DIR", library);
    Ok(command)
}

/// `cargo xtask rocksdb`.
pub(crate) fn print_rocksdb(places: &Places) -> Result<()> {
    ready(places, Need::Optimised)?;
    println!("{}", rocksdb::ensure(places, Need::Optimised)?.display());
    Ok(())
}

/// Runs `cargo build` with these arguments, separated by spaces.
pub(crate) fn build(places: &Places, title: &str, args: &str, profile: Profile) -> Result<()> {
    let (need, limit) = match profile {
        Profile::Dev => (Need::Any, LIMIT),
        Profile::Optimized | Profile::Release => (Need::Optimised, RELEASE_LIMIT),
    };
    let mut command = ready(places, need)?;
    command.args(["build", "--locked", "--profile", profile.name()]);
    command.args(args.split(' '));
    Progress::start(places, format!("building {title}")).finish("build", limit, &mut command)
}

/// Builds the server. Returns the path of the binary. Only a release has exactly the features that users get.
pub(crate) fn build_server(places: &Places, profile: Profile) -> Result<PathBuf> {
    let args = match profile {
        Profile::Release => "--package holdfast --bin holdfast",
        Profile::Dev | Profile::Optimized => "--workspace --bin holdfast",
    };
    build(places, "holdfast", args, profile)?;
    Ok(places.built("holdfast", profile))
}

/// Builds a release of the server whose panic messages name no directory of this machine. Returns the path of the binary.
pub(crate) fn build_for_others(places: &Places) -> Result<PathBuf> {
    let mut command = ready(places, Need::Optimised)?;
    command.args(["build", "--locked", "--release", "--package", "holdfast"]);
    command.arg(remap_option(places)?);
    Progress::start(places, "building holdfast").finish("build", RELEASE_LIMIT, &mut command)?;
    Ok(places.built("holdfast", Profile::Release))
}

/// Cargo's option for [`remap_flags`]. Unlike RUSTFLAGS, it adds to the flags in `.cargo/config.toml`.
pub(crate) fn remap_option(places: &Places) -> Result<String> {
    let flags = remap_flags(&metadata(places)?, &places.checkout.build);
    Ok(format!("--config=target.'cfg(all())'.rustflags={flags}"))
}

/// rustc's flags that rename the directories of dependencies and of generated code. Paths in the workspace are relative.
fn remap_flags(metadata: &Value, target: &Path) -> Value {
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let mut folders: BTreeSet<&Path> = packages
        .filter(|package| package["source"].is_string())
        .filter_map(|package| Path::new(package["manifest_path"].as_str()?).parent()?.parent())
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
        assert_eq!(remap_flags(&metadata, Path::new("/target")), json!(expected));
    }
}
