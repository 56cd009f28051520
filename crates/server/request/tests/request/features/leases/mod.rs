//! Tests of leases for accounts in another system. No account outlives its lease or is created twice, even if a node
//! crashes.

mod revocation_targets;

use holdfast_contract::{Incoming, Refusal, Reply};
use holdfast_fixture::{
    MINUTE_MS, Read, TestCluster, accounts, cluster_with_accounts, expect_denied, expect_ok,
    expect_rate_limited, expect_refusal, expect_unavailable, expect_upstream, hours_pass,
    lead_until, mount_accounts, with_system,
};
use serde_json::json;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

async fn credentials(cluster: &TestCluster, token: &str) -> Result<Reply, Refusal> {
    cluster.node.read(token, "db/creds/dev").await
}

#[tokio::test]
async fn leases_can_be_looked_up_renewed_and_revoked() {
    let cluster = cluster_with_accounts("usual").await;
    let reply = expect_ok(credentials(&cluster, &cluster.root).await);
    let lease = reply.lease.unwrap();
    assert!(lease.lease_id.starts_with("db/creds/dev/") && lease.renewable);
    assert!(reply.data.unwrap()["username"].is_string());
    assert_eq!(accounts("usual"), 1);

    let id = json!({ "lease_id": lease.lease_id });
    let found = cluster.other.post(&cluster.root, "sys/leases/lookup", id.clone()).await;
    assert_eq!(found.data.unwrap()["id"], json!(lease.lease_id));
    let body = json!({ "lease_id": lease.lease_id, "increment": "1h" });
    let renewed = cluster.other.post(&cluster.root, "sys/leases/renew", body).await;
    assert_eq!(renewed.lease.unwrap().duration_s, 3600);
    let count = cluster.data("sys/leases/count").await;
    assert_eq!(count["counts"], json!({ "db/": 1 }));
    let listed = cluster.list("sys/leases/lookup/db/creds");
    assert_eq!(expect_ok(listed.await).data.unwrap()["keys"], json!(["dev/"]));

    cluster.other.post(&cluster.root, "sys/leases/revoke", id.clone()).await;
    assert_eq!(accounts("usual"), 0);
    let gone = cluster.write("sys/leases/lookup", id);
    assert!(matches!(expect_refusal(gone.await), Refusal::Invalid(_)));
}

#[tokio::test]
async fn revoked_token_cannot_renew_on_a_lagging_node() {
    let cluster = cluster_with_accounts("revoked").await;
    let reply = expect_ok(credentials(&cluster, &cluster.root).await);
    let id = json!({ "lease_id": reply.lease.unwrap().lease_id });
    let token =
        cluster.token_with("path \"sys/leases/renew\" { capabilities = [\"update\"] }").await;
    let renew = || cluster.node.write(&token, "sys/leases/renew", id.clone());
    let extended = || with_system("revoked", |system| system.extended);
    expect_ok(renew().await);
    assert_eq!(extended(), 1);

    cluster.replica.set_lagging(true);
    let revoked = json!({ "token": token });
    cluster.other.post(&cluster.root, "auth/token/revoke", revoked).await;
    expect_denied(renew().await);
    assert_eq!(extended(), 1);
}

#[tokio::test]
async fn leases_are_revoked_with_token_mount_or_on_expiry() {
    let cluster = cluster_with_accounts("ends").await;
    let before = cluster.records();
    let token = cluster.token_with("path \"db/*\" { capabilities = [\"read\"] }").await;
    expect_ok(credentials(&cluster, &token).await);
    cluster.post("auth/token/revoke", json!({ "token": token })).await;
    cluster.other.lead().await;
    assert_eq!(accounts("ends"), 0);

    expect_ok(credentials(&cluster, &cluster.root).await);
    hours_pass(&cluster, 800 * 60 * MINUTE_MS).await;
    assert_eq!(accounts("ends"), 0);
    // Only the token's policy remains.
    assert_eq!(cluster.records(), before + 1);

    expect_ok(credentials(&cluster, &cluster.root).await);
    expect_ok(cluster.delete("sys/mounts/db").await);
    assert_eq!(accounts("ends"), 0);
}

