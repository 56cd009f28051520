//! The directories that all commands use: the clone, the cache that all clones share, and cargo's target directory.
//!
//! Invariant: nothing is written into the clone. The cache can be deleted at any time and is then built again.

use std::env;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

/// The directories, determined once at start.
#[derive(Clone)]
pub(crate) struct Places {
    /// The root of the clone.
    pub(crate) root: PathBuf,
    /// `$HOLDFAST_CACHE`, else `$XDG_CACHE_HOME/holdfast`, else `~/.cache/holdfast`.
    pub(crate) cache: PathBuf,
    /// `$CARGO_TARGET_DIR`, else `target` in the cache.
    pub(crate) target: PathBuf,
}

/// The directory in an environment variable. An empty variable counts as unset.
pub(crate) fn folder(variable: &str) -> Option<PathBuf> {
    let value = env::var_os(variable).filter(|value| !value.is_empty());
    value.map(PathBuf::from)
}

impl Places {
    /// Determines the directories from the environment and creates the cache directory.
    pub(crate) fn find() -> Result<Self> {
        let package = folder("CARGO_MANIFEST_DIR").context("start this with `cargo xtask`")?;
        let root = package.parent().context("xtask has no parent directory")?;
        let cache = folder("HOLDFAST_CACHE")
            .or_else(|| Some(folder("XDG_CACHE_HOME")?.join("holdfast")))
            .or_else(|| Some(folder("HOME")?.join(".cache/holdfast")))
            .context("HOME is not set; set HOLDFAST_CACHE to a directory for build results")?;
        let cache = root.join(cache);
        fs::create_dir_all(&cache).with_context(|| format!("cannot create {}", cache.display()))?;
        let target = folder("CARGO_TARGET_DIR").unwrap_or_else(|| cache.join("target"));
        Ok(Self {
            target: root.join(target),
            root: root.to_owned(),
            cache,
        })
    }

    /// The path of a program built by cargo.
    pub(crate) fn built(&self, name: &str, release: bool) -> PathBuf {
        let profile = if release { "release" } else { "debug" };
        self.target.join(profile).join(name)
    }
}
