//! Tests of entities, aliases and groups on two nodes.

mod mfa;
mod oidc;
mod vault_parity;

use holdfast_contract::AuthReply;
use holdfast_fixture::{Data, Node, TestCluster, expect_denied, expect_ok};
use serde_json::{Value as Json, json};

async fn cluster() -> (TestCluster, String) {
    let cluster = TestCluster::with_methods(&["directory"]).await;
    let mounts = cluster.data("sys/auth").await;
    let accessor = mounts["directory/"]["accessor"].as_str().unwrap().to_owned();
    for name in ["one", "two"] {
        let text = format!("path \"kv/{name}\" {{ capabilities = [\"create\", \"update\"] }}");
        cluster.policy(name, &text).await;
    }
    (cluster, accessor)
}

async fn log_in(node: &Node, name: &str, groups: &[&str]) -> AuthReply {
    node.post_auth("", "auth/directory/login", json!({ "name": name, "groups": groups })).await
}

/// Writes below `identity/`.
async fn write_identity(cluster: &TestCluster, path: &str, body: Json) -> Data {
    cluster.post(&format!("identity/{path}"), body).await.data.unwrap_or_default()
}

async fn read_identity(cluster: &TestCluster, path: &str) -> Data {
    cluster.other.data(&cluster.root, &format!("identity/{path}")).await
}

async fn refused(cluster: &TestCluster, path: &str, body: Json) -> String {
    cluster.refusal(&format!("identity/{path}"), body).await
}

#[tokio::test]
async fn concurrent_first_logins_create_one_entity() {
    let (cluster, _) = cluster().await;
    let other = std::sync::Arc::clone(&cluster.other);
    cluster.replica.before_next_proposal(async move {
        log_in(&other, "ann", &[]).await;
    });
    let first = log_in(&cluster.node, "ann", &[]).await;
    let entities = cluster.list("identity/entity/id").await;
    let keys = &expect_ok(entities).data.unwrap()["keys"];
    assert_eq!(*keys, json!([first.entity_id]));
    let before = read_identity(&cluster, &format!("entity/id/{}", first.entity_id)).await;
    cluster.set_time_ms(60_000).await;
    assert_eq!(log_in(&cluster.other, "ann", &[]).await.entity_id, first.entity_id);
    let after = read_identity(&cluster, &format!("entity/id/{}", first.entity_id)).await;
    assert_eq!(before, after, "a repeated login writes nothing");
}

/// A type that Holdfast does not know is that of a plugin.
#[tokio::test]
async fn only_plugins_and_some_built_in_methods_ignore_case() {
    let (cluster, _) = cluster().await;
    let mut ignoring = Vec::new();
    for kind in holdfast_auth::KINDS.iter().map(|kind| kind.name).chain(["directory"]) {
        cluster.post(&format!("sys/auth/of-{kind}"), json!({ "type": kind })).await;
        let accessor = &cluster.data(&format!("sys/auth/of-{kind}")).await["accessor"];
        let alias = json!({ "name": "ann", "mount_accessor": accessor });
        write_identity(&cluster, "entity-alias", alias).await;
        let other = json!({ "alias_name": "Ann", "alias_mount_accessor": accessor });
        let found = write_identity(&cluster, "lookup/entity", other).await;
        ignoring.extend(found.get("id").map(|_| kind));
    }
    assert_eq!(ignoring, ["userpass", "ldap", "github", "directory"]);
}

#[tokio::test]
async fn disabled_and_deleted_entities_are_refused() {
    let (cluster, _) = cluster().await;
    let auth = log_in(&cluster.node, "ann", &[]).await;
    let path = format!("entity/id/{}", auth.entity_id);
    let own = "auth/token/lookup-self";
    write_identity(&cluster, &path, json!({ "disabled": true })).await;
    expect_denied(cluster.other.read(&auth.client_token, own).await);
    expect_denied(cluster.other.write("", "auth/directory/login", json!({ "name": "ann" })).await);
    write_identity(&cluster, &path, json!({ "disabled": false })).await;
    expect_ok(cluster.other.read(&auth.client_token, own).await);
    expect_ok(cluster.delete(&format!("identity/{path}")).await);
    expect_denied(cluster.other.read(&auth.client_token, own).await);
}

