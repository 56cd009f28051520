//! The cluster of a run: server processes whose peers reach them through a relay.
//!
//! Shares and root token are only kept in memory.

use crate::scenario::{ClusterShape, Preset};
use anyhow::{Context, ensure};
use holdfast_tests::{Http, Member, Node, Settings, try_until};
use holdfast_workload::{Secret, StartCounts, Target, TargetNode};
use std::collections::BTreeSet;
use std::fs;
use std::future::ready;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

/// Time limit for a node to stop after SIGTERM.
const STOP_MAX: Duration = Duration::from_secs(10);
/// In this time after its start, a process may not handle SIGTERM yet and is then ended by the signal.
const STARTING: Duration = Duration::from_secs(5);
const SIGTERM: i32 = 15;
/// Time limit for leadership to move to the home region, which takes 30 seconds.
const HOME_MAX: Duration = Duration::from_secs(60);
/// Time limit for a node to report its read lease. It may be paused.
const STATUS_MAX: Duration = Duration::from_secs(1);

/// The server processes. They end when this is dropped.
pub(crate) struct Cluster {
    pub(crate) servers: holdfast_tests::Cluster,
    /// The nodes that are configured to hold read leases.
    holders: Vec<usize>,
    /// Number of starts of each node.
    pub(crate) start_counts: StartCounts,
}

impl Cluster {
    /// Configures the nodes in a directory. `peers` has the address on which each node listens for peers, and the one
    /// that the peers use.
    pub(crate) fn create(
        dir: &Path,
        binary: &Path,
        shape: &ClusterShape,
        peers: &[(SocketAddr, SocketAddr)],
    ) -> anyhow::Result<Self> {
        let members = (1..).zip(peers).map(|(id, (listen, advertised))| Member {
            region: shape.regions.of(id).unwrap_or_default().to_owned(),
            listen: *listen,
            advertised: *advertised,
        });
        let settings = Settings {
            binary: binary.to_owned(),
            tls: shape.tls,
            log_level: "debug",
            timing: match shape.preset {
                Preset::Lan => "lan",
                Preset::Wan => "wan",
            },
            home_region: shape.home.clone().unwrap_or_default(),
            members: members.collect(),
        };
        let servers = holdfast_tests::Cluster::create(dir, &settings)?;
        if shape.renews_certificates {
            for node in &servers.nodes {
                configure_renewal(dir, node)?;
            }
        }
        let mut holders = Vec::new();
        for id in &shape.read_lease_holders {
            holders.push(usize::try_from(*id)?);
        }
        if !holders.is_empty() {
            servers.configure_read_leases(&holders)?;
        }
        Ok(Self { servers, holders, start_counts: StartCounts::new(1..=shape.nodes) })
    }

    /// Starts all nodes, initialises the cluster and unseals it. Waits until the home region leads and all read leases
    /// are granted.
    pub(crate) async fn bring_up(&mut self, shape: &ClusterShape) -> anyhow::Result<()> {
        self.servers.bring_up().await?;
        if let Some(home) = shape.home.as_deref() {
            let http = self.servers.http(1);
            try_until("the home region to lead", HOME_MAX, || async {
                let answer = http.try_send("GET", "sys/leader", None).await?;
                let leader = answer.body["leader_id"].as_u64();
                let region = leader.and_then(|id| shape.regions.of(id));
                ensure!(region == Some(home), "the leader is {leader:?}");
                Ok(())
            })
            .await?;
        }
        self.wait_for_read_leases(&BTreeSet::new()).await
    }

    /// Waits until all configured holders have a read lease, except those that are lost.
    pub(crate) async fn wait_for_read_leases(&self, lost: &BTreeSet<u64>) -> anyhow::Result<()> {
        let mut holders = self.holders.clone();
        holders.retain(|id| !lost.contains(&(*id as u64)));
        if holders.is_empty() {
            return Ok(());
        }
        self.servers.wait_for_read_leases(&holders).await
    }

    /// The configured holders that report a read lease now.
    pub(crate) async fn lease_holders(&self) -> BTreeSet<u64> {
        let mut holders = BTreeSet::new();
        for id in &self.holders {
            let http = self.servers.root(*id);
            let asked = http.try_send("GET", "sys/ha-status", None);
            if let Ok(Ok(answer)) = tokio::time::timeout(STATUS_MAX, asked).await
                && answer.body["data"]["answered_by"]["read_lease"] == true
            {
                holders.insert(*id as u64);
            }
        }
        holders
    }

    /// Asks the leader to demote a follower that is not among these nodes. Returns the status of the response.
    pub(crate) async fn demote_another(&self, leader: u64, nodes: &[u64]) -> anyhow::Result<u16> {
        let other = self
            .ids()
            .into_iter()
            .find(|id| *id != leader && !nodes.contains(id))
            .context("there is no other follower")?;
        let body = serde_json::json!({ "server_id": other.to_string() });
        let http = self.root(leader)?;
        Ok(http.try_send("POST", "sys/storage/raft/demote", Some(body)).await?.status.as_u16())
    }

    /// A client of one node, with the root token.
    pub(crate) fn root(&self, id: u64) -> anyhow::Result<Http> {
        Ok(self.servers.root(usize::try_from(id)?))
    }

