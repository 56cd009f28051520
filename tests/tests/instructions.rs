//! Counts the instructions, allocations and syncs that a read and a write cause, because times differ between machines
//! and runs.
//!
//! The counts must not depend on how busy the machine is. So Valgrind counts only within the functions that serve a
//! request, and writes one profile per request. Profiles with log entries of the node's own, such as clock ticks, are
//! left out.

use holdfast_tests::{Cluster, Http, Response, are_installed, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const VALGRIND: &str = "/usr/bin/valgrind";
/// Requests of each kind that are measured, after as many that are not.
const REQUESTS: usize = 50;
/// Fewest profiles of each kind that must be left.
const SAMPLES_MIN: u64 = 5;
/// The expected counts, one per line.
const EXPECTED: &str = include_str!("../../benches/instructions.txt");
/// A count that is higher by more than this is an error. Processors differ by up to 4 %.
const PERCENT_MAX: u64 = 5;

/// Called once per request; a new profile begins with it.
const BEGIN: &str = "holdfast_api::http_front::HttpFront::serve";
const HTTP: &str = "holdfast_api::http_front::HttpFront::serve::{{closure}}";
/// Runs within `HTTP`.
const REQUEST: &str = "holdfast_request::core::Core>::handle_traced::{{closure}}";
const APPLY: &str = "holdfast_store::state::store::StateStore::apply";
const LOG: &str = "holdfast_store::log::committer::Committer::write";
/// Called once per log entry.
const ENTRY: &str = "holdfast_machine::machine::Machine::apply";

#[tokio::test]
async fn requests_need_no_more_instructions_than_recorded() {
    if !are_installed(&[VALGRIND]) {
        return;
    }
    let (mut cluster, profiles) = start().await;
    let (root, process) = (cluster.root(1), cluster.nodes[0].pid());
    let mut counts = BTreeMap::new();
    control(process, &["-i", "on"]);
    for (kind, method, entries) in [("write", "POST", 1), ("read", "GET", 0)] {
        // Valgrind translates code when it first runs, which on a busy machine takes longer than a request may.
        until("the first request", Duration::from_secs(180), || async {
            let response = request(&root, method, "first").await;
            (response.status == 200).then_some(()).ok_or(response.text)
        })
        .await;
        // One after the other, so that equal versions do equal work. The last one ends the profile before it.
        for number in 0..=2 * REQUESTS {
            let name = (number % 10).to_string();
            request(&root, method, &name).await.expect(200);
        }
        let found = averages(&newest(&profiles), entries);
        counts.extend(found.map(|(part, count)| (format!("{kind} {part}"), count)));
    }
    control(process, &["-i", "off"]);
    cluster.node(1).stop();
    let found: String = counts
        .iter()
        .map(|(part, count)| format!("{part} {count}\n"))
        .collect();
    for line in EXPECTED.lines().filter(|line| !line.starts_with('#')) {
        let (part, expected) = line.rsplit_once(' ').expect("a name and a number");
        let expected: u64 = expected.parse().expect("a number");
        let (count, margin) = (counts[part], expected * PERCENT_MAX / 100);
        assert!(
            count <= expected + margin,
            "`{part}` needs {count} instead of {expected}. If the change is worth it, replace the \
             numbers in benches/instructions.txt:\n{found}"
        );
        assert!(
            count >= expected / 2,
            "`{part}` is only {count}. Correct the name of its function in this test, or lower the \
             numbers in benches/instructions.txt:\n{found}"
        );
    }
}

/// An unsealed node under Valgrind with a KV engine, and the directory of its profiles.
async fn start() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::configured(1);
    let profiles = cluster.dir().join("profiles");
    std::fs::create_dir(&profiles).expect("a directory");
    let mut launcher = vec![
        VALGRIND.to_owned(),
        "--tool=callgrind".to_owned(),
        "--instr-atstart=no".to_owned(),
        "--compress-strings=no".to_owned(),
        // Valgrind runs one thread at a time. By default, a busy one can keep the others waiting for seconds.
        "--fair-sched=yes".to_owned(),
        format!("--callgrind-out-file={}/calls", profiles.display()),
        format!("--dump-before={BEGIN}"),
    ];
    launcher.extend([HTTP, APPLY, LOG].map(|function| format!("--toggle-collect={function}")));
    cluster.node(1).launcher = launcher;
    cluster.node(1).start();
    let http = cluster.http(1);
    until("the server to start", Duration::from_secs(180), || async {
        http.try_send("GET", "sys/seal-status", None).await
    })
    .await;
    cluster.initialize(1, 1).await;
    cluster.unseal(1).await;
    let mount = json!({ "type": "kv", "options": { "version": "2" } });
    let mounted = cluster.root(1).post("sys/mounts/secret", mount).await;
    mounted.expect(204);
    (cluster, profiles)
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

/// The profiles of the last requests, in order.
fn newest(directory: &Path) -> Vec<Profile> {
    let file = |number: usize| directory.join(format!("calls.{number}"));
    let count = (1..).take_while(|&number| file(number).exists()).count();
    assert!(count > REQUESTS, "`{BEGIN}` began only {count} profiles");
    let read = |number| Profile::parse(&std::fs::read_to_string(file(number)).expect("a profile"));
    (count - REQUESTS + 1..=count).map(read).collect()
}

/// Instructions of each part for one request; allocations and syncs for ten. A request makes `entries` log entries.
fn averages(profiles: &[Profile], entries: u64) -> [(&'static str, u64); 6] {
    // An entry may be written during one request and applied during the next.
    let is_undisturbed = |near: &&[Profile]| near.iter().all(|it| it.of(ENTRY).calls == entries);
    let samples = || profiles.windows(3).filter(is_undisturbed).map(|it| &it[1]);
    let count = samples().count() as u64;
    assert!(
        count >= SAMPLES_MIN,
        "only {count} requests and their neighbors made {entries} log entries"
    );
    let instructions = |name| samples().map(|it| it.of(name).instructions).sum::<u64>() / count;
    let calls = |name| samples().map(|it| it.of(name).calls).sum::<u64>() * 10 / count;
    [
        ("allocations", calls("__rust_alloc")),
        ("apply", instructions(APPLY)),
        ("http", instructions(HTTP) - instructions(REQUEST)),
        ("log", instructions(LOG)),
        ("request", instructions(REQUEST)),
        ("syncs", calls("fdatasync") + calls("fsync")),
    ]
}

#[derive(Clone, Copy, Default)]
struct Cost {
    calls: u64,
    /// With those of the functions that it calls.
    instructions: u64,
}

/// The cost of each function in a file of callgrind.
struct Profile(BTreeMap<String, Cost>);

impl Profile {
    /// A call has three lines: `cfn=NAME`, `calls=COUNT POSITION` and `POSITION INSTRUCTIONS`.
    fn parse(text: &str) -> Self {
        let number = |word: Option<&str>| word.map_or(0, |it| it.parse::<u64>().expect("a number"));
        let (mut costs, mut called) = (BTreeMap::<String, Cost>::new(), "");
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            if let Some(name) = line.strip_prefix("cfn=") {
                called = name;
            } else if let Some(calls) = line.strip_prefix("calls=") {
                let cost = costs.entry(called.to_owned()).or_default();
                cost.calls += number(calls.split(' ').next());
                cost.instructions += number(lines.next().expect("a cost").split(' ').nth(1));
            }
        }
        Self(costs)
    }

    /// The sum for the functions whose names end like this.
    fn of(&self, name: &str) -> Cost {
        let functions = self.0.iter().filter(|(it, _)| it.ends_with(name));
        functions.fold(Cost::default(), |sum, (_, cost)| Cost {
            calls: sum.calls + cost.calls,
            instructions: sum.instructions + cost.instructions,
        })
    }
}
