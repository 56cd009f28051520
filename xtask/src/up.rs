//! `cargo xtask build`, which builds the server, and `cargo xtask up`, which also runs a dev cluster.

use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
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
    let state = folder("XDG_STATE_HOME")
        .or_else(|| Some(env::home_dir()?.join(".local/state")))
        .context("HOME is not set")?
        .join("holdfast/dev");
    let given = args.rest();
    child::exec(Command::new(binary).arg("dev").args(default_flags(&given, &state)).args(given))
}

/// The flags of `holdfast dev` that the user has left out. An existing cluster keeps its number of nodes.
fn default_flags(given: &[String], state: &Path) -> Vec<OsString> {
    let value = |flag: &str| {
        let words = given.iter().flat_map(|word| match word.split_once('=') {
            Some((name, value)) if name == flag => vec![name, value],
            _ => vec![word.as_str()],
        });
        words.skip_while(|word| *word != flag).nth(1)
    };
    let mut flags = Vec::new();
    let chosen = value("--data-dir").map(Path::new);
    if chosen.is_none() {
        flags.extend(["--data-dir".into(), state.into()]);
    }
    if value("--nodes").is_none() && !chosen.unwrap_or(state).join("dev.json").exists() {
        flags.extend(["--nodes".into(), "3".into()]);
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_the_user_replace_the_defaults() {
        let home = tempfile::tempdir().unwrap();
        let state = home.path().to_str().unwrap();
        let flags = |line: &str| {
            let given: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            default_flags(&given, home.path())
        };
        assert_eq!(flags("--tls"), ["--data-dir", state, "--nodes", "3"]);
        assert_eq!(flags("--nodes 1"), ["--data-dir", state]);
        assert!(flags("--data-dir other --nodes=5").is_empty());
        fs::write(home.path().join("dev.json"), "{}").unwrap();
        assert_eq!(flags(""), ["--data-dir", state]);
        assert_eq!(flags("--data-dir=other"), ["--nodes", "3"]);
    }
}
