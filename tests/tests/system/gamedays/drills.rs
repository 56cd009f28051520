//! The game day plans `restore` and `quorum-loss`.

use holdfast_tests::{Cluster, Http, Process, binary, eventually, until};
use serde_json::json;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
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
        let log = Vec::from_iter(log.split(' ').filter(|it| !it.is_empty())).join(" ");
        let line = log.split_once(text).and_then(|it| it.1.split_once('\n'));
        line.map(|it| it.0.to_owned()).ok_or(log)
    })
    .await
}

/// The directory of the drill's throwaway nodes.
fn throwaway(dir: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory").flatten();
    entries.map(|it| it.path()).find(|it| it.to_string_lossy().contains("holdfast-drill-"))
}

/// Asserts that this is the first step of the drill that fails.
async fn assert_step_fails(plan: &str, number: usize, dir: &Path, mut drill: Process) {
    let failed = printed(dir, "FAILED step ").await;
    assert!(failed.starts_with(&number.to_string()), "{failed}");
    printed(dir, &format!("{plan}: FAILED")).await;
    assert_eq!(drill.exit_code().await, Some(1));
}

/// Returns the new shares, once the schedule `s` has saved a snapshot for them.
async fn rekey(root: &Http, shares: &[String]) -> String {
    let status =
        async || root.get("sys/storage/raft/snapshot-auto/status/s").await.body["data"].take();
    let before = status().await["last_snapshot_index"].take();
    let new = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let mut done = root.post("sys/rekey/init", new).await.expect(200).body;
    for share in &shares[..2] {
        let share = json!({ "key": share, "nonce": done["nonce"] });
        done = root.post("sys/rekey/update", share).await.expect(200).body;
    }
    eventually("a new snapshot", async || {
        let status = status().await;
        let is_old = status["last_snapshot_index"] == before;
        assert_eq!(status["last_snapshot_predates_rekey"], is_old);
        !is_old
    })
    .await;
    done["keys"][0].as_str().expect("a share").to_owned()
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
    let mut bytes = fs::read(saved.await).unwrap();
    // From here on, only the backup knows the mock.
    root.enable_audit("audit.log").await;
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

    let new_share = rekey(&root, &cluster.keys.shares).await;
    let mut drill = start(dir, "drill", &run, &new_share);
    printed(dir, " 0 damaged").await;
    assert_eq!(drill.exit_code().await, Some(0));
    assert!(mock.accept().is_err() && throwaway(dir).is_none());

    let of_file = |bytes: &[u8], shares: &str| {
        fs::write(dir.join("file"), bytes).unwrap();
        start(dir, "drill", &format!("{run} --set file=file"), shares)
    };
    assert_step_fails("restore", 2, dir, of_file(&bytes, &new_share)).await;
    let kept = root.get("sys/gameday/results").await.body;
    assert_eq!(kept["data"]["results"][0]["verdict"], "failed");
    assert_step_fails("restore", 1, dir, of_file(&bytes[..1000], &shares)).await;

    // The digest is right, as for a record that was damaged before it was saved.
    let end = bytes.len();
    bytes[end / 4] ^= 1;
    let digest = blake3::hash(&bytes[..end - 77]);
    bytes[end - 64..end - 32].copy_from_slice(digest.as_bytes());
    let drill = of_file(&bytes, &shares);
    printed(dir, " 1 damaged").await;
    let copy = throwaway(dir).unwrap();
    fs::rename(&copy, dir.join("kept")).unwrap();
    fs::write(copy, "").unwrap();
    assert_step_fails("restore", 3, dir, drill).await;
    printed(dir, "FAILED records").await;
    assert!(mock.accept().is_err());
}

/// Starts the drill, and waits until it has killed three nodes.
async fn lose_quorum(dir: &Path) -> Process {
    let drill = start(dir, "drill", "gameday run quorum-loss --confirm dev", "");
    printed(dir, "Step 1").await;
    drill
}

fn lose_survivors(dir: &Path) {
    let state = fs::read(throwaway(dir).expect("nodes").join("state.json")).expect("a file");
    let state: serde_json::Value = serde_json::from_slice(&state).expect("JSON");
    let pids = [3, 4].map(|at| state["nodes"][at]["pid"].to_string());
    assert!(Command::new("kill").arg("-KILL").args(pids).status().expect("kill").success());
}

/// This many key holders run the printed commands.
async fn approve(dir: &Path, holders: usize) {
    let steps = [(3, "operator recover", "--yes -"), (4, "ceremony", "join -")];
    for &(step, command, flags) in &steps[..holders] {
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
        let mut holder = start(dir, "holder", &args, step.rsplit(' ').next().expect("a share"));
        assert_eq!(holder.exit_code().await, Some(0), "{args}");
    }
}

#[tokio::test]
async fn quorum_loss_passes_only_with_the_printed_commands() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let [dir, first, second, third] = dirs.each_ref().map(tempfile::TempDir::path);
    // They start in turn, and then wait together until their survivors miss the quorum.
    let mut drill = lose_quorum(dir).await;
    let (unapproved, half_approved) = (lose_quorum(second).await, lose_quorum(third).await);
    let unrecoverable = lose_quorum(first).await;
    lose_survivors(first);
    assert_step_fails("quorum-loss", 1, first, unrecoverable).await;
    approve(dir, 2).await;
    approve(third, 1).await;
    printed(third, "Step 4").await;
    printed(second, "Step 3").await;
    lose_survivors(second);
    lose_survivors(third);
    assert_step_fails("quorum-loss", 2, second, unapproved).await;
    assert_step_fails("quorum-loss", 3, third, half_approved).await;
    printed(dir, "0 of 20 from before").await;
    assert_eq!(drill.exit_code().await, Some(0));
    assert!(throwaway(dir).is_none());
}

#[tokio::test]
async fn restore_uses_the_continuous_backup_of_another_node() {
    let cluster = Cluster::ready(2).await;
    cluster.back_up_continuously(json!({})).await.unwrap();
    let (dir, follower) = (cluster.dir(), cluster.followers().await[0]);
    cluster.root(1).enable_audit("audit.log").await;
    cluster.wait_for_archive(follower).await.unwrap();
    let (api, token) = (&cluster.nodes[follower - 1].api, &cluster.keys.root_token);
    let (run, shares) = (
        format!("gameday run restore --confirm test --addr {api} --token {token}"),
        cluster.keys.shares.join("\n"),
    );
    let mut drill = start(dir, "drill", &run, &shares);
    printed(dir, " 0 damaged").await;
    assert_eq!(drill.exit_code().await, Some(0));
    let kept = cluster.root(1).get("sys/gameday/results").await.body;
    assert!(kept["data"]["results"][0]["rpo_ms"].is_u64(), "{kept}");

    let segment =
        crate::snapshots::continuous::files(&cluster.nodes[2 - follower].data.join("backups"))
            .pop()
            .unwrap();
    fs::write(&segment, "").unwrap();
    assert_step_fails("restore", 1, dir, start(dir, "drill", &run, &shares)).await;
    printed(dir, segment.file_name().unwrap().to_str().unwrap()).await;

    cluster.snapshot(&["schedule", "set", "other", "--every=1h"]).await.unwrap();
    let saved = async || {
        cluster.root(follower).get("sys/storage/raft/snapshot-auto/probe/other").await.status == 200
    };
    eventually("its snapshot", saved).await;
    let mut drill = start(dir, "drill", &format!("{run} --set schedule=other"), &shares);
    printed(dir, "pass --set schedule=main").await;
    assert_eq!(drill.exit_code().await, Some(0));
}
