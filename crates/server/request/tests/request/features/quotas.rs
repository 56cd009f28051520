//! Tests of quotas on two nodes.

use holdfast_barrier::Freshness;
use holdfast_contract::Refusal;
use holdfast_fixture::{
    Delete, Read, TestCluster, Write, expect_not_found, expect_ok, expect_rate_limited,
    expect_refusal, expect_text,
};
use serde_json::json;
use std::time::{Duration, Instant};

const PERMITS: &str = "path \"kv/*\" { capabilities = [\"read\", \"create\", \"update\"] }";

/// Sends reads until the node applies the quota.
async fn until_limited(cluster: &TestCluster, token: &str, path: &str) {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let result = cluster.node.read(token, path).await;
        if matches!(result, Err(Refusal::RateLimited(_))) {
            return;
        }
        assert!(Instant::now() < deadline, "the quota is never applied");
    }
}

#[tokio::test]
async fn rate_limit_spares_operators_and_other_paths() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/a", json!({ "v": 1 })).await;
    cluster.mount("other", "1").await;
    cluster.post("other/a", json!({ "v": 1 })).await;
    let token = cluster
        .token_with(&format!("{PERMITS} path \"other/*\" {{ capabilities = [\"read\"] }}"))
        .await;
    let quota = json!({ "path": "kv", "rate": "2.5", "interval": "1h" });
    let path = "sys/quotas/rate-limit/kv";
    cluster.post(path, quota).await;
    until_limited(&cluster, &token, "kv/a").await;
    let answer =
        cluster.node.answer(&token, Read, "kv/a", json!({}), Freshness::Linearizable).await;
    let rate = answer.rate.unwrap();
    assert_eq!((rate.limit, rate.remaining), (3, 0));
    assert!(rate.reset_s > 3000);
    cluster.data("kv/a").await;
    cluster.node.data(&token, "other/a").await;
    // The quota follows the mount.
    let moved = json!({ "from": "kv", "to": "moved" });
    cluster.post("sys/remount", moved).await;
    let shown = cluster.data(path).await;
    assert_eq!((&shown["path"], &shown["rate"]), (&json!("moved/"), &json!(2.5)));
    expect_ok(cluster.delete("sys/mounts/moved").await);
    expect_not_found(cluster.read(path).await);
}

#[tokio::test(start_paused = true)]
async fn health_check_does_not_refresh_the_quotas() {
    let cluster = TestCluster::open().await;
    tokio::time::advance(Duration::from_secs(2)).await;
    let second_read = || panic!("it may read only the seal");
    cluster.replica.after_view(1, second_read);
    cluster.node.data("", "sys/health").await;
}

#[tokio::test]
async fn global_limit_never_affects_unseal_and_health() {
    let cluster = TestCluster::open().await;
    let quota = json!({ "rate": 1, "interval": "1h" });
    let path = "sys/quotas/rate-limit/all";
    cluster.post(path, quota).await;
    until_limited(&cluster, "", "kv/a").await;
    for path in ["sys/health", "sys/seal-status", "sys/leader"] {
        cluster.node.data("", path).await;
    }
    // Named key holders read this before they generate a root token.
    cluster.node.data("", "sys/ceremonies").await;
    for path in ["sys/share-set", "sys/recover", "sys/decode-token"] {
        assert!(
            !matches!(cluster.node.read("", path).await, Err(Refusal::RateLimited(_))),
            "{path}"
        );
    }
    cluster.node.unseal(&cluster.share).await;
    let exempt = json!({ "rate_limit_exempt_paths": ["kv/a"] });
    cluster.post("sys/quotas/config", exempt).await;
    let listed = cluster.list("sys/quotas/rate-limit");
    assert_eq!(expect_ok(listed.await).data.unwrap()["keys"], json!(["all"]));
}

