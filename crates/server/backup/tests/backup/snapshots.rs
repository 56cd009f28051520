//! Tests of restoring snapshots of the whole state.

use futures::future::{join_all, pending};
use holdfast_barrier::snapshot::{Keep, Restorer, Snapshot};
use holdfast_fixture::snapshots::{create_operator, node, operator_token, restore, save};
use holdfast_fixture::{MINUTE_MS, TestCluster, expect_ok, expect_text, members};
use holdfast_machine::testing::MemoryReplica;
use holdfast_membership::own_state::StartSettings;
use holdfast_transport::NodeKey;
use serde_json::json;
use std::io::{Error, Read};
use std::sync::Arc;

#[tokio::test]
async fn slow_client_without_token_does_not_prevent_a_restore() {
    let cluster = TestCluster::open().await;
    let file = save(&cluster.node);
    let dir = tempfile::tempdir().unwrap();
    let empty = node(&Arc::new(MemoryReplica::new()), &dir);
    tokio::select! {
        biased;
        _ = restore(&empty, "", "10.0.0.1", &file[..file.len() / 2], false) => panic!("it never ends"),
        done = restore(&empty, "", "10.0.0.2", &file, true) => drop(expect_ok(done)),
    }
    let unsealed = empty.post("", "sys/unseal", json!({ "key": cluster.share }));
    assert_eq!(unsealed.await.data.unwrap()["sealed"], json!(false));
}

#[tokio::test]
async fn silent_clients_without_token_take_no_places() {
    let cluster = TestCluster::open().await;
    let file = save(&cluster.node);
    let dir = tempfile::tempdir().unwrap();
    let empty = node(&Arc::new(MemoryReplica::new()), &dir);
    let addresses: Vec<String> = (1..=8).map(|host| format!("10.0.1.{host}")).collect();
    let silent = addresses.iter().map(|from| restore(&empty, "", from, &file[..10], false));
    let silent = async {
        join_all(silent).await;
        pending().await
    };
    tokio::select! {
        biased;
        () = silent => unreachable!("it never ends"),
        done = restore(&empty, "", "10.0.0.2", &file, true) => drop(expect_ok(done)),
    }
}

/// Ends with an error.
struct Breaking<'a>(&'a [u8]);

impl Read for Breaking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        match self.0.read(buffer) {
            Ok(0) => Err(Error::other("the disk failed")),
            read => read,
        }
    }
}

#[tokio::test]
async fn only_the_same_snapshot_is_received_after_an_interrupted_restore() {
    let (cluster, other) = (TestCluster::open().await, TestCluster::open().await);
    let file = save(&cluster.node);
    let dir = tempfile::tempdir().unwrap();
    let empty = node(&Arc::new(MemoryReplica::new()), &dir);
    let keep: Keep = Box::new(|_| Err("there is no old state".to_owned()));
    let snapshot = Snapshot::check(&*file).unwrap();
    let broken = Breaking(&file[..file.len() / 2]);
    let restored = (empty.0.barrier()).restore(&snapshot, broken, Restorer::Anyone, keep);
    assert!(restored.await.is_err());

    let foreign = save(&other.node);
    let part = &foreign[..foreign.len() / 2];
    expect_text(restore(&empty, "", "10.0.0.1", part, false).await, "another snapshot");
    expect_ok(restore(&empty, "", "10.0.0.1", &file, true).await);
}

#[tokio::test]
async fn members_outlive_the_restore_of_other_states() {
    let (cluster, other) = (members::cluster().await, TestCluster::open().await);
    create_operator(&cluster).await;
    create_operator(&other).await;
    let dir = tempfile::tempdir().unwrap();
    let node = cluster.node_in(&dir).await;
    let authority = node.data("", "sys/cluster/authority").await["certificate"].clone();
    let states = [(save(&node), &cluster.share), (save(&other.node), &other.share)];
    let join = async |token: &str| {
        let made = node.post_data(token, "sys/cluster/invite", json!({})).await;
        let request =
            members::request(made["token"].as_str().unwrap(), &NodeKey::generate().unwrap());
        let identity = node.post("", "sys/cluster/join", request).await;
        identity.data.unwrap()["node_id"].as_u64()
    };
    let mut token = cluster.root.clone();
    assert_eq!(join(&token).await, Some(2));
    for ((state, share), next_id) in states.into_iter().zip(3..) {
        expect_ok(restore(&node, &token, "10.0.0.1", &state, true).await);
        node.post("", "sys/unseal", json!({ "key": share })).await;
        let trusted = authority.as_str().unwrap();
        node.0.restore_members(trusted).await.ok().unwrap();
        token = operator_token(&node).await;
        assert_eq!(join(&token).await, Some(next_id), "ids are not reused");
        let now = node.data("", "sys/cluster/authority").await;
        assert_eq!(now["certificate"], authority);
    }
}

#[tokio::test]
async fn restored_authority_cross_signs_unless_an_operator_discards_or_replaces_it() {
    let lost = members::cluster().await;
    let old = lost.node.data("", "sys/cluster/authority").await;
    let old = old["certificate"].as_str().unwrap();
    let file = save(&lost.node);
    for discard_restored_ca in [false, true] {
        let (replica, dir) = (Arc::new(MemoryReplica::new()), tempfile::tempdir().unwrap());
        replica.set_time_ms(2 * MINUTE_MS);
        let (new, own) = (node(&replica, &dir), members::new_authority());
        new.0.set_start_settings(StartSettings { discard_restored_ca, ..StartSettings::default() });
        new.0.offer_authority(own.clone()).await;
        let restored = expect_ok(restore(&new, "", "10.0.0.1", &file, true).await);
        let paused = &restored.data.as_ref().unwrap()["paused"];
        assert_eq!(paused[0]["name"], "snapshot_schedules");
        assert_eq!(paused[1]["resume_command"], "holdfast operator resume");
        assert_eq!(restored.warnings.len(), 2);
        new.unseal(&lost.share).await;
        // New nodes never get a certificate from the lost cluster's CA.
        let now = new.data("", "sys/cluster/authority").await;
        assert_eq!(now["certificate"], own.cert_pem.as_str());
        let chain = new.0.cross_certificates().unwrap();
        if discard_restored_ca {
            assert_eq!(chain, "");
        } else {
            assert_eq!(issuer_and_subject(&chain).0, issuer_and_subject(old).1);
            let own = issuer_and_subject(&own.cert_pem);
            assert_eq!(issuer_and_subject(&chain).1, own.1);
        }
        let replacement = members::new_authority();
        new.0.store_authority(&replacement).await.unwrap();
        assert_eq!(new.0.cross_certificates().unwrap(), "");
    }
}

fn issuer_and_subject(pem: &str) -> (String, String) {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
    let found = pem.parse_x509().unwrap();
    (found.issuer().to_string(), found.subject().to_string())
}
