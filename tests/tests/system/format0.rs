//! `holdfast operator migrate-data` on data directories of format 0; see `tests/releases/format-0`.

use holdfast_tests::{Cluster, Keys, Member, Settings, binary, eventually, start_with_input};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Fields of responses that depend on the time or the version, and constants of built-in mounts.
const MAY_DIFFER: [&str; 9] = [
    "/ttl",
    "/running_plugin_version",
    "/sys//uuid",
    "/sys//description",
    "/sys//config/token_type",
    "/token//uuid",
    "/cubbyhole//uuid",
    "/cubbyhole//local",
    "/sys//seal_wrap",
];

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases/format-0").join(name)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Unpacks one archive for each node. Returns what the old release knew and answered.
fn unpack(cluster: &mut Cluster, archives: &[&str], known: &str) -> Value {
    for (node, archive) in cluster.nodes.iter().zip(archives) {
        fs::create_dir_all(&node.data).expect("a directory");
        let status = Command::new("tar")
            .args(["--extract", "--gzip", "--no-same-owner", "--touch", "--file"])
            .arg(fixture(&format!("{archive}.tar.gz")))
            .arg("--directory")
            .arg(&node.data)
            .status();
        assert!(status.expect("tar is installed").success());
    }
    let known: Value =
        serde_json::from_slice(&fs::read(fixture(known)).expect("a file")).expect("JSON");
    let shares = known["shares"].as_array().expect("shares");
    cluster.keys = Keys {
        shares: shares.iter().map(|share| text(share).to_owned()).collect(),
        threshold: 3,
        root_token: text(&known["root_token"]).to_owned(),
    };
    known
}

fn one_node(archive: &str) -> (Cluster, Value) {
    let mut cluster = Cluster::configured(1);
    let known = unpack(&mut cluster, &[archive], "node.json");
    (cluster, known)
}

fn run(dir: &Path, shares: &[String], flags: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(["operator", "migrate-data", "-", "--data-dir"]).arg(dir).args(flags);
    let input = shares.join("\r\n") + "\n";
    start_with_input(&mut command, &input).wait_with_output().expect("the command ends")
}

/// Migrates with other shares than those that unseal afterwards. Returns the report.
fn migrate(cluster: &Cluster, id: usize) -> Value {
    let output = run(&cluster.nodes[id - 1].data, &cluster.keys.shares[2..], &["--json"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn assert_fails(output: &Output, reason: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && errors.contains(reason), "{errors}");
}

async fn assert_refuses_to_start(cluster: &mut Cluster) {
    let node = cluster.node(1);
    fs::write(&node.log, "").expect("a file");
    node.start();
    assert_eq!(node.wait_for_exit().await, Some(1));
    let log = fs::read_to_string(&node.log).expect("a log");
    let command = format!("holdfast operator migrate-data --data-dir {}", node.data.display());
    assert!(log.contains(&command), "{log}");
}

/// The contents of all files below a directory, except locks.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let name = PathBuf::from(entry.expect("an entry").file_name());
        let path = dir.join(&name);
        if path.is_dir() {
            found.extend(files(&path).into_iter().map(|(below, bytes)| (name.join(below), bytes)));
        } else if name != Path::new("LOCK") {
            found.insert(name, fs::read(path).expect("a file"));
        }
    }
    found
}

/// Collects the fields of `old` that `new` lacks or has another value for. Later versions add fields.
fn compare(at: &str, old: &Value, new: &Value, differences: &mut Vec<String>) {
    match old {
        _ if MAY_DIFFER.iter().any(|field| at.ends_with(field)) => {}
        Value::Object(fields) if new.is_object() => {
            for (name, value) in fields {
                // Paths are normalized now.
                let name = name.replace("e\u{301}", "\u{e9}");
                compare(&format!("{at}/{name}"), value, &new[&name], differences);
            }
        }
        // The list has one more built-in policy now.
        Value::Array(names) if at.starts_with("sys/policies/acl ") => {
            let now = new.as_array().into_iter().flatten();
            if !now.filter(|name| *name != "default-ceiling").eq(names) {
                differences.push(format!("{at}: {old} became {new}"));
            }
        }
        _ if old == new || crate::everything::is_last_valid_moment(at, old, new) => {}
        _ => differences.push(format!("{at}: {old} became {new}")),
    }
}

