//! A node with a low open file limit.

use holdfast_tests::{Cluster, binary};
use serde_json::json;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

fn limited(open_files: u32) -> Cluster {
    let mut cluster = Cluster::configured(1);
    let script = format!("ulimit -n {open_files} && exec \"$0\" \"$@\"");
    cluster.node(1).launcher = vec!["sh".to_owned(), "-c".to_owned(), script];
    cluster
}

#[tokio::test]
async fn hopeless_limit_is_refused() {
    let mut cluster = limited(128);
    cluster.node(1).start();
    assert_eq!(cluster.node(1).wait_for_exit().await, Some(1));
    let log = fs::read_to_string(&cluster.nodes[0].log).unwrap();
    assert!(log.contains("the open file limit is 128"), "{log}");
    // At startup, the node raises its soft limit to the hard limit.
    for (flag, is_valid) in [("-n", false), ("-Sn", true)] {
        let checked = Command::new("sh")
            .args([
                "-c",
                &format!("ulimit {flag} 128 && exec \"$0\" server --check --config \"$1\""),
            ])
            .arg(binary())
            .arg(&cluster.nodes[0].config)
            .output()
            .unwrap();
        assert_eq!(checked.status.success(), is_valid, "{checked:?}");
    }
}

#[tokio::test]
async fn connections_and_subscribers_leave_the_reserve() {
    let cluster = limited(512).made_ready().await;
    let (node, token) = (&cluster.nodes[0], &cluster.keys.root_token);
    let request = format!(
        "GET /v1/sys/events/subscribe/*?json=true HTTP/1.1\r\nHost: localhost\r\nX-Vault-Token: {token}\r\n\
         Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a\r\n\r\n"
    );
    let connect = |_| TcpStream::connect(node.api.trim_start_matches("http://")).unwrap();
    let subscribers: Vec<_> = (0..50).map(connect).collect();
    let mut statuses = [[0; 12]; 50];
    for (mut stream, status) in subscribers.iter().zip(&mut statuses) {
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_exact(status).unwrap();
    }
    assert!(statuses[0].ends_with(b"101") && statuses[49].ends_with(b"429"));
    let _idle: Vec<_> = (0..600).map(connect).collect();
    let (root, secret) = (cluster.root(1), json!({ "data": { "a": "b" } }));
    root.post("secret/data/a", secret).await.expect(200);
    let metrics = root.get("sys/metrics?format=prometheus").await.text;
    let open =
        metrics.lines().find_map(|line| line.strip_prefix("process_open_fds")?.rsplit(' ').next());
    assert!(open.unwrap().parse::<u32>().unwrap() < 400, "{open:?}");
    let log = fs::read_to_string(&node.log).unwrap();
    assert!(log.contains("limits lowered") && !log.contains("Too many open files"));
}
