//! A node that is set up against the manual in every way.

use super::faults::Shim;
use super::*;
use holdfast_doubles::prometheus::PROMTOOL;
use holdfast_tests::{are_installed, free_address, unsupported};
use serde_json::json;

const SCHEDULE: &str = "sys/storage/raft/snapshot-auto";

/// Replaces the certificates with some that expire in five days.
fn age_certificates(cluster: &Cluster) {
    let (shim, certs) = (Shim::new(), cluster.dir().join("certs"));
    shim.shift_clock(-3645 * 86_400);
    std::fs::remove_dir_all(&certs).unwrap();
    let mut create = Command::new(binary());
    create.args(["cluster", "certs", "--name=test", "--nodes=1", "--out"]).arg(certs);
    assert!(create.envs(shim.variables()).output().unwrap().status.success());
}

async fn audit_and_backups_fail(cluster: &Cluster) {
    let before = scrape(cluster).await;
    assert_rule_fails("audit", "No audit device", cluster).await;
    let device = json!({ "type": "file", "options": { "file_path": "discard" } });
    cluster.root(1).write("sys/audit/none", device).await;
    assert_rule_fails("audit", "discard their records", cluster).await;
    let options = json!({ "address": free_address().to_string(), "socket_type": "tcp" });
    cluster.root(1).write("sys/audit/gone", json!({ "type": "socket", "options": options })).await;
    assert_rule_fails("audit", "gone/ fails on node 1", cluster).await;
    assert_fires("HoldfastAuditWaiting", &before, cluster).await;

    assert_rule_fails("backups", "No snapshots are scheduled", cluster).await;
    assert_fires("HoldfastNoBackup", &before, cluster).await;
    let bucket = json!({
        "interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": "none", "aws_s3_region": "none",
        "aws_s3_endpoint": cluster.nodes[0].api, "aws_s3_force_path_style": true,
        "aws_access_key_id": "a", "aws_secret_access_key": "b",
    });
    cluster.root(1).write(&format!("{SCHEDULE}/config/hourly"), bucket).await;
    assert_rule_fails("backups", "of schedule hourly failed", cluster).await;
    assert_fires("HoldfastBackupFailing", &before, cluster).await;
    assert_fires("HoldfastBackupOld", &before, cluster).await;
}

async fn last_passed_rehearsal_outlives_later_results(cluster: &Cluster) {
    assert_rule_fails("game days", "A restore was never rehearsed", cluster).await;
    for verdict in ["passed"].into_iter().chain(["failed"; 51]) {
        let result = json!({ "plan": "p", "rehearsed": "restore", "verdict": verdict, "report_sha256": "0".repeat(64) });
        cluster.root(1).write("sys/gameday/results", result).await;
    }
    let report = assert_rule_fails("game days", ", failed", cluster).await;
    assert!(report["last_rehearsed"]["restore"].is_string(), "{report}");
}

#[tokio::test]
async fn each_omission_is_reported() {
    if !are_installed(&[PROMTOOL]) {
        return;
    }
    let (mut cluster, shim) = (Cluster::configured(1), Shim::new());
    age_certificates(&cluster);
    configure_seal(&cluster, 1);
    configure(&cluster, 1, "[limits]\nwaiting_requests = 1\n");
    cluster.configure_read_leases(&[1]).unwrap();
    cluster.node(1).variables = shim.variables();
    cluster.start(1).await;
    cluster.initialize(1, 1).await;
    cluster.unseal(1).await;
    let settings = json!({ "read_lease_regions": ["nowhere"] });
    cluster.root(1).write("sys/cluster/settings", settings).await;
    assert_rule_fails("voters", "Only 1", &cluster).await;
    assert_rule_fails("key shares", "One key share is enough", &cluster).await;
    assert_rule_fails("root tokens", "is a root token", &cluster).await;
    assert_rule_fails("encryption", "plain HTTP", &cluster).await;
    assert_rule_fails("certificates", "for other nodes ends in", &cluster).await;
    assert_rule_fails("monitoring", "Nothing monitors", &cluster).await;
    last_passed_rehearsal_outlives_later_results(&cluster).await;
    assert_rule_fails("read leases", "nowhere", &cluster).await;
    let (key, moved) = (cluster.dir().join("certs/node-1.key"), cluster.dir().join("moved"));
    std::fs::rename(&key, &moved).unwrap();
    audit_and_backups_fail(&cluster).await;
    assert_rule_fails("configuration files", "node-1.key", &cluster).await;
    std::fs::rename(moved, key).unwrap();

    cluster.node(1).stop();
    shim.shift_clock(2 * 86_400);
    std::fs::write(cluster.dir().join("seal-1.key"), "f".repeat(64)).unwrap();
    cluster.start_unsealed(1).await;
    configure(&cluster, 1, "[mistyped]\n");
    let before = scrape(&cluster).await;
    assert_rule_fails("clocks", "jumped by +2.0 days", &cluster).await;
    assert_fires("HoldfastTimeJumped", &before, &cluster).await;
    // Dates follow each step after ten seconds.
    shim.shift_clock(600);
    assert_rule_fails("clocks", "The cluster's time is", &cluster).await;
    shim.shift_clock(0);
    assert_fires("HoldfastDateUnknown", &before, &cluster).await;
    assert_rule_fails("automatic seals", "own-1 on node 1: fails", &cluster).await;
    assert_fires("HoldfastCertificateExpires", &before, &cluster).await;
    assert_fires("HoldfastAutoUnsealFailing", &before, &cluster).await;
    assert_rule_fails("configuration files", "node 1 is invalid", &cluster).await;
    cluster.root(1).write("sys/auth/userpass", json!({ "type": "userpass" })).await;
    let root = cluster.root(1);
    let hash = |_| root.post("auth/userpass/users/a", json!({ "password": "correct horse" }));
    futures::future::join_all((0..16).map(hash)).await;
    assert_fires("HoldfastTurnedAway", &before, &cluster).await;
}

