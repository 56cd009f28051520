//! The packages of the workspace, and how to select one of them without changing the features of its dependencies.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::cargo;
use crate::places::Places;

/// What kind of code a target is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TargetKind {
    Library,
    Program,
    /// A directory or a file in `tests/`.
    Integration,
}

/// A target that has tests.
#[derive(Clone, Debug)]
pub(crate) struct TestTarget {
    pub(crate) kind: TargetKind,
    pub(crate) name: String,
}

#[derive(Debug)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    pub(crate) test_targets: Vec<TestTarget>,
    has_library: bool,
    /// Its dependencies, also those of its tests.
    dependencies: Vec<String>,
    /// Those that are not only for tests.
    linked: Vec<String>,
}

pub(crate) struct Workspace {
    pub(crate) packages: Vec<Package>,
}

impl TargetKind {
    /// The kind of a target in cargo's JSON. Examples, benchmarks and build scripts have none.
    pub(crate) fn of(target: &Value) -> Option<Self> {
        match target["kind"][0].as_str()? {
            "lib" | "cdylib" | "proc-macro" => Some(Self::Library),
            "bin" => Some(Self::Program),
            "test" => Some(Self::Integration),
            _ => None,
        }
    }
}

impl Package {
    fn parse(package: &Value) -> Option<Self> {
        let targets = package["targets"].as_array()?;
        let tested = targets.iter().filter(|target| target["test"] == true);
        let dependencies = package["dependencies"].as_array()?;
        let name = |of: &Value| of["name"].as_str().map(str::to_owned);
        let linked = dependencies.iter().filter(|it| it["kind"] != "dev");
        Some(Self {
            name: name(package)?,
            directory: PathBuf::from(
                package["manifest_path"].as_str()?.strip_suffix("/Cargo.toml")?,
            ),
            test_targets: tested
                .filter_map(|target| {
                    let (kind, name) = (TargetKind::of(target)?, name(target)?);
                    Some(TestTarget { kind, name })
                })
                .collect(),
            has_library: (targets.iter()).any(|it| TargetKind::of(it) == Some(TargetKind::Library)),
            dependencies: dependencies.iter().filter_map(name).collect(),
            linked: linked.filter_map(name).collect(),
        })
    }

    /// Its name without `holdfast-`.
    pub(crate) fn short_name(&self) -> &str {
        self.name.strip_prefix("holdfast-").unwrap_or(&self.name)
    }

    /// Whether it or its tests depend on this package directly.
    pub(crate) fn depends_on(&self, package: &str) -> bool {
        self.dependencies.iter().any(|name| name == package)
    }
}

impl Workspace {
    pub(crate) fn read(places: &Places) -> Result<Self> {
        Self::parse(&cargo::workspace_metadata(places)?).context("cargo metadata lacks a field")
    }

    pub(crate) fn parse(metadata: &Value) -> Option<Self> {
        let packages =
            metadata["packages"].as_array()?.iter().map(Package::parse).collect::<Option<_>>()?;
        Some(Self { packages })
    }

    /// Cargo's arguments that select these packages, and all those without a library, separated by spaces. With
    /// `--lib`, only the former are built. The others add the features of the whole workspace; see `tests/features`.
    pub(crate) fn select(&self, packages: &[&str]) -> String {
        let selected = |it: &&Package| !it.has_library || packages.contains(&&*it.name);
        let selected = self.packages.iter().filter(selected);
        let flags: Vec<String> = selected.map(|it| format!("--package={}", it.name)).collect();
        flags.join(" ")
    }

    /// Whether the tests of a package link this crate, which a package of the workspace depends on.
    pub(crate) fn tests_link(&self, package: &Package, wanted: &str) -> bool {
        let mut found: Vec<&String> = package.dependencies.iter().collect();
        let mut next = 0;
        while let Some(&name) = found.get(next) {
            next += 1;
            let member = self.packages.iter().find(|it| it.name == *name);
            for linked in member.into_iter().flat_map(|it| &it.linked) {
                if !found.contains(&linked) {
                    found.push(linked);
                }
            }
        }
        found.iter().any(|name| *name == wanted)
    }
}
