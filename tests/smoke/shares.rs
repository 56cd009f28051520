//! Key holders use different nodes of a real cluster.

use holdfast_tests::{Cluster, Http, eventually, start_with_input};
use serde_json::{Value as Json, json};
use std::process::{Child, Output};

async fn submit(http: &Http, path: &str, body: Json) -> Json {
    http.send("PUT", path, Some(body)).await.expect(200).body
}

#[tokio::test]
async fn shares_given_to_different_nodes_count_together() {
    let mut cluster = Cluster::uninitialized(3).await;
    cluster.initialize(3, 2).await;
    for id in 1..=3 {
        cluster.wait_until_initialized(id).await;
    }
    let shares = cluster.keys.shares.clone();
    let share = |at: usize| json!({ "key": shares[at] });
    submit(&cluster.http(1), "sys/unseal", share(0)).await;
    let done = submit(&cluster.http(2), "sys/unseal", share(1)).await;
    let nodes = done["nodes"].as_array().expect("a list of nodes");
    assert_eq!(nodes.len(), 3);
    for (id, node) in (1..).zip(nodes) {
        assert_eq!((&node["node_id"], &node["sealed"]), (&json!(id), &json!(false)));
        cluster.root(id).get("sys/mounts").await.expect(200);
    }

    let start = submit(&cluster.http(3), "sys/generate-root/attempt", share(2)).await;
    let done = submit(&cluster.http(1), "sys/generate-root/update", share(0)).await;
    let body = json!({ "encoded_token": done["encoded_token"], "otp": start["otp"] });
    let token = submit(&cluster.http(2), "sys/decode-token", body).await;
    let token = token["data"]["token"].as_str().expect("a token");
    let root = cluster.http(2).with_token(token);
    root.get("auth/token/lookup-self").await.expect(200);
}

/// Starts a command of a key holder who uses one node and enters a share.
fn start(cluster: &Cluster, id: usize, args: &[&str], share: &str) -> Child {
    let mut command = cluster.cli(id);
    command.args(args).env_remove("HOLDFAST_TOKEN").env("HOME", cluster.dir());
    start_with_input(&mut command, share)
}

fn text(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn run(cluster: &Cluster, id: usize, args: &[&str], share: &str) -> Output {
    start(cluster, id, args, share).wait_with_output().expect("an output")
}

const JOIN: [&str; 3] = ["ceremony", "join", "-"];

#[tokio::test]
async fn holder_sees_shares_given_for_a_restarted_node() {
    let mut cluster = Cluster::ready(3).await;
    cluster.node(3).kill();
    cluster.start(3).await;
    let shares = cluster.keys.shares.clone();
    let http = cluster.http(1);
    eventually("the others to know that node 3 is sealed", || async {
        let state = http.get("sys/ceremonies").await.body;
        state["pending"][0]["sealed_nodes"] == json!([3])
    })
    .await;
    submit(&http, "sys/unseal", json!({ "key": shares[0] })).await;
    let addresses =
        cluster.nodes.iter().map(|node| node.api.as_str()).collect::<Vec<_>>().join(",");
    let join = [&JOIN[..], &["--addr", addresses.as_str()]].concat();
    let joined = text(&run(&cluster, 1, &join, &shares[1]));
    assert!(joined.contains("1 of 2 holders have taken part"), "{joined}");
}

#[tokio::test]
async fn holders_are_guided_and_get_a_signed_transcript() {
    let mut cluster = Cluster::configured(2);
    let config = cluster.nodes[0].config.clone();
    let settings = std::fs::read_to_string(&config).expect("a configuration");
    let key = "[peer]\nca_key_file = \"certs/ca.key\"";
    std::fs::write(&config, settings.replace("[peer]", key)).expect("a configuration");
    for id in [1, 2] {
        cluster.node(id).start();
    }
    cluster.leader().await;
    cluster.initialize(3, 2).await;
    cluster.wait_until_initialized(2).await;
    let shares = cluster.keys.shares.clone();

    let first = start(&cluster, 1, &JOIN, &shares[0]);
    let http = cluster.http(2);
    eventually("the first share", || async {
        http.get("sys/seal-status").await.body["progress"] == json!(1)
    })
    .await;
    let second = text(&run(&cluster, 2, &JOIN, &shares[1]));
    assert!(second.contains("1 of 2 holders have taken part"), "{second}");
    let first = text(&first.wait_with_output().expect("an output"));
    assert!(first.contains("All nodes are unsealed"), "{first}");

    let begin = ["operator", "generate-root", "-"];
    text(&run(&cluster, 1, &begin, &shares[2]));
    let state = text(&run(&cluster, 2, &["ceremony", "--json"], ""));
    let state: Json = serde_json::from_str(&state).expect("a JSON object");
    let pending = state["pending"].as_array().expect("a list");
    let is_asked = |one: &Json| one["ceremony"]["kind"] == "generate-root";
    assert!(pending.iter().any(is_asked), "{state}");
    // The node may not know yet that the others are unsealed.
    let join = ["ceremony", "join", "--kind", "generate-root", "-"];
    let foreign = "ab".repeat(33);
    assert!(!run(&cluster, 2, &join, &foreign).status.success());
    let done = text(&run(&cluster, 2, &join, &shares[0]));
    assert!(done.contains("Complete."), "{done}");

    eventually("the cluster to have the key of its authority", || async {
        let seen = http.try_send("GET", "sys/cluster/authority", None).await;
        seen.is_ok_and(|answer| answer.status == 200)
    })
    .await;
    let file = cluster.dir().join("transcript");
    let path = file.to_str().expect("a path");
    let save = ["ceremony", "transcript", "--out", path, "-"];
    text(&run(&cluster, 2, &save, &shares[1]));
    let authority = cluster.dir().join("certs/ca.pem");
    let authority = authority.to_str().expect("a path");
    let verify = ["ceremony", "verify", path, "--ca-cert", authority];
    let shown = text(&run(&cluster, 1, &verify, ""));
    assert!(shown.contains("Generate a root token") && shown.contains("Signed by the cluster"));

    let signed = std::fs::read_to_string(&file).expect("a file");
    std::fs::write(&file, signed.replacen("\"ttl\":3600", "\"ttl\":3601", 1)).expect("a file");
    let refused = run(&cluster, 1, &verify, "");
    let why = String::from_utf8_lossy(&refused.stderr);
    assert!(why.contains("line 3 was changed"), "{why}");
}
