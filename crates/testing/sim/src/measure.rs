//! Measurements in virtual time. They show what timers and round trips cost. Processors and bandwidth are unlimited.

use crate::cluster::Cluster;
use crate::layout::{Geography, Layout};
use crate::network::Traffic;
use crate::read_leases;
use crate::run::on_virtual_time;
use crate::trace::{Detail, Trace};
use futures::future::{select_ok, try_join_all};
use holdfast_consensus::ReadLeases;
use holdfast_workload::{Exchange, Nodes as _, Request, Rng, Verb, insist};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// How long the load on the large cluster lasts, in seconds.
const LOAD_S: u32 = 10;
/// How long one secret is written. It is longer than a starved write would wait.
const HOT_SECRET_TIME: Duration = Duration::from_secs(40);
/// The size of a secret, in bytes.
const VALUE_BYTES: usize = 256;

/// How an idle cluster loses its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The leader of three nodes in one region is killed.
    Leader,
    /// Of five nodes in three regions, those in the leader's region are killed.
    RegionKilled,
    /// The same nodes keep running, but are cut off.
    RegionCutOff,
}

/// Requests per second, spread evenly over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// Writes of different secrets.
    pub writes: u32,
    /// Linearizable reads of one other secret.
    pub reads: u32,
}

/// What a cluster of 31 nodes in five regions did under a [`Load`].
#[derive(Clone, Debug)]
pub struct ScaleResult {
    /// What the leader sent per second.
    pub sent: Traffic,
    /// What the leader received per second.
    pub received: Traffic,
    /// What each other node sent per second, on average.
    pub sent_by_others: Traffic,
    /// The latencies of the writes.
    pub writes: Vec<Duration>,
    /// The latencies of the reads.
    pub reads: Vec<Duration>,
}

/// The time from the loss of the leader to the next acknowledged write on any remaining node.
///
/// # Errors
/// If the cluster does not start, or accepts no write for 30 seconds.
pub fn measure_failover(seed: u64, loss: Loss, read_leases: bool) -> Result<Duration, String> {
    let (voters, geography) = match loss {
        Loss::Leader => (3, Geography::Near),
        Loss::RegionKilled | Loss::RegionCutOff => (5, Geography::ThreeRegions),
    };
    on_virtual_time(seed, async {
        let cluster = stopped_cluster(seed, (voters, 0), geography, read_leases);
        let took = Box::pin(failover(&cluster, loss)).await;
        cluster.kill_all();
        took
    })
}

/// Loads five voters and 26 non-voters in five regions. With read leases, every node holds one.
pub fn measure_scale(seed: u64, load: Load, read_leases: bool) -> Result<ScaleResult, String> {
    on_virtual_time(seed, async {
        let cluster = stopped_cluster(seed, (5, 26), Geography::FiveRegions, read_leases);
        let result = Box::pin(scale(&cluster, load)).await;
        cluster.kill_all();
        result
    })
}

/// Lets `clients` on each node write one secret again and again, with five voters and these non-voters in five regions.
/// Returns how long that took, and the latencies of all writes.
pub fn measure_hot_secret(
    seed: u64,
    non_voters: u64,
    clients: usize,
) -> Result<(Duration, Vec<Duration>), String> {
    on_virtual_time(seed, async {
        let cluster = stopped_cluster(seed, (5, non_voters), Geography::FiveRegions, false);
        let result = Box::pin(hot_secret(&cluster, clients)).await;
        cluster.kill_all();
        result
    })
}

async fn hot_secret(
    cluster: &Cluster,
    clients: usize,
) -> Result<(Duration, Vec<Duration>), String> {
    prepare(cluster).await?;
    let began = Instant::now();
    let client = async |node| {
        let mut latencies = Vec::new();
        while began.elapsed() < HOT_SECRET_TIME {
            let sent = Instant::now();
            match cluster.exchange_within(HOT_SECRET_TIME, node, write(cluster, 0)).await {
                Exchange::Answered(response) if response.is_ok() => latencies.push(sent.elapsed()),
                _ => {
                    return Err(format!(
                        "a write on node {node} failed after {:?}",
                        sent.elapsed()
                    ));
                }
            }
        }
        Ok(latencies)
    };
    let latencies = try_join_all(cluster.ids().repeat(clients).into_iter().map(client)).await?;
    Ok((began.elapsed(), latencies.concat()))
}

fn stopped_cluster(
    seed: u64,
    (voters, non_voters): (u64, u64),
    geography: Geography,
    read_leases: bool,
) -> Cluster {
    let layout = Layout {
        voters,
        non_voters,
        geography,
        read_leases: read_leases.then(ReadLeases::default),
        snapshot_every: 100_000..100_001,
    };
    Cluster::new(seed, layout, Trace::new(Instant::now(), Detail::Hash))
}

