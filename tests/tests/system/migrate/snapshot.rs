//! Opening snapshots, and what `sys/` contains.

use super::source::Move;
use crate::vault::server::program;
use holdfast_tests::{Http, Process, binary, eventually, free_port};
use serde_json::{Value as Json, json};
use std::fs;
use std::process::{Command, Stdio};

const RULES: &str = r#"path "kv/*" { capabilities = ["read"] }"#;
/// What differs between two servers in the description of a mount.
const OWN: [&str; 5] =
    ["uuid", "running_plugin_version", "running_sha256", "deprecation_status", "config"];

fn names<'a>(report: &'a Json, list: &str) -> Vec<&'a str> {
    let remarks = report[list].as_array().expect("a list").iter();
    remarks.map(|remark| remark["what"].as_str().expect("a text")).collect()
}

/// Writes pairs of a path and a body to Vault.
async fn fill(moving: &Move, writes: Json) {
    for write in writes.as_array().expect("a list") {
        moving.write(write[0].as_str().expect("a text"), write[1].clone()).await;
    }
}

fn mounts() -> Json {
    json!([
        ["sys/mounts/kv", { "type": "kv", "description": "d", "seal_wrap": true, "options": { "version": "1" }, "config": {
            "default_lease_ttl": "1h", "max_lease_ttl": "2h", "listing_visibility": "unauth",
            "audit_non_hmac_request_keys": ["a"], "audit_non_hmac_response_keys": ["b"],
            "passthrough_request_headers": ["X-A"], "allowed_response_headers": ["X-B"],
        } }],
        ["sys/mounts/again", { "type": "generic", "local": true }],
        ["sys/mounts/gone", { "type": "transit" }],
        ["again/old", { "a": "canary" }],
        ["sys/auth/people", { "type": "userpass" }],
        ["sys/auth/people/tune", { "token_type": "batch", "user_lockout_config": {
            "lockout_threshold": "2", "lockout_duration": "5m", "lockout_counter_reset_duration": "7m",
        } }],
        ["sys/auth/token/tune", { "max_lease_ttl": "100h" }],
    ])
}

fn settings() -> Json {
    json!([
        ["sys/rotate", {}],
        ["sys/policies/acl/app", { "policy": RULES }],
        ["sys/policies/acl/default", { "policy": RULES }],
        ["sys/rotate", {}],
        ["sys/policies/password/short", { "policy": "length = 9\nrule \"charset\" { charset = \"abc\" }" }],
        ["sys/quotas/config", { "rate_limit_exempt_paths": ["kv/free"], "enable_rate_limit_response_headers": true }],
        ["sys/quotas/rate-limit/kv", { "path": "kv/a*", "rate": 1000.5, "interval": "2s", "block_interval": "3s" }],
        ["sys/config/cors", { "allowed_origins": ["https://a.example"], "allowed_headers": ["X-Z"] }],
        ["sys/config/auditing/request-headers/X-Team", { "hmac": true }],
        ["sys/config/ui/headers/X-Site", { "values": ["a", "b"] }],
    ])
}

#[tokio::test]
async fn mounts_and_settings_move_under_a_rotated_keyring_and_follow_changes() {
    let Some(moving) = Move::start().await else {
        return;
    };
    fill(&moving, mounts()).await;
    fill(&moving, settings()).await;
    // An empty mount is no conflict.
    moving.new.post("sys/mounts/kv", json!({ "type": "kv-v2" })).await.expect(204);
    moving.migrate(&[], 0);
    for path in ["mounts/kv", "mounts/again", "auth/people", "auth/token"] {
        moving.same(&format!("sys/{path}"), &OWN).await;
        moving.same(&format!("sys/{path}/tune"), &["options"]).await;
    }
    for path in [
        "policies/acl/app",
        "policies/acl/default",
        "policies/password/short",
        "quotas/config",
        "quotas/rate-limit/kv",
        "config/cors",
        "config/auditing/request-headers",
        "config/ui/headers/X-Site?multivalue=true",
    ] {
        moving.same(&format!("sys/{path}"), &[]).await;
    }
    later_changes_follow(&moving).await;
}

async fn later_changes_follow(moving: &Move) {
    for path in ["mounts/gone", "mounts/again", "policies/acl/app", "config/cors"] {
        moving.old.delete(&format!("sys/{path}")).await.expect(204);
    }
    let changes = json!([
        ["sys/mounts/again", { "type": "kv" }],
        ["sys/mounts/kv/tune", { "max_lease_ttl": "3h", "options": { "version": "2" } }],
        ["sys/mounts/nomad", { "type": "nomad" }],
        ["nomad/config/lease", { "ttl": 60 }],
    ]);
    fill(moving, changes).await;
    eventually("the upgrade of KV", || async { moving.old.get("kv/config").await.status == 200 })
        .await;
    let report = moving.migrate(&[], 4);
    assert_eq!((names(&report, "omitted"), names(&report, "conflicts")), (vec!["nomad/"], vec![]));
    for path in ["sys/mounts/again", "sys/mounts/kv", "sys/config/cors"] {
        moving.same(path, &OWN).await;
    }
    moving.same("sys/mounts/kv/tune", &[]).await;
    for (path, status) in [
        ("again/old", 404),
        ("sys/policies/acl/app", 404),
        ("sys/mounts/gone", 400),
        ("kv/config", 200),
    ] {
        moving.new.get(path).await.expect(status);
    }
}

