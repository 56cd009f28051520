//! `cargo xtask up`: runs a dev cluster.

use std::env;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use crate::args::Args;
use crate::places::{Places, folder};
use crate::{cargo, child};

/// Builds the server and becomes `holdfast dev`, with a cluster that stays for the next time.
pub(crate) fn run(places: &Places, args: Args) -> Result<ExitCode> {
    let binary = cargo::build_server_quickly(places)?;
    let state = folder("XDG_STATE_HOME").or_else(|| Some(env::home_dir()?.join(".local/state")));
    let state = state.context("HOME is not set")?.join("holdfast/dev");
    let mut dev = Command::new(binary);
    dev.args(["dev", "--nodes", "3", "--data-dir"]).arg(state);
    child::exec(dev.args(args.rest()))
}
