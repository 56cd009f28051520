//! The files in `cluster-config/monitoring/`, with real nodes and a real Prometheus.

use holdfast_tests::{Cluster, Process, are_installed, eventually, free_port, until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PROMETHEUS: &str = "/usr/bin/prometheus";
const PROMTOOL: &str = "/usr/bin/promtool";
const AMTOOL: &str = "/usr/bin/amtool";

fn file(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    root.join("cluster-config/monitoring").join(name)
}

fn text(name: &str) -> String {
    std::fs::read_to_string(file(name)).unwrap()
}

/// Runs a program in the directory and returns its output.
fn run(program: &str, arguments: &[&str], dir: &Path) -> String {
    let done = Command::new(program).args(arguments).current_dir(dir).output().unwrap();
    let output = String::from_utf8_lossy(&done.stdout).into_owned();
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{arguments:?}\n{output}\n{errors}");
    output
}

/// The names of exported metrics, as queries use them.
fn exported(metrics: &str) -> BTreeSet<String> {
    let types = metrics.lines().filter_map(|line| {
        let (name, kind) = line.strip_prefix("# TYPE ")?.split_once(' ')?;
        let end = if kind == "counter" { "_total" } else { "" };
        Some(format!("{name}{end}"))
    });
    types.collect()
}

#[test]
fn alerts_fire_in_their_cases_and_are_routed() {
    if !are_installed(&[PROMTOOL, AMTOOL]) {
        return;
    }
    let dir = file("");
    run(PROMTOOL, &["check", "rules", "rules.yml"], &dir);
    run(PROMTOOL, &["test", "rules", "rules.test.yml"], &dir);
    run(AMTOOL, &["check-config", "alertmanager.yml"], &dir);
    let receiver = |severity: &str| {
        let route = ["config", "routes", "test", "--config.file=alertmanager.yml"];
        run(AMTOOL, &[&route[..], &[severity]].concat(), &dir)
    };
    assert_eq!(receiver("severity=page").trim(), "on-call");
    assert_eq!(receiver("severity=ticket").trim(), "tickets");

    let (rules, runbooks) = (text("rules.yml"), text("../../docs/operations/runbooks.md"));
    let alerts = rules.lines().filter_map(|line| line.split_once("- alert: "));
    for (_, alert) in alerts {
        let section = format!("### {alert}\n");
        assert!(runbooks.contains(&section), "no runbook for {alert}");
        let link = format!("docs/operations/runbooks.md#{}", alert.to_lowercase());
        assert!(rules.contains(&link), "{alert} does not link its runbook");
    }
}

/// A running Prometheus. It is killed when it is dropped.
struct Prometheus {
    _process: Process,
    url: String,
}

impl Prometheus {
    /// Starts it with the configuration of the repository, but with the addresses of the cluster and without waiting times.
    fn start(cluster: &Cluster, token: &str) -> Self {
        let dir = cluster.dir().join("prometheus");
        std::fs::create_dir(&dir).unwrap();
        let hosts: Vec<&str> = cluster
            .nodes
            .iter()
            .map(|node| node.api.as_str())
            .map(|api| api.strip_prefix("https://").unwrap())
            .collect();
        let config = text("prometheus.yml")
            .replace("10.0.0.1:8200, 10.0.0.2:8200, 10.0.0.3:8200", &hosts.join(", "))
            .replace("15s", "1s");
        assert!(config.contains(hosts[0]), "{config}");
        let rules = text("rules.yml");
        let rules: Vec<&str> =
            rules.lines().filter(|line| !line.starts_with("        for: ")).collect();
        let ca = cluster.api_ca.as_deref().unwrap();
        for (name, content) in [
            ("prometheus.yml", &*config),
            ("rules.yml", &rules.join("\n")),
            ("holdfast-token", token),
            ("ca.pem", ca),
        ] {
            std::fs::write(dir.join(name), content).unwrap();
        }
        run(PROMTOOL, &["check", "config", "prometheus.yml"], &dir);
        let port = free_port();
        let log = std::fs::File::create(dir.join("log")).unwrap();
        let process = Command::new(PROMETHEUS)
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .current_dir(&dir)
            .stderr(log)
            .spawn()
            .unwrap();
        let url = format!("http://127.0.0.1:{port}/api/v1");
        Self { _process: Process(process), url }
    }

    async fn get(&self, path: &str, query: &str) -> Value {
        let mut url = reqwest::Url::parse(&format!("{}/{path}", self.url)).unwrap();
        url.query_pairs_mut().append_pair("query", query);
        match reqwest::get(url).await {
            // While it starts, it answers with text.
            Ok(answer) => answer.json().await.unwrap_or_default(),
            Err(_) => Value::Null,
        }
    }

    /// The values of a label in the result of a query.
    async fn values(&self, query: &str, label: &str) -> BTreeSet<String> {
        let answer = self.get("query", query).await;
        let result = answer["data"]["result"].as_array().into_iter().flatten();
        let value = |sample: &Value| sample["metric"][label].as_str().map(str::to_owned);
        result.filter_map(value).collect()
    }

    async fn wait_for_alert(&self, name: &str) {
        let query = format!("ALERTS{{alertstate=\"firing\", alertname=\"{name}\"}}");
        let what = format!("the alert {name}");
        eventually(&what, || async { !self.values(&query, "alertname").await.is_empty() }).await;
    }
}

/// All expressions in the dashboards, with values for their variables.
fn expressions(dashboard: &Value, found: &mut Vec<String>) {
    match dashboard {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value.as_str() {
                    Some(expression) if name == "expr" => found.push(
                        expression
                            .replace("$cluster", ".*")
                            .replace("$__rate_interval", "1m")
                            .replace("$__range", "1h"),
                    ),
                    _ => expressions(value, found),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| expressions(item, found)),
        _ => {}
    }
}

/// The names of our metrics in an expression.
fn names(expression: &str) -> impl Iterator<Item = &str> {
    let words = expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':');
    let ours = |word: &&str| {
        ["holdfast_", "process_", "cluster:", "cluster_region:"]
            .iter()
            .any(|start| word.starts_with(start))
    };
    words.filter(ours)
}