#[tokio::test]
async fn role_limit_counts_only_logins_with_that_role() {
    let cluster = TestCluster::with_methods(&["approle"]).await;
    for role in ["web", "db"] {
        let path = format!("auth/approle/role/{role}");
        cluster.post(&path, json!({ "role_id": format!("{role}-id") })).await;
    }
    let quota = json!({ "path": "auth/approle", "role": "Web", "rate": 1, "interval": "1h" });
    cluster.post("sys/quotas/rate-limit/web", quota).await;
    let login = |id: &str| {
        let body = json!({ "role_id": id });
        cluster.node.write("", "auth/approle/login", body)
    };
    let deadline = Instant::now() + Duration::from_secs(20);
    while !matches!(login("web-id").await, Err(Refusal::RateLimited(_))) {
        assert!(Instant::now() < deadline, "the quota is never applied");
    }
    for id in ["db-id", "unknown"] {
        let refusal = expect_refusal(login(id).await);
        assert!(matches!(refusal, Refusal::LoginFailed { .. }), "{refusal}");
    }
    for (body, field) in [
        (json!({ "path": "kv", "role": "web", "rate": 1 }), "role"),
        (json!({ "path": "/nowhere", "rate": 1 }), "path"),
        (json!({ "path": "kv", "rate": -1 }), "rate"),
        (json!({ "path": "kv" }), "rate"),
    ] {
        let text = cluster.refusal("sys/quotas/rate-limit/x", body).await;
        assert!(text.contains(field), "{text}");
    }
}

#[tokio::test]
async fn limit_applies_to_every_spelling() {
    let cluster = TestCluster::with_methods(&["userpass"]).await;
    let node = &cluster.node;
    let quota = json!({ "path": "auth/userpass/login/bob", "rate": 1, "interval": "1h" });
    cluster.post("sys/quotas/rate-limit/bob", quota).await;
    let login = |namespace: &'static str, name: &str| {
        let path = format!("auth/userpass/login/{name}");
        let body = json!({ "password": "wrong", "role": "other" });
        async move { node.call_in(namespace, "", Write, &path, body).await }
    };
    let deadline = Instant::now() + Duration::from_secs(20);
    while !matches!(login("", "bob").await, Err(Refusal::RateLimited(_))) {
        assert!(Instant::now() < deadline, "the quota is never applied");
    }
    for (namespace, name) in [("", "BOB"), ("", " Bob"), ("root", "bob"), ("root/", "bOB")] {
        let refusal = expect_refusal(login(namespace, name).await);
        assert!(matches!(refusal, Refusal::RateLimited(_)), "{name:?}: {refusal}");
    }
}

/// Creates `team`, `team/dev` and `other` with a secret `kv/a` in each, and returns a token that can read them all.
async fn with_namespaces(cluster: &TestCluster) -> String {
    for (parent, name) in [("", "team"), ("team", "dev"), ("", "other")] {
        let path = format!("sys/namespaces/{name}");
        cluster.post_in(parent, &path, json!({})).await;
        let namespace = format!("{parent}/{name}");
        for (path, body) in
            [("sys/mounts/kv", json!({ "type": "kv" })), ("kv/a", json!({ "a": 1 }))]
        {
            cluster.post_in(&namespace, path, body).await;
        }
    }
    let policy = "path \"+/kv/a\" { capabilities = [\"read\"] } path \"+/+/kv/a\" { capabilities = [\"read\"] }";
    cluster.token_with(policy).await
}

#[tokio::test]
async fn namespace_limits_itself_but_not_its_neighbours() {
    let cluster = TestCluster::open().await;
    let token = with_namespaces(&cluster).await;
    let node = &cluster.node;
    // The tenant's own quota is higher than the operator's, which stays in force.
    for (namespace, path, rate) in [("", "team", 2), ("team", "", 1000)] {
        let quota = json!({ "path": path, "rate": rate, "interval": "1h" });
        cluster.post_in(namespace, "sys/quotas/rate-limit/all", quota).await;
    }
    until_limited(&cluster, &token, "team/kv/a").await;
    for (header, path) in [("team//", "kv/a"), ("team", "kv/a"), ("", "team/kv/a")] {
        expect_rate_limited(node.call_in(header, &token, Read, path, json!({})).await);
    }
    node.data(&token, "team/dev/kv/a").await;
    node.data(&token, "other/kv/a").await;
    let inherited = json!({ "inheritable": true });
    cluster.post("sys/quotas/rate-limit/all", inherited).await;
    until_limited(&cluster, &token, "team/dev/kv/a").await;
    node.data(&token, "other/kv/a").await;
    let own = node.call_in("team", &cluster.root, Read, "sys/quotas/rate-limit/all", json!({}));
    assert_eq!(expect_ok(own.await).data.unwrap()["rate"], json!(1000.0));
    let refused = node.call_in("team", &cluster.root, Write, "sys/quotas/config", json!({}));
    expect_text(refused.await, "unavailable in namespaces");
}

