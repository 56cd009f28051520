//! `holdfast operator check`.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail the test that calls them"
)]

use holdfast_tests::{Cluster, binary, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

/// Exit code if something serious is missing, or could not be checked.
const FOUND: i32 = 3;

/// The names of the checks in each part of the report.
#[derive(Debug)]
struct Report {
    serious: BTreeSet<String>,
    not_checked: BTreeSet<String>,
    passed: BTreeSet<String>,
    text: String,
    code: i32,
}

fn check(cluster: &Cluster, token: &str) -> Report {
    let ca = cluster.dir().join("client-ca.pem");
    std::fs::write(&ca, cluster.api_ca.as_deref().unwrap()).unwrap();
    let done = Command::new(binary())
        .args(["operator", "check", "--json"])
        .env("HOLDFAST_ADDR", &cluster.nodes[0].api)
        .env("HOLDFAST_CACERT", ca)
        .env("HOLDFAST_TOKEN", token)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&done.stderr);
    let report: Value = serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{errors}"));
    let names = |part: &str, severity: Option<&str>| {
        let items = report[part].as_array().unwrap().iter();
        let items =
            items.filter(|item| severity.is_none() || item["severity"].as_str() == severity);
        let name = |item: &Value| item["check"].as_str().or(item.as_str()).unwrap().to_owned();
        items.map(name).collect()
    };
    Report {
        serious: names("findings", Some("serious")),
        not_checked: names("not_checked", None),
        passed: names("passed", None),
        text: report.to_string(),
        code: done.status.code().unwrap(),
    }
}

#[tokio::test]
async fn check_reports_what_is_missing_until_it_is_there() {
    let cluster = Cluster::ready_with_tls(1).await;
    let root = cluster.root(1);
    let before = check(&cluster, &cluster.keys.root_token);
    let missing = ["audit", "backups", "monitoring", "root tokens", "voters"];
    assert!(before.serious.iter().eq(missing.iter()), "{before:?}");
    assert!(before.not_checked.is_empty(), "{before:?}");
    for name in ["encryption", "key shares", "certificates", "nodes"] {
        assert!(before.passed.contains(name), "{before:?}");
    }
    assert_eq!(before.code, FOUND);

    let device = json!({ "type": "file", "options": { "file_path": "audit.log" } });
    root.post("sys/audit/file", device).await.expect(204);
    let schedule = json!({ "interval": "1h", "storage_type": "local" });
    let path = "sys/storage/raft/snapshot-auto/config/hourly";
    root.post(path, schedule).await.expect(204);
    let scraper = root.with_header("accept", "text/plain;version=0.0.4");
    scraper.get("sys/metrics").await.expect(200);
    eventually("the first snapshot to be saved", || async {
        let after = check(&cluster, &cluster.keys.root_token);
        after.serious.iter().eq(["root tokens", "voters"].iter())
    })
    .await;

    // What a token may not read must not be taken for good.
    let made = json!({ "policies": ["default"] });
    let made = root.post("auth/token/create", made).await.expect(200);
    let weak = check(
        &cluster,
        made.body["auth"]["client_token"].as_str().unwrap(),
    );
    assert_eq!(weak.code, FOUND);
    for name in [
        "audit",
        "backups",
        "root tokens",
        "voters",
        "nodes",
        "versions",
    ] {
        assert!(weak.not_checked.contains(name), "{name}: {weak:?}");
    }
    assert!(weak.passed.iter().eq(["key shares"].iter()), "{weak:?}");
}

#[tokio::test]
async fn policy_in_the_manual_suffices_to_find_overdue_holders() {
    let cluster = Cluster::ready_with_tls(1).await;
    let root = cluster.root(1);
    let manual = include_str!("../../../docs/operations/deploy.md");
    let (_, section) = manual.split_once("and this policy:\n\n```hcl").unwrap();
    let policy = json!({ "policy": section.split("```").next() });
    root.post("sys/policies/acl/p", policy).await.expect(204);
    let token = json!({ "policies": ["p"] });
    let auth = &root.post("auth/token/create", token).await.body["auth"];
    let report = check(&cluster, auth["client_token"].as_str().unwrap());
    assert!(report.not_checked.is_empty(), "{report:?}");
    assert!(report.text.contains("(overdue: share "), "{report:?}");

    // The last success outlives any number of later results.
    let (path, hash) = ("sys/gameday/results", "0".repeat(64));
    for verdict in ["passed"].into_iter().chain(["failed"; 51]) {
        let result = json!({ "plan": "p", "rehearsed": "restore", "verdict": verdict, "report_sha256": hash });
        root.post(path, result).await.expect(204);
    }
    assert_eq!(
        root.get(path).await.body["data"]["results"][49]["verdict"],
        "passed"
    );
    let text = check(&cluster, auth["client_token"].as_str().unwrap()).text;
    for part in ["failover was never", ", failed", r#"{"restore":"2"#] {
        assert!(text.contains(part), "{part}: {text}");
    }
}
