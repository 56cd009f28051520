//! Runs the CLI in a directory with key files.

use holdfast_tests::{binary, until};
use serde_json::Value as Json;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

#[derive(Clone)]
pub(crate) struct Terminal {
    pub(crate) home: PathBuf,
    pub(crate) address: String,
    pub(crate) token: String,
    pub(crate) ca: Option<PathBuf>,
    /// The variables that replace its clock.
    pub(crate) clock: Vec<(OsString, OsString)>,
}

impl Terminal {
    pub(crate) fn new(home: &Path, address: &str, token: &str) -> Self {
        Self {
            home: home.to_owned(),
            address: address.to_owned(),
            token: token.to_owned(),
            ca: None,
            clock: Vec::new(),
        }
    }

    /// Standard output, or after a failure the command and both streams.
    pub(crate) async fn attempt(&self, line: &str) -> Result<String, String> {
        let output = Command::new(binary())
            .args(line.split_whitespace())
            .current_dir(&self.home)
            .env_clear()
            .envs(self.clock.clone())
            .env("HOME", &self.home)
            .env("HOLDFAST_ADDR", &self.address)
            .env("HOLDFAST_TOKEN", &self.token)
            .envs(self.ca.iter().map(|ca| ("HOLDFAST_CACERT", ca)))
            .stdin(std::process::Stdio::null())
            .output()
            .await
            .unwrap();
        let [out, errors] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        if output.status.success() { Ok(out) } else { Err(format!("{line}: {out}{errors}")) }
    }

    pub(crate) async fn run(&self, line: &str) -> String {
        self.attempt(line).await.unwrap()
    }

    pub(crate) async fn json(&self, line: &str) -> Json {
        serde_json::from_str(&self.run(&format!("{line} --json")).await).unwrap()
    }

    pub(crate) async fn insist(&self, line: &str) -> String {
        until(line, Duration::from_mins(1), || self.attempt(line)).await
    }

    pub(crate) async fn fails(&self, line: &str, expected: &str) {
        let text = self.attempt(line).await.unwrap_err();
        assert!(text[line.len()..].contains(expected), "{text}");
    }

    /// Returns the flag that names the new holder.
    pub(crate) async fn enroll(&self, name: &str) -> String {
        format!(
            "--holder {}",
            self.run(&format!("ceremony enroll --name {name} --out {name}")).await
        )
    }
}
