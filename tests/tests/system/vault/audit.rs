//! Compares the audit records of the requests in `audit.txt`.

use super::compare::differences;
use holdfast_tests::Http;
use serde_json::{Value, json};
use std::fs::File;
use std::path::Path;

const REQUESTS: &str = include_str!("audit.txt");

/// Each request, with its records by type.
async fn records((root, directory): (&Http, &Path)) -> Vec<(String, Value)> {
    let path = directory.join("audit.log");
    let device = json!({ "type": "file", "options": { "file_path": path } });
    root.post("sys/audit/compared", device).await.expect(204);
    let (log, mut token, mut all) = (File::open(path).expect("a log"), String::new(), Vec::new());
    for line in REQUESTS.lines().filter(|line| !line.starts_with('#')) {
        let words: Vec<&str> = line.splitn(4, ' ').collect();
        let http = match words[0] {
            "root" => root.clone(),
            "wrap" => root.with_header("X-Vault-Wrap-TTL", "60"),
            _ => root.with_token(&token),
        };
        let body = words.get(3).map(|it| serde_json::from_str(it).expect(line));
        let response = http.send(words[1], words[2], body).await.body;
        token = (response["auth"]["client_token"].as_str()).map_or(token, str::to_owned);
        let mut records = json!({});
        for line in std::io::read_to_string(&log).expect("text").lines() {
            let mut record: Value = serde_json::from_str(line).expect(line);
            assert!(record["request"]["operation"].is_string(), "{line}");
            record["has_error"] = record.get("error").is_some().into();
            normalize("", &mut record);
            records[record["type"].as_str().expect(line)] = record.clone();
        }
        assert!(records["response"].is_object(), "{line}");
        all.push((words[..3].join(" "), records));
    }
    all
}

/// The differences between the logs of Vault, a second Vault and Holdfast, in these directories.
pub(super) async fn compare([vault, twin, ours]: [(&Http, &Path); 3]) -> Vec<(String, String)> {
    let (vault, twin, ours) = tokio::join!(records(vault), records(twin), records(ours));
    let mut found = Vec::new();
    for (at, (request, _)) in vault.iter().enumerate() {
        let records = [&vault, &twin, &ours].map(|all| Some(&all[at].1));
        differences(&format!("audit {request} "), records, &mut found);
    }
    found
}

fn normalize(name: &str, value: &mut Value) {
    match value {
        Value::String(text) if text.starts_with("hmac-sha256:") => *value = "hash".into(),
        Value::String(_) if name == "error" || name.starts_with("mount_run") => *value = "".into(),
        // Vault's development server makes its root token in another way.
        Value::String(text) if name == "display_name" && text == "root" => *value = "token".into(),
        // Vault's `granting_policies` begin with an empty one.
        Value::Array(items) => {
            items.retain(|item| *item != json!({ "type": "" }));
            for item in items {
                normalize(name, item);
            }
        }
        Value::Object(all) => all.iter_mut().for_each(|(name, it)| normalize(name, it)),
        _ => {}
    }
}
