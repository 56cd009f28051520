//! Measures start time, the time without writes after the leader is killed, and how long writers wait when
//! leadership moves as planned.

use crate::load;
use crate::report::progress;
use crate::results::BenchResults;
use holdfast_tests::{Cluster, until};
use serde_json::json;
use std::time::{Duration, Instant};

const TITLE: &str = "Failover";

/// Kills the leader repeatedly.
pub(crate) async fn measure(kills: usize, results: &mut BenchResults) {
    let mut cluster = Cluster::configured(3).with_lan_timing().made_ready().await;
    for round in 0..kills {
        let kill = kill_leader(&mut cluster, round).await;
        let table = results.table(TITLE);
        table.add("From a kill of the leader to the next write", &[("ms", kill.gap_ms)]);
        table.add("From a start to the first response", &[("ms", kill.start_ms)]);
        progress(&format!("leader kill {} of {kills} measured", round + 1));
    }
}

/// Number of writers, spread over the nodes that do not lead at first.
const WRITERS: usize = 8;
/// Duration of the load at each switchover, which happens after a quarter of it.
const LOAD: Duration = Duration::from_secs(2);

/// Moves leadership repeatedly while clients write through the other nodes: by command, and by stopping the leader.
pub(crate) async fn switchovers(count: usize, results: &mut BenchResults) {
    let mut cluster = Cluster::configured(3).with_lan_timing().made_ready().await;
    for round in 0..count * 2 {
        let leader = cluster.leader().await;
        let others: Vec<_> = cluster.followers().await;
        let others: Vec<_> = others.into_iter().map(|id| cluster.root(id)).collect();
        let operator = others[0].clone();
        let writes = load::run(WRITERS, LOAD, move |client, n| {
            let node = others[client % others.len()].clone();
            async move {
                let body = json!({ "data": { "n": n } });
                let path = format!("secret/data/switchover/{client}");
                let sent = node.try_send("POST", &path, Some(body)).await;
                sent.is_ok_and(|answer| answer.status == 200)
            }
        });
        let stops = round % 2 == 1;
        let node = cluster.node(leader);
        let switch = async {
            tokio::time::sleep(LOAD / 4).await;
            if stops {
                node.signal("TERM");
            } else {
                operator.send("PUT", "sys/step-down", None).await.expect(204);
            }
        };
        let (writes, ()) = tokio::join!(writes, switch);
        if stops {
            node.wait_for_exit().await;
            cluster.start(leader).await;
            cluster.unseal(leader).await;
        }
        let name = if stops { "SIGTERM to the leader" } else { "operator step-down" };
        results.table(TITLE).add(
            &format!("Longest write during {name}"),
            &[("ms", writes.longest_ms), ("Failed", writes.failed)],
        );
        progress(&format!("switchover {} of {} measured", round + 1, count * 2));
    }
}

/// What one kill of the leader cost, in milliseconds.
pub(crate) struct Kill {
    /// Until the first acknowledged write.
    pub(crate) gap_ms: f64,
    /// From the start of its process to its first response.
    pub(crate) start_ms: f64,
}

/// Kills the leader, waits for an acknowledged write, then starts and unseals the killed node.
pub(crate) async fn kill_leader(cluster: &mut Cluster, round: usize) -> Kill {
    let leader = cluster.leader().await;
    let followers = cluster.followers().await;
    let survivor = cluster.root(followers[round % followers.len()]);
    let killed = Instant::now();
    cluster.node(leader).kill();
    let path = format!("secret/data/failover/{round}");
    let limit = Duration::from_secs(30);
    until("the first acknowledged write", limit, || async {
        let body = json!({ "data": { "n": 1 } });
        match survivor.try_send("POST", &path, Some(body)).await {
            Ok(answer) if answer.status == 200 => Ok(()),
            Ok(answer) => Err(answer.text),
            Err(error) => Err(error.to_string()),
        }
    })
    .await;
    let gap_ms = killed.elapsed().as_secs_f64() * 1000.0;
    let started = Instant::now();
    cluster.start(leader).await;
    let start_ms = started.elapsed().as_secs_f64() * 1000.0;
    cluster.unseal(leader).await;
    Kill { gap_ms, start_ms }
}

/// A process's memory in MiB: `VmRSS`, resident now, or `VmHWM`, the most that was.
pub(crate) fn resident_mib(pid: u32, field: &str) -> anyhow::Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field));
    let kib: f64 = line.and_then(|line| line.split_whitespace().nth(1)).unwrap_or("0").parse()?;
    Ok(kib / 1024.0)
}
