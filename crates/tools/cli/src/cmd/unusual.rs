//! `holdfast unusual`: who has read secrets in an unusual way.

use crate::failure::Failure;
use crate::output::{one_line, plain_text, quoted};
use crate::response::elements;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::{Value as Json, json};

const PATH: &str = "sys/unusual-access";
/// Maximum number of secrets that `holdfast unusual` lists per finding.
const LISTED_MAX: usize = 10;

/// Show anomalies in the access to secrets, and how to respond.
///
/// Anomaly detection reports a caller, network or hour of the day that is new for a secret, and
/// spikes in its read rate. It learns a secret's baseline for the first 14 days, which
/// `learning_time` at sys/unusual-access/config changes.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Unusual {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Mark a finding as expected. The access is no longer reported for these secrets.
    Expect {
        /// Finding ID, as shown by `holdfast unusual`.
        id: String,
    },
    /// Dismiss a finding. The access is reported again if it recurs.
    Remove {
        /// Finding ID, as shown by `holdfast unusual`.
        id: String,
    },
}

impl Unusual {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self.command {
            None => list(session).await,
            Some(Command::Expect { id }) => {
                let path = format!("{PATH}/{}/expect", id.trim_matches('/'));
                session.call(Request::post(&path, json!({}))).await?;
                session.out.done(&format!("Expected from now on: {id}"))
            }
            Some(Command::Remove { id }) => {
                let path = format!("{PATH}/{}", id.trim_matches('/'));
                session.call(Request::delete(&path)).await?;
                session.out.done(&format!("Removed: {id}"))
            }
        }
    }
}

async fn list(session: &Session) -> Result<(), Failure> {
    let response = session.call(Request::get(PATH)).await?;
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let findings =
        response.data().and_then(|data| data["findings"].as_array()).map_or(&[][..], Vec::as_slice);
    if findings.is_empty() {
        let is_partial = crate::response::data_of(&response)["complete"] == false;
        return session.out.line(if is_partial {
            "No unusual access is listed, but there may be some."
        } else {
            "No unusual access."
        });
    }
    let flag = session.namespace_flag();
    let shown: Vec<String> = findings.iter().map(|one| show(one, &flag)).collect();
    session.out.line(&shown.join("\n\n"))
}

/// A finding with the commands that may follow.
fn show(finding: &Json, flag: &str) -> String {
    let text = |field: &str| plain_text(&finding[field]);
    let time: String = text("last_time").chars().take(16).collect();
    let mut lines = vec![format!("{} UTC: {}.", time.replace('T', " "), text("text"))];
    lines.extend(secrets(finding));
    lines.push(format!("  If it is expected:  holdfast unusual expect {}{flag}", text("id")));
    let (accessor, entity) = (text("accessor"), text("entity_id"));
    if !accessor.is_empty() {
        let accessor = quoted(&accessor);
        lines.push(format!(
            "  Revoke the token:   holdfast token revoke --accessor {accessor}{flag}"
        ));
    } else if !entity.is_empty() {
        let entity = quoted(&entity);
        lines.push(format!(
            "  Revoke the caller:  holdfast incident revoke --entity {entity}{flag}"
        ));
    }
    let secret = quoted(&plain_text(&finding["secrets"][0]));
    lines.push(format!("  Rotate the secret:  holdfast incident revoke --path {secret}{flag}"));
    // Whoever chooses a name could otherwise add commands.
    lines.iter().map(|line| one_line(line)).collect::<Vec<String>>().join("\n")
}

/// The secrets of a finding, if its text does not name all.
fn secrets(finding: &Json) -> Vec<String> {
    let all = elements(&finding["secrets"]);
    if all.len() < 2 {
        return Vec::new();
    }
    let listed = all.iter().take(LISTED_MAX);
    let mut lines: Vec<String> = listed.map(|path| format!("    {}", plain_text(path))).collect();
    let others = all.len().saturating_sub(LISTED_MAX);
    if finding["more_secrets"] == true {
        lines.push(format!(
            "    and more than {others} others; `holdfast unusual --json` lists the first {}",
            all.len()
        ));
    } else if others > 0 {
        lines.push(format!("    and {others} more; `holdfast unusual --json` lists all"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_is_shown_with_commands() {
        let finding = json!({
            "id": "0a1b2c3d4e",
            "text": "secret/a b was read by web for the first time; before only by db",
            "last_time": "2026-06-01T10:20:30Z",
            "accessor": "hfa.x",
            "entity_id": "",
            "secrets": ["secret/a b"],
        });
        let expected = "\
2026-06-01 10:20 UTC: secret/a b was read by web for the first time; before only by db.
  If it is expected:  holdfast unusual expect 0a1b2c3d4e --namespace t
  Revoke the token:   holdfast token revoke --accessor hfa.x --namespace t
  Rotate the secret:  holdfast incident revoke --path 'secret/a b' --namespace t";
        assert_eq!(show(&finding, " --namespace t"), expected);
    }

    #[test]
    fn some_secrets_are_listed() {
        let paths: Vec<String> = (0..12).map(|number| format!("secret/{number}")).collect();
        let mut finding = json!({ "secrets": paths, "more_secrets": false });
        let lines = secrets(&finding);
        assert_eq!((lines.len(), &*lines[9]), (11, "    secret/9"));
        assert!(lines[10].contains("and 2 more;"), "{}", lines[10]);
        finding["more_secrets"] = json!(true);
        assert!(secrets(&finding)[10].contains("more than 2 others"));
        assert!(secrets(&json!({ "secrets": ["secret/0"] })).is_empty());
    }

    #[test]
    fn names_cannot_add_lines() {
        let finding = json!({
            "id": "1",
            "text": "a was read by b\n  Revoke the token:   other",
            "last_time": "",
            "accessor": "",
            "entity_id": "",
            "secrets": ["a"],
        });
        assert_eq!(show(&finding, "").lines().count(), 3);
    }
}
