//! A cluster of server processes on this machine.
//!
//! Methods that return a `Result` are for programs; the others are for tests and panic with the logs of the nodes.

use crate::http::Http;
use crate::node::{Node, binary};
use crate::wait::{eventually, try_until, until};
use anyhow::{Context, bail, ensure};
use holdfast_ports::free_address;
use holdfast_skip::setup_failed;
use serde_json::{Value, json};
use std::fmt::Write;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time limit for a process to respond, for an election, and for a node to be unsealed.
pub(crate) const STEP_MAX: Duration = Duration::from_secs(30);

/// How the nodes of a cluster are configured.
pub struct Settings {
    /// The server's program.
    pub binary: PathBuf,
    /// Whether clients use TLS.
    pub tls: bool,
    /// How much the nodes log.
    pub log_level: &'static str,
    /// Timing preset: `lan` or `wan`.
    pub timing: &'static str,
    /// The region in which the leader should be, or empty.
    pub home_region: String,
    /// The nodes, from id 1.
    pub members: Vec<Member>,
}

/// What the configurations say about one node.
pub struct Member {
    /// Where it is.
    pub region: String,
    /// The address on which it listens for other nodes.
    pub listen: SocketAddr,
    /// The address that other nodes use.
    pub advertised: SocketAddr,
}

/// The result of initialising a cluster. It has no `Debug`, so that it is not printed.
#[derive(Clone, Default)]
pub struct Keys {
    /// Key shares in hexadecimal.
    pub shares: Vec<String>,
    /// Number of shares needed to unseal.
    pub threshold: usize,
    /// The root token.
    pub root_token: String,
}

/// A cluster of server processes. They are killed when it is dropped.
pub struct Cluster {
    /// The nodes, in order of id.
    pub nodes: Vec<Node>,
    /// The CA certificate that clients trust (PEM); `None` if the API uses plain HTTP.
    pub api_ca: Option<String>,
    /// Key shares and root token, after initialisation.
    pub keys: Keys,
    dir: PathBuf,
    /// Deletes the directory after the processes have ended.
    _temporary: Option<TempDir>,
}

impl Cluster {
    /// Creates certificates and configurations in a directory, without starting the nodes.
    pub fn create(dir: &Path, settings: &Settings) -> anyhow::Result<Self> {
        let count = settings.members.len();
        let certs = dir.join("certs");
        let made = Command::new(&settings.binary)
            .args(["cluster", "certs", "--name", "test"])
            .args(["--host", "localhost,127.0.0.1", "--nodes"])
            .arg(count.to_string())
            .arg("--out")
            .arg(&certs)
            .output()
            .with_context(|| format!("cannot run {}", settings.binary.display()))?;
        let errors = String::from_utf8_lossy(&made.stderr);
        ensure!(made.status.success(), "cannot create certificates: {errors}");
        let scheme = if settings.tls { "https" } else { "http" };
        let mut nodes = Vec::new();
        for id in 1..=count {
            let disk = dir.join(format!("disk{id}"));
            nodes.push(Node {
                id,
                api: format!("{scheme}://{}", free_address()),
                config: dir.join(format!("node{id}.toml")),
                data: disk.join("data"),
                disk,
                log: dir.join(format!("node{id}.log")),
                binary: settings.binary.clone(),
                variables: Vec::new(),
                launcher: Vec::new(),
                started: Instant::now(),
                process: None,
            });
        }
        settings.write(&nodes)?;
        let api_ca = settings.tls.then(|| fs::read_to_string(certs.join("ca.pem")));
        Ok(Self {
            nodes,
            api_ca: api_ca.transpose()?,
            keys: Keys::default(),
            dir: dir.to_owned(),
            _temporary: None,
        })
    }

    /// Turns read leases on in the configurations, for these nodes or, without any, for all.
    pub fn configure_read_leases(&self, holders: &[usize]) -> anyhow::Result<()> {
        let keys = format!("[cluster]\nread_leases = true\nread_lease_holders = {holders:?}\n");
        for node in &self.nodes {
            let text = fs::read_to_string(&node.config)?;
            fs::write(&node.config, text.replacen("[cluster]\n", &keys, 1))?;
        }
        Ok(())
    }

