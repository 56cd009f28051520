//! SIGHUP and the standard streams of a node.

use crate::members::Machine;
use holdfast_tests::{Cluster, eventually};
use serde_json::json;
use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

fn log(cluster: &Cluster) -> String {
    fs::read_to_string(&cluster.nodes[0].log).expect("the log")
}

/// Sends a signal, and waits until the log has this text once more.
async fn signal(cluster: &Cluster, name: &str, text: &str) {
    let before = log(cluster).matches(text).count();
    cluster.nodes[0].signal(name);
    eventually(text, async || log(cluster).matches(text).count() > before).await;
}

async fn enable(cluster: &Cluster, path: &str, file_path: &str) {
    let device = json!({ "type": "file", "options": { "file_path": file_path } });
    let path = format!("sys/audit/{path}");
    cluster.root(1).post(&path, device).await.expect(204);
}

#[tokio::test]
async fn sighup_reloads_and_bad_files_change_nothing() {
    let cluster = Cluster::ready_with_tls(1).await;
    let node = &cluster.nodes[0];
    enable(&cluster, "file", "audit.log").await;
    cluster.root(1).get("sys/mounts").await.expect(200);
    let file = node.data.join("audit/audit.log");
    fs::rename(&file, file.with_extension("log.1")).expect("a rotation");
    signal(&cluster, "HUP", "using new certificates").await;
    eventually("a new audit file", async || file.exists()).await;
    signal(&cluster, "USR1", "SIGUSR1").await;
    signal(&cluster, "USR2", "SIGUSR2").await;

    let config = fs::read_to_string(&node.config).expect("the configuration");
    fs::write(&node.config, format!("{config}token = canary\n")).expect("a bad file");
    fs::write(cluster.dir().join("certs/node-1.pem"), "").expect("a bad certificate");
    signal(&cluster, "HUP", "configuration not reloaded").await;
    signal(&cluster, "HUP", "certificates not reloaded").await;
    assert!(!log(&cluster).contains("canary"));
    cluster.root(1).get("sys/mounts").await.expect(200);

    let changed = config.replace("\"debug\"", "\"warn\"").replace("\"wan\"", "\"lan\"");
    fs::write(&node.config, changed).expect("another level");
    signal(&cluster, "HUP", "need a restart sections=\"cluster\"").await;
    let received = log(&cluster).matches("SIGHUP received").count();
    signal(&cluster, "HUP", "need a restart").await;
    assert_eq!(log(&cluster).matches("SIGHUP received").count(), received);
}

#[tokio::test]
async fn audit_records_on_stdout_verify_across_a_restart() {
    let mut cluster = Cluster::ready(1).await;
    enable(&cluster, "out", "stdout").await;
    cluster.root(1).get("secret/data/before").await.expect(404);
    cluster.node(1).kill();
    cluster.start_unsealed(1).await;
    eventually("an answer", async || cluster.root(1).get("secret/data/after").await.status == 404)
        .await;
    let text = log(&cluster);
    let records: String = text.split_inclusive('\n').filter(|line| line.starts_with('{')).collect();
    assert!(records.contains("data/before") && records.contains("data/after"));
    assert!(!cluster.nodes[0].data.join("audit/stdout").exists());
    let captured = cluster.dir().join("captured");
    fs::write(&captured, records).expect("a file");
    let verified = cluster.run(&["audit", "verify", "--offline", captured.to_str().expect("text")]);
    assert!(verified.status.success(), "{verified:?}");
    let search = cluster.root(1).get("sys/audit-search").await.expect(200);
    assert_eq!(search.body["data"]["complete"], false, "{}", search.text);
}

#[tokio::test]
async fn discarding_device_does_not_stand_in_for_a_failed_one() {
    let cluster = Cluster::ready(1).await;
    enable(&cluster, "nothing", "discard").await;
    cluster.root(1).get("sys/mounts").await.expect(200);
    enable(&cluster, "file", "audit.log").await;
    let directory = cluster.nodes[0].data.join("audit");
    assert!(!directory.join("discard").exists());
    fs::remove_file(directory.join("audit.log")).expect("the file");
    fs::create_dir(directory.join("audit.log")).expect("an obstacle");
    cluster.root(1).get("sys/mounts").await.expect(503);
}

#[tokio::test]
async fn uninitialized_server_notifies_systemd() {
    let dir = tempfile::tempdir().expect("a directory");
    let name = dir.path().join("notify").display().to_string();
    for (prefix, address) in
        [("", SocketAddr::from_pathname(&name)), ("@", SocketAddr::from_abstract_name(&name))]
    {
        let socket = UnixDatagram::bind_addr(&address.expect("an address")).expect("a socket");
        let limit = Some(std::time::Duration::from_secs(60));
        socket.set_read_timeout(limit).expect("a timeout");
        let next = || {
            let mut message = [0; 64];
            let length = socket.recv(&mut message).expect("a notification");
            message[..length].to_vec()
        };
        let mut node = Machine::new(&dir, &format!("node{prefix}"));
        node.variables = vec![("NOTIFY_SOCKET", format!("{prefix}{name}"))];
        node.start(&[]);
        assert_eq!(next(), b"READY=1");
        node.http().get("sys/health").await.expect(501);
        node.signal("TERM");
        assert_eq!(next(), b"STOPPING=1");
    }
}
