//! Checks the resolved graph of dependencies.

use std::collections::BTreeSet;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use crate::cargo;
use crate::places::Places;
use crate::workspace::Workspace;

/// Packages for clients, and what they must not link, not even indirectly.
const CLIENTS: [&str; 2] = ["holdfast-cli", "holdfast-client"];
const SERVER_ONLY: [&str; 3] = ["librocksdb-sys", "openraft", "rocksdb"];

pub(super) fn check(places: &Places) -> Result<Vec<String>> {
    let mut errors = Vec::new();
    for client in CLIENTS {
        let linked = tree(places, &format!("--edges=no-dev --package={client}"))?;
        let names = linked.iter().filter_map(|line| line.split(' ').next());
        let is_banned = |name: &&str| {
            SERVER_ONLY.contains(name) || (client, *name) == ("holdfast-client", "tokio-postgres")
        };
        errors.extend(names.filter(is_banned).map(|name| {
            format!("{client} must not link {name}; see `cargo tree -p {client} -i {name}`")
        }));
    }
    let selected = tree(places, &Workspace::read(places)?.select(&["holdfast-features"]))?;
    for differing in tree(places, "--workspace")?.difference(&selected) {
        errors.push(format!(
            "tests/features/Cargo.toml: add the dependency that brings {differing}, or a build of one crate would \
             compile it a second time"
        ));
    }
    Ok(errors)
}

/// The packages that a build uses, each with its version and features.
fn tree(places: &Places, args: &str) -> Result<BTreeSet<String>> {
    let output = cargo::plain(places)
        .args(["tree", "--locked", "--quiet", "--prefix=none", "--format={p} [{f}]"])
        .args(args.split(' '))
        .env("CARGO_TERM_PROGRESS_WHEN", "auto")
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo tree")?;
    ensure!(output.status.success(), "`cargo tree {args}` failed");
    let text = String::from_utf8(output.stdout)?;
    Ok(text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}
