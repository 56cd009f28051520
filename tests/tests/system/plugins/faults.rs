//! Plugins that cannot start, crash, hang, or return what they must not.

use super::{PluginBed, assert_says, checksum, programs, wait_for_exit};
use holdfast_tests::{Http, eventually, printed, until};
use serde_json::json;
use std::fs;
use std::time::Duration;

#[tokio::test]
async fn program_that_cannot_serve_is_refused_by_name() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let (leader, node) = (bed.cluster.leader().await, bed.follower().await);
    let folder = bed.cluster.dir().join(format!("plugins{leader}"));
    let database = programs().unwrap().join("database");
    fs::copy(&database, folder.join("database")).unwrap();
    for (command, sha256, why) in [
        ("missing", bed.sha256.clone(), "every node needs the file"),
        ("backend", "0".repeat(64), "checksums did not match"),
        ("database", checksum(&database), "a plugin of another type"),
        ("backend -auth", bed.sha256.clone(), "its type is `auth`, not `secret`"),
        ("backend -old-sdk", bed.sha256.clone(), "rebuild it"),
    ] {
        let body = json!({ "command": command, "sha256": sha256 });
        let refused = node.post("sys/plugins/catalog/secret/bad", body).await;
        assert!(
            refused
                .text
                .contains(&format!("node {leader}, the leader, cannot start the plugin bad")),
            "{}",
            refused.text
        );
        assert_says(refused, 400, why);
    }
    for name in ["kv", "userpass", "system", "plugin", "kv-v2"] {
        assert_says(bed.register("secret", name, &[]).await, 400, "built-in");
    }
    assert_says(
        node.post("sys/auth/a", json!({ "type": "probe" })).await,
        400,
        "of the type `secret`",
    );

    node.write("sys/namespaces/team", json!({})).await;
    let tenant = node.with_header("X-Vault-Namespace", "team");
    assert_says(
        tenant.post("sys/mounts/p", json!({ "type": "probe" })).await,
        400,
        "root namespace",
    );
    assert!(!tenant.get("sys/plugins/catalog").await.expect(200).text.contains("probe"));

    // The running process has its own copy of the file, until it ends.
    let before = node.data("p/echo").await;
    fs::rename(folder.join("backend"), folder.join("moved")).unwrap();
    assert_says(
        node.post("sys/plugins/reload/secret/probe", json!({})).await,
        502,
        "every node needs",
    );
    assert_eq!(node.data("p/echo").await["pid"], before["pid"]);
    node.get("p/crash").await.expect(503);
    assert_says(node.get("p/echo").await, 502, "every node needs");
    assert!(!node.with_token("").get("p/open/a").await.expect(502).text.contains("plugins"));
    fs::rename(folder.join("moved"), folder.join("backend")).unwrap();
    eventually("the mount to serve", || async { node.get("p/echo").await.status == 200 }).await;
}

#[tokio::test]
async fn plugin_cannot_reach_the_files_or_the_process_of_its_node() {
    let Some(bed) = PluginBed::new(1).await else {
        return;
    };
    let (root, node) = (bed.root(), &bed.cluster.nodes[0]);
    bed.mount("other").await;
    let other = root.data("other/echo").await["pid"].take();
    let own = [node.config.clone(), bed.cluster.dir().join("certs/ca.key"), node.data.clone()];
    let processes =
        [format!("/proc/{}/environ", node.pid()).into(), format!("/proc/{other}/mem").into()];
    for name in own.into_iter().chain(processes) {
        assert_says(
            root.post("p/read-file", json!({ "name": name })).await,
            500,
            "permission denied",
        );
    }
    root.write("p/read-file", json!({ "name": "/etc/hosts" })).await;
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let kernel: Vec<u32> = release.split(['.', '-']).take(2).flat_map(str::parse).collect();
    root.post("p/signal-node", json!({})).await.expect(if kernel >= vec![6, 12] {
        500
    } else {
        204
    });
    let sockets = fs::read_dir(format!("/proc/{other}/cwd")).unwrap().flatten();
    assert_eq!(sockets.map(|file| file.file_name()).collect::<Vec<_>>(), ["node"]);
}

#[tokio::test]
async fn plugin_that_crashes_floods_or_hangs_costs_only_its_mount() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let node = bed.follower().await;
    bed.mount("other").await;
    let lease = json!({ "lease_id": node.get("other/creds?ttl=1h").await.body["lease_id"] });
    let others_serve = async || {
        node.write("other/kv/a", json!({ "value": "1" })).await;
        node.write("sys/leases/renew", lease.clone()).await;
        node.put_secret("a", json!({ "a": 1 })).await;
    };
    node.write("p/kv/a", json!({ "value": "kept" })).await;
    for _ in 0..3 {
        assert_says(node.post("p/crash", json!({})).await, 503, "outcome of the write is unknown");
        others_serve().await;
        assert_eq!(node.data("p/kv/a").await["value"], "kept");
    }
    assert_says(node.get("p/huge?size=9000000").await, 503, "too large");
    let flooding = node.data("p/flood").await;
    others_serve().await;

    // More than a follower may send to its leader on the channel of proposals.
    let mut hanging = tokio::task::JoinSet::new();
    let api = &bed.cluster.nodes[bed.cluster.followers().await[0] - 1].api;
    let patient = Http::new(api).with_token(&bed.cluster.keys.root_token);
    for mount in 0..9 {
        bed.mount(&format!("hung{mount}")).await;
        for number in 0..64 {
            let (client, path) =
                (patient.clone(), format!("hung{mount}/echo?wait=never-{mount}-{number}"));
            hanging.spawn(async move { client.try_send("GET", &path, None).await.is_ok() });
        }
    }
    bed.wait_for("never", 9 * 64).await;
    for _ in 0..10 {
        others_serve().await;
    }
    assert_eq!(node.data("p/echo").await["pid"], flooding["pid"]);
    bed.assert_not_logged("canary");
}

