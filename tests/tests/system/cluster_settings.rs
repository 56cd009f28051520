//! Changes that need no restart, what `operator check` says about them, and certificates under wrong clocks.

use crate::addresses::{await_name, is_valid_for};
use crate::members::{Keys, Machine, await_voters, await_write, holdfast, initialize, invite};
use holdfast_tests::{Cluster, are_installed, eventually, printed, until};
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) fn run(machine: &Machine, keys: &Keys, line: &str) -> String {
    let output = holdfast(machine, keys, &line.split(' ').collect::<Vec<_>>());
    printed(&output)
}

pub(crate) async fn await_output(machine: &Machine, keys: &Keys, line: &str, text: &str) {
    until(text, Duration::from_secs(20), || async {
        let output = run(machine, keys, line);
        output.contains(text).then_some(()).ok_or(output)
    })
    .await;
}

/// Only a trusted proxy's header is parsed.
async fn trusts_loopback(machine: &Machine) -> bool {
    let http = machine.http().with_header("x-forwarded-for", "malformed");
    http.get("sys/seal-status").await.status == 400
}

#[tokio::test]
async fn settings_reach_running_joined_and_restarted_nodes() {
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    one.start(&["--tls-name=own.example".to_owned()]);
    let keys = initialize(&one).await;
    let before: Value = serde_json::from_str(&run(&one, &keys, "cluster settings --json")).unwrap();
    assert!(before["display_name"].as_str().unwrap().starts_with("holdfast-"));
    two.start(&invite(&one, &keys, &["cluster", "invite"]));
    let change = "cluster settings --display-name production --tls-names lb.example --read-leases true --x-forwarded-for-authorized-addrs 127.0.0.1";
    await_output(&one, &keys, change, "127.0.0.1/32").await;
    await_voters(&one, &keys, &[&two]).await;
    assert!(!is_valid_for(&two, &keys, "lb.example"), "it has no keys");
    two.unseal(&keys.share).await;
    for machine in [&one, &two] {
        await_name(machine, &keys, "lb.example").await;
        assert!(trusts_loopback(machine).await);
        let http = machine.http().with_token(&keys.root);
        let is_local =
            async || http.get("sys/mounts").await.header("x-holdfast-read") == Some("local");
        eventually("a local read", is_local).await;
    }
    assert!(is_valid_for(&one, &keys, "own.example"));
    await_output(&one, &keys, "operator check", "differ in peer.tls_names").await;

    two.kill();
    two.start(&[]);
    await_name(&two, &keys, "lb.example").await;
    assert!(trusts_loopback(&two).await);
    let unseal = format!("operator unseal {}", keys.share);
    await_output(&two, &keys, &unseal, "Cluster production (").await;
    let unset = "cluster settings --unset x-forwarded-for-authorized-addrs";
    await_output(&one, &keys, unset, "production").await;
    eventually("distrust", async || !trusts_loopback(&two).await).await;
}

#[tokio::test]
async fn check_and_reload_report_the_state_of_the_file() {
    let parent = tempfile::tempdir().unwrap();
    let mut one = Machine::new(&parent, "one");
    let keys = one.found_cluster().await;
    // As in the systemd unit, with the flags of the service.
    let flags = ["--check", "--join=127.0.0.1:1", "--token-file=none"].map(str::to_owned);
    let is_valid = || one.command(&flags).output().unwrap().status.success();
    one.configure("[api]", "[api]\nx_forwarded_for_authorized_addrs = ['127.0.0.1']");
    await_output(&one, &keys, "operator check", "needs a reload").await;
    assert!(is_valid() && !trusts_loopback(&one).await);
    one.signal("HUP");
    eventually("the reload", || trusts_loopback(&one)).await;
    one.configure("\"lan\"", "\"wan\"");
    await_output(&one, &keys, "operator check", "needs a restart").await;
    one.configure("\"wan\"", "\"canary\"");
    await_output(&one, &keys, "operator check", "node 1 is invalid").await;
    assert!(!run(&one, &keys, "read sys/ha-status").contains("canary"));
    assert!(!is_valid() && trusts_loopback(&one).await);
}

