//! The program recognises the secrets of a cluster in files and logs.

use holdfast_tests::{Cluster, binary, run_with_input};
use serde_json::{Value as Json, json};
use std::path::Path;
use std::process::{Command, Output};

const PASSWORD: &str = "Zk3vQ9xTLm2wRt8yPqH7nB4c";
const CHOSEN: &str = "hunter2";

fn holdfast(directory: &Path, cluster: Option<&Cluster>, args: &[&str], input: &str) -> Output {
    let mut command = cluster.map_or_else(|| Command::new(binary()), |cluster| cluster.cli(1));
    command.current_dir(directory).env_remove("HOLDFAST_SCAN_INDEX").args(args);
    run_with_input(&mut command, input.as_bytes())
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test]
async fn secrets_of_the_cluster_are_recognised_without_it() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    root.put_secret("team/db", json!({ "password": PASSWORD, "user": CHOSEN })).await;
    let metadata = json!({ "custom_metadata": { "owner": "team-a" } });
    root.post("secret/metadata/team/db", metadata).await.expect(204);
    let directory = tempfile::tempdir().expect("a directory");
    let run =
        |cluster, args: &[&str], input: &str| holdfast(directory.path(), cluster, args, input);

    let learnt = run(Some(&cluster), &["scan", "learn", "secret/", "--out", ".index"], "");
    assert!(learnt.status.success(), "{learnt:?}");
    let index = std::fs::read_to_string(directory.path().join(".index")).expect("the index");
    assert!(!index.contains("team") && !index.contains(PASSWORD));

    std::fs::write(directory.path().join("notes"), format!("the door: {PASSWORD}\n"))
        .expect("a file");
    let found = run(None, &["scan", "--index", ".index", "--json"], "");
    assert_eq!(found.status.code(), Some(3), "{found:?}");
    let found: Json = serde_json::from_str(&text(&found)).expect("JSON");
    assert_eq!(found["count"], 1);
    let finding = &found["findings"][0];
    assert_eq!((&finding["file"], &finding["line"]), (&json!("notes"), &json!(1)));
    let expected = json!([{
        "path": "secret/team/db",
        "key": "password",
        "owner": "team-a",
        "rotate": "holdfast kv patch secret/team/db password=-",
    }]);
    assert_eq!(finding["secrets"], expected);
    assert!(!found.to_string().contains(PASSWORD));

    let log = format!("login {CHOSEN} with {PASSWORD}\nnext\n");
    let redacted = run(None, &["redact", "--index", ".index"], &log);
    assert_eq!(text(&redacted), format!("login {CHOSEN} with *****\nnext\n"));
    let redacted = run(Some(&cluster), &["redact", "secret/team"], &log);
    assert_eq!(text(&redacted), "login ***** with *****\nnext\n");
    let missing = run(Some(&cluster), &["redact", "secret/missing"], &log);
    assert!(!missing.status.success() && missing.stdout.is_empty());
}

#[test]
fn scan_that_cannot_read_everything_exits_with_4() {
    let directory = tempfile::tempdir().expect("a directory");
    let run = || holdfast(directory.path(), None, &["scan", "--json"], "");
    std::fs::write(directory.path().join("notes"), "nothing\n").expect("a file");
    assert_eq!(run().status.code(), Some(0));
    // The scanner does not follow such a link, so it does not know which files to leave out.
    let below = directory.path().join("below");
    std::fs::create_dir(&below).expect("a directory");
    std::os::unix::fs::symlink("/dev/zero", below.join(".gitignore")).expect("a link");
    let done = run();
    assert_eq!(done.status.code(), Some(4), "{done:?}");
    let warnings = String::from_utf8_lossy(&done.stderr);
    assert!(warnings.contains("not scanned") && warnings.contains("below"));
    let secret = format!("api_key = \"{PASSWORD}\"\n");
    std::fs::write(directory.path().join("config"), secret).expect("a file");
    assert_eq!(run().status.code(), Some(3), "secrets are more important");
}
