//! Saves and restores a cluster's state with the client program.

pub(crate) mod continuous;
mod destinations;

use crate::import::Moto;
use crate::members::{Keys, Machine, holdfast};
use holdfast_tests::{Cluster, Http, are_installed, binary, eventually, printed, until};
use serde_json::{Value as Json, json};
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

const CURL: &str = "/usr/bin/curl";

fn snapshot(cluster: &Cluster, node: usize, token: &str, args: &[&str]) -> Output {
    command(&cluster.nodes[node - 1].api, token, args).output().expect("holdfast operator snapshot")
}

pub(crate) fn command(address: &str, token: &str, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["operator", "snapshot"])
        .args(args)
        .arg("--json")
        .env("HOLDFAST_ADDR", address)
        .env("HOLDFAST_TOKEN", token)
        .env("AWS_ACCESS_KEY_ID", "a")
        .env("AWS_SECRET_ACCESS_KEY", "b")
        .env("AWS_EC2_METADATA_DISABLED", "true");
    command
}

fn done(output: &Output) -> Json {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path")
}

async fn put(client: &Http, path: &str, value: &str) {
    let body = json!({ "data": { "value": value } });
    client.post(&format!("secret/data/{path}"), body).await.expect(200);
}

async fn value(client: &Http, path: &str) -> Json {
    let found = client.get(&format!("secret/data/{path}")).await;
    found.body["data"]["data"]["value"].clone()
}

/// Creates a user who may do everything, because a restore revokes all tokens.
async fn create_operator(root: &Http) {
    root.enable_auth("userpass").await;
    root.write_policy("operator", "path \"*\" { policy = \"sudo\" }").await;
    let user = json!({ "password": "a long password", "token_policies": "operator" });
    root.post("auth/userpass/users/op", user).await.expect(204);
}

async fn operator_token(client: &Http) -> String {
    let body = json!({ "password": "a long password" });
    let answer = client.post("auth/userpass/login/op", body).await.expect(200);
    answer.body["auth"]["client_token"].as_str().expect("a token").to_owned()
}

async fn log_in(client: &Http) -> Http {
    client.with_token(&operator_token(client).await)
}

#[tokio::test]
async fn state_is_restored_into_running_and_new_clusters() {
    let cluster = Cluster::ready(3).await;
    let root = cluster.root(1);
    create_operator(&root).await;
    put(&root, "app", "old").await;
    put(&root, "team/app", "old").await;
    let file = cluster.dir().join("state.snapshot");
    let token = &cluster.keys.root_token;
    let saved = done(&snapshot(&cluster, 2, token, &["save", text(&file)]));
    assert_eq!(saved["complete"], json!(true));
    let shown = done(&snapshot(&cluster, 2, "", &["inspect", text(&file)]));
    assert_eq!(shown["digest"], saved["digest"]);
    put(&root, "app", "new").await;
    put(&root, "later", "new").await;

    // Single secrets, while the cluster serves.
    let args = ["restore", text(&file), "--path", "secret/team"];
    let restored = done(&snapshot(&cluster, 3, token, &args));
    assert_eq!(restored, json!([{ "path": "secret/team/app", "result": "unchanged" }]));
    let args = ["restore", text(&file), "--path", "secret/app"];
    done(&snapshot(&cluster, 3, token, &args));
    assert_eq!(value(&root, "app").await, json!("old"));

    // Everything, through a follower.
    let follower = cluster.followers().await[0];
    let refused = snapshot(&cluster, follower, "hfs.none", &["restore", text(&file), "--yes"]);
    assert!(!refused.status.success());
    let restored = done(&snapshot(&cluster, follower, token, &["restore", text(&file), "--yes"]));
    let kept = restored["data"]["old_state"].as_str().expect("a path").to_owned();
    for id in 1..=3 {
        eventually("the node to be sealed", || async {
            cluster.http(id).get("sys/seal-status").await.body["sealed"] == json!(true)
        })
        .await;
    }
    cluster.unseal(1).await;
    root.get("secret/data/app").await.expect(403);
    let operator = log_in(&cluster.http(1)).await;
    assert_eq!(value(&operator, "app").await, json!("old"));
    assert_eq!(value(&operator, "later").await, Json::Null);
    // The former root token is not listed as one that can be used.
    let access = operator.get("sys/access/secret/data/app").await.expect(200).text;
    let has_token = |policy: &str| access.contains(&format!("\"policies\":[\"{policy}\"]"));
    assert!(has_token("operator") && !has_token("root"), "{access}");
    done(&snapshot(&cluster, 1, "", &["verify", &kept]));

    // A new cluster needs no token.
    let mut new = Cluster::uninitialized(1).await;
    new.keys = cluster.keys.clone();
    eventually("the new cluster to accept the snapshot", || async {
        snapshot(&new, 1, "", &["restore", &kept, "--yes"]).status.success()
    })
    .await;
    new.unseal(1).await;
    let operator = log_in(&new.http(1)).await;
    assert_eq!(value(&operator, "later").await, json!("new"));
    resume(&new, &operator).await;
}

