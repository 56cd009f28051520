//! Recovery from the loss of a majority, with the client program.

use holdfast_tests::{Cluster, Http, binary, eventually, start_with_input, until};
use serde_json::{Value as Json, json};
use std::process::{Command, Output};
use std::time::Duration;

/// Runs `holdfast operator recover` with a share, for the nodes that are left.
pub(crate) fn recover(cluster: &Cluster, left: &[usize], share: &str, args: &[&str]) -> Output {
    let command = [&["operator", "recover", "--json"], args].concat();
    run(cluster, left, share, &command)
}

fn run(cluster: &Cluster, left: &[usize], share: &str, args: &[&str]) -> Output {
    let addresses: Vec<&str> = left.iter().map(|id| cluster.nodes[id - 1].api.as_str()).collect();
    let mut command = Command::new(binary());
    command.args(args).env("HOLDFAST_ADDR", addresses.join(","));
    // The command does not read the share with --dry-run.
    start_with_input(&mut command, share).wait_with_output().expect("it ends")
}

fn answer(done: &Output) -> Json {
    assert!(done.status.success(), "{done:?}");
    serde_json::from_slice(&done.stdout).expect("a JSON object")
}

#[tokio::test]
async fn commands_name_nodes_that_a_majority_lacks() {
    let mut cluster = Cluster::ready(3).await;
    for id in [1, 2] {
        cluster.node(id).kill();
    }
    let run = |args: &[&str]| {
        let token = ["--token", cluster.keys.root_token.as_str()];
        let done = run(&cluster, &[1, 2, 3], "", &[args, &token].concat());
        assert!(!done.status.success(), "{done:?}");
        String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()
    };
    let lost = "No majority: 1 of 3 voting nodes answers";
    let next =
        "Start node 1 or 2. If they are gone for good: `holdfast operator recover --dry-run`.";
    until("the loss to be named", Duration::from_secs(30), || async {
        let shown = run(&["kv", "get", "secret/app"]);
        if shown.contains(&format!("{lost}. {next}")) { Ok(()) } else { Err(shown) }
    })
    .await;
    let report = run(&["operator", "check"]);
    assert!(report.contains(lost) && report.contains(next), "{report}");
    assert!(!report.contains("members replace"), "{report}");
    let refused = run(&["cluster", "invite"]);
    assert!(refused.contains(lost), "{refused}");
}

#[tokio::test]
async fn two_of_five_nodes_go_on_without_the_others() {
    let mut cluster = Cluster::ready(5).await;
    let refused = recover(&cluster, &[4, 5], "", &["--dry-run"]);
    assert!(!refused.status.success(), "a healthy cluster has no plan");
    for n in 0..30 {
        let secret = json!({ "data": { "n": n } });
        let path = format!("secret/data/k{n}");
        cluster.root(4).post(&path, secret).await.expect(200);
    }
    let login = limited_login(&cluster.root(4)).await;
    for id in 1..=3 {
        cluster.node(id).kill();
    }
    let plan = until("a plan", Duration::from_secs(20), || async {
        let done = recover(&cluster, &[4, 5], "", &["--dry-run"]);
        if done.status.success() {
            Ok(answer(&done))
        } else {
            Err(String::from_utf8_lossy(&done.stderr).into_owned())
        }
    })
    .await;
    assert_eq!(plan["required"], json!(2));
    let stays = |member: &Json| member["stays"] == json!(true);
    let members = plan["members"].as_array().expect("members");
    let left: Vec<&Json> = members.iter().filter(|one| stays(one)).collect();
    assert_eq!([&left[0]["node_id"], &left[1]["node_id"]], [4, 5]);

    let shares = cluster.keys.shares.clone();
    let wrong = recover(&cluster, &[4, 5], &"ab".repeat(33), &["--yes", "-"]);
    assert!(!wrong.status.success());
    for _ in 0..2 {
        // The same holder counts once.
        let first = answer(&recover(&cluster, &[4, 5], &shares[0], &["--yes", "-"]));
        assert_eq!(first["approvals"], json!(1));
        assert_eq!(first["recovered"], json!(false));
    }
    let join = ["ceremony", "join", "--kind", "recover", "-"];
    let second = run(&cluster, &[4, 5], &shares[1], &join);
    let text = String::from_utf8_lossy(&second.stdout);
    assert!(second.status.success(), "{second:?}");
    assert!(text.contains("1 of 2 holders have approved"), "{text}");
    assert!(text.contains("Recovered: node"), "{text}");
    let root = cluster.root(5);
    let transcripts = root.post("sys/ceremonies/transcripts", json!({})).await.expect(200).text;
    assert!(transcripts.contains(r#"\"kind\":\"recover\""#), "{transcripts}");

    for n in 0..30 {
        for id in [4, 5] {
            let read = cluster.root(id).get(&format!("secret/data/k{n}")).await;
            assert_eq!(read.expect(200).body["data"]["data"]["n"], json!(n));
        }
    }
    lost_uses_are_assumed(&cluster, login).await;
    old_majority_is_shut_out(&mut cluster).await;
    cluster.root(5).put_secret("new", json!({ "n": 1 })).await;
    cluster.root(4).get("secret/data/new").await.expect(200);
}

/// The body of a login with a new secret ID that has one use.
async fn limited_login(root: &Http) -> Json {
    root.post("sys/auth/approle", json!({ "type": "approle" })).await;
    root.post("auth/approle/role/once", json!({ "role_id": "once", "secret_id_num_uses": 1 }))
        .await;
    let made = root.post("auth/approle/role/once/secret-id", json!({})).await.expect(200);
    json!({ "role_id": "once", "secret_id": made.body["data"]["secret_id"] })
}

async fn lost_uses_are_assumed(cluster: &Cluster, login: Json) {
    let root = cluster.root(4);
    root.post("auth/approle/login", login).await.expect(400);
    root.post("auth/approle/login", limited_login(&root).await).await.expect(200);
    eventually("the list of what is left to do", async || {
        let status = &root.get("sys/restore/status").await.body["data"];
        status["lost_after"][0].is_string() && status["differences"][0]["names"] == json!(["once"])
    })
    .await;
}

/// Starts the three lost nodes. They have a majority of the old cluster.
async fn old_majority_is_shut_out(cluster: &mut Cluster) {
    for id in 1..=3 {
        cluster.node(id).start();
    }
    for id in 1..=3 {
        let http = cluster.http(id);
        eventually("the lost node to learn of the recovery", || async {
            let status = http.try_send("GET", "sys/seal-status", None).await;
            status.is_ok_and(|answer| answer.text.contains("recovered without this node"))
        })
        .await;
        cluster.root(id).get("secret/data/k0").await.expect(503);
    }
    // It stays out after a restart.
    cluster.node(1).kill();
    cluster.node(1).start();
    let http = cluster.http(1);
    eventually("the restarted node to respond", || async {
        let status = http.try_send("GET", "sys/seal-status", None).await;
        status.is_ok_and(|answer| answer.text.contains("recovered without this node"))
    })
    .await;
}
