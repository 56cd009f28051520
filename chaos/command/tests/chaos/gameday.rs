//! Game days on clusters of real processes.
#![expect(clippy::unwrap_used, reason = "an error fails the test")]

use holdfast_tests::{
    Cluster, Member, Settings, are_installed, binary, eventually, free_address, until,
};
use serde_json::{Value as Json, json};
use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

/// Begins to pause the leader, for longer than any test.
const LONG: [(&str, &str); 1] = [("for = \"20s\"", "for = \"1h\"")];

/// A cluster with an audit device.
async fn cluster(count: usize) -> Cluster {
    audited(Cluster::ready(count).await).await
}

async fn audited(cluster: Cluster) -> Cluster {
    cluster.root(1).enable_audit("audit.log").await;
    cluster
}

/// A command as a user types it on a machine that reaches all hosts.
fn command(cluster: &Cluster, program: &str, args: &[&str]) -> Command {
    let dir = cluster.dir().display();
    let addresses: Vec<&str> = cluster.nodes.iter().map(|node| node.api.as_str()).collect();
    let pid = format!("pgrep -f '^[^ ]*holdfast server .*{dir}/node{{id}}.toml'");
    let mut command = Command::new(program);
    command
        .args(args)
        .env("HOLDFAST_BIN", binary())
        .env("HOLDFAST_ADDR", addresses.join(","))
        .env("HOLDFAST_TOKEN", &cluster.keys.root_token)
        .env("HOLDFAST_GAMEDAY_SHELL", format!("env HOME={dir} sh"))
        .env("HOLDFAST_GAMEDAY_PID", pid)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn gameday(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = command(cluster, env!("CARGO_BIN_EXE_holdfast-chaos"), &["gameday"]);
    command.args(args);
    command
}

fn begin(cluster: &Cluster, plan: &str) -> Child {
    let args = ["run", plan, "--confirm", "test", "--json"];
    gameday(cluster, &args).spawn().unwrap()
}

/// Runs `holdfast` in the namespace of the rehearsal.
fn holdfast(cluster: &Cluster, args: &[&str]) -> Output {
    let mut command = command(cluster, binary().to_str().unwrap(), args);
    command.env("HOLDFAST_NAMESPACE", "gameday");
    command.output().unwrap()
}

/// The exit code and the outcome.
fn outcome(done: &Output) -> (Option<i32>, Json) {
    let outcome = serde_json::from_slice(&done.stdout);
    (done.status.code(), outcome.unwrap_or_else(|_| panic!("{done:?}")))
}

/// A file with a shipped plan after some replacements.
fn changed(cluster: &Cluster, plan: &str, changes: &[(&str, &str)]) -> String {
    let shipped = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../gamedays");
    let mut text = fs::read_to_string(shipped.join(format!("{plan}.toml"))).unwrap();
    for (from, to) in changes {
        assert!(text.contains(from), "{plan}: {from}");
        text = text.replace(from, to);
    }
    let path = cluster.dir().join(format!("{plan}.toml"));
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// The nodes whose processes are paused.
fn paused(cluster: &Cluster) -> Vec<usize> {
    let is_paused = |pid: u32| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        stat.rsplit_once(") ").unwrap().1.starts_with('T')
    };
    cluster.nodes.iter().filter(|node| is_paused(node.pid())).map(|node| node.id).collect()
}

/// What the audit log says about rehearsals: event, plan and caller.
fn recorded(cluster: &Cluster) -> Vec<[String; 3]> {
    let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
    let mut found = Vec::new();
    for node in &cluster.nodes {
        let log = fs::read_to_string(node.data.join("audit/audit.log")).unwrap_or_default();
        for record in log.lines().map(|line| serde_json::from_str::<Json>(line).unwrap()) {
            let metadata = &record["request"]["data"]["custom_metadata"];
            if record["type"] == "response" && metadata.is_object() {
                let caller = text(&record["auth"]["display_name"]);
                found.push([text(&metadata["event"]), text(&metadata["plan"]), caller]);
            }
        }
    }
    found.sort();
    found
}

/// A token with the policy that the manual gives for game days.
async fn token(cluster: &Cluster) -> String {
    let root = cluster.root(1);
    let text = include_str!("../../../../docs/operations/game-days.md");
    let policy = text.split("```hcl").nth(1).unwrap();
    let policy = json!({ "policy": policy.split("```").next() });
    root.post("sys/policies/acl/gameday", policy).await.expect(204);
    let request = json!({ "policies": ["gameday"], "display_name": "ops" });
    root.create_token(request).await
}

#[tokio::test]
async fn rehearsal_needs_audit_and_confirmation_and_is_recorded() {
    let cluster = Cluster::ready(3).await;
    let token = token(&cluster).await;
    let brief = changed(&cluster, "leader-loss", &[("\"20s\"", "\"4s\"")]);
    let run = |args: &[&str]| {
        let mut command = gameday(&cluster, &["run", &brief]);
        command.args(args).env("HOLDFAST_TOKEN", &token);
        command.output().unwrap()
    };
    let text = |done: &Output| String::from_utf8_lossy(&done.stdout).into_owned();
    let device = json!({ "type": "file", "options": { "file_path": "discard" } });
    cluster.root(1).post("sys/audit/none", device).await.expect(204);
    let unready = run(&["--confirm", "test"]);
    assert_eq!(unready.status.code(), Some(2), "{unready:?}");
    assert!(text(&unready).contains("NOT READY  there is no audit device"));

    cluster.root(1).enable_audit("audit.log").await;
    let wrong = run(&["--confirm", "prod"]);
    assert_eq!(wrong.status.code(), Some(3), "{wrong:?}");
    let dry = run(&[]);
    assert_eq!(dry.status.code(), Some(0), "{dry:?}");
    assert!(text(&dry).contains("--confirm test"));
    assert!(recorded(&cluster).is_empty() && paused(&cluster).is_empty());

    let leader = cluster.leader().await;
    let (code, done) = outcome(&run(&["--confirm", "test", "--json"]));
    assert_eq!(code, Some(0), "{done:#}");
    assert_eq!(done["nodes"], json!([leader]));
    assert_eq!(done["aborted"], Json::Null);
    let event = |event: &str| [event, "leader-loss", "token-ops"].map(str::to_owned);
    assert_eq!(recorded(&cluster), [event("begin"), event("end")]);
    assert!(paused(&cluster).is_empty());
    cluster.root(1).get("sys/namespaces/gameday").await.expect(404);
}

#[tokio::test]
async fn fault_ends_by_itself_or_by_abort() {
    let cluster = cluster(3).await;
    let long = changed(&cluster, "leader-loss", &LONG);
    let is_paused = || async { paused(&cluster).len() == 1 };
    let nobody_is = || async { paused(&cluster).is_empty() };

    let mut program = begin(&cluster, &long);
    eventually("the leader to be paused", is_paused).await;
    program.kill().unwrap();
    program.wait().unwrap();
    eventually("the leader to go on", nobody_is).await;
    let abort = || gameday(&cluster, &["abort"]).output().unwrap();
    let again = gameday(&cluster, &["plan", &long]).output().unwrap();
    assert_eq!(again.status.code(), Some(2), "{again:?}");
    assert!(abort().status.success());

    let program = begin(&cluster, &long);
    eventually("the leader to be paused", is_paused).await;
    let ended = abort();
    assert!(ended.status.success(), "{ended:?}");
    assert!(paused(&cluster).is_empty());
    let (code, aborted) = outcome(&program.wait_with_output().unwrap());
    let why = aborted["aborted"].as_str().unwrap_or_default();
    assert!(why.contains("`gameday abort`"), "{aborted:#}");
    assert_eq!(code, Some(1));

    // This plan lies: no majority is left.
    let changes = [
        LONG[0],
        ("\"leader\"\ninject = \"isolate\"", "[1, 2]\nkeeps_serving = true"),
        ("\"10s\"", "\"2s\""),
    ];
    let harmful = changed(&cluster, "leader-loss", &changes);
    let (code, failed) = outcome(&begin(&cluster, &harmful).wait_with_output().unwrap());
    let why = failed["aborted"].as_str().unwrap_or_default();
    assert!(why.ends_with("of the recent test writes failed"), "{failed:#}");
    assert_eq!(code, Some(1));
    assert!(failed["recovered_after_ms"].is_u64(), "{failed:#}");
    assert!(paused(&cluster).is_empty());
    // The second abort may be recorded by both programs.
    let records = recorded(&cluster);
    let count = |event: &str| records.iter().filter(|record| record[0] == event).count();
    assert_eq!((count("begin"), count("end")), (3, 0));
    assert!((3..=4).contains(&count("abort")), "{records:?}");
}

#[tokio::test]
async fn loss_of_a_lease_holders_region_is_rehearsed() {
    let dir = tempfile::tempdir().unwrap();
    let member = |(address, region): (SocketAddr, &str)| Member {
        region: region.to_owned(),
        listen: address,
        advertised: address,
    };
    let addresses = [(); 3].map(|()| free_address()).into_iter();
    let settings = Settings {
        binary: binary(),
        tls: false,
        log_level: "debug",
        timing: "wan",
        home_region: String::new(),
        members: addresses.zip(["a", "b", "c"]).map(member).collect(),
    };
    let cluster = Cluster::create(dir.path(), &settings).unwrap();
    cluster.configure_read_leases(&[]).unwrap();
    let cluster = audited(cluster.made_ready().await).await;
    cluster.wait_for_read_leases(&[1, 2, 3]).await.unwrap();
    let brief = changed(&cluster, "holder-region-loss", &[("\"1m\"", "\"8s\"")]);
    // Nodes learn of each other's leases from pings.
    eventually("the plan to find a holder", || async {
        gameday(&cluster, &["plan", &brief]).output().unwrap().status.success()
    })
    .await;

    let leader = cluster.leader().await;
    let (code, done) = outcome(&begin(&cluster, &brief).wait_with_output().unwrap());
    assert_eq!(code, Some(0), "{done:#}");
    assert_eq!(done["leader"], json!(leader));
    assert_eq!(done["nodes"].as_array().unwrap().len(), 1);
    assert_ne!(done["nodes"], json!([leader]));
    assert!(paused(&cluster).is_empty());
}

#[tokio::test]
async fn people_rehearse_a_leaked_credential_and_a_failed_rotation() {
    // The rotation is mostly waiting.
    tokio::join!(failed_rotation(), leaked_credential());
}

async fn failed_rotation() {
    let cluster = cluster(1).await;
    // The plan says when it has seen the failure. The cluster reports it when it has tried again, after ten seconds.
    let seen = cluster.dir().join("seen");
    let says = format!("grep -q failing; touch {}", seen.display());
    let plan = changed(&cluster, "failed-rotation", &[("grep -q failing", says.as_str())]);
    let program = begin(&cluster, &plan);
    until("a failing rotation", Duration::from_secs(60), || async {
        seen.exists().then_some(()).ok_or("not yet")
    })
    .await;
    let ended = holdfast(&cluster, &["delete", "canary/rotation/db"]);
    assert!(ended.status.success(), "{ended:?}");
    let (code, done) = outcome(&program.wait_with_output().unwrap());
    assert_eq!(code, Some(0), "{done:#}");
}

async fn leaked_credential() {
    let cluster = cluster(1).await;
    let program = begin(&cluster, "leaked-credential");
    eventually("the leaked token", || async {
        let revoke = ["incident", "revoke", "--entity", "ci-runner", "--yes"];
        holdfast(&cluster, &revoke).status.success()
    })
    .await;
    let changed = holdfast(&cluster, &["kv", "put", "canary/app", "password=new"]);
    assert!(changed.status.success(), "{changed:?}");
    let (code, done) = outcome(&program.wait_with_output().unwrap());
    assert_eq!(code, Some(0), "{done:#}");
    assert_eq!(done["steps"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn sealed_majority_is_noticed_until_people_unseal_it() {
    let mut cluster = cluster(3).await;
    // The plan says when it has begun, and when it has seen the sealed nodes.
    let [begun, seen] = ["begun", "seen"].map(|name| cluster.dir().join(name));
    let condition = r#"test "$sealed" -gt "$((nodes / 2))""#;
    let says = format!("touch {}; {condition}; touch {}", begun.display(), seen.display());
    // Nodes that restart do not answer for a moment.
    let changes = [(condition, says.as_str()), ("failed = 0.6", "failed = 0.95")];
    let plan = changed(&cluster, "sealed-majority", &changes);
    let program = begin(&cluster, &plan);
    eventually("the rehearsal", || async { begun.exists() }).await;
    for id in [2, 3] {
        cluster.node(id).stop();
        cluster.start(id).await;
    }
    eventually("two sealed nodes to be seen", || async { seen.exists() }).await;
    for id in [2, 3] {
        cluster.unseal(id).await;
    }
    let (code, done) = outcome(&program.wait_with_output().unwrap());
    assert_eq!(code, Some(0), "{done:#}");
}

#[tokio::test]
async fn unreachable_address_is_reachable_after_abort() {
    let usable = || Command::new("/usr/sbin/nft").args(["list", "tables"]).output();
    if !are_installed(&["/usr/sbin/nft"]) {
        return;
    }
    if !usable().unwrap().status.success() {
        return holdfast_tests::unsupported("packet filters need root");
    }
    let cluster = cluster(1).await;
    let provider = TcpListener::bind("127.0.0.77:0").unwrap();
    let address: SocketAddr = provider.local_addr().unwrap();
    // Connections that nobody accepts would soon make it unreachable.
    std::thread::spawn(move || provider.incoming().for_each(drop));
    let is_reachable = || TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_ok();
    assert!(is_reachable());
    let set = format!("address={address}");
    let args = ["run", "unreachable-identity-provider", "--confirm", "test", "--set", &set];
    let mut program = gameday(&cluster, &args).spawn().unwrap();
    eventually("the address to be blocked", || async { !is_reachable() }).await;
    cluster.root(1).get("sys/mounts").await.expect(200);
    assert!(gameday(&cluster, &["abort"]).status().unwrap().success());
    assert!(is_reachable());
    assert_eq!(program.wait().unwrap().code(), Some(1));
}
