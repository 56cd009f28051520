//! Tests of `sys/policies/preview`.

use holdfast_fixture::{Data, TestCluster, expect_denied, expect_text};
use serde_json::{Value as Json, json};

const PREVIEW: &str = "sys/policies/preview/app";
const OLD: &str = r#"path "kv/app/*" { capabilities = ["read", "list"] }"#;
const NEW: &str = r#"path "kv/app/*" { capabilities = ["read", "update"] }"#;

async fn preview(cluster: &TestCluster, token: &str, text: &str) -> Data {
    cluster.other.post_data(token, PREVIEW, json!({ "policy": text })).await
}

/// Such as `user bob: +update -list on kv/app/*`, sorted.
fn effects(data: &Data) -> Vec<String> {
    let mut lines = Vec::new();
    for holder in data["holders"].as_array().unwrap() {
        for change in holder["changes"].as_array().unwrap() {
            let mut line = format!("{} {}:", holder["type"], holder["name"]);
            for (sign, field) in [(" +", "gained"), (" -", "lost")] {
                for capability in change[field].as_array().unwrap() {
                    line.push_str(sign);
                    line.push_str(capability.as_str().unwrap());
                }
            }
            lines.push(format!("{line} on {}", change["path"]).replace('"', ""));
        }
    }
    lines.sort();
    lines
}

/// `ann` has `app` through two groups, and `bob` as a user.
async fn with_holders() -> TestCluster {
    let cluster = TestCluster::open().await;
    cluster.policy("app", OLD).await;
    let other = r#"path "kv/app/*" { capabilities = ["list"] }
        path "kv/+/db" { capabilities = ["delete"] }"#;
    cluster.policy("other", other).await;
    let ann = json!({ "name": "ann", "policies": ["other"] });
    let ann = cluster.post_data("identity/entity", ann).await;
    let inner = json!({ "name": "inner", "member_entity_ids": [ann["id"]] });
    let inner = cluster.post_data("identity/group", inner).await;
    let outer = json!({ "name": "outer", "policies": ["app"], "member_group_ids": [inner["id"]] });
    cluster.post("identity/group", outer).await;
    cluster.enable_method("userpass").await;
    let bob = json!({ "password": "long enough", "token_policies": ["app"] });
    cluster.post("auth/userpass/users/bob", bob).await;
    let token = json!({ "policies": ["app"], "display_name": "ci" });
    cluster.post("auth/token/create", token).await;
    cluster
}

#[tokio::test]
async fn holders_are_compared_with_their_other_policies() {
    let cluster = with_holders().await;
    let data = preview(&cluster, &cluster.root, NEW).await;
    assert_eq!(
        effects(&data),
        [
            "entity ann: +update on kv/app/*",
            "group inner: +update -list on kv/app/*",
            "group outer: +update -list on kv/app/*",
            "token token-ci: +update -list on kv/app/*",
            "user bob: +update -list on kv/app/*",
        ]
    );
    assert_eq!(data["complete"], true);
    let stored = cluster.data("sys/policies/acl/app");
    assert_eq!(stored.await["policy"], OLD);

    // A more specific rule takes away what another policy grants.
    let wider = format!("{OLD} path \"kv/team/*\" {{ capabilities = [\"read\"] }}");
    let found = effects(&preview(&cluster, &cluster.root, &wider).await);
    assert_eq!(found[0], "entity ann: +read -delete on kv/team/*");

    let deleted = effects(&preview(&cluster, &cluster.root, "").await);
    assert_eq!(deleted[4], "user bob: -list -read on kv/app/*");

    let same = preview(&cluster, &cluster.root, &format!("# Moved.\n{OLD}")).await;
    assert_eq!((effects(&same).len(), &same["unaffected"]), (0, &json!(5)));

    let wrapped = OLD.replace('}', "max_wrapping_ttl = \"1m\" }");
    let data = preview(&cluster, &cluster.root, &wrapped).await;
    assert_eq!(data["changes"][0]["constraints_changed"], true);
}

