//! Runs Vault's external plugins: programs that serve gRPC through HashiCorp's `go-plugin`.
//!
//! This module starts, confines and stops their processes. [`backend`] speaks the protocol of secrets and auth plugins,
//! and [`crate::database::plugin`] that of database plugins.

pub mod backend;
mod callbacks;
mod file;
mod pool;
pub(crate) mod process;
pub mod redaction;
pub(crate) mod rpc;
mod sandbox;

pub use callbacks::BackendHost;
pub use file::CheckedFiles;
pub use pool::{PluginNode, PluginSettings, Plugins};

use serde::{Deserialize, Serialize};

/// A registered plugin. Has no `Debug`, because its environment may contain secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The name in the catalog.
    pub name: String,
    /// The version in the catalog; empty if it has none.
    pub version: String,
    /// The name of the file in the plugin directory.
    pub command: String,
    /// The checksum of the file, in lower-case hexadecimal.
    pub sha256: String,
    /// The arguments.
    pub args: Vec<String>,
    /// Environment variables, as `NAME=value`.
    pub env: Vec<String>,
    /// Differs after each registration and reload. A process of another revision is replaced.
    pub revision: String,
}

impl Program {
    /// Checks the command and the environment, without reading the file.
    pub fn check(&self) -> Result<(), (&'static str, &'static str)> {
        if ["", ".", ".."].contains(&self.command.as_str()) || self.command.contains(['/', '\0']) {
            let why = "must be the name of a file in the plugin directory, without a path";
            return Err(("command", why));
        }
        if self.args.iter().any(|argument| argument.contains('\0')) {
            return Err(("args", "must not contain a zero character"));
        }
        for entry in &self.env {
            let name = entry.split_once('=').map_or("", |(name, _)| name);
            if name.is_empty() || entry.contains('\0') {
                return Err(("env", "must have entries of the form NAME=value"));
            }
            // `LD_PRELOAD` and its like would run code that the checksum does not cover.
            let loads_code = name.starts_with("LD_") && name != "LD_LIBRARY_PATH";
            if loads_code || process::RESERVED.contains(&name) {
                let why = "must not set TMPDIR, a variable of the plugin protocol, or an LD_ variable other than LD_LIBRARY_PATH";
                return Err(("env", why));
            }
        }
        Ok(())
    }

    fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.env.iter().filter_map(|entry| entry.split_once('='))
    }

    /// The values in its environment that its errors must not contain.
    pub fn secrets(&self) -> Vec<&str> {
        self.variables().map(|(_, value)| value).filter(|value| redaction::is_long(value)).collect()
    }
}
