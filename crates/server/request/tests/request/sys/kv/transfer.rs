//! Moves and copies of KV secrets.

use holdfast_contract::{News, Refusal};
use holdfast_fixture::{
    HOUR_MS, TestCluster, Write, expect_not_found, expect_ok, expect_refusal, expect_text,
};
use serde_json::{Value as Json, json};
use std::time::Duration;
use tokio::time::timeout;

const MOVE: &str = "sys/kv/move";
const COPY: &str = "sys/kv/copy";

fn paths(from: &str, to: &str) -> Json {
    json!({ "from": from, "to": to })
}

fn with(mut body: Json, flag: &str) -> Json {
    body[flag] = true.into();
    body
}

pub(super) async fn put(cluster: &TestCluster, path: &str, value: impl Into<Json>) {
    let value: Json = value.into();
    cluster.post(path, json!({ "data": { "v": value } })).await;
}

pub(super) async fn value(cluster: &TestCluster, path: &str) -> Json {
    cluster.data(path).await["data"]["v"].clone()
}

/// Mounts `one` and `two`. `one/a` has the versions 2 (destroyed), 3 (deleted), 4 and 5.
pub(super) async fn with_history() -> TestCluster {
    let cluster = TestCluster::with_kv2("one").await;
    cluster.mount("two", "2").await;
    let settings = json!({ "max_versions": 4, "custom_metadata": { "owner": "ops" } });
    cluster.post("one/metadata/a", settings).await;
    for number in 1..=5 {
        put(&cluster, "one/data/a", number).await;
    }
    for (path, number) in [("one/destroy/a", 2), ("one/delete/a", 3)] {
        cluster.post(path, json!({ "versions": [number] })).await;
    }
    let settings = json!({ "cas_required": true, "delete_version_after": "720h" });
    cluster.post("one/metadata/a", settings).await;
    cluster
}

#[tokio::test]
async fn move_keeps_the_history_and_leaves_nothing() {
    let cluster = with_history().await;
    cluster.data("one/data/a").await;
    cluster.node.0.write_read_times().await.unwrap();
    let before = cluster.data("one/metadata/a").await;
    assert!(before["last_read_time"].is_string());
    let records = cluster.records();
    // A secret and a folder can have the same name.
    for (from, to) in [("one/a", "one/a/b"), ("one/a/b", "two/<b> ?#%")] {
        let proposals = cluster.replica.proposals();
        let reply = cluster.post(MOVE, paths(from, to)).await;
        assert_eq!(cluster.replica.proposals(), proposals + 1);
        assert!(reply.warnings.is_empty(), "{:?}", reply.warnings);
        let expected =
            json!({ "from": from, "to": to, "status": "moved", "versions": 4, "dry_run": false });
        assert_eq!(Json::from(reply.data.unwrap()), expected);
        expect_not_found(cluster.write(MOVE, paths(from, to)).await);
    }
    cluster.post(MOVE, paths("two/<b> ?#%", "two/b")).await;
    assert_eq!(cluster.records(), records);
    assert_eq!(cluster.data("two/metadata/b").await, before);
    expect_not_found(cluster.list("one/metadata").await);
    assert_eq!(value(&cluster, "two/data/b?version=4").await, 4);
    expect_refusal(cluster.read("two/data/b?version=3").await);
    let deleted = json!({ "versions": [2, 3] });
    cluster.post("two/undelete/b", deleted).await;
    assert_eq!(value(&cluster, "two/data/b?version=3").await, 3);
    expect_refusal(cluster.read("two/data/b?version=2").await);
    let next = json!({ "data": {}, "options": { "cas": 5 } });
    let written = cluster.post("two/data/b", next).await;
    assert_eq!(written.data.unwrap()["version"], 6);
    assert_eq!(cluster.data("two/metadata/b").await["oldest_version"], 3);
}

