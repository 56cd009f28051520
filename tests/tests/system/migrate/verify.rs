//! What `verify`, `replay` and a dry run tell before the switch.
//!
//! | Line of a script | Meaning |
//! |---|---|
//! | `old STATUS METHOD PATH [BODY]` | A request to Vault, or with `new` to Holdfast. `old:TOKEN` uses another token. |
//! | `wait PATH` | Waits until Vault can read the path. |
//! | `migrate CODE FLAGS`, `run CODE ARGS` | `holdfast migrate` with a new snapshot, or with a subcommand. |
//! | `let NAME POINTER`, `has POINTER PATTERN` | Keeps or checks a part of the last result, without its quotes. |
//! | `sh COMMAND` | A command that must succeed. |

use super::source::Move;
use crate::vault::plan::matches;
use holdfast_tests::{binary, eventually};
use serde_json::Value as Json;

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

async fn follow(script: &str) {
    let Some(it) = Move::start().await else {
        return;
    };
    let mut values = vec![("$VAULT".to_owned(), it.address.clone())];
    values.push(("$HOME".to_owned(), it.home.path().display().to_string()));
    values.push(("$TARGET".to_owned(), it.cluster.nodes[0].api.clone()));
    let mut last = Json::Null;
    for line in script.lines() {
        let fill = |line: String, (name, value): &(String, String)| line.replace(name, value);
        let line = values.iter().fold(line.to_owned(), fill);
        let words: Vec<&str> = line.split(' ').collect();
        let found = |at| {
            last.pointer(at)
                .unwrap_or(&Json::Null)
                .to_string()
                .replace('"', "")
        };
        match words[..] {
            ["" | "#", ..] => {}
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
                let mut shell = std::process::Command::new("sh");
                shell.env("HOLDFAST", binary());
                shell.env("HOLDFAST_ADDR", &it.cluster.nodes[0].api);
                shell.env("VAULT_TOKEN", &it.root_token);
                assert!(
                    shell
                        .args(["-c", &line[3..]])
                        .status()
                        .expect("sh")
                        .success()
                );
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
