//! The command itself: dry runs, repeated runs, conflicts and crashes.

use super::source::Move;
use holdfast_tests::{binary, eventually};
use serde_json::{Value as Json, json};
use std::io::Write as _;
use std::process::{Command, Stdio};

/// The sum of one column of a report.
fn total(report: &Json, column: &str) -> u64 {
    let counts = report["counts"].as_object().expect("counts").values();
    counts.filter_map(|count| count[column].as_u64()).sum()
}

async fn with_secrets(names: &[&str]) -> Option<Move> {
    let run = Move::start().await?;
    run.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    for name in names {
        write(&run, name, "canary 1").await;
    }
    Some(run)
}

async fn write(run: &Move, name: &str, value: &str) {
    run.write(&format!("kv/{name}"), json!({ "value": value }))
        .await;
}

async fn value(run: &Move, name: &str) -> Json {
    run.new.get(&format!("kv/{name}")).await.body["data"]["value"].take()
}

#[tokio::test]
async fn dry_run_predicts_and_later_runs_bring_only_changes() {
    let Some(run) = with_secrets(&["a", "b", "c"]).await else {
        return;
    };
    let predicted = run.migrate(&["--dry-run"], 0);
    run.new.get("sys/mounts/kv").await.expect(400);
    assert_eq!(run.run(&["status"], "").json["state"], "none");

    // As an editor on Windows saves them.
    let shares = format!("\u{feff}{}\r\n\r\n{}\r\n", run.shares[0], run.shares[2]);
    let old = run.home.path().join("old.snap").display().to_string();
    std::fs::copy(run.snapshot(), &old).expect("a copy");
    assert_eq!(run.run(&[&old], &run.shares[0]).code, 1);
    let first = run.run(&[&old], &shares);
    assert_eq!(first.code, 0, "{}", first.text);
    assert_eq!(first.json["counts"], predicted["counts"]);
    assert_eq!(value(&run, "a").await, "canary 1");
    assert_eq!(total(&run.migrate(&[], 0), "moved"), 0);

    write(&run, "a", "canary 2").await;
    run.old.delete("kv/b").await.expect(204);
    let report = run.migrate(&[], 0);
    assert_eq!((total(&report, "moved"), total(&report, "removed")), (1, 1));
    assert_eq!(value(&run, "a").await, "canary 2");
    assert_eq!(value(&run, "b").await, Json::Null);

    let older = run.run(&[&old], &shares);
    assert!(
        older.code == 2 && older.text.contains("older"),
        "{}",
        older.text
    );
    assert_eq!(value(&run, "a").await, "canary 2");

    assert_eq!(run.run(&["--dry-run", "finish"], "").code, 1);
    assert_eq!(run.run(&["status"], "").json["state"], "running");
    assert_eq!(run.run(&["finish"], "").json["finished"], true);
    assert_eq!(run.run(&["status"], "").json["state"], "none");
    run.migrate(&[], 2);
}

#[tokio::test]
async fn dry_run_predicts_a_remount() {
    let Some(run) = with_secrets(&["a"]).await else {
        return;
    };
    run.migrate(&[], 0);
    run.write("sys/remount", json!({ "from": "kv", "to": "moved" }))
        .await;
    eventually("the remount", || async {
        run.old.get("moved/a").await.status == 200
    })
    .await;
    let predicted = run.migrate(&["--dry-run"], 0);
    assert_eq!(run.migrate(&[], 0)["counts"], predicted["counts"]);
    run.same("moved/a", &[]).await;
}