/// Brings the cluster to a steady state. Returns its leader.
async fn prepare(cluster: &Cluster) -> Result<u64, String> {
    Box::pin(cluster.create()).await?;
    let kv = json!({ "type": "kv", "options": { "version": "2" } });
    let mount = Request::write("sys/mounts/measured", Some(&cluster.root_token()), kv);
    for request in [mount, write(cluster, 0)] {
        insist(cluster, &cluster.ids(), request).await.map_err(|why| why.to_string())?;
    }
    read_leases::wait_for_holders(cluster).await?;
    // Long enough for the nodes to measure their round trips, and to end at any moment between two heartbeats.
    let rng = Rng::new(cluster.setup.seed, "measurement");
    sleep(Duration::from_millis(rng.number(5000..6000))).await;
    cluster.leader().ok_or_else(|| "the cluster has no leader".to_owned())
}

fn write(cluster: &Cluster, secret: u64) -> Request {
    let body = json!({ "data": { "value": "x".repeat(VALUE_BYTES) } });
    let path = format!("measured/data/{secret}");
    Request::write(path, Some(&cluster.root_token()), body)
}

async fn failover(cluster: &Cluster, loss: Loss) -> Result<Duration, String> {
    let leader = prepare(cluster).await?;
    let geography = cluster.setup.layout.geography;
    // Three nodes have three region labels, so there the leader is lost alone.
    let is_lost = |id: &u64| geography.region(*id) == geography.region(leader);
    let (lost, left): (Vec<u64>, Vec<u64>) = cluster.ids().into_iter().partition(is_lost);
    for id in lost {
        if loss == Loss::RegionCutOff {
            let links = left.iter().flat_map(|other| [(id, *other), (*other, id)]);
            cluster.conditions.cut(links);
        } else {
            cluster.kill(id);
        }
    }
    let lost_at = Instant::now();
    let writes = left.iter().map(|id| {
        let node = std::slice::from_ref(id);
        Box::pin(insist(cluster, node, write(cluster, *id)))
    });
    select_ok(writes).await.map(|_| lost_at.elapsed()).map_err(|why| why.to_string())
}

async fn scale(cluster: &Cluster, load: Load) -> Result<ScaleResult, String> {
    let leader = prepare(cluster).await?;
    let before = cluster.conditions.effects();
    let read = Request::new(Verb::Read, "measured/data/0", Some(&cluster.root_token()));
    let writes = send(cluster, load.writes, |number| write(cluster, number + 1));
    let reads = send(cluster, load.reads, |_| read.clone());
    sleep(Duration::from_secs(u64::from(LOAD_S))).await;
    let after = cluster.conditions.effects();
    let (writes, reads) = (writes.join_all().await, reads.join_all().await);
    if cluster.leader() != Some(leader) {
        return Err("the leader changed during the measurement".to_owned());
    }
    let mut others = cluster.ids();
    others.retain(|id| *id != leader);
    Ok(ScaleResult {
        sent: per_second(&before.sent, &after.sent, &[leader]),
        received: per_second(&before.received, &after.received, &[leader]),
        sent_by_others: per_second(&before.sent, &after.sent, &others),
        writes: writes.into_iter().collect::<Result<_, _>>()?,
        reads: reads.into_iter().collect::<Result<_, _>>()?,
    })
}

/// Sends requests at a fixed rate, whether or not earlier ones were answered. Each task returns its latency.
fn send(
    cluster: &Cluster,
    rate: u32,
    make: impl Fn(u64) -> Request,
) -> JoinSet<Result<Duration, String>> {
    let mut tasks = JoinSet::new();
    for (number, node) in (0..rate * LOAD_S).zip(cluster.ids().into_iter().cycle()) {
        let (cluster, request) = (cluster.clone(), make(u64::from(number)));
        tasks.spawn(async move {
            sleep(Duration::from_secs(1) * number / rate).await;
            let sent = Instant::now();
            match cluster.exchange(node, request).await {
                Exchange::Answered(response) if response.is_ok() => Ok(sent.elapsed()),
                Exchange::Answered(response) => {
                    Err(format!("node {node} answered {}", response.status))
                }
                Exchange::NotSent | Exchange::Lost => Err(format!("node {node} did not answer")),
            }
        });
    }
    tasks
}

/// The average traffic of these nodes during the load.
fn per_second(
    before: &BTreeMap<u64, Traffic>,
    after: &BTreeMap<u64, Traffic>,
    nodes: &[u64],
) -> Traffic {
    let average = |amount: fn(&Traffic) -> u64| {
        let of = |all: &BTreeMap<u64, Traffic>, id: &u64| all.get(id).map_or(0, amount);
        let total: u64 = nodes.iter().map(|id| of(after, id) - of(before, id)).sum();
        total / (nodes.len() as u64 * u64::from(LOAD_S))
    };
    Traffic {
        messages: average(|traffic| traffic.messages),
        bytes: average(|traffic| traffic.bytes),
    }
}
