//! Tests of `holdfast dev`: the cluster is usable once the state file exists, and no process remains after it ends.

use holdfast_tests::{Http, Process, binary, eventually, until};
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// One run of `holdfast dev`.
struct Dev {
    process: Process,
    state_file: PathBuf,
    output_path: PathBuf,
}

impl Dev {
    /// Starts `holdfast dev` on a free port. All its files are in `dir`, because it cannot remove them when killed.
    fn start(dir: &Path, args: &[&str]) -> Self {
        let state_file = dir.join("state.json");
        let output_path = dir.join("output");
        let file = std::fs::File::create(&output_path).expect("an output file");
        let child = Command::new(binary())
            .args(["dev", "--listen", "127.0.0.1:0", "--state-file"])
            .arg(&state_file)
            .args(args)
            .env("TMPDIR", dir)
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a file"))
            .stderr(file)
            .spawn()
            .expect("cannot start holdfast dev");
        Self { process: Process(child), state_file, output_path }
    }

    /// Waits for the state file.
    async fn state(&self) -> Value {
        until("the state file", Duration::from_secs(40), || async {
            match std::fs::read(&self.state_file) {
                Ok(text) => {
                    Ok(serde_json::from_slice(&text).expect("the state file must appear complete"))
                }
                Err(_) => Err(self.output()),
            }
        })
        .await
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.output_path).unwrap_or_default()
    }

    /// Stops it with SIGTERM and returns the exit code.
    async fn stop(&mut self) -> Option<i32> {
        self.process.signal("TERM");
        self.process.exit_code().await
    }
}

fn temp_dir() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// HTTP clients for all nodes, with the root token.
fn clients(state: &Value) -> Vec<Http> {
    let token = text(&state["root_token"]);
    let nodes = state["nodes"].as_array().expect("nodes");
    nodes.iter().map(|node| Http::new(&text(&node["api_addr"])).with_token(&token)).collect()
}

fn api_socket(node: &Value) -> SocketAddr {
    let url = text(&node["api_addr"]);
    let (_, address) = url.split_once("://").expect("a URL");
    address.parse().expect("an address")
}

/// Waits until no node listens.
async fn wait_until_stopped(state: &Value) {
    for node in state["nodes"].as_array().expect("nodes") {
        let address = api_socket(node);
        eventually(
            "the server's port to close",
            || async move { TcpStream::connect(address).is_err() },
        )
        .await;
    }
}

