//! Continuous backup of a cluster, and what a restore on new nodes has lost.

use crate::cluster::STEP_MAX;
use crate::{Cluster, Http, Keys, azurite, seaweed, try_until};
use anyhow::{Context, ensure};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const PASSWORD: &str = "a long password";
/// Between two writes of each of the [`NumberedWriters`].
const WRITE_INTERVAL: Duration = Duration::from_millis(30);

async fn send(node: &Http, method: &str, path: &str, body: Option<Value>) -> anyhow::Result<Value> {
    let response = node.try_send(method, path, body).await?;
    ensure!(response.status.is_success(), "{path}: {}", response.text);
    Ok(response.body)
}

impl Cluster {
    /// Gives all nodes the same snapshot directory, from their next start on.
    pub fn share_snapshot_directory(&mut self, directory: &Path) {
        for node in &mut self.nodes {
            node.variables.push(("HOLDFAST_SNAPSHOTS_DIRECTORY".into(), directory.into()));
        }
    }

    /// Sets the continuous schedule `main` to a destination, and creates what [`Self::unseal_restored`] and
    /// [`NumberedWriters`] need.
    pub async fn back_up_continuously(&self, mut schedule: Value) -> anyhow::Result<()> {
        (schedule["interval"], schedule["continuous"]) = ("6h".into(), true.into());
        for (path, body) in [
            ("sys/mounts/numbered", json!({ "type": "kv" })),
            ("sys/auth/restorer", json!({ "type": "userpass" })),
            ("sys/policies/acl/restorer", json!({ "policy": r#"path "*" { policy = "sudo" }"# })),
            (
                "auth/restorer/users/op",
                json!({ "password": PASSWORD, "token_policies": "restorer" }),
            ),
            ("sys/storage/raft/snapshot-auto/config/main", schedule),
        ] {
            let root = self.root(1);
            try_until(path, STEP_MAX, || send(&root, "POST", path, Some(body.clone()))).await?;
        }
        self.wait_for_archive(1).await
    }

    /// Waits until a node finds all earlier writes in the archive of `main`.
    ///
    /// # Errors
    /// After a minute.
    pub async fn wait_for_archive(&self, id: usize) -> anyhow::Result<()> {
        let root = self.root(id);
        let index: u64 = try_until("a write", STEP_MAX, || async {
            let written = root
                .try_send(
                    "POST",
                    "numbered/mark",
                    Some(json!({ "at": format!("{:?}", Instant::now()) })),
                )
                .await?;
            ensure!(written.status.is_success(), written.text);
            written.index().context("it has no index")
        })
        .await?;
        try_until("the archive", STEP_MAX * 2, || async {
            let probe =
                send(&root, "GET", "sys/storage/raft/snapshot-auto/probe/main", None).await?;
            ensure!(probe["data"]["archive"]["index"].as_u64() >= Some(index), probe);
            Ok(())
        })
        .await
    }

    /// `holdfast operator snapshot --json` against node 1.
    #[must_use]
    pub fn snapshot_command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.nodes[0].binary);
        command
            .args(["operator", "snapshot", "--json"])
            .args(args)
            .envs(seaweed::CREDENTIALS)
            .envs([azurite::CREDENTIALS]);
        let is_identity = |name: &std::ffi::OsStr| name == "GOOGLE_APPLICATION_CREDENTIALS";
        command.envs(
            self.nodes[0].variables.iter().filter(|(name, _)| is_identity(name.as_ref())).cloned(),
        );
        command
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("HOLDFAST_ADDR", &self.nodes[0].api)
            .env("HOLDFAST_TOKEN", &self.keys.root_token);
        if self.api_ca.is_some() {
            command.env("HOLDFAST_CACERT", self.dir().join("certs/ca.pem"));
        }
        command
    }

    /// Runs [`Self::snapshot_command`], and returns its output.
    pub async fn snapshot(&self, args: &[&str]) -> anyhow::Result<Value> {
        let mut command = self.snapshot_command(args);
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        ensure!(
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
        );
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Unseals all nodes after a restore, and replaces the revoked root token with an operator's.
    pub async fn unseal_restored(&mut self, keys: Keys) -> anyhow::Result<()> {
        self.keys = keys;
        for node in &self.nodes {
            self.try_unseal(node.id).await?;
        }
        let login = send(
            &self.http(1),
            "POST",
            "auth/restorer/login/op",
            Some(json!({ "password": PASSWORD })),
        )
        .await?;
        self.keys.root_token =
            login["auth"]["client_token"].as_str().context("the login gave no token")?.into();
        Ok(())
    }
}

/// One client for each node, which writes each secret once.
pub struct NumberedWriters {
    _tasks: JoinSet<()>,
    acknowledged: mpsc::Receiver<(Instant, String)>,
}

/// Paths with the time from their acknowledgment until the loss of the cluster, oldest first.
pub struct AcknowledgedWrites(pub Vec<(Duration, String)>);

impl NumberedWriters {
    #[must_use]
    pub fn start(cluster: &Cluster) -> Self {
        let (mut tasks, (sender, acknowledged)) = (JoinSet::new(), mpsc::channel());
        for id in 1..=cluster.nodes.len() {
            let (root, sender) = (cluster.root(id), sender.clone());
            tasks.spawn(async move {
                let mut pace = tokio::time::interval(WRITE_INTERVAL);
                for path in (0_u64..).map(|number| format!("numbered/{id}-{number}")) {
                    if send(&root, "POST", &path, Some(json!({ "path": path }))).await.is_ok() {
                        drop(sender.send((Instant::now(), path)));
                    }
                    pace.tick().await;
                }
            });
        }
        Self { _tasks: tasks, acknowledged }
    }

    /// Kills the leader, and after a delay all other nodes, while the clients write.
    pub async fn lose(
        self,
        cluster: &mut Cluster,
        delay: impl AsyncFnOnce(),
    ) -> AcknowledgedWrites {
        let leader = cluster.leader().await;
        cluster.node(leader).kill();
        delay().await;
        cluster.nodes.iter_mut().for_each(crate::Node::kill);
        let lost = Instant::now();
        AcknowledgedWrites(
            self.acknowledged.try_iter().map(|(at, path)| (lost - at, path)).collect(),
        )
    }
}

impl AcknowledgedWrites {
    /// The RPO: the age of the oldest write that a restored cluster lacks.
    pub async fn oldest_lost(&self, restored: &Cluster) -> anyhow::Result<Duration> {
        let root = restored.root(restored.nodes.len());
        for (age, path) in &self.0 {
            let found = root.try_send("GET", path, None).await?;
            ensure!(found.status == 200 || found.status == 404, found.text);
            if found.body["data"]["path"] != **path {
                return Ok(*age);
            }
        }
        Ok(Duration::ZERO)
    }
}