#[tokio::test]
async fn members_get_policies_of_group_and_its_parents() {
    let (cluster, _) = cluster().await;
    let auth = log_in(&cluster.node, "ann", &[]).await;
    let token = &auth.client_token;
    let body = json!({ "name": "Inner", "member_entity_ids": [auth.entity_id], "policies": "one" });
    let inner = write_identity(&cluster, "group", body).await["id"].clone();
    let body = json!({ "member_group_ids": [inner], "policies": ["TWO "] });
    let outer = write_identity(&cluster, "group/name/outer", body).await["id"].clone();
    for path in ["kv/one", "kv/two"] {
        cluster.other.post(token, path, json!({ "v": 1 })).await;
    }
    let own = cluster.other.data(token, "auth/token/lookup-self").await;
    assert_eq!(own["identity_policies"], json!(["one", "two"]));
    assert_eq!(own["external_namespace_policies"], json!({}));
    assert_eq!(own["policies"], json!(["default"]));
    let renewed = cluster.other.post(token, "auth/token/renew-self", json!({}));
    assert_eq!(renewed.await.auth.unwrap().identity_policies, ["one", "two"]);
    let entity = read_identity(&cluster, &format!("entity/id/{}", auth.entity_id)).await;
    assert_eq!(entity["direct_group_ids"], json!([inner]));
    assert_eq!(entity["inherited_group_ids"], json!([outer]));

    let cycle = json!({ "member_group_ids": [outer] });
    let text = refused(&cluster, "group/name/inner", cycle).await;
    assert!(text.contains("cycle"), "{text}");
    let nobody = json!({ "member_entity_ids": [] });
    write_identity(&cluster, "group/name/inner", nobody).await;
    expect_denied(cluster.other.write(token, "kv/two", json!({ "v": 2 })).await);
}

#[tokio::test]
async fn external_groups_follow_login_and_renewal() {
    let (cluster, accessor) = cluster().await;
    let body = json!({ "name": "staff", "type": "external", "policies": "one" });
    let group = write_identity(&cluster, "group", body).await["id"].clone();
    let alias = json!({ "name": "cn=staff", "mount_accessor": accessor, "canonical_id": group });
    let alias = write_identity(&cluster, "group-alias", alias).await["id"].clone();
    let log_in = |groups| log_in(&cluster.node, "ann", groups);

    let auth = log_in(&["cn=staff", "cn=other"]).await;
    assert_eq!(auth.identity_policies, ["one"]);
    let members = read_identity(&cluster, "group/name/staff").await;
    assert_eq!(members["member_entity_ids"], json!([auth.entity_id]));
    assert!(log_in(&[]).await.identity_policies.is_empty());
    assert_eq!(log_in(&["cn=staff"]).await.identity_policies, ["one"]);

    let renew = "auth/token/renew-self";
    cluster.other.post(&auth.client_token, renew, json!({})).await;
    let own = "auth/token/lookup-self";
    assert_eq!(cluster.node.data(&auth.client_token, own).await["identity_policies"], json!([]));

    // Who was in the old group of the directory is not in the new one.
    assert_eq!(log_in(&["cn=staff"]).await.identity_policies, ["one"]);
    let path = format!("group-alias/id/{}", alias.as_str().unwrap());
    write_identity(&cluster, &path, json!({ "name": "cn=admins" })).await;
    let own = cluster.other.data(&auth.client_token, "auth/token/lookup-self");
    assert_eq!(own.await["identity_policies"], json!([]));
}

#[tokio::test]
async fn identities_never_get_root_policy() {
    let (cluster, _) = cluster().await;
    for name in ["root", "ROOT", " Root ", "ro\u{2060}ot", "../root"] {
        for path in ["entity", "entity/name/ann", "group", "group/name/staff"] {
            let text = refused(&cluster, path, json!({ "policies": [name] })).await;
            assert!(text.contains("policies"), "{path} {name:?}: {text}");
        }
    }
}

#[tokio::test]
async fn names_that_differ_in_case_are_one_entity() {
    let (cluster, _) = cluster().await;
    let id = write_identity(&cluster, "entity", json!({ "name": "Jos\u{e9}" })).await["id"].clone();
    let again = json!({ "name": " jose\u{301}", "policies": "one" });
    assert!(write_identity(&cluster, "entity", again).await.is_empty());
    let found = read_identity(&cluster, "entity/name/JOS\u{c9}").await;
    assert_eq!((&found["id"], &found["policies"]), (&id, &json!(["one"])));
}

#[tokio::test]
async fn alias_moves_and_ends_with_its_mount() {
    let (cluster, accessor) = cluster().await;
    let first = log_in(&cluster.node, "ann", &[]).await;
    let id =
        write_identity(&cluster, "entity", json!({ "name": "a", "policies": "two" })).await["id"]
            .clone();
    let alias = json!({ "name": "ann", "mount_accessor": accessor, "canonical_id": id });
    write_identity(&cluster, "entity-alias", alias.clone()).await;
    let auth = log_in(&cluster.other, "ann", &[]).await;
    assert_eq!(json!(auth.entity_id), id);
    assert_eq!(auth.identity_policies, ["two"]);

    // The token of a merged entity has the remaining one's identity.
    let body = json!({ "from_entity_ids": [first.entity_id], "to_entity_id": id });
    write_identity(&cluster, "entity/merge", body).await;
    let own = "auth/token/lookup-self";
    let own = cluster.other.data(&first.client_token, own).await;
    assert_eq!(own["identity_policies"], json!(["two"]));

    expect_ok(cluster.delete("sys/auth/directory").await);
    cluster.other.lead().await;
    let entity = read_identity(&cluster, "entity/name/a").await;
    assert_eq!(entity["aliases"], json!([]));
    assert_eq!(refused(&cluster, "entity-alias", alias).await, "invalid mount accessor");
}
