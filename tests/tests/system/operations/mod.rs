//! What operators diagnose and configure a node with: its log, `monitor`, `debug`, environment variables and
//! `server --check`.

mod open_files;
mod together;

use crate::members::Machine;
use holdfast_tests::{Cluster, Process, binary, client_program, eventually};
use serde_json::{Value, json};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const CANARY: &str = "canary-of-a-secret-value";
const READS_LOG: &str = r#"path "sys/monitor" { capabilities = ["read"] }"#;

/// Waits until a file has a line with all of these texts.
async fn line_in(file: &Path, texts: &[&str]) {
    let has_all = |line: &str| texts.iter().all(|text| line.contains(text));
    let is_there = || fs::read_to_string(file).unwrap_or_default().lines().any(has_all);
    eventually(&format!("{texts:?} in {}", file.display()), async || is_there()).await;
}

fn client(program: &Path, cluster: &Cluster, id: usize, token: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().current_dir(cluster.dir());
    command.env("HOME", cluster.dir());
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.env("CHECKPOINT_DISABLE", "1");
    command.env("VAULT_ADDR", &cluster.nodes[id - 1].api);
    command.env("VAULT_TOKEN", token);
    command
}

/// Starts a command. Returns it with the file of its output.
fn start(mut command: Command, cluster: &Cluster, name: &str) -> (Process, PathBuf) {
    let output = cluster.dir().join(name);
    command.stdout(File::create(&output).unwrap());
    let process = Process::start(command, &output.with_extension("errors"));
    (process, output)
}

/// Runs `monitor` against node 1, and waits until its stream is open.
async fn monitor(program: &Path, cluster: &Cluster, token: &str, name: &str) -> (Process, PathBuf) {
    let mut command = client(program, cluster, 1, token);
    command.args(["monitor", "-log-level=TRACE"]);
    let (process, output) = start(command, cluster, name);
    line_in(&output, &["[INFO]", "log stream opened"]).await;
    (process, output)
}

async fn token(cluster: &Cluster, name: &str, policy: &str, ttl: &str) -> String {
    let root = cluster.root(1);
    root.write_policy(name, policy).await;
    root.create_token(json!({ "policies": [name], "ttl": ttl })).await
}