/// Checks that a new cluster reports its pause, and ends it.
async fn resume(cluster: &Cluster, operator: &Http) {
    let own = operator.get("auth/token/lookup-self").await.body;
    let token = own["data"]["id"].as_str().expect("a token");
    let run = |args: &[&str]| {
        printed(&cluster.cli(1).args(args).env("HOLDFAST_TOKEN", token).output().expect("holdfast"))
    };
    assert!(run(&["status"]).contains("holdfast operator resume"));
    assert!(run(&["operator", "check"]).contains("holdfast operator resume"));
    assert!(run(&["operator", "resume"]).contains("Resumed"));
    assert!(!run(&["status"]).contains("paused"));
}

#[tokio::test]
async fn scheduled_snapshots_are_saved_and_limited() {
    let cluster = Cluster::ready(1).await;
    let token = &cluster.keys.root_token;
    let args = ["schedule", "set", "often", "--every", "1m", "--keep", "2", "--to", "often"];
    done(&snapshot(&cluster, 1, token, &args));
    let folder = cluster.nodes[0].data.join("backups/often");
    let files = || {
        let entries = std::fs::read_dir(&folder).into_iter().flatten();
        let mut names: Vec<_> = entries.map(|entry| entry.expect("a file").path()).collect();
        names.retain(|name| name.extension().is_some_and(|end| end == "snap"));
        names.sort();
        names
    };
    eventually("the first snapshot", || async { files().len() == 1 }).await;
    let first = files();
    done(&snapshot(&cluster, 1, "", &["verify", text(&first[0])]));
    for _ in 0..2 {
        let before = files();
        // Names have seconds.
        eventually("the next snapshot", || async {
            done(&snapshot(&cluster, 1, token, &["schedule", "run", "often"]));
            files().last() != before.last()
        })
        .await;
    }
    eventually("old snapshots to be deleted", || async {
        files().len() == 2 && !files().contains(&first[0])
    })
    .await;
    let all = done(&snapshot(&cluster, 1, token, &["schedule", "list"]));
    assert_eq!(all[0]["last_snapshot_error"], json!(""));
    let metrics = cluster.root(1).get("sys/metrics").await.text;
    assert!(metrics.contains("holdfast_scheduled_snapshot_age_seconds "), "{metrics}");
}

#[tokio::test]
async fn bad_destination_is_named() {
    let cluster = Cluster::ready(1).await;
    let run = |args: &[&str]| snapshot(&cluster, 1, &cluster.keys.root_token, args);
    let set = |to| run(&["schedule", "set", "a", "--every=1h", "--continuous", "--to", to]);
    assert!(String::from_utf8_lossy(&set("/mnt").stderr).contains("--to"));
    let directory = cluster.nodes[0].data.join("backups");
    std::fs::create_dir_all(&directory).expect("a directory");
    std::fs::write(directory.join("paused"), "").expect("a file");
    done(&set("paused"));
    eventually("the error to name the folder", || async {
        done(&run(&["schedule", "list"]))[0]["last_snapshot_error"]
            .to_string()
            .contains("backups/paused: ")
    })
    .await;
    let listed = done(&run(&["schedule", "list"]));
    assert_ne!(listed[0]["archive"]["error"], "paused", "{listed}");
}