#[tokio::test]
async fn nodes_exit_when_dev_is_killed() {
    let dir = temp_dir();
    let dev = Dev::start(dir.path(), &["--nodes", "3"]);
    let state = dev.state().await;
    let mode = std::fs::metadata(&dev.state_file).expect("the state file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(state["nodes"].as_array().map(Vec::len), Some(3));
    assert_eq!(state["unseal_keys"].as_array().map(Vec::len), Some(1));
    assert_eq!(state["ca_cert"], Value::Null);
    for (number, node) in (1..).zip(state["nodes"].as_array().expect("nodes")) {
        assert_eq!(node["id"], json!(number));
        assert!(node["pid"].is_u64() && node["peer_addr"].is_string());
        assert!(Path::new(&text(&node["data_dir"])).is_dir());
    }
    let nodes = clients(&state);
    let body = json!({ "data": { "k": "v" } });
    nodes[1].post("secret/data/a", body).await.expect(200);
    for node in &nodes {
        let read = node.get("secret/data/a").await.expect(200);
        assert_eq!(read.body["data"]["data"]["k"], "v");
        node.get("secret/data/hello").await.expect(200);
    }
    assert!(dev.output().contains("export VAULT_ADDR="), "{}", dev.output());

    dev.process.signal("KILL");
    wait_until_stopped(&state).await;
}

#[tokio::test]
async fn read_leases_option_makes_reads_local() {
    let dir = temp_dir();
    let dev = Dev::start(dir.path(), &["--nodes", "3", "--read-leases"]);
    for node in clients(&dev.state().await) {
        eventually("a local read", || async {
            node.get("secret/data/hello").await;
            let status = node.get("sys/ha-status").await.body;
            status["data"]["answered_by"]["local_reads"].as_u64() > Some(0)
        })
        .await;
    }
}

#[tokio::test]
async fn temporary_data_is_removed_on_exit() {
    let dir = temp_dir();
    let mut dev = Dev::start(dir.path(), &[]);
    let state = dev.state().await;
    let data = PathBuf::from(text(&state["nodes"][0]["data_dir"]));
    assert!(data.is_dir());
    assert_eq!(dev.stop().await, Some(0));
    wait_until_stopped(&state).await;
    assert!(!data.exists() && !data.parent().expect("a parent").exists());
    assert!(!dev.state_file.exists(), "the state file must be removed");
}

#[tokio::test]
async fn data_directory_is_reused() {
    let (dir, data) = (temp_dir(), temp_dir());
    let data_dir = data.path().to_str().expect("a path");
    let mut dev = Dev::start(dir.path(), &["--nodes", "3", "--data-dir", data_dir]);
    let first = dev.state().await;
    let body = json!({ "data": { "k": "kept" } });
    clients(&first)[0].post("secret/data/a", body).await.expect(200);
    assert_eq!(dev.stop().await, Some(0), "{}", dev.output());
    wait_until_stopped(&first).await;
    let record = data.path().join("dev.json");
    let mode = std::fs::metadata(record).expect("dev.json").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let mut other = Dev::start(dir.path(), &["--nodes", "5", "--data-dir", data_dir]);
    assert_eq!(other.process.exit_code().await, Some(1));
    assert!(other.output().contains("--nodes"), "{}", other.output());

    let again = Dev::start(dir.path(), &["--data-dir", data_dir]);
    let second = again.state().await;
    assert_eq!(second["root_token"], first["root_token"]);
    for node in clients(&second) {
        let read = node.get("secret/data/a").await.expect(200);
        assert_eq!(read.body["data"]["data"]["k"], "kept");
    }
}

#[tokio::test]
async fn sealed_option_leaves_cluster_uninitialised() {
    let dir = temp_dir();
    let dev = Dev::start(dir.path(), &["--sealed"]);
    let state = dev.state().await;
    assert_eq!(state["unseal_keys"], json!([]));
    assert_eq!(state["root_token"], Value::Null);
    let http = Http::new(&text(&state["nodes"][0]["api_addr"]));
    let status = http.get("sys/seal-status").await.expect(200).body;
    assert_eq!(status["initialized"], json!(false));
    assert_eq!(status["sealed"], json!(true));
}

#[tokio::test]
async fn chosen_root_token_replaces_the_previous_one() {
    let (dir, data) = (temp_dir(), temp_dir());
    let data_dir = data.path().to_str().expect("a path");
    let mut dev = Dev::start(dir.path(), &["--root-token", "first", "--data-dir", data_dir]);
    let state = dev.state().await;
    assert_eq!(state["root_token"], "first");
    let http = clients(&state).remove(0);
    let own = http.get("auth/token/lookup-self").await.expect(200).body;
    assert_eq!(own["data"]["policies"], json!(["root"]));
    let accessors = http.list("auth/token/accessors").await.expect(200).body;
    assert_eq!(accessors["data"]["keys"].as_array().map(Vec::len), Some(1));
    assert_eq!(dev.stop().await, Some(0));
    wait_until_stopped(&state).await;

    let again = Dev::start(dir.path(), &["--root-token", "second", "--data-dir", data_dir]);
    let state = again.state().await;
    assert_eq!(state["root_token"], "second");
    let http = clients(&state).remove(0);
    http.get("auth/token/lookup-self").await.expect(200);
    http.with_token("first").get("auth/token/lookup-self").await.expect(403);
}

#[tokio::test]
async fn https_uses_the_reported_ca() {
    let dir = temp_dir();
    let dev = Dev::start(dir.path(), &["--tls"]);
    let state = dev.state().await;
    let address = text(&state["nodes"][0]["api_addr"]);
    assert!(address.starts_with("https://"), "{address}");
    let client = holdfast_client::Client::builder()
        .addr(&address)
        .ca_cert(text(&state["ca_cert"]).into_bytes())
        .token(holdfast_client::Token::new(text(&state["root_token"])))
        .build()
        .expect("a client");
    let kv = client.kv2("secret");
    kv.put("a", &json!({ "k": "v" }), None).await.expect("a write over TLS");
    let stranger = holdfast_client::Client::builder().addr(&address).build().expect("a client");
    assert!(stranger.sys().seal_status().await.is_err());
}

#[tokio::test]
async fn port_in_use_is_reported_with_the_option() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let output = Command::new(binary())
        .args(["dev", "--listen", &address])
        .output()
        .expect("holdfast dev runs");
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains(&address) && stderr.contains("--listen"), "{stderr}");
}

#[tokio::test]
async fn three_regions_are_ready_for_a_game_day() {
    let dir = temp_dir();
    let mut refused = Dev::start(dir.path(), &["--regions", "3", "--nodes", "2"]);
    assert_eq!(refused.process.exit_code().await, Some(1));
    let dev = Dev::start(dir.path(), &["--regions", "3"]);
    let state = dev.state().await;
    for (at, region) in [1, 1, 2, 2, 3].into_iter().enumerate() {
        assert_eq!(state["nodes"][at]["region"], format!("region-{region}"));
    }
    let devices = clients(&state)[4].get("sys/audit").await;
    assert_eq!(devices.body["data"]["file/"]["type"], "file");
    eventually("the hint", || async { dev.output().contains("gameday run") }).await;
}
