//! Many requests at once: for contended keys, and for slow work. The clock is paused, and a commit takes [`COMMIT`].

use futures::future::join_all;
use holdfast_contract::{Incoming, Refusal, Reply, RequestSlot};
use holdfast_core::wait_lanes::WaitLimits;
use holdfast_fixture::{
    Node, Read, TestCluster, Write, cluster_with_accounts, expect_ok, expect_refusal, expect_text,
    mount_accounts, with_system,
};
use serde_json::json;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, timeout};

const COMMIT: Duration = Duration::from_millis(100);
const WRITER: &str = r#"path "kv/*" { capabilities = ["create", "read", "update"] }"#;

async fn slow_cluster(limits: WaitLimits) -> TestCluster {
    let mut cluster = TestCluster::open().await;
    cluster.node = Node(cluster.node.0.with_wait_limits(limits));
    cluster.replica.set_commit_time(COMMIT);
    cluster
}

async fn write_hot(cluster: &TestCluster, clients: u64) -> Vec<Result<Reply, Refusal>> {
    join_all((0..clients).map(|number| cluster.write("kv/hot", json!({ "v": number })))).await
}

#[tokio::test(start_paused = true)]
async fn writers_of_one_secret_take_turns_and_conflict_once_at_most() {
    let cluster = slow_cluster(WaitLimits::default()).await;
    let before = cluster.replica.proposals();
    let client = async |_| {
        for _ in 0..3 {
            cluster.post("kv/hot", json!({ "v": 1 })).await;
        }
    };
    // Each waits for longer than a commit may take.
    join_all((0..80).map(client)).await;
    assert!(cluster.replica.proposals() - before <= 80 * 3 + 80 + 1);
}

#[tokio::test(start_paused = true)]
async fn limited_token_writes_a_hot_secret_exactly_as_often_as_it_may() {
    let cluster = slow_cluster(WaitLimits::default()).await;
    cluster.policy("writer", WRITER).await;
    let token = cluster.token(json!({ "policies": ["writer"], "num_uses": 50 })).await;
    let paths = ["kv/hot", "kv/other"].into_iter().cycle().take(60);
    let limited = join_all(paths.map(|path| cluster.node.write(&token, path, json!({ "v": 1 }))));
    let (limited, others) = tokio::join!(limited, write_hot(&cluster, 40));
    assert!(others.iter().all(Result::is_ok));
    let refused: Vec<_> = limited.into_iter().filter_map(Result::err).collect();
    assert_eq!(refused.len(), 10);
    assert!(refused.iter().all(|why| matches!(why, Refusal::Denied | Refusal::InvalidToken)));
}

#[tokio::test(start_paused = true)]
async fn requests_that_only_read_a_changed_key_commit_together() {
    let cluster = slow_cluster(WaitLimits::default()).await;
    let token = cluster.token_with(WRITER).await;
    let write =
        async |number| cluster.node.post(&token, &format!("kv/{number}"), json!({ "v": 1 })).await;
    let (before, began) = (cluster.replica.proposals(), Instant::now());
    let mut writes = Box::pin(join_all((0..50).map(write)));
    assert!(timeout(COMMIT / 2, &mut writes).await.is_err());
    cluster.other.post(&token, "auth/token/renew-self", json!({})).await;
    writes.await;
    assert!(cluster.replica.proposals() - before >= 100);
    assert!(began.elapsed() < COMMIT * 3);
}

