//! `holdfast gameday` without a shell on the hosts, with the policy of the manual.

use super::injected_faults::until_lost;
use crate::load_balancer::{Balancer, HAPROXY};
use axum::body::Bytes;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use holdfast_tests::{Cluster, Process, are_installed, binary, eventually, free_address, until};
use serde_json::{Value as Json, json};
use std::fs;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

const LEADER_LOSS: &str = include_str!("../../../../chaos/gamedays/leader-loss.toml");
const MANUAL: &str = include_str!("../../../../docs/operations/game-days.md");

/// An audited cluster that allows faults, and a token for game days.
struct Stage {
    cluster: Cluster,
    token: String,
}

impl Stage {
    async fn of(cluster: Cluster) -> Self {
        for node in &cluster.nodes {
            let text = fs::read_to_string(&node.config).expect("a file");
            fs::write(&node.config, text + "\n[gameday]\nallow_faults = true\n").expect("a file");
        }
        let cluster = cluster.made_ready().await;
        let root = cluster.root(1);
        root.enable_audit("audit.log").await;
        let policy = MANUAL.split("```").find_map(|block| block.strip_prefix("hcl"));
        root.write_policy("gameday", policy.unwrap()).await;
        let wanted = json!({ "policies": ["gameday"], "display_name": "ops" });
        let token = root.create_token(wanted).await;
        Self { cluster, token }
    }

    fn gameday(&self, address: &str, args: &str) -> Command {
        let mut command = Command::new(binary());
        command
            .args(["gameday", "--json", "--ca-cert", "certs/ca.pem", "--addr", address])
            .args(args.split(' '));
        command
            .env("HOLDFAST_TOKEN", &self.token)
            .current_dir(self.cluster.dir())
            .kill_on_drop(true);
        command
    }

    fn plan(&self, address: &str, plan: &str) -> Command {
        fs::write(self.cluster.dir().join("plan.toml"), plan).expect("a file");
        self.gameday(address, "run plan.toml --confirm test --report report.html")
    }

    async fn report(&self, address: &str, plan: &str, code: i32) -> Json {
        let done = self.plan(address, plan).output().await.expect("a process");
        let mut report: Json =
            serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
        report["intervals"].take();
        assert!(
            done.status.code() == Some(code) && done.stderr.is_empty(),
            "{report:#}{}",
            String::from_utf8_lossy(&done.stderr)
        );
        report
    }
}

fn failed_checks(report: &Json) -> Vec<&str> {
    let verdicts = report["verdicts"].as_array().into_iter().flatten();
    verdicts
        .filter(|one| one["ruling"] == "Violation")
        .filter_map(|one| one["checker"].as_str())
        .collect()
}