#[tokio::test]
async fn account_is_removed_at_once_when_its_lease_fails() {
    let cluster = cluster_with_accounts("fails").await;
    let rights = "path \"db/*\" { capabilities = [\"read\"] }";
    let token = cluster.token_with(rights).await;
    let replica = Arc::clone(&cluster.replica);
    let (other, root) = (Arc::clone(&cluster.other), cluster.root.clone());
    let revoked = json!({ "token": token });
    cluster.replica.before_next_proposal(async move {
        // After this proposal, the account is created. The next one makes its lease active.
        replica.before_next_proposal(async move {
            other.post(&root, "auth/token/revoke", revoked).await;
        });
    });
    expect_denied(credentials(&cluster, &token).await);
    assert_eq!(with_system("fails", |system| system.created.len()), 1);
    assert_eq!(accounts("fails"), 0);
}

#[tokio::test]
async fn valid_token_may_retry_if_its_pending_lease_is_revoked() {
    for (route, kind) in
        [("revoke-prefix", "service"), ("revoke-prefix", "batch"), ("revoke-force", "service")]
    {
        let system = &format!("{route}-{kind}");
        let cluster = cluster_with_accounts(system).await;
        let rights = "path \"db/*\" { capabilities = [\"read\"] }";
        cluster.policy("db", rights).await;
        let wanted = json!({ "policies": ["db"], "type": kind, "no_parent": true });
        let token = cluster.token(wanted).await;
        let replica = Arc::clone(&cluster.replica);
        let (other, root) = (Arc::clone(&cluster.other), cluster.root.clone());
        cluster.replica.before_next_proposal(async move {
            replica.before_next_proposal(async move {
                let path = format!("sys/leases/{route}/db");
                other.post(&root, &path, json!({ "sync": false })).await;
            });
        });
        expect_unavailable(credentials(&cluster, &token).await);
        // A forced revocation leaves the account.
        assert_eq!(accounts(system), usize::from(route == "revoke-force"));
        expect_ok(credentials(&cluster, &token).await);
    }
}

#[tokio::test]
async fn client_that_has_left_gets_no_lease() {
    let cluster = cluster_with_accounts("left").await;
    let leave = |incoming: &mut Incoming| incoming.client.waits = Some(Weak::new());
    let request = cluster.node.adjusted(&cluster.root, Read, "db/creds/dev", json!({}), leave);
    expect_unavailable(request.await.result);
    cluster.other.lead().await;
    assert_eq!(accounts("left"), 0);
}

#[tokio::test]
async fn token_on_last_use_cannot_get_a_lease() {
    let cluster = cluster_with_accounts("last").await;
    cluster.policy("db", "path \"db/*\" { capabilities = [\"read\"] }").await;
    let token = cluster.token(json!({ "policies": ["db"], "num_uses": 1 })).await;
    assert!(matches!(expect_refusal(credentials(&cluster, &token).await), Refusal::Invalid(_)));
    assert_eq!(accounts("last"), 0);
    expect_denied(credentials(&cluster, &token).await);
}

