//! A team's setup with `holdfast app` and `holdfast user`, and its daily work.

mod approvals;
mod apps;
mod day;
mod people;
mod reports;

use holdfast_tests::{Cluster, Http, printed, run_with_input};
use serde_json::{Value as Json, json};

const PASSWORD: &str = "correct horse battery";
const SHOP: &str = "app create shop --env dev,staging,prod --protect prod";

/// Runs a command line without quotes, with a token. Returns what it prints.
fn run_as(cluster: &Cluster, token: &str, line: &str, code: i32) -> String {
    let mut command = cluster.cli(1);
    command.args(line.split(' ')).env("HOLDFAST_TOKEN", token).current_dir(cluster.dir());
    let done = command.output().expect("holdfast");
    let text = printed(&done);
    assert_eq!(done.status.code(), Some(code), "{line}: {text}");
    text
}

fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    run_as(cluster, &cluster.keys.root_token, line, code)
}

/// The JSON that a command prints before any message.
fn json_of(printed: &str) -> Json {
    let mut values = serde_json::Deserializer::from_str(printed).into_iter();
    values.next().expect("output").expect("JSON")
}

fn link_of(printed: &str) -> String {
    printed.lines().find(|line| line.contains("/ui/welcome?")).expect("a link").to_owned()
}

/// Chooses [`PASSWORD`] with an invitation. Returns whether that worked, and the output.
fn accept(cluster: &Cluster, link: &str) -> (bool, String) {
    let mut command = cluster.cli(1);
    command.args(["user", "accept", "--json", link]).env_remove("HOLDFAST_TOKEN");
    let done = run_with_input(&mut command, PASSWORD.as_bytes());
    (done.status.success(), printed(&done))
}

async fn log_in(http: &Http, name: &str) -> Option<String> {
    let path = format!("auth/userpass/login/{name}");
    http.post(&path, json!({ "password": PASSWORD })).await.body["auth"]["client_token"]
        .as_str()
        .map(str::to_owned)
}

/// Invites a person, who accepts and logs in. Returns the token.
async fn member(cluster: &Cluster, name: &str, group: &str) -> String {
    let link = link_of(&run(cluster, &format!("user invite {name} --group {group}"), 0));
    let (is_accepted, text) = accept(cluster, &link);
    assert!(is_accepted, "{text}");
    log_in(&cluster.http(1), name).await.expect("a token")
}

/// A token for production, which `approver` has approved.
async fn elevated(cluster: &Cluster, token: &str, approver: &str) -> String {
    let http = cluster.http(1);
    let body = json!({ "meta": { "reason": "incident 12" } });
    let held = http.with_token(token).write("auth/token/create/shop-prod", body).await;
    let approval = json!({ "accessor": held["wrap_info"]["accessor"] });
    http.with_token(approver).write("sys/control-group/authorize", approval).await;
    let wrapped = json!({ "token": held["wrap_info"]["token"] });
    let made = http.with_token(token).write("sys/wrapping/unwrap", wrapped).await;
    made["auth"]["client_token"].as_str().expect("a token").to_owned()
}
