//! Counts the instructions, allocations and syncs that a read and a write cause, because times differ between machines
//! and runs.
//!
//! The counts must not depend on how busy the machine is. So Valgrind counts only within the functions that serve a
//! request. The leader's clock ticks pass through some of them too; their cost is measured on the idle node, and
//! subtracted.

use holdfast_tests::{Cluster, Http, Response, are_installed, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const VALGRIND: &str = "/usr/bin/valgrind";
/// Requests of each kind that are measured, after as many that are not.
const REQUESTS: u64 = 50;
/// Clock ticks that are measured on the idle node.
const TICKS: u64 = 10;
/// Valgrind translates code when it first runs, which on a busy machine takes longer than a request may.
const SLOW: Duration = Duration::from_secs(180);
/// The expected counts, one per line.
const EXPECTED: &str = include_str!("../../benches/instructions.txt");
/// A count that is higher by more than this is an error. Processors differ by up to 4 %.
const PERCENT_MAX: u64 = 5;

const HTTP: &str = "<holdfast_api::http_front::HttpFront>::serve::{closure#0}";
/// Runs within `HTTP`.
const REQUEST: &str = "<holdfast_request::service::NodeService>::handle_traced::{closure#0}";
const APPLY: &str = "<holdfast_store::state::store::StateStore>::apply";
const LOG: &str = "<holdfast_store::log::committer::Committer>::write";
/// Runs within `REQUEST`, but once per interval, so more often if the requests are slow.
const QUOTA_REFRESH: &str = "holdfast_request::features::quotas::read_quotas";
/// Valgrind also counts its calls from background work, but not the instructions of those. So they measure allocations.
const ALLOCATE: &str = "__rust_alloc";
const ALLOCATE_INSTRUCTIONS: u64 = 8;
/// Its calls from the leader's periodic work are the ticks.
const PROPOSE: &str = "propose_here";
const PERIODIC_WORK: &str = "holdfast_consensus::duties::";

#[tokio::test]
#[expect(clippy::print_stdout, reason = "`--nocapture` shows the counts")]
async fn requests_need_no_more_instructions_than_recorded() {
    if !are_installed(&[VALGRIND]) {
        return;
    }
    let (mut cluster, directory) = start().await;
    let (root, process) = (cluster.root(1), cluster.nodes[0].pid());
    control(process, &["-i", "on"]);
    let mut measured = Vec::new();
    for (kind, method) in [("write", "POST"), ("read", "GET")] {
        until("the first request", SLOW, || async {
            let response = request(&root, method, "first").await;
            (response.status == 200).then_some(()).ok_or(response.text)
        })
        .await;
        send(&root, method).await;
        control(process, &["-z"]);
        send(&root, method).await;
        measured.push((kind, dump(process, &directory)));
    }
    // Each dump has what happened since the previous one.
    let (mut idle, deadline) = (String::new(), Instant::now() + SLOW);
    while Profile::parse(&idle).ticks < TICKS {
        assert!(Instant::now() < deadline, "no ticks; correct `PROPOSE`");
        idle += &dump(process, &directory);
    }
    let (idle, mut counts) = (Profile::parse(&idle), BTreeMap::new());
    for (kind, text) in measured {
        let found = per_request(&Profile::parse(&text), &idle);
        counts.extend(found.map(|(part, count)| (format!("{kind} {part}"), count)));
    }
    control(process, &["-i", "off"]);
    cluster.node(1).stop();
    let found: String = counts.iter().map(|(part, count)| format!("{part} {count}\n")).collect();
    println!("{found}");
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
    ];
    let counted = [HTTP, APPLY, LOG, PROPOSE];
    launcher.extend(counted.map(|function| format!("--toggle-collect=*{function}")));
    cluster.node(1).launcher = launcher;
    // Its writes would count for whichever requests run at that time.
    let no_probe = ("HOLDFAST_TELEMETRY_PROBE".into(), "false".into());
    cluster.node(1).variables.push(no_probe);
    cluster.node(1).start();
    let http = cluster.http(1);
    until("the server to start", SLOW, || async {
        http.try_send("GET", "sys/seal-status", None).await
    })
    .await;
    cluster.initialize(1, 1).await;
    cluster.unseal(1).await;
    let mount = json!({ "type": "kv", "options": { "version": "2" } });
    cluster.root(1).post("sys/mounts/secret", mount).await.expect(204);
    (cluster, profiles)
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
    root.send(method, &format!("secret/data/app/{name}"), body).await
}

fn control(process: u32, arguments: &[&str]) {
    let process = process.to_string();
    let run = Command::new("callgrind_control")
        .args(arguments)
        .arg(process)
        .output()
        .expect("callgrind_control runs");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
}

/// Makes Valgrind write its counts and reset them. Returns the file's text.
fn dump(process: u32, directory: &Path) -> String {
    control(process, &["-d"]);
    let files = (1..).map(|number| directory.join(format!("calls.{number}")));
    let newest = files.take_while(|file| file.exists()).last();
    std::fs::read_to_string(newest.expect("a profile")).expect("text")
}

/// Instructions of each part for one request; allocations and syncs for ten.
fn per_request(busy: &Profile, idle: &Profile) -> [(&'static str, u64); 6] {
    let without_ticks = |count: &dyn Fn(&Profile) -> u64| {
        count(busy).saturating_sub(count(idle) * busy.ticks / idle.ticks)
    };
    let instructions = |name| without_ticks(&|it| it.of(name).instructions) / REQUESTS;
    let allocator = without_ticks(&|it| it.allocator_instructions);
    let calls = |name| without_ticks(&|it| it.of(name).calls) * 10 / REQUESTS;
    [
        ("allocations", allocator * 10 / ALLOCATE_INSTRUCTIONS / REQUESTS),
        ("apply", instructions(APPLY)),
        ("http", instructions(HTTP) - instructions(REQUEST)),
        ("log", instructions(LOG)),
        ("request", instructions(REQUEST) - instructions(QUOTA_REFRESH)),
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
#[derive(Default)]
struct Profile {
    costs: BTreeMap<String, Cost>,
    ticks: u64,
    /// Those of `ALLOCATE` itself.
    allocator_instructions: u64,
}

impl Profile {
    /// A call has three lines: `cfn=NAME`, `calls=COUNT POSITION` and `POSITION INSTRUCTIONS`.
    fn parse(text: &str) -> Self {
        let number = |word: Option<&str>| word.map_or(0, |it| it.parse::<u64>().expect("a number"));
        let (mut profile, mut caller, mut called) = (Self::default(), "", "");
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            match line.split_once('=') {
                Some(("fn", name)) => caller = name,
                Some(("cfn", name)) => called = name,
                Some(("calls", calls)) => {
                    let calls = number(calls.split(' ').next());
                    let cost = profile.costs.entry(called.to_owned()).or_default();
                    cost.calls += calls;
                    cost.instructions += number(lines.next().expect("a cost").split(' ').nth(1));
                    if caller.starts_with(PERIODIC_WORK) && called.ends_with(PROPOSE) {
                        profile.ticks += calls;
                    }
                }
                None if caller.ends_with(ALLOCATE) && !line.contains(':') => {
                    profile.allocator_instructions += number(line.split(' ').nth(1));
                }
                _ => {}
            }
        }
        profile
    }

    /// The sum for the functions whose names end like this.
    fn of(&self, name: &str) -> Cost {
        let functions = self.costs.iter().filter(|(it, _)| it.ends_with(name));
        functions.fold(Cost::default(), |sum, (_, cost)| Cost {
            calls: sum.calls + cost.calls,
            instructions: sum.instructions + cost.instructions,
        })
    }
}
