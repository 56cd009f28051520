//! Tests of namespaces.

use holdfast_contract::{Refusal, Reply};
use holdfast_fixture::{
    Delete, List, MINUTE_MS, Read, TestCluster, Write, accounts, expect_denied, expect_not_found,
    expect_ok, expect_refusal, expect_text, expect_unavailable, hours_pass, lead_until,
    with_system,
};
use serde_json::json;

/// Creates a namespace below another one.
async fn create(cluster: &TestCluster, parent: &str, name: &str) {
    cluster.post_in(parent, &format!("sys/namespaces/{name}"), json!({})).await;
}

async fn mount_kv(cluster: &TestCluster, namespace: &str) {
    cluster.post_in(namespace, "sys/mounts/kv", json!({ "type": "kv" })).await;
}

/// Creates a namespace with an account in another system.
async fn create_with_account(cluster: &TestCluster, name: &str, system: &str) {
    create(cluster, "", name).await;
    let engine = json!({ "type": "accounts", "options": { "system": system } });
    cluster.post_in(name, "sys/mounts/db", engine).await;
    expect_ok(cluster.node.call_in(name, &cluster.root, Read, "db/creds/dev", json!({})).await);
}

/// Deletes a namespace, and waits for what the leader can do at once.
async fn delete(cluster: &TestCluster, name: &str) {
    expect_ok(cluster.delete(&format!("sys/namespaces/{name}")).await);
    cluster.other.lead().await;
}

#[tokio::test]
async fn namespaces_have_their_own_mounts_and_data() {
    let cluster = TestCluster::with_namespace("team").await;
    create(&cluster, "team", "dev").await;
    for namespace in ["team", "team/dev"] {
        mount_kv(&cluster, namespace).await;
        cluster.post_in(namespace, "kv/a", json!({ "from": namespace })).await;
    }
    // By header, by path, and by both.
    for (header, path, found) in [
        ("team", "kv/a", "team"),
        ("", "team/kv/a", "team"),
        ("team/dev/", "kv/a", "team/dev"),
        ("team", "dev/kv/a", "team/dev"),
        ("root", "team/dev/kv/a", "team/dev"),
    ] {
        let read = cluster.other.call_in(header, &cluster.root, Read, path, json!({}));
        let data = expect_ok(read.await).data.unwrap();
        assert_eq!(data["from"], json!(found), "{header} {path}");
    }
    expect_not_found(cluster.read("kv/a").await);
    let mount = cluster.data("sys/internal/ui/mounts/team/kv/a").await;
    assert_eq!(mount["path"], json!("team/kv/"));
    expect_denied(cluster.node.call_in("other", &cluster.root, Read, "kv/a", json!({})).await);
    let seal = cluster.node.call_in("team", &cluster.root, Write, "sys/seal", json!({}));
    expect_text(seal.await, "unavailable in namespaces");
}

#[tokio::test]
async fn tokens_work_only_in_their_namespace_and_below() {
    let cluster = TestCluster::with_namespace("team").await;
    create(&cluster, "", "other").await;
    create(&cluster, "team", "dev").await;
    mount_kv(&cluster, "team/dev").await;
    let policy = json!({ "policy": "path \"dev/kv/*\" { capabilities = [\"create\", \"read\"] }" });
    let node = &cluster.node;
    cluster.post_in("team", "sys/policies/acl/dev", policy).await;
    let request = json!({ "policies": ["dev"] });
    let made = node.call_in("team", &cluster.root, Write, "auth/token/create", request);
    let token = expect_ok(made.await).auth.unwrap().client_token;
    expect_ok(node.call_in("team/dev", &token, Write, "kv/a", json!({ "a": 1 })).await);
    expect_ok(node.read(&token, "team/dev/kv/a").await);
    expect_denied(node.read(&token, "auth/token/lookup-self").await);
    expect_denied(node.call_in("other", &token, Read, "auth/token/lookup-self", json!({})).await);
    expect_ok(node.call_in("team", &token, Read, "auth/token/lookup-self", json!({})).await);
    // A root token of a namespace has no rights above it.
    let request = json!({ "policies": ["root"], "ttl": "1h" });
    let made = node.call_in("team", &cluster.root, Write, "auth/token/create", request);
    let root = expect_ok(made.await).auth.unwrap().client_token;
    expect_ok(node.call_in("team/dev", &root, Read, "kv/a", json!({})).await);
    expect_denied(node.read(&root, "sys/mounts").await);
    expect_denied(node.list(&root, "sys/namespaces").await);
}

