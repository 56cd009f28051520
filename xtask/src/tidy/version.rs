//! Checks that a version without `-dev` names one commit, and that the chart, manifests and manual agree with it.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::git::git;

const CHART: &str = "cluster-config/helm/Chart.yaml";
/// The version in the name of an image or a package.
const ARTIFACT: &str = r"holdfast[:_][0-9]+\.[0-9]+\.[0-9]+(-[a-z]+(\.?[0-9]+)?)?";

pub(crate) fn check(root: &Path, version: &str) -> Result<()> {
    let grep = |args: &[&str]| {
        git(root, &[&["grep", "-InoE"], args].concat())
            .with_context(|| format!("cannot find `{}`", args[0]))
    };
    let chart = grep(&["^(version|appVersion):.*", "--", CHART])?;
    let artifacts = grep(&[ARTIFACT, "--", "README.md", "cluster-config", "docs"])?;
    let stale: Vec<&str> = (chart.lines().chain(artifacts.lines()))
        .filter(|line| line.rsplit([' ', ':', '_']).next() != Some(version))
        .collect();
    ensure!(
        stale.is_empty(),
        "change the version to {version} in these places:\n{}",
        stale.join("\n")
    );
    if version.ends_with("-dev") {
        return Ok(());
    }
    let line = format!("-G^version = \"{}\"", version.replace('.', r"\."));
    let log = ["log", "-m", "-s", "--format=%H", &line, "--", "Cargo.toml"];
    let (commits, head) = (git(root, &log)?, git(root, &["rev-parse", "HEAD"])?);
    let first = commits.lines().next_back().unwrap_or(&head);
    ensure!(
        first == head,
        "{version} already names commit {first:.8}; set the next `-dev` version, or make that commit the last one if it is unpublished"
    );
    Ok(())
}
