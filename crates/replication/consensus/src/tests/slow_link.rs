//! Replication over a slow link.

use super::cluster::{Cluster, SOON, eventually, key};
use holdfast_machine::{Command, Put, Replica as _, Transaction, Write};
use holdfast_transport::{Channel, Packet, Verdict};
use holdfast_types::{NodeId, TxnId};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Bytes per second. Within the deadline of a small append request the link carries 24 KiB.
const RATE: f64 = 80.0 * 1024.0;
/// Size of the largest append request on such a link, with its header.
const APPEND_MAX: usize = 68 * 1024;

/// The missing entries are more than the link carries within one deadline. In one request, they would be sent again and
/// again. A single large entry cannot be split and gets a longer deadline.
#[tokio::test(start_paused = true)]
async fn follower_behind_a_slow_link_catches_up() {
    let cluster = Cluster::memory(3).up().await;
    let leader = cluster.leader().await;
    let behind = 1 + leader % 3;
    cluster.memory_net().isolate(NodeId(behind));
    for i in 0..200 {
        let missed = large(&format!("k{i}"), 1_000, i);
        cluster.node(leader).propose(missed, SOON).await.expect("the others are a quorum");
    }
    cluster.memory_net().heal();
    let (sent, largest) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let seen = (Arc::clone(&sent), Arc::clone(&largest));
    let slow = move |passage: &Packet| {
        let log = passage.channel == Some(Channel::Log) && !passage.answer;
        if log && passage.to == NodeId(behind) {
            seen.0.fetch_add(passage.size, Ordering::Relaxed);
            seen.1.fetch_max(passage.size, Ordering::Relaxed);
            #[expect(clippy::cast_precision_loss, reason = "sizes of messages are small")]
            let seconds = passage.size as f64 / RATE;
            return Verdict::Delay(Duration::from_secs_f64(seconds));
        }
        Verdict::Deliver
    };
    cluster.memory_net().filter(slow);
    let has =
        async |name: &str| cluster.node(behind).view().unwrap().get(&key(name)).unwrap().is_some();
    eventually("the follower has caught up", async || has("k199").await).await;
    let (sent, most) = (&sent, largest.load(Ordering::Relaxed));
    assert!(sent.load(Ordering::Relaxed) > APPEND_MAX, "too few bytes for this test");
    assert!(most < APPEND_MAX, "request of {most} bytes");

    let large = large("large", 100_000, 200);
    cluster.node(leader).propose(large, SOON).await.expect("the others are a quorum");
    eventually("the large entry is replicated", async || has("large").await).await;
    assert!(largest.load(Ordering::Relaxed) > 100_000);
    cluster.down().await;
}

fn large(name: &str, bytes: usize, number: u8) -> Command {
    Command::Transaction(Transaction {
        txn_id: TxnId::new(0, [number; 8]),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put { key: key(name), replaces: 0, value: vec![0; bytes] })],
    })
}