#[tokio::test]
async fn failed_revocation_is_reported_and_retried() {
    let cluster = cluster_with_accounts("down").await;
    with_system("down", |system| system.down = true);
    expect_upstream(credentials(&cluster, &cluster.root).await);
    with_system("down", |system| system.down = false);
    let lease = expect_ok(credentials(&cluster, &cluster.root).await).lease.unwrap();
    with_system("down", |system| system.down = true);
    let id = json!({ "lease_id": lease.lease_id });
    expect_upstream(cluster.write("sys/leases/revoke", id).await);
    assert_eq!(accounts("down"), 1);
    let text = cluster.node.metrics(&cluster.root).await;
    let failed = "holdfast_lease_revocations_total{outcome=\"failed\"} 1";
    assert!(text.contains(failed), "{text}");
    with_system("down", |system| system.down = false);
    hours_pass(&cluster, 10 * MINUTE_MS).await;
    assert_eq!(accounts("down"), 0);
    let of_leader = cluster.other.data(&cluster.root, "sys/metrics").await;
    let text = of_leader["text"].as_str().unwrap();
    for line in [
        // That of the account whose creation failed, and this one.
        "holdfast_lease_revocations_total{outcome=\"ok\"} 2",
        "holdfast_lease_revocation_seconds_count 2",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
}

#[tokio::test]
async fn hanging_systems_delay_no_other_revocation() {
    let cluster = cluster_with_accounts("answers").await;
    let in_background = json!({ "sync": false });
    with_system("hangs", |system| system.ignores_removals = true);
    for mount in ["a", "b", "c", "d", "e"] {
        mount_accounts(&cluster, mount, "hangs").await;
        for _ in 0..30 {
            cluster.data(&format!("{mount}/creds/dev")).await;
        }
        let revoke = format!("sys/leases/revoke-prefix/{mount}");
        cluster.post(&revoke, in_background.clone()).await;
    }
    // Later, so that all others are due before it.
    cluster.set_time_ms(2 * MINUTE_MS).await;
    expect_ok(credentials(&cluster, &cluster.root).await);
    let revoke = "sys/leases/revoke-prefix/db";
    cluster.post(revoke, in_background).await;
    assert_eq!(accounts("answers"), 1);
    lead_until(&cluster, || accounts("answers") == 0).await;
    assert_eq!(accounts("hangs"), 150);
}

#[tokio::test]
async fn revoke_prefix_revokes_many_leases() {
    let cluster = cluster_with_accounts("prefix").await;
    for _ in 0..40 {
        expect_ok(credentials(&cluster, &cluster.root).await);
    }
    cluster.other.post(&cluster.root, "sys/leases/revoke-prefix/db/creds", json!({})).await;
    assert_eq!(accounts("prefix"), 0);
    for _ in 0..3 {
        expect_ok(credentials(&cluster, &cluster.root).await);
    }
    cluster.other.post(&cluster.root, "sys/leases/revoke-force/db", json!({})).await;
    // A forced revocation does not remove the accounts.
    assert_eq!(accounts("prefix"), 3);
    let count = cluster.data("sys/leases/count").await;
    assert_eq!(count["lease_count"], json!(0));
}

/// Removes a mount whose system is gone, with a lease that cannot be revoked.
async fn remove_with_lost_system(cluster: &TestCluster, system: &str) {
    mount_accounts(cluster, "db", system).await;
    expect_ok(credentials(cluster, &cluster.root).await);
    with_system(system, |system| system.down = true);
    let refusal = expect_refusal(cluster.delete("sys/mounts/db").await);
    assert!(matches!(refusal, Refusal::Upstream(_)), "{refusal}");
    let text = refusal.to_string();
    for part in
        ["db/ is disabled", "(1 left)", "`holdfast lease revoke --force --removed --prefix db`"]
    {
        assert!(text.contains(part), "{text}");
    }
}

#[tokio::test]
async fn leases_of_removed_mounts_are_counted() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    let path = "sys/leases/count";
    remove_with_lost_system(&cluster, "counted").await;
    let count = cluster.data(path).await;
    assert_eq!(count["removed_mounts"], json!({ "db/": 1 }));
    let force = "sys/leases/revoke-force/db";
    cluster.post(force, json!({})).await;
    assert_eq!(cluster.data(path).await["removed_mounts"], json!({}));
}

#[tokio::test]
async fn revocation_below_a_path_returns_the_number() {
    let cluster = cluster_with_accounts("number").await;
    for (route, issued) in [("revoke-prefix", 40), ("revoke-force", 3)] {
        for _ in 0..issued {
            expect_ok(credentials(&cluster, &cluster.root).await);
        }
        for (prefix, count, warnings) in [("db", issued, 0), ("db", 0, 0), ("bd", 0, 1)] {
            let path = format!("sys/leases/{route}/{prefix}");
            let reply = cluster.post(&path, json!({ "count": true })).await;
            assert_eq!(reply.data.unwrap()["lease_count"], json!(count), "{path}");
            assert_eq!(reply.warnings.len(), warnings, "{path}");
        }
    }
}

#[tokio::test]
async fn all_leases_end_although_their_system_is_down() {
    let cluster = cluster_with_accounts("all end").await;
    for _ in 0..40 {
        expect_ok(credentials(&cluster, &cluster.root).await);
    }
    with_system("all end", |system| system.down = true);
    let revoke = "sys/leases/revoke-prefix/db";
    expect_upstream(cluster.write(revoke, json!({})).await);
    with_system("all end", |system| system.down = false);
    hours_pass(&cluster, 10 * MINUTE_MS).await;
    assert_eq!(accounts("all end"), 0);
}

#[tokio::test]
async fn revoke_prefix_fails_for_as_long_as_secrets_remain() {
    let cluster = cluster_with_accounts("repaired").await;
    for _ in 0..40 {
        expect_ok(credentials(&cluster, &cluster.root).await);
    }
    for is_down in [true, true, false] {
        with_system("repaired", |system| system.down = is_down);
        assert_eq!(cluster.write("sys/leases/revoke-prefix/db", json!({})).await.is_err(), is_down);
    }
    assert_eq!(accounts("repaired"), 0);
}