#[tokio::test]
async fn lease_limit_counts_namespaces_below() {
    let cluster = TestCluster::open().await;
    with_namespaces(&cluster).await;
    let (node, root) = (&cluster.node, &cluster.root);
    for namespace in ["team", "team/dev", "other"] {
        let mount = json!({ "type": "accounts", "options": { "system": "quotas" } });
        cluster.post_in(namespace, "sys/mounts/accounts", mount).await;
    }
    let lease = |namespace: &'static str| async move {
        node.call_in(namespace, root, Read, "accounts/creds/a", json!({})).await
    };
    expect_ok(lease("team/dev").await);
    let quota = json!({ "path": "team", "max_leases": 2, "inheritable": true });
    let path = "sys/quotas/lease-count/team";
    cluster.post(path, quota).await;
    expect_ok(lease("team").await);
    for namespace in ["team", "team/dev"] {
        expect_rate_limited(lease(namespace).await);
    }
    expect_ok(lease("other").await);
    // The tenant cannot raise the operator's limit.
    let own = json!({ "max_leases": 9, "inheritable": true });
    cluster.post_in("team", "sys/quotas/lease-count/own", own).await;
    expect_refusal(lease("team").await);
    expect_ok(node.call_in("team", root, Delete, "sys/namespaces/dev", json!({})).await);
    assert_eq!(cluster.data(path).await["counter"], json!(1));
    expect_ok(lease("team").await);
}

#[tokio::test]
async fn tenant_cannot_end_the_operators_limit() {
    let cluster = TestCluster::open().await;
    with_namespaces(&cluster).await;
    let root = &cluster.root;
    cluster.post("sys/quotas/rate-limit/op", json!({ "path": "team/kv/", "rate": 1 })).await;
    expect_ok(cluster.node.call_in("team", root, Delete, "sys/mounts/kv", json!({})).await);
    assert_eq!(cluster.data("sys/quotas/rate-limit/op").await["path"], "team/kv/");
    // Nor can the tenant have a report signed, whose signer could have any name.
    let digest = json!({ "digest": "0".repeat(64) });
    let refused = cluster.node.call_in("team", root, Write, "sys/incident/sign", digest);
    assert!(matches!(expect_refusal(refused.await), Refusal::Invalid(_)));
}

#[tokio::test]
async fn lease_limits_apply_to_paths_and_roles() {
    let cluster = TestCluster::open().await;
    let (node, root) = (&cluster.node, &cluster.root);
    let mount = json!({ "type": "accounts", "options": { "system": "paths" } });
    node.post(root, "sys/mounts/accounts", mount).await;
    let lease = |role: &str| {
        let path = format!("accounts/creds/{role}");
        async move { node.read(root, &path).await }
    };

    expect_ok(lease("web").await);
    for (name, path, max) in [("web", "accounts/creds/Web", 1), ("db", "accounts/creds/db*", 2)] {
        let quota = json!({ "path": path, "max_leases": max });
        let route = format!("sys/quotas/lease-count/{name}");
        node.post(root, &route, quota).await;
    }
    expect_rate_limited(lease("web").await);
    for role in ["db-1", "db-2", "webhook"] {
        expect_ok(lease(role).await);
    }
    expect_rate_limited(lease("db-1").await);

    node.post(root, "sys/auth/approle", json!({ "type": "approle" })).await;
    let mut logins = Vec::new();
    for role in ["web", "db"] {
        let path = format!("auth/approle/role/{role}");
        node.post(root, &path, json!({ "role_id": role })).await;
        let path = format!("{path}/secret-id");
        let secret_id = node.post_data(root, &path, json!({})).await["secret_id"].clone();
        logins.push(json!({ "role_id": role, "secret_id": secret_id }));
    }
    let login = |at: usize| node.write("", "auth/approle/login", logins[at].clone());
    let first = expect_ok(login(0).await).auth.unwrap();
    let path = "sys/quotas/lease-count/logins";
    node.post(root, path, json!({ "path": "auth/approle", "role": "WEB", "max_leases": 1 })).await;
    expect_rate_limited(login(0).await);
    expect_ok(login(1).await);
    let token = json!({ "token": first.client_token });
    node.post(root, "auth/token/revoke", token).await;
    assert_eq!(node.data(root, path).await["counter"], json!(0));
    expect_ok(login(0).await);
    let shown = node.data(root, path).await;
    assert_eq!((&shown["role"], &shown["counter"]), (&json!("web"), &json!(1)));
}

