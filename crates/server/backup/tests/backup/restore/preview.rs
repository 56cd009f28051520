//! Tests of what a full restore says before and afterward.

use holdfast_fixture::snapshots::{Saved, send};
use holdfast_fixture::{MINUTE_MS, TestCluster, accounts, cluster_with_accounts, expect_ok};
use holdfast_wire::undo::{RecoveryStatus, RestoreDifference, RestorePreview};
use serde_json::{from_value, json};

pub(super) async fn preview(cluster: &TestCluster, saved: &Saved) -> RestorePreview {
    let reply = send(&saved.node, &cluster.root, "sys/restore/preview", &saved.state).await;
    from_value(expect_ok(reply).data.into()).unwrap()
}

#[tokio::test]
async fn differences_are_named_before_and_after_a_restore() {
    let cluster = cluster_with_accounts("preview").await;
    cluster.post("sys/namespaces/t", json!({})).await;
    cluster.post("t/sys/mounts/transit", json!({ "type": "transit" })).await;
    cluster.post("t/transit/keys/orders", json!({})).await;
    cluster.post("kv/hidden", json!({ "v": 1 })).await;
    let saved = Saved::of(&cluster).await;
    cluster.post("sys/rotate", json!({})).await;
    cluster.node.0.keyring_round().await.unwrap();
    assert_eq!(preview(&cluster, &saved).await.differences, []);

    cluster.post("t/transit/keys/orders/rotate", json!({})).await;
    cluster.post("kv/hidden", json!({ "v": 2 })).await;
    cluster.data("db/creds/a").await;
    let said = preview(&cluster, &saved).await.conclusions().concat();
    assert!(said.contains("would do") && said.contains("mount kv/, mount t/transit/"), "{said}");
    cluster.post("sys/incident/open/leak", json!({})).await;
    expect_ok(cluster.delete("auth/userpass/users/op").await);
    let before = preview(&cluster, &saved).await;
    assert_eq!(before.only_full, ["auth/userpass/"]);
    assert_eq!(
        Vec::from_iter(before.differences.iter().map(ToString::to_string)),
        [
            "Discarded in t/transit/: transit key versions: 1 (orders v2)",
            "Discarded in the root namespace: open incidents: 1 (leak)",
            "Revived in auth/userpass/: logins (users, groups and roles): 1 (op)",
            "Discarded in db/: leases: 1",
            "Reverted in kv/: KV secrets: 1",
            "Reverted in t/transit/: other roles and settings: 1",
        ]
    );

    let token = saved.restore_without_upkeep(&cluster, &saved.state).await;
    let status = async || {
        from_value::<RecoveryStatus>(saved.node.data(&token, "sys/restore/status").await.into())
            .unwrap()
    };
    assert!(status().await.repairing);
    saved.minutes_pass(&cluster, &token).await;
    assert_eq!(status().await.lost_after.len(), 1);
    saved.node.0.restore_members("").await.unwrap();
    assert!(status().await.lost_after.is_empty());
    assert_eq!(status().await.differences, before.differences[..4]);
    second_restore_keeps_the_list(
        TestCluster { root: token, ..cluster },
        &saved,
        &before.differences[..4],
    )
    .await;
}

async fn second_restore_keeps_the_list(
    cluster: TestCluster,
    saved: &Saved,
    first: &[RestoreDifference],
) {
    let (node, token) = (&saved.node, &saved.restore(&cluster).await);
    cluster.replica.set_time_ms(20 * MINUTE_MS);
    node.0.restore_members("").await.unwrap();
    node.0.run_jobs_after_restore().await.unwrap();
    assert_eq!(node.data(token, "sys/restore/status").await["differences"], json!(first));
    expect_ok(node.delete(token, "sys/restore/status").await);
    assert_eq!(node.data(token, "sys/restore/status").await["differences"], json!([]));
}

#[tokio::test]
async fn return_of_a_disabled_auth_method_needs_attention() {
    let cluster = TestCluster::open().await;
    let saved = Saved::of(&cluster).await;
    expect_ok(cluster.delete("sys/auth/userpass").await);
    let preview = preview(&cluster, &saved).await;
    assert!(matches!(&preview.differences[..], [one] if one.follow_up().is_some()));
    assert_eq!(preview.partial, ["deleted mount auth/userpass/"]);
    cluster.mount("late", "1").await;
    expect_ok(cluster.delete("sys/mounts/late").await);
    assert_eq!(self::preview(&cluster, &saved).await.differences[1].names, ["late/"]);
}

#[tokio::test]
async fn restored_tokens_count_nowhere_and_leave_their_accounts() {
    for disables in [false, true] {
        Box::pin(accounts_end_as_before(disables)).await;
    }
}

async fn cluster_with_one_login() -> TestCluster {
    let cluster = cluster_with_accounts("swept").await;
    cluster.post("sys/auth/a", json!({ "type": "approle" })).await;
    cluster.post("sys/quotas/lease-count/q", json!({ "path": "auth/a", "max_leases": 1 })).await;
    cluster.policy("all", r#"path "*" { policy = "write" }"#).await;
    cluster.post("auth/a/role/app", json!({ "role_id": "app", "token_policies": "all", "secret_id_num_uses": 9, "token_ttl": "30m" })).await;
    cluster
}

/// They end when the token would have expired, or with its auth method.
async fn accounts_end_as_before(disables: bool) {
    let cluster = cluster_with_one_login().await;
    let secret = cluster.post_data("auth/a/role/app/secret-id", json!({})).await;
    let body = json!({ "role_id": "app", "secret_id": secret["secret_id"] });
    let login = cluster.post_auth("auth/a/login", body).await;
    let child = cluster
        .node
        .post_auth(&login.client_token, "auth/token/create", json!({ "ttl": "9h" }))
        .await;
    // More than one transaction passes on.
    for _ in 0..450 {
        cluster.node.data(&child.client_token, "db/creds/a").await;
    }
    let saved = Saved::of(&cluster).await;
    let (node, token) = (&saved.node, &saved.restore(&cluster).await);
    saved.minutes_pass(&cluster, token).await;
    assert_eq!(node.data(token, "sys/quotas/lease-count/q").await["counter"], 0);
    assert_eq!(node.keys(token, "auth/token/accessors").await.as_array().unwrap().len(), 1);
    assert_eq!(accounts("swept"), 450);
    let reach =
        node.post_data(token, "sys/incident/reach", json!({ "entity": login.entity_id })).await;
    assert_eq!(reach["leases"].as_array().unwrap().len(), 450);
    assert_eq!(
        node.data(token, "sys/restore/status").await["differences"][0]["names"],
        json!(["app"])
    );
    if disables {
        expect_ok(node.delete(token, "sys/auth/a").await);
    } else {
        cluster.replica.set_time_ms(32 * MINUTE_MS);
    }
    node.post(token, "kv/clock", json!({ "a": 1 })).await;
    node.lead().await;
    assert_eq!(accounts("swept"), 0);
}