#[tokio::test]
async fn full_disk_and_unused_share_are_reported() {
    let mut cluster = Cluster::configured(1);
    let disk = cluster.nodes[0].disk.display().to_string();
    let mount = r#"mkdir -p "$0" && mount -t tmpfs -o size=256m tmpfs "$0" && exec "$@""#;
    let launcher = ["unshare", "-rm", "sh", "-c", mount, &disk];
    if !are_installed(&[PROMTOOL]) {
        return;
    } else if !Command::new("env").args(launcher).arg("true").status().unwrap().success() {
        return unsupported("it needs a mount namespace");
    }
    cluster.node(1).launcher = launcher.map(str::to_owned).into();
    let cluster = cluster.made_ready().await;
    let before = scrape(&cluster).await;
    // The third share was never used.
    assert_rule_fails("key holders", "(overdue: share ", &cluster).await;
    assert_fires("HoldfastKeyHoldersOverdue", &before, &cluster).await;
    let filler = format!("/proc/{}/root{disk}/filler", cluster.nodes[0].pid());
    let fill = r#"fallocate -l $(( $(stat -fc '%a*%S' "${0%/*}") - 30000000 )) "$0""#;
    assert!(Command::new("sh").args(["-c", fill, &filler]).status().unwrap().success());
    assert_rule_fails("disks", "Node 1 has a full disk", &cluster).await;
    assert_fires("HoldfastStoringRefused", &before, &cluster).await;
    assert_fires("HoldfastDiskFilling", &before, &cluster).await;
}

#[tokio::test]
async fn faults_of_a_continuous_backup_are_reported() {
    if !are_installed(&[PROMTOOL]) {
        return;
    }
    let cluster = Cluster::ready(1).await;
    cluster.back_up_continuously(json!({})).await.unwrap();
    let (before, archive) = (scrape(&cluster).await, cluster.nodes[0].data.join("backups"));
    cluster.wait_for_archive(1).await.unwrap();
    let mut files = crate::snapshots::continuous::files(&archive);
    for (extension, fault) in [("snap", ".snap was truncated"), ("anchor", ".anchor is damaged")] {
        let path = files.iter().find(|path| path.extension().unwrap() == extension).unwrap();
        let whole = std::fs::read(path).unwrap();
        std::fs::write(path, &whole[..whole.len() - 1]).unwrap();
        assert_rule_fails("backups", fault, &cluster).await;
        std::fs::write(path, whole).unwrap();
    }
    let segment = files.pop().unwrap();
    std::fs::remove_file(&segment).unwrap();
    assert_rule_fails("backups", "continuous backup of schedule main", &cluster).await;
    cluster.root(1).write("numbered/a", json!({ "k": 1 })).await;
    assert_rule_fails("backups", "is missing", &cluster).await;

    std::fs::rename(&archive, cluster.dir().join("moved")).unwrap();
    std::fs::write(&archive, "").unwrap();
    cluster.root(1).write("numbered/a", json!({ "k": 2 })).await;
    let folder = segment.parent().unwrap().display();
    let failure = format!("main fails (file://node-1{folder}: Not a directory");
    assert_rule_fails("backups", &failure, &cluster).await;
    assert_fires("HoldfastContinuousBackupLag", &before, &cluster).await;

    // The destination returns without the chain.
    std::fs::remove_file(&archive).unwrap();
    assert_fires("HoldfastContinuousBackupGap", &before, &cluster).await;
    cluster.wait_for_archive(1).await.unwrap();
}

#[tokio::test]
async fn older_damage_and_a_missing_archiver_are_reported() {
    if !are_installed(&[PROMTOOL]) {
        return;
    }
    let mut cluster = Cluster::ready(1).await;
    cluster.back_up_continuously(json!({})).await.unwrap();
    let (before, archive) = (scrape(&cluster).await, cluster.nodes[0].data.join("backups"));
    let mut paths = crate::snapshots::continuous::files(&archive).into_iter();
    let older = paths.find(|path| path.extension().unwrap() == "snap").unwrap();
    let auto = "sys/storage/raft/snapshot-auto";
    cluster.root(1).write(&format!("{auto}/run/main"), json!({})).await;
    holdfast_tests::eventually("the next base", async || {
        let status = cluster.root(1).get(&format!("{auto}/status/main")).await.body;
        !status["data"]["last_snapshot_url"].as_str().unwrap().ends_with(older.to_str().unwrap())
    })
    .await;
    let whole = std::fs::read(&older).unwrap();
    std::fs::write(&older, &whole[..whole.len() - 1]).unwrap();
    // A new leader begins with a check.
    cluster.node(1).kill();
    cluster.start_unsealed(1).await;
    assert_rule_fails("backups", "schedule main is damaged", &cluster).await;
    assert_fires("HoldfastContinuousBackupDamaged", &before, &cluster).await;

    let restore = ["restore", archive.to_str().unwrap(), "--at=latest", "--yes"];
    cluster.snapshot(&restore).await.unwrap();
    cluster.unseal_restored(cluster.keys.clone()).await.unwrap();
    assert_fires("HoldfastContinuousBackupStopped", &before, &cluster).await;
}