#[tokio::test]
async fn deleting_a_namespace_revokes_tokens_and_erases_data() {
    let cluster = TestCluster::open().await;
    let (node, root) = (&cluster.node, &cluster.root);
    let before = cluster.records();
    create(&cluster, "", "team").await;
    mount_kv(&cluster, "team").await;
    cluster.post_in("team", "kv/a", json!({ "a": 1 })).await;
    let made = node.call_in("team", root, Write, "auth/token/create", json!({ "no_parent": true }));
    let token = expect_ok(made.await).auth.unwrap().client_token;
    expect_ok(node.call_in("team", &token, Read, "auth/token/lookup-self", json!({})).await);
    expect_ok(cluster.delete("sys/namespaces/team").await);
    expect_denied(node.call_in("team", &token, Read, "auth/token/lookup-self", json!({})).await);
    node.lead().await;
    assert_eq!(cluster.records(), before);
    // A new namespace at the same path is empty.
    create(&cluster, "", "team").await;
    expect_not_found(node.call_in("team", root, Read, "kv/a", json!({})).await);
}

#[tokio::test]
async fn stuck_leases_delay_no_deletion_of_other_namespaces() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    let stuck = ["a", "b", "c", "d", "e", "f"];
    for name in stuck {
        create_with_account(&cluster, name, "stuck namespaces").await;
    }
    with_system("stuck namespaces", |system| system.down = true);
    for name in stuck {
        delete(&cluster, name).await;
    }
    let before = cluster.records();
    for name in ["g", "h", "i"] {
        create_with_account(&cluster, name, "other namespaces").await;
        delete(&cluster, name).await;
        assert_eq!(accounts("other namespaces"), 0);
        assert_eq!(cluster.records(), before);
    }
    assert_eq!(accounts("stuck namespaces"), stuck.len());
}

#[tokio::test]
async fn deleted_namespace_never_gives_up_its_leases() {
    let cluster = TestCluster::open_at(MINUTE_MS).await;
    let before = cluster.records();
    create_with_account(&cluster, "team", "returns late").await;
    with_system("returns late", |system| system.down = true);
    let revoke = "sys/leases/revoke-prefix/db";
    let revoked = cluster.node.call_in("team", &cluster.root, Write, revoke, json!({})).await;
    assert!(matches!(expect_refusal(revoked), Refusal::Upstream(_)));
    // Twenty hours are enough for all attempts.
    for part in 0..5 {
        hours_pass(&cluster, part * 240 * MINUTE_MS).await;
    }
    let path = "sys/leases?type=irrevocable";
    let given_up = cluster.node.call_in("team", &cluster.root, Read, path, json!({})).await;
    assert_eq!(expect_ok(given_up).data.unwrap()["lease_count"], json!(1));

    delete(&cluster, "team").await;
    for part in 5..10 {
        hours_pass(&cluster, part * 240 * MINUTE_MS).await;
    }
    with_system("returns late", |system| system.down = false);
    hours_pass(&cluster, 10 * 240 * MINUTE_MS).await;
    assert_eq!(accounts("returns late"), 0);
    assert_eq!(cluster.records(), before);
}

#[tokio::test]
async fn locked_namespace_rejects_requests_until_unlocked() {
    let cluster = TestCluster::with_namespace("team").await;
    let root = &cluster.root;
    create(&cluster, "team", "dev").await;
    let locked = cluster.post("sys/namespaces/api-lock/lock/team", json!({})).await;
    let key = locked.data.unwrap()["unlock_key"].clone();
    for namespace in ["team", "team/dev"] {
        let refused = cluster.other.call_in(namespace, root, Read, "sys/mounts", json!({})).await;
        expect_unavailable(refused);
    }
    // The path of a secret cannot look like the request that unlocks.
    expect_unavailable(cluster.read("team/cubbyhole/sys/namespaces/api-lock/unlock").await);
    cluster.post("sys/namespaces/api-lock/unlock/team", json!({ "unlock_key": key })).await;
    expect_ok(cluster.node.call_in("team/dev", root, Read, "sys/mounts", json!({})).await);
}