fn report(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

#[tokio::test]
async fn elections_and_a_lost_quorum_are_logged_with_term_and_reason() {
    let mut cluster = Cluster::ready(3).await;
    let logs: Vec<PathBuf> = cluster.nodes.iter().map(|node| node.log.clone()).collect();
    for log in &logs {
        line_in(log, &["raft role changed", "term=", "\"start\""]).await;
    }
    let first = cluster.leader().await;
    cluster.root(first).post("sys/step-down", json!({})).await.expect(204);
    let transfer = "reason=\"leadership transfer\"";
    line_in(&logs[first - 1], &["raft role changed", "\"follower\"", transfer]).await;
    let second = cluster.leader().await;
    line_in(&logs[second - 1], &["new leader elected", "role=\"leader\"", transfer]).await;

    cluster.node(second).kill();
    let third = cluster.leader().await;
    let status = cluster.http(third).get("sys/leader").await.body;
    let elected = format!("term={} leader={third} ", status["raft_term"]);
    line_in(&logs[third - 1], &["raft role changed", &elected, "election won"]).await;
    line_in(&logs[third - 1], &["new leader elected", &elected, "election timeout"]).await;
    let follower = cluster.followers().await[0];
    line_in(&logs[follower - 1], &["new leader elected", &elected]).await;

    cluster.node(follower).kill();
    line_in(&logs[third - 1], &["WARN", "no quorum", "role=\"leader\""]).await;
    let mut debug = client(&binary(), &cluster, third, &cluster.keys.root_token);
    let output = debug.args(["debug", "--duration=2s", "--json"]).output().unwrap();
    assert_eq!(report(&output)["errors"], json!([]), "without a quorum");
    cluster.start(follower).await;
    line_in(&logs[third - 1], &["quorum restored"]).await;
}

#[tokio::test]
async fn log_stream_ends_with_its_token_its_permission_and_the_seal() {
    let cluster = Cluster::ready(1).await;
    let (root, program) = (cluster.root(1), binary());
    root.enable_audit("audit.log").await;
    let mut streams = Vec::new();
    for (name, ttl) in [("expired", "8s"), ("revoked", "1h"), ("denied", "1h"), ("sealed", "1h")] {
        let token = token(&cluster, name, READS_LOG, ttl).await;
        streams.push(monitor(&program, &cluster, &token, name).await);
        if name == "revoked" {
            root.post("auth/token/revoke", json!({ "token": token })).await.expect(204);
        }
    }
    line_in(&cluster.nodes[0].data.join("audit/audit.log"), &["sys/monitor"]).await;
    root.delete("sys/policies/acl/denied").await.expect(204);
    let reasons = ["has expired", "was revoked", "may no longer read"];
    for ((process, output), reason) in streams.iter_mut().zip(reasons) {
        line_in(output, &["log stream ended", reason]).await;
        assert_eq!(process.exit_code().await, Some(2), "{reason}");
    }
    root.post("sys/seal", json!({})).await.expect(204);
    line_in(&streams[3].1, &["log stream ended", "is sealed"]).await;
}

#[tokio::test]
async fn vault_monitor_shows_the_shutdown_and_does_not_delay_it() {
    let Some(programs) = client_program("HOLDFAST_VAULT") else {
        return;
    };
    let mut cluster = Cluster::ready(1).await;
    let token = token(&cluster, "log", READS_LOG, "1h").await;
    let (mut process, output) = monitor(&programs.join("vault"), &cluster, &token, "vault").await;
    cluster.node(1).stop();
    line_in(&output, &["shutting down"]).await;
    line_in(&output, &["log stream ended", "is stopping"]).await;
    assert_eq!(process.exit_code().await, Some(0));
    let log = fs::read_to_string(&cluster.nodes[0].log).unwrap();
    assert!(!log.contains("drain timed out"), "{log}");
}

#[tokio::test]
async fn debug_archive_has_every_node_and_no_secret() {
    let mut cluster = Cluster::ready(3).await;
    let root_token = cluster.keys.root_token.clone();
    let mut command = client(&binary(), &cluster, 1, &root_token);
    command.args(["debug", "--all-nodes", "--duration=10m", "--interval=1s"]);
    command.args(["--log-level=trace", "--output=report", "--json"]);
    let (mut process, output) = start(command, &cluster, "index");
    for node in &cluster.nodes {
        line_in(&node.log, &["log stream opened"]).await;
    }
    let (root, secret) = (cluster.root(1), json!({ "data": { "password": CANARY } }));
    root.post("secret/data/app", secret).await.expect(200);
    root.get("secret/data/app").await.expect(200);
    cluster.http(1).with_token(CANARY).get("secret/data/app").await.expect(403);
    let other_token = token(&cluster, "other", READS_LOG, "1h").await;
    // A failure that the archive must name.
    cluster.node(3).stop();
    process.signal("INT");
    assert_eq!(process.exit_code().await, Some(4));

    let index: Value = serde_json::from_str(&fs::read_to_string(output).unwrap()).unwrap();
    let errors = index["errors"].as_array().unwrap();
    assert!(errors.iter().all(|error| error["node"] == cluster.nodes[2].api), "{index}");
    assert_eq!(index["nodes"].as_array().unwrap().len(), 3);
    let archive = cluster.dir().join("report.tar.gz");
    assert_eq!(fs::metadata(&archive).unwrap().permissions().mode() & 0o777, 0o600);
    let unpacked = Command::new("tar").arg("-xzvOf").arg(&archive).output().unwrap();
    assert!(unpacked.status.success(), "{unpacked:?}");
    let names = String::from_utf8(unpacked.stderr).unwrap();
    for name in ["holdfast.log", "config.json", "members.json", "server_status.json"] {
        assert_eq!(names.matches(name).count(), 3, "{name}: {names}");
    }
    let text = String::from_utf8(unpacked.stdout).unwrap();
    assert!(text.contains("log stream opened") && text.contains("holdfast_raft_term"));
    let shares = cluster.keys.shares.iter().map(String::as_str);
    for secret in shares.chain([CANARY, root_token.as_str(), other_token.as_str(), "PRIVATE KEY"]) {
        assert!(!text.contains(secret), "the archive has a secret");
    }
}

#[tokio::test]
async fn debug_names_what_the_token_may_not_read() {
    let cluster = Cluster::ready(1).await;
    let token = token(&cluster, "log", READS_LOG, "1h").await;
    let mut command = client(&binary(), &cluster, 1, &token);
    command.args(["debug", "-duration=2s", "-target=log", "-target=host"]);
    let output = command.args(["-compress=false", "-output=report"]).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("not collected: sys/host-info"));
    let index = fs::read_to_string(cluster.dir().join("report/index.json")).unwrap();
    assert!(index.contains("holdfast.log") && index.contains("permission denied"), "{index}");
}

