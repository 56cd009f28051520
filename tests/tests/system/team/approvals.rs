//! Approvals and elevated tokens, with the client program and the loss of a node.

use holdfast_tests::{Cluster, printed};
use serde_json::{Value as Json, json};

const STAFF: &str = r#"
    path "auth/token/create/oncall" {
      capabilities = ["update"]
      required_parameters = ["meta.reason"]
      control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
    }"#;

/// Runs a command as a user, at one node. Returns what it prints.
fn run(cluster: &Cluster, node: usize, token: &str, args: &[&str], code: i32) -> String {
    let done =
        cluster.cli(node).args(args).env("HOLDFAST_TOKEN", token).output().expect("holdfast");
    let text = printed(&done);
    assert_eq!(done.status.code(), Some(code), "{args:?}: {text}");
    text
}

/// The argument of a command that a text tells the user to run.
fn after(text: &str, command: &str) -> String {
    let (_, found) = text.split_once(command).expect("a command to run");
    found.split_whitespace().next().expect("its argument").to_owned()
}

/// Creates two users; the second one is a lead. Returns their tokens.
async fn people(cluster: &Cluster) -> [String; 2] {
    let root = cluster.root(1);
    let post = async |path: &str, body: Json| root.post(path, body).await;
    post("sys/auth/userpass", json!({ "type": "userpass" })).await;
    post("sys/policies/acl/staff", json!({ "policy": STAFF })).await;
    let mut logins = Vec::new();
    for name in ["ann", "bob"] {
        let user = json!({ "password": "a long password", "token_policies": "staff" });
        post(&format!("auth/userpass/users/{name}"), user).await;
        let password = json!({ "password": "a long password" });
        let login = post(&format!("auth/userpass/login/{name}"), password).await;
        logins.push(login.expect(200).body["auth"].clone());
    }
    let members = json!({ "member_entity_ids": [logins[1]["entity_id"]] });
    post("identity/group/name/leads", members).await;
    let token = |login: &Json| login["client_token"].as_str().expect("a token").to_owned();
    [token(&logins[0]), token(&logins[1])]
}

#[tokio::test]
async fn colleague_approves_an_elevated_token() {
    let mut cluster = Cluster::ready(3).await;
    let [ann, bob] = people(&cluster).await;
    let root = cluster.root(1);
    root.write_policy("prod", "path \"secret/data/prod\" { policy = \"write\" }").await;
    let role = json!({ "allowed_policies": "prod" });
    root.post("auth/token/roles/oncall", role).await.expect(204);
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);

    let reason = "INC-7\nforged row";
    let elevate = ["elevate", "oncall", "--reason", reason, "--for", "1h"];
    let shown = run(&cluster, leader, &ann, &elevate, 2);
    let id = after(&shown, "holdfast approve ");
    let token = after(&shown, "holdfast unwrap ");
    let early = run(&cluster, followers[0], &ann, &["unwrap", &token], 2);
    assert!(early.contains("1 approval by \"leads\""), "{early}");

    let waiting = run(&cluster, followers[0], &bob, &["approvals"], 0);
    assert!(waiting.contains("INC-7") && waiting.contains(&id), "{waiting}");
    assert!(waiting.contains(" ttl=1h0m0s "), "{waiting}");
    assert_eq!(waiting.lines().count(), 3, "{waiting}");
    run(&cluster, leader, &ann, &["approve", &id], 2);
    cluster.node(leader).kill();
    cluster.leader().await;
    run(&cluster, followers[0], &bob, &["approve", &id], 0);
    let args = ["unwrap", "--field", "client_token", &token];
    let elevated = run(&cluster, followers[1], &ann, &args, 0);
    let put = ["kv", "put", "secret/prod", "a=b"];
    run(&cluster, followers[1], &elevated, &put, 0);
    run(&cluster, followers[1], &ann, &put, 2);
    run(&cluster, followers[1], &ann, &args, 2);
    let nothing = run(&cluster, followers[0], &bob, &["approvals"], 0);
    assert!(nothing.contains("No request"), "{nothing}");

    let shown = run(&cluster, followers[1], &ann, &elevate, 2);
    let id = after(&shown, "holdfast approve ");
    run(&cluster, followers[0], &bob, &["reject", &id], 0);
    let token = after(&shown, "holdfast unwrap ");
    let ended = run(&cluster, followers[1], &ann, &["unwrap", &token], 2);
    assert!(ended.contains("rejected"), "{ended}");
}
