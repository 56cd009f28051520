//! Restarts that an operator plans, as in a rolling upgrade.

use holdfast_client::{Client, Token};
use holdfast_tests::{Cluster, binary, eventually};
use serde_json::json;
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Writes through the first of these nodes that answers, until told to stop or a write fails.
async fn write(
    client: Client,
    name: usize,
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
) -> Result<(), String> {
    let path = format!("secret/data/upgrade/{name}");
    while !stop.load(Ordering::Relaxed) {
        let body = json!({ "data": { "n": written.load(Ordering::Relaxed) } });
        client.write(&path, body).await.map_err(|error| error.to_string())?;
        written.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Neither through the leader that stops nor through the other nodes.
#[tokio::test]
async fn no_write_fails_when_the_leader_is_stopped() {
    let mut cluster = Cluster::ready(3).await;
    let leader = cluster.leader().await;
    let mut first = cluster.followers().await;
    first.push(leader);
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = first
        .iter()
        .map(|first| {
            let mut nodes = cluster.nodes.iter().collect::<Vec<_>>();
            nodes.sort_by_key(|node| node.id != *first);
            let client = Client::builder()
                .addrs(nodes.iter().map(|node| node.api.clone()))
                .token(Token::new(cluster.keys.root_token.clone()))
                .build()
                .expect("a client");
            let written = Arc::new(AtomicU64::new(0));
            let task = write(client, *first, Arc::clone(&stop), Arc::clone(&written));
            (written, tokio::spawn(task))
        })
        .collect();
    let more_writes = async |count| {
        for (written, task) in &writers {
            let before = written.load(Ordering::Relaxed);
            eventually("writes on all nodes", || async move {
                task.is_finished() || written.load(Ordering::Relaxed) >= before + count
            })
            .await;
        }
    };
    more_writes(5).await;
    cluster.node(leader).signal("TERM");
    assert_eq!(cluster.node(leader).wait_for_exit().await, Some(0));
    more_writes(5).await;
    stop.store(true, Ordering::Relaxed);
    for (_, task) in writers {
        assert_eq!(task.await.unwrap(), Ok(()));
    }
    assert_ne!(cluster.leader().await, leader);
}

#[tokio::test]
async fn operator_waits_until_a_restarted_node_serves() {
    let mut cluster = Cluster::ready(3).await;
    let restarted = cluster.followers().await[0];
    cluster.node(restarted).stop();
    cluster.start(restarted).await;
    let mut waiting = Command::new(binary())
        .args(["operator", "members", "--wait", "--addr"])
        .arg(&cluster.nodes[cluster.leader().await - 1].api)
        .env("HOLDFAST_TOKEN", &cluster.keys.root_token)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut reason = [0; 200];
    let mut stderr = waiting.stderr.take().unwrap();
    let read = tokio::task::spawn_blocking(move || {
        let length = stderr.read(&mut reason).unwrap();
        String::from_utf8_lossy(&reason[..length]).into_owned()
    });
    let reason = read.await.unwrap();
    let expected = format!("node {restarted} is sealed");
    assert!(reason.contains(&expected), "{reason}");
    assert!(waiting.try_wait().unwrap().is_none(), "it still waits");
    cluster.unseal(restarted).await;
    eventually("the command to end", || {
        let ended = waiting.try_wait().unwrap();
        async move { ended.is_some() }
    })
    .await;
    let output = waiting.wait_with_output().unwrap();
    let list = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && list.contains("unsealed"), "{list}");
}

#[tokio::test]
async fn members_show_the_commit_and_the_format_of_each_node() {
    let cluster = Cluster::ready(3).await;
    let run = |args: &[&str]| String::from_utf8(cluster.run(args).stdout).expect("text");
    let (version, table) = (run(&["--version"]), run(&["operator", "members", "--wait"]));
    let after = |label: &str| version.split_once(label)?.1.split([',', ')']).next();
    let (commit, format) = (after("(commit "), after("data format ").expect(&version));
    let status = cluster.root(1).get("sys/ha-status").await.body;
    let nodes = status["nodes"].as_array().expect("nodes");
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        assert_eq!(node["commit"].as_str(), commit, "{node}");
        assert_eq!(node["newest_data_format"].to_string(), format, "{node}");
    }
    let shown: Vec<&str> = commit.into_iter().chain([format, "yes"]).collect();
    let has_both = |row: &&str| row.split_whitespace().collect::<Vec<_>>().ends_with(&shown);
    assert_eq!(table.lines().filter(has_both).count(), 3, "{table}");
}