#[tokio::test]
async fn failover_is_proven_where_only_the_balancer_can_be_reached() {
    if !are_installed(&[HAPROXY]) {
        return;
    }
    let cluster = Cluster::configured_for_load(3);
    for hidden in &cluster.nodes {
        let closed = format!("https://{}", free_address());
        for node in &cluster.nodes {
            let text = fs::read_to_string(&node.config).unwrap();
            fs::write(&node.config, text.replace(&hidden.api, &closed)).unwrap();
        }
    }
    let stage = Stage::of(cluster).await;
    let balancer = Balancer::start(&stage.cluster, "http.cfg");
    balancer.wait_for("nodes/node1 succeeded").await;
    // Times are not the subject of this test.
    let plan = LEADER_LOSS
        .replace("\"20s\"", "\"12s\"")
        .replace("\"15s\"", "\"1m\"")
        .replace("\"10s\"", "\"1m\"")
        .replace("The leader", "<i>It");
    let report = stage.report(&balancer.url, &plan, 0).await;
    assert_eq!([&report["operator"], &report["verdict"]], ["token-ops", "passed"]);
    assert_eq!([&report["lost"], &report["rpo_ms"]], [0, 0]);
    assert!(report["elections"][0].is_object(), "{report:#}");

    let file = stage.cluster.dir().join("report.html");
    let page = fs::read_to_string(&file).unwrap();
    assert!(page.contains("from 3 of 3 nodes") && page.contains("A crash"));
    assert!(page.contains("Recovery time (RTO)") && !page.contains("Next write"));
    assert!(!page.contains("<i>") && !page.contains("hfs."));
    let hash = report["report_sha256"].as_str().unwrap();
    assert!(
        Command::new("sha256sum")
            .arg(file)
            .output()
            .await
            .unwrap()
            .stdout
            .starts_with(hash.as_bytes())
    );
    let kept = &stage.cluster.root(1).get("sys/gameday/results").await.body["data"]["results"][0];
    assert_eq!([&kept["rehearsed"], &kept["report_sha256"]], ["failover", hash]);
    let logs: Vec<String> = stage
        .cluster
        .nodes
        .iter()
        .map(|node| fs::read_to_string(node.data.join("audit/audit.log")).unwrap())
        .collect();
    assert!(logs.concat().lines().any(|line| line.contains(hash) && line.contains("\"passed\"")));
    let acknowledged = report["verdicts"][0]["checked"].as_u64().unwrap();
    for log in logs {
        let records = log.lines().filter_map(|line| serde_json::from_str::<Json>(line).ok());
        let read_back = records.filter(|one| {
            one["type"] == "response" && !one["request"]["data"]["version"].is_null()
        });
        assert!(read_back.count() as u64 >= acknowledged);
    }
}

#[tokio::test]
async fn cluster_heals_after_the_tool_is_killed() {
    let stage = Stage::of(Cluster::configured(3)).await;
    let leader = stage.cluster.leader().await;
    let follower = leader % 3 + 1;
    let address = &stage.cluster.nodes[leader - 1].api;
    let plan =
        LEADER_LOSS.replace("\"20s\"", "\"5s\"").replace("\"leader\"", &format!("[{leader}]"));
    let mut tool = stage.plan(address, &plan).stdout(Stdio::null()).spawn().unwrap();
    until_lost(&stage.cluster, leader).await;
    tool.kill().await.unwrap();
    eventually("another leader", async || {
        let known = stage.cluster.http(follower).get("sys/leader").await;
        known.body["leader_id"].as_u64().is_some_and(|id| id != leader as u64)
    })
    .await;
    until("the node to serve", Duration::from_secs(60), async || {
        let answer =
            stage.cluster.root(leader).try_send("GET", "sys/namespaces/gameday", None).await;
        let status = answer.ok().map(|answer| answer.status.as_u16());
        (status == Some(200)).then_some(()).ok_or(status)
    })
    .await;
    for (args, code) in [("plan leader-loss", 2), ("abort", 0), ("plan leader-loss", 0)] {
        let done = stage.gameday(address, args).output().await.unwrap();
        assert_eq!(done.status.code(), Some(code), "{done:?}");
    }
}

#[tokio::test]
async fn only_the_namespace_of_a_game_day_is_cleaned_up() {
    let stage = Stage::of(Cluster::configured(1)).await;
    let (root, address) = (stage.cluster.root(1), &stage.cluster.nodes[0].api);
    let (route, run) = ("sys/namespaces/gameday", "run leaked-credential --confirm test");
    // With a handler here, the tool cannot inherit from `nohup` that the signal is ignored.
    let _handler = signal(SignalKind::hangup()).unwrap();
    let mut command = stage.gameday(address, run);
    let mut tool = Process(command.as_std_mut().stdout(Stdio::null()).spawn().unwrap());
    eventually("the namespace", async || root.get(route).await.status == 200).await;
    tool.signal("HUP");
    tool.signal("HUP");
    // 3 if the rehearsal had not begun yet.
    assert!(matches!(tool.exit_code().await, Some(1 | 3)));
    root.get(route).await.expect(404);

    let metadata = json!({ "custom_metadata": { "plan": "gold" } });
    let own = root.post(route, metadata).await.expect(200);
    for (args, code) in [("abort", 0), (run, 2)] {
        let done = stage.gameday(address, args).output().await.unwrap();
        assert_eq!(root.get(route).await.body["data"], own.body["data"]);
        assert_eq!(done.status.code(), Some(code), "{done:?}");
    }
}