/// Waits until the node's API is verified with this CA alone, by rustls and by OpenSSL.
async fn await_trust(machine: &Machine, ca_file: &Path) {
    let base_url = format!("https://{}", machine.address);
    let ca = std::fs::read_to_string(ca_file).expect("a CA");
    until("the CA to verify the node", Duration::from_secs(20), || async {
        Http::trusting(&base_url, Some(&ca)).try_send("GET", "sys/seal-status", None).await
    })
    .await;
    if are_installed(&[CURL]) {
        let output = Command::new(CURL)
            .args(["-sS", "--noproxy", "*", "--cacert", text(ca_file)])
            .arg(format!("{base_url}/v1/sys/seal-status"))
            .output()
            .expect("curl");
        assert!(output.status.success(), "{output:?}");
    }
}

#[tokio::test]
async fn clients_of_a_lost_cluster_verify_its_successors() {
    let parent = tempfile::tempdir().expect("a directory");
    let [mut lost, mut second, mut third, mut joined] =
        ["lost", "second", "third", "joined"].map(|name| Machine::new(&parent, name));
    let mut keys = lost.found_cluster().await;
    create_operator(&lost.http().with_token(&keys.root)).await;
    let cas = [&lost, &second, &third].map(|machine| machine.dir.join("ca.pem"));
    keys = recover(&mut lost, &mut second, keys).await;
    for ca in &cas[..2] {
        await_trust(&second, ca).await;
    }
    keys = recover(&mut second, &mut third, keys).await;
    await_trust(&third, &cas[0]).await;
    joined.join(&third, &keys).await;
    joined.unseal(&keys.share).await;
    // Key holders reach a node that is sealed after a restart, too.
    third.kill();
    third.start(&[]);
    for ca in &cas {
        await_trust(&third, ca).await;
        await_trust(&joined, ca).await;
    }
    // The peers trust only the new CA.
    let read = |file: &Path| std::fs::read_to_string(file).expect("a CA");
    let trusted = read(&joined.dir.join("ca.pem"));
    assert_eq!(trusted.matches("BEGIN CERTIFICATE").count(), 1);
    assert_eq!(trusted, read(&cas[2]));
    assert_ne!(trusted, read(&cas[0]));
}

/// Saves a snapshot, loses that cluster, and restores it into a new one.
async fn recover(lost: &mut Machine, new: &mut Machine, keys: Keys) -> Keys {
    let file = lost.dir.with_added_extension("snapshot");
    let saved = holdfast(lost, &keys, &["operator", "snapshot", "save", text(&file)]);
    assert!(saved.status.success(), "{saved:?}");
    lost.kill();
    new.start(&[]);
    let new = &*new;
    let args = ["operator", "snapshot", "restore", text(&file), "--yes"];
    let restored = until("the restore", Duration::from_secs(30), || async {
        let output = holdfast(new, &keys, &args);
        if output.status.success() { Ok(output) } else { Err(output) }
    })
    .await;
    let shown = String::from_utf8_lossy(&restored.stdout);
    for command in ["operator resume", "operator snapshot schedule resume"] {
        assert!(shown.contains(command), "{shown}");
    }
    new.unseal(&keys.share).await;
    Keys { root: operator_token(&new.http()).await, share: keys.share }
}

/// Sends a PUT to S3 until it succeeds. moto checks neither the signature nor the checksum, but needs both.
async fn put_to_s3(moto: &Moto, path: &str, body: &'static str) {
    let http = reqwest::Client::builder().no_proxy().build().expect("an HTTP client");
    let signature = "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/s3/aws4_request";
    until("moto to answer", Duration::from_secs(60), || async {
        let request = http
            .put(format!("{}/{path}", moto.endpoint))
            .header("authorization", signature)
            .header("content-type", "application/xml")
            .header("content-md5", "v6W5vKDlaLNJyEtZlSeFcQ==")
            .header("x-amz-bucket-object-lock-enabled", "true")
            .body(body);
        request.send().await?.error_for_status()
    })
    .await;
}

