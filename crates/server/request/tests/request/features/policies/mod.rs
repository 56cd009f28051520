//! Tests of what the policy routes say about access: it must agree with what requests get.

mod access_logins;
mod preview;

use holdfast_contract::{Form, Operation, Refusal};
use holdfast_fixture::{
    Data, Delete, List, Node, Patch, Read, TestCluster, Write, expect_denied, expect_ok,
    expect_refusal,
};
use serde_json::{Value as Json, json};

async fn ask(node: &Node, token: &str, body: Json) -> Data {
    node.post_data(token, "sys/policies/test", body).await
}

#[tokio::test]
async fn capabilities_and_tests_agree_with_requests() {
    let cluster = TestCluster::open().await;
    let kv = &cluster.node;
    kv.post(&cluster.root, "kv/dir/old", json!({ "v": 0 })).await;
    let requests: [(Operation, &str, &str, Json); 10] = [
        (Read, "read", "kv/dir/old", json!({})),
        (Write, "update", "kv/dir/old", json!({ "v": 1 })),
        (Write, "update", "kv/dir/old", json!({ "w": 1 })),
        (Write, "create", "kv/dir/new", json!({ "v": 1 })),
        (Delete, "delete", "kv/dir/none", json!({})),
        (List, "list", "kv/dir", json!({})),
        (Read, "read", "sys/policies/acl/Only", json!({})),
        (Patch, "patch", "sys/policies/acl/only", json!({})),
        (List, "list", "auth/token/accessors", json!({})),
        (Read, "read", "sys/access/kv", json!({})),
    ];
    let own = "path \"sys/policies/test\" { policy = \"write\" } path \"sys/capabilities-self\" { policy = \"write\" }";
    for text in [
        "path \"kv/*\" { policy = \"read\" } path \"kv/dir/old\" { policy = \"deny\" }",
        "path \"kv/dir/*\" { policy = \"write\" denied_parameters = { w = [] } }",
        "path \"kv/dir\" { policy = \"write\" } path \"kv/+/new\" { policy = \"write\" }",
        "path \"*\" { policy = \"write\" } path \"sys/access/*\" { policy = \"sudo\" }",
        "path \"*\" { policy = \"sudo\" } path \"kv/{{identity.entity.name}}/old\" { policy = \"deny\" }",
        "path \"sys/policies/acl/only\" { policy = \"read\" } path \"kv/DIR/*\" { policy = \"deny\" }",
    ] {
        let token = cluster.token_with(&format!("{text} {own}")).await;
        for (operation, name, path, body) in &requests {
            let body_shown = format!("{text}: {name} {path} {body}");
            let question = json!({ "path": path, "operation": name, "parameters": body });
            let told = ask(&cluster.other, &token, question).await;
            let path_text =
                if *operation == List { format!("{path}/") } else { (*path).to_owned() };
            let paths = json!({ "paths": [path_text] });
            let shown = cluster.other.post(&token, "sys/capabilities-self", paths).await;
            let shown = &shown.data.unwrap()["capabilities"];
            let answer = kv.call(&token, *operation, path, body.clone()).await;
            let allowed = !matches!(answer, Err(Refusal::Denied | Refusal::DeniedWith(_)));
            assert_eq!(told["allowed"], allowed, "{body_shown}: {told:?}");
            let has = shown.as_array().unwrap().contains(&json!(name));
            assert!(has || !allowed, "{body_shown}: {shown}");
            // Writes change what exists.
            kv.post(&cluster.root, "kv/dir/old", json!({ "v": 0 })).await;
            expect_ok(kv.delete(&cluster.root, "kv/dir/new").await);
        }
    }
}

#[tokio::test]
async fn tests_of_policies_do_not_reveal_other_namespaces() {
    let cluster = TestCluster::with_namespace("team").await;
    cluster.post("team/sys/auth/up", json!({ "type": "userpass" })).await;
    let own = "path \"sys/policies/test\" { policy = \"write\" }";
    let token = cluster.token_with(own).await;
    for path in ["team/auth/up/login/x", "team/auth/none/login/x", "team/auth/up/users/BOB"] {
        let told = ask(&cluster.node, &token, json!({ "path": path, "operation": "update" })).await;
        let shown = (&told["allowed"], &told["path"]);
        assert_eq!(shown, (&json!(false), &json!(path)));
    }
}

