//! Faults that make a follower need a Raft snapshot.

use super::Testbed;
use crate::faults::{Evidence, data};
use crate::terminal::Progress;
use anyhow::{Context, ensure};
use holdfast_tests::{Http, Node, try_until};
use serde_json::json;
use std::fs;
use std::time::Duration;
use tokio::task::block_in_place;

/// The size at which a node purges its log.
const LOG_BYTES_MAX: u32 = 256 << 20;
/// The size of one write, below the limit of a request.
const FILLER_BYTES: u32 = 900_000;
/// The writes replace each other, so that the snapshot stays small.
const FILLER_KEYS: u32 = 16;
/// Time limit for each write, for the purge, and for the snapshot.
const STEP_MAX: Duration = Duration::from_secs(30);

/// Keeps the follower down until the leader has purged the entries that it needs, and waits for it to get a snapshot.
pub(super) async fn send(
    testbed: &mut Testbed,
    leader: u64,
    follower: u64,
    is_damaged: bool,
    progress: &Progress,
) -> anyhow::Result<Evidence> {
    block_in_place(|| testbed.kill(&[follower]))?;
    let before = ReceivedSnapshots::of(testbed.cluster.node(follower)?)?;
    let http = testbed.cluster.root(leader)?;
    overfill_log(&http, progress).await?;
    let leader_data = testbed.cluster.node(leader)?.data.clone();
    let table = try_until("the log to be purged", STEP_MAX, || async {
        let bytes = log_bytes(&http).await?;
        ensure!(bytes < u64::from(LOG_BYTES_MAX), "it has {bytes} bytes");
        data::largest_table(&leader_data.join("snapshots"))
    })
    .await?;
    if is_damaged {
        data::flip_middle_bit(&table, 0)?;
        // A compaction may have replaced that table in the state. If not, the same bit would be flipped back.
        data::flip_middle_bit(&data::largest_table(&leader_data.join("state"))?, 1)?;
    }
    testbed.cluster.restart(follower)?;
    progress.show("waiting for a snapshot");
    let node = &*testbed.cluster.node(follower)?;
    let seen = try_until("a snapshot", STEP_MAX, || async {
        let now = ReceivedSnapshots::of(node)?;
        ensure!(now != before, "none has arrived");
        Ok(now.refused > before.refused)
    });
    Ok(match seen.await {
        Ok(true) => Evidence::new(is_damaged, format!("n{follower} refused a snapshot")),
        Ok(false) => Evidence::new(!is_damaged, format!("n{follower} installed a snapshot")),
        Err(why) => Evidence::new(false, format!("n{follower}: {why}")),
    })
}

/// The traces that snapshots leave on their receiver.
#[derive(PartialEq, Eq)]
struct ReceivedSnapshots {
    /// Each installed snapshot begins a new generation of the state.
    generation: Vec<u8>,
    refused: usize,
}

impl ReceivedSnapshots {
    fn of(node: &Node) -> anyhow::Result<Self> {
        // First, so that a refusal before an installation is never missed.
        let generation = fs::read(node.data.join("state/current"));
        let log = fs::read(&node.log).context("reading the log of a node")?;
        let log = String::from_utf8_lossy(&log);
        Ok(Self {
            generation: generation.context("reading state/current")?,
            refused: log.matches("snapshot not installed").count(),
        })
    }
}

async fn overfill_log(http: &Http, progress: &Progress) -> anyhow::Result<()> {
    let body = json!({ "filler": "x".repeat(FILLER_BYTES as usize) });
    let writes = LOG_BYTES_MAX / FILLER_BYTES * 5 / 4;
    for write in 0..writes {
        progress.show(&format!("filling the log: {write} of {writes} writes"));
        let path = format!("cubbyhole/filler-{}", write % FILLER_KEYS);
        try_until("a large write", STEP_MAX, || async {
            let answer = http.try_send("POST", &path, Some(body.clone())).await?;
            ensure!(answer.status.is_success(), "{}", answer.text);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn log_bytes(http: &Http) -> anyhow::Result<u64> {
    let metrics = http.try_send("GET", "sys/metrics?format=prometheus", None).await?.text;
    let bytes = metrics.lines().find_map(|line| line.strip_prefix("holdfast_raft_log_bytes "));
    Ok(bytes.context("its size is not reported")?.parse()?)
}