/// Runs a command of the schedule `hourly`, and waits for the snapshot that it causes. Returns the schedule's status.
async fn next_snapshot(cluster: &Cluster, token: &str, command: &str) -> Json {
    let status = || done(&snapshot(cluster, 1, token, &["schedule", "list"]))[0].clone();
    let before = status()["last_snapshot_url"].clone();
    done(&snapshot(cluster, 1, token, &["schedule", command, "hourly"]));
    until("the next snapshot", Duration::from_secs(30), || async {
        let now = status();
        if now["last_snapshot_url"] == before { Err(now) } else { Ok(now) }
    })
    .await
}

/// Schedules snapshots in a bucket with Object Lock, and locks the first. Returns its URL.
async fn locked_snapshot(cluster: &Cluster, moto: &Moto) -> String {
    put_to_s3(moto, "backups", "").await;
    let settings = json!({
        "interval": "1h",
        "retain": 1,
        "storage_type": "aws-s3",
        "aws_s3_bucket": "backups",
        "path_prefix": "prod",
        "aws_s3_endpoint": moto.endpoint,
        "aws_access_key_id": "a",
        "aws_secret_access_key": "b",
    });
    let (root, path) = (cluster.root(1), "sys/storage/raft/snapshot-auto");
    root.post(&format!("{path}/config/hourly"), settings).await.expect(204);
    let url = until("the first snapshot", Duration::from_secs(30), || async {
        let status = root.get(&format!("{path}/status/hourly")).await;
        match status.body["data"]["last_snapshot_url"].as_str() {
            None | Some("") => Err(status.text.clone()),
            Some(url) => Ok(url.to_owned()),
        }
    })
    .await;
    // moto does not apply a bucket's default retention to multipart uploads.
    let retention = "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate></Retention>";
    let object = url.trim_start_matches("s3://");
    put_to_s3(moto, &format!("{object}?retention"), retention).await;
    url
}

#[tokio::test]
async fn snapshots_in_s3_are_listed_and_restored() {
    let Some(moto) = Moto::start() else {
        return;
    };
    let cluster = Cluster::ready(1).await;
    let (root, token) = (cluster.root(1), &cluster.keys.root_token);
    create_operator(&root).await;
    put(&root, "app", "old").await;
    let locked = locked_snapshot(&cluster, &moto).await;
    put(&root, "app", "new").await;
    let status = next_snapshot(&cluster, token, "run").await;
    assert_eq!(status["last_snapshot_error"], "");
    let warning = status["last_retention_warning"].to_string();
    assert!(warning.contains("locked until 2099"), "{status}");
    let listed = done(&snapshot(&cluster, 1, token, &["list"]));
    assert_eq!(listed[0]["url"], locked.as_str(), "{listed}");
    assert_eq!(listed[1]["url"], status["last_snapshot_url"], "{listed}");
    let download = root.get("sys/storage/raft/snapshot-download/hourly").await;
    assert!(download.expect(200).text.starts_with("holdfast snapshot"));

    // A new cluster has neither a schedule nor tokens.
    let mut new = Cluster::uninitialized(1).await;
    new.keys = cluster.keys.clone();
    let endpoint = ["--endpoint", moto.endpoint.as_str()];
    let in_s3 = |args: &[&str]| snapshot(&new, 1, "", &[args, &endpoint].concat());
    assert_eq!(done(&in_s3(&["list", "s3://backups/prod/"])), listed);
    let verified = done(&in_s3(&["verify", &locked]));
    assert_eq!(verified["bytes"], listed[0]["bytes"]);
    let missing = in_s3(&["restore", "s3://backups/none.snap", "--yes"]);
    let missing = String::from_utf8_lossy(&missing.stderr);
    assert!(missing.contains("NoSuchKey"), "{missing}");
    eventually("the new cluster to accept the snapshot", || async {
        in_s3(&["restore", &locked, "--yes"]).status.success()
    })
    .await;
    new.unseal(1).await;
    let token = operator_token(&new.http(1)).await;
    let operator = new.http(1).with_token(&token);
    assert_eq!(value(&operator, "app").await, json!("old"));

    // The schedule resumes with its credentials. The files from before the restore are held.
    operator.post("sys/outbound/resume", json!({})).await.expect(200);
    next_snapshot(&new, &token, "resume").await;
    let held = next_snapshot(&new, &token, "run").await;
    assert!(held["retention_held_until"].is_string(), "{held}");
    let kept = done(&snapshot(&new, 1, &token, &["list"]));
    assert_eq!([&kept[0], &kept[1]], [&listed[0], &listed[1]], "{kept}");

    // Without the hold, retention deletes what is not locked.
    let schedule = "sys/storage/raft/snapshot-auto/config/hourly";
    operator.post(schedule, json!({ "prune": true })).await.expect(204);
    let newest = next_snapshot(&new, &token, "run").await;
    let listed = done(&snapshot(&new, 1, &token, &["list"]));
    assert_eq!(listed.as_array().map(Vec::len), Some(3), "{listed}");
    let newest = newest["last_snapshot_url"].to_string();
    assert!(listed.to_string().contains(&newest), "{listed}");
}