#[tokio::test]
async fn group_by_decides_which_requests_share_a_counter() {
    let cluster = TestCluster::open().await;
    cluster.post("auth/token/roles/r", json!({ "allowed_entity_aliases": "*" })).await;
    let mut tokens = Vec::new();
    for alias in ["a", "a", "b"] {
        let body = json!({ "entity_alias": alias, "policies": ["default"] });
        let made = cluster.post("auth/token/create/r", body).await;
        tokens.push(made.auth.unwrap().client_token);
    }
    let path = "sys/quotas/rate-limit/kv";
    let mut quota = json!({ "path": "kv", "rate": 1, "interval": "1h", "secondary_rate": 3 });
    expect_refusal(cluster.write(path, quota.clone()).await);
    quota["group_by"] = json!("entity_then_none");
    cluster.post(path, quota).await;
    assert_eq!(cluster.data(path).await["group_by"], "entity_then_none");
    until_limited(&cluster, "", "kv/a").await;
    // The limit that a request exceeds, if any.
    let exceeded = async |token: &str| {
        let from_elsewhere = |incoming: &mut holdfast_contract::Incoming| {
            incoming.client.address = Some(([192, 0, 2, 1], 1).into());
        };
        let answer = cluster.node.adjusted(token, Read, "kv/a", json!({}), from_elsewhere).await;
        answer.rate.map(|rate| rate.limit)
    };
    assert_eq!(exceeded("").await, Some(3));
    for (token, expected) in tokens.iter().zip([None, Some(1), None]) {
        assert_eq!(exceeded(token).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn changed_rate_limit_starts_anew() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/a", json!({ "v": 1 })).await;
    let token = cluster.token_with(PERMITS).await;
    let write = async |name: &str, quota| {
        cluster.post(&format!("sys/quotas/rate-limit/{name}"), quota).await;
        tokio::time::advance(Duration::from_secs(2)).await;
    };
    write("q", json!({ "path": "kv/", "rate": 2, "interval": "1m", "block_interval": "1h" })).await;
    for change in [
        json!({ "rate": 3 }),
        json!({ "path": "kv/a", "rate": 3, "interval": "1m", "block_interval": "1h" }),
    ] {
        until_limited(&cluster, &token, "kv/a").await;
        write("other", json!({ "path": "sys/", "rate": 1000 })).await;
        expect_refusal(cluster.node.read(&token, "kv/a").await);
        write("q", change).await;
        cluster.node.data(&token, "kv/a").await;
    }
}

#[tokio::test]
async fn quota_that_would_not_apply_as_written_says_so() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/quotas/rate-limit/first", json!({ "path": "kv/", "rate": 1000 })).await;
    let second =
        cluster.write("sys/quotas/rate-limit/second", json!({ "path": "kv", "rate": 1 })).await;
    expect_text(second, "\"first\"");
    let leases = "sys/quotas/lease-count/q";
    let global = cluster.post(leases, json!({ "max_leases": 2 })).await;
    assert!(global.warnings[0].contains("no tokens"));
    let of_mount = cluster.post(leases, json!({ "path": "kv/", "max_leases": 2 })).await;
    assert!(of_mount.warnings.is_empty());
}

#[tokio::test(start_paused = true)]
async fn namespace_header_does_not_evade_the_rate_limit_of_a_token_route() {
    let cluster = TestCluster::open().await;
    let token = cluster.token_with(PERMITS).await;
    cluster
        .post(
            "sys/quotas/rate-limit/q",
            json!({ "path": "auth/token/", "rate": 1, "interval": "1h" }),
        )
        .await;
    tokio::time::advance(Duration::from_secs(2)).await;
    let own = "auth/token/lookup-self";
    until_limited(&cluster, &token, own).await;
    expect_rate_limited(cluster.node.call_in("any", &token, Read, own, json!({})).await);
}