#[tokio::test]
async fn preview_shows_only_what_the_caller_could_read_elsewhere() {
    let cluster = with_holders().await;
    let body = json!({ "policy": NEW });
    let reader = r#"path "sys/policies/acl/*" { capabilities = ["read"] }"#;
    let token = cluster.token_with(reader).await;
    expect_denied(cluster.node.write(&token, PREVIEW, body).await);

    let writer = reader.replace("read", "update");
    let token = cluster.token_with(&writer).await;
    let data = preview(&cluster, &token, "path \"v1/kv\" { policy = \"read\" }").await;
    assert_eq!(data["findings"][0]["line"], 1);
    assert_eq!((&data["changes"], effects(&data).len()), (&Json::Null, 0));

    let editor = format!("{reader} {writer}");
    let token = cluster.token_with(&editor).await;
    let data = preview(&cluster, &token, NEW).await;
    assert_eq!(data["changes"][0]["gained"], json!(["update"]));
    assert_eq!((&data["complete"], effects(&data).len()), (&json!(false), 0));

    // Without rights on users and groups, neither they nor the members are named.
    let sudo = r#"path "sys/access/*" { policy = "sudo" }
        path "sys/policies/test" { policy = "sudo" }"#;
    let token = cluster.token_with(&format!("{editor} {sudo}")).await;
    let data = preview(&cluster, &token, NEW).await;
    assert_eq!(effects(&data), ["token token-ci: +update -list on kv/app/*"]);
    assert_eq!(data["complete"], false);
}

#[tokio::test]
async fn others_are_tested_without_sudo_if_all_their_records_are_readable() {
    let cluster = with_holders().await;
    let ann = cluster.data("identity/entity/name/ann").await;
    // As with `default`, the exact rule takes away `sudo`.
    let admin = r#"path "*" { policy = "sudo" } path "sys/policies/test" { policy = "write" }"#;
    for (denied, holders) in [
        ("nothing", 5),
        ("sys/policies/acl/other", 4),
        ("identity/entity/id/*", 4),
        ("identity/group/id/*", 2),
    ] {
        let text = format!("{admin} path \"{denied}\" {{ policy = \"deny\" }}");
        let token = cluster.token_with(&text).await;
        let question = json!({ "path": "kv/app/db", "entity": ann["id"] });
        let answer = cluster.node.write(&token, "sys/policies/test", question).await;
        assert_eq!(answer.is_ok(), denied == "nothing", "{denied}");
        let data = preview(&cluster, &token, NEW).await;
        assert_eq!(effects(&data).len(), holders, "{denied}");
        assert_eq!(data["complete"], denied == "nothing", "{denied}");
    }
}

#[tokio::test]
async fn policy_write_finds_the_engine_of_each_rule() {
    let cluster = TestCluster::open().await;
    for (path, version) in [("teams/a", "2"), ("teams/b", "2"), ("teams/c", "1")] {
        cluster.mount(path, version).await;
    }
    let long = format!("teams/{}/x", "n".repeat(900));
    let others = ["teams/c/x", "teams/ab/x", "teams/+/x", "teams//a/x", &long];
    for path in ["teams/a/x", "teams/b/x/*"].into_iter().chain(others) {
        let body = json!({ "policy": format!("path \"{path}\" {{ policy = \"read\" }}") });
        let write = cluster.post("sys/policies/acl/app", body);
        let is_named = write.await.warnings.concat().contains("KV version 2");
        assert_eq!(is_named, !others.contains(&path), "{path}");
    }
}

#[tokio::test]
async fn lint_names_only_engines_that_the_caller_may_see() {
    let cluster = TestCluster::with_kv2("hidden").await;
    let guess = r#"path "hidden/app" { capabilities = ["read"] }"#;
    for (readable, is_named) in [("kv/a", false), ("hidden/data/a", true), ("sys/mounts", true)] {
        let text = format!(
            "path \"sys/policies/acl/*\" {{ policy = \"write\" }} path \"{readable}\" {{ policy = \"read\" }}"
        );
        let token = cluster.token_with(&text).await;
        let findings = preview(&cluster, &token, guess).await["findings"].to_string();
        assert_eq!(findings.contains("KV version 2"), is_named, "{readable}");
    }
}

#[tokio::test]
async fn right_to_look_up_some_accessors_does_not_cover_all() {
    let cluster = TestCluster::open().await;
    let other = cluster.token(json!({ "policies": ["default"] })).await;
    let other = cluster.node.data(&other, "auth/token/lookup-self").await;
    let only_one = r#"allowed_parameters = { "accessor" = ["one"] }"#;
    for (limit, is_allowed) in [("", true), (only_one, false)] {
        let text = format!(
            "path \"sys/policies/*\" {{ policy = \"write\" }} \
             path \"auth/token/lookup-accessor\" {{\npolicy = \"write\"\n{limit}\n}}"
        );
        let token = cluster.token_with(&text).await;
        let question = json!({ "path": "kv/a", "accessor": other["accessor"] });
        let answer = cluster.node.write(&token, "sys/policies/test", question);
        assert_eq!(answer.await.is_ok(), is_allowed, "{limit}");
    }
}

#[tokio::test]
async fn invalid_policy_is_refused_with_its_line() {
    let cluster = TestCluster::open().await;
    let body = json!({ "policy": "\npath \"a\" { capabilities = [\"fly\"] }" });
    expect_text(cluster.write(PREVIEW, body).await, "line 2");
}
