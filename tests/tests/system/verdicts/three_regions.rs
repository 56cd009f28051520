//! A cluster that follows the manual passes. Then one fault after the other is added.

use super::deployments::{documented_policy, pass_checklist, token_with};
use super::faults::{Shim, relay};
use super::*;
use holdfast_doubles::prometheus::PROMTOOL;
use holdfast_shim_layout::{calls, effect};
use holdfast_tests::{Member, Settings, are_installed, eventually, free_address};
use serde_json::json;
use std::sync::atomic::Ordering;

async fn make_leader(cluster: &Cluster, id: usize) {
    let root = cluster.root(id);
    eventually("the leadership", || async {
        root.post("sys/step-down", json!({ "node_id": id })).await;
        root.get("sys/health").await.status == 200
    })
    .await;
}

/// Works through the production checklist. An administrator's token takes the place of the root token.
async fn prepare_for_production(cluster: &mut Cluster) {
    make_leader(cluster, 1).await;
    let root = cluster.root(1);
    for (path, body) in [
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("auth/approle/role/app", json!({ "token_policies": "admin" })),
        ("sys/namespaces/team", json!({})),
        ("secret/data/a", json!({ "data": {} })),
    ] {
        root.write(path, body).await;
    }
    for (id, share) in (1..).zip(&cluster.keys.shares) {
        root.write("sys/ceremonies/prove", json!({ "key": share })).await;
        let add = format!("auto-unseal add own-{id} --addr {}", cluster.nodes[id - 1].api);
        assert_eq!(operator(cluster, &cluster.keys.root_token, &add).0, 0);
    }
    let ca = cluster.dir().join("certs/ca.pem");
    cluster.keys.root_token =
        pass_checklist(&cluster.nodes[0].api, &ca, &cluster.keys.root_token).await;
}

async fn documented_policy_is_necessary(cluster: &Cluster) {
    let policy = documented_policy();
    let rules = "voters,jobs,leases,game days,leases,recovery,root tokens,audit,automatic seals,key holders,backups";
    assert_eq!(policy.lines().count(), rules.split(',').count());
    for (line, rule) in policy.lines().zip(rules.split(',')) {
        let (code, report) =
            check(cluster, &token_with(&cluster.root(1), "check", &policy.replace(line, "")).await);
        let path = line.split(['"', '*']).nth(1).unwrap();
        assert!(has(&report, "not_checked", rule, path), "{line}: {report}");
        assert_eq!(code == 0, ["game days", "key holders"].contains(&rule), "{line}");
    }
}

fn assert_shows(cluster: &Cluster, command: &str, text: &str) {
    let ca = cluster.dir().join("certs/ca.pem");
    let (_, said) = holdfast(&cluster.nodes[0].api, &ca, &cluster.keys.root_token, command);
    assert!(said.contains(text), "{command}: {said}");
}

fn assert_can_stop(cluster: &Cluster, nodes: &str, expected: i32, text: &str) {
    let (code, said) =
        operator(cluster, &cluster.keys.root_token, &format!("members can-stop {nodes}"));
    assert!(code == expected && said.contains(text), "{nodes}: {code}: {said}");
}

async fn node_that_cannot_audit_leaves_the_load_balancer_and_returns(cluster: &Cluster) {
    let (sick, before) = (cluster.root(2), scrape(cluster).await);
    let file = cluster.nodes[1].data.join("audit/audit.log");
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    sick.get("secret/data/a").await.expect(503);
    sick.get("sys/health?standbyok=true").await.expect(474);
    assert_fires("HoldfastAuditFailing", &before, cluster).await;
    assert_fires("HoldfastErrorBudgetBurn", &before, cluster).await;
    assert_fires("HoldfastErrorBudgetLeak", &before, cluster).await;
    assert_fires("HoldfastWarning", &before, cluster).await;
    assert_rule_fails("audit", "Node 2 cannot write audit records", cluster).await;
    assert_shows(cluster, "dashboard", "audit failing");
    std::fs::remove_dir(&file).unwrap();
    eventually("a recovery without requests", || async {
        sick.get("sys/health?standbyok=true").await.status == 200
    })
    .await;
}

async fn sick_machine_is_reported(cluster: &Cluster, shim: &Shim) {
    let before = scrape(cluster).await;
    let write =
        async || cluster.root(1).post("secret/data/a", json!({ "data": {} })).await.expect(200);
    shim.shift_clock(3);
    assert_rule_fails("clocks", "The clock of node 3", cluster).await;
    assert_fires("HoldfastClockOff", &before, cluster).await;
    shim.break_disk(calls::SYNC, effect::DELAY, 270_000);
    write().await;
    cluster.root(3).get("secret/data/a").await.expect(200);
    shim.repair_disk();
    assert_fires("HoldfastDiskSlow", &before, cluster).await;
    assert_fires("HoldfastSlowFetches", &before, cluster).await;
}

async fn broken_link_is_reported(cluster: &Cluster, before: &[String]) {
    assert_rule_fails("nodes", "Nodes 2 and 3 cannot reach each other", cluster).await;
    assert_rule_fails("voters", "The failure tolerance is 0. Without node 1", cluster).await;
    assert_fires("HoldfastLinkBroken", before, cluster).await;
    assert_fires("HoldfastNoSpareNode", before, cluster).await;
    let state = &cluster.root(1).get("sys/storage/raft/autopilot/state").await.body["data"];
    assert!(state["healthy"] == false && state["failure_tolerance"] == 0, "{state}");
    let (_, table) = operator(cluster, &cluster.keys.root_token, "members");
    for line in ["Node 1 cannot be stopped", "Region north cannot", "Region west can be"] {
        assert!(table.contains(line), "{table}");
    }
    assert_shows(cluster, "dashboard", "Nodes 2 and 3 cannot reach each other");
    let fault = "write sys/gameday/faults kind=isolate nodes=1 duration=5s";
    assert_shows(cluster, fault, "the fault would stop writes");
}

