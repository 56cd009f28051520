//! A sealed development cluster that does not outlive its drill.
//!
//! `holdfast dev --drill` kills its nodes and deletes their files when its standard input closes, so also after `kill -9` of
//! this process. What a power loss leaves is encrypted, and the next drill deletes it.

use anyhow::{Context, bail};
use holdfast_client::Client;
use serde::{Deserialize, de::DeserializeOwned};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const PREFIX: &str = "holdfast-drill-";
/// Created after its directory is locked.
const OUTPUT: &str = "output";
/// Begins a line of [`OUTPUT`] before the directory has other content, as proof that a drill owns it. Drills of 0.3.0
/// have it from `holdfast dev`.
const MARK: &str = "Holdfast development cluster:";
const POLL_PERIOD: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
pub(super) struct ThrowawayNode {
    pub(super) api_addr: String,
    pub(super) pid: i32,
    pub(super) data_dir: PathBuf,
}

impl ThrowawayNode {
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::builder().addr(&self.api_addr).build()?)
    }
}

pub(super) struct Throwaway {
    dev: Child,
    dir: TempDir,
    _lock: File,
}

impl Throwaway {
    /// Starts `N` nodes, and waits for a leader. They are not initialized.
    pub(super) async fn start<const N: usize>(
        program: &Path,
        drill: &str,
    ) -> anyhow::Result<(Self, [ThrowawayNode; N])>
    where
        [ThrowawayNode; N]: DeserializeOwned,
    {
        remove_leftovers(&std::env::temp_dir())
            .context("cannot delete what earlier drills left in TMPDIR")?;
        let dir = holdfast_os::runtime_dir(&std::env::temp_dir(), PREFIX)?;
        let lock = File::open(&dir)?;
        lock.lock()?;
        let mut output = File::create_new(dir.path().join(OUTPUT))?;
        writeln!(output, "{MARK}")?;
        output.sync_all()?;
        let state_file = dir.path().join("state.json");
        let dev = Command::new(program)
            .args(["dev", "--sealed", "--listen=127.0.0.1:0", "--drill", drill])
            .args(["--nodes", &N.to_string(), "--state-file"])
            .arg(&state_file)
            // The nodes get none of the user's tokens, cloud credentials and settings.
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"))
            .env("TMPDIR", dir.path())
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()?;
        let mut cluster = Self { dev, dir, _lock: lock };
        let mut state: serde_json::Value = cluster.await_file(&state_file).await?;
        let nodes: [ThrowawayNode; N] = serde_json::from_value(state["nodes"].take())?;
        let first = nodes[0].client()?;
        while first.sys().leader().await?.leader_address.is_empty() {
            cluster.pause().await?;
        }
        Ok((cluster, nodes))
    }

    /// Waits between two checks of a condition. Fails if all nodes have exited.
    pub(super) async fn pause(&mut self) -> anyhow::Result<()> {
        tokio::time::sleep(POLL_PERIOD).await;
        if self.dev.try_wait()?.is_some() {
            let output = fs::read_to_string(self.dir.path().join(OUTPUT))?;
            bail!("the throwaway nodes have exited: {}", output.trim());
        }
        Ok(())
    }

    pub(super) async fn await_file<T: DeserializeOwned>(
        &mut self,
        file: &Path,
    ) -> anyhow::Result<T> {
        while !file.exists() {
            self.pause().await?;
        }
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }
}

impl Drop for Throwaway {
    fn drop(&mut self) {
        // This closes its standard input.
        drop(self.dev.wait());
    }
}

/// Deletes this user's directories whose drill no longer runs.
fn remove_leftovers(parent: &Path) -> std::io::Result<()> {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && (entry.metadata()).is_ok_and(|it| it.is_dir() && it.uid() == user)
            && fs::read_to_string(entry.path().join(OUTPUT))
                .is_ok_and(|text| text.lines().any(|line| line.starts_with(MARK)))
            && let Ok(dir) = File::open(entry.path())
            && dir.try_lock().is_ok()
        {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_marked_leftovers_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let dir = holdfast_os::runtime_dir(parent.path(), PREFIX).unwrap();
        for (output, stays) in [("my notes", true), (MARK, false)] {
            fs::write(dir.path().join(OUTPUT), output).unwrap();
            remove_leftovers(parent.path()).unwrap();
            assert_eq!(dir.path().exists(), stays);
        }
    }
}