#[tokio::test]
async fn mount_cannot_take_the_path_of_a_namespace() {
    let cluster = TestCluster::with_namespace("team").await;
    let (node, root) = (&cluster.node, &cluster.root);
    create(&cluster, "team", "dev").await;
    cluster.mount("mine", "1").await;
    for (namespace, path) in
        [("", "team"), ("", "team/kv"), ("", "team/dev/kv"), ("team", "dev/kv")]
    {
        let mount = format!("sys/mounts/{path}");
        let refused = node.call_in(namespace, root, Write, &mount, json!({ "type": "kv" }));
        let refusal = expect_refusal(refused.await);
        assert!(refusal.to_string().contains("namespace"), "{path}: {refusal}");
    }
    let moved = json!({ "from": "mine", "to": "team/kv" });
    expect_refusal(cluster.write("sys/remount", moved).await);
}

#[tokio::test]
async fn callers_learn_only_names_of_permitted_namespaces() {
    let cluster = TestCluster::with_namespace("team").await;
    create(&cluster, "", "other").await;
    let node = &cluster.node;
    let names =
        |token: String| async move { node.list(&token, "sys/internal/ui/namespaces").await };
    let weak = cluster.token(json!({ "policies": ["default"] })).await;
    expect_not_found(names(weak).await);
    let policy = "path \"team/kv/*\" { capabilities = [\"read\"] }";
    let one = names(cluster.token_with(policy).await).await;
    assert_eq!(expect_ok(one).data.unwrap()["keys"], json!(["team/"]));
}

#[tokio::test]
async fn wrapped_responses_are_locked_with_their_namespace() {
    let cluster = TestCluster::with_namespace("team").await;
    let token = cluster.node.wrapped(&cluster.root, Read, "team/sys/mounts", json!({})).await;
    let locked = cluster.post("sys/namespaces/api-lock/lock/team", json!({})).await;
    for path in ["unwrap", "lookup", "rewrap"] {
        let path = format!("sys/wrapping/{path}");
        expect_unavailable(cluster.write(&path, json!({ "token": token })).await);
    }
    let key = json!({ "unlock_key": locked.data.unwrap()["unlock_key"] });
    cluster.post("sys/namespaces/api-lock/unlock/team", key).await;
    cluster.post("sys/wrapping/unwrap", json!({ "token": token })).await;
}

#[tokio::test]
async fn wrapping_token_of_a_namespace_can_be_looked_up() {
    let cluster = TestCluster::with_namespace("team").await;
    let token = cluster.node.wrapped(&cluster.root, Read, "team/sys/mounts", json!({})).await;
    let found = cluster.node.post(&token, "sys/wrapping/lookup", json!({})).await;
    assert_eq!(found.data.unwrap()["creation_path"], "team/sys/mounts");
}

#[tokio::test]
async fn errors_name_the_namespace() {
    let cluster = TestCluster::with_namespace("team").await;
    create(&cluster, "team", "dev").await;
    for (operation, path, name) in [
        (Delete, "team", "team/"),
        (Write, "missing/dev", "missing/"),
        (Write, "team/ops", "team/"),
        (Write, "kv", "kv/"),
    ] {
        let path = format!("sys/namespaces/{path}");
        let refused = cluster.node.call(&cluster.root, operation, &path, json!({})).await;
        let text = expect_refusal(refused).to_string();
        assert!(text.contains(name), "{path}: {text}");
    }
}

/// What the sender of a request learns.
fn outcome(result: Result<Reply, Refusal>) -> String {
    match result {
        Ok(reply) => format!("success {:?}", reply.status),
        Err(refusal) => format!("{refusal:?}"),
    }
}

