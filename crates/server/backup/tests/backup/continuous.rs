//! The limits of a continuous backup, in virtual time.

use holdfast_barrier::snapshot::continuous::SegmentName;
use holdfast_fixture::{Node, TestCluster, expect_refusal};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, interval, sleep};

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/main";
const STATUS: &str = "sys/storage/raft/snapshot-auto/status/main";
const SECOND: Duration = Duration::from_secs(1);

/// Waits for a base after the one with this URL. A step of the wait also archives the status itself.
async fn next_base(cluster: &TestCluster, after: &serde_json::Value) {
    let deadline = Instant::now() + 60 * SECOND;
    while cluster.data(STATUS).await["last_snapshot_url"] == *after {
        assert!(Instant::now() < deadline, "no base was saved");
        sleep(10 * SECOND).await;
    }
}

/// Runs a test beside a leader that archives. It gets the folder of the segments.
async fn with_backup(test: impl AsyncFnOnce(&TestCluster, &Path)) {
    let test = async |cluster: &TestCluster, _: &Node, folder: &Path| test(cluster, folder).await;
    with_backup_while(&AtomicBool::new(true), test).await;
}

async fn with_backup_while(leads: &AtomicBool, test: impl AsyncFnOnce(&TestCluster, &Node, &Path)) {
    let (cluster, dir) = (TestCluster::open().await, tempfile::tempdir().unwrap());
    let leader = cluster.node_in(&dir).await;
    cluster.post(CONFIG, json!({ "interval": "6h", "continuous": true })).await;
    let tested = async {
        next_base(&cluster, &json!("")).await;
        let mut paths =
            dir.path().join("snapshots").read_dir().unwrap().map(|entry| entry.unwrap().path());
        test(&cluster, &leader, &paths.find(|path| path.is_dir()).unwrap()).await;
    };
    tokio::select! {
        () = Box::pin(leader.0.run_snapshots(|| leads.load(Relaxed))) => unreachable!(),
        () = Box::pin(tested) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn idle_cluster_writes_one_object_a_minute() {
    with_backup(async |cluster, folder| {
        let before = folder.read_dir().unwrap().count();
        let mut pace = interval(10 * SECOND);
        for _ in 0..=30 {
            cluster.node.0.barrier().probe().await;
            pace.tick().await;
        }
        assert_eq!(folder.read_dir().unwrap().count() - before, 5);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn failing_destination_gets_a_bounded_queue_and_then_a_new_base() {
    with_backup(async |cluster, folder| {
        let (moved, status) = (folder.with_extension("moved"), || cluster.data(STATUS));
        fs::rename(folder, &moved).unwrap();
        fs::write(folder, "").unwrap();
        let mut pace = interval(SECOND);
        for _ in 0..80 {
            let barrier = cluster.node.0.barrier();
            let mut txn = barrier.begin_local().unwrap();
            let name = holdfast_barrier::Name::new(
                holdfast_types::NamespaceId::ROOT,
                holdfast_types::Class::Config,
            )
            .with("large");
            let value = txn.index().to_be_bytes().repeat(125_000);
            txn.put(&name, value.into()).unwrap();
            barrier.commit(txn, SECOND).await.unwrap();
            pace.tick().await;
        }
        cluster.replica.purge_log();
        let failing = status().await;
        assert_ne!(failing["archive_error"], "");
        fs::remove_file(folder).unwrap();
        fs::rename(&moved, folder).unwrap();
        next_base(cluster, &failing["last_snapshot_url"]).await;
        let bytes: u64 =
            folder.read_dir().unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum();
        assert!((64..68).contains(&(bytes >> 20)), "{bytes}");
        let healed = status().await;
        assert_eq!([&healed["archive_gaps"], &healed["archive_error"]], [&json!(1), &json!("")]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn idle_leader_clears_the_failure_that_its_predecessor_reported() {
    let leads = AtomicBool::new(true);
    with_backup_while(&leads, async |cluster, _, folder| {
        let until_failing = async |is_failing: bool| {
            let (deadline, mut pace) = (Instant::now() + 10 * SECOND, interval(SECOND / 10));
            loop {
                let status = cluster.data(STATUS).await;
                if (status["archive_error"] != "") == is_failing {
                    return status;
                }
                assert!(pace.tick().await < deadline, "{status:?}");
            }
        };
        let moved = folder.with_extension("moved");
        fs::rename(folder, &moved).unwrap();
        fs::write(folder, "").unwrap();
        cluster.post("cubbyhole/a", json!({ "k": "v" })).await;
        let failing = until_failing(true).await;

        // The former leader uploads all changes, but may no longer store the status.
        leads.store(false, Relaxed);
        fs::remove_file(folder).unwrap();
        fs::rename(&moved, folder).unwrap();
        let count = || folder.read_dir().unwrap().count();
        let (before, deadline) = (count(), Instant::now() + 10 * SECOND);
        // One segment has the write, and one the failure.
        while count() < before + 2 {
            assert!(Instant::now() < deadline, "the last segments are missing");
            sleep(SECOND).await;
        }
        leads.store(true, Relaxed);
        let healed = until_failing(false).await;
        assert_eq!(healed["last_snapshot_url"], failing["last_snapshot_url"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn key_rotation_counts_as_a_gap_only_during_an_outage() {
    with_backup(async |cluster, folder| {
        let (moved, status) = (folder.with_extension("moved"), || cluster.data(STATUS));
        for (outage_s, gaps) in [(0, 0), (20, 1)] {
            let (before, mut pace) = (status().await, interval(SECOND));
            fs::rename(folder, &moved).unwrap();
            fs::write(folder, "").unwrap();
            cluster.post("cubbyhole/a", json!({ "k": outage_s })).await;
            cluster.post("sys/rotate", json!({})).await;
            for _ in 0..outage_s {
                pace.tick().await;
                let now_ms = cluster.node.0.barrier().begin_local().unwrap().now_ms();
                cluster.set_time_ms(now_ms + 1000).await;
            }
            fs::remove_file(folder).unwrap();
            fs::rename(&moved, folder).unwrap();
            next_base(cluster, &before["last_snapshot_url"]).await;
            assert_eq!(status().await["archive_gaps"], gaps);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn new_base_does_not_hide_that_the_destination_was_emptied() {
    with_backup(async |cluster, folder| {
        let status = || cluster.data(STATUS);
        let run = "sys/storage/raft/snapshot-auto/run/main";
        for (cause, is_emptied, gaps) in [(run, false, 0), ("sys/rotate", true, 1), (run, true, 2)]
        {
            let before = status().await;
            if is_emptied {
                fs::remove_dir_all(folder.parent().unwrap()).unwrap();
            }
            cluster.post(cause, json!({})).await;
            next_base(cluster, &before["last_snapshot_url"]).await;
            assert_eq!(status().await["archive_gaps"], gaps, "{cause}");
        }
    })
    .await;
}

/// Makes a change, and returns the file of the segment that has it.
async fn next_segment(cluster: &TestCluster, folder: &Path) -> PathBuf {
    let barrier = cluster.node.0.barrier();
    let before = barrier.begin_local().unwrap().index();
    cluster.post("cubbyhole/a", json!({ "k": before })).await;
    let index = barrier.begin_local().unwrap().index();
    let has_change = |path: &PathBuf| {
        let name = SegmentName::parse(path.to_str().unwrap());
        name.is_some_and(|name| name.after < index && index <= name.upto)
    };
    let (deadline, mut pace) = (Instant::now() + 10 * SECOND, interval(SECOND));
    loop {
        assert!(pace.tick().await < deadline, "no segment was written");
        let mut paths = folder.read_dir().unwrap().map(|one| one.unwrap().path());
        if let Some(path) = paths.find(has_change) {
            return path;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_base_does_not_hide_a_lost_segment() {
    with_backup(async |cluster, folder| {
        let status = || cluster.data(STATUS);
        let mut gaps = 0;
        for cause in ["sys/storage/raft/snapshot-auto/run/main", "sys/rotate"] {
            for lost in [None, Some(0), Some(1), Some(2), None] {
                let (before, mut segments) = (status().await, Vec::new());
                for _ in 0..3 {
                    segments.push(next_segment(cluster, folder).await);
                }
                if let Some(at) = lost {
                    fs::remove_file(&segments[at]).unwrap();
                    gaps += 1;
                }
                cluster.post(cause, json!({})).await;
                next_base(cluster, &before["last_snapshot_url"]).await;
                assert_eq!(status().await["archive_gaps"], gaps, "{cause} {lost:?}");
            }
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_counts_a_segment_that_its_predecessor_wrote_and_is_lost() {
    let leads = AtomicBool::new(true);
    with_backup_while(&leads, async |cluster, leader, folder| {
        let status = || cluster.data(STATUS);
        let has_archiver = async || {
            let metrics = leader.data(&cluster.root, "sys/metrics").await;
            metrics["text"].as_str().unwrap().contains("backup_lag_seconds{")
        };
        let mut gaps = 0;
        for cause in ["sys/storage/raft/snapshot-auto/run/main", "sys/rotate"] {
            for is_lost in [false, true] {
                let before = status().await;
                let segment = next_segment(cluster, folder).await;
                next_segment(cluster, folder).await;
                assert!(has_archiver().await);
                leads.store(false, Relaxed);
                let (deadline, mut pace) = (Instant::now() + 10 * SECOND, interval(SECOND));
                while has_archiver().await {
                    assert!(pace.tick().await < deadline, "the former leader goes on");
                }
                if is_lost {
                    fs::remove_file(segment).unwrap();
                    gaps += 1;
                }
                cluster.post(cause, json!({})).await;
                leads.store(true, Relaxed);
                next_base(cluster, &before["last_snapshot_url"]).await;
                assert_eq!(status().await["archive_gaps"], gaps, "{cause}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn archive_that_is_too_long_is_refused() {
    let cluster = TestCluster::open().await;
    for (interval, retain, field) in [("169h", 1, "interval"), ("24h", 91, "retain")] {
        let settings = json!({ "interval": interval, "retain": retain, "continuous": true });
        let refused = expect_refusal(cluster.write(CONFIG, settings).await);
        assert!(refused.to_string().contains(field), "{refused}");
    }
}
