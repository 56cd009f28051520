//! Full disks and large logs.

use super::cluster::{Cluster, SOON, eventually, put};
use holdfast_machine::{Command, DiskSpace, Outcome, Replica as _, Write};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const GIB: u64 = 1 << 30;
const FULL: u64 = GIB / 32;
const EXHAUSTED: u64 = 0;

/// The free space of nodes 1 to 3, of one GiB each.
type Free = Arc<[AtomicU64; 3]>;

fn with_disks(cluster: Cluster) -> (Cluster, Free) {
    let free: Free = Arc::new([GIB, GIB, GIB].map(AtomicU64::new));
    let disks = Arc::clone(&free);
    let cluster = cluster.with_options(move |options| {
        let (disks, at) = (Arc::clone(&disks), usize::try_from(options.node.0 - 1).unwrap());
        options.disk_space = Arc::new(move || {
            let free = disks[at].load(Ordering::SeqCst);
            Some(DiskSpace { free, total: GIB })
        });
    });
    (cluster, free)
}

fn set(free: &Free, id: u64, bytes: u64) {
    free[usize::try_from(id - 1).unwrap()].store(bytes, Ordering::SeqCst);
}

#[tokio::test(start_paused = true)]
async fn full_disks_are_reported_until_there_is_room() {
    let (cluster, free) = with_disks(Cluster::memory(3));
    let cluster = cluster.up().await;
    set(&free, 1, FULL);
    eventually("the others know the disk of node 1", async || {
        cluster.node(2).disks().iter().any(|(id, disk)| id.0 == 1 && disk.free == FULL)
    })
    .await;
    let full = cluster.node(2).full_disks();
    assert!(full.is_empty(), "two of three have room");
    set(&free, 3, FULL);
    for id in 1..=3 {
        let full = [NodeId(1), NodeId(3)];
        eventually("each node reports both full disks", async || {
            cluster.node(id).full_disks() == full
        })
        .await;
        let trouble = cluster.node(id).status().trouble().unwrap_or_default();
        assert!(trouble.contains("full disks (nodes: 1, 3)"), "{trouble}");
    }
    cluster.put(1, "still-possible", 1).await;
    set(&free, 1, GIB);
    eventually("no node reports full disks", async || {
        (1..=3).all(|id| cluster.node(id).full_disks().is_empty())
    })
    .await;
    cluster.down().await;
}

/// It would fail if it stored entries until the disk is full, and could then not start again.
#[tokio::test(start_paused = true)]
async fn leader_with_exhausted_disk_hands_over() {
    let (cluster, free) = with_disks(Cluster::memory(3));
    let cluster = cluster.up().await;
    let full = cluster.leader().await;
    set(&free, full, EXHAUSTED);
    eventually("another node leads", async || {
        let leader = cluster.node(full).status().leader;
        leader.is_some_and(|leader| leader.0 != full)
    })
    .await;
    let leader = cluster.leader().await;
    cluster.put(leader, "a", 1).await;
    assert_eq!(cluster.local(full, "a"), None, "it stores nothing");
    set(&free, full, GIB);
    eventually("it has caught up", async || cluster.local(full, "a") == Some(1)).await;
    cluster.down().await;
}

/// Only RocksDB reports the size of the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_with_large_entries_is_purged() {
    /// More than RocksDB keeps in memory, and far fewer than the entries after which Raft makes a snapshot.
    const ENTRIES: usize = 24;
    let cluster =
        Cluster::rocksdb(1).with_options(|options| options.log_bytes_max = 4 << 20).up().await;
    let mut replaces = 0;
    for _ in 0..ENTRIES {
        let mut command = put("large", 0, replaces);
        if let Command::Transaction(txn) = &mut command
            && let Write::Put(put) = &mut txn.writes[0]
        {
            // Like ciphertext, it cannot be compressed.
            put.value = vec![0; 1 << 20];
            getrandom::fill(&mut put.value).unwrap();
        }
        let done = cluster.node(1).propose(command, SOON).await;
        let Ok(Outcome::Applied { index }) = done else {
            panic!("write failed: {done:?}");
        };
        replaces = index;
    }
    eventually("the log is purged", async || cluster.node(1).inner.log.bounds().purged.is_some())
        .await;
    cluster.down().await;
}