#[tokio::test]
async fn strangers_cannot_detect_namespaces() {
    let cluster = TestCluster::open().await;
    let (node, root) = (&cluster.node, &cluster.root);
    for name in ["team", "locked", "other"] {
        create(&cluster, "", name).await;
        cluster.post_in(name, "sys/auth/approle", json!({ "type": "approle" })).await;
    }
    let lock = "sys/namespaces/api-lock/lock/locked";
    cluster.post(lock, json!({})).await;
    let request = json!({ "policies": ["root"], "ttl": "1h" });
    let made = node.call_in("other", root, Write, "auth/token/create", request);
    let tokens = [
        String::new(),
        cluster.token(json!({ "policies": ["default"] })).await,
        node.wrapped(root, Read, "sys/mounts", json!({})).await,
        expect_ok(made.await).auth.unwrap().client_token,
    ];
    let document = cluster.data("sys/internal/specs/openapi").await;
    let routes = document["paths"].as_object().unwrap().iter();
    let open = routes
        .filter(|(_, item)| item["x-vault-unauthenticated"] == json!(true))
        .map(|(path, _)| path.trim_start_matches('/').replace("{name}", "default"));
    let builtin = open.filter(|path| path.starts_with("sys/") || path.starts_with("identity/"));
    let more = [
        "sys/internal/ui/namespaces",
        "sys/internal/ui/mounts/cubbyhole",
        "sys/mounts",
        "auth/token/lookup-self",
        "auth/approle/login",
        "cubbyhole/a",
        "kv/a",
    ];
    let id = json!({ "role_id": "a", "secret_id": "b", "token": tokens[2] });
    for path in builtin.chain(more.map(str::to_owned)) {
        for (operation, token) in [Read, List, Write]
            .into_iter()
            .flat_map(|operation| tokens.iter().map(move |token| (operation, token)))
        {
            let mut seen = Vec::new();
            for name in ["missing", "team", "locked"] {
                let below = format!("{name}/{path}");
                let by_header = node.call_in(name, token, operation, &path, id.clone());
                let by_header = outcome(by_header.await);
                let by_path = node.call(token, operation, &below, id.clone());
                seen.push((by_header, outcome(by_path.await)));
            }
            assert_eq!(seen[0], seen[1], "{operation:?} {path}");
            assert_eq!(seen[0], seen[2], "{operation:?} {path}");
        }
    }
    // A wrapping token works everywhere.
    for name in ["missing", "team"] {
        let token = node.wrapped(root, Read, "sys/mounts", json!({})).await;
        expect_ok(node.call_in(name, &token, Write, "sys/wrapping/unwrap", json!({})).await);
    }
}

