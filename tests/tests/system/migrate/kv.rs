//! KV of both versions, and TOTP keys.

use super::source::Move;
use holdfast_tests::eventually;
use serde_json::{Value as Json, json};

/// Checks that Holdfast's response has everything that Vault's has, with times in milliseconds.
pub(super) async fn alike(both: &Move, path: &str) {
    let (old, new) = (both.old.get(path).await, both.new.get(path).await);
    assert_eq!(old.status, new.status, "{path}: {}", new.text);
    contains(&old.body["data"], &new.body["data"], path);
}

fn contains(old: &Json, new: &Json, path: &str) {
    match (old, new) {
        (Json::Object(old), Json::Object(_)) => {
            for (name, old) in old {
                contains(old, &new[name.as_str()], &format!("{path}: {name}"));
            }
        }
        (Json::String(old), Json::String(new)) if path.ends_with("time") => {
            assert_eq!(in_milliseconds(old), in_milliseconds(new), "{path}");
        }
        (Json::Array(old), Json::Array(new)) if old.len() == new.len() => {
            for (old, new) in old.iter().zip(new) {
                contains(old, new, path);
            }
        }
        // Vault stores the number as written, but returns the nearest `f64`.
        (Json::Number(old), Json::Number(new)) => assert_eq!(old.as_f64(), new.as_f64(), "{path}"),
        _ => assert_eq!(old, new, "{path}"),
    }
}

fn in_milliseconds(time: &str) -> String {
    let time = time.trim_end_matches('Z');
    let (whole, fraction) = time.split_once('.').unwrap_or((time, ""));
    format!("{whole}.{fraction:0<3.3}")
}

async fn mount(both: &Move, path: &str, version: &str) {
    let body = json!({ "type": "kv", "options": { "version": version } });
    both.write(&format!("sys/mounts/{path}"), body).await;
    if version == "2" {
        upgraded(both, path).await;
    }
}

async fn upgraded(both: &Move, mount: &str) {
    let config = format!("{mount}/config");
    eventually("Vault to upgrade the mount", || async {
        both.old.get(&config).await.status == 200
    })
    .await;
}

async fn add(both: &Move, path: &str, count: usize, bytes: usize) {
    for number in 0..count {
        let value = format!("canary {number} {}", "x".repeat(bytes));
        let body = json!({ "data": { "value": value } });
        both.write(&format!("two/data/{path}"), body).await;
    }
}

/// Compares the metadata and each version, also those that are gone.
async fn same_secret(both: &Move, path: &str) {
    let metadata = format!("two/metadata/{path}");
    alike(both, &metadata).await;
    let current = both.old.get(&metadata).await.body["data"]["current_version"].as_u64();
    for number in 0..=current.unwrap_or(0) + 1 {
        alike(both, &format!("two/data/{path}?version={number}")).await;
    }
}

async fn add_totp_keys(both: &Move) {
    both.write("sys/mounts/totp", json!({ "type": "totp" })).await;
    let generated =
        json!({ "generate": true, "issuer": "Example", "account_name": "a@example.com" });
    both.write("totp/keys/generated", generated).await;
    let provided =
        json!({ "key": "mfrggzdfmztwq2i", "algorithm": "SHA512", "digits": 8, "period": 60 });
    both.write("totp/keys/provided", provided).await;
}

async fn same_totp_keys(both: &Move) {
    for name in ["generated", "provided"] {
        alike(both, &format!("totp/keys/{name}")).await;
        let path = format!("totp/code/{name}");
        let code = both.old.data(&path).await;
        assert_eq!(both.new.post(&path, code).await.body["data"]["valid"], true);
    }
}