    /// Waits until each of these nodes says that it holds a read lease.
    ///
    /// # Errors
    /// If one has none within thirty seconds.
    pub async fn wait_for_read_leases(&self, holders: &[usize]) -> anyhow::Result<()> {
        for id in holders {
            let root = self.root(*id);
            let what = format!("node {id} to hold a read lease");
            try_until(&what, STEP_MAX, || async {
                let status = root.try_send("GET", "sys/ha-status", None).await?;
                let own = &status.body["data"]["answered_by"];
                ensure!(own["read_lease"] == true, status.text);
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Starts all nodes, initialises the cluster with 3 shares and threshold 2, and unseals every node.
    ///
    /// # Errors
    /// If a step fails, or is not done within thirty seconds.
    pub async fn bring_up(&mut self) -> anyhow::Result<()> {
        self.start_all().await?;
        self.try_initialize(3, 2).await?;
        for node in &self.nodes {
            self.try_unseal(node.id).await?;
        }
        Ok(())
    }

    /// Starts all nodes.
    pub async fn start_all(&mut self) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            node.try_start()?;
        }
        for id in 1..=self.nodes.len() {
            self.try_respond(id).await?;
        }
        Ok(())
    }

    /// Waits until a node responds or its process ends.
    async fn try_respond(&mut self, id: usize) -> anyhow::Result<()> {
        let http = &self.http(id);
        let node = self.node(id);
        let failed = format!("node {id} did not start; see {}", node.log.display());
        let exited = try_until("a response", STEP_MAX, || {
            let exited = node.ended();
            async move {
                if exited.is_none() {
                    http.try_send("GET", "sys/seal-status", None).await?;
                }
                Ok::<_, reqwest::Error>(exited)
            }
        });
        match exited.await {
            Ok(None) => Ok(()),
            Ok(Some(status)) => bail!("{failed}: it ended with {status}"),
            Err(error) => Err(error.context(failed)),
        }
    }

    async fn try_initialize(&mut self, shares: usize, threshold: usize) -> anyhow::Result<()> {
        let http = self.http(1);
        let body = json!({ "secret_shares": shares, "secret_threshold": threshold });
        let answer = try_until("the cluster to be initialised", STEP_MAX, || async {
            let answer = http.try_send("PUT", "sys/init", Some(body.clone())).await?;
            ensure!(answer.status == 200, answer.text);
            Ok(answer.body)
        })
        .await?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let shares = answer["keys"].as_array().into_iter().flatten();
        self.keys = Keys {
            shares: shares.filter_map(text).collect(),
            threshold,
            root_token: text(&answer["root_token"]).context("there is no root token")?,
        };
        Ok(())
    }

    pub(crate) async fn try_unseal(&self, id: usize) -> anyhow::Result<()> {
        let http = self.http(id);
        let what = format!("node {id} to be unsealed");
        try_until(&what, STEP_MAX, || async {
            let mut status = http.try_send("GET", "sys/seal-status", None).await?;
            ensure!(status.body["initialized"] == true, "it has no keys yet");
            for share in self.keys.shares.iter().take(self.keys.threshold) {
                if status.body["sealed"] == true {
                    let share = Some(json!({ "key": share }));
                    status = http.try_send("PUT", "sys/unseal", share).await?;
                }
            }
            ensure!(status.body["sealed"] == false, status.text);
            Ok(())
        })
        .await
    }

    /// A cluster in a temporary directory.
    fn temporary(count: usize, tls: bool, log_level: &'static str) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("holdfast-test-")
            .tempdir()
            .expect("a temporary directory");
        let member =
            |address| Member { region: "test".to_owned(), listen: address, advertised: address };
        let settings = Settings {
            binary: binary(),
            tls,
            log_level,
            // With `lan`, a busy machine moves the leadership under a test.
            timing: "wan",
            home_region: String::new(),
            members: (0..count).map(|_| member(free_address())).collect(),
        };
        let cluster = Self::create(dir.path(), &settings);
        Self { _temporary: Some(dir), ..cluster.expect("a configured cluster") }
    }

    /// Creates a configured cluster without starting it.
    #[must_use]
    pub fn configured(count: usize) -> Self {
        Self::temporary(count, false, "debug")
    }

    /// Starts a cluster without initialising it.
    pub async fn uninitialized(count: usize) -> Self {
        let mut cluster = Self::configured(count);
        let started = cluster.start_all().await;
        cluster.require(started.inspect_err(|_| setup_failed()));
        cluster
    }

    /// Starts a cluster, initialises it with 3 shares and threshold 2, unseals every node, and mounts KV v2 at
    /// `secret/`.
    pub async fn ready(count: usize) -> Self {
        Self::configured(count).made_ready().await
    }

    /// Like [`Cluster::ready`], with TLS on the API.
    pub async fn ready_with_tls(count: usize) -> Self {
        Self::temporary(count, true, "debug").made_ready().await
    }

    /// Like [`Cluster::ready_with_tls`], with the log level and the timing of a new installation.
    pub async fn ready_for_load(count: usize) -> Self {
        Self::configured_for_load(count).with_lan_timing().made_ready().await
    }

    /// A cluster with TLS and the log level of a new installation, not yet started.
    #[must_use]
    pub fn configured_for_load(count: usize) -> Self {
        Self::temporary(count, true, "info")
    }

    /// Gives a configured cluster the default timing, for tests and measurements of failover.
    #[must_use]
    pub fn with_lan_timing(mut self) -> Self {
        for node in &mut self.nodes {
            node.variables.push(("HOLDFAST_CLUSTER_TIMING".into(), "lan".into()));
        }
        self
    }

    /// Does for a configured cluster what [`Cluster::ready`] does.
    pub async fn made_ready(mut self) -> Self {
        let up = self.bring_up().await;
        self.require(up.inspect_err(|_| setup_failed()));
        let root = self.root(1);
        let body = json!({ "type": "kv", "options": { "version": "2" } });
        eventually("the first mount", || async {
            root.post("sys/mounts/secret", body.clone()).await.status == 204
        })
        .await;
        if self.nodes.len() > 1 {
            self.wait_for_sealed_nodes(&[]).await;
        }
        self
    }

    /// Waits until every running node lists exactly these as sealed. A node learns it of a peer only from its next ping.
    pub async fn wait_for_sealed_nodes(&self, ids: &[usize]) {
        let expected = json!((!ids.is_empty()).then_some(ids));
        for node in self.nodes.iter().filter(|node| node.runs()) {
            let http = self.http(node.id);
            until("the list of sealed nodes", STEP_MAX, || async {
                let state = http.get("sys/ceremonies").await;
                let agrees = state.body["pending"][0]["sealed_nodes"] == expected;
                agrees.then_some(()).ok_or(state.text)
            })
            .await;
        }
    }

    /// Panics after an error. The message contains the logs, which are deleted with the cluster.
    fn require(&self, done: anyhow::Result<()>) {
        if let Err(error) = done {
            let logs: Vec<String> = self
                .nodes
                .iter()
                .map(|node| fs::read_to_string(&node.log))
                .map(Result::unwrap_or_default)
                .collect();
            panic!("{error:#}\n{}", logs.join("\n"));
        }
    }

    /// Initialises the cluster through node 1.
    pub async fn initialize(&mut self, shares: usize, threshold: usize) {
        let done = self.try_initialize(shares, threshold).await;
        self.require(done);
    }

    /// Unseals one node.
    pub async fn unseal(&self, id: usize) {
        let done = self.try_unseal(id).await;
        self.require(done);
    }

    /// Starts a node's process and waits until it responds.
    pub async fn start(&mut self, id: usize) {
        self.node(id).start();
        let responds = self.try_respond(id).await;
        self.require(responds);
    }

    /// Starts a node's process, and unseals it.
    pub async fn start_unsealed(&mut self, id: usize) {
        self.start(id).await;
        self.unseal(id).await;
    }

    /// Waits until a node responds, and says that it is sealed or that it is not.
    pub async fn wait_until_sealed_is(&self, id: usize, sealed: bool) {
        let http = self.http(id);
        eventually(&format!("node {id} to have sealed = {sealed}"), async || {
            let status = http.try_send("GET", "sys/seal-status", None).await;
            status.is_ok_and(|status| status.body["sealed"] == sealed)
        })
        .await;
    }

    /// Waits until a node knows that the cluster is initialised.
    pub async fn wait_until_initialized(&self, id: usize) {
        let http = self.http(id);
        eventually("the seal configuration to arrive", || async {
            http.get("sys/seal-status").await.body["initialized"] == json!(true)
        })
        .await;
    }

    /// The node with this id.
    #[must_use]
    pub fn node(&mut self, id: usize) -> &mut Node {
        &mut self.nodes[id - 1]
    }

    /// An HTTP client without a token.
    #[must_use]
    pub fn http(&self, id: usize) -> Http {
        Http::trusting(&self.nodes[id - 1].api, self.api_ca.as_deref())
    }

    /// An HTTP client with the root token.
    #[must_use]
    pub fn root(&self, id: usize) -> Http {
        self.http(id).with_token(&self.keys.root_token)
    }

    /// The id of the leader, once all running nodes agree on it.
    pub async fn leader(&self) -> usize {
        let running = || self.nodes.iter().filter(|node| node.runs());
        until("all running nodes to agree on a leader", STEP_MAX, || async {
            let mut seen = Vec::new();
            for node in running() {
                let answer = self.http(node.id).try_send("GET", "sys/leader", None).await;
                seen.extend(answer.map(|answer| answer.body["leader_id"].clone()));
            }
            seen.dedup();
            running().find(|node| seen == [json!(node.id)]).map(|node| node.id).ok_or(seen)
        })
        .await
    }

    /// The ids of the running nodes that are not the leader.
    pub async fn followers(&self) -> Vec<usize> {
        let leader = self.leader().await;
        let running = self.nodes.iter().filter(|node| node.runs());
        running.map(|node| node.id).filter(|id| *id != leader).collect()
    }

    /// The directory with all files of the cluster.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

impl Settings {
    /// Writes the configurations. Paths in them are relative.
    fn write(&self, nodes: &[Node]) -> anyhow::Result<()> {
        let (timing, home, level) = (self.timing, &self.home_region, self.log_level);
        let mut members = String::new();
        for (node, member) in nodes.iter().zip(&self.members) {
            let (id, api, region) = (node.id, &node.api, &member.region);
            let peer = member.advertised;
            write!(
                members,
                r#"
[[cluster.members]]
id = {id}
peer_addr = "{peer}"
api_addr = "{api}"
region = {region:?}
"#
            )?;
        }
        for (node, member) in nodes.iter().zip(&self.members) {
            let (id, peer) = (node.id, member.listen);
            let certificate =
                format!(r#"cert_file = "certs/node-{id}.pem", key_file = "certs/node-{id}.key""#);
            let (_, api) = node.api.split_once("://").context("no URL")?;
            let tls = if self.tls { format!("{{ {certificate} }}") } else { r#""off""#.to_owned() };
            let text = format!(
                r#"[node]
id = {id}
data_dir = "disk{id}/data"

[cluster]
name = "test"
timing = "{timing}"
home_region = {home:?}
{members}
[peer]
listen = "{peer}"
ca_file = "certs/ca.pem"
cert_file = "certs/node-{id}.pem"
key_file = "certs/node-{id}.key"

[api]
listen = "{api}"
tls = {tls}

[log]
level = "{level}"
"#
            );
            fs::write(&node.config, text)
                .with_context(|| format!("cannot write {}", node.config.display()))?;
        }
        Ok(())
    }
}
