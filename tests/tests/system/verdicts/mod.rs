//! Sees `operator check`, `can-stop` and the alerts fail on real nodes. States that take hours to arise are in the tests
//! of `holdfast-request`.

mod after_restore;
pub(crate) mod deployments;
pub(crate) mod faults;
mod one_node;
mod three_regions;

use holdfast_doubles::prometheus::firing;
use holdfast_tests::{Cluster, binary, until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Exit code for "no", and if something serious is missing or could not be checked.
const FOUND: i32 = 3;
const PATIENCE: Duration = Duration::from_secs(30);

/// The exit code and the output of `holdfast operator …`, which asks node 1.
pub(crate) fn operator(cluster: &Cluster, token: &str, arguments: &str) -> (i32, String) {
    let ca = cluster.dir().join("certs/ca.pem");
    holdfast(&cluster.nodes[0].api, &ca, token, &format!("operator {arguments}"))
}

fn holdfast(address: &str, ca: &Path, token: &str, arguments: &str) -> (i32, String) {
    let done = Command::new(binary())
        .args(arguments.split(' '))
        .env("HOLDFAST_ADDR", address)
        .env("HOLDFAST_CACERT", ca)
        .env("HOLDFAST_MAX_RETRIES", "0")
        .env("HOLDFAST_TOKEN", token)
        .output()
        .unwrap();
    let text = if done.stdout.is_empty() { done.stderr } else { done.stdout };
    (done.status.code().unwrap(), String::from_utf8(text).unwrap())
}

fn check(cluster: &Cluster, token: &str) -> (i32, Value) {
    let (code, text) = operator(cluster, token, "check --json");
    (code, serde_json::from_str(&text).expect(&text))
}

/// Whether a part of the report has an entry of the rule with this text, and the rule has not passed.
fn has(report: &Value, part: &str, rule: &str, text: &str) -> bool {
    let mut entries = report[part].as_array().unwrap().iter();
    entries.any(|entry| entry["check"] == rule && entry.to_string().contains(text))
        && !report["passed"].as_array().unwrap().contains(&rule.into())
}

/// Waits for a finding, and returns the report.
pub(crate) async fn assert_rule_fails(rule: &str, text: &str, cluster: &Cluster) -> Value {
    until(&format!("`{rule}` to find: {text}"), PATIENCE, || async {
        let (_, report) = check(cluster, &cluster.keys.root_token);
        has(&report, "findings", rule, text)
            .then(|| report.clone())
            .ok_or_else(|| report.to_string())
    })
    .await
}

async fn scrape(cluster: &Cluster) -> Vec<String> {
    let mut scrapes = Vec::new();
    for node in &cluster.nodes {
        let scraper = cluster.root(node.id).with_header("accept", "text/plain");
        let answer = scraper.try_send("GET", "sys/metrics", None).await.ok();
        scrapes.push(
            answer
                .filter(|answer| answer.status == 200)
                .map(|answer| answer.text)
                .unwrap_or_default(),
        );
    }
    scrapes
}

/// Waits until the metrics, and what has happened since `before`, would fire an alert.
async fn assert_fires(alert: &str, before: &[String], cluster: &Cluster) {
    until(alert, PATIENCE, || async {
        let firing = firing(alert, before, &scrape(cluster).await);
        firing.contains(alert).then_some(()).ok_or(firing)
    })
    .await;
}

fn configure(cluster: &Cluster, id: usize, more: &str) {
    let file = &cluster.nodes[id - 1].config;
    std::fs::write(file, std::fs::read_to_string(file).unwrap() + more).unwrap();
}

/// Gives a node a seal of its own.
fn configure_seal(cluster: &Cluster, id: usize) {
    let key = tempfile::NamedTempFile::new_in(cluster.dir()).unwrap();
    std::fs::write(&key, id.to_string().repeat(64)).unwrap();
    key.persist(cluster.dir().join(format!("seal-{id}.key"))).unwrap();
    let section =
        format!("[[seal]]\nname = 'own-{id}'\ntype = 'key-file'\npath = 'seal-{id}.key'\n");
    configure(cluster, id, &section);
}