#[tokio::test]
async fn secrets_keep_their_versions_times_and_settings() {
    let Some(both) = Move::start().await else {
        return;
    };
    for (path, version) in [("one", "1"), ("two", "2"), ("was", "1")] {
        mount(&both, path, version).await;
    }
    let exact = r#"{"a":1.10,"b":"canary <\"é\">","c":[{"d":123456789012345678901234567890}]}"#;
    let exact: Json = serde_json::from_str(exact).expect("JSON");
    let names = ["a/b", "a", "with%20space", "q%3F%25", "e%CC%81", "a%5Cb."];
    for name in names {
        both.write(&format!("one/{name}"), exact.clone()).await;
        both.write(&format!("two/data/{name}"), json!({ "data": exact })).await;
    }
    both.write("was/a/b", exact.clone()).await;
    both.write("sys/mounts/was/tune", json!({ "options": { "version": "2" } })).await;
    upgraded(&both, "was").await;
    both.write("was/config", json!({ "delete_version_after": "-1s" })).await;
    let settings = json!({ "max_versions": 5, "delete_version_after": "1000h" });
    both.write("two/config", settings).await;
    add(&both, "history", 7, 0).await;
    both.write("two/delete/history", json!({ "versions": [4] })).await;
    both.write("two/destroy/history", json!({ "versions": [5] })).await;
    let settings = json!({
        "max_versions": 7, "cas_required": true, "delete_version_after": "1h",
        "custom_metadata": { "owner": "ops" },
    });
    both.write("two/metadata/empty", settings).await;
    add_totp_keys(&both).await;

    let report = both.migrate(&[], 0);
    assert_eq!(report["counts"]["KV secrets"]["moved"], 15);
    assert!(report["counts"]["KV version ranges"].is_null());
    for name in names {
        same_secret(&both, name).await;
        let read = both.new.get(&format!("one/{name}")).await.expect(200);
        assert_eq!(read.body["data"].to_string(), exact.to_string());
    }
    for path in ["history", "empty"] {
        same_secret(&both, path).await;
    }
    for path in ["two/config", "was/config", "was/metadata/a/b", "was/data/a/b"] {
        alike(&both, path).await;
    }
    both.new.post("two/undelete/history", json!({ "versions": [4] })).await.expect(204);
    both.new.get("two/data/history?version=4").await.expect(200);
    same_totp_keys(&both).await;
}

#[tokio::test]
async fn newer_snapshot_brings_changes_but_keeps_writes_to_holdfast() {
    let Some(both) = Move::start().await else {
        return;
    };
    mount(&both, "one", "1").await;
    mount(&both, "two", "2").await;
    both.write("one/gone", json!({ "a": "canary" })).await;
    both.write("two/metadata/long", json!({ "max_versions": 70 })).await;
    let secrets = [
        ("long", 75, 0),
        ("large", 3, 200_000),
        ("shrinks", 2, 200_000),
        ("grows", 1, 200_000),
        ("gone", 2, 200_000),
        ("read", 1, 0),
        ("written", 2, 200_000),
    ];
    for (path, count, bytes) in secrets {
        add(&both, path, count, bytes).await;
    }
    both.migrate(&[], 0);
    for (path, ..) in secrets {
        same_secret(&both, path).await;
    }

    let own = json!({ "data": { "value": "own" } });
    both.new.post("two/data/written", own).await.expect(200);
    for (path, bytes) in [("long", 0), ("grows", 200_000), ("read", 0), ("written", 200_000)] {
        add(&both, path, 1, bytes).await;
    }
    for (path, number) in [("long", 30), ("large", 2), ("shrinks", 1)] {
        let body = json!({ "versions": [number] });
        both.write(&format!("two/destroy/{path}"), body).await;
    }
    for path in ["one/gone", "two/metadata/gone"] {
        both.old.delete(path).await.expect(204);
    }
    let report = both.migrate(&[], 4);
    assert_eq!(report["omitted"], json!([]));
    let conflicts = report["conflicts"].as_array().expect("conflicts");
    let is_written = |conflict: &Json| conflict["what"].to_string().contains("written");
    assert!(!conflicts.is_empty() && conflicts.iter().all(is_written), "{report}");
    let kept = both.new.get("two/data/written").await.expect(200);
    assert_eq!(kept.body["data"]["data"]["value"], "own");
    both.new.get("one/gone").await.expect(404);
    for (path, ..) in secrets.into_iter().filter(|(path, ..)| *path != "written") {
        same_secret(&both, path).await;
    }
    both.migrate(&["--overwrite"], 0);
    same_secret(&both, "written").await;
}