#[tokio::test]
async fn environment_applies_at_first_start_and_sighup_and_is_not_written() {
    let parent = tempfile::tempdir().unwrap();
    let machine = Machine::new(&parent, "node");
    let (store, log) = (parent.path().join("elsewhere"), parent.path().join("log"));
    let server = || {
        let mut command = Command::new(binary());
        command.args(["server", "--die-with-parent", "--address", &machine.address]);
        command.arg("--data-dir").arg(&machine.dir);
        command.env("HOLDFAST_NODE_DATA_DIR", &store);
        command.env("VAULT_LOG_FORMAT", "json");
        command.env("HOLDFAST_LOG_LEVEL", "debug");
        command.env("HOLDFAST_API_PORT", "tcp://127.0.0.1:8200");
        command
    };
    let process = Process::start(server(), &log);
    line_in(&log, &["\"message\":\"started\""]).await;
    line_in(&log, &["override the configuration file", "HOLDFAST_NODE_DATA_DIR"]).await;
    assert!(store.join("store-id").exists() && !machine.dir.join("data").exists());
    process.signal("HUP");
    line_in(&log, &["configuration reloaded", "Debug"]).await;
    drop(process);
    assert!(!fs::read_to_string(&log).unwrap().contains("need a restart"));
    let file = machine.dir.join("holdfast.toml");
    let written = fs::read_to_string(&file).unwrap();
    for value in ["elsewhere", "json", "debug"] {
        assert!(!written.contains(value), "{written}");
    }

    let mut both = server();
    both.env("HOLDFAST_PEER_TLS_NAMES", "variable.example");
    both.args(["--tls-name", "flag.example"]);
    assert_eq!(Process::start(both, &log).exit_code().await, Some(1));
    assert_eq!(fs::read_to_string(&file).unwrap(), written);

    // No new cluster is created over the data of the old one.
    fs::remove_file(&file).unwrap();
    assert_eq!(Process::start(server(), &log).exit_code().await, Some(1));
    line_in(&log, &["elsewhere has data of a node"]).await;
}

#[tokio::test]
async fn check_finds_faults_of_files_and_variables_beside_a_running_node() {
    let cluster = Cluster::ready_with_tls(1).await;
    let check = |variables: &[(&str, &str)]| {
        let mut command = Command::new(binary());
        command.args(["server", "--check", "--json", "--config"]);
        command.arg(&cluster.nodes[0].config);
        let output = command.envs(variables.iter().copied()).output().unwrap();
        assert_eq!(report(&output)["valid"], output.status.success());
        report(&output)["errors"].to_string()
    };
    assert_eq!(check(&[]), "[]");
    assert_eq!(check(&[("HOLDFAST_NODE_DATA_DIR", "new/data")]), "[]");
    assert!(!cluster.dir().join("new").exists());

    let key = cluster.dir().join("seal.key");
    fs::write(&key, CANARY).unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    let key_file = json!([{ "type": "key-file", "name": "a", "path": "seal.key" }]).to_string();
    let transit = json!([{
        "type": "transit", "name": "a", "address": "https://127.0.0.1:1", "key_name": "k", "token_env": CANARY,
    }]);
    let transit = transit.to_string();
    for (name, value, expected) in [
        ("HOLDFAST_LOG_LEVLE", CANARY, "HOLDFAST_LOG_LEVLE"),
        ("HOLDFAST_API_LISTEN", CANARY, "HOLDFAST_API_LISTEN"),
        ("HOLDFAST_PEER_CA_FILE", "missing.pem", "peer.ca_file"),
        ("HOLDFAST_API_TLS_CERT_FILE", "certs/ca.pem", "cannot be used together"),
        ("HOLDFAST_NODE_DATA_DIR", "seal.key/data", "node.data_dir"),
        ("HOLDFAST_SEAL", key_file.as_str(), "32 bytes"),
        ("HOLDFAST_SEAL", transit.as_str(), "seal[0].token_env"),
    ] {
        let errors = check(&[(name, value)]);
        assert!(errors.contains(expected) && !errors.contains(CANARY), "{errors}");
    }
    cluster.root(1).get("sys/mounts").await.expect(200);
}

#[test]
fn check_warns_if_every_address_is_a_trusted_proxy() {
    let cluster = Cluster::configured(1);
    for key in ["X_FORWARDED_FOR", "PROXY_PROTOCOL"] {
        for (network, warns) in [("0.0.0.0/0", true), ("::/0", true), ("10.0.0.0/20", false)] {
            let mut command = Command::new(binary());
            command.args(["server", "--check", "--json", "--config"]);
            command.arg(&cluster.nodes[0].config);
            let name = format!("HOLDFAST_API_{key}_AUTHORIZED_ADDRS");
            let output = command.env(name, json!([network]).to_string()).output();
            let found = report(&output.unwrap());
            assert_eq!(found["valid"], true, "{found}");
            let warnings = found["warnings"].to_string();
            assert_eq!(warnings.contains("choose its address"), warns, "{found}");
        }
    }
}
