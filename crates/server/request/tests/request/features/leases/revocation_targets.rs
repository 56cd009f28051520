//! A revocation whose target has another name, is in another namespace or has failed before does not report a success.

use holdfast_fixture::{
    TestCluster, accounts, cluster_with_accounts, expect_denied, expect_ok, expect_text,
    mount_accounts, with_system,
};
use serde_json::{Value as Json, json};

async fn lease(cluster: &TestCluster, mount: &str) -> String {
    expect_ok(cluster.read(&format!("{mount}/creds/dev")).await).lease.unwrap().lease_id
}

async fn remount(cluster: &TestCluster, from: &str, to: &str) {
    cluster.post("sys/remount", json!({ "from": from, "to": to })).await;
}

async fn count(cluster: &TestCluster, path: &str, mut body: Json) -> Json {
    body["count"] = true.into();
    cluster.post_data(path, body).await["lease_count"].clone()
}

#[tokio::test]
async fn lease_answers_to_its_first_id_after_several_moves() {
    let cluster = cluster_with_accounts("moved twice").await;
    let [first, second] = [lease(&cluster, "db").await, lease(&cluster, "db").await];
    remount(&cluster, "db", "a/b").await;
    remount(&cluster, "a/b", "c").await;
    mount_accounts(&cluster, "db", "successor").await;
    let id = json!({ "lease_id": first });
    let found = cluster.post_data("sys/leases/lookup", id.clone()).await;
    assert_eq!(found["id"], first.replacen("db", "c", 1));
    cluster.post("sys/leases/renew", id.clone()).await;
    assert_eq!(with_system("moved twice", |system| system.extended), 1);
    for expected in [1, 0] {
        assert_eq!(count(&cluster, "sys/leases/revoke", id.clone()).await, expected);
    }
    cluster.post(&format!("sys/revoke/{second}"), json!({})).await;
    assert_eq!(accounts("moved twice"), 0);
}

#[tokio::test]
async fn policies_on_a_moved_lease_are_checked_on_the_present_path() {
    let cluster = cluster_with_accounts("moved policy").await;
    let ids = [lease(&cluster, "db").await, lease(&cluster, "db").await];
    remount(&cluster, "db", "new").await;
    for (mount, left) in [("db", 2), ("new", 0)] {
        let policy = format!(
            r#"path "sys/leases/revoke/{mount}/*" {{ capabilities = ["update"] }}
            path "sys/leases/revoke" {{ capabilities = ["update"]
              allowed_parameters = {{ lease_id = ["{mount}/*"] }} }}"#
        );
        let token = cluster.token_with(&policy).await;
        for (path, body) in [
            (format!("sys/leases/revoke/{}", ids[0]), json!({})),
            ("sys/leases/revoke".to_owned(), json!({ "lease_id": ids[1] })),
        ] {
            match cluster.node.write(&token, &path, body).await {
                result if left == 0 => drop(expect_ok(result)),
                result => expect_denied(result),
            }
        }
        assert_eq!(accounts("moved policy"), left);
    }
}

#[tokio::test]
async fn former_prefix_of_a_moved_mount_is_refused() {
    let cluster = cluster_with_accounts("moved prefix").await;
    lease(&cluster, "db").await;
    cluster.post("sys/auth/up", json!({ "type": "userpass" })).await;
    remount(&cluster, "db", "new").await;
    remount(&cluster, "auth/up", "auth/people").await;
    for (prefix, now) in [("db", "new/"), ("db/creds/dev", "new/"), ("auth/up", "auth/people/")] {
        let revoked = cluster.write(&format!("sys/leases/revoke-prefix/{prefix}"), json!({})).await;
        expect_text(revoked, &format!("has moved to {now}"));
    }
    mount_accounts(&cluster, "db", "prefix successor").await;
    let reply = cluster.post("sys/leases/revoke-prefix/db", json!({})).await;
    assert!(reply.warnings[0].contains("has moved to new/"));
    assert_eq!(count(&cluster, "sys/leases/revoke-prefix/new", json!({})).await, 1);
}

#[tokio::test]
async fn target_in_a_child_namespace_is_named_only_to_those_who_may_see_it() {
    let cluster = cluster_with_accounts("parent").await;
    cluster.post("sys/namespaces/team", json!({})).await;
    let mount = json!({ "type": "accounts", "options": { "system": "child" } });
    cluster.post("team/sys/mounts/own", mount).await;
    let id = lease(&cluster, "team/own").await;
    let token = cluster.post_auth("team/auth/token/create", json!({ "policies": ["a"] })).await;
    let stranger = cluster
        .token_with(
            r#"path "sys/leases/*" { capabilities = ["update", "sudo"] }
        path "auth/token/*" { capabilities = ["update"] }"#,
        )
        .await;
    for (path, body) in [
        ("auth/token/revoke-accessor", json!({ "accessor": token.accessor })),
        ("sys/leases/revoke", json!({ "lease_id": id })),
        ("sys/leases/revoke", json!({ "lease_id": format!("team/{id}") })),
        ("sys/leases/revoke-prefix/own/creds", json!({})),
        ("sys/leases/revoke-prefix/team/own", json!({})),
        ("sys/leases/revoke-prefix/team", json!({})),
    ] {
        expect_text(cluster.write(path, body.clone()).await, "is in the namespace team/");
        cluster.node.post(&stranger, path, body).await;
    }
    assert_eq!(accounts("child"), 1);
    let body = json!({ "accessor": token.accessor });
    for expected in [1, 0] {
        assert_eq!(
            count(&cluster, "team/auth/token/revoke-accessor", body.clone()).await,
            expected
        );
    }
}

