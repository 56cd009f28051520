//! The game day plans `restore` and `quorum-loss`.

use holdfast_tests::{Cluster, Http, Process, binary, eventually, until};
use serde_json::json;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Starts `holdfast` with its temporary files in `dir`, and its output in the file `log` there.
fn start(dir: &Path, log: &str, args: &str, input: &str) -> Process {
    let log = fs::File::create(dir.join(log)).expect("a file");
    let mut command = Command::new(binary());
    command.args(args.split(' ')).current_dir(dir);
    command.env("TMPDIR", dir).stdin(Stdio::piped());
    command.stdout(log.try_clone().expect("a file")).stderr(log);
    let mut child = command.spawn().expect("a process");
    write!(child.stdin.take().expect("a pipe"), "{input}").expect("a pipe");
    Process(child)
}

/// Waits until the drill prints `text`, and returns the rest of that line.
async fn printed(dir: &Path, text: &str) -> String {
    until(text, Duration::from_secs(60), || async {
        let log = fs::read_to_string(dir.join("drill")).expect("a log");
        let line = log.split_once(text).and_then(|it| it.1.split_once('\n'));
        line.map(|it| it.0.to_owned()).ok_or(log)
    })
    .await
}

fn has_leftovers(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).expect("a directory").flatten();
    entries.any(|it| it.path().to_string_lossy().contains("holdfast-drill-"))
}

#[tokio::test]
async fn restore_opens_the_backup_in_isolation_and_finds_damage() {
    let cluster = Cluster::ready(2).await;
    let (dir, follower) = (cluster.dir(), cluster.followers().await[0]);
    let (root, shares) = (cluster.root(follower), cluster.keys.shares.join("\n"));
    let mock = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    mock.set_nonblocking(true).unwrap();
    let device = json!({ "type": "socket", "options": { "address": mock.local_addr().unwrap() } });
    let large = json!({ "data": { "k": "v".repeat(700_000) } });
    let schedule = "sys/storage/raft/snapshot-auto/config/s";
    root.post("secret/data/a", large.clone()).await.expect(200);
    root.post("secret/data/b", large).await.expect(200);
    root.post("sys/audit/mock", device).await.expect(204);
    (root.post(schedule, json!({ "interval": "1h" })).await).expect(204);
    let saved = until("a snapshot", Duration::from_secs(30), || async {
        let status = root.get(&schedule.replace("config", "status")).await;
        let url = status.body["data"]["last_snapshot_url"].as_str().unwrap();
        (url.get("file://node-1".len()..).map(str::to_owned)).ok_or(status.text)
    });
    let saved = saved.await;
    // From here on, only the backup knows the mock.
    let device = json!({ "type": "file", "options": { "file_path": "audit.log" } });
    root.post("sys/audit/file", device).await.expect(204);
    root.delete("sys/audit/mock").await.expect(204);
    let status = root.get("sys/seal-status").await;
    let name = status.body["cluster_name"].as_str().unwrap();
    let (api, token) = (&cluster.nodes[follower - 1].api, &cluster.keys.root_token);
    let run = format!("gameday run restore --confirm {name} --addr {api} --token {token}");

    let killed = start(dir, "drill", &run, "");
    let copy = Http::new(&printed(dir, "unseal --addr ").await);
    killed.signal("STOP");
    let _of_cluster = Vec::from_iter(mock.incoming().map_while(Result::ok));
    for share in &cluster.keys.shares {
        (copy.post("sys/unseal", json!({ "key": share })).await).expect(200);
    }
    copy.get("sys/internal/ui/mounts").await.expect(503);
    drop(killed);
    let is_gone = || async { copy.try_send("GET", "sys/health", None).await.is_err() };
    eventually("the copy to stop", is_gone).await;

    let mut drill = start(dir, "drill", &run, &shares);
    printed(dir, " 0 damaged").await;
    assert_eq!(drill.exit_code().await, Some(0));
    assert!(mock.accept().is_err() && !has_leftovers(dir));

    // The digest is right, as for a record that was damaged before it was saved.
    let mut bytes = fs::read(saved).unwrap();
    let end = bytes.len();
    bytes[end / 4] ^= 1;
    let digest = blake3::hash(&bytes[..end - 77]);
    bytes[end - 64..end - 32].copy_from_slice(digest.as_bytes());
    fs::write(dir.join("bad"), bytes).unwrap();
    let mut drill = start(dir, "drill", &format!("{run} --set file=bad"), &shares);
    printed(dir, " 1 damaged").await;
    assert_eq!(drill.exit_code().await, Some(1));
}

#[tokio::test]
async fn quorum_loss_passes_with_the_printed_commands() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut drill = start(dir, "drill", "gameday run quorum-loss --confirm dev", "");
    for (step, command, flags) in [
        (3, "operator recover", "--yes -"),
        (4, "ceremony", "join -"),
    ] {
        let step = printed(dir, &format!("Step {step}")).await;
        let left = printed(dir, &format!("{command} --addr ")).await;
        for node in left.split(',').map(Http::new) {
            eventually("the survivor to miss the quorum", || async {
                let plan = node.get("sys/recover").await;
                plan.status == 200 || plan.text.contains("more complete log")
            })
            .await;
        }
        // The second holder finds the first one's plan, also through another survivor.
        let mut left = Vec::from_iter(left.split(','));
        left.rotate_left(usize::from(command == "ceremony"));
        let args = format!("{command} {flags} --addr {}", left.join(","));
        let mut holder = start(dir, "holder", &args, step.rsplit(' ').next().unwrap());
        assert_eq!(holder.exit_code().await, Some(0), "{args}");
    }
    printed(dir, "0 of 20 from before").await;
    assert_eq!(drill.exit_code().await, Some(0));
    assert!(!has_leftovers(dir));
}
