//! Where a node lets audit devices create files.
//!
//! A caller who could choose any place could append to programs or configurations. So a file must be
//! directly in a directory that the node's configuration names. Subdirectories do not count: they
//! could be links, or contain the node's own data.

use crate::settings::Entry;
use holdfast_contract::Refusal;
use std::path::{Path, PathBuf};

/// The directories of a node.
#[derive(Default)]
pub(crate) struct Directories {
    /// `audit.directory`.
    pub(crate) own: Option<PathBuf>,
    /// `audit.allowed_directories`.
    pub(crate) more: Vec<PathBuf>,
}

impl Directories {
    fn allows(&self, file: &Path) -> bool {
        let is_parent = |directory: &PathBuf| {
            std::path::absolute(directory).is_ok_and(|directory| file.parent() == Some(&directory))
        };
        self.own.iter().chain(&self.more).any(is_parent)
    }

    /// Checks the path of a new device.
    pub(crate) fn admit(&self, entry: &Entry) -> Result<(), Refusal> {
        if entry.absolute_path().is_none_or(|file| self.allows(file)) {
            return Ok(());
        }
        Err(Refusal::field(
            "options",
            "the file is not directly in a directory that this node allows, which Vault does not require; add its directory to `audit.allowed_directories` in the configuration of each node and restart it, or give only a file name",
        ))
    }

    /// The path of a device's file or socket, absolute or relative to the audit directory. A node
    /// that does not allow the path keeps the records itself: without a device it could not serve.
    pub(crate) fn place(&self, entry: &Entry, given: &str) -> String {
        if self.admit(entry).is_ok() { given.to_owned() } else { format!("{}.log", entry.accessor) }
    }
}
