//! The command itself: dry runs, repeated runs, conflicts and crashes.

use super::source::Move;
use holdfast_tests::{Http, eventually};
use serde_json::{Value as Json, json};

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
    run.write(&format!("kv/{name}"), json!({ "value": value })).await;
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
    assert!(older.code == 2 && older.text.contains("older"), "{}", older.text);
    assert_eq!(value(&run, "a").await, "canary 2");

    assert_eq!(run.run(&[&old, "--overwrite"], &shares).code, 0);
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
    run.write("sys/remount", json!({ "from": "kv", "to": "moved" })).await;
    eventually("the remount", || async { run.old.get("moved/a").await.status == 200 }).await;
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
    assert_eq!(report["conflicts"].as_array().map(Vec::len), Some(4), "{report}");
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
    let mut child = run.spawn(&[&run.snapshot()], &run.shares[..2].join("\n"));
    eventually("the first secrets", || async { run.new.list("kv/").await.status == 200 }).await;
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
    let unknown = r#"path "kv/{{time.now}}" { capabilities = ["read"] }"#;
    let allow = r#"path "kv/*" { capabilities = ["read"] }"#;
    for (path, body) in [
        ("sys/mounts/kv", json!({ "type": "kv" })),
        ("kv/prod", json!({ "value": "canary" })),
        ("kv/test", json!({ "value": "canary" })),
        ("sys/policies/acl/allow", json!({ "policy": allow })),
        ("sys/policies/acl/block", json!({ "policy": format!("{block}\n{unknown}") })),
    ] {
        run.write(path, body).await;
    }
    let token = run.write("auth/token/create", json!({ "policies": ["allow", "block"] })).await;
    let client = run.new.with_token(token["auth"]["client_token"].as_str().expect("a token"));
    for _ in 0..2 {
        assert_eq!(run.migrate(&[], 4)["omitted"].as_array().map(Vec::len), Some(1));
        client.get("kv/prod").await.expect(403);
    }
    run.new.write_policy("block", block).await;
    run.migrate(&[], 4);
    client.get("kv/prod").await.expect(403);
    client.get("kv/test").await.expect(200);
}

#[tokio::test]
async fn records_of_vault_1_1_move() {
    let Some(run) = Move::start().await else {
        return;
    };
    let file = run.home.path().join("old.snap").display().to_string();
    std::fs::write(&file, include_bytes!("vault-1.1/vault.snap")).expect("a file");
    let report = run.run(&[&file], include_str!("vault-1.1/unseal-key")).json;
    let omitted: Vec<_> =
        report["omitted"].as_array().expect("a list").iter().map(|one| &one["what"]).collect();
    assert_eq!(omitted, ["ssh/roles/ca (SSH roles)"], "{report}");
    for role in ["app", "batch"] {
        let body = json!({ "role_id": role, "secret_id": "secret" });
        let client = client(&run.new, "auth/approle/login", body).await;
        client.get("kv/a").await.expect(200);
        client.get("kv/denied").await.expect(403);
    }
    let bound = json!({ "token_bound_cidrs": "10.0.0.0/8" });
    run.new.post("auth/approle/role/app", bound).await;
    let body = json!({ "role_id": "app", "secret_id": "secret" });
    let elsewhere = client(&run.new, "auth/approle/login", body).await;
    elsewhere.get("kv/a").await.expect(403);
    assert_eq!(run.run(&["status"], "").json["last_run"], "incomplete");
    assert_eq!(run.run(&["finish"], "").code, 2);
    assert_eq!(run.run(&["finish", "--force"], "").code, 0);
}

async fn client(server: &Http, path: &str, body: Json) -> Http {
    let answer = server.post(path, body).await.expect(200).body;
    server.with_token(answer["auth"]["client_token"].as_str().expect("a token"))
}

#[tokio::test]
async fn operator_keeps_access_and_learns_of_a_rehearsal() {
    let Some(mut run) = with_secrets(&["a"]).await else {
        return;
    };
    let rule = |list: &str| json!({ "policy": format!("path \"*\" {{ policy = {list:?} }}") });
    let (login, policy) = ("auth/ops/login/ann", "sys/policies/acl/admin");
    let user = json!({ "password": "canary", "policies": "admin" });
    let kind = json!({ "type": "userpass" });
    run.new.post(policy, rule("sudo")).await;
    run.new.post("sys/auth/ops", kind.clone()).await;
    run.new.post("auth/ops/users/ann", user.clone()).await;
    let token = run.new.post(login, user.clone()).await.body["auth"]["client_token"].take();
    run.cluster.keys.root_token = token.as_str().expect("a token").to_owned();

    run.write("sys/auth/people", kind).await;
    for path in ["sys/auth/people/tune", "sys/auth/token/tune"] {
        run.write(path, json!({ "max_lease_ttl": "1h" })).await;
    }
    let totp = run.write("identity/mfa/method/totp", json!({ "issuer": "a" }));
    let id = totp.await["data"]["method_id"].take();
    let all = json!({ "mfa_method_ids": [id], "auth_method_types": ["userpass"] });
    run.write("identity/mfa/login-enforcement/all", all).await;
    run.migrate(&[], 0);
    run.new.delete("kv/a").await.expect(204);
    assert!(run.migrate(&[], 0)["notes"].to_string().contains("kv/a"));
    run.write(policy, rule("read")).await;
    run.write("sys/policies/acl/default", rule("deny")).await;
    run.migrate(&["--overwrite"], 4);
    let operator = client(&run.new, login, user).await;
    assert_eq!(run.run(&["finish", "--force"], "").code, 0);
    let keys = operator.get("auth/token/imported-batch-keys").await.body;
    let hour = |name: &str| keys["data"][name].as_str()?[11..13].parse::<u8>().ok();
    let next = (hour("issued_until").expect("a time") + 1) % 24;
    assert_eq!(hour("expire_time"), Some(next));
}
