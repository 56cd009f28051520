//! `cargo xtask build`, which builds the server, and `cargo xtask up`, which also runs a dev cluster.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::{env, fs};

use anyhow::{Context, Result};

use crate::args::Args;
use crate::cargo::{self, Profile};
use crate::places::{Places, folder};
use crate::{checkout, child};

/// Builds the server, and returns its path. For scripts outside of any checkout, a link in the cache points to the
/// server that was built last.
pub(crate) fn build(places: &Places, profile: Profile) -> Result<PathBuf> {
    let binary = cargo::build_server(places, profile)?;
    let links = places.cache.join(match profile {
        Profile::Dev => "target/debug",
        Profile::Optimized | Profile::Release => "target/release",
    });
    let link = links.join("holdfast");
    checkout::remove(&link)?;
    let linked = fs::create_dir_all(&links).and_then(|()| symlink(&binary, &link));
    linked.with_context(|| format!("cannot create {}", link.display()))?;
    Ok(binary)
}

/// Builds the server and becomes `holdfast dev`, with a cluster that stays for the next time.
pub(crate) fn run(places: &Places, args: Args) -> Result<ExitCode> {
    let binary = build(places, Profile::Dev)?;
    let state = folder("XDG_STATE_HOME").or_else(|| Some(env::home_dir()?.join(".local/state")));
    let state = state.context("HOME is not set")?.join("holdfast/dev");
    let mut dev = Command::new(binary);
    dev.args(["dev", "--nodes", "3", "--data-dir"]).arg(state);
    child::exec(dev.args(args.rest()))
}
