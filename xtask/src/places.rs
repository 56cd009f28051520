//! The directories that all commands use.
//!
//! Invariant: in the checkout, only `target` is written. It and the cache can be deleted at any time.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::cargo::Profile;
use crate::checkout::Checkout;

/// The directories, determined once at start.
#[derive(Clone)]
pub(crate) struct Places {
    /// The root of the source tree.
    pub(crate) root: PathBuf,
    /// `$HOLDFAST_CACHE`, else `$XDG_CACHE_HOME/holdfast`, else `~/.cache/holdfast`.
    pub(crate) cache: PathBuf,
    /// `target` in the checkout: its programs, logs and reports.
    pub(crate) target: PathBuf,
    /// Its part of cargo's build directory, which is `$CARGO_TARGET_DIR`, else `build` in the cache.
    pub(crate) checkout: Checkout,
}

/// The directory in an environment variable. An empty variable counts as unset.
pub(crate) fn folder(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

impl Places {
    /// Determines the directories from the environment.
    pub(crate) fn find() -> Result<Self> {
        let package = folder("CARGO_MANIFEST_DIR").context("start this with `cargo xtask`")?;
        let root = package.parent().context("xtask has no parent directory")?;
        let cache = folder("HOLDFAST_CACHE")
            .or_else(|| Some(folder("XDG_CACHE_HOME")?.join("holdfast")))
            .or_else(|| Some(folder("HOME")?.join(".cache/holdfast")))
            .context("HOME is not set; set HOLDFAST_CACHE to a directory for build results")?;
        let cache = root.join(cache);
        let build = folder("CARGO_TARGET_DIR").unwrap_or_else(|| cache.join("build"));
        Self::open(root, &cache, &root.join(build))
    }

    /// Creates the cache, and registers the checkout in the build directory.
    pub(crate) fn open(root: &Path, cache: &Path, build: &Path) -> Result<Self> {
        fs::create_dir_all(cache).with_context(|| format!("cannot create {}", cache.display()))?;
        Ok(Self {
            root: root.to_owned(),
            cache: cache.to_owned(),
            target: root.join("target"),
            checkout: Checkout::open(root, build)?,
        })
    }

    /// The path of a program built by cargo.
    pub(crate) fn built(&self, name: &str, profile: Profile) -> PathBuf {
        self.target.join(profile.directory()).join(name)
    }
}
