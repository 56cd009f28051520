//! The key holders' webhook.

use super::terminal::Terminal;
use holdfast_tests::{Cluster, until};
use serde_json::{Value as Json, json};
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The URL of node 1 is wrong.
async fn cluster_with_webhook() -> (Cluster, Arc<Mutex<Vec<Json>>>) {
    let received = Arc::new(Mutex::new(Vec::<Json>::new()));
    let kept = Arc::clone(&received);
    let hook = holdfast_doubles::https::serve(move |_, request| {
        if request.line.contains("canary-1") {
            return (404, json!({}));
        }
        // As Google Chat does.
        if request.line.contains("text-only") && request.body.contains("\"event\"") {
            return (400, json!({}));
        }
        kept.lock().unwrap().push(serde_json::from_str(&request.body).unwrap());
        (200, json!("ok"))
    })
    .await;
    let mut cluster = Cluster::configured(3);
    fs::write(cluster.dir().join("hook.pem"), &hook.ca_pem).unwrap();
    for id in 1..=3 {
        fs::write(
            cluster.dir().join(format!("hook-{id}")),
            format!("{}/canary-{id}\r\n", hook.url),
        )
        .unwrap();
        let section = format!(
            "\n[holders]\naddress = 'https://first.example/'\nwebhook_url_file = 'hook-{id}'\nwebhook_ca_file = 'hook.pem'\n"
        );
        let file = &cluster.node(id).config;
        fs::write(file, fs::read_to_string(file).unwrap() + &section).unwrap();
        cluster.start(id).await;
    }
    cluster.leader().await;
    (cluster, received)
}

async fn await_message(received: &Mutex<Vec<Json>>, part: &str) {
    let find = async || {
        let all = json!(*received.lock().unwrap()).to_string();
        if all.contains(part) { Ok(()) } else { Err(all) }
    };
    until(part, Duration::from_mins(1), find).await;
}

#[tokio::test]
async fn each_event_is_sent_once_while_sealed_and_past_a_broken_node() {
    let (mut cluster, received) = cluster_with_webhook().await;
    let expect = async |part: &str| await_message(&received, part).await;
    let mut terminal = Terminal::new(cluster.dir(), &cluster.nodes[1].api, "");
    let holders = terminal.enroll("canary-a").await
        + &terminal.enroll("canary-b").await
        + &terminal.enroll("canary-c").await;
    let made = terminal.json(&format!("operator init --threshold 2 {holders}")).await;
    terminal.token = made["root_token"].as_str().unwrap().to_owned();
    expect("started, restarted or joined. 0 of 2 approvals. https://first.example/ui/key-holders")
        .await;
    for key in ["canary-a", "canary-b"] {
        terminal.run(&format!("operator unseal --key {key} --yes")).await;
    }
    expect("All nodes are unsealed").await;
    terminal
        .fails("cluster settings --holder-address https://a.example/<!channel>", "without a path")
        .await;
    terminal.run("cluster settings --holder-address https://stored.example").await;
    terminal.run("operator generate-root --key canary-a --yes --no-wait").await;
    expect("root token waits for key holders: 1 of 2 approvals. It expires at 20").await;
    terminal.run("operator generate-root --cancel").await;
    expect("has ended: cancelled").await;
    expect("1 must prove custody").await;
    terminal.run("ceremony test-webhook").await;
    let broken = format!("ceremony test-webhook --addr {}", cluster.nodes[0].api);
    terminal.fails(&broken, "status 404").await;
    fs::write(cluster.dir().join("hook-1"), "canary, not a URL").unwrap();
    terminal.fails(&broken, "must contain one URL").await;
    terminal.fails("operator check", "Node 1 cannot call the key holders").await;
    terminal.run("operator seal --yes").await;
    // The last node has neither keys nor a leader.
    cluster.wait_for_sealed_nodes(&[1, 2, 3]).await;
    (1..=3).for_each(|id| cluster.node(id).stop());
    cluster.start(2).await;
    expect("an operator sealed the cluster at 20").await;
    expect("0 of 2 approvals. https://stored.example/ui/key-holders").await;
    assert_eq!(terminal.run("ceremony link").await, "https://stored.example/ui/key-holders\n");
    let all = received.lock().unwrap();
    let mut events: Vec<_> = all.iter().map(|one| one["event"].as_str().unwrap()).collect();
    events.sort_unstable();
    assert_eq!(events.join(" "), "ended pending proof-due sealed sealed test unsealed", "{all:?}");
    assert!(
        !json!(*all).to_string().contains("canary")
            && !fs::read_to_string(&cluster.nodes[0].log).unwrap().contains("canary")
    );
}

#[tokio::test]
async fn chat_that_refuses_unknown_members_gets_the_text() {
    let (mut cluster, received) = cluster_with_webhook().await;
    for id in 1..=3 {
        let file = cluster.dir().join(format!("hook-{id}"));
        let url = fs::read_to_string(&file).unwrap();
        fs::write(file, url.replace("canary-", "text-only-")).unwrap();
    }
    cluster.initialize(1, 1).await;
    cluster.unseal(1).await;
    cluster.root(1).post("sys/ceremonies/test-webhook", json!({})).await.expect(200);
    let last = received.lock().unwrap().pop().unwrap();
    assert!(last["text"].is_string() && last["event"].is_null(), "{last}");
}