async fn assert_same_answers(cluster: &Cluster, id: usize, known: &Value) {
    let root = cluster.root(id);
    eventually("a leader", || async { root.get("sys/mounts").await.status == 200 }).await;
    let mut differences = Vec::new();
    for old in known["answers"].as_array().expect("answers") {
        let (method, path) = (text(&old["method"]), text(&old["path"]));
        let body = Some(old["body"].clone()).filter(Value::is_object);
        let http = cluster.http(id).with_token(text(&old["token"]));
        let new = http.send(method, path, body).await;
        let new = json!({ "status": new.status.as_u16(), "data": new.body["data"] });
        for field in ["status", "data"] {
            compare(&format!("{path} {field}"), &old[field], &new[field], &mut differences);
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[tokio::test]
async fn migrated_node_answers_as_before() {
    for archive in ["killed", "opened-by-1ebc6f6b"] {
        let (mut cluster, known) = one_node(archive);
        let data = cluster.node(1).data.clone();
        let before = files(&data);
        assert_refuses_to_start(&mut cluster).await;
        assert!(files(&data) == before, "a node changed {archive}");

        let report = migrate(&cluster, 1);
        assert!(files(Path::new(text(&report["old_files"]))) == before);
        let share = hex::decode(&cluster.keys.shares[2]).unwrap();
        let secrets: [&[u8]; 3] = [b"canary-", cluster.keys.shares[2].as_bytes(), &share];
        for (name, bytes) in files(&data) {
            let is_found = |secret: &&[u8]| bytes.windows(secret.len()).any(|part| part == *secret);
            assert!(!secrets.iter().any(is_found), "{}", name.display());
        }
        fs::remove_dir_all(text(&report["old_files"])).unwrap();
        cluster.start_unsealed(1).await;
        assert_same_answers(&cluster, 1, &known).await;

        // Two secrets in each mount have the same path after normalization.
        assert_eq!(report["warnings"].as_array().unwrap().len(), 2, "{report}");
        let root = cluster.root(1);
        let renamed = root.get("team/kv1/both-%C3%A9-2").await.expect(200);
        assert_eq!(renamed.body["data"]["at"], "both-e%CC%81");
        let renamed = root.get("secret/data/both-%C3%A9-2").await.expect(200);
        assert_eq!(renamed.body["data"]["data"]["at"], "both-e%CC%81");
    }
}

#[tokio::test]
async fn migrated_data_can_be_changed_and_survives_a_restart() {
    let (mut cluster, known) = one_node("killed");
    migrate(&cluster, 1);
    cluster.start_unsealed(1).await;
    let (root, http) = (cluster.root(1), cluster.http(1));
    let token = |name: &str| http.with_token(text(&known["tokens"][name]));
    for status in [200, 200, 403] {
        token("two_uses").get("secret/data/app/db").await.expect(status);
    }
    token("periodic").post("auth/token/renew-self", json!({})).await.expect(200);
    let parent = token("parent").get("auth/token/lookup-self").await;
    let accessor = json!({ "accessor": parent.body["data"]["accessor"] });
    for (path, body) in [
        ("secret/undelete/app/db", json!({ "versions": [3] })),
        ("auth/token/revoke-accessor", accessor),
        ("sys/auth/userpass", json!({ "type": "userpass" })),
        ("auth/userpass/users/ann", json!({ "password": "correct horse" })),
        ("sys/mounts/gone", json!({ "type": "kv-v2" })),
    ] {
        root.post(path, body).await.expect(204);
    }
    let undeleted = root.get("secret/data/app/db?version=3").await.expect(200);
    assert_eq!(undeleted.body["data"]["data"]["password"], "canary-3");
    let next = json!({ "data": { "password": "new" }, "options": { "cas": 6 } });
    root.post("secret/data/app/db", next).await.expect(200);
    root.delete("sys/mounts/late").await.expect(204);

    cluster.node(1).kill();
    cluster.start_unsealed(1).await;
    let (root, http) = (cluster.root(1), cluster.http(1));
    let latest = root.get("secret/data/app/db").await.expect(200);
    assert_eq!(latest.body["data"]["metadata"]["version"], 7);
    root.get("gone/data/first").await.expect(404);
    let child = http.with_token(text(&known["tokens"]["child"]));
    child.get("auth/token/lookup-self").await.expect(403);
    let password = json!({ "password": "correct horse" });
    http.post("auth/userpass/login/ann", password).await.expect(200);
}

#[tokio::test]
async fn migration_that_is_killed_at_any_step_is_completed_by_the_next() {
    for step in 1.. {
        let (mut cluster, known) = one_node("killed");
        let data = cluster.node(1).data.clone();
        let before = files(&data);
        let flags = ["--abort-at-step", &step.to_string()];
        let output = run(&data, &cluster.keys.shares, &flags);
        if output.status.success() {
            assert!(step > 20, "the migration has only {step} steps");
            break;
        }
        assert_eq!(output.status.code(), None, "step {step}");
        let is_complete = data.join("store-id").exists() && data.join("vote-floor").exists();
        if !is_complete {
            assert_refuses_to_start(&mut cluster).await;
        }
        migrate(&cluster, 1);
        assert!(files(&data.join("format-0")) == before, "step {step}");
        assert!(!data.join("migration.tmp").exists());
        cluster.start_unsealed(1).await;
        assert_same_answers(&cluster, 1, &known).await;
    }
}

#[tokio::test]
async fn refused_migration_says_why_and_changes_nothing() {
    let (mut cluster, _) = one_node("killed");
    let (data, shares) = (cluster.node(1).data.clone(), cluster.keys.shares.clone());
    let before = files(&data);
    let mut current = Cluster::ready(1).await;
    let foreign = current.keys.shares[0].clone();
    for (third, reason) in [
        (shares[0].clone(), "2 different ones were given, and 3 are needed"),
        (foreign, "line 3: the share is mistyped or belongs to another cluster"),
        ("nonsense".to_owned(), "line 3: a share must be"),
    ] {
        let given = [shares[0].clone(), shares[1].clone(), third];
        assert_fails(&run(&data, &given, &[]), reason);
    }
    assert!(files(&data) == before);
    assert_fails(&run(cluster.dir(), &shares, &[]), "node.data_dir");

    let other = current.node(1).data.clone();
    assert_fails(&run(&other, &shares, &[]), "a running node");
    current.node(1).kill();
    assert_fails(&run(&other, &shares, &[]), "no data of format 0");
    migrate(&cluster, 1);
    assert_fails(&run(&data, &shares, &[]), "already migrated");
}

#[tokio::test]
async fn migrated_cluster_has_every_acknowledged_write() {
    // Node 3 lacks writes. It must get them from whichever other node it meets first.
    for (first, last) in [(1, 2), (2, 1)] {
        let dir = tempfile::tempdir().unwrap();
        // The stored membership has these addresses.
        let member = |id| {
            let address = ([127, 32, 0, id], 18301).into();
            Member { region: String::new(), listen: address, advertised: address }
        };
        let settings = Settings {
            binary: binary(),
            tls: false,
            log_level: "debug",
            timing: "lan",
            home_region: String::new(),
            members: [1, 2, 3].map(member).into(),
        };
        let mut cluster = Cluster::create(dir.path(), &settings).unwrap();
        let known = unpack(&mut cluster, &["cluster-1", "cluster-2", "cluster-3"], "cluster.json");
        for id in [3, first] {
            migrate(&cluster, id);
            cluster.start_unsealed(id).await;
        }
        assert_same_answers(&cluster, 3, &known).await;
        cluster.root(3).post("kv/new", json!({ "a": 1 })).await.expect(204);

        migrate(&cluster, last);
        cluster.start_unsealed(last).await;
        assert_same_answers(&cluster, last, &known).await;
        cluster.node(first).kill();
        let root = cluster.root(last);
        eventually("a write without the first leader", || async {
            root.post("kv/newer", json!({ "a": 2 })).await.status == 204
        })
        .await;
        root.get("kv/new").await.expect(200);
    }
}
