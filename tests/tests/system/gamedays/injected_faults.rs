//! `sys/gameday/faults`.

use crate::auto_unseal::{configure, token_for_key, transit, write_secret};
use holdfast_tests::{Cluster, Http, eventually, until};
use serde_json::{Value, json};
use std::time::Duration;

const PATH: &str = "sys/gameday/faults";
const ALLOW: &str = "[gameday]\nallow_faults = true\n";
const WAIT: Duration = Duration::from_secs(30);

fn isolate(node: usize, duration: &str) -> Value {
    json!({ "kind": "isolate", "nodes": [node], "duration": duration })
}

/// A fault is refused while another voter lags, or has a slow disk.
async fn begin(http: &Http, fault: Value) {
    until("the fault to begin", WAIT, || async {
        let answer = http.post(PATH, fault.clone()).await;
        (answer.status == 204).then_some(()).ok_or(answer.text)
    })
    .await;
}

pub(super) async fn until_lost(cluster: &Cluster, id: usize) {
    let http = cluster.http(id);
    let is_lost = || async { http.try_send("GET", "sys/health", None).await.is_err() };
    eventually("the isolation", is_lost).await;
}

async fn until_serving(cluster: &Cluster, id: usize) {
    eventually("a linearizable read", || async {
        let read = cluster.root(id).try_send("GET", "sys/mounts", None).await;
        read.is_ok_and(|read| read.status == 200)
    })
    .await;
}

#[tokio::test]
async fn isolation_keeps_the_quorum_and_ends_in_every_way() {
    let cluster = Cluster::configured(3);
    configure(&cluster, ALLOW);
    let mut cluster = cluster.made_ready().await;
    let id = cluster.leader().await;
    let other = id % 3 + 1;
    let (own, peer) = (cluster.root(id), cluster.root(other));
    let url = format!("{}/v1/sys/monitor", cluster.node(id).api);
    let monitor = reqwest::Client::new().get(url).bearer_auth(&cluster.keys.root_token);
    let stream = monitor.send().await.expect("a log");
    begin(&own, isolate(id, "1h")).await;
    until_lost(&cluster, id).await;
    assert!(stream.bytes().await.is_err());
    until_serving(&cluster, other).await;
    assert_ne!(peer.get("sys/leader").await.body["leader_id"], id);
    assert_eq!(peer.get(PATH).await.body["data"]["faults"][0]["nodes"][0], id);
    cluster.http(id).delete(PATH).await.expect(403);
    own.delete(PATH).await.expect(204);
    until_serving(&cluster, id).await;

    let (lost, refused) = until("one of two faults to begin", WAIT, || async {
        let first = own.post(PATH, isolate(id, "1h"));
        match tokio::join!(first, peer.post(PATH, isolate(other, "1h"))) {
            (first, second) if first.status == 204 => Ok((id, second)),
            (first, second) if second.status == 204 => Ok((other, first)),
            (first, second) => Err([first.text, second.text]),
        }
    })
    .await;
    assert!(refused.expect(400).text.contains("quorum"));
    until_lost(&cluster, lost).await;
    let left = id + other - lost;
    until_serving(&cluster, left).await;
    cluster.root(left).delete(PATH).await.expect(204);
    until_serving(&cluster, lost).await;

    begin(&peer, isolate(id, "5s")).await;
    until_lost(&cluster, id).await;
    until_serving(&cluster, id).await;

    begin(&peer, isolate(id, "1h")).await;
    cluster.node(id).kill();
    cluster.start_unsealed(id).await;
    until_serving(&cluster, id).await;
    assert_eq!(own.get(PATH).await.body["data"]["faults"], json!([]));
    cluster.node(id).kill();
    until_serving(&cluster, other).await;
    eventually("only the third node to count", || async {
        peer.post(PATH, isolate(other, "1h")).await.expect(400).text.contains("1 of 3 voters")
    })
    .await;
}

#[tokio::test]
async fn block_needs_the_setting_and_cuts_off_a_seal() {
    let (hub, mut cluster) = tokio::join!(Cluster::ready(1), Cluster::ready(1));
    write_secret(&cluster.dir().join("hub.token"), &token_for_key(&hub.root(1)).await);
    configure(&cluster, &transit("hub", &hub));
    cluster.node(1).kill();
    cluster.start_unsealed(1).await;
    let (root, seals) = (cluster.root(1), "sys/auto-unseal");
    root.post(seals, json!({ "name": "hub" })).await.expect(204);
    let block = |target: &Cluster| {
        let address =
            target.nodes[0].api.replace("http://", "").replace("127.0.0.1:", "localhost:");
        root.post(
            PATH,
            json!({ "kind": "block", "nodes": [1], "duration": "1h", "address": address }),
        )
    };
    assert!(block(&hub).await.text.contains("gameday.allow_faults"));
    configure(&cluster, ALLOW);
    cluster.nodes[0].signal("HUP");
    eventually("the reload", || async { block(&hub).await.status == 204 }).await;
    assert!(block(&cluster).await.text.contains("belongs to node 1"));
    assert!(root.get(seals).await.text.contains("game day fault"));
    assert!(root.get(PATH).await.body["data"]["blocked_attempts"].as_u64() > Some(0));
    root.delete(PATH).await.expect(204);
    assert!(root.get(seals).await.text.contains("works"));
}