#[tokio::test(start_paused = true)]
async fn change_of_a_quota_gets_through_logins_and_does_not_serialize_them() {
    let cluster = slow_cluster(WaitLimits::default()).await;
    let quota = async |max| {
        let body = json!({ "path": "auth/approle/", "max_leases": max });
        cluster.post("sys/quotas/lease-count/q", body).await;
        Instant::now()
    };
    cluster.enable_method("approle").await;
    cluster.post("auth/approle/role/a", json!({ "role_id": "a" })).await;
    let secret = cluster.post("auth/approle/role/a/secret-id", json!({})).await;
    let login = json!({ "role_id": "a", "secret_id": secret.data.unwrap()["secret_id"] });
    let began = quota(10_000).await;
    let client = async |_| {
        for _ in 0..20 {
            cluster.node.post("", "auth/approle/login", login.clone()).await;
        }
    };
    let mut logins = Box::pin(join_all((0..10).map(client)));
    assert!(timeout(COMMIT * 7 / 2, &mut logins).await.is_err());
    let (_, changed) = tokio::join!(logins, quota(20_000));
    let took = (changed - began, began.elapsed());
    assert!(took.0 < COMMIT * 12 && took.1 < COMMIT * 40, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn revocation_overtakes_renewals_even_if_its_client_has_left() {
    let cluster = slow_cluster(WaitLimits::default()).await;
    let token = cluster.token_with(WRITER).await;
    let renew = |_| cluster.node.write(&token, "auth/token/renew-self", json!({}));
    let mut renewals = Box::pin(join_all((0..100).map(renew)));
    assert!(timeout(COMMIT * 3, &mut renewals).await.is_err());
    let leave = |incoming: &mut Incoming| incoming.client.waits = Some(Weak::new());
    let revoke = cluster.node.adjusted(
        &cluster.root,
        Write,
        "auth/token/revoke",
        json!({ "token": token }),
        leave,
    );
    let (renewals, revoked) = tokio::join!(renewals, revoke);
    expect_ok(revoked.result);
    assert!(renewals.iter().flatten().count() <= 4);
}

#[tokio::test(start_paused = true)]
async fn waiting_write_frees_its_slot_and_leaves_with_its_client() {
    let cluster = slow_cluster(WaitLimits::default()).await;
    let mut others = Box::pin(write_hot(&cluster, 20));
    assert!(timeout(COMMIT * 3, &mut others).await.is_err());
    let (waits, permit) = (Arc::new(()), Arc::new(()));
    let (weak, slot) = (Arc::downgrade(&waits), RequestSlot::new(Arc::clone(&permit), 1));
    let adjust = |incoming: &mut Incoming| {
        (incoming.client.waits, incoming.client.slot) = (Some(weak), slot)
    };
    let mut write = Box::pin(cluster.node.adjusted(
        &cluster.root,
        Write,
        "kv/hot",
        json!({ "v": "left" }),
        adjust,
    ));
    assert!(timeout(COMMIT, &mut write).await.is_err());
    assert_eq!(Arc::strong_count(&permit), 1);
    drop(waits);
    let (_, left) = tokio::join!(others, write);
    expect_text(left.result, "has left");
    assert_ne!(cluster.data("kv/hot").await["v"], "left");
}

#[tokio::test(start_paused = true)]
async fn writes_beyond_the_limits_are_refused_with_the_setting() {
    let usual = WaitLimits::default();
    let short = WaitLimits { time: COMMIT * 10, ..usual };
    for (limits, setting) in
        [(WaitLimits { requests: 9, ..usual }, "waiting_requests"), (short, "wait_time")]
    {
        let results = write_hot(&slow_cluster(limits).await, 30).await;
        assert!((10..=12).contains(&results.iter().flatten().count()));
        for refusal in results.into_iter().filter_map(Result::err) {
            assert!(
                matches!(&refusal, Refusal::Unavailable(text) if text.contains(setting)),
                "{refusal}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queue_that_does_not_move_fails_within_five_seconds() {
    let cluster = slow_cluster(WaitLimits::default()).await;
    let mut others = Box::pin(write_hot(&cluster, 20));
    // The holder of the key is not polled any more.
    assert!(timeout(COMMIT * 3, &mut others).await.is_err());
    let write = timeout(Duration::from_secs(5), cluster.write("kv/hot", json!({ "v": 1 })));
    expect_text(write.await.unwrap(), "no quorum");
}

#[tokio::test]
async fn burst_of_password_logins_waits_for_the_processors() {
    let cluster = TestCluster::with_methods(&["userpass"]).await;
    let password = json!({ "password": "correct horse" });
    cluster.post("auth/userpass/users/a", password.clone()).await;
    let login = |_| cluster.node.post("", "auth/userpass/login/a", password.clone());
    assert!(join_all((0..12).map(login)).await.iter().all(|reply| reply.auth.is_some()));
}

#[tokio::test(start_paused = true)]
async fn system_that_hangs_delays_only_its_own_requests() {
    let mut cluster = cluster_with_accounts("hanging").await;
    let limits = WaitLimits { external_changes: 1, ..WaitLimits::default() };
    cluster.node = Node(cluster.node.0.with_wait_limits(limits));
    mount_accounts(&cluster, "other", "beside hanging").await;
    let (reached, _hangs) = tokio::sync::mpsc::unbounded_channel();
    with_system("hanging", |system| system.hang = Some((false, reached)));
    let [mut first, mut second] = [(); 2].map(|()| Box::pin(cluster.read("db/creds/dev")));
    for request in [&mut first, &mut second] {
        assert!(timeout(Duration::from_secs(10), request).await.is_err());
    }
    expect_ok(timeout(COMMIT, cluster.read("other/creds/dev")).await.unwrap());
    let (first, second) = tokio::join!(first, second);
    assert!(first.is_err() && second.is_ok());
}

#[tokio::test(start_paused = true)]
async fn key_that_many_requests_need_is_generated_once() {
    // With a processor for each, all would finish before the first commit.
    let cluster = slow_cluster(WaitLimits { computations: 8, ..WaitLimits::default() }).await;
    cluster.enable_engine("transit").await;
    let before = cluster.replica.proposals();
    join_all((0..8).map(|_| cluster.post("transit/keys/k", json!({ "type": "rsa-2048" })))).await;
    assert_eq!(cluster.replica.proposals() - before, 1);
}

#[tokio::test(start_paused = true)]
async fn tenant_whose_systems_hang_leaves_room_for_others() {
    let cluster = slow_cluster(WaitLimits { requests: 4, ..WaitLimits::default() }).await;
    for path in ["sys/namespaces/a", "a/sys/namespaces/child", "sys/namespaces/b"] {
        cluster.post(path, json!({})).await;
    }
    for (namespace, system) in [("a", "noisy"), ("a/child", "quiet"), ("b", "quiet")] {
        let mount = json!({ "type": "accounts", "options": { "system": system } });
        cluster.post(&format!("{namespace}/sys/mounts/db"), mount).await;
    }
    let send = async |operation, path: &str| {
        let slot = RequestSlot::new((), 1);
        cluster
            .node
            .adjusted(&cluster.root, operation, path, json!({}), |incoming| {
                incoming.client.slot = slot
            })
            .await
            .result
    };
    expect_ok(send(Read, "a/child/db/creds/dev").await);
    let ((reached, _hangs), mut hung) = (tokio::sync::mpsc::unbounded_channel(), Vec::new());
    for _ in 0..4 {
        with_system("noisy", |system| system.hang = Some((false, reached.clone())));
        let mut request = Box::pin(send(Read, "a/db/creds/dev"));
        assert!(timeout(COMMIT * 5, &mut request).await.is_err());
        hung.push(request);
    }
    expect_refusal(send(Read, "a/child/db/creds/dev").await);
    expect_ok(send(Read, "b/db/creds/dev").await);
    expect_ok(send(Write, "a/child/sys/leases/revoke-prefix/db").await);
}