#[tokio::test]
async fn real_prometheus_reads_metrics_and_alerts() {
    if !are_installed(&[PROMETHEUS, PROMTOOL]) {
        return;
    }
    let mut cluster = Cluster::ready_with_tls(3).await;
    let root = cluster.root(1);
    let policy = r#"path "sys/metrics" { capabilities = ["read"] }"#;
    root.write_policy("metrics", policy).await;
    let token = json!({ "policies": ["metrics"], "no_default_policy": true });
    let token = &root.create_token(token).await;
    let prometheus = Prometheus::start(&cluster, token);
    until("all nodes to be scraped", Duration::from_secs(30), || async {
        let up = prometheus.values("up == 1", "instance").await;
        if up.len() == 3 { Ok(()) } else { Err(up) }
    })
    .await;

    let mut known = exported(&root.get("sys/metrics").await.expect(200).text);
    let rules = text("rules.yml");
    let recorded = rules.lines().filter_map(|line| line.split_once("- record: "));
    known.extend(recorded.map(|(_, name)| name.to_owned()));
    let mut queries = vec![rules.replace("- record: ", "")];
    for dashboard in ["executive", "on-call", "debug"] {
        let text = text(&format!("dashboards/{dashboard}.json"));
        let before = queries.len();
        expressions(&serde_json::from_str(&text).unwrap(), &mut queries);
        assert!(queries.len() > before + 5, "{dashboard}");
    }
    for query in &queries {
        for name in names(query) {
            let histogram = ["_bucket", "_count"];
            let family = histogram.iter().find_map(|end| name.strip_suffix(end));
            let is_known =
                known.contains(name) || family.is_some_and(|family| known.contains(family));
            assert!(is_known, "{name} does not exist: {query}");
        }
    }
    for query in queries.iter().skip(1) {
        let answer = prometheus.get("query", query).await;
        assert_eq!(answer["status"], "success", "{query}: {answer}");
    }

    let follower = cluster.followers().await[0];
    cluster.node(follower).kill();
    prometheus.wait_for_alert("HoldfastNodeDown").await;
    let others = prometheus.values("ALERTS", "alertname").await;
    assert!(!others.contains("HoldfastUnreachable"), "{others:?}");
}