#[tokio::test]
async fn replacement_of_a_static_non_voter_gets_no_vote() {
    let cluster = Cluster::configured_for_load(2);
    for node in &cluster.nodes {
        let mut config: toml::Table =
            std::fs::read_to_string(&node.config).unwrap().parse().unwrap();
        let second = config["cluster"]["members"][1].as_table_mut().unwrap();
        second.insert("voter".to_owned(), false.into());
        let peer = config["peer"].as_table_mut().unwrap();
        peer.extend((node.id == 1).then(|| ("ca_key_file".to_owned(), "certs/ca.key".into())));
        std::fs::write(&node.config, config.to_string()).unwrap();
    }
    let cluster = cluster.made_ready().await;
    let (root, parent) = (cluster.root(1), tempfile::tempdir().unwrap());
    eventually("the role to be stored", async || {
        let log = std::fs::read_to_string(&cluster.nodes[0].log).unwrap();
        log.contains("roles of the configured non-voters stored")
    })
    .await;
    let made = root.post("sys/cluster/invite", json!({ "replaces": 2 })).await.expect(200);
    let token = made.body["data"]["token"].as_str().unwrap();
    let via = cluster.nodes[0].api.trim_start_matches("https://");
    let mut new = Machine::new(&parent, "new");
    new.start(&["--join", via, "--token", token].map(str::to_owned));
    let second = until("the removal", Duration::from_secs(40), || async {
        let second = root.get("sys/ha-status").await.body["nodes"][1].clone();
        if second["node_id"] == 3 { Ok(second) } else { Err(second) }
    });
    assert_eq!(second.await["voter"], false);
}

fn faketime() -> String {
    let architecture = std::env::consts::ARCH;
    format!("/usr/lib/{architecture}-linux-gnu/faketime/libfaketimeMT.so.1")
}

fn start_with_clock(machine: &mut Machine, offset: &str) {
    machine.kill();
    machine.variables = vec![
        ("LD_PRELOAD", faketime()),
        ("FAKETIME", offset.to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ("FAKETIME_FORCE_MONOTONIC_FIX", "0".to_owned()),
    ];
    machine.start(&[]);
    machine.variables.clear();
}

#[tokio::test]
async fn wrong_clock_renews_no_certificate_unless_unknown_and_then_the_node_heals() {
    if !are_installed(&["/usr/bin/faketime"]) {
        return;
    }
    let parent = tempfile::tempdir().unwrap();
    let [mut one, mut two] = ["one", "two"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    two.start(&invite(&one, &keys, &["cluster", "invite", "--standby"]));
    two.await_log("joined; next").await;
    await_output(&two, &keys, "status", "holdfast-").await;
    let file = two.dir.join("node.pem");
    let before = std::fs::read(&file).unwrap();
    start_with_clock(&mut two, "+365d");
    two.unseal(&keys.share).await;
    two.await_log("not renewed until this node's clock").await;
    assert!(std::fs::read(&file).unwrap() == before);

    // All certificates seem expired, so it reaches no peer to compare its clock with.
    start_with_clock(&mut two, "+900d");
    two.unseal(&keys.share).await;
    await_output(&two, &keys, "status", "check the clocks").await;
    two.kill();
    two.start(&[]);
    let unseal = format!("operator unseal --skip-verify {}", keys.share);
    await_output(&two, &keys, &unseal, "complete").await;
    await_write(&two, &keys).await;
}

#[tokio::test]
async fn check_warns_in_the_last_year_of_the_cluster_ca() {
    if !are_installed(&["/usr/bin/faketime"]) {
        return;
    }
    let parent = tempfile::tempdir().unwrap();
    let mut one = Machine::new(&parent, "one");
    start_with_clock(&mut one, "-10700d");
    one.await_log("started").await;
    one.kill();
    one.start(&[]);
    let mut keys = Keys { share: String::new(), root: "none".to_owned() };
    let out = parent.path().join("keys.json");
    let init =
        format!("operator init --skip-verify -n 1 --display-name old --out {}", out.display());
    await_output(&one, &keys, &init, "Initialized").await;
    let made: Value = serde_json::from_slice(&std::fs::read(out).unwrap()).unwrap();
    made["root_token"].as_str().unwrap().clone_into(&mut keys.root);
    assert!(run(&one, &keys, "status").contains("has expired"));
    let unseal = format!("operator unseal --skip-verify {}", made["keys"][0].as_str().unwrap());
    assert!(run(&one, &keys, &unseal).contains("Cluster old ("));
    await_output(&one, &keys, "operator check", "The cluster CA expires in").await;
}

#[tokio::test]
async fn timing_from_the_environment_reaches_the_first_nodes_file() {
    let parent = tempfile::tempdir().unwrap();
    let mut one = Machine::new(&parent, "one");
    one.variables = vec![("HOLDFAST_CLUSTER_TIMING", "wan".to_owned())];
    one.start(&[]);
    initialize(&one).await;
    let file = std::fs::read_to_string(one.dir.join("holdfast.toml")).unwrap();
    assert!(file.contains("timing = \"wan\""), "{file}");
}