#[tokio::test]
async fn revoke_prefix_retries_what_the_cluster_gave_up() {
    let cluster = cluster_with_accounts("given up").await;
    expect_ok(credentials(&cluster, &cluster.root).await);
    with_system("given up", |system| system.down = true);
    let revoke = "sys/leases/revoke-prefix/db";
    expect_refusal(cluster.write(revoke, json!({})).await);
    // Twenty hours are enough for all attempts.
    for part in 0..5 {
        hours_pass(&cluster, part * 240 * MINUTE_MS).await;
    }
    with_system("given up", |system| system.down = false);
    cluster.post(revoke, json!({})).await;
    assert_eq!(accounts("given up"), 0);
}

#[tokio::test]
async fn forced_revocation_completes_removal_of_mounts() {
    let cluster = TestCluster::open().await;
    cluster.retain_no_mounts().await;
    cluster.set_time_ms(MINUTE_MS).await;
    let before = cluster.records();
    remove_with_lost_system(&cluster, "lost").await;
    let force = "sys/leases/revoke-force/db/creds";
    cluster.post(force, json!({})).await;
    cluster.other.lead().await;
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn forced_revocation_can_spare_the_new_mount() {
    let cluster = TestCluster::open().await;
    cluster.retain_no_mounts().await;
    cluster.set_time_ms(MINUTE_MS).await;
    let root = &cluster.root;
    let before = cluster.records();
    remove_with_lost_system(&cluster, "replaced").await;
    mount_accounts(&cluster, "db", "replacement").await;
    expect_ok(credentials(&cluster, root).await);
    let only_removed = json!({ "removed": true });
    cluster.post("sys/leases/revoke-force/db", only_removed).await;
    let count = cluster.data("sys/leases/count").await;
    assert_eq!(count["counts"], json!({ "db/": 1 }));

    expect_ok(cluster.delete("sys/mounts/db").await);
    cluster.other.lead().await;
    assert_eq!(accounts("replacement"), 0);
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn crash_at_any_commit_leaves_no_account() {
    let cluster = cluster_with_accounts("crash").await;
    let before = cluster.records();
    let mut from_ms = 10 * MINUTE_MS;
    for (proposal, committed) in [(0, false), (0, true), (1, false), (1, true)] {
        let created = with_system("crash", |system| system.created.len());
        cluster.crash_during(proposal, committed, credentials(&cluster, &cluster.root)).await;
        hours_pass(&cluster, from_ms).await;
        from_ms += 2000 * 60 * MINUTE_MS;
        hours_pass(&cluster, from_ms).await;
        from_ms += 10 * 60 * MINUTE_MS;
        assert_eq!(accounts("crash"), 0, "{proposal} {committed}");
        let more = with_system("crash", |system| system.created.len()) - created;
        assert!(more <= 1, "{proposal} {committed}: created {more} times");
        assert_eq!(cluster.records(), before, "{proposal} {committed}");
    }
}

#[tokio::test]
async fn crash_during_creation_leaves_no_account() {
    let cluster = cluster_with_accounts("during").await;
    for (at, after) in [(1, false), (2, true)] {
        let (reached, mut receiver) = mpsc::unbounded_channel();
        with_system("during", |system| system.hang = Some((after, reached)));
        tokio::select! {
            _ = credentials(&cluster, &cluster.root) => panic!("the creation did not hang"),
            Some(()) = receiver.recv() => {}
        }
        assert_eq!(accounts("during"), usize::from(after));
        hours_pass(&cluster, at * 100 * 60 * MINUTE_MS).await;
        assert_eq!(accounts("during"), 0);
    }
}

#[tokio::test]
async fn lease_quota_gives_last_place_to_one_request() {
    let cluster = cluster_with_accounts("quota").await;
    let root = &cluster.root;
    expect_ok(credentials(&cluster, root).await);
    let path = "sys/quotas/lease-count/db";
    cluster.post(path, json!({ "path": "db", "max_leases": 2 })).await;
    let (other, token) = (Arc::clone(&cluster.other), root.clone());
    cluster.replica.before_next_proposal(async move {
        expect_ok(other.read(&token, "db/creds/dev").await);
    });
    expect_rate_limited(credentials(&cluster, root).await);
    assert_eq!(accounts("quota"), 2);
    let counter = cluster.data(path).await["counter"].clone();
    assert_eq!(counter, json!(2));
    let revoke = "sys/leases/revoke-prefix/db";
    cluster.post(revoke, json!({})).await;
    expect_ok(credentials(&cluster, root).await);
}
