//! Tests of `sys/cluster/settings`.

use holdfast_fixture::members::cluster;
use holdfast_fixture::snapshots::Saved;
use holdfast_fixture::{TestCluster, expect_denied, expect_refusal, expect_text, set_format};
use holdfast_membership::settings::SettingsRevision;
use serde_json::json;

const PATH: &str = "sys/cluster/settings";

#[tokio::test]
async fn write_needs_sudo_and_changes_only_its_fields() {
    let cluster = cluster().await;
    let policy = format!(r#"path "{PATH}" {{ capabilities = ["create", "update"] }}"#);
    let token = cluster.token_with(&policy).await;
    let first = json!({ "tls_names": "a.example", "read_leases": true });
    expect_denied(cluster.node.write(&token, PATH, first.clone()).await);
    cluster.post(PATH, first).await;
    let second = json!({ "display_name": "Zürich 2", "unset": "read_leases" });
    cluster.post(PATH, second).await;
    let read = cluster.data(PATH).await;
    assert_eq!(read["tls_names"], json!(["a.example"]));
    assert!(!read.contains_key("read_leases"));
    assert_eq!(read["display_name"], "Zürich 2");
    assert_eq!(cluster.post(PATH, json!(read)).await.data, Some(read));
}

#[tokio::test]
async fn invalid_setting_is_refused_by_name() {
    let cluster = cluster().await;
    for (field, value) in [
        ("display_name", json!("a\u{202e}b")),
        ("tls_names", json!("node-2.tests")),
        ("proxy_protocol_authorized_addrs", json!("lb.example")),
        ("x_forwarded_for_authorized_addrs", json!("::ffff:0:0/96")),
        ("proxy_protocol_behavior", json!("use_always")),
        ("read_lease_holders", json!([-1])),
        ("read_lease_regions", json!(vec!["a"; 65])),
        ("unset", json!("timing")),
    ] {
        let refusal = expect_refusal(cluster.write(PATH, json!({ field: value })).await);
        assert!(refusal.to_string().contains(field), "{field}: {refusal}");
    }
    let lockout = json!({ "proxy_protocol_behavior": "deny_unauthorized" });
    expect_text(cluster.write(PATH, lockout).await, "must list the proxies");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_ignores_the_snapshots_settings_and_keeps_the_latest_copy() {
    let (cluster, none) = (TestCluster::open().await, SettingsRevision::default());
    let trust = |proxy| json!({ "proxy_protocol_authorized_addrs": proxy });
    cluster.post(PATH, trust("10.0.0.1")).await;
    let saved = Saved::of(&cluster).await;
    cluster.post(PATH, trust("10.0.0.2")).await;
    let latest = cluster.node.0.cluster_settings(&none).await.unwrap();
    assert_eq!(latest.number, 2);

    let token = saved.restore(&cluster).await;
    let follow = async |copy| saved.node.0.cluster_settings(copy).await.unwrap();
    assert_eq!(follow(&none).await, none, "as on the node of a new cluster");
    assert_eq!(follow(&latest).await, latest);
    assert_eq!(follow(&none).await, latest);

    saved.node.post(&token, PATH, trust("10.0.0.3")).await;
    let later = SettingsRevision {
        holder_address: Some("https://holders.example".to_owned()),
        number: 9,
        ..latest.clone()
    };
    let kept = follow(&later).await.settings;
    assert_eq!(kept.proxy_protocol_authorized_addrs, ["10.0.0.3/32"]);
}

#[tokio::test]
async fn create_update_switch_is_refused_until_all_nodes_are_upgraded() {
    let cluster = TestCluster::open().await;
    let switch = |on| json!({ "vault_create_update": on });
    let status = async || cluster.data("sys/migration").await["create_update"].take();
    cluster.post(PATH, switch(false)).await;
    set_format(&cluster, 12).await;
    assert_eq!(status().await["can_switch"], false);
    expect_text(cluster.write(PATH, switch(true)).await, "upgrade");
    set_format(&cluster, 13).await;
    assert_eq!(status().await["can_switch"], true);
    assert_eq!(status().await["as_vault"], false);
    cluster.post(PATH, switch(true)).await;
    assert_eq!(status().await["as_vault"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn create_update_switch_lists_its_effects_and_is_restored_with_the_policies() {
    let cluster = TestCluster::open().await;
    assert_eq!(cluster.data(PATH).await["vault_create_update"], true);
    let switch = |on| cluster.post(PATH, json!({ "vault_create_update": on }));
    switch(false).await;
    cluster.post("sys/namespaces/team", json!({})).await;
    cluster.post("team/sys/mounts/ca", json!({ "type": "pki" })).await;
    let guarded = r#"path "ca/roles/{{identity.entity.name}}" {
        capabilities = ["create", "update"]
        control_group = { factor "a" { controlled_capabilities = ["create"] identity { group_names = ["a"] approvals = 1 } } }
    }"#;
    cluster.post("team/sys/policy/guarded", json!({ "policy": guarded })).await;
    let policy = r#"path "team/+/roles/w*" { capabilities = ["update"] }
        path "identity/oidc/scope/*" { capabilities = ["update"] }
        path "team/ca/issue/*" { capabilities = ["update"] }
        path "identity/*" { capabilities = ["create", "update"] }"#;
    let token = cluster.token_with(policy).await;
    let status = &cluster.data("sys/migration").await["create_update"];
    let affected: Vec<_> = status["affected"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| [&it["namespace"], &it["route"], &it["effect"]])
        .collect();
    let expected = [
        ["", "identity/oidc/scope/{name}", "narrower"],
        ["", "team/ca/roles/{name}", "wider"],
        ["team/", "ca/roles/{name}", "approval_bypassed"],
    ];
    assert_eq!(affected, expected);
    assert_eq!(status["complete"], true);

    let saved = Saved::of(&cluster).await;
    for (on, allowed, denied) in [
        (false, "identity/oidc/scope/a", "team/ca/roles/web"),
        (true, "team/ca/roles/web", "identity/oidc/scope/b"),
    ] {
        switch(on).await;
        cluster.node.post(&token, allowed, json!({})).await;
        expect_text(cluster.node.write(&token, denied, json!({})).await, "vault_create_update");
    }
    let root = saved.restore(&cluster).await;
    assert_eq!(&saved.node.data(&root, "sys/migration").await["create_update"], status);
}
