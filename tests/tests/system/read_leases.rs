//! Read leases with real processes.

use holdfast_tests::{Cluster, Http, Response, eventually, until};
use serde_json::{Value, json};
use std::time::Duration;

const ALL: [usize; 3] = [1, 2, 3];
const SECRET: &str = "secret/data/a";
const LIMIT: Duration = Duration::from_secs(30);

/// Three nodes with this list of holders, once these hold their leases.
async fn with_leases(holders: &[usize]) -> Cluster {
    let cluster = Cluster::configured(ALL.len());
    cluster.configure_read_leases(holders).unwrap();
    let cluster = cluster.made_ready().await;
    let holders = if holders.is_empty() { &ALL[..] } else { holders };
    cluster.wait_for_read_leases(holders).await.unwrap();
    cluster
}

/// Repeats a request while the node is unavailable, as it is during an election.
async fn send(http: &Http, method: &str, path: &str, body: Option<Value>) -> Response {
    until("a response", LIMIT, || async {
        let response = http.send(method, path, body.clone()).await;
        if response.status == 503 {
            return Err(response.text);
        }
        Ok(response)
    })
    .await
}

async fn put(http: &Http, value: usize) {
    let body = json!({ "data": { "v": value } });
    send(http, "POST", SECRET, Some(body)).await.expect(200);
}

async fn value(http: &Http) -> Value {
    let read = send(http, "GET", SECRET, None).await.expect(200);
    read.body["data"]["data"]["v"].clone()
}

/// A counter that a node reports about itself.
async fn count(http: &Http, name: &str) -> u64 {
    let status = send(http, "GET", "sys/ha-status", None).await.expect(200);
    status.body["data"]["answered_by"][name].as_u64().unwrap()
}

/// Waits until a read of the secret increases this counter.
async fn await_read(http: &Http, name: &str) {
    eventually(name, || async {
        let before = count(http, name).await;
        value(http).await;
        count(http, name).await > before
    })
    .await;
}

/// The output of `holdfast operator`.
fn operator(cluster: &Cluster, args: &[&str]) -> String {
    String::from_utf8(cluster.run(&[&["operator"], args].concat()).stdout).unwrap()
}

#[tokio::test]
async fn holders_read_locally_and_see_every_acknowledged_write() {
    let cluster = with_leases(&[]).await;
    let nodes = ALL.map(|id| cluster.root(id));
    for (number, writer) in nodes.iter().cycle().take(60).enumerate() {
        put(writer, number).await;
        for node in &nodes {
            assert_eq!(value(node).await, number);
        }
    }
    for node in &nodes {
        await_read(node, "local_reads").await;
    }

    eventually("a response to be marked as local", || async {
        nodes[1].get(SECRET).await.header("x-holdfast-read") == Some("local")
    })
    .await;

    let made = send(&nodes[0], "POST", "auth/token/create", Some(json!({}))).await;
    let token = made.body["auth"]["client_token"].as_str().unwrap();
    let clients = ALL.map(|id| cluster.http(id).with_token(token));
    for client in &clients {
        value(client).await;
    }
    let revoke = Some(json!({ "token": token }));
    send(&nodes[0], "POST", "auth/token/revoke", revoke).await.expect(204);
    for client in &clients {
        send(client, "GET", SECRET, None).await.expect(403);
    }
}

#[tokio::test]
async fn paused_holder_does_not_answer_with_a_replaced_value() {
    let cluster = with_leases(&[]).await;
    let leader = cluster.root(cluster.leader().await);
    let id = cluster.followers().await[0];
    let (process, holder) = (&cluster.nodes[id - 1], cluster.root(id));
    put(&leader, 1).await;
    await_read(&holder, "local_reads").await;

    process.signal("STOP");
    put(&leader, 2).await;
    // The read is started first, so that it races with the entry when the process continues.
    let resume = async {
        tokio::task::yield_now().await;
        process.signal("CONT");
    };
    let (read, ()) = tokio::join!(value(&holder), resume);
    assert_eq!(read, 2);
    await_read(&holder, "local_reads").await;
}

#[tokio::test]
async fn holder_without_a_quorum_stops_answering() {
    let mut cluster = with_leases(&[]).await;
    let leader = cluster.leader().await;
    let holder = cluster.root(leader);
    put(&holder, 1).await;
    await_read(&holder, "local_reads").await;
    for id in ALL.into_iter().filter(|id| *id != leader) {
        cluster.node(id).kill();
    }
    eventually("the lease to expire", || async { holder.get(SECRET).await.status == 503 }).await;
}

#[tokio::test]
async fn only_the_chosen_nodes_and_the_leader_hold_leases() {
    let cluster = with_leases(&[2]).await;
    put(&cluster.root(1), 1).await;
    await_read(&cluster.root(2), "local_reads").await;
    let root = cluster.root(1);
    until("the members to show the holders", LIMIT, || async {
        let status = send(&root, "GET", "sys/ha-status", None).await;
        let nodes = status.body["data"]["nodes"].as_array().unwrap();
        let is_right = |node: &Value| {
            node["read_lease"] == (node["node_id"] == 2 || node["active_node"] == true)
        };
        nodes.iter().all(is_right).then_some(()).ok_or(status.text)
    })
    .await;
    let other = cluster.followers().await.into_iter().find(|id| *id != 2);
    await_read(&cluster.root(other.unwrap()), "quorum_reads").await;
}

#[tokio::test]
async fn operators_see_holders_and_local_reads() {
    let cluster = with_leases(&[]).await;
    let root = cluster.root(1);
    put(&root, 1).await;
    await_read(&root, "local_reads").await;
    let members = operator(&cluster, &["members"]);
    assert!(members.contains("Read lease"), "{members}");
    assert!(members.contains("linearizable reads locally"), "{members}");
    assert!(!members.contains("has answered 0 of"), "{members}");
    eventually("the metrics to show the lease", || async {
        let metrics = root.get("sys/metrics").await.text;
        let name = "holdfast_linearizable_reads_total{path=\"local\"} ";
        let local = metrics.lines().find_map(|line| line.strip_prefix(name));
        let held =
            |line: &str| line.starts_with("holdfast_read_lease_held") && line.ends_with(" 1");
        local.is_some_and(|count| count != "0") && metrics.lines().any(held)
    })
    .await;
    eventually("the check of read leases to pass", || async {
        let report = operator(&cluster, &["check", "--json"]);
        let report: Value = serde_json::from_str(&report).unwrap_or_default();
        report["passed"].to_string().contains("read leases")
    })
    .await;
}

#[tokio::test]
async fn leases_are_off_by_default() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    put(&root, 1).await;
    await_read(&root, "quorum_reads").await;
    assert_eq!(count(&root, "local_reads").await, 0);
    let members = operator(&cluster, &["members"]);
    assert!(members.contains("Last contact") && !members.contains("lease"), "{members}");
}