#[tokio::test]
async fn copy_can_be_repeated_but_nothing_is_overwritten() {
    let cluster = with_history().await;
    let (records, both) = (cluster.records(), || paths("one/a", "two/a"));
    for route in [MOVE, COPY] {
        let reply = cluster.post(route, with(both(), "dry_run")).await;
        assert_eq!(reply.data.unwrap()["dry_run"], true);
    }
    expect_text(cluster.write(MOVE, with(both(), "dry-run")).await, "unknown field");
    assert_eq!(cluster.records(), records);
    for status in ["copied", "unchanged"] {
        assert_eq!(cluster.post_data(COPY, both()).await["status"], status);
    }
    let copy = cluster.data("two/metadata/a").await;
    assert_eq!(copy, cluster.data("one/metadata/a").await);
    expect_text(cluster.write(MOVE, both()).await, "exists");
    // The answer would confirm a guess of what the destination contains.
    let blind = r#"
        path "one/*" { capabilities = ["read", "update"] }
        path "two/*" { capabilities = ["create", "update"] }"#;
    let blind = cluster.token_with(blind).await;
    expect_text(cluster.node.write(&blind, COPY, both()).await, "exists");
    expect_ok(cluster.delete("two/data/a").await);
    expect_text(cluster.write(COPY, both()).await, "exists");
    let deep = format!("two{}", "/a".repeat(63));
    for (from, to, text) in [
        ("one/a", "/one/a", "the secret itself"),
        ("one/a/", "two/b", "\"from\": is a folder"),
        ("one/a", "two", "\"to\": is a folder"),
        ("one/a", "two/../one/b", "relative segment"),
        ("one/a", "cubbyhole/a", "not in a KV engine"),
        ("none/a", "two/b", "not in a KV engine"),
        ("one/a", deep.as_str(), "64 segments"),
    ] {
        expect_text(cluster.write(MOVE, paths(from, to)).await, text);
    }
    assert_eq!(value(&cluster, "one/data/a").await, 5);
}

#[tokio::test]
async fn query_that_would_be_ignored_is_refused() {
    let cluster = with_history().await;
    let (records, both) = (cluster.records(), || paths("one/a", "two/a"));
    for route in [MOVE, COPY] {
        for (query, text) in
            [("dry-run=true", "unknown query parameter"), ("dry_run=", "needs a value")]
        {
            expect_text(cluster.write(&format!("{route}?{query}"), both()).await, text);
        }
        let path = format!("{route}?dry_run=true");
        let mut real = both();
        real["dry_run"] = false.into();
        expect_text(cluster.write(&path, real).await, "send it once");
        assert_eq!(cluster.post_data(&path, both()).await["dry_run"], true);
    }
    assert_eq!(cluster.records(), records);
}

#[tokio::test]
async fn each_right_is_needed() {
    let cluster = with_history().await;
    let rules = [
        ("one/data/a", "read", "the source needs \"read\""),
        ("one/metadata/a", "read", "the source needs \"read\""),
        ("one/metadata/a", "delete", "a move needs \"delete\""),
        ("one/undelete/a", "update", "deleted versions"),
        ("two/data/a", "create", "needs \"create\""),
        ("two/metadata/a", "update", "custom metadata"),
    ];
    let mut names = Vec::new();
    for (at, (path, capability, _)) in rules.iter().enumerate() {
        let name = format!("rule-{at}");
        let text = format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}");
        cluster.policy(&name, &text).await;
        names.push(name);
    }
    let (node, both) = (&cluster.node, || paths("one/a", "two/a"));
    for (at, (_, capability, text)) in rules.iter().enumerate() {
        let mut others = names.clone();
        others.remove(at);
        let token = cluster.token_on(node, json!({ "policies": others })).await;
        expect_text(node.write(&token, MOVE, both()).await, text);
        let copy = node.write(&token, COPY, with(both(), "dry_run")).await;
        assert_eq!(copy.is_ok(), *capability == "delete", "{text}");
        // The deleted version stays behind.
        let current = with(with(both(), "dry_run"), "without_history");
        let current = node.write(&token, MOVE, current).await;
        assert_eq!(current.is_ok(), *text == "deleted versions", "{text}");
    }
    // Without rights, neither mounts nor secrets can be told from missing ones.
    let stranger = cluster.token_with(r#"path "kv/x" { policy = "read" }"#).await;
    for from in ["one/a", "one/none", "none/a"] {
        let refused = node.write(&stranger, COPY, paths(from, "kv/b")).await;
        expect_text(refused, "a policy must allow access");
    }
    let token = cluster.token_on(node, json!({ "policies": names })).await;
    node.post(&token, MOVE, both()).await;
}