#[tokio::test]
async fn standard_output_gets_exactly_the_snapshot() {
    let cluster = Cluster::ready(1).await;
    let [link, file] = ["stdout", "piped"].map(|name| cluster.dir().join(name));
    std::os::unix::fs::symlink("/proc/self/fd/1", &link).expect("a link");
    let save = || command(&cluster.nodes[0].api, &cluster.keys.root_token, &["save", text(&link)]);
    let redirected = std::fs::File::create(&file).expect("a file");
    let saved = save().stdout(redirected).output().expect("a process");
    let report: Json = serde_json::from_slice(&saved.stderr).expect("JSON");
    assert_eq!(done(&snapshot(&cluster, 1, "", &["verify", text(&file)])), report);
    let holders = cluster.root(1).get("sys/ceremonies/holders").await;
    let fingerprint = report["share_sets"][0]["fingerprint"].as_str();
    assert_eq!(holders.body["data"]["share_set"], fingerprint.unwrap());
    let (_, closed) = std::io::pipe().expect("a pipe");
    let failed = save().stdout(closed).output().expect("a process");
    assert!(!failed.status.success() && link.is_symlink());
}

#[tokio::test]
async fn restored_path_can_begin_with_a_namespace() {
    let cluster = Cluster::ready(1).await;
    let (root, file) = (cluster.root(1), cluster.dir().join("saved"));
    root.post("sys/namespaces/child", json!({})).await.expect(200);
    for path in ["child/sys/mounts/kv", "child/kv/a"] {
        root.post(path, json!({ "type": "kv" })).await.expect(204);
    }
    let run = |args: &[&str]| done(&snapshot(&cluster, 1, &cluster.keys.root_token, args));
    run(&["save", text(&file)]);
    root.post("child/kv/a", json!({ "a": "b" })).await.expect(204);
    run(&["restore", text(&file), "--path", "child/kv"]);
    assert_eq!(root.get("child/kv/a").await.body["data"]["type"], "kv");
}

#[tokio::test]
async fn save_that_meets_damage_leaves_no_file_and_says_where_to_look() {
    let mut cluster = Cluster::ready(1).await;
    // The middle of the table then has no row that the request itself needs.
    for number in 0..9 {
        put(&cluster.root(1), &number.to_string(), &"x".repeat(45_000)).await;
    }
    cluster.node(1).stop();
    let data = cluster.node(1).data.clone();
    let files = std::fs::read_dir(data.join("state/1")).unwrap().map(|file| file.unwrap().path());
    let table = files.max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&table).unwrap();
    bytes[200_000] ^= 1;
    std::fs::write(&table, bytes).unwrap();
    std::fs::write(data.join("suspect"), "").unwrap();
    cluster.start_unsealed(1).await;

    let (file, token) = (cluster.dir().join("saved"), &cluster.keys.root_token);
    let failed = snapshot(&cluster, 1, token, &["save", text(&file)]);
    assert!(!failed.status.success() && !file.exists(), "{failed:?}");
    let said = String::from_utf8_lossy(&failed.stderr);
    assert!(said.contains("holdfast operator check"), "{said}");
    assert!(!said.contains("carried out"), "{said}");
}
