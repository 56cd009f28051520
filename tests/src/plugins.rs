//! External plugins for the clusters of the chaos harness and the benchmarks.

use crate::{Cluster, Http};
use anyhow::{Context as _, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use serde_json::json;
use std::path::Path;

/// The file of Vault's KV plugin, in the directory that `HOLDFAST_PLUGINS` names.
pub const KV_PLUGIN: &str = "vault-plugin-secrets-kv";

/// The SHA-256 checksum of a file, in hexadecimal.
///
/// # Errors
/// If the file cannot be read.
pub fn plugin_checksum(file: &Path) -> anyhow::Result<String> {
    let bytes = std::fs::read(file).with_context(|| format!("reading {}", file.display()))?;
    Ok(hex::encode(digest(&SHA256, &bytes)))
}

impl Cluster {
    /// Gives all nodes, which are not running yet, the plugins in one directory.
    pub fn share_plugin_directory(&mut self, directory: &Path) {
        let dir = self.dir().to_owned();
        for node in &mut self.nodes {
            node.variables.push(("HOLDFAST_PLUGINS_DIRECTORY".into(), directory.into()));
            // A node that is killed leaves the directories of its plugins behind.
            node.variables.push(("TMPDIR".into(), dir.clone().into()));
        }
    }
}

impl Http {
    /// Registers a secrets plugin under the name of its file.
    ///
    /// # Errors
    /// If the server refuses it.
    pub async fn register_plugin(&self, directory: &Path, name: &str) -> anyhow::Result<()> {
        let body = json!({ "command": name, "sha256": plugin_checksum(&directory.join(name))? });
        let path = format!("sys/plugins/catalog/secret/{name}");
        let answer = self.try_send("POST", &path, Some(body)).await?;
        ensure!(answer.status.is_success(), "registering {name}: {}", answer.text);
        Ok(())
    }
}
