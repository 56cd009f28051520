//! Fails the system calls of a start on the data directory, one in each start. The next start must have all data.
//!
//! `cargo xtask ci --full` tries every call, and other runs a sample.

use holdfast_tests::{Cluster, are_installed, eventually};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

const STRACE: &str = "/usr/bin/strace";
/// The calls are divided among this many tests.
const PARTS: usize = 2;
/// A sample has one of this many calls.
const SAMPLE: usize = 31;
const SECRETS: [&str; 2] = ["secret/data/in-a-table", "secret/data/only-in-the-journal"];

/// A file, a system call, and its number among such calls of one thread.
type FileCall = (String, String, usize);

#[tokio::test]
async fn even_calls_of_a_start_can_fail_without_loss() {
    fail_each_call(0).await;
}

#[tokio::test]
async fn odd_calls_of_a_start_can_fail_without_loss() {
    fail_each_call(1).await;
}

async fn fail_each_call(part: usize) {
    if !are_installed(&[STRACE]) {
        return;
    }
    let mut cluster = after_a_power_cut().await;
    let (data, image) = (cluster.node(1).data.clone(), cluster.dir().join("image"));
    copy(&data, &image);
    let trace = traced_start(&mut cluster, &["--trace=%file,%desc".to_owned()]).await;
    let calls = file_calls(&trace, &data.to_string_lossy());
    assert!(calls.len() > 200, "{trace}");
    let sample = std::env::var_os("HOLDFAST_FULL").map_or(SAMPLE, |_| 1);
    let (mut tried, mut failed) = (0, 0);
    for (file, call, number) in calls.iter().step_by(sample).skip(part).step_by(PARTS) {
        fs::remove_dir_all(&data).unwrap();
        copy(&image, &data);
        let case = format!("after {call} number {number} on {file}");
        fs::write(&cluster.node(1).log, format!("{case}\n")).unwrap();
        let options = [
            format!("--trace-path={file}"),
            format!("--trace={call}"),
            format!("--inject={call}:error=EIO:when={number}"),
        ];
        let trace = traced_start(&mut cluster, &options).await;
        tried += 1;
        failed += usize::from(trace.contains("(INJECTED)"));
        let log = fs::read_to_string(&cluster.node(1).log).unwrap();
        for verdict in ["is corrupt", "quarantined", "panicked"] {
            assert!(!log.contains(verdict), "{log}");
        }
        cluster.start_unsealed(1).await;
        for path in SECRETS {
            assert_eq!(cluster.root(1).get(path).await.status, 200, "{path} {case}");
        }
        cluster.node(1).kill();
    }
    // Background threads make some calls only after the node has answered.
    assert!(failed * 4 >= tried * 3, "{failed} of {tried} calls failed");
}

/// A stopped node with [`SECRETS`].
async fn after_a_power_cut() -> Cluster {
    let mut cluster = Cluster::ready(1).await;
    let body = json!({ "data": { "a": "b" } });
    cluster.root(1).post(SECRETS[0], body.clone()).await.expect(200);
    cluster.node(1).stop();
    cluster.start_unsealed(1).await;
    let files =
        fs::read_dir(cluster.node(1).data.join("log")).unwrap().map(|file| file.unwrap().path());
    let wal = files.filter(|file| file.extension().is_some_and(|it| it == "log")).max();
    let wal = File::options().write(true).open(wal.unwrap()).unwrap();
    let len = wal.metadata().unwrap().len();
    cluster.root(1).post(SECRETS[1], body).await.expect(200);
    cluster.node(1).kill();
    wal.set_len(len).unwrap();
    cluster
}

/// Runs the node under strace until it answers or exits. Returns the trace.
async fn traced_start(cluster: &mut Cluster, options: &[String]) -> String {
    let (http, trace) = (&cluster.http(1), cluster.dir().join("trace"));
    // The last strace may still write to its file.
    let _absent = fs::remove_file(&trace);
    let node = cluster.node(1);
    let launcher = [STRACE, "-Dfy", "--seccomp-bpf", "-o", trace.to_str().unwrap()];
    node.launcher = [&launcher.map(str::to_owned)[..], options].concat();
    node.start();
    eventually("an answer or an exit", || {
        let has_ended = node.ended().is_some();
        async move { has_ended || http.try_send("GET", "sys/health", None).await.is_ok() }
    })
    .await;
    node.kill();
    node.launcher.clear();
    fs::read_to_string(trace).unwrap()
}

fn file_calls(trace: &str, dir: &str) -> BTreeSet<FileCall> {
    let mut counts = BTreeMap::<_, usize>::new();
    let calls = trace.lines().filter_map(|line| {
        let (thread, rest) = line.split_once(' ')?;
        let (call, arguments) = rest.trim_start().split_once('(')?;
        let file = arguments[arguments.find(dir)?..].split(['"', '>']).next()?;
        // These do not reach the disk, and `LOG` has RocksDB's messages.
        if ["close", "fcntl"].contains(&call) || call.starts_with('<') || file.contains("/LOG") {
            return None;
        }
        let count = counts.entry((thread, call, file)).or_default();
        *count += 1;
        Some((file.to_owned(), call.to_owned(), *count))
    });
    calls.collect()
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}