/// A login in the root namespace that can read `team/kv/`.
async fn parent_token(cluster: &TestCluster) -> String {
    create(cluster, "", "team").await;
    mount_kv(cluster, "team").await;
    cluster.policy("p", r#"path "team/kv/*" { capabilities = ["read"] }"#).await;
    cluster.enable_method("userpass").await;
    cluster.post("auth/userpass/users/ann", json!({ "password": "p", "policies": "p" })).await;
    let login = cluster.node.post("", "auth/userpass/login/ann", json!({ "password": "p" }));
    login.await.auth.unwrap().client_token
}

#[tokio::test]
async fn parents_token_manages_itself_in_a_child_namespace() {
    let cluster = TestCluster::open().await;
    let (node, token) = (&cluster.node, parent_token(&cluster).await);
    let in_team = async |operation, path: &str, body| {
        node.call_in("team", &token, operation, path, body).await
    };
    for (operation, path) in [
        (Read, "auth/token/lookup-self"),
        (Write, "auth/token/renew-self"),
        (Read, "sys/internal/ui/resultant-acl"),
    ] {
        expect_ok(in_team(operation, path, json!({})).await);
        expect_ok(node.call(&token, operation, &format!("team/{path}"), json!({})).await);
    }
    let asked = in_team(Write, "sys/capabilities-self", json!({ "paths": "kv/a" })).await;
    assert_eq!(expect_ok(asked).data.unwrap()["kv/a"], json!(["read"]));
    node.wrapped(&token, Write, "team/sys/wrapping/wrap", json!({ "a": 1 })).await;
    expect_ok(in_team(Write, "cubbyhole/a", json!({ "a": 1 })).await);
    assert_eq!(node.data(&token, "cubbyhole/a").await["a"], 1);
    expect_denied(in_team(Write, "auth/token/create", json!({})).await);
    expect_denied(in_team(Write, "sys/tools/random", json!({})).await);

    let twice = cluster.token_on(node, json!({ "policies": ["p"], "num_uses": 2 })).await;
    let bare =
        cluster.token_on(node, json!({ "policies": ["p"], "no_default_policy": true })).await;
    for (token, is_allowed) in [(&twice, true), (&twice, true), (&twice, false), (&bare, false)] {
        let found = node.call_in("team", token, Read, "auth/token/lookup-self", json!({}));
        assert_eq!(found.await.is_ok(), is_allowed);
    }

    cluster.post("sys/namespaces/api-lock/lock/team", json!({})).await;
    expect_ok(in_team(Write, "auth/token/revoke-self", json!({})).await);
    expect_denied(node.read(&token, "auth/token/lookup-self").await);
}

#[tokio::test]
async fn parent_renews_the_login_of_a_child_namespace() {
    let cluster = TestCluster::with_namespace("team").await;
    cluster.post("team/sys/auth/userpass", json!({ "type": "userpass" })).await;
    let password = json!({ "password": "p" });
    cluster.post("team/auth/userpass/users/ann", password.clone()).await;
    let login = cluster.node.post("", "team/auth/userpass/login/ann", password).await;
    cluster.post("auth/token/renew", json!({ "token": login.auth.unwrap().client_token })).await;
}

#[tokio::test]
async fn differences_of_namespaces_are_named() {
    let cluster = TestCluster::open().await;
    let node = &cluster.node;
    let token = parent_token(&cluster).await;
    create(&cluster, "team", "dev").await;
    assert_eq!(cluster.data("team/sys/namespaces/dev").await["path"], "team/dev/");
    let entity = node.data(&token, "auth/token/lookup-self").await["entity_id"].clone();
    for field in ["member_entity_ids", "member_group_ids"] {
        let group = cluster.write("team/identity/group", json!({ field: [entity] }));
        expect_text(group.await, "parent namespace");
    }
    let mounts =
        async |token: &str| node.call_in("tema", token, Read, "sys/mounts", json!({})).await;
    expect_text(mounts(&cluster.root).await, "VAULT_NAMESPACE");
    assert!(matches!(mounts(&token).await, Err(Refusal::Denied)));
}

async fn token_with_id(cluster: &TestCluster, id: &str) -> Result<Reply, Refusal> {
    cluster.write("auth/token/create", json!({ "id": id })).await
}

#[tokio::test]
async fn new_token_with_a_former_id_inherits_no_cubbyhole() {
    let cluster = TestCluster::with_namespace("team").await;
    create(&cluster, "team", "dev").await;
    let paths = ["cubbyhole/a", "team/cubbyhole/a", "team/dev/cubbyhole/a/b"];
    expect_ok(token_with_id(&cluster, "again").await);
    for path in paths {
        cluster.node.post("again", path, json!({ "at": path })).await;
    }
    expect_text(token_with_id(&cluster, "again").await, "duplicate ID");
    for path in paths {
        assert_eq!(cluster.node.data("again", path).await["at"], path);
    }
    let revoke = || cluster.post("auth/token/revoke", json!({ "token": "again" }));
    revoke().await;
    expect_ok(token_with_id(&cluster, "again").await);
    for path in paths {
        expect_not_found(cluster.node.read("again", path).await);
    }

    for number in 0..=holdfast_types::limits::REVOKED_SECRETS_AT_ONCE_MAX {
        cluster.node.post("again", &format!("team/cubbyhole/{number}"), json!({ "v": 1 })).await;
    }
    revoke().await;
    expect_text(token_with_id(&cluster, "again").await, "being deleted");
}

#[tokio::test]
async fn leader_sweeps_only_the_cubbyholes_of_deleted_tokens() {
    let cluster = TestCluster::with_namespace("team").await;
    cluster.post("team/cubbyhole/kept", json!({ "v": 1 })).await;
    expect_ok(token_with_id(&cluster, "gone").await);
    for number in 0..120 {
        cluster.node.post("gone", &format!("team/cubbyhole/{number}"), json!({ "v": 1 })).await;
    }
    cluster.post("auth/token/revoke", json!({ "token": "gone" })).await;
    let owners = || {
        let mut txn = cluster.node.0.barrier().begin_local().unwrap();
        let team = holdfast_contract::namespaces::at(&mut txn, "team").unwrap();
        holdfast_access::tokens::next_cubbyholes(&mut txn, team.unwrap().id, &mut Vec::new(), 200)
            .unwrap()
            .len()
    };
    assert_eq!(owners(), 2);
    lead_until(&cluster, || owners() < 2).await;
    assert_eq!(cluster.data("team/cubbyhole/kept").await["v"], 1);
}
