//! Data directories with one of everything, one for each format from 2. Every later version must open them.
//!
//! Each is from a node that was killed while it served. A new format adds its own, and never changes another:
//! `HOLDFAST_RECORD_FORMAT=6 cargo xtask test system formats`.

use crate::everything::{self, Check};
use crate::plugins::{PluginBed, crossings};
use crate::releases::{releases, tar};
use crate::verdicts::faults::Shim;
use holdfast_databases::DatabaseServer;
use holdfast_recipients::HolderKey;
use holdfast_tests::{Cluster, Keys, binary};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;

/// What is known about a data directory. Its keys protect nothing else.
#[derive(Serialize, Deserialize)]
struct Known {
    shares: Vec<String>,
    root_token: String,
    checks: Vec<Check>,
    /// The private key of the named holder of a second share set.
    holder_key: Option<String>,
}

fn known(fixture: &Path) -> Known {
    let known = fs::read(fixture.join("known.json")).expect("a fixture of each format");
    serde_json::from_slice(&known).expect("JSON")
}

/// Starts a configured node on the data of a fixture.
pub(crate) async fn open_in(cluster: Cluster, fixture: &Path) -> Cluster {
    open(cluster, fixture, &known(fixture)).await
}

async fn open(mut cluster: Cluster, fixture: &Path, known: &Known) -> Cluster {
    let data = cluster.node(1).data.clone();
    fs::create_dir_all(&data).expect("a directory");
    let arguments = ["--extract", "--gzip", "--no-same-owner"];
    tar(&arguments, &fixture.join("data.tar.gz"), &data);
    cluster.keys = Keys {
        shares: known.shares.clone(),
        threshold: known.shares.len(),
        root_token: known.root_token.clone(),
    };
    cluster.start_unsealed(1).await;
    cluster
}

async fn record(fixture: &Path, format: u32) {
    let postgres = DatabaseServer::postgres().expect("recording needs PostgreSQL");
    // A start with a wrong clock gives its dates an offset.
    let (mut cluster, shim) = (Cluster::configured(1), Shim::new());
    shim.shift_clock(200 * 86_400);
    cluster.node(1).variables.extend(shim.variables());
    cluster.node(1).variables.push(("HOLDFAST_PEER_CA_KEY_FILE".into(), "certs/ca.key".into()));
    let mut bed = PluginBed::around(cluster).expect("recording needs the plugins");
    bed.cluster = bed.cluster.made_ready().await;
    let cluster = &bed.cluster;
    shim.shift_clock(0);
    let is_corrected =
        async || cluster.root(1).get("sys/clock").await.body["data"]["offset_seconds"] != 0;
    holdfast_tests::eventually("the offset", is_corrected).await;
    cluster.back_up_continuously(json!({})).await.expect("the archive");
    // A late attempt and a timely one, whose marks the log and the archive keep.
    for (deadline, status) in [(0, 503), (u64::MAX, 204)] {
        let keyed = cluster.root(1).with_header("idempotency-key", &format!("1.{deadline:016}"));
        let write = keyed.with_header("x-holdfast-deadline", &deadline.to_string());
        write.post("sys/mounts/keyed", json!({ "type": "kv" })).await.expect(status);
    }
    crossings::record(&bed).await;
    let mut cluster = bed.cluster;
    let requests = everything::write(&cluster.root(1), &postgres, format).await;
    cluster.root(1).write("sys/cluster/invite/first.example:8200", json!({})).await;
    cluster.wait_for_archive(1).await.expect("the archive");
    let key = HolderKey::generate();
    let holders = [format!("Ann={}", key.recipient().fingerprint())];
    let (root, rekey) = (cluster.root(1), json!({ "holders": holders, "secret_threshold": 1 }));
    root.post("sys/rekey/init", rekey).await.expect(200);
    for share in &cluster.keys.shares[..cluster.keys.threshold] {
        let share = json!({ "key": share });
        root.post("sys/rekey/update", share).await.expect(200);
    }
    cluster.node(1).kill();
    fs::create_dir(fixture).expect("a fixture is recorded only once");
    let arguments = ["-cz", "--owner=0", "--group=0", "--exclude=LOG*"];
    tar(&arguments, &fixture.join("data.tar.gz"), &cluster.node(1).data);
    let mut known = Known {
        shares: cluster.keys.shares[..cluster.keys.threshold].to_vec(),
        root_token: cluster.keys.root_token.clone(),
        checks: Vec::new(),
        holder_key: Some(key.to_text().to_string()),
    };
    let copy = open(Cluster::configured(1), fixture, &known).await;
    known.checks = everything::record(&copy.root(1), requests).await;
    let text = serde_json::to_string_pretty(&known).expect("JSON") + "\n";
    fs::write(fixture.join("known.json"), text).expect("a file");
}

/// Restores the end of the first chain that the fixture has archived.
async fn restore_archive(cluster: &Cluster) {
    let archive = cluster.nodes[0].data.join("backups").display().to_string();
    let listed = cluster.snapshot(&["list", &archive]).await.expect("the archive");
    let at = listed[0]["restorable"]["until_index"].to_string();
    let mut new = Cluster::uninitialized(1).await;
    new.leader().await;
    new.snapshot(&["restore", &archive, "--at", &at, "--yes"]).await.expect("the archive");
    new.unseal_restored(cluster.keys.clone()).await.expect("the archive");
    new.root(1).get("old/app/db").await.expect(200);
}

#[tokio::test]
async fn data_of_every_format_reads_as_it_did() {
    let fixture = |format: &str| releases().join(format!("format-{format}"));
    if let Ok(format) = std::env::var("HOLDFAST_RECORD_FORMAT") {
        return record(&fixture(&format), format.parse().unwrap()).await;
    }
    // The schema names the newest format, so that one cannot lack its fixture.
    let schema = include_str!("../../../crates/encryption/barrier/tests/schema/stored.txt");
    let newest = schema.split_whitespace().nth(1).unwrap();
    for format in 2..=newest.parse::<u32>().unwrap() {
        let fixture = fixture(&format.to_string());
        let known = known(&fixture);
        let mut cluster = open(Cluster::configured(1), &fixture, &known).await;
        if format >= 9 {
            let settings = cluster.root(1).data("sys/cluster/settings").await;
            assert_eq!(settings["sandbox_database_plugins"], format >= 23);
        }
        everything::verify(&cluster.root(1), &known.checks).await;
        if format >= 22 {
            // This reads the stored invitations.
            cluster.root(1).write("sys/cluster/invite/second.example:8200", json!({})).await;
        }
        if format >= 16 {
            restore_archive(&cluster).await;
        }
        cluster.node(1).kill();
        cluster.start(1).await;
        if let Some(key) = &known.holder_key {
            fs::write(cluster.dir().join("key"), key).unwrap();
            let mut unseal = Command::new(binary());
            unseal.args(["operator", "unseal", "--key=key", "--yes"]);
            unseal.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
            assert!(unseal.current_dir(cluster.dir()).status().unwrap().success());
            assert_eq!(cluster.root(1).get("sys/seal-status").await.body["sealed"], false);
        }
        cluster.unseal(1).await;
        let mut reads = known.checks;
        reads.retain(|check| check.request.contains("GET "));
        everything::verify(&cluster.root(1), &reads).await;
    }
}
