//! Runs the shell session in `vault_link.txt` against a cluster, with links named `vault` and `bao`.
#![expect(clippy::unwrap_used, reason = "a test that cannot set up its cluster should stop there")]

use serde_json::Value as Json;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const SESSION: &str = include_str!("vault_link.txt");

/// Its nodes exit with it.
struct Cluster(Child);

impl Drop for Cluster {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn shell(home: &Path, line: &str) -> Command {
    let path = format!("{}:{}", home.display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(home).env_clear();
    shell.env("HOME", home).env("TMPDIR", home).env("PATH", path);
    shell.stdin(Stdio::null());
    shell
}

/// Whether a text matches a pattern in which `*` stands for any part of a line.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(first).is_some_and(|text| {
        let mut ends = 0..=text.find('\n').unwrap_or(text.len());
        ends.any(|end| text.get(end..).is_some_and(|text| matches(rest, text)))
    })
}

#[test]
fn scripts_for_vault_run_unchanged() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    for name in ["holdfast", "vault", "bao"] {
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_holdfast"), home.join(name)).unwrap();
    }
    let start =
        "exec vault server -dev-tls -dev-listen-address=127.0.0.1:0 -sealed -state-file state";
    let mut cluster = Cluster(shell(home, start).stdout(Stdio::piped()).spawn().unwrap());
    let mut summary = BufReader::new(cluster.0.stdout.take().unwrap()).lines();
    assert!(summary.any(|line| line.unwrap().contains("Press Ctrl-C")));
    let state: Json = serde_json::from_slice(&std::fs::read(home.join("state")).unwrap()).unwrap();
    std::fs::create_dir_all(home.join("cas/more")).unwrap();
    std::fs::write(home.join("cas/more/ca"), state["ca_cert"].as_str().unwrap()).unwrap();

    let mut differences = String::new();
    for step in SESSION.split("\n$ ").skip(1) {
        let mut lines = step.lines();
        let line = lines.next().unwrap();
        let expected: Vec<_> = lines.filter(|line| !line.starts_with('#')).collect();
        let output = shell(home, line)
            .env("VAULT_ADDR", state["nodes"][0]["api_addr"].as_str().unwrap())
            .env("VAULT_CAPATH", "cas")
            .output()
            .unwrap();
        let mut printed = String::from_utf8(output.stdout).unwrap();
        if !output.status.success() {
            printed += &format!("[{}]", output.status.code().unwrap());
        }
        if !matches(expected.join("\n").trim_end(), printed.trim_end()) {
            let errors = String::from_utf8_lossy(&output.stderr);
            differences += &format!("$ {line}\n{printed}\n{errors}\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn dev_server_takes_vaults_flags_and_is_ready_at_its_first_response() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_holdfast"), home.join("vault")).unwrap();
    let script = include_str!("vault_dev.sh");
    let output = shell(home, script).output().unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{trace}");
}
