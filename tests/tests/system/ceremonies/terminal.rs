//! Runs the CLI in a directory with key files.

use holdfast_tests::{binary, until};
use serde_json::Value as Json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

#[derive(Clone)]
pub(super) struct Terminal {
    pub(super) home: PathBuf,
    pub(super) address: String,
    pub(super) token: String,
    pub(super) ca: Option<PathBuf>,
}

impl Terminal {
    pub(super) fn new(home: &Path, address: &str, token: &str) -> Self {
        Self {
            home: home.to_owned(),
            address: address.to_owned(),
            token: token.to_owned(),
            ca: None,
        }
    }

    /// Standard output, or after a failure the command and both streams.
    pub(super) async fn attempt(&self, line: &str) -> Result<String, String> {
        let output = Command::new(binary())
            .args(line.split_whitespace())
            .current_dir(&self.home)
            .env_clear()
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
        if output.status.success() {
            Ok(out)
        } else {
            Err(format!("{line}: {out}{errors}"))
        }
    }

    pub(super) async fn run(&self, line: &str) -> String {
        self.attempt(line).await.unwrap()
    }

    pub(super) async fn json(&self, line: &str) -> Json {
        serde_json::from_str(&self.run(&format!("{line} --json")).await).unwrap()
    }

    pub(super) async fn insist(&self, line: &str) -> String {
        until(line, Duration::from_mins(1), || self.attempt(line)).await
    }

    pub(super) async fn fails(&self, line: &str, expected: &str) {
        let text = self.attempt(line).await.unwrap_err();
        assert!(text[line.len()..].contains(expected), "{text}");
    }

    /// Returns the flag that names the new holder.
    pub(super) async fn enroll(&self, name: &str) -> String {
        format!(
            "--holder {}",
            self.run(&format!("ceremony enroll --name {name} --out {name}"))
                .await
        )
    }
}
