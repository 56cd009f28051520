//! Vault with integrated storage and TLS: a cluster of three nodes, or a single node.

use crate::etcd::certificates;
use crate::kv::Kv;
use crate::stampede::Servers;
use anyhow::{Context as _, ensure};
use holdfast_tests::{Http, Process, free_port, try_until};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Longest wait for one step of the start. Autopilot takes over ten seconds to promote a node.
const STEP_TIME: Duration = Duration::from_secs(90);

/// A running cluster. It ends when this is dropped.
pub(crate) struct Vault {
    pub(crate) servers: Servers,
    _processes: Vec<Process>,
    _dir: TempDir,
}

impl Vault {
    pub(crate) async fn start(program: &Path) -> anyhow::Result<Self> {
        let mut dir = tempfile::Builder::new();
        let dir = dir.prefix("holdfast-bench-vault-").tempdir()?;
        let ca = certificates(dir.path())?;
        let started = (0..3)
            .map(|number| start_node(program, dir.path(), number))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let (processes, addresses): (Vec<_>, Vec<_>) = started.into_iter().unzip();
        let client = |address: &String| Http::trusting(address, Some(&ca));
        let nodes: Vec<Http> = addresses.iter().map(client).collect();

        let shares = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let keys = when_ready(&nodes[0], "sys/init", shares).await?;
        let (share, token) = (json!({ "key": keys["keys"][0] }), &keys["root_token"]);
        let token = token.as_str().context("Vault gave no root token")?;
        let root = nodes[0].with_token(token);
        when_ready(&root, "sys/unseal", share.clone()).await?;
        let mount = json!({ "type": "kv", "options": { "version": "2" } });
        when_ready(&root, "sys/mounts/secret", mount).await?;
        for node in &nodes[1..] {
            let leader = json!({ "leader_api_addr": addresses[0], "leader_ca_cert": ca });
            when_ready(node, "sys/storage/raft/join", leader).await?;
            when_ready(node, "sys/unseal", share.clone()).await?;
        }
        try_until("three voters of Vault", STEP_TIME, || async {
            let shown = root.get("sys/storage/raft/configuration").await.body;
            let voters = shown["data"]["config"]["servers"].as_array().into_iter().flatten();
            match voters.filter(|server| server["voter"] == true).count() {
                3 => Ok(()),
                voters => Err(voters),
            }
        })
        .await?;
        let nodes = nodes
            .iter()
            .zip(&processes)
            .map(|(node, process)| (node.with_token(token), process.0.id()));
        Ok(Self {
            servers: Servers {
                kv: Kv::log_in(nodes.collect()).await?,
                root,
                addresses,
                ca,
                audit_file: dir.path().join("audit.log").display().to_string(),
            },
            _processes: processes,
            _dir: dir,
        })
    }
}

/// One node, as the source of a migration. It ends when this is dropped.
pub(crate) struct Single {
    pub(crate) root: Http,
    /// The only unseal key.
    pub(crate) share: String,
    address: String,
    token: String,
    _process: Process,
    dir: TempDir,
}

impl Single {
    /// Its data is in a new directory below `parent`.
    pub(crate) async fn start(program: &Path, parent: &Path) -> anyhow::Result<Self> {
        let mut dir = tempfile::Builder::new();
        let dir = dir.prefix("holdfast-bench-vault-").tempdir_in(parent)?;
        let ca = certificates(dir.path())?;
        let (process, address) = start_node(program, dir.path(), 0)?;
        let node = Http::trusting(&address, Some(&ca));
        let shares = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let keys = when_ready(&node, "sys/init", shares).await?;
        let text = |value: &Value| value.as_str().map(str::to_owned).context("Vault gave no keys");
        let (share, token) = (text(&keys["keys_base64"][0])?, text(&keys["root_token"])?);
        when_ready(&node, "sys/unseal", json!({ "key": share })).await?;
        Ok(Self { root: node.with_token(&token), share, address, token, _process: process, dir })
    }

    /// Repeats a write until it succeeds.
    pub(crate) async fn write(&self, path: &str, body: Value) -> anyhow::Result<()> {
        when_ready(&self.root, path, body).await.map(drop)
    }

    pub(crate) fn save(&self, program: &Path, file: &Path) -> anyhow::Result<()> {
        let status = Command::new(program)
            .args(["operator", "raft", "snapshot", "save"])
            .arg(file)
            .env("VAULT_ADDR", &self.address)
            .env("VAULT_TOKEN", &self.token)
            .env("VAULT_CACERT", self.dir.path().join("ca.pem"))
            .env("VAULT_CLIENT_TIMEOUT", "30m")
            .status()?;
        ensure!(status.success(), "Vault could not save a snapshot");
        Ok(())
    }
}

/// Returns the process and the address of its API.
fn start_node(program: &Path, dir: &Path, number: usize) -> anyhow::Result<(Process, String)> {
    let [api, cluster] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let (name, address) = (format!("n{number}"), format!("https://{api}"));
    std::fs::create_dir(dir.join(&name))?;
    let listener = json!({
        "address": api, "cluster_address": cluster,
        "tls_cert_file": "cert.pem", "tls_key_file": "key.pem",
    });
    let config = json!({
        "listener": [{ "tcp": listener }],
        "storage": { "raft": { "path": name, "node_id": name } },
        "api_addr": address,
        "cluster_addr": format!("https://{cluster}"),
        "disable_mlock": true,
        "plugin_directory": std::env::var("HOLDFAST_PLUGINS").unwrap_or_default(),
    });
    std::fs::write(dir.join(format!("{name}.json")), config.to_string())?;
    let mut command = Command::new(program);
    command.args(["server", &format!("-config={name}.json")]);
    command.current_dir(dir).stdout(Stdio::null());
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.env("CHECKPOINT_DISABLE", "1");
    let process = Process::start(command, &dir.join(format!("{name}.log")));
    Ok((process, address))
}

/// Repeats a request until it succeeds.
pub(crate) async fn when_ready(node: &Http, path: &str, body: Value) -> anyhow::Result<Value> {
    let send = || crate::access::post(node, path, body.clone());
    try_until(&format!("Vault to accept {path}"), STEP_TIME, send).await
}
