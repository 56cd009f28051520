//! Continuous backup with the client program, in a directory and in SeaweedFS.

use crate::recover::recover;
use holdfast_tests::{Cluster, Seaweed, client_program, eventually, until};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::{Path, PathBuf};

pub(super) const SCHEDULE: &str = "sys/storage/raft/snapshot-auto";
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(120);
const CANARY: &str = "canary-of-the-archive";

/// Writes and archives a value. Returns the log index of the write.
pub(super) async fn put(cluster: &Cluster, value: u64) -> String {
    let written = cluster
        .root(1)
        .post(&format!("secret/data/{CANARY}"), json!({ "data": { CANARY: value } }))
        .await
        .expect(200);
    cluster.wait_for_archive(1).await.unwrap();
    written.index().unwrap().to_string()
}

pub(super) async fn value(cluster: &Cluster, mount: &str) -> Json {
    cluster.root(1).get(&format!("{mount}/data/{CANARY}")).await.body["data"]["data"][CANARY].take()
}

pub(super) async fn status(cluster: &Cluster) -> Json {
    cluster.root(1).get(&format!("{SCHEDULE}/status/main")).await.body["data"].take()
}

pub(super) async fn assert_refused(cluster: &Cluster, args: &[&str], texts: &[&str]) {
    let why = cluster.snapshot(args).await.unwrap_err().to_string();
    assert!(texts.iter().all(|text| why.contains(text)), "{why}");
}

/// Oldest first, after the snapshots.
pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.retain(|path| path.extension().unwrap() != "part");
    all.sort();
    all
}

async fn change_leader(cluster: &Cluster) {
    let before = cluster.leader().await;
    cluster.root(before).post("sys/step-down", json!({})).await;
    eventually("another leader", async || cluster.leader().await != before).await;
}

/// Restores the latest state on a new node.
pub(super) async fn recovered(lost: &Cluster, source: &[&str]) -> Cluster {
    let mut new = new_cluster().await;
    new.snapshot(&[&["restore", "--at=latest", "--yes"], source].concat()).await.unwrap();
    new.unseal_restored(lost.keys.clone()).await.unwrap();
    new
}

async fn post(cluster: &Cluster, path: &str) {
    cluster.root(1).write(path, json!({ "k": "v" })).await;
}

/// Changes the MAC of a segment, and corrects the checksum after it.
fn with_wrong_mac(mut file: Vec<u8>) -> Vec<u8> {
    let end = (0..file.len())
        .find(|end| file[*end..].starts_with(blake3::hash(&file[..*end]).as_bytes()))
        .unwrap();
    file[end - 1] ^= 1;
    [&file[..end], blake3::hash(&file[..end]).as_bytes(), &file[end + 32..]].concat()
}

async fn new_cluster() -> Cluster {
    let new = Cluster::uninitialized(1).await;
    new.leader().await;
    new
}

#[tokio::test]
async fn mount_and_cluster_are_restored_across_leaders_keys_and_restores() {
    let mut cluster = Cluster::configured(3);
    let archive = cluster.dir().join("archive");
    cluster.share_snapshot_directory(&archive);
    let (mut cluster, location) = (cluster.made_ready().await, archive.to_str().unwrap());
    cluster.back_up_continuously(json!({})).await.unwrap();
    let first = put(&cluster, 1).await;
    change_leader(&cluster).await;
    put(&cluster, 2).await;
    let listed = cluster.snapshot(&["list", location]).await.unwrap();
    assert!(listed[1].is_null(), "the leader did not continue the chain: {listed}");
    let second = listed[0]["restorable"]["until"].as_str().unwrap();
    post(&cluster, "sys/rotate/root").await;
    cluster.wait_for_archive(1).await.unwrap();
    let third = put(&cluster, 3).await;
    assert_refused(
        &cluster,
        &["verify", location, "--at", second.trim_end_matches('Z')],
        &["no zone"],
    )
    .await;
    for (at, to, expected) in
        [(first.as_str(), "first", 1), (second, "second", 2), ("latest", "third", 3)]
    {
        cluster
            .snapshot(&["restore", location, "--at", at, "--mount=secret", "--to", to, "--yes"])
            .await
            .unwrap();
        assert_eq!(value(&cluster, to).await, expected);
    }
    put(&cluster, 4).await;
    // The second restore undoes the first.
    for (at, expected) in [(third.as_str(), 3), ("latest", 4)] {
        // It is refused until the leader has finished the work of the previous one.
        let args = ["restore", location, "--at", at, "--yes"];
        until("the restore", PATIENCE, || cluster.snapshot(&args)).await;
        cluster.wait_for_sealed_nodes(&[1, 2, 3]).await;
        cluster.unseal_restored(cluster.keys.clone()).await.unwrap();
        assert_eq!(value(&cluster, "secret").await, expected);
    }
    cluster.snapshot(&["schedule", "resume", "main"]).await.unwrap();
    put(&cluster, 5).await;
    assert_eq!(status(&cluster).await["archive_gaps"], 0);
    let new = recovered(&cluster, &[location]).await;
    assert_eq!(value(&new, "secret").await, 5);
    for file in files(&archive) {
        assert!(!String::from_utf8_lossy(&fs::read(file).unwrap()).contains(CANARY));
    }
}