#[tokio::test]
async fn changes_in_holdfast_stay_unless_overwritten() {
    let Some(run) = with_secrets(&["changed", "deleted"]).await else {
        return;
    };
    let kv = json!({ "type": "kv" });
    run.write("sys/mounts/taken", kv.clone()).await;
    run.write("taken/a", json!({ "value": "canary" })).await;
    run.write("taken/b", json!({ "value": "canary" })).await;
    run.new.post("sys/mounts/taken", kv).await.expect(204);
    let own = json!({ "value": "own" });
    run.new.post("taken/own", own.clone()).await.expect(204);
    let report = run.migrate(&[], 4);
    assert_eq!(report["omitted"][0]["what"], "taken/", "{report}");
    assert_eq!(report["omitted"][1], Json::Null, "{report}");
    run.new.get("taken/a").await.expect(404);

    for path in ["kv/changed", "kv/new"] {
        run.new.post(path, own.clone()).await.expect(204);
    }
    run.new.delete("kv/deleted").await.expect(204);
    for name in ["changed", "deleted", "new", "other"] {
        write(&run, name, "canary 2").await;
    }
    let predicted = run.migrate(&["--dry-run"], 4);
    let report = run.migrate(&[], 4);
    assert_eq!(report["conflicts"], predicted["conflicts"]);
    assert_eq!(
        report["conflicts"].as_array().map(Vec::len),
        Some(4),
        "{report}"
    );
    assert_eq!(value(&run, "changed").await, "own");
    assert_eq!(value(&run, "new").await, "own");
    assert_eq!(value(&run, "deleted").await, Json::Null);
    assert_eq!(value(&run, "other").await, "canary 2");

    run.new.delete("sys/mounts/taken").await.expect(204);
    run.migrate(&["--overwrite"], 0);
    for path in ["kv/changed", "kv/deleted", "kv/new", "taken/a"] {
        run.same(path, &[]).await;
    }
}

#[tokio::test]
async fn killed_run_is_completed_by_the_next() {
    // So large that they take many requests.
    const SECRETS: usize = 40;
    let Some(run) = with_secrets(&[]).await else {
        return;
    };
    let large = "canary ".repeat(30_000);
    for number in 0..SECRETS {
        write(&run, &number.to_string(), &large).await;
    }
    let mut child = Command::new(binary())
        .args(["migrate", &run.snapshot()])
        .env("HOLDFAST_ADDR", &run.cluster.nodes[0].api)
        .env("HOLDFAST_TOKEN", &run.cluster.keys.root_token)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("holdfast");
    let mut input = child.stdin.take().expect("standard input");
    let shares = run.shares[..2].join("\n");
    input.write_all(shares.as_bytes()).expect("the shares");
    drop(input);
    eventually("the first secrets", || async {
        run.new.list("kv/").await.status == 200
    })
    .await;
    child.kill().expect("a signal");
    child.wait().expect("holdfast");

    let report = run.migrate(&[], 0);
    assert!(total(&report, "unchanged") > 0, "{report}");
    for number in 0..SECRETS {
        assert!(value(&run, &number.to_string()).await == large.as_str());
    }
}

#[tokio::test]
async fn policy_that_stays_behind_denies_access_until_it_is_written() {
    let Some(run) = Move::start().await else {
        return;
    };
    let block = r#"path "kv/prod" { capabilities = ["deny"] }"#;
    let unknown = r#"path "kv/{{identity.entity.typo}}" { capabilities = ["read"] }"#;
    let allow = r#"path "kv/*" { capabilities = ["read"] }"#;
    for (path, body) in [
        ("sys/mounts/kv", json!({ "type": "kv" })),
        ("kv/prod", json!({ "value": "canary" })),
        ("kv/test", json!({ "value": "canary" })),
        ("sys/policies/acl/allow", json!({ "policy": allow })),
        (
            "sys/policies/acl/block",
            json!({ "policy": format!("{block}\n{unknown}") }),
        ),
    ] {
        run.write(path, body).await;
    }
    let token = run
        .write(
            "auth/token/create",
            json!({ "policies": ["allow", "block"] }),
        )
        .await;
    let client = run
        .new
        .with_token(token["auth"]["client_token"].as_str().expect("a token"));
    for _ in 0..2 {
        assert_eq!(
            run.migrate(&[], 4)["omitted"].as_array().map(Vec::len),
            Some(1)
        );
        client.get("kv/prod").await.expect(403);
    }
    run.new
        .post("sys/policies/acl/block", json!({ "policy": block }))
        .await
        .expect(204);
    run.migrate(&[], 4);
    client.get("kv/prod").await.expect(403);
    client.get("kv/test").await.expect(200);
}
