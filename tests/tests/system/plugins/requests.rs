//! Requests to the mount of a plugin, and what applies to them as to any route.

use super::{PluginBed, assert_says, text, wait_for_exit};
use futures::future::join_all;
use holdfast_tests::eventually;
use serde_json::{Value as Json, json};
use std::fs;

#[tokio::test]
async fn every_node_serves_the_one_process_and_its_storage() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let pid = bed.root().data("p/echo").await["pid"].clone();
    for id in 1..=3 {
        let (node, path) = (bed.cluster.root(id), format!("p/kv/a/{id}"));
        assert_eq!(node.data("p/echo").await["pid"], pid);
        for operation in ["create", "update"] {
            let written = node.post(&path, json!({ "value": operation })).await.expect(200);
            assert_eq!(written.body["data"]["operation"], operation);
            assert_eq!(written.body["mount_type"], "probe");
        }
        let stale = bed.cluster.root(id % 3 + 1).with_header("X-Holdfast-Consistency", "stale");
        assert_eq!(stale.data(&path).await["value"], "update");
    }
    let node = bed.follower().await;
    for key in ["a", "b//c", "b/", "/d", "é ü/..", ""] {
        node.write("p/kv/any", json!({ "key": key, "value": key })).await;
        assert_eq!(node.data(&format!("p/kv/any?key={key}")).await["value"], key);
    }
    for (path, keys) in [
        ("p/kv/", json!(["", "/", "a", "a/", "b/", "é ü/"])),
        ("p/kv/a", json!(["1", "2", "3"])),
        ("p/kv/x?key=b/", json!(["", "/"])),
        ("p/kv/x?key=a", json!(["", "/"])),
    ] {
        assert_eq!(node.list(path).await.expect(200).body["data"]["keys"], keys, "{path}");
    }
    node.delete("p/kv/a/1").await.expect(204);
    node.get("p/kv/a/1").await.expect(404);
    node.list("p/kv/none").await.expect(404);
    assert_says(node.post("p/kv/a/", json!({})).await, 400, "path ending in");

    let (largest, number) = ("x".repeat(1 << 20), "123456789012345678901234567890.10");
    node.write("p/kv/large", json!({ "value": largest })).await;
    assert_eq!(node.data("p/kv/large").await["value"], largest);
    assert_says(
        node.post("p/kv/large", json!({ "value": largest.clone() + "x" })).await,
        500,
        "at most 1048576 bytes",
    );
    assert_eq!(text(&node.data("p/huge?size=8000000").await["value"]).len(), 8_000_000);
    assert_says(node.post("p/echo", json!({ "value": largest.repeat(8) })).await, 413, "8388608");
    let echoed =
        node.post("p/echo", serde_json::from_str(&format!(r#"{{"n":{number}}}"#)).unwrap()).await;
    assert!(echoed.body["data"]["request"]["n"].is_number());
    assert_eq!(node.data("p/echo").await["pid"], pid);
    assert!(bed.run("path-help p/").contains("A plugin for tests."));
}

#[tokio::test]
async fn plugin_sees_its_mount_and_client_but_no_token() {
    let Some(bed) = PluginBed::new(1).await else {
        return;
    };
    let root = bed.root();
    bed.mount("other").await;
    let policy = "length = 9\nrule \"charset\" { charset = \"7\" }";
    root.write("sys/policies/password/digits", json!({ "policy": policy })).await;
    let headers = ["x-own-name", "authorization", "x-vault-token", "x-vault-mfa", "cookie"];
    root.write(
        "sys/mounts/p/tune",
        json!({ "max_lease_ttl": 7200, "passthrough_request_headers": headers }),
    )
    .await;
    let mut client =
        root.with_header("authorization", &format!("Bearer {}", bed.cluster.keys.root_token));
    for name in ["x-own-name", "x-other", "x-vault-mfa", "cookie"] {
        client = client.with_header(name, "1");
    }
    let seen = client.data("p/echo?a=1&a=2&b=3").await;
    assert_eq!(seen["headers"], json!({ "X-Own-Name": ["1"] }));
    assert_eq!(seen["request"], json!({ "a": ["1", "2"], "b": "3" }));
    assert_eq!(
        [&seen["max_ttl"], &seen["password"], &seen["address"]],
        [&json!(7200), &json!("777777777"), &json!("127.0.0.1")]
    );
    assert!(!seen.to_string().contains(&bed.cluster.keys.root_token));
    assert_eq!(seen["token"], root.data("p/echo").await["token"]);
    assert_ne!(seen["token"], root.data("other/echo").await["token"]);
    let deleted = root.with_header("authorization", "Negotiate a").delete("p/echo?b=3").await.body
        ["data"]
        .take();
    assert_eq!(
        [&deleted["request"], &deleted["headers"]],
        [&json!({ "b": "3" }), &json!({ "Authorization": ["Negotiate a"] })]
    );
}

#[tokio::test]
async fn policies_and_audit_apply_as_to_any_route() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let (root, node) = (bed.root(), bed.follower().await);
    root.enable_audit("audit.log").await;
    let rules = r#"
        path "p/kv/new" { capabilities = ["create"] }
        path "p/kv/old" { capabilities = ["update"] }
        path "p/kv/" { capabilities = ["list"] list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}" }
        path "p/kv/shown" { capabilities = ["read"] }
        path "p/root/*" { capabilities = ["read"] }
        path "p/root/allowed" { capabilities = ["read", "sudo"] }
        path "p/echo" { capabilities = ["read", "update"] denied_parameters = { "wait" = [] } }"#;
    let user = node.with_token(&root.token_with_policy("user", rules).await);
    let value = json!({ "value": "canary-value" });
    for (path, status) in [("new", 200), ("new", 403), ("old", 403), ("watched", 403)] {
        user.post(&format!("p/kv/{path}"), value.clone()).await.expect(status);
    }
    node.with_token("").post("p/kv/watched", value.clone()).await.expect(403);
    assert_eq!(bed.count("asked"), 0, "a caller without rights has reached the plugin");
    root.write("p/kv/old", value.clone()).await;
    root.write("p/kv/shown", value.clone()).await;
    user.post("p/kv/old", value).await.expect(200);
    assert_eq!(user.list("p/kv").await.expect(200).body["data"]["keys"], json!(["shown"]));
    for (path, status) in [
        ("root/a", 403),
        ("root/allowed", 200),
        ("echo", 200),
        ("echo?wait=a", 403),
        ("echo/", 400),
    ] {
        user.get(&format!("p/{path}")).await.expect(status);
    }
    for (path, status) in [("open/a", 200), ("open", 403), ("echo", 403)] {
        node.with_token("").get(&format!("p/{path}")).await.expect(status);
    }
    user.get("p/kv/shown?read_snapshot_id=a").await.expect(400);
    assert_says(
        node.post("p/reply", json!({ "error": "canary-error" })).await,
        500,
        "plugin probe: canary-error",
    );

    let mut files = Vec::new();
    holdfast_tests::files_below(bed.cluster.dir(), &mut files);
    let logs = files.iter().filter(|file| file.ends_with("audit.log"));
    let log: String = logs.map(|file| fs::read_to_string(file).unwrap()).collect();
    assert!(!log.contains("canary"));
    let of_plugin = log.lines().find(|line| line.contains(r#""path":"p/kv/new""#)).unwrap();
    assert!(of_plugin.contains(&bed.sha256) && !of_plugin.contains("builtin"), "{of_plugin}");
    let records = log.lines().map(|line| serde_json::from_str::<Json>(line).unwrap());
    let of_new = records
        .filter(|record| record["request"]["path"] == "p/kv/new" && record["type"] == "request");
    let shown = |record: Json| {
        json!([
            record["request"]["operation"],
            record["request"]["mount_type"],
            record["auth"]["policy_results"]["allowed"]
        ])
    };
    assert_eq!(
        of_new.map(shown).collect::<Json>(),
        json!([["create", "probe", true], ["update", "probe", false]])
    );
    bed.assert_not_logged("canary");
}

#[tokio::test]
async fn client_that_may_only_create_overwrites_nothing() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let root = bed.root();
    root.write_policy("once", r#"path "p/kv/*" { capabilities = ["create"] }"#).await;
    let token = root.create_token(json!({ "policies": "once" })).await;
    for round in 0..5 {
        let write = async |token: &str, name: &str, number: usize| {
            let node = bed.cluster.http(number % 3 + 1).with_token(token);
            let body = json!({ "value": format!("{number}") });
            (node.post(&format!("p/kv/{name}{round}"), body).await.status, number)
        };
        let mut done = join_all((0..12).map(|number| write(&token, "a", number))).await;
        done.retain(|(status, _)| ![403, 503].contains(&status.as_u16()));
        let [(_, winner)] = done[..] else { panic!("{done:?}") };
        assert_eq!(root.data(&format!("p/kv/a{round}")).await["value"], format!("{winner}"));
        let token = &bed.cluster.keys.root_token;
        let done = join_all((0..12).map(|number| write(token, "b", number))).await;
        assert!(done.iter().all(|(status, _)| *status == 200), "{done:?}");
    }
    root.write("p/kv/%C3%B6", json!({ "value": "a" })).await;
    assert_says(root.get("p/kv/o%CC%88").await, 400, "NFC");
}

#[tokio::test]
async fn uses_keys_and_approvals_are_taken_before_the_call() {
    let Some(bed) = PluginBed::new(1).await else {
        return;
    };
    let root = bed.root();
    root.write_policy("all", r#"path "p/*" { capabilities = ["create", "read", "update"] }"#).await;
    let once =
        root.with_token(&root.create_token(json!({ "policies": "all", "num_uses": 1 })).await);
    let second = async { drop(once.get("p/echo").await.expect(403)) };
    bed.during("use", once.get("p/echo?wait=use"), second).await.expect(200);

    let keyed = root.with_header("idempotency-key", "1.0123456789abcdef");
    let write = || keyed.post("p/creds", json!({ "wait": "key" }));
    bed.during("key", write(), async { assert_says(write().await, 503, "cannot be repeated") })
        .await
        .expect(200);
    assert_eq!(bed.count("account"), 1);

    let group = r#"control_group = { factor "f" { identity { group_names = ["approvers"] approvals = 1 } } }"#;
    let guarded = format!(r#"path "p/creds" {{ capabilities = ["read"] {group} }}"#);
    root.write("sys/policies/acl/guarded", json!({ "policy": guarded })).await;
    root.write_policy(
        "approve",
        r#"path "sys/control-group/authorize" { capabilities = ["update"] }"#,
    )
    .await;
    root.enable_auth("userpass").await;
    let mut people = Vec::new();
    for name in ["guarded", "approve"] {
        let user = json!({ "password": "correct horse", "token_policies": name });
        root.write(&format!("auth/userpass/users/{name}"), user.clone()).await;
        people.push(
            root.post(&format!("auth/userpass/login/{name}"), user).await.body["auth"].take(),
        );
    }
    root.write(
        "identity/group",
        json!({ "name": "approvers", "member_entity_ids": [people[1]["entity_id"]] }),
    )
    .await;
    let [asker, approver] = [0, 1].map(|at| root.with_token(text(&people[at]["client_token"])));
    let held = asker.get("p/creds").await.expect(200).body["wrap_info"].take();
    assert_eq!(bed.count("account"), 1);
    approver.write("sys/control-group/authorize", json!({ "accessor": held["accessor"] })).await;
    for status in [200, 400] {
        asker.post("sys/wrapping/unwrap", json!({ "token": held["token"] })).await.expect(status);
        assert_eq!(bed.count("account"), 2);
    }
}

#[tokio::test]
async fn leases_are_renewed_revoked_once_and_expire() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let node = bed.follower().await;
    let issued = node.get("p/creds").await.expect(200).body;
    assert_eq!([&issued["lease_duration"], &issued["renewable"]], [&json!(60), &json!(true)]);
    for (increment, renewals, expected) in [(0, "+", 60..=60), (7200, "++", 1700..=1800)] {
        let body = json!({ "lease_id": issued["lease_id"], "increment": increment });
        let renewed = node.post("sys/leases/renew", body).await.expect(200).body;
        assert_eq!(renewed["data"]["renewals"], renewals);
        assert!(expected.contains(&renewed["lease_duration"].as_u64().unwrap()), "{renewed}");
    }
    let lease = json!({ "lease_id": issued["lease_id"] });
    bed.touch("refuse");
    assert_says(
        node.post("sys/leases/revoke", lease.clone()).await,
        502,
        "cannot revoke [redacted]",
    );
    fs::remove_file(bed.file("refuse")).unwrap();
    let nodes = [1, 2, 3].map(|id| bed.cluster.root(id));
    join_all(nodes.iter().map(|node| node.write("sys/leases/revoke", lease.clone()))).await;
    assert_eq!(bed.count("account"), 0);

    let wrapped = node.with_header("X-Vault-Wrap-TTL", "60").get("p/creds").await.expect(200);
    assert!(!wrapped.text.contains("canary"));
    let token = json!({ "token": wrapped.body["wrap_info"]["token"] });
    let unwrapped = node.post("sys/wrapping/unwrap", token).await.expect(200).body;
    assert!(text(&unwrapped["lease_id"]).starts_with("p/creds/"));
    node.write("sys/quotas/lease-count/one", json!({ "path": "p/", "max_leases": 1 })).await;
    node.get("p/creds").await.expect(429);
    bed.wait_for("account", 1).await;
    node.write("sys/leases/revoke-prefix/p", json!({})).await;
    node.get("p/creds?ttl=1s").await.expect(200);
    bed.wait_for("account", 0).await;
    assert_eq!(bed.count("revoked twice"), 0);
    bed.assert_not_logged("canary");
}

#[tokio::test]
async fn secret_that_reaches_no_client_is_revoked() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let (root, node) = (bed.root(), bed.follower().await);
    let rules = r#"path "p/*" { capabilities = ["create", "read", "update"] }"#;
    for (name, method, path, status) in
        [("a", "GET", "creds", 403), ("b", "GET", "echo", 403), ("c", "POST", "kv/c", 503)]
    {
        let token = root.token_with_policy("all", rules).await;
        let (user, path) = (node.with_token(&token), format!("p/{path}?wait={name}"));
        let request = user.send(method, &path, Some(json!({ "wait": name })));
        let revoke =
            async { drop(root.write("auth/token/revoke", json!({ "token": token })).await) };
        assert_says(bed.during(name, request, revoke).await, status, "invalid token");
    }
    bed.wait_for("account", 0).await;

    tokio::select! {
        _ = node.get("p/creds?wait=left") => panic!("the request has ended"),
        () = bed.wait_for("left.waiting", 1) => {}
    }
    bed.touch("left");
    bed.wait_for("account", 0).await;

    node.get("p/creds?error=failed").await.expect(400);
    assert_says(node.with_token("").get("p/open/creds").await, 502, "needs no token");
    bed.wait_for("account", 0).await;
    eventually("the leases to end", || async {
        node.list("sys/leases/lookup/p").await.status == 404
    })
    .await;
    assert_eq!(bed.count("revoked twice"), 0);
}

#[tokio::test]
async fn reload_and_version_change_replace_the_process_after_its_calls() {
    let Some(bed) = PluginBed::new(3).await else {
        return;
    };
    let node = bed.follower().await;
    node.write("p/kv/a", json!({ "value": "kept" })).await;
    let mut before = node.data("p/echo").await;
    for flags in ["-version=v1.0.0", "-version=v2.0.0"] {
        bed.register("secret", "probe", &[flags, "-open=public"]).await.expect(204);
    }
    for (line, version) in [
        ("plugin reload --plugin probe", ""),
        ("plugin reload --mounts p", ""),
        ("secrets tune p --option a=b", ""),
        ("secrets tune p --plugin-version 1.0", "v1.0.0"),
    ] {
        let running = node.post("p/echo", json!({ "wait": line, "then": "late" }));
        bed.during(line, running, async { drop(bed.run(line)) }).await.expect(200);
        let now = node.data("p/echo").await;
        assert_ne!(now["pid"], before["pid"], "{line}");
        assert_eq!([&now["version"], &now["uuid"]], [&json!(version), &before["uuid"]]);
        wait_for_exit(&before).await;
        before = now;
    }
    assert_eq!(before["options"], json!({ "a": "b" }));
    assert_eq!(node.data("p/kv/a").await["value"], "kept");
    let shown = node.data("sys/mounts/p").await;
    assert_eq!(
        [&shown["running_plugin_version"], &shown["running_sha256"]],
        ["v1.0.0", &bed.sha256]
    );
    assert_says(
        node.post("sys/mounts/p/tune", json!({ "plugin_version": "v3" })).await,
        400,
        "not found in the catalog",
    );
    assert_says(
        node.post("sys/mounts/p/tune", json!({ "options": { "broken": "1" } })).await,
        400,
        "broken is set",
    );

    // The path was open when the request was routed.
    let stranger = node.with_token("");
    stranger.get("p/public").await.expect(200);
    bed.register("secret", "probe", &["-version=v1.0.0"]).await.expect(204);
    assert_ne!(stranger.get("p/public").await.status, 200);
    eventually("the new paths", || async { stranger.get("p/open/a").await.status == 200 }).await;

    assert!(bed.run("plugin deregister secret probe --version v1.0.0").contains("p/"));
    assert_says(node.get("p/echo").await, 502, "probe v1.0.0 is not in the catalog");
    bed.run("secrets tune p --plugin-version v2.0.0");
    assert_eq!(node.data("p/echo").await["version"], "v2.0.0");
}
