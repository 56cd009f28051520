//! `holdfast kv mv` and `holdfast kv cp`.

use futures::StreamExt as _;
use holdfast_tests::{Cluster, Http, Process, binary, eventually};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::process::{Command, Output, Stdio};

/// So many that the node is killed long before the last one.
const SECRETS: usize = 300;

fn command(cluster: &Cluster, token: &str, args: &str) -> Command {
    let mut command = Command::new(binary());
    command.arg("kv").args(args.split(' '));
    command.env_clear().env("HOME", cluster.dir());
    command.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
    command.env("HOLDFAST_TOKEN", token);
    command
}

/// Runs a command that must end with this code. Returns its output and its errors.
#[track_caller]
fn run(cluster: &Cluster, token: &str, args: &str, code: i32) -> (String, String) {
    let done: Output = command(cluster, token, args).output().expect("a process");
    assert_eq!(done.status.code(), Some(code), "{args}: {done:?}");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&done.stdout), text(&done.stderr))
}

async fn put(root: &Http, path: &str, value: &str) {
    let (path, body) = (format!("secret/data/{path}"), json!({ "data": { "v": value } }));
    root.post(&path, body).await.expect(200);
}

async fn put_twice(root: &Http, name: &str) {
    for version in 1..=2 {
        put(root, &format!("old/{name}"), &format!("{name} {version}")).await;
    }
}

/// The secrets below a folder.
async fn below(root: &Http, folder: &str) -> Vec<String> {
    let path = format!("secret/metadata/{folder}?scan=true");
    let listed = root.get(&path).await;
    assert!(matches!(listed.status.as_u16(), 200 | 404), "{path}");
    serde_json::from_value(listed.body["data"]["keys"].clone()).unwrap_or_default()
}

#[tokio::test]
async fn folder_is_checked_before_any_secret_moves() {
    let cluster = Cluster::ready(1).await;
    let (root, admin) = (cluster.root(1), cluster.keys.root_token.as_str());
    for path in ["app", "app/db", "app/deep/key", "app/private"] {
        put(&root, path, path).await;
    }
    let policy = r#"
        path "secret/*" { capabilities = ["create", "read", "update", "delete", "list"] }
        path "secret/data/app/private" { capabilities = ["deny"] }
        path "secret/metadata/app/private" { capabilities = ["deny"] }"#;
    let dev = &root.token_with_policy("dev", policy).await;

    let (_, errors) = run(&cluster, dev, "mv secret/app/ secret/new/", 2);
    assert!(errors.contains("refused: secret/app/private"), "{errors}");
    assert!(errors.contains("nothing was moved"), "{errors}");
    let (shown, _) = run(&cluster, admin, "mv --dry-run secret/app/ secret/new", 0);
    assert!(shown.contains("Would move 3 secrets"), "{shown}");
    let (_, errors) = run(&cluster, admin, "mv secret/app/ secret/app/old/", 1);
    assert!(errors.contains("inside the source"), "{errors}");
    let (_, errors) = run(&cluster, admin, "mv secret/app/deep secret/new", 2);
    assert!(errors.contains("end the path with a slash"), "{errors}");
    assert_eq!(below(&root, "").await.len(), 4);
    assert!(below(&root, "new").await.is_empty());

    let skipping = "mv --json --skip-refused secret/app/ secret/new/";
    let shown: Json = serde_json::from_str(&run(&cluster, dev, skipping, 4).0).expect("JSON");
    let outcomes = shown["secrets"].as_array().expect("a list").iter();
    let statuses: Vec<&Json> = outcomes.map(|outcome| &outcome["status"]).collect();
    assert_eq!(statuses, ["moved", "moved", "refused"], "{shown}");
    let all = ["app", "app/private", "new/db", "new/deep/key"];
    assert_eq!(below(&root, "").await, all);

    let (shown, _) = run(&cluster, dev, "cp --mount secret new/db copy/", 0);
    assert!(shown.contains("secret/new/db -> secret/copy/db"), "{shown}");
    let (shown, _) = run(&cluster, dev, "cp secret/new/ secret/copy/", 0);
    assert!(shown.contains("copy/db (already there)"), "{shown}");
    assert_eq!(below(&root, "copy").await, ["db", "deep/key"]);
    let (_, errors) = run(&cluster, dev, "mv secret/app secret/copy/db", 2);
    assert!(errors.contains("destination: a secret with"), "{errors}");
}

#[tokio::test]
async fn same_command_finishes_a_folder_after_the_node_was_killed() {
    let mut cluster = Cluster::ready(1).await;
    let (root, token) = (cluster.root(1), cluster.keys.root_token.clone());
    let names: BTreeSet<String> = (0..SECRETS).map(|at| format!("{}/{at}", at % 7)).collect();
    let writes: Vec<_> = names.iter().map(|name| put_twice(&root, name)).collect();
    let writes = futures::stream::iter(writes).buffer_unordered(16);
    assert_eq!(writes.count().await, SECRETS);

    let args = "mv secret/old/ secret/new/";
    let mut moving = command(&cluster, &token, args);
    moving.stdout(Stdio::null());
    let log = cluster.dir().join("mv.log");
    let mut moving = Process::start(moving, &log);
    // Without a pause, so that the kill follows the first move at once.
    while below(&root, "new").await.is_empty() {
        assert!(moving.ended().is_none(), "the command has moved nothing");
    }
    cluster.node(1).kill();
    assert_ne!(moving.exit_code().await, Some(0));
    let errors = std::fs::read_to_string(&log).expect("a log");
    assert!(errors.contains("same command again"), "{errors}");

    cluster.start_unsealed(1).await;
    let root = cluster.root(1);
    eventually("the node to serve reads", || async {
        root.list("secret/metadata/new").await.status == 200
    })
    .await;
    let (left, moved) = (below(&root, "old").await, below(&root, "new").await);
    assert!(!left.is_empty(), "the node was killed too late");
    assert_eq!(left.len() + moved.len(), SECRETS);
    assert_eq!(left.into_iter().chain(moved).collect::<BTreeSet<_>>(), names);

    run(&cluster, &token, args, 0);
    assert!(below(&root, "old").await.is_empty());
    for name in &names {
        for version in 1..=2 {
            let path = format!("secret/data/new/{name}?version={version}");
            let read = root.get(&path).await.expect(200);
            assert_eq!(read.body["data"]["data"]["v"], format!("{name} {version}"));
        }
    }
}
