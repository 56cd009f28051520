//! The mounts of plugins through leader changes, seals, rekeys, restores and deletion.

use super::{PluginBed, assert_says, text, wait_for_exit};
use crate::releases::releases;
use holdfast_tests::{Cluster, Http, eventually};
use serde_json::{Value as Json, json};
use std::sync::atomic::{AtomicBool, Ordering};

#[tokio::test]
async fn step_downs_and_a_rekey_fail_no_request_of_many_clients() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let is_done = AtomicBool::new(false);
    let client = async |number: usize| {
        let (node, path) = (bed.cluster.root(number % 3 + 1), format!("p/kv/{number}"));
        for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            node.post(&path, json!({ "value": format!("{round}") })).await.expect(200);
            assert_eq!(node.data(&path).await["value"], format!("{round}"));
        }
    };
    let changes = async {
        for round in ["first", "second"] {
            let (leader, before) = (bed.cluster.leader().await, bed.root().data("p/echo").await);
            let node = bed.follower().await;
            let running = node.post("p/creds", json!({ "wait": round, "then": round }));
            let step_down = async {
                node.write("sys/step-down", json!({})).await;
                eventually("another leader", || async { bed.cluster.leader().await != leader })
                    .await;
            };
            bed.during(round, running, step_down).await.expect(200);
            wait_for_exit(&before).await;
            assert_eq!(node.data(&format!("p/kv/{round}")).await["value"], "late");
        }
        let node = bed.follower().await;
        bed.during("rekey", node.get("p/creds?wait=rekey"), crate::undo::rekey(&bed.cluster))
            .await
            .expect(200);
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(futures::future::join_all((0..32).map(client)), changes);
    bed.root().write("sys/leases/revoke-prefix/p", json!({})).await;
    assert_eq!(bed.count("account"), 0);
}

async fn read_when_served(node: &Http, path: &str) -> Json {
    eventually("the mount to serve", || async {
        node.try_send("GET", path, None).await.is_ok_and(|answer| answer.status == 200)
    })
    .await;
    node.data(path).await
}

#[tokio::test]
async fn process_of_a_deposed_leader_stores_nothing() {
    let Some(mut bed) = PluginBed::new(3).await else {
        return;
    };
    let (leader, node) = (bed.cluster.leader().await, bed.follower().await);
    let former = node.data("p/keep-writing").await;
    assert_eq!(read_when_served(&node, "p/kv/writer").await["value"], former["pid"].to_string());
    let late = node.post("p/creds", json!({ "wait": "paused", "then": "late" }));
    let late =
        bed.during("paused", late, async { bed.cluster.nodes[leader - 1].signal("STOP") }).await;
    assert_says(late, 503, "outcome of the write is unknown");
    read_when_served(&node, "p/echo").await;
    node.write("p/kv/writer", json!({ "value": "successor" })).await;
    bed.cluster.node(leader).signal("CONT");
    wait_for_exit(&former).await;
    for id in 1..=3 {
        assert_eq!(
            read_when_served(&bed.cluster.root(id), "p/kv/writer").await["value"],
            "successor"
        );
    }
    node.get("p/kv/late").await.expect(404);

    // Timers of plugins need no request.
    let (leader, started) = (bed.cluster.leader().await, bed.count("started"));
    bed.cluster.node(leader).kill();
    bed.wait_for("started", started + 1).await;
}