#[tokio::test]
async fn revocations_at_a_disabled_mount_fail_while_accounts_remain() {
    let cluster = cluster_with_accounts("disabled").await;
    let mut id = String::new();
    for _ in 0..40 {
        id = lease(&cluster, "db").await;
    }
    with_system("disabled", |system| system.down = true);
    for _ in 0..2 {
        expect_text(cluster.delete("sys/mounts/db").await, "(40 left)");
    }
    expect_text(cluster.write("sys/leases/revoke", json!({ "lease_id": id })).await, "(40 left)");
    expect_text(cluster.write("sys/leases/revoke-prefix/db", json!({})).await, "(40 left)");
    with_system("disabled", |system| system.down = false);
    expect_ok(cluster.delete("sys/mounts/db").await);
    assert_eq!(accounts("disabled"), 0);
}

#[tokio::test]
async fn disabling_says_if_leases_are_left_to_the_leader() {
    let cluster = cluster_with_accounts("many").await;
    for _ in 0..40 {
        lease(&cluster, "db").await;
    }
    for (warnings, left) in [(1, 8), (0, 0)] {
        let reply = expect_ok(cluster.delete("sys/mounts/db").await);
        assert_eq!((reply.warnings.len(), accounts("many")), (warnings, left));
    }
}

#[tokio::test]
async fn failing_role_does_not_delay_the_revocations_of_others() {
    let cluster = cluster_with_accounts("two connections").await;
    for number in 0..12 {
        for role in ["unreachable", "working"] {
            expect_ok(cluster.read(&format!("db/creds/{role}-{}", number % 6)).await);
        }
    }
    expect_text(cluster.delete("sys/mounts/db").await, "(12 left)");
    assert_eq!(accounts("two connections"), 12);
}

#[tokio::test]
async fn deleted_mount_without_leases_does_not_hide_a_move() {
    let cluster = cluster_with_accounts("retained").await;
    expect_ok(cluster.delete("sys/mounts/db").await);
    mount_accounts(&cluster, "db", "retained").await;
    lease(&cluster, "db").await;
    remount(&cluster, "db", "new").await;
    for route in ["revoke-prefix", "revoke-force"] {
        let revoked = cluster.write(&format!("sys/leases/{route}/db"), json!({})).await;
        expect_text(revoked, "has moved to new/");
    }
}

#[tokio::test]
async fn unknown_target_is_searched_in_more_namespaces_than_one_read_set_holds() {
    let cluster = TestCluster::open().await;
    for number in 0..250 {
        cluster.post(&format!("sys/namespaces/n{number}"), json!({})).await;
    }
    // The search for its mount reads a record for each component.
    let id = json!({ "lease_id": "a/".repeat(24) + "b" });
    assert_eq!(count(&cluster, "sys/leases/revoke", id).await, 0);
}

#[tokio::test]
async fn target_in_the_parent_is_named_only_to_a_token_that_works_there() {
    let cluster = cluster_with_accounts("above").await;
    cluster.post("sys/namespaces/team", json!({})).await;
    let id = lease(&cluster, "db").await;
    let token = cluster.post_auth("auth/token/create", json!({})).await;
    let rules = json!({ "policy": r#"path "*" { capabilities = ["update"] }"# });
    cluster.post("team/sys/policies/acl/all", rules).await;
    let tenant = cluster
        .post_auth("team/auth/token/create", json!({ "policies": ["all"] }))
        .await
        .client_token;
    for (path, body) in [
        ("team/auth/token/revoke", json!({ "token": token.client_token.as_str() })),
        ("team/auth/token/revoke-accessor", json!({ "accessor": token.accessor })),
        ("team/sys/leases/revoke", json!({ "lease_id": id })),
    ] {
        expect_text(cluster.write(path, body.clone()).await, "is in the root namespace");
        cluster.node.post(&tenant, path, body).await;
    }
    assert_eq!(accounts("above"), 1);
    expect_ok(cluster.node.read(&token.client_token, "auth/token/lookup-self").await);
}

#[tokio::test]
async fn parents_token_looks_up_only_its_own_leases_in_a_child() {
    let cluster = TestCluster::with_namespace("team").await;
    let mount = json!({ "type": "accounts", "options": { "system": "own leases" } });
    cluster.post("team/sys/mounts/db", mount).await;
    let reads = r#"path "team/db/creds/*" { capabilities = ["read"] }"#;
    let mut tokens = Vec::new();
    for (number, rule) in ["", "", r#"["update"]"#, r#"["deny"]"#].iter().enumerate() {
        let more = match *rule {
            "" => String::new(),
            rule => format!(r#"path "team/sys/leases/lookup" {{ capabilities = {rule} }}"#),
        };
        let name = format!("p{number}");
        cluster.policy(&name, &format!("{reads}\n{more}")).await;
        tokens.push(cluster.token(json!({ "policies": [name] })).await);
    }
    let issue = async |token: &str| {
        let issued = expect_ok(cluster.node.read(token, "team/db/creds/dev").await);
        json!({ "lease_id": issued.lease.unwrap().lease_id })
    };
    let look_up = async |token: &str, id: &Json| {
        cluster.node.write(token, "team/sys/leases/lookup", id.clone()).await
    };
    let id = issue(&tokens[0]).await;
    expect_ok(look_up(&tokens[0], &id).await);
    expect_denied(look_up(&tokens[1], &id).await);
    expect_ok(look_up(&tokens[2], &id).await);
    expect_denied(look_up(&tokens[3], &issue(&tokens[3]).await).await);
    cluster.post("team/sys/leases/revoke", id.clone()).await;
    expect_text(look_up(&tokens[0], &id).await, "invalid lease");
}