#[tokio::test]
async fn process_that_hangs_is_replaced_and_periodic_work_runs() {
    let Some(bed) = PluginBed::new(1).await else {
        return;
    };
    let root = bed.root();
    bed.mount("idle").await;
    let before = root.data("p/echo").await;
    let has_ended = || async {
        match root.data("p/echo").await["pid"] != before["pid"] && bed.count("periodic-idle") == 1 {
            true => Ok(()),
            false => Err("the process runs"),
        }
    };
    let hanging = root.try_send("GET", "p/hang", None);
    drop(tokio::join!(hanging, until("the timeout", Duration::from_secs(90), has_ended)));
    wait_for_exit(&before).await;
}

#[tokio::test]
async fn forbidden_replies_are_refused_and_errors_cannot_be_forged() {
    let Some(bed) = PluginBed::new(1).await else {
        return;
    };
    let root = bed.root();
    let allowed = ["x-own", "retry-after", "x-vault-index", "content-security-policy", "location"];
    root.write("sys/mounts/p/tune", json!({ "allowed_response_headers": allowed })).await;
    let raw = |status: u16, body: &str| json!({ "response": { "data": { "http_status_code": status, "http_content_type": "text/html", "http_raw_body": body } } });
    let login = json!({ "response": { "Auth": { "policies": ["admin"] } } });
    for (path, body, status, words) in [
        ("reply", login.clone(), 502, "only an unauthenticated path of an auth method"),
        ("login", login, 502, "only an unauthenticated path of an auth method"),
        ("reply", json!({ "response": { "redirect": "https://example.com" } }), 502, "redirects"),
        ("reply", raw(302, ""), 502, "redirects"),
        ("reply", raw(101, ""), 502, "invalid HTTP status"),
        ("reply", raw(500, "active cluster node not found"), 502, "resembles"),
        ("reply", raw(503, "{ Vault is sealed"), 502, "sealed"),
        (
            "reply",
            json!({ "code": "503", "error": "Vault is sealed" }),
            502,
            "plugin probe: Vault is sealed",
        ),
        (
            "reply",
            json!({ "code": "429", "error": "the Idempotency-Key is used up" }),
            502,
            "resembles",
        ),
        ("reply", json!({ "code": "403", "error": "invalid token" }), 403, "resembles"),
        ("reply", json!({ "code": "200", "error": "a\n\u{1b}[2Jb" }), 500, "plugin probe: a  [2Jb"),
        (
            "reply",
            json!({ "response": { "data": { "error": "wrong" } } }),
            400,
            "plugin probe: wrong",
        ),
    ] {
        let answer = root.post(&format!("p/{path}"), body).await;
        assert_eq!(answer.header("retry-after"), None);
        assert_says(answer, status, words);
    }
    let mut page = raw(200, "<script>");
    for name in allowed.into_iter().chain(["x-other"]) {
        page["response"]["headers"][name] = json!(["forged"]);
    }
    let page = root.post("p/reply", page).await.expect(200);
    let forged = page.headers.iter().filter(|(_, value)| *value == "forged");
    assert_eq!(forged.map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["location", "x-own"]);
    assert!(
        page.text == "<script>"
            && page.header("content-security-policy").unwrap().contains("sandbox")
    );
    let forced = json!({ "response": { "data": { "a": "canary" }, "wrap_info": { "ttl": 60_000_000_000_u64 } } });
    assert_eq!(root.post("p/reply", forced).await.expect(200).body["wrap_info"]["ttl"], 60);
}

#[tokio::test]
async fn verdicts_know_which_node_lacks_a_program() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let (leader, follower) = (bed.cluster.leader().await, bed.cluster.followers().await[0]);
    let file = bed.cluster.dir().join(format!("plugins{follower}/backend"));
    let says = async |arguments: &[&str], words: &str, expected: bool| {
        let has_words = || printed(&bed.cluster.run(arguments)).contains(words);
        eventually(words, || async { has_words() == expected }).await;
    };
    let can_stop = ["operator", "members", "can-stop", &leader.to_string()];
    let lacks =
        format!("Node {follower} reports: as the leader, it could not start the plugin probe");
    let intact = fs::read(&file).unwrap();
    for (content, why) in
        [(Some(&intact[1..]), "checksums did not match"), (None, "every node needs the file")]
    {
        content
            .map_or_else(|| fs::remove_file(&file), |content| fs::write(&file, content))
            .unwrap();
        says(&["operator", "check"], why, true).await;
        says(&["operator", "check"], &lacks, true).await;
        says(&can_stop, "cannot run the plugin of a mount", true).await;
        assert!(!bed.cluster.run(&can_stop).status.success());
    }
    bed.cluster.root(follower).get("p/echo").await.expect(200);
    fs::copy(programs().unwrap().join("backend"), &file).unwrap();
    says(&["operator", "check"], &lacks, false).await;
    eventually("the verdict", || async { bed.cluster.run(&can_stop).status.success() }).await;
}