    /// The nodes with their ids.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (u64, &Node)> {
        (1..).zip(&self.servers.nodes)
    }

    /// The same, mutable.
    pub(crate) fn nodes_mut(&mut self) -> impl Iterator<Item = (u64, &mut Node)> {
        (1..).zip(&mut self.servers.nodes)
    }

    /// The ids of all nodes.
    pub(crate) fn ids(&self) -> Vec<u64> {
        self.nodes().map(|(id, _)| id).collect()
    }

    /// One node.
    pub(crate) fn node(&mut self, id: u64) -> anyhow::Result<&mut Node> {
        let found = self.nodes_mut().find(|(other, _)| *other == id);
        let (_, node) = found.with_context(|| format!("there is no node {id}"))?;
        Ok(node)
    }

    /// Restarts a node. It starts sealed.
    pub(crate) fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        self.start_counts.increment(id);
        self.node(id)?.try_start()
    }

    /// The cluster as target of a workload.
    pub(crate) fn target(&self) -> Target {
        let keys = &self.servers.keys;
        let nodes = self.nodes().map(|(id, node)| TargetNode { id, url: node.api.clone() });
        Target {
            nodes: nodes.collect(),
            ca_pem: self.servers.api_ca.clone().map(String::into_bytes),
            root_token: Secret::new(&*keys.root_token),
            shares: keys.shares.iter().map(|share| Secret::new(&**share)).collect(),
            threshold: keys.threshold,
        }
    }

    /// Stops all nodes. Returns those that did not exit properly, with the reason.
    pub(crate) async fn stop_all(&mut self) -> Vec<(u64, String)> {
        let mut bad_exits = Vec::new();
        for (id, node) in self.nodes_mut() {
            if let Err(how) = stop(node).await {
                bad_exits.push((id, how));
            }
        }
        bad_exits
    }
}

/// Lets a node renew its certificate, which needs one file for certificate and key. Node 1 imports the CA's key.
fn configure_renewal(dir: &Path, node: &Node) -> anyhow::Result<()> {
    let [cert, key] = ["pem", "key"].map(|kind| format!("certs/node-{}.{kind}", node.id));
    let both = [fs::read(dir.join(&cert))?, fs::read(dir.join(&key))?];
    fs::write(dir.join(&key), both.concat())?;
    let mut peer = "[peer]\ncertificate_lifetime = \"800d\"\n".to_owned();
    if node.id == 1 {
        peer += "ca_key_file = \"certs/ca.key\"\n";
    }
    let config = fs::read_to_string(&node.config)?.replace(&cert, &key);
    Ok(fs::write(&node.config, config.replace("[peer]\n", &peer))?)
}

/// Stops a node, and kills it if that takes too long. Succeeds if it is not running.
pub(crate) async fn stop(node: &mut Node) -> Result<(), String> {
    stop_within(node, STOP_MAX).await
}

async fn stop_within(node: &mut Node, limit: Duration) -> Result<(), String> {
    if !node.runs() {
        return Ok(());
    }
    let starting = node.started.elapsed() < STARTING;
    node.signal("TERM");
    let ended = try_until("the process to end", limit, || ready(node.ended().ok_or("it runs")));
    match ended.await {
        Ok(status) if status.success() || (starting && status.signal() == Some(SIGTERM)) => Ok(()),
        Ok(status) => Err(status.to_string()),
        Err(_) => {
            node.kill();
            Err(format!("killed {} s after SIGTERM", limit.as_secs()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_tests::eventually;
    use std::time::Instant;

    const LOOP: &str = "echo up; while :; do sleep 0.01; done";

    #[tokio::test]
    async fn bad_exit_or_timeout_is_reported() {
        let long = Duration::from_secs(60);
        for (trap, age, limit, expected) in [
            ("trap 'exit 0' TERM", STARTING, long, Ok(())),
            ("", Duration::ZERO, long, Ok(())),
            ("", STARTING, long, Err("signal: 15 (SIGTERM)")),
            ("trap 'exit 3' TERM", STARTING, long, Err("exit status: 3")),
            ("trap '' TERM", STARTING, Duration::ZERO, Err("killed 0 s after SIGTERM")),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let peer = SocketAddr::from(([127, 0, 0, 1], 1));
            let shape = ClusterShape::default();
            // A shell runs the script in place of the server.
            let mut cluster =
                Cluster::create(dir.path(), Path::new("true"), &shape, &[(peer, peer)]).unwrap();
            let node = cluster.node(1).unwrap();
            node.launcher = vec!["sh".to_owned(), "-c".to_owned(), format!("{trap}\n{LOOP}")];
            node.start();
            let log = node.log.clone();
            eventually("the script to run", || {
                ready(fs::read_to_string(&log).is_ok_and(|text| text.contains("up")))
            })
            .await;
            node.started = Instant::now().checked_sub(age).unwrap();
            let ended = stop_within(node, limit).await;
            assert_eq!(ended, expected.map_err(str::to_owned), "{trap}");
            assert_eq!(stop(node).await, Ok(()), "it is not running");
        }
    }
}
