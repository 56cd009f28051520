//! Counts instructions, allocations and syncs for a read and a write, because times differ between machines and runs. A
//! program of its own, because other tests would slow it down too much.

use holdfast_tests::{Cluster, Http, Response, are_installed, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const VALGRIND: &str = "/usr/bin/valgrind";
const REQUESTS: usize = 50;
/// The expected counts, one per line.
const EXPECTED: &str = include_str!("../../benches/instructions.txt");
/// A count that is higher by more than this is an error.
const PERCENT_MAX: u64 = 5;
/// The parts of a request, by the function that contains each. What a node does without requests is not counted.
const PARTS: [(&str, &str); 4] = [
    (
        "http",
        "holdfast_api::http_front::HttpFront::serve::{{closure}}",
    ),
    (
        "request",
        "holdfast_request::core::Core>::handle_traced::{{closure}}",
    ),
    ("apply", "holdfast_store::state::store::StateStore::apply"),
    ("log", "holdfast_store::log::committer::Committer::write"),
];
/// The functions whose calls are counted, for ten requests. Calls of the node's background work count too.
const CALLS: [(&str, &str); 2] = [("allocations", "__rust_alloc"), ("syncs", "fdatasync")];

#[tokio::test]
async fn requests_need_no_more_instructions_than_recorded() {
    if !are_installed(&[VALGRIND]) {
        return;
    }
    let mut cluster = Cluster::configured(1);
    let output = cluster.dir().join("calls");
    let arguments = [
        "--tool=callgrind",
        "--instr-atstart=no",
        // Valgrind runs one thread at a time. By default, a busy one can keep the others waiting for seconds.
        "--fair-sched=yes",
        &format!("--callgrind-out-file={}", output.display()),
    ];
    cluster.node(1).launcher = [VALGRIND]
        .iter()
        .chain(&arguments)
        .map(|word| (*word).to_owned())
        .collect();
    cluster.node(1).start();
    let http = cluster.http(1);
    let slow = Duration::from_secs(180);
    until("the server to start", slow, || async {
        http.try_send("GET", "sys/seal-status", None).await
    })
    .await;
    cluster.initialize(1, 1).await;
    cluster.unseal(1).await;
    let root = cluster.root(1);
    let mount = json!({ "type": "kv", "options": { "version": "2" } });
    root.post("sys/mounts/secret", mount).await.expect(204);
    let process = cluster.nodes[0].pid();
    let mut counts = BTreeMap::new();
    control(process, &["-i", "on"]);
    for (kind, method) in [("write", "POST"), ("read", "GET")] {
        // Valgrind translates code when it first runs, which on a busy machine takes longer than a request may.
        until("the first request", slow, || async {
            let response = request(&root, method, "first").await;
            (response.status == 200).then_some(()).ok_or(response.text)
        })
        .await;
        send(&root, method).await;
        control(process, &["-z"]);
        send(&root, method).await;
        control(process, &["-d", kind]);
    }
    control(process, &["-i", "off"]);
    cluster.node(1).stop();
    for (number, kind) in ["write", "read"].iter().enumerate() {
        let file = output.with_file_name(format!("calls.{}", number + 1));
        counts.extend(parts(kind, &file));
        let profile = std::fs::read_to_string(&file).expect("a profile");
        for (what, function) in CALLS {
            let count = calls(&profile, function) * 10 / REQUESTS as u64;
            counts.insert(format!("{kind} {what}"), count);
        }
    }
    let found: String = counts
        .iter()
        .map(|(part, count)| format!("{part} {count}\n"))
        .collect();
    for line in EXPECTED.lines().filter(|line| !line.starts_with('#')) {
        let (part, expected) = line.rsplit_once(' ').expect("a name and a number");
        let expected: u64 = expected.parse().expect("a number");
        let count = counts.get(part).copied().unwrap_or(u64::MAX);
        assert!(
            count <= expected + expected * PERCENT_MAX / 100,
            "`{part}` needs {count} instead of {expected}. If the change is worth it, replace the \
             numbers in benches/instructions.txt:\n{found}"
        );
    }
}

/// Sends requests one after the other, so that equal versions do equal work.
async fn send(root: &Http, method: &str) {
    for number in 0..REQUESTS {
        let name = (number % 10).to_string();
        request(root, method, &name).await.expect(200);
    }
}

async fn request(root: &Http, method: &str, name: &str) -> Response {
    let body = json!({ "data": { "v": "x".repeat(256) } });
    let body = (method == "POST").then_some(body);
    root.send(method, &format!("secret/data/app/{name}"), body)
        .await
}

fn control(process: u32, arguments: &[&str]) {
    let process = process.to_string();
    let run = Command::new("callgrind_control")
        .args(arguments)
        .arg(process)
        .output();
    let run = run.expect("callgrind_control runs");
    assert!(
        run.status.success(),
        "{}",
        String::from_utf8_lossy(&run.stderr)
    );
}

/// The instructions of each part for one request.
fn parts(kind: &str, file: &Path) -> BTreeMap<String, u64> {
    let run = Command::new("callgrind_annotate")
        .args(["--inclusive=yes", "--threshold=100"])
        .arg(file)
        .output();
    let text = String::from_utf8(run.expect("callgrind_annotate runs").stdout).expect("text");
    let mut counts = BTreeMap::new();
    for line in text.lines() {
        let Some((count, _)) = line.trim_start().split_once(' ') else {
            continue;
        };
        let Ok(count) = count.replace(',', "").parse::<u64>() else {
            continue;
        };
        let Some((part, _)) = PARTS.iter().find(|(_, name)| line.contains(name)) else {
            continue;
        };
        // A function can have several entries, one for each file from which code was inlined. The first has the most.
        counts
            .entry(format!("{kind} {part}"))
            .or_insert(count / REQUESTS as u64);
    }
    // A request runs within the function that serves it.
    let request = counts.get(&format!("{kind} request")).copied();
    if let (Some(http), Some(request)) = (counts.get_mut(&format!("{kind} http")), request) {
        *http = http.checked_sub(request).expect("a part of it");
    }
    counts
}

/// How often the functions were called whose names end like this. A profile gives a name only with the first use of its
/// number, and the number of calls after the function that is called.
fn calls(profile: &str, function: &str) -> u64 {
    let (mut numbers, mut called, mut sum) = (Vec::new(), "", 0);
    for (key, value) in profile.lines().filter_map(|line| line.split_once('=')) {
        let (first, rest) = value.split_once(' ').unwrap_or((value, ""));
        match key {
            "fn" | "cfn" => {
                numbers.extend(rest.ends_with(function).then_some(first));
                called = first;
            }
            "calls" if numbers.contains(&called) => sum += first.parse::<u64>().expect("a number"),
            _ => {}
        }
    }
    sum
}
