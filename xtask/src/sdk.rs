//! Builds the SDK as its users get it: outside the workspace, and so without its features and compiler flags.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo;
use crate::child::Progress;
use crate::git::git;
use crate::install::install;
use crate::places::Places;

/// Names the built application for tests.
pub(crate) const VARIABLE: &str = "HOLDFAST_SDK_APP";

const MANIFEST: &str = r#"[package]
name = "shop"
edition = "2024"

[workspace]

[dependencies]
deadpool = "0.12"
holdfast-client = { git = "file://REPOSITORY" }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
tokio-postgres = "0.7"
"#;

/// Builds the example `shop` with a git dependency on a commit of the working tree. Returns the program.
pub(crate) fn application(places: &Places, progress: &mut Progress) -> Result<String> {
    let home = places.cache.join("sdk");
    let (repository, shop) = (home.join("holdfast.git"), home.join("shop"));
    fs::create_dir_all(shop.join("src"))?;
    let lock = fs::File::create(home.join("lock"))?;
    lock.lock()?;
    for step in [
        "init -q",
        "read-tree --empty",
        "add Cargo.toml crates/holdfast-client",
        "commit -q --allow-empty -m snapshot",
    ] {
        let mut git = Command::new("git");
        git.current_dir(&places.root)
            .env("GIT_DIR", &repository)
            .env("GIT_WORK_TREE", &places.root);
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").env_remove("GIT_INDEX_FILE");
        git.args(["-c", "user.name=xtask", "-c", "user.email=xtask@localhost"]);
        progress.run("sdk-git", cargo::LIMIT, git.args(step.split(' ')))?.require_success()?;
    }
    fs::write(
        shop.join("Cargo.toml"),
        MANIFEST.replace("REPOSITORY", &repository.to_string_lossy()),
    )?;
    fs::copy(places.root.join("Cargo.lock"), shop.join("Cargo.lock"))?;
    fs::copy(
        places.root.join("crates/holdfast-client/examples/shop.rs"),
        shop.join("src/main.rs"),
    )?;
    progress
        .run("sdk-shop", cargo::LIMIT, outside(places, &shop).arg("build"))?
        .require_success()?;
    Ok(home.join("target/debug/shop").to_string_lossy().into_owned())
}

/// Checks that `cargo run -p holdfast-client --example`, which includes the dev-dependencies, parses JSON as an application does.
pub(crate) fn check_example_features(places: &Places, progress: &mut Progress) -> Result<()> {
    let mut command = cargo::foreign(places);
    let tree = "tree --locked -p holdfast-client --invert serde_json --depth 0 --format {f}";
    let features = progress.output("sdk-features", cargo::LIMIT, command.args(tree.split(' ')))?;
    ensure!(
        !features.contains("arbitrary_precision"),
        "holdfast-client's dependencies enable `arbitrary_precision` of serde_json, with which the example `shop` cannot parse a price"
    );
    Ok(())
}

/// Checks the files of the crate's package, and builds the crate from it.
pub(crate) fn check_package(places: &Places, progress: &mut Progress) -> Result<()> {
    let sdk = places.root.join("crates/holdfast-client");
    let mut package = |flag: Option<&str>| {
        let mut command = outside(places, &places.cache);
        command.args(["package", "--locked", "--allow-dirty", "--manifest-path"]);
        command.arg(sdk.join("Cargo.toml")).args(flag);
        progress.output("sdk-package", cargo::LIMIT, &mut command)
    };
    ensure!(
        package(Some("--list"))?.lines().any(|it| it == "LICENSE")
            && fs::read(sdk.join("LICENSE"))? == fs::read(places.root.join("LICENSE"))?,
        "the SDK's package lacks the repository's LICENSE; copy it to crates/holdfast-client"
    );
    package(None).map(drop)
}

/// `cargo xtask semver`: checks that the SDK still has the API of the last release.
pub(crate) fn semver(places: &Places) -> Result<()> {
    let baseline = include_str!("../last-release").trim();
    Progress::step(places, "semver", |progress| {
        git(&places.root, &["cat-file", "-e", baseline])
            .context("this clone lacks the last release; run `git fetch --unshallow`")?;
        let mut command = Command::new(install(places, "cargo-semver-checks", progress)?);
        command
            .args(["semver-checks", "--package", "holdfast-client"])
            .args(["--all-features", "--color=never", "--baseline-rev", baseline])
            // Otherwise, a step such as 0.3 to 0.4 counts as major, and every check is skipped.
            .args(["--release-type", "minor"])
            .current_dir(&places.root)
            .env("CARGO_TARGET_DIR", &places.target)
            // Both versions share their compiled dependencies.
            .env("CARGO_BUILD_BUILD_DIR", places.target.join("semver-build"));
        progress.run("semver", cargo::LIMIT, &mut command)?.require_success()?;
        Ok(format!("compatible with {baseline}"))
    })
}

fn outside(places: &Places, directory: &Path) -> Command {
    let (mut command, target) = (cargo::foreign(places), places.cache.join("sdk/target"));
    command
        .current_dir(directory)
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_BUILD_BUILD_DIR", &target);
    command.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
    command
}