#[tokio::test]
async fn own_mount_keeps_its_secrets_when_it_is_overwritten() {
    let Some(moving) = Move::start().await else {
        return;
    };
    for (server, path) in [(&moving.old, "kv/theirs"), (&moving.new, "kv/ours")] {
        server.mount("kv").await;
        server.post(path, json!({ "a": "canary" })).await.expect(204);
    }
    assert!(!names(&moving.migrate(&[], 4), "conflicts").is_empty());
    moving.migrate(&["--overwrite"], 0);
    moving.same("sys/mounts/kv", &[&OWN[..], &["options"]].concat()).await;
    for path in ["kv/theirs", "kv/ours"] {
        moving.new.get(path).await.expect(200);
    }
}

#[tokio::test]
async fn wrong_shares_and_files_are_refused_before_anything_is_written() {
    let Some(moving) = Move::start().await else {
        return;
    };
    moving.write("sys/policies/acl/app", json!({ "policy": RULES })).await;
    let (file, shares) = (moving.snapshot(), &moving.shares);
    let refused = |file: &str, input: &[&str], text: &str| {
        let ran = moving.run(&[file], &input.join("\n"));
        assert!(ran.code == 1 && ran.text.contains(text), "{text}: {}", ran.text);
    };
    let decode =
        |share: &str| base64::Engine::decode(&base64::prelude::BASE64_STANDARD, share).unwrap();
    let mut wrong = decode(&shares[1]);
    wrong[0] ^= 1;
    let first = shares[0].as_str();
    refused(&file, &[first, &hex::encode(wrong)], "do not open the snapshot");
    refused(&file, &[first, first], "repeats an earlier share");
    refused(&file, &[first, "canary"], "share 2 is not an unseal key");
    refused(&file, &[first], "needs 2 unseal keys");

    let bytes = fs::read(&file).unwrap();
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    let ours: &[u8] = include_bytes!("../../../../crates/testing/fuzz/data/new-cluster.snap");
    let other = moving.home.path().join("other.snap");
    for (content, text) in [
        (&bytes[..bytes.len() - 4], "damaged"),
        (&bytes[..bytes.len() / 2], "damaged"),
        (flipped.as_slice(), "damaged"),
        (b"canary".as_slice(), "not a snapshot of Vault"),
        (ours, "a snapshot of Holdfast"),
    ] {
        fs::write(&other, content).unwrap();
        refused(other.to_str().unwrap(), &[first, &shares[1]], text);
    }
    moving.new.get("sys/policies/acl/app").await.expect(404);

    let ran = moving.run(&[&file], &format!("{}\n{first}\n", hex::encode(decode(&shares[2]))));
    assert_eq!(ran.code, 0, "{}", ran.text);
    moving.same("sys/policies/acl/app", &[]).await;
}

#[tokio::test]
async fn transit_seal_opens_the_snapshot_and_its_configuration_is_translated() {
    let Some(mut moving) = Move::start().await else {
        return;
    };
    fill(
        &moving,
        json!([["sys/mounts/transit", { "type": "transit" }], ["transit/keys/unseal", {}]]),
    )
    .await;
    let (home, port, peers) = (moving.home.path().join("sealed"), free_port(), free_port());
    fs::create_dir(&home).unwrap();
    let address = format!("http://127.0.0.1:{port}");
    let config = json!({
        "disable_mlock": true,
        "api_addr": address,
        "cluster_addr": format!("https://127.0.0.1:{peers}"),
        "storage": { "raft": { "path": home, "node_id": "b", "performance_multiplier": "1" } },
        "listener": { "tcp": { "address": format!("127.0.0.1:{port}"), "cluster_address": format!("127.0.0.1:{peers}"), "tls_disable": true } },
        "seal": { "transit": { "address": moving.address, "token": moving.root_token, "mount_path": "transit/", "key_name": "unseal" } },
    });
    let file = home.join("vault.json").display().to_string();
    fs::write(&file, config.to_string()).unwrap();
    let mut command = program(&moving.program, &home);
    command.args(["server", "-config=vault.json"]).stdout(Stdio::null());
    let _sealed = Process::start(command, &home.join("log"));
    let http = Http::new(&address);
    eventually("Vault to listen", || async {
        http.try_send("GET", "sys/init", None).await.is_ok()
    })
    .await;
    let keys = http
        .post("sys/init", json!({ "recovery_shares": 1, "recovery_threshold": 1 }))
        .await
        .expect(200)
        .body;
    eventually("Vault to lead", || async { http.get("sys/health").await.status == 200 }).await;
    let seal_token =
        std::mem::replace(&mut moving.root_token, keys["root_token"].as_str().unwrap().to_owned());
    (moving.old, moving.address) = (http.with_token(&moving.root_token), address);
    moving.write("sys/policies/acl/app", json!({ "policy": RULES })).await;

    let snapshot = moving.snapshot();
    let ran = moving.run(&[&snapshot], "");
    assert!(ran.code == 1 && ran.text.contains("--seal"), "{}", ran.text);
    let ran = moving.run(&[&snapshot, "--seal", &file], "");
    assert!(ran.code == 0 && !ran.text.contains(&seal_token), "{}", ran.text);
    moving.same("sys/policies/acl/app", &[]).await;
    check_translation(&file, &seal_token);
}

fn check_translation(file: &str, seal_token: &str) {
    let done = Command::new(binary()).args(["migrate", "config", file]).output().expect("holdfast");
    let text = String::from_utf8(done.stdout).expect("text");
    assert!(done.status.success() && !text.contains(seal_token), "{text}");
    let translated: toml::Table = text.parse().expect("TOML");
    assert_eq!(translated["seal"][0]["key_name"].as_str(), Some("unseal"));
    assert_eq!(translated["api"]["tls"].as_str(), Some("off"));
}