/// The surviving node lacks writes of 32 clients, and its cluster uses their indexes again.
#[tokio::test]
async fn writes_that_a_quorum_recovery_lost_are_on_the_old_timeline() {
    let mut cluster = Cluster::configured(3);
    let archive = cluster.dir().join("archive");
    cluster.share_snapshot_directory(&archive);
    let (mut cluster, location) = (cluster.made_ready().await, archive.to_str().unwrap());
    cluster.back_up_continuously(json!({})).await.unwrap();
    cluster.node(1).kill();
    cluster.wait_for_archive(2).await.unwrap();
    let write = async |n: usize| {
        let written =
            cluster.root(2 + n % 2).post(&format!("numbered/{n}"), json!({ "k": "v" })).await;
        written.expect(204).index().unwrap()
    };
    let indexes = futures::future::join_all((0..32).map(write)).await;
    cluster.wait_for_archive(2).await.unwrap();
    cluster.nodes.iter_mut().for_each(holdfast_tests::Node::kill);
    cluster.start(1).await;
    for share in &cluster.keys.shares[..2] {
        eventually("an approval", async || {
            recover(&cluster, &[1], share, &["--yes", "-"]).status.success()
        })
        .await;
    }
    cluster.unseal(1).await;
    put(&cluster, 1).await;
    let new = recovered(&cluster, &[location]).await;
    assert_eq!(value(&new, "secret").await, 1);
    new.root(1).get("numbered/0").await.expect(404);

    let listed = cluster.snapshot(&["list", location]).await.unwrap();
    let old = listed[0]["restorable"]["timeline"].as_str().unwrap();
    let middle = indexes.iter().sum::<u64>() / 32;
    let line = format!(
        "restore {location} --timeline={old} --at={middle} --mount=numbered --to=lost --yes"
    );
    cluster.snapshot(&Vec::from_iter(line.split(' '))).await.unwrap();
    for (n, index) in indexes.into_iter().enumerate() {
        let status = if index <= middle { 200 } else { 404 };
        cluster.root(1).get(&format!("lost/{n}")).await.expect(status);
    }
}

#[tokio::test]
async fn missing_and_forged_segments_change_nothing() {
    let cluster = Cluster::ready(1).await;
    cluster.back_up_continuously(json!({})).await.unwrap();
    let good = put(&cluster, 1).await;
    put(&cluster, 2).await;
    let before = files(&cluster.nodes[0].data.join("backups")).len();
    post(&cluster, "numbered/last").await;
    post(&cluster, "sys/seal").await;
    eventually("the sealed node to archive its last write", async || {
        files(&cluster.nodes[0].data.join("backups")).len() > before
    })
    .await;
    cluster.unseal(1).await;
    let last = put(&cluster, 3).await;
    let archive = cluster.nodes[0].data.join("backups");
    let restore = |at| ["restore", archive.to_str().unwrap(), "--at", at, "--yes", "--force"];
    let name = |path: &Path| path.file_name().unwrap().to_str().unwrap().to_owned();
    let reaches = |path: &PathBuf| {
        path.extension().unwrap() == "seg"
            && name(path).split('-').nth(2).unwrap().parse::<u64>().unwrap()
                >= last.parse().unwrap()
    };
    let path = files(&archive).into_iter().find(reaches).unwrap();
    put(&cluster, 4).await;
    let file = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert_refused(&cluster, &restore("latest"), &[&name(&path), "is missing; the last time"])
        .await;

    fs::write(&path, with_wrong_mac(file)).unwrap();
    assert_refused(&cluster, &restore("latest"), &[&name(&path), "wrong MAC", "the last time"])
        .await;
    assert_eq!(value(&cluster, "secret").await, 4);

    let mut new = new_cluster().await;
    new.snapshot(&restore(&last)).await.unwrap();
    for (share, status) in cluster.keys.shares.iter().zip([200, 400]) {
        new.http(1).post("sys/unseal", json!({ "key": share })).await.expect(status);
    }
    new.snapshot(&restore(&good)).await.unwrap();
    new.unseal_restored(cluster.keys.clone()).await.unwrap();
    assert_eq!(value(&new, "secret").await, 1);
}

#[tokio::test]
async fn bucket_survives_an_outage_and_a_leader_change() {
    let Some(programs) = client_program("HOLDFAST_SEAWEEDFS") else {
        return;
    };
    let program = Path::new(&programs).join("weed");
    let (s3, cluster) = tokio::join!(Seaweed::start(&program), Cluster::ready(2));
    let s3 = s3.unwrap();
    cluster.back_up_continuously(s3.schedule("prod")).await.unwrap();
    let base = status(&cluster).await["last_snapshot_url"].take();
    s3.process.signal("STOP");
    post(&cluster, "numbered/outage").await;
    eventually("the failure", async || status(&cluster).await["archive_error"] != "").await;
    change_leader(&cluster).await;
    s3.process.signal("CONT");
    put(&cluster, 1).await;
    eventually("its end", async || status(&cluster).await["archive_error"] == "").await;
    assert_eq!(status(&cluster).await["last_snapshot_url"], base);
    let new = recovered(&cluster, &["s3://backups/prod/", "--endpoint", &s3.endpoint]).await;
    assert_eq!(value(&new, "secret").await, 1);
    new.root(1).get("numbered/outage").await.expect(200);
}

#[tokio::test]
async fn update_keeps_the_destination_and_the_retention() {
    let cluster = Cluster::ready(1).await;
    for (flags, continuous) in [
        ("--every=6h --keep=28 --to=a --continuous", true),
        ("--every=3h", true),
        ("--continuous=false", false),
    ] {
        let args = Vec::from_iter("schedule set main".split(' ').chain(flags.split(' ')));
        until("the schedule", PATIENCE, || cluster.snapshot(&args)).await;
        let set = &cluster.snapshot(&["schedule", "list"]).await.unwrap()[0];
        assert_eq!(
            json!([set["retain"], set["path_prefix"], set["continuous"]]),
            json!([28, "a", continuous])
        );
    }
}