#[tokio::test]
async fn seal_and_restore_end_the_process_and_a_pause_starts_none() {
    let Some(mut bed) = PluginBed::new(1).await else {
        return;
    };
    let root = bed.root();
    root.write("p/kv/a", json!({ "value": "saved" })).await;
    let sealed = root.data("p/echo").await;
    root.write("sys/seal", json!({})).await;
    wait_for_exit(&sealed).await;
    bed.cluster.unseal(1).await;
    bed.register("auth", "door", &["-auth"]).await.expect(204);
    root.write("sys/auth/door", json!({ "type": "door" })).await;
    bed.cluster.back_up_continuously(json!({})).await.unwrap();
    let restored = root.data("p/echo").await;
    bed.run("operator snapshot save saved.snap");
    root.write("p/kv/a", json!({ "value": "later" })).await;
    bed.run("operator snapshot restore saved.snap --yes");
    wait_for_exit(&restored).await;
    let keys = bed.cluster.keys.clone();
    bed.cluster.unseal_restored(keys.clone()).await.unwrap();
    assert_eq!(bed.root().data("p/kv/a").await["value"], "saved");

    // The copy in another cluster would manage the same external system.
    let mut other = PluginBed::around(Cluster::configured(1)).unwrap();
    other.cluster.start(1).await;
    other.cluster.leader().await;
    let file = bed.cluster.dir().join("saved.snap").display().to_string();
    other.cluster.snapshot(&["restore", &file, "--yes"]).await.unwrap();
    other.cluster.unseal_restored(keys).await.unwrap();
    other.register("secret", "probe", &[]).await.expect(204);
    other.register("auth", "door", &["-auth"]).await.expect(204);
    let login = json!({ "response": { "Auth": { "policies": ["a"] } } });
    other.root().post("auth/door/login", login).await.expect(200);
    assert_says(other.root().get("p/kv/a").await, 503, "holdfast operator resume");
    assert_eq!(other.count("started"), 1, "only the auth plugin runs");
    other.root().write("sys/outbound/resume", json!({})).await;
    assert_eq!(other.root().data("p/kv/a").await["value"], "saved");
}

#[tokio::test]
async fn continuous_backup_brings_back_a_mount_with_its_records_and_leases() {
    let Some(mut bed) = PluginBed::around(Cluster::configured(1)) else {
        return;
    };
    let archive = bed.cluster.dir().join("archive");
    bed.cluster.share_snapshot_directory(&archive);
    bed.cluster = bed.cluster.made_ready().await;
    bed.cluster.back_up_continuously(json!({})).await.unwrap();
    // Only the log has all of this.
    bed.register("secret", "probe", &[]).await.expect(204);
    bed.mount("p").await;
    bed.root().write("p/kv/a", json!({ "value": "archived" })).await;
    let lease = bed.root().get("p/creds?ttl=1h").await.expect(200).body["lease_id"].take();
    let uuid = bed.root().data("p/echo").await["uuid"].take();
    bed.cluster.wait_for_archive(1).await.unwrap();
    bed.cluster.node(1).kill();

    let mut new = PluginBed::around(Cluster::configured(1)).unwrap();
    new.cluster.start(1).await;
    new.cluster.leader().await;
    let archive = archive.display().to_string();
    new.cluster.snapshot(&["restore", "--at=latest", "--yes", &archive]).await.unwrap();
    new.cluster.unseal_restored(bed.cluster.keys.clone()).await.unwrap();
    // Its plugins can change only its own directory.
    new.register("secret", "probe", &[]).await.expect(204);
    for file in std::fs::read_dir(bed.file("")).unwrap().flatten() {
        std::fs::rename(file.path(), new.file("").join(file.file_name())).unwrap();
    }
    assert_eq!(new.count("account"), 1);
    new.root().write("sys/outbound/resume", json!({})).await;
    assert_eq!(new.root().data("p/kv/a").await["value"], "archived");
    assert_eq!(new.root().data("p/echo").await["uuid"], uuid);
    new.root().write("sys/leases/revoke", json!({ "lease_id": lease })).await;
    new.wait_for("account", 0).await;
}