#[tokio::test]
async fn capabilities_are_reported_for_every_requested_path() {
    let cluster = TestCluster::open().await;
    let text = "path \"secret/*\" { capabilities = [\"update\", \"read\"] } path \"secret/x\" { policy = \"deny\" }
        path \"sys/capabilities*\" { policy = \"write\" }";
    cluster.policy("p", text).await;
    let made = cluster.post_auth("auth/token/create", json!({ "policies": ["p"] })).await;
    let paths = json!(["secret/a", "/secret/x", "other"]);
    let expected = json!({"capabilities": ["read", "update"], "secret/a": ["read", "update"], "/secret/x": ["deny"], "other": ["deny"]});
    let (root, token) = (&cluster.root, &made.client_token);
    for (caller, path, body) in [
        (token, "sys/capabilities-self", json!({ "paths": paths })),
        (root, "sys/capabilities", json!({ "paths": paths, "token": token })),
        (root, "sys/capabilities-accessor", json!({ "path": paths, "accessor": made.accessor })),
    ] {
        let reply = cluster.node.post(caller, path, body).await;
        assert!(reply.form == Form::Doubled);
        assert_eq!(reply.data.map(Json::Object).unwrap(), expected, "{path}");
    }
    for (path, body, error) in [
        ("sys/capabilities-self", json!({}), "field \"paths\": is required"),
        (
            "sys/capabilities-self",
            json!({ "paths": ["a/../b"] }),
            "field \"paths\": path has a relative segment",
        ),
        ("sys/capabilities", json!({ "paths": ["a"], "token": "unknown" }), "invalid token"),
        (
            "sys/capabilities-accessor",
            json!({ "paths": ["a"], "accessor": "unknown" }),
            "invalid accessor",
        ),
    ] {
        let refusal = expect_refusal(cluster.node.write(root, path, body).await);
        assert_eq!(refusal.to_string(), error);
    }
}

#[tokio::test]
async fn test_names_the_deciding_rule() {
    let cluster = TestCluster::open().await;
    let text = "path \"kv/*\" { policy = \"read\" }\npath \"kv/a\" { capabilities = [\"update\"] }";
    cluster.policy("team", text).await;
    let node = &cluster.other;
    let question = json!({ "path": "kv/a", "policies": ["Team"] });
    let told = ask(node, &cluster.root, question.clone()).await;
    assert_eq!(told["allowed"], false);
    assert_eq!(told["missing"], "the rule does not grant \"read\"");
    assert_eq!(told["rules"][0]["policy"], "team");
    assert_eq!(told["rules"][0]["line"], 2);
    assert_eq!(told["overridden"][0]["path"], "kv/*");

    let mut with_policy = question.clone();
    with_policy["policy"] = json!("path \"kv/a\" { policy = \"read\" }");
    with_policy["policy_name"] = json!("team");
    let told = ask(node, &cluster.root, with_policy).await;
    assert_eq!((&told["allowed"], &told["missing"]), (&json!(true), &Json::Null));

    // Everyone can ask about themselves, but about others only with sudo or the right to read their policies.
    let token = cluster.token(json!({ "policies": ["default"] })).await;
    let told = ask(node, &token, json!({ "path": "kv/a" })).await;
    assert_eq!(told["missing"], "no rule matches the path");
    expect_denied(node.write(&token, "sys/policies/test", question).await);
    let stored = node.data(&cluster.root, "sys/policies/acl/team").await;
    assert_eq!(stored["policy"], text);
}

#[tokio::test]
async fn access_shows_policies_and_tokens_of_a_path() {
    let cluster = TestCluster::open().await;
    let text = "path \"kv/{{identity.entity.id}}/*\" { policy = \"read\" }";
    cluster.policy("own", text).await;
    cluster.policy("no", "path \"other/*\" { policy = \"read\" }").await;
    cluster.token(json!({ "policies": ["own", "no"], "display_name": "ann" })).await;
    cluster.post("identity/group", json!({ "name": "ops", "policies": ["own"] })).await;
    let data = cluster.other.data(&cluster.root, "sys/access/kv/x/y").await;
    assert_eq!(data["identities"][0]["name"], "ops");
    let names: Vec<&Json> = data["policies"].as_array().unwrap().iter().collect();
    assert_eq!(names.iter().map(|policy| &policy["policy"]).collect::<Vec<_>>(), ["root", "own"]);
    assert_eq!(data["policies"][1]["capabilities"], json!(["list", "read"]));
    let tokens = data["tokens"].as_array().unwrap();
    let ann = tokens.iter().find(|token| token["display_name"] == "token-ann");
    assert_eq!(ann.unwrap()["policies"], json!(["own"]));
    assert_eq!((tokens.len(), &data["complete"]), (2, &json!(true)));
}

#[tokio::test]
async fn listing_hides_keys_that_the_rule_filters() {
    let cluster = TestCluster::open().await;
    for key in ["a", "b"] {
        cluster.post(&format!("kv/dir/{key}"), json!({ "v": 1 })).await;
    }
    let text = "path \"kv/dir\" { capabilities = [\"list\"] list_scan_response_keys_filter_path = \"{{ .path }}{{ .key }}\" }
        path \"kv/dir/b\" { capabilities = [\"read\"] }";
    let token = cluster.token_with(text).await;
    let listed = expect_ok(cluster.other.list(&token, "kv/dir").await);
    assert_eq!(listed.data.unwrap()["keys"], json!(["b"]));
}

