//! What `verify`, `replay` and a dry run tell before the switch.
//!
//! | Line of a script | Meaning |
//! |---|---|
//! | `old STATUS METHOD PATH [BODY]` | A request to Vault, or with `new` to Holdfast. `old:TOKEN` uses another token. |
//! | `both TOKEN OLD/NEW OUTCOME METHOD PATH` | A request that the next line `replay` sends to both servers, with their statuses and its predicted outcome. |
//! | `wait PATH` | Waits until Vault can read the path. |
//! | `migrate CODE FLAGS`, `run CODE ARGS` | `holdfast migrate` with a new snapshot, or with a subcommand. |
//! | `let NAME POINTER`, `has POINTER PATTERN` | Keeps or checks a part of the last result, without its quotes. |
//! | `sh COMMAND` | A command that must succeed. |

use super::source::Move;
use crate::vault::plan::matches;
use axum::http::{Method, Uri};
use holdfast_tests::{binary, eventually};
use serde_json::{Value as Json, json};

#[tokio::test]
async fn checks_name_what_clients_would_notice() {
    follow(include_str!("rehearsal.txt")).await;
}

#[tokio::test]
async fn complete_migration_agrees_and_each_later_change_is_named() {
    follow(include_str!("verify-changes.txt")).await;
}

#[tokio::test]
async fn unreadable_paths_and_confused_servers_are_errors() {
    follow(include_str!("verify-errors.txt")).await;
}

#[tokio::test]
async fn replay_predicts_the_answers_of_holdfast() {
    follow(include_str!("replay.txt")).await;
}

/// A proxy before Vault takes a member out of some responses, and lacks one route.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_responses_are_not_equal() {
    const DAMAGED: [(&str, &str); 4] = [
        ("kv/metadata/a", "/data/versions"),
        ("kv/config", "/data"),
        ("auth/token/accessors", "/data/keys"),
        ("sys/mounts/kv/tune", "/data/max_lease_ttl"),
    ];
    let Some(it) = Move::start().await else {
        return;
    };
    it.write("sys/mounts/kv", json!({ "type": "kv-v2" })).await;
    let write = || it.old.post("kv/data/a", json!({ "data": {} }));
    eventually("KV", async || write().await.status == 200).await;
    it.migrate(&[], 0);
    let vault = it.old.clone();
    let proxy = move |method: Method, uri: Uri, body: String| async move {
        let path = uri.path()[4..].trim_end_matches('/');
        let sent = uri.to_string().replace("config/cors", "unknown");
        let mut answer = vault.send(method.as_str(), &sent[4..], body.parse().ok()).await;
        for (_, at) in DAMAGED.iter().filter(|(damaged, _)| *damaged == path) {
            *answer.body.pointer_mut(at).expect(at) = false.into();
        }
        (answer.status, [("content-type", "application/json")], answer.body.to_string())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(proxy)).into_future());
    let ran = it.run(&["verify", "--against", &url], "");
    assert_eq!(ran.code, 4, "{}", ran.text);
    for (path, _) in DAMAGED {
        assert!(ran.json["unread"].to_string().contains(path), "{path}");
    }
    assert!(ran.json["skipped"].to_string().contains("sys/config/cors"));
}

/// Sends requests to both servers. `replay` must list each under its outcome, and nothing else.
async fn check_replay(it: &Move, lines: Vec<String>) {
    let log = || std::fs::read_to_string(it.home.path().join("audit.log")).expect("a log");
    let (start, mut expected) = (log().len(), Vec::new());
    for line in &lines {
        let words: Vec<&str> = line.split(' ').collect();
        let [_, token, statuses, outcome, method, path] = words.try_into().expect(line);
        for (server, status) in [&it.old, &it.new].into_iter().zip(statuses.split('/')) {
            let body = (method == "POST").then(|| json!({ "input": "YQ==" }));
            let answer = server.with_token(token).send(method, path, body).await;
            assert_eq!(answer.status.as_str(), status, "{line}");
        }
        expected.extend((outcome != "same").then_some((outcome, path)));
    }
    let report = it.run(&["replay", "-"], &log()[start..]).json;
    assert_eq!(report["counts"]["same"], lines.len() - expected.len());
    for (outcome, path) in expected {
        assert!(report[outcome].to_string().contains(path), "{report}");
    }
}

async fn follow(script: &str) {
    let Some(it) = Move::start().await else {
        return;
    };
    let mut values = vec![("$VAULT".to_owned(), it.address.clone())];
    values.push(("$HOME".to_owned(), it.home.path().display().to_string()));
    values.push(("$TARGET".to_owned(), it.cluster.nodes[0].api.clone()));
    values.push(("$OLD_ROOT".to_owned(), it.root_token.clone()));
    let (mut last, mut queued) = (Json::Null, Vec::new());
    for line in script.lines() {
        let fill = |line: String, (name, value): &(String, String)| line.replace(name, value);
        let line = values.iter().fold(line.to_owned(), fill);
        let words: Vec<&str> = line.split(' ').collect();
        let found = |at| last.pointer(at).unwrap_or(&Json::Null).to_string().replace('"', "");
        match words[..] {
            ["" | "#", ..] => {}
            ["both", ..] => queued.push(line.clone()),
            ["replay"] => check_replay(&it, std::mem::take(&mut queued)).await,
            ["wait", path] => {
                eventually(path, || async { it.old.get(path).await.status == 200 }).await
            }
            ["let", name, at] => values.push((name.to_owned(), found(at))),
            ["has", at, ref text @ ..] => {
                assert!(matches(&text.join(" "), &found(at)), "{line}\n{last}")
            }
            ["migrate", code, ref flags @ ..] => {
                last = it.migrate(flags, code.parse().expect("a code"))
            }
            ["run", code, ref args @ ..] => {
                let ran = it.run(args, "");
                assert_eq!(ran.code.to_string(), code, "{line}\n{}", ran.text);
                last = ran.json;
                last["text"] = ran.text.into();
            }
            ["sh", ..] => {
                assert!(shell(&it, &line[3..]), "{line}");
            }
            _ => {
                let (server, token) = words[0].split_once(':').unwrap_or((words[0], ""));
                let http = if server == "old" { &it.old } else { &it.new };
                let own = (!token.is_empty()).then(|| http.with_token(token));
                let body = serde_json::from_str(&words[4..].join(" ")).ok();
                let sent = own
                    .as_ref()
                    .unwrap_or(http)
                    .try_send(words[2], words[3], body)
                    .await
                    .expect("a response");
                assert_eq!(sent.status.as_str(), words[1], "{line}\n{}", sent.body);
                last = sent.body;
            }
        }
    }
}

fn shell(it: &Move, command: &str) -> bool {
    let mut shell = std::process::Command::new("sh");
    shell.env("HOLDFAST", binary());
    shell.env("HOLDFAST_ADDR", &it.cluster.nodes[0].api);
    shell.env("VAULT_TOKEN", &it.root_token);
    shell.args(["-c", command]).status().expect("sh").success()
}
