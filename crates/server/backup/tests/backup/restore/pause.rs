//! Tests of restoring the snapshot of another cluster: outgoing work waits for an operator.

use holdfast_contract::NodeSettings;
use holdfast_doubles::https::recording;
use holdfast_fixture::snapshots::{Saved, node, operator_token, restore, save};
use holdfast_fixture::{
    MINUTE_MS, Node, Read, TestCluster, Write, accounts, cluster_with_accounts, expect_ok,
    expect_text,
};
use holdfast_machine::testing::MemoryReplica;
use holdfast_machine::{Command, Put, Replica, SystemKey, Transaction};
use holdfast_types::TxnId;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// A cluster into which snapshots are restored.
struct Target {
    replica: Arc<MemoryReplica>,
    node: Node,
    token: String,
    dir: TempDir,
}

impl Target {
    fn uninitialized() -> Self {
        let (replica, dir) = (Arc::new(MemoryReplica::new()), tempfile::tempdir().unwrap());
        replica.set_time_ms(2 * MINUTE_MS);
        Self { node: node(&replica, &dir), replica, token: String::new(), dir }
    }

    /// Restores a snapshot and restarts the node. Returns whether outgoing work is paused.
    async fn restore(&mut self, file: &[u8], origin: &TestCluster) -> bool {
        let reply = expect_ok(restore(&self.node, &self.token, "10.0.0.1", file, true).await);
        let is_paused = reply.data.unwrap()["outbound_paused"] == true;
        self.node = node(&self.replica, &self.dir);
        assert_eq!(self.is_paused().await, is_paused);
        self.node.unseal(&origin.share).await;
        self.node.0.restore_members("").await.unwrap();
        self.token = operator_token(&self.node).await;
        is_paused
    }

    async fn is_paused(&self) -> bool {
        self.node.data("", "sys/seal-status").await.contains_key("outbound_paused")
    }

    async fn resume(&self) {
        self.node.post(&self.token, "sys/outbound/resume", json!({})).await;
        assert!(!self.is_paused().await);
    }

    async fn lead_at(&self, hour: u64) {
        self.replica.set_time_ms(hour * 60 * MINUTE_MS);
        self.node.post(&self.token, "kv/clock", json!({ "hour": hour })).await;
        self.node.lead_after_restore().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_changes_no_other_system_until_it_is_resumed() {
    let origin = cluster_with_accounts("paused").await;
    let (requests, double) = recording().await;
    let post = async |path: &str, body| drop(origin.node.post(&origin.root, path, body).await);
    origin.mount("secret", "2").await;
    post("secret/data/db", json!({ "data": { "password": "old" } })).await;
    let rule = json!({ "webhook_url": double.url, "webhook_ca": double.ca_pem, "rotation_period": "720h" });
    post("secret/rotation/db", rule).await;
    post("sys/mounts/db/tune", json!({ "max_lease_ttl": "1h" })).await;
    origin.node.data(&origin.root, "db/creds/dev").await;
    let file = save(&Saved::of(&origin).await.node);

    let mut copy = Target::uninitialized();
    assert!(copy.restore(&file, &origin).await);
    for (operation, path) in [(Read, "db/creds/dev"), (Write, "secret/rotate/db")] {
        expect_text(
            copy.node.call(&copy.token, operation, path, json!({})).await,
            "operator resume",
        );
    }
    // More rounds than a lease has attempts.
    for hour in 1..30 {
        copy.lead_at(hour).await;
    }
    assert!(requests.lock().unwrap().is_empty());
    assert_eq!(accounts("paused"), 1);
    let keys = json!({ "jwks_url": double.url, "jwks_ca_pem": double.ca_pem });
    copy.node.post(&copy.token, "sys/auth/jwt", json!({ "type": "jwt" })).await;
    drop(copy.node.write(&copy.token, "auth/jwt/config", keys).await);
    assert_eq!(requests.lock().unwrap()[0], "GET /", "auth methods still work");

    copy.resume().await;
    copy.lead_at(30).await;
    assert!(requests.lock().unwrap().contains(&"POST /".to_owned()));
    assert_eq!(accounts("paused"), 0);
}

#[tokio::test]
async fn only_a_clusters_own_snapshots_leave_it_running() {
    let origin = TestCluster::open().await;
    let saved = Saved::of(&origin).await;
    let file = save(&saved.node);
    let mut copy = Target::uninitialized();
    assert!(copy.restore(&file, &origin).await);
    let own = save(&copy.node);
    assert!(copy.restore(&own, &origin).await, "the pause goes on");
    copy.resume().await;
    assert!(!copy.restore(&own, &origin).await);
    assert!(copy.restore(&file, &origin).await, "same ID, other cluster");

    let mut origins = Target {
        replica: Arc::clone(&origin.replica),
        node: saved.node,
        token: origin.root.clone(),
        dir: tempfile::tempdir().unwrap(),
    };
    assert!(!origins.restore(&file, &origin).await);
    assert!(origins.restore(&own, &origin).await);
}

#[tokio::test]
async fn compatibility_setting_restores_without_a_pause() {
    let origin = TestCluster::open().await;
    let file = save(&Saved::of(&origin).await.node);
    let mut settings = NodeSettings::DEFAULT;
    settings.compatibility.resume_after_restore = true;
    let mut copy = Target::uninitialized();
    copy.node = Node(copy.node.0.with_settings(settings, Default::default()));
    assert!(!copy.restore(&file, &origin).await);
}

#[tokio::test]
async fn snapshot_of_a_newer_format_is_refused() {
    let origin = TestCluster::open().await;
    let older = Target::uninitialized();
    let command = Command::Transaction(Transaction {
        txn_id: TxnId::new(0, [1; 8]),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![holdfast_machine::Write::Put(Put {
            key: SystemKey::Format.to_bytes(),
            replaces: 0,
            value: 2_u32.to_be_bytes().to_vec(),
        })],
    });
    older.replica.propose(command, Duration::from_secs(5)).await.unwrap();
    expect_text(
        restore(&older.node, "", "10.0.0.1", &save(&origin.node), true).await,
        "has format 2",
    );
    assert!(!older.node.0.barrier().is_restoring().unwrap());
}