async fn lost_nodes_are_reported(cluster: &mut Cluster) {
    let before = scrape(cluster).await;
    cluster.node(3).kill();
    std::fs::remove_dir_all(cluster.nodes[0].data.join("backups")).unwrap();
    // A new leader probes soon.
    make_leader(cluster, 2).await;
    for _ in 0..10 {
        cluster.root(1).put_secret("a", json!({})).await;
    }
    assert_fires("HoldfastNodeDown", &before, cluster).await;
    assert_fires("HoldfastNodeBehind", &before, cluster).await;
    // The last response of node 3 is still recent.
    assert_can_stop(cluster, "2", FOUND, "node 3 is unreachable");
    let report = assert_rule_fails("nodes", "Node 3 is unreachable", cluster).await;
    assert!(has(&report, "findings", "backups", "hourly cannot be read"), "{report}");
    for rule in ["clocks", "disks"] {
        assert!(has(&report, "not_checked", rule, "node 3"), "{report}");
    }
    assert_eq!(cluster.http(1).get("sys/ceremonies").await.body["unavailable_nodes"], json!([3]));
    assert_fires("HoldfastProbeFailing", &before, cluster).await;
    std::fs::remove_dir_all(&cluster.node(3).data).unwrap();
    cluster.start(3).await;
    assert_fires("HoldfastNodeQuarantined", &before, cluster).await;
    assert_fires("HoldfastNodeSealed", &before, cluster).await;
    assert_rule_fails("nodes", "Node 3 is quarantined", cluster).await;
    cluster.node(2).kill();
    assert_fires("HoldfastNoLeader", &before, cluster).await;
    cluster.node(1).kill();
    assert_fires("HoldfastUnreachable", &before, cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cluster_passes_until_a_fault_is_added() {
    if !are_installed(&[PROMTOOL]) {
        return;
    }
    let member = |region: &str| Member {
        region: region.to_owned(),
        listen: free_address(),
        advertised: free_address(),
    };
    let settings = Settings {
        binary: binary(),
        tls: true,
        log_level: "info",
        timing: "wan",
        home_region: String::new(),
        members: ["north", "south", "west"].map(member).into(),
    };
    let (dir, shim, is_cut) =
        (tempfile::tempdir().unwrap(), Shim::new(), relay(&settings.members).await);
    let mut cluster = Cluster::create(dir.path(), &settings).unwrap();
    cluster.node(3).variables = shim.variables();
    for id in 1..=3 {
        configure_seal(&cluster, id);
        configure(&cluster, id, "[gameday]\nallow_faults = true\n");
    }
    let mut cluster = cluster.made_ready().await;
    prepare_for_production(&mut cluster).await;
    let before = scrape(&cluster).await;
    documented_policy_is_necessary(&cluster).await;
    assert_can_stop(&cluster, "--region north", 0, "Node 1 can be stopped");
    assert_can_stop(&cluster, "1 9", 1, "node 9 is not a member");
    let mut alerts = firing("", &before, &scrape(&cluster).await);
    // These depend on the speed of the machine, and on its disk.
    alerts.retain(|name| !name.contains("Disk") && !name.contains("Probe"));
    assert!(alerts.is_empty(), "{alerts:?}");

    // It takes seconds to show.
    is_cut.store(true, Ordering::Relaxed);
    node_that_cannot_audit_leaves_the_load_balancer_and_returns(&cluster).await;
    sick_machine_is_reported(&cluster, &shim).await;
    broken_link_is_reported(&cluster, &before).await;
    is_cut.store(false, Ordering::Relaxed);
    lost_nodes_are_reported(&mut cluster).await;
}

#[tokio::test]
async fn differing_settings_and_a_stalled_disk_are_reported() {
    if !are_installed(&[PROMTOOL]) {
        return;
    }
    let (mut cluster, shim) = (Cluster::configured(3), Shim::new());
    for node in &cluster.nodes {
        let text = std::fs::read_to_string(&node.config).unwrap();
        std::fs::write(&node.config, text.replacen("region = \"test\"", "region = 'west'", 1))
            .unwrap();
    }
    cluster.node(3).variables = shim.variables();
    cluster.node(2).variables = vec![
        ("HOLDFAST_CLUSTER_HOME_REGION".into(), "west".into()),
        ("HOLDFAST_OUTBOUND_TENANT_UNIX_SOCKETS".into(), "true".into()),
    ];
    let cluster = cluster.made_ready().await;
    make_leader(&cluster, 1).await;
    assert_rule_fails("places", "2 of 3 voters are in region test", &cluster).await;
    assert_rule_fails("cluster settings", "tenant_unix_sockets: false (nodes: 1, 3)", &cluster)
        .await;
    assert_rule_fails("cluster settings", "differ in cluster.home_region", &cluster).await;
    let before = scrape(&cluster).await;
    shim.break_disk(calls::SYNC, effect::HANG, 0);
    cluster.root(1).put_secret("a", json!({})).await;
    assert_can_stop(&cluster, "2", FOUND, "node 3 has a stalled disk");
    // The stall counts for five more seconds, and requests to the node no longer wait.
    shim.repair_disk();
    assert_rule_fails("disks", "Node 3 has a stalled disk", &cluster).await;
    assert_fires("HoldfastDiskStalled", &before, &cluster).await;
}
