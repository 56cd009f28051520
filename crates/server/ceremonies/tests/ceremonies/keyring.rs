//! Tests of the rotation of keys through the API.

use holdfast_barrier::Name;
use holdfast_contract::Refusal;
use holdfast_fixture::snapshots::restore_and_unseal;
use holdfast_fixture::snapshots::save;
use holdfast_fixture::{TestCluster, Write, expect_ok};
use holdfast_types::{Class, NamespaceId};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

#[tokio::test]
async fn rotation_keeps_secrets_tokens_and_namespaces() {
    let cluster = TestCluster::with_kv2("versions").await;
    let (root, node) = (&cluster.root, &cluster.node);
    for password in ["one", "two"] {
        node.post(root, "versions/data/app", json!({ "data": { "password": password } })).await;
    }
    node.post(root, "sys/namespaces/team", json!({})).await;
    node.post(root, "team/sys/mounts/kv", json!({ "type": "kv" })).await;
    node.post(root, "team/kv/app", json!({ "password": "three" })).await;
    let batch = json!({ "type": "batch", "policies": ["default"] });
    let batch = node.post(root, "auth/token/create", batch).await;
    let batch = batch.auth.expect("a token").client_token;
    let before = node.data(root, "versions/metadata/app").await;

    node.post(root, "sys/rotate", json!({})).await;
    node.post(root, "sys/rotate/root", json!({})).await;
    node.post(root, "sys/rotate/keyring", json!({})).await;
    let status = node.data(root, "sys/rotate/keyring/status").await;
    assert_eq!((&status["term"], &status["state"]), (&json!(3), &json!("running")));
    node.0.keyring_round().await.expect("re-encryption");
    let status = node.data(root, "sys/rotate/keyring/status").await;
    assert_eq!(status["state"], json!("complete"));
    assert_eq!(status["terms_in_use"].as_array().map(Vec::len), Some(1));
    assert_eq!(status["records_unreadable"], json!(0));

    for node in [node, &cluster.other] {
        assert_eq!(node.data(root, "versions/metadata/app").await, before);
        let old = node.data(root, "versions/data/app?version=1").await;
        assert_eq!(old["data"]["password"], json!("one"));
        assert_eq!(node.data(root, "team/kv/app").await["password"], json!("three"));
        expect_ok(node.list(root, "versions/metadata").await);
        expect_ok(node.read(&batch, "auth/token/lookup-self").await);
    }
}

#[tokio::test]
async fn restore_during_reencryption_loses_no_record() {
    const DEADLINE: Duration = Duration::from_secs(10);
    let cluster = TestCluster::open().await;
    let dir = tempfile::tempdir().unwrap();
    let restorer = cluster.node_in(&dir).await;
    let (leader, barrier) = (&cluster.node, cluster.node.0.barrier());
    let names = (0..400).map(|at| Name::new(NamespaceId::ROOT, Class::Config).with(at.to_string()));
    let mut txn = barrier.begin_local().unwrap();
    for name in names.clone() {
        txn.put(&name, vec![7].into()).unwrap();
    }
    barrier.commit(txn, DEADLINE).await.unwrap();
    let snapshot = save(leader);
    let rotate = async || {
        let mut txn = barrier.begin_local().unwrap();
        assert_eq!(txn.key_admin().rotate_keyring().unwrap(), 2);
        barrier.commit(txn, DEADLINE).await.unwrap();
    };
    rotate().await;

    // The second step waits until the restored state has a term with the same number.
    let ((pause, paused), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
    let replica = Arc::clone(&cluster.replica);
    cluster.replica.before_next_proposal(async move {
        replica.before_next_proposal(async move {
            pause.send(()).unwrap();
            resumed.await.unwrap();
        });
    });
    let operator = async {
        paused.await.unwrap();
        restore_and_unseal(&cluster, &restorer, snapshot).await;
        assert!(barrier.begin_local().is_err());
        leader.unseal(&cluster.share).await;
        rotate().await;
        resume.send(()).unwrap();
    };
    tokio::join!(leader.0.keyring_round(), operator).0.unwrap();

    let mut txn = barrier.begin_local().unwrap();
    assert!(!txn.key_terms()[0].is_in_use());
    for name in names {
        assert_eq!(*txn.get(&name).unwrap().unwrap(), [7]);
    }
}

#[tokio::test]
async fn only_the_root_namespace_rotates_keys() {
    let cluster = TestCluster::with_namespace("team").await;
    for path in ["sys/rotate", "sys/rotate/keyring", "sys/rotate/root", "sys/rotate/config"] {
        let refused = cluster.node.call_in("team", &cluster.root, Write, path, json!({})).await;
        assert!(matches!(refused, Err(Refusal::Invalid(_))), "{path}");
        let refused = cluster.node.write("", path, json!({})).await;
        assert!(matches!(refused, Err(Refusal::Denied)), "{path}");
    }
    assert_eq!(cluster.data("sys/key-status").await["term"], json!(1));
}

#[tokio::test]
async fn key_ring_is_rotated_on_schedule() {
    let cluster = TestCluster::open().await;
    let config = "sys/rotate/keyring/config";
    for body in [json!({ "interval": "1h" }), json!({ "max_operations": 5 })] {
        let refused = cluster.write(config, body).await;
        assert!(matches!(refused, Err(Refusal::Invalid(_))));
    }
    cluster.post(config, json!({ "interval": "48h" })).await;
    assert_eq!(cluster.data("sys/rotate/config").await["interval"], json!("48h0m0s"));
    let hours_from_now = |hours: u64| {
        let now_ms = cluster.node.0.barrier().environment().wall_ms();
        cluster.set_time_ms(now_ms + hours * 3_600_000)
    };
    hours_from_now(47).await;
    cluster.node.0.keyring_round().await.expect("a round");
    assert_eq!(cluster.data("sys/key-status").await["term"], json!(1));
    hours_from_now(49).await;
    cluster.node.0.keyring_round().await.expect("a round");
    assert_eq!(cluster.data("sys/key-status").await["term"], json!(2));
}
