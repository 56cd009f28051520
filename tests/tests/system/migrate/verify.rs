//! `holdfast migrate verify`.

use super::source::{Move, Ran};
use holdfast_tests::binary;
use serde_json::{Value as Json, json};
use std::process::Command;

fn verify(it: &Move, flags: &[&str], code: i32) -> Ran {
    let ran = it.run(
        &[&["verify", "--against", it.address.as_str()], flags].concat(),
        "",
    );
    assert_eq!(ran.code, code, "{}", ran.text);
    ran
}

async fn fill(it: &Move) {
    for (path, body) in [
        ("sys/mounts/one", json!({ "type": "kv" })),
        (
            "sys/mounts/two",
            json!({ "type": "kv", "options": { "version": "2" }, "config": { "max_lease_ttl": "1h" } }),
        ),
        ("sys/mounts/transit", json!({ "type": "transit" })),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        ("sys/mounts/ssh", json!({ "type": "ssh" })),
        ("sys/auth/approle", json!({ "type": "approle" })),
        (
            "sys/policies/acl/app",
            json!({ "policy": r#"path "one/*" { capabilities = ["read"] }"# }),
        ),
        ("one/a/b", json!({ "canary-name": "canary" })),
        ("transit/keys/k", json!({ "type": "ed25519" })),
        (
            "pki/root/generate/internal",
            json!({ "common_name": "ca", "key_type": "ec" }),
        ),
        (
            "pki/roles/any",
            json!({ "allow_any_name": true, "key_type": "ec" }),
        ),
        (
            "ssh/roles/otp",
            json!({ "key_type": "otp", "default_user": "u", "cidr_list": "192.0.2.0/24" }),
        ),
        ("ssh/creds/otp", json!({ "ip": "192.0.2.1" })),
        ("auth/approle/role/app", json!({ "token_policies": "app" })),
        ("auth/approle/role/app/secret-id", json!({})),
        ("auth/token/roles/app", json!({ "allowed_policies": "app" })),
    ] {
        it.write(path, body).await;
    }
    let leaf = it
        .write(
            "pki/issue/any",
            json!({ "common_name": "leaf", "ttl": "1h" }),
        )
        .await;
    it.write(
        "pki/revoke",
        json!({ "serial_number": leaf["data"]["serial_number"] }),
    )
    .await;
    holdfast_tests::eventually("the KV mount to start", || async {
        it.old.get("two/config").await.status == 200
    })
    .await;
    for value in ["canary-1", "canary-2", "canary-3"] {
        it.write("two/data/a/b", json!({ "data": { "canary-name": value } }))
            .await;
    }
    it.write("two/delete/a/b", json!({ "versions": [1] })).await;
}

#[tokio::test]
async fn complete_migration_agrees_and_each_later_change_is_named() {
    let Some(it) = Move::start().await else {
        return;
    };
    fill(&it).await;
    let token = it
        .write("auth/token/create/app", json!({ "ttl": "1h" }))
        .await["auth"]
        .take();
    let before = verify(&it, &[], 3).json["differences"].to_string();
    assert!(
        before.contains("sys/mounts/two/") && before.contains("acl/app"),
        "{before}"
    );
    it.migrate(&[], 0);
    assert!(verify(&it, &[], 0).json["compared"].as_u64() > Some(30));

    it.write("one/a/b", json!({ "canary-other": "canary" }))
        .await;
    it.write("sys/mounts/two/tune", json!({ "max_lease_ttl": "2h" }))
        .await;
    it.write("auth/approle/role/app", json!({ "token_num_uses": 3 }))
        .await;
    it.write("transit/keys/new", json!({})).await;
    it.write(
        "auth/token/revoke",
        json!({ "token": token["client_token"] }),
    )
    .await;
    it.new
        .post("one/own", json!({ "a": "canary" }))
        .await
        .expect(204);
    it.new
        .post("two/delete/a/b", json!({ "versions": [2] }))
        .await
        .expect(204);
    let found = verify(&it, &[], 3).json["differences"].take();
    let line = |one: &Json| {
        format!("{} {} {}", one["path"], one["state"], one["fields"][0]).replace('"', "")
    };
    let mut found: Vec<String> = found.as_array().expect("a list").iter().map(line).collect();
    // Its times differ too.
    found.retain(|line| !line.starts_with("two/metadata/a/b different"));
    let revoked = format!(
        "auth/token/accessors/{} extra null",
        token["accessor"].as_str().expect("an accessor")
    );
    assert_eq!(
        found,
        [
            "auth/approle/role/app different token_num_uses",
            revoked.as_str(),
            "one/a/b different data",
            "one/own extra null",
            "sys/mounts/two/ different config",
            "transit/keys/new missing null",
            "two/data/a/b?version=2 missing null",
        ]
    );
}

#[tokio::test]
async fn unreadable_paths_and_confused_servers_are_errors() {
    let Some(it) = Move::start().await else {
        return;
    };
    it.write("sys/mounts/one", json!({ "type": "kv" })).await;
    it.write("one/hidden", json!({ "a": "canary" })).await;
    let policy = r#"
        path "*" { capabilities = ["read", "list", "update", "sudo"] }
        path "sys/leases/lookup" { capabilities = ["list", "update", "sudo"] }
        path "one/hidden" { capabilities = ["deny"] }"#;
    it.write("sys/policies/acl/reader", json!({ "policy": policy }))
        .await;
    it.migrate(&[], 0);
    let token = it
        .write("auth/token/create", json!({ "policies": ["reader"] }))
        .await;
    let file = it.home.path().join("token");
    std::fs::write(
        &file,
        token["auth"]["client_token"].as_str().expect("a token"),
    )
    .expect("a file");
    let ran = verify(&it, &["--from-token-file", &file.display().to_string()], 4);
    assert_eq!(
        ran.json["unread"],
        json!([{ "path": "one/hidden", "why": "the source denies the token access" }])
    );

    let holdfast = it.cluster.nodes[0].api.as_str();
    for (source, target, words) in [
        (holdfast, holdfast, "names a Holdfast server"),
        (holdfast, it.address.as_str(), "swap them"),
        (
            it.address.as_str(),
            it.address.as_str(),
            "names no Holdfast server",
        ),
    ] {
        let ran = it.run(&["verify", "--against", source, "--addr", target], "");
        assert!(ran.code == 1 && ran.text.contains(words), "{}", ran.text);
    }

    // VAULT_TOKEN is not sent to Holdfast, where this one would be allowed everything.
    let mut command = Command::new(binary());
    command
        .env_clear()
        .env("HOME", it.home.path())
        .env("VAULT_TOKEN", &it.cluster.keys.root_token);
    command.args([
        "migrate",
        "verify",
        "--against",
        it.address.as_str(),
        "--addr",
        holdfast,
        "--from-token-file",
    ]);
    let done = command.arg(&file).output().expect("holdfast");
    let text = String::from_utf8_lossy(&done.stdout);
    assert!(
        text.contains("sys/mounts was not compared: Holdfast"),
        "{text}"
    );
}