#[tokio::test]
async fn restrictions_of_policies_apply() {
    let cluster = with_history().await;
    cluster.post("kv/flat", json!({ "admin": "yes" })).await;
    let approval = r#"control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }"#;
    let (code, demands) = (r#"mfa_methods = ["phone"]"#, "an MFA code, an approval");
    let constraints = "parameter constraints";
    let all = r#"capabilities = ["create", "read", "update", "delete"]"#;
    let refused = async |from: &str, to: &str, rule: String, text: &str| {
        let token = cluster.token_with(&format!("path \"*\" {{ {all} }}\n{rule}")).await;
        expect_text(cluster.node.write(&token, MOVE, paths(from, to)).await, text);
    };
    for (path, restriction, text) in [
        ("one/data/a", approval, demands),
        ("one/metadata/a", approval, demands),
        ("one/undelete/a", code, demands),
        ("two/data/a", code, demands),
        ("sys/kv/move", approval, demands),
        ("sys/*", code, demands),
        ("sys/kv/*", r#"denied_parameters = { "to" = [] }"#, demands),
        ("one/data/a", r#"min_wrapping_ttl = "1m""#, demands),
        ("two/data/a", r#"required_parameters = ["data.reason"]"#, constraints),
        (
            "two/metadata/a",
            r#"allowed_parameters = { "*" = [], "max_versions" = [10] }"#,
            constraints,
        ),
        ("one/undelete/a", r#"denied_parameters = { "versions" = [3] }"#, constraints),
    ] {
        let rule = format!("path \"{path}\" {{\n{all}\n{restriction}\n}}");
        refused("one/a", "two/a", rule, text).await;
    }
    for path in ["one/data/a", "one/data/A", "two/data/*", "sys/kv/move"] {
        let rule = format!("path \"{path}\" {{ capabilities = [\"deny\"] }}");
        refused("one/a", "two/a", rule, "permission denied").await;
    }
    let rule = format!("path \"kv/new\" {{\n{all}\ndenied_parameters = {{ \"admin\" = [] }}\n}}");
    refused("kv/flat", "kv/new", rule, constraints).await;
    expect_not_found(cluster.read("two/metadata/a").await);
}

#[tokio::test]
async fn versions_of_kv_are_converted_but_never_dropped_in_silence() {
    let cluster = with_history().await;
    let exact: Json = serde_json::from_str(r#"{ "v": 1.10, "path": "x" }"#).unwrap();
    cluster.post("kv/flat", exact.clone()).await;
    cluster.post(MOVE, paths("kv/flat", "kv/renamed")).await;
    assert_eq!(Json::from(cluster.data("kv/renamed").await), exact);
    for status in ["copied", "unchanged"] {
        let reply = cluster.post(COPY, paths("kv/renamed", "two/flat")).await;
        assert_eq!(reply.data.unwrap()["status"], status);
    }
    let first = cluster.data("two/data/flat?version=1").await;
    assert_eq!(first["data"], exact);

    let down = || paths("one/a", "kv/a");
    expect_text(cluster.write(MOVE, down()).await, "without_history");
    let current = with(paths("one/a", "two/a"), "without_history");
    cluster.post(COPY, current).await;
    let shown = cluster.data("two/metadata/a").await;
    let numbers: Vec<&String> = shown["versions"].as_object().unwrap().keys().collect();
    assert_eq!(numbers, ["5"]);
    assert_eq!(shown["custom_metadata"]["owner"], "ops");
    expect_ok(cluster.delete("two/data/a").await);
    let deleted = with(paths("two/a", "kv/a"), "without_history");
    expect_text(cluster.write(MOVE, deleted).await, "no current value");
    let records = cluster.records();
    cluster.post(MOVE, with(down(), "without_history")).await;
    assert_eq!(cluster.data("kv/a").await["v"], 5);
    // One value has replaced the metadata and three values.
    assert_eq!(cluster.records(), records - 3);
}

#[tokio::test]
async fn move_without_history_does_not_erase_the_last_readable_value() {
    let cluster = with_history().await;
    for path in ["one/delete/a", "one/destroy/a"] {
        cluster.post(path, json!({ "versions": [5] })).await;
        let body = with(paths("one/a", "two/a"), "without_history");
        expect_text(cluster.write(MOVE, body).await, "would erase the older");
    }
    cluster.post(MOVE, paths("one/a", "two/a")).await;
    assert_eq!(value(&cluster, "two/data/a?version=4").await, 4);
}

#[tokio::test]
async fn subscribers_see_both_paths_also_of_an_upgraded_secret() {
    let cluster = TestCluster::open().await;
    cluster.post("kv/old", json!({ "v": 1 })).await;
    let upgrade = json!({ "options": { "version": "2" } });
    cluster.post("sys/mounts/kv/tune", upgrade).await;
    let before = cluster.data("kv/metadata/old").await;
    let subscribed = cluster.read("sys/events/subscribe/kv*?json=true").await;
    let mut stream = expect_ok(subscribed).notices.unwrap();
    cluster.post(MOVE, paths("kv/old", "kv/new")).await;
    assert_eq!(cluster.data("kv/metadata/new").await, before);
    assert_eq!(value(&cluster, "kv/data/new").await, 1);
    expect_not_found(cluster.read("kv/data/old").await);
    let mut events = Vec::new();
    while events.len() < 2 {
        let notice = timeout(Duration::from_secs(20), stream.next()).await;
        if let News::Event(event) = notice.unwrap().unwrap().news {
            events.push(format!("{} {}", event.event_type, event.change.path));
        }
    }
    events.sort();
    let expected = ["kv-v2/data-write kv/data/new", "kv-v2/metadata-delete kv/metadata/old"];
    assert_eq!(events, expected);
}

#[tokio::test]
async fn settings_of_the_new_mount_apply_from_the_move() {
    let cluster = TestCluster::open_at(HOUR_MS).await;
    cluster.mount("one", "2").await;
    cluster.mount("two", "2").await;
    let config = json!({ "max_versions": 2, "cas_required": true, "delete_version_after": "2h" });
    cluster.post("two/config", config).await;
    for number in 1..=3 {
        put(&cluster, "one/data/a", number).await;
    }
    cluster.set_time_ms(10 * HOUR_MS).await;
    let warnings = cluster.post(MOVE, paths("one/a", "two/a")).await.warnings;
    assert!(warnings[0].contains("max_versions is 2"), "{warnings:?}");
    assert!(warnings[1].contains("delete_version_after"), "{warnings:?}");
    cluster.set_time_ms(11 * HOUR_MS).await;
    assert_eq!(value(&cluster, "two/data/a?version=1").await, 1);
    cluster.set_time_ms(13 * HOUR_MS).await;
    let expired = expect_refusal(cluster.read("two/data/a").await);
    assert!(matches!(expired, Refusal::Gone(_)), "{expired}");
}

#[tokio::test]
async fn concurrent_writes_are_not_lost() {
    let cluster = TestCluster::with_kv2("one").await;
    let write_first = |path: &'static str| {
        let body = json!({ "data": { "v": "raced" } });
        cluster.meanwhile(path, body);
    };
    put(&cluster, "one/data/a", "first").await;
    write_first("one/data/a");
    cluster.post(MOVE, paths("one/a", "one/b")).await;
    assert_eq!(value(&cluster, "one/data/b?version=1").await, "first");
    assert_eq!(value(&cluster, "one/data/b").await, "raced");
    expect_not_found(cluster.read("one/metadata/a").await);

    put(&cluster, "one/data/a", "second").await;
    for (path, to) in [("one/data/c", "one/c"), ("kv/c", "kv/c")] {
        write_first(path);
        let body = with(paths("one/a", to), "without_history");
        expect_text(cluster.write(MOVE, body).await, "exists");
        assert_eq!(value(&cluster, path).await, "raced");
    }
    assert_eq!(value(&cluster, "one/data/a").await, "second");
}

#[tokio::test]
async fn history_beyond_one_transaction_is_refused_as_a_whole() {
    let cluster = TestCluster::with_kv2("one").await;
    for _ in 0..6 {
        put(&cluster, "one/data/a", "x".repeat(1_000_000)).await;
    }
    let (records, both) = (cluster.records(), || paths("one/a", "one/b"));
    expect_text(cluster.write(MOVE, both()).await, "one transaction");
    assert_eq!(cluster.records(), records);
    let oldest = json!({ "versions": [1] });
    cluster.post("one/destroy/a", oldest).await;
    cluster.post(MOVE, both()).await;
    assert_eq!(cluster.data("one/metadata/b").await["current_version"], 6);
}

#[tokio::test]
async fn rotated_secret_stays_where_it_is() {
    let cluster = TestCluster::with_kv2("one").await;
    put(&cluster, "one/data/a", "old").await;
    let rule =
        json!({ "key": "v", "webhook_url": "http://127.0.0.1:1/", "rotation_period": "10h" });
    cluster.post("one/rotation/a", rule).await;
    let both = || paths("one/a", "one/b");
    expect_text(cluster.write(MOVE, both()).await, "delete its rotation");
    let copied = cluster.post(COPY, paths("one/a", "one/c")).await;
    assert!(copied.warnings[0].contains("rotation is not copied"));
    expect_not_found(cluster.read("one/rotation/c").await);
    expect_ok(cluster.delete("one/rotation/a").await);
    cluster.post(MOVE, both()).await;
}

#[tokio::test]
async fn secret_stays_in_its_namespace() {
    let cluster = TestCluster::with_namespace("team").await;
    let node = &cluster.node;
    cluster.post("team/sys/mounts/kv", json!({ "type": "kv" })).await;
    cluster.post("team/kv/a", json!({ "v": "team" })).await;
    cluster.post("kv/a", json!({ "v": "root" })).await;
    for body in [paths("team/kv/a", "kv/b"), paths("kv/a", "team/kv/b")] {
        expect_text(cluster.write(MOVE, body).await, "of this namespace");
    }
    for (rule, is_allowed) in [("kv/*", false), ("team/kv/*", true)] {
        let token = cluster.token_with(&format!("path \"{rule}\" {{ policy = \"write\" }}")).await;
        let moved = node.call_in("team", &token, Write, MOVE, paths("kv/a", "kv/b"));
        assert_eq!(moved.await.is_ok(), is_allowed, "{rule}");
    }
    assert_eq!(cluster.data("team/kv/b").await["v"], "team");
    assert_eq!(cluster.data("kv/a").await["v"], "root");
}

#[tokio::test]
async fn full_disks_stop_copies_but_not_moves() {
    let cluster = with_history().await;
    cluster.replica.set_full_disk(true);
    let both = || paths("one/a", "two/a");
    expect_text(cluster.write(COPY, both()).await, "disks are full");
    cluster.post(MOVE, both()).await;
}

#[tokio::test]
async fn audit_record_has_both_paths_and_no_value() {
    let cluster = TestCluster::open().await;
    let dir = tempfile::tempdir().unwrap();
    let (node, root) = (cluster.node_in(&dir).await, &cluster.root);
    cluster.post("kv/a", json!({ "v": "c4n4ry" })).await;
    let device = json!({ "type": "file", "options": { "file_path": "audit.log" } });
    node.post(root, "sys/audit/file", device).await;
    // The handler prefers the body, so the record must too.
    let route = format!("{MOVE}?from=kv/other");
    node.post(root, &route, paths("kv/a", "kv/b")).await;
    let log = std::fs::read_to_string(dir.path().join("audit.log")).unwrap();
    assert!(!log.contains("c4n4ry"));
    let moves: Vec<Json> = log
        .lines()
        .map(|line| serde_json::from_str::<Json>(line).unwrap())
        .filter(|record| record["request"]["path"] == MOVE)
        .map(|record| record["request"]["data"].clone())
        .collect();
    assert_eq!(moves, [paths("kv/a", "kv/b"), paths("kv/a", "kv/b")]);
}

#[tokio::test]
async fn transfer_takes_no_version_that_the_caller_may_not_read() {
    let cluster = with_history().await;
    for (constraint, is_allowed) in [
        ("denied_parameters = { version = [] }", false),
        ("denied_parameters = { version = [3] }", false),
        ("allowed_parameters = { version = [4, 5] }", false),
        ("allowed_parameters = { version = [3, 4] }", true),
    ] {
        let policy = format!(
            r#"path "*" {{ policy = "write" }} path "one/data/a" {{ policy = "read" {constraint} }}"#
        );
        let token = cluster.token_with(&policy).await;
        for route in [COPY, MOVE] {
            let body = with(paths("one/a", "two/b"), "dry_run");
            let whole = cluster.node.write(&token, route, body.clone()).await;
            if is_allowed {
                expect_ok(whole);
            } else {
                expect_text(whole, "parameter constraints");
            }
            cluster.node.post(&token, route, with(body, "without_history")).await;
        }
    }
}