#[tokio::test]
async fn templates_give_each_user_their_own_paths() {
    let cluster = TestCluster::open().await;
    cluster.post("sys/auth/people", json!({ "type": "userpass" })).await;
    let mounts = cluster.data("sys/auth").await;
    let accessor = mounts["people/"]["accessor"].as_str().unwrap();
    let name = format!("{{{{identity.entity.aliases.{accessor}.name}}}}");
    let text = format!(
        "path \"kv/{name}/*\" {{ policy = \"write\" }} path \"kv/{name}/locked\" {{ policy = \"deny\" }}
        path \"kv/shared\" {{ policy = \"write\" allowed_parameters = {{ owner = [\"{name}\"] }} }}"
    );
    cluster.policy("own", &text).await;
    for user in ["ann", "bob"] {
        let body = json!({ "password": "pw", "token_policies": "own" });
        cluster.post(&format!("auth/people/users/{user}"), body).await;
        let login = format!("auth/people/login/{user}");
        let auth = cluster.other.post_auth("", &login, json!({ "password": "pw" })).await;
        for path in ["kv/ann/x", "kv/bob/x", "kv/ann/locked", "kv/+/x", "kv/x"] {
            let allowed = path == format!("kv/{user}/x");
            let answer = cluster.other.write(&auth.client_token, path, json!({ "v": 1 })).await;
            assert_eq!(answer.is_ok(), allowed, "{user}: {path}");
            let question = json!({ "path": path, "accessor": auth.accessor });
            let shown = cluster.post("sys/capabilities-accessor", question).await;
            let shown = shown.data.unwrap()["capabilities"] != json!(["deny"]);
            assert_eq!(shown, allowed, "{user}: {path}");
        }
        for owner in ["ann", "bob"] {
            let body = json!({ "owner": owner });
            let answer = cluster.node.write(&auth.client_token, "kv/shared", body).await;
            assert_eq!(answer.is_ok(), owner == user, "{user}: {owner}");
        }
    }
}

#[tokio::test]
async fn kv2_policy_without_data_gives_a_warning() {
    let cluster = TestCluster::with_kv2("secret").await;
    let path = "sys/policies/acl/app";
    for (rule, warnings) in [("secret/app/*", 1), ("secret/data/app/*", 0), ("kv/app", 0)] {
        let text = format!("path \"{rule}\" {{ policy = \"read\" }}");
        let reply = cluster.post(path, json!({ "policy": text })).await;
        assert_eq!(reply.warnings.len(), warnings, "{:?}", reply.warnings);
    }
}

#[tokio::test]
async fn parameter_constraints_apply_to_the_query_of_a_read() {
    let cluster = TestCluster::with_kv2("v").await;
    for _ in 0..2 {
        cluster.post("v/data/a", json!({ "data": {} })).await;
    }
    for (constraint, name, value, is_allowed) in [
        ("denied_parameters = { version = [1] }", "version", "2", true),
        ("denied_parameters = { version = [1] }", "version", "01", false),
        ("allowed_parameters = { version = [] }", "read_snapshot_id", "x", false),
        ("allowed_parameters = { version = [] }", "other", "x", false),
        ("required_parameters = [\"reason\"]", "reason", "x", true),
        ("required_parameters = [\"reason\"]", "version", "1", false),
    ] {
        let policy = format!(
            r#"path "v/*" {{ policy = "read" {constraint} }} path "sys/policies/test" {{ policy = "write" }}"#
        );
        let token = cluster.token_with(&policy).await;
        let read = cluster.node.read(&token, &format!("v/data/a?{name}={value}")).await;
        if is_allowed {
            expect_ok(read);
        } else {
            expect_denied(read);
        }
        let test = json!({ "path": "v/data/a", "parameters": { name: value } });
        let tested = ask(&cluster.node, &token, test).await;
        assert_eq!(tested["allowed"], is_allowed, "{constraint} {name}");
    }
}

#[tokio::test]
async fn trailing_slash_does_not_extend_a_rule_to_the_parent_path() {
    let cluster = TestCluster::open().await;
    cluster.post("auth/token/roles/a", json!({})).await;
    let policy = r#"path "auth/token/roles/a/*" { policy = "write" } path "sys/policies/test" { policy = "write" }"#;
    let token = cluster.token_with(policy).await;
    expect_denied(cluster.node.read(&token, "auth/token/roles/a/").await);
    expect_denied(cluster.node.delete(&token, "auth/token/roles/a/").await);
    let test = json!({ "path": "auth/token/roles/a/" });
    assert_eq!(ask(&cluster.node, &token, test).await["allowed"], false);
}