#[tokio::test]
async fn mount_is_disabled_undeleted_moved_and_restored_as_a_paused_copy() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let node = bed.follower().await;
    node.write("p/kv/a", json!({ "value": "saved" })).await;
    let original = node.data("p/echo").await;
    bed.run("operator snapshot save saved.snap");
    node.get("p/creds").await.expect(200);
    let disable = async { drop(node.delete("sys/mounts/p").await.expect(204)) };
    assert_says(
        bed.during("disabled", node.get("p/creds?wait=disabled"), disable).await,
        400,
        "was disabled",
    );
    bed.wait_for("account", 0).await;
    wait_for_exit(&original).await;
    bed.run("secrets undelete p");
    bed.run("secrets move p q");
    assert_eq!(node.data("q/kv/a").await["value"], "saved");

    node.write("sys/namespaces/team", json!({})).await;
    let mut restore = bed.cluster.cli(1);
    restore.args([
        "operator",
        "snapshot",
        "restore",
        "saved.snap",
        "--mount",
        "p",
        "--to",
        "team/p",
        "--yes",
    ]);
    let refused =
        holdfast_tests::printed(&restore.current_dir(bed.cluster.dir()).output().unwrap());
    assert!(refused.contains("must be in the root namespace"), "{refused}");
    let started = bed.count("started");
    bed.run("operator snapshot restore saved.snap --mount p --to copy --yes");
    assert_says(node.get("copy/kv/a").await, 400, "operator resume --mount copy");
    assert_eq!(bed.count("started"), started);
    bed.run("operator resume --mount copy --force --yes");
    assert_eq!(node.data("copy/kv/a").await["value"], "saved");
    assert_eq!(node.data("copy/echo").await["uuid"], original["uuid"]);

    // The purge waits for a process that still writes.
    node.write("sys/cluster/settings", json!({ "deleted_mount_retention": 0 })).await;
    let writer = node.data("copy/keep-writing").await;
    for path in ["copy", "q"] {
        node.delete(&format!("sys/mounts/{path}")).await;
    }
    wait_for_exit(&writer).await;
    assert!(!bed.run("plugin deregister secret probe").contains("cannot serve"));
}

/// Adds the mount of a plugin to the fixture of a format, with a value and a lease.
pub(crate) async fn record(bed: &PluginBed) {
    bed.register("secret", "probe", &["-version=v1.0.0"]).await.expect(204);
    let mount = json!({ "type": "probe", "config": { "max_lease_ttl": "400000h" } });
    bed.root().write("sys/mounts/probe", mount).await;
    bed.root().write("probe/kv/a/b", json!({ "value": "recorded" })).await;
    bed.root().get("probe/creds?ttl=400000h").await.expect(200);
}

#[tokio::test]
async fn recorded_mount_serves_with_a_rebuilt_plugin() {
    let Some(mut bed) = PluginBed::around(Cluster::configured(1)) else {
        return;
    };
    bed.cluster = crate::formats::open_in(bed.cluster, &releases().join("format-23")).await;
    bed.register("secret", "probe", &["-version=v1.0.0"]).await.expect(204);
    let root = bed.root();
    assert_eq!(root.data("probe/kv/a/b").await["value"], "recorded");
    let leases = root.list("sys/leases/lookup/probe/creds").await.expect(200).body;
    let lease = format!("probe/creds/{}", text(&leases["data"]["keys"][0]));
    let renewed = root.post("sys/leases/renew", json!({ "lease_id": lease })).await;
    // The plugin has understood the lease, and has lowered its maximum TTL.
    assert!(
        renewed.text.contains("past the max TTL") || renewed.body["data"]["renewals"] == "+",
        "{}",
        renewed.text
    );
}

#[tokio::test]
async fn reports_say_that_they_cannot_examine_a_plugin() {
    let Some(bed) = PluginBed::new(1).await else {
        return;
    };
    let root = bed.root();
    let token = root.token_with_policy("reader", r#"path "p/*" { capabilities = ["read"] }"#).await;
    root.with_token(&token).get("p/creds").await.expect(200);
    bed.register("auth", "door", &["-auth"]).await.expect(204);
    bed.run("auth enable door");
    let accessor = root.with_token(&token).data("auth/token/lookup-self").await["accessor"].take();
    for (arguments, words) in [
        (&["access", "p/creds"][..], "auth/door/ has a type whose roles cannot be examined"),
        (&["incident", "revoke", "--accessor", text(&accessor), "--yes"], "cannot be examined: p/"),
    ] {
        let said = holdfast_tests::printed(&bed.cluster.run(arguments));
        assert!(said.contains(words), "{said}");
    }
    bed.wait_for("account", 0).await;
}