/// A proxy that acknowledges the first request with this text in its path, and drops it. It then creates the file `dropped`.
async fn lying_proxy(cluster: &Cluster, victim: &'static str) -> String {
    let (node, dropped) = (cluster.nodes[0].api.clone(), cluster.dir().join("dropped"));
    let (client, has_lied) = (
        reqwest::Client::builder().no_proxy().build().expect("a client"),
        Arc::new(AtomicBool::new(false)),
    );
    let pass = async move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| {
        if method == Method::POST
            && uri.path().contains(victim)
            // The later revocation of a parent would hide a dropped one, so none passes.
            && (!has_lied.swap(true, Ordering::Relaxed) || victim.contains("revoke"))
        {
            fs::write(dropped, "").expect("a file");
            return (StatusCode::OK, HeaderMap::new(), Bytes::from(r#"{"data":{"version":1}}"#));
        }
        let request = client.request(method, format!("{node}{uri}")).headers(headers).body(body);
        let answer = request.send().await.expect("a response");
        (answer.status(), answer.headers().clone(), answer.bytes().await.expect("a body"))
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(pass)).into_future());
    format!("http://{address}")
}

#[tokio::test]
async fn lost_write_forgotten_revocation_and_missed_objective_fail() {
    let stage = Stage::of(Cluster::configured(1)).await;
    let plan = "name = 'wait'\nabout = ''\nrunbook = ''\nfor = '1m'\nobjectives = { rto = '1m', rpo = '0s' }\nstep = [{ what = '', until = 'rm dropped' }]";
    let report = stage.report(&lying_proxy(&stage.cluster, "/data/keys-").await, plan, 1).await;
    let failed = failed_checks(&report);
    assert!(
        ["durability", "linearizability", "Data loss (RPO)"]
            .iter()
            .all(|check| failed.contains(check)),
        "{failed:?}"
    );
    assert_eq!(report["lost"], 1);

    let report = stage.report(&lying_proxy(&stage.cluster, "/token/revoke").await, plan, 1).await;
    assert_eq!(failed_checks(&report), ["revocation"]);

    // The baseline holds only until the step runs, and nothing uses the blocked address.
    let strict = plan
        .replace("rto = '1m'", "rto = '0s'")
        .replace(
            "for = '1m'",
            "for = '1s'\nlimit.failed = 0.9\nbaseline = 'test ! -e broken'\nsettings.address = ''",
        )
        .replace("rm dropped", "touch broken; holdfsat")
        + "\nfault = { target = 'all', inject = 'block', keeps_serving = true, needs_attempt = true }";
    let mut command = stage.plan(&stage.cluster.nodes[0].api, &strict);
    command.args(["--set", &format!("address={}", free_address())]);
    let done = command.output().await.unwrap();
    let [text, stderr] = [&done.stdout, &done.stderr].map(|it| String::from_utf8_lossy(it));
    assert_eq!(done.status.code(), Some(1), "{stderr}");
    let report = serde_json::from_str(&text).unwrap();
    assert_eq!(failed_checks(&report), ["baseline", "Recovery time (RTO)", "step 1"]);
    assert!(text.contains("no node tried") && text.contains("command not found"));
    assert!(stderr.contains("holdfsat") && !text.contains("holdfsat"));
    assert_eq!(command.output().await.unwrap().status.code(), Some(2));
    let kept = stage.cluster.root(1).get("sys/gameday/results").await.body;
    assert_eq!([0, 1, 2].map(|at| &kept["data"]["results"][at]["verdict"]), ["failed"; 3]);
}
