//! Where nodes listen, and the names under which clients can verify them.

use crate::members::{Keys, Machine, await_voters, holdfast, initialize, invite};
use holdfast_tests::{Http, eventually, unsupported};
use std::net::UdpSocket;

fn has_ipv6() -> bool {
    let has = UdpSocket::bind("[::1]:0").is_ok();
    if !has {
        unsupported("this machine has no IPv6");
    }
    has
}

fn port(machine: &Machine) -> u16 {
    let (_, port) = machine.address.rsplit_once(':').unwrap();
    port.parse().unwrap()
}

fn move_to(machine: &mut Machine, host: &str) {
    machine.address = format!("{host}:{}", port(machine));
}

/// Whether the node answers at this host with a certificate that is valid for it.
async fn answers_at(machine: &Machine, host: &str) -> bool {
    let ca = std::fs::read_to_string(machine.dir.join("ca.pem")).unwrap();
    let http = Http::trusting(&format!("https://{host}:{}", port(machine)), Some(&ca));
    http.try_send("GET", "sys/seal-status", None).await.is_ok()
}

pub(crate) fn is_valid_for(machine: &Machine, keys: &Keys, name: &str) -> bool {
    let status = holdfast(machine, keys, &["status", "--tls-server-name", name]);
    String::from_utf8_lossy(&status.stdout).contains("Sealed")
}

pub(crate) async fn await_name(machine: &Machine, keys: &Keys, name: &str) {
    eventually(name, || async { is_valid_for(machine, keys, name) }).await;
}

fn tls_name(name: &str) -> Vec<String> {
    vec!["--tls-name".to_owned(), name.to_owned()]
}

#[tokio::test]
async fn certificates_have_further_names() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    one.start(&[tls_name("first.example"), tls_name("second.example")].concat());
    let keys = initialize(&one).await;
    assert!(is_valid_for(&one, &keys, "first.example"));
    assert!(is_valid_for(&one, &keys, "second.example"));

    // The invitation grants names at once. Those that the machine chooses wait for the key holders.
    let invited = ["cluster", "invite", "--tls-name", "granted.example"];
    two.start(&[invite(&one, &keys, &invited), tls_name("chosen.example")].concat());
    await_voters(&one, &keys, &[&two]).await;
    await_name(&two, &keys, "granted.example").await;
    two.await_log("gets its names when this node is unsealed").await;
    assert!(!is_valid_for(&two, &keys, "chosen.example"));
    two.unseal(&keys.share).await;
    await_name(&two, &keys, "chosen.example").await;
    assert!(is_valid_for(&two, &keys, "granted.example"));

    one.configure("first.example", "edited.example");
    await_name(&one, &keys, "edited.example").await;
    assert!(!is_valid_for(&one, &keys, "first.example"));

    one.kill();
    one.start(&tls_name("later.example"));
    one.unseal(&keys.share).await;
    await_name(&one, &keys, "later.example").await;
    assert!(is_valid_for(&one, &keys, "edited.example"));
}

#[tokio::test]
async fn node_with_a_name_serves_both_families() {
    if !has_ipv6() {
        return;
    }
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    move_to(&mut one, "localhost");
    let keys = one.found_cluster().await;
    for host in ["127.0.0.1", "[::1]"] {
        assert!(answers_at(&one, host).await, "{host}");
    }
    two.join(&one, &keys).await;
}

#[tokio::test]
async fn cluster_forms_with_only_ipv6() {
    if !has_ipv6() {
        return;
    }
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    move_to(&mut one, "[::1]");
    move_to(&mut two, "[::1]");
    let keys = one.found_cluster().await;
    two.join(&one, &keys).await;
    two.await_log("joined; next").await;
    two.unseal(&keys.share).await;
}

#[tokio::test]
async fn node_with_an_ip_address_can_listen_on_loopback_too() {
    let parent = tempfile::tempdir().unwrap();
    let mut node = Machine::new(&parent, "node");
    move_to(&mut node, "127.0.0.2");
    let keys = node.found_cluster().await;
    assert!(!answers_at(&node, "127.0.0.1").await);
    node.kill();
    // A node at an address of another interface sets this itself.
    node.configure("[api]\n", "[api]\nloopback = true\n");
    node.start(&[]);
    node.unseal(&keys.share).await;
    assert!(answers_at(&node, "127.0.0.1").await);
}

/// The nodes are bound to addresses of different families, so the join reaches the API, but no datagram arrives.
#[tokio::test]
async fn join_without_udp_says_what_it_waits_for() {
    if !has_ipv6() {
        return;
    }
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    move_to(&mut two, "[::1]");
    let keys = one.found_cluster().await;
    two.start(&invite(&one, &keys, &["cluster", "invite"]));
    let line = two.await_log("no member answers over UDP").await;
    for address in [format!("127.0.0.1:{}", port(&one) + 1), format!("[::1]:{}", port(&two) + 1)] {
        assert!(line.contains(&address), "{line}");
    }
}
