//! Saves and restores a cluster's state with the client program.

use holdfast_tests::{Cluster, Http, binary, eventually};
use serde_json::{Value as Json, json};
use std::path::Path;
use std::process::{Command, Output};

fn snapshot(cluster: &Cluster, node: usize, token: &str, args: &[&str]) -> Output {
    Command::new(binary())
        .args(["operator", "snapshot"])
        .args(args)
        .arg("--json")
        .env("HOLDFAST_ADDR", &cluster.nodes[node - 1].api)
        .env("HOLDFAST_TOKEN", token)
        .output()
        .expect("holdfast operator snapshot")
}

fn done(output: &Output) -> Json {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path")
}

async fn put(client: &Http, path: &str, value: &str) {
    let body = json!({ "data": { "value": value } });
    client
        .post(&format!("secret/data/{path}"), body)
        .await
        .expect(200);
}

async fn value(client: &Http, path: &str) -> Json {
    let found = client.get(&format!("secret/data/{path}")).await;
    found.body["data"]["data"]["value"].clone()
}

/// Creates a user who may do everything, because all tokens end with a restore.
async fn create_operator(root: &Http) {
    root.post("sys/auth/userpass", json!({ "type": "userpass" }))
        .await
        .expect(204);
    let policy = json!({ "policy": "path \"*\" { policy = \"sudo\" }" });
    root.post("sys/policies/acl/operator", policy)
        .await
        .expect(204);
    let user = json!({ "password": "a long password", "token_policies": "operator" });
    root.post("auth/userpass/users/op", user).await.expect(204);
}

async fn log_in(client: &Http) -> Http {
    let body = json!({ "password": "a long password" });
    let answer = client
        .post("auth/userpass/login/op", body)
        .await
        .expect(200);
    client.with_token(
        answer.body["auth"]["client_token"]
            .as_str()
            .expect("a token"),
    )
}

#[tokio::test]
async fn state_is_restored_into_running_and_new_clusters() {
    let cluster = Cluster::ready(3).await;
    let root = cluster.root(1);
    create_operator(&root).await;
    put(&root, "app", "old").await;
    put(&root, "team/app", "old").await;
    let file = cluster.dir().join("state.snapshot");
    let token = &cluster.keys.root_token;
    let saved = done(&snapshot(&cluster, 2, token, &["save", text(&file)]));
    assert_eq!(saved["complete"], json!(true));
    let shown = done(&snapshot(&cluster, 2, "", &["inspect", text(&file)]));
    assert_eq!(shown["digest"], saved["digest"]);
    put(&root, "app", "new").await;
    put(&root, "later", "new").await;

    // Single secrets, while the cluster serves.
    let args = ["restore", text(&file), "--path", "secret/team"];
    let restored = done(&snapshot(&cluster, 3, token, &args));
    assert_eq!(
        restored,
        json!([{ "path": "secret/team/app", "result": "unchanged" }])
    );
    let args = ["restore", text(&file), "--path", "secret/app"];
    done(&snapshot(&cluster, 3, token, &args));
    assert_eq!(value(&root, "app").await, json!("old"));

    // Everything, through a follower.
    let follower = cluster.followers().await[0];
    let refused = snapshot(
        &cluster,
        follower,
        "hfs.none",
        &["restore", text(&file), "--yes"],
    );
    assert!(!refused.status.success());
    let restored = done(&snapshot(
        &cluster,
        follower,
        token,
        &["restore", text(&file), "--yes"],
    ));
    let kept = restored["data"]["old_state"]
        .as_str()
        .expect("a path")
        .to_owned();
    for id in 1..=3 {
        eventually("the node to be sealed", || async {
            cluster.http(id).get("sys/seal-status").await.body["sealed"] == json!(true)
        })
        .await;
    }
    cluster.unseal(1).await;
    root.get("secret/data/app").await.expect(403);
    let operator = log_in(&cluster.http(1)).await;
    assert_eq!(value(&operator, "app").await, json!("old"));
    assert_eq!(value(&operator, "later").await, Json::Null);
    // The former root token is not listed as one that can be used.
    let access = operator.get("sys/access/secret/data/app").await;
    let access = access.expect(200).text;
    let has_token = |policy: &str| access.contains(&format!("\"policies\":[\"{policy}\"]"));
    assert!(has_token("operator") && !has_token("root"), "{access}");
    done(&snapshot(&cluster, 1, "", &["verify", &kept]));

    // A new cluster needs no token.
    let mut new = Cluster::uninitialized(1).await;
    new.keys = cluster.keys.clone();
    eventually("the new cluster to accept the snapshot", || async {
        snapshot(&new, 1, "", &["restore", &kept, "--yes"])
            .status
            .success()
    })
    .await;
    new.unseal(1).await;
    let operator = log_in(&new.http(1)).await;
    assert_eq!(value(&operator, "later").await, json!("new"));
    resume(&new, &operator).await;
}

/// Checks that a new cluster reports its pause, and ends it.
async fn resume(cluster: &Cluster, operator: &Http) {
    let own = operator.get("auth/token/lookup-self").await.body;
    let run = |args: &[&str]| {
        let output = Command::new(binary())
            .args(args)
            .env("HOLDFAST_ADDR", &cluster.nodes[0].api)
            .env(
                "HOLDFAST_TOKEN",
                own["data"]["id"].as_str().expect("a token"),
            )
            .output()
            .expect("holdfast");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    assert!(run(&["status"]).contains("holdfast operator resume"));
    assert!(run(&["operator", "check"]).contains("holdfast operator resume"));
    assert!(run(&["operator", "resume"]).contains("Resumed"));
    assert!(!run(&["status"]).contains("paused"));
}

#[tokio::test]
async fn scheduled_snapshots_are_saved_and_limited() {
    let cluster = Cluster::ready(1).await;
    let token = &cluster.keys.root_token;
    let args = [
        "schedule", "set", "often", "--every", "1m", "--keep", "2", "--to", "often",
    ];
    done(&snapshot(&cluster, 1, token, &args));
    let folder = cluster.nodes[0].data.join("backups/often");
    let files = || {
        let entries = std::fs::read_dir(&folder).into_iter().flatten();
        let mut names: Vec<_> = entries.map(|entry| entry.expect("a file").path()).collect();
        names.retain(|name| name.extension().is_some_and(|end| end == "snap"));
        names.sort();
        names
    };
    eventually("the first snapshot", || async { files().len() == 1 }).await;
    let first = files();
    done(&snapshot(&cluster, 1, "", &["verify", text(&first[0])]));
    for _ in 0..2 {
        let before = files();
        // Names have seconds.
        eventually("the next snapshot", || async {
            done(&snapshot(&cluster, 1, token, &["schedule", "run", "often"]));
            files().last() != before.last()
        })
        .await;
    }
    eventually("old snapshots to be deleted", || async {
        files().len() == 2 && !files().contains(&first[0])
    })
    .await;
    let all = done(&snapshot(&cluster, 1, token, &["schedule", "list"]));
    assert_eq!(all[0]["last_snapshot_error"], json!(""));
    let metrics = cluster.root(1).get("sys/metrics").await.text;
    assert!(
        metrics.contains("holdfast_scheduled_snapshot_age_seconds "),
        "{metrics}"
    );
}
