//! Tests of the Rust SDK with real servers: changes as they happen, the loss of a leader, inline authentication, and its
//! examples.

use holdfast_client::{Client, ClientBuilder, Event, Request, Token};
use holdfast_tests::{Cluster, binary, must_succeed};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

const WRITES: u64 = 60;
/// No call takes longer, also while a leader is lost.
const DEADLINE: Duration = Duration::from_secs(5);

const WATCHER: &str = r#"
    path "sys/events/subscribe/*" { capabilities = ["read"] }
    path "secret/data/app/*" { capabilities = ["subscribe", "read"] }"#;

/// A client that begins with one node and also knows the others.
fn client(cluster: &Cluster, first: usize, token: &str) -> ClientBuilder {
    let count = cluster.nodes.len();
    let ids = (0..count).map(|offset| (first - 1 + offset) % count);
    Client::builder()
        .addrs(ids.map(|at| cluster.nodes[at].api.clone()))
        .token(Token::new(token))
        .patience(DEADLINE)
}

#[tokio::test]
async fn leader_loss_costs_no_write_and_no_event() {
    let mut cluster = Cluster::ready(3).await;
    let token = cluster.root(1).token_with_policy("test", WATCHER).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let mut watches = [leader, followers[0]]
        .map(|id| client(&cluster, id, &token).build().expect("a client").watch("secret/"));
    for watch in &mut watches {
        watch.connect().await.expect("a subscription");
    }
    let writer = client(&cluster, leader, &cluster.keys.root_token).build().expect("a client");
    for number in 1..=WRITES {
        if number == WRITES / 3 {
            cluster.node(leader).kill();
        }
        let started = Instant::now();
        let secrets = writer.kv2("secret");
        let value = json!({ "number": number });
        secrets.put("hidden", &value, None).await.expect("a write during the loss of the leader");
        let written = secrets
            .put("app/db", &value, None)
            .await
            .expect("a write during the loss of the leader");
        assert_eq!(written.version, number, "every write took effect once");
        assert!(started.elapsed() < 2 * DEADLINE);
    }
    for watch in &mut watches {
        for number in 1..=WRITES {
            let event = timeout(Duration::from_secs(20), watch.next())
                .await
                .expect("an event in time")
                .expect("a subscription");
            let Event::Changed(change) = event else {
                panic!("the log was not purged, so nothing can be missed")
            };
            assert_eq!((&*change.path, change.version), ("secret/data/app/db", Some(number)));
        }
    }
}

/// A program that cargo has built from an example. Without it, the test is skipped, but not in CI.
fn example(name: &str) -> Option<PathBuf> {
    let built = binary().parent()?.join("examples").join(name);
    holdfast_skip::are_installed(&[&built]).then_some(built)
}

fn run(program: &Path, cluster: &Cluster) -> Command {
    let mut command = Command::new(program);
    command
        .env("HOLDFAST_ADDR", &cluster.nodes[0].api)
        .env("HOLDFAST_TOKEN", &cluster.keys.root_token)
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    command
}

#[tokio::test]
async fn changes_are_printed_and_examples_work() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let mut command = run(&binary(), &cluster);
    command.args(["watch", "--json", "secret/app/"]);
    let mut printing = command.stderr(Stdio::null()).spawn().expect("a process");
    let mut lines = BufReader::new(printing.stdout.take().expect("output")).lines();
    // The command says nothing when it is connected, so this writes until it has printed something.
    let printed = async {
        loop {
            root.put_secret("app/db", json!({ "user": "ada" })).await;
            let line = timeout(Duration::from_millis(200), lines.next_line()).await;
            if let Ok(line) = line {
                return line.expect("output").expect("a line");
            }
        }
    };
    let line = timeout(Duration::from_secs(20), printed).await.expect("a line");
    let line: serde_json::Value = serde_json::from_str(&line).expect("JSON");
    assert_eq!(line["path"], "secret/data/app/db");
    assert_eq!(line["operation"], "data-write");

    log_in_and_read(&cluster).await;
    if let Some(program) = example("secret") {
        must_succeed(run(&program, &cluster)).await;
    }
    if let Some(program) = example("reload") {
        root.put_secret("example/settings", json!({ "level": "info" })).await;
        let mut reloading = run(&program, &cluster).spawn().expect("a process");
        let mut lines = BufReader::new(reloading.stdout.take().expect("output")).lines();
        for level in ["info", "stop"] {
            let line = timeout(Duration::from_secs(20), lines.next_line())
                .await
                .expect("a line in time")
                .expect("output");
            assert_eq!(line, Some(format!("level: \"{level}\"")));
            root.put_secret("example/settings", json!({ "level": "stop" })).await;
        }
        assert!(reloading.wait().await.expect("an end").success());
    }
}

/// One request that logs in and reads, and stores no token.
async fn log_in_and_read(cluster: &Cluster) {
    let root = cluster.root(1);
    root.enable_auth("approle").await;
    cluster.root(1).token_with_policy("test", WATCHER).await;
    let role = json!({ "token_policies": "test" });
    root.post("auth/approle/role/app", role).await.expect(204);
    let id = root.get("auth/approle/role/app/role-id").await.expect(200);
    let secret_id = root.post("auth/approle/role/app/secret-id", json!({})).await;
    let text = |value: &serde_json::Value| value.as_str().expect("a text").to_owned();
    let role_id = text(&id.body["data"]["role_id"]);
    let secret_id = text(&secret_id.expect(200).body["data"]["secret_id"]);
    let tokens = root.list("auth/token/accessors").await.expect(200).body["data"].clone();

    let login = |secret_id: &str| {
        let credentials = json!({ "role_id": role_id, "secret_id": secret_id });
        let client = Client::builder().addr(&*cluster.nodes[0].api);
        client.inline_login("auth/approle/login", &credentials).build().expect("a client")
    };
    let client = login(&secret_id);
    let found =
        client.kv2("secret").get("app/db", None).await.expect("a secret").expect("a secret").data;
    assert_eq!(found.expect("data")["user"], "ada");
    let denied = client.kv2("secret").get("hidden", None).await.err();
    assert_eq!(denied.and_then(|error| error.status()), Some(403));
    let own = Request::get("auth/token/lookup-self");
    let own = client.call(own).await.expect("a response");
    assert_eq!(own.data().expect("data")["id"], "", "the token is for one request");
    let wrong = login("wrong").kv2("secret").get("app/db", None).await.err();
    assert_eq!(wrong.and_then(|error| error.status()), Some(400));
    let after = root.list("auth/token/accessors").await.expect(200).body["data"].clone();
    assert_eq!(tokens, after, "no token was stored");
    if let Some(program) = example("function") {
        let mut command = run(&program, cluster);
        command.env("ROLE_ID", &role_id).env("SECRET_ID", &secret_id);
        root.put_secret("example/db", json!({ "user": "b" })).await;
        root.write_policy("test", "path \"secret/*\" { capabilities = [\"read\"] }").await;
        must_succeed(command).await;
    }
}
