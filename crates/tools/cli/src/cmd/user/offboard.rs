//! `holdfast user offboard`.

use crate::cli::EXIT_INCOMPLETE;
use crate::cmd::incident::print_some;
use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, print_stderr};
use crate::session::Session;
use clap::Args;
use holdfast_team::{ExposedSecret, Offboarded, Offboarding};
use serde_json::json;
use std::io::IsTerminal as _;

/// End a person's access at once, and list the secrets to change.
///
/// Disables the entity, removes it from its groups, and revokes its tokens and leases. Deletes its
/// userpass users, whose names become free. Open invitations for the person and by the person stop
/// working. A restore in place does not undo this. Run the command again to resume it, or to see
/// which secrets are left. Exits with 4 if it could not examine all of the person's rights.
#[derive(Args)]
pub(crate) struct Offboard {
    /// Login name, or an entity's name or ID.
    name: String,
    /// Skip the confirmation prompt at a terminal.
    #[arg(long, short)]
    yes: bool,
}

impl Offboard {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let person = Offboarding::find(session, &self.name).await?;
        let who = one_line(&format!("{} ({})", person.name(), person.logins().join(", ")));
        let who = who.trim_end_matches(" ()");
        input::confirm(&format!("Offboard {who}?"), self.yes || !std::io::stdin().is_terminal())?;
        print_stderr(&format!("Offboarding {who}"));
        let done = person.run(session, &session.full_path("")).await?;
        if session.out.is_json() {
            session.out.json(&json!(done))?;
        } else {
            print(session, &done)?;
        }
        if !done.failed.is_empty() {
            let line = |(lease, why)| one_line(&format!("{lease}: {why}"));
            let lines: Vec<_> = done.failed.iter().map(line).collect();
            return Err(Failure::local(format!(
                "these leases are not revoked:\n  {}\nFix the cause, then run the command again.",
                lines.join("\n  ")
            )));
        }
        let text = "the person's access has ended, but may have reached more than this list has";
        if done.complete { Ok(()) } else { Err(Failure::new(EXIT_INCOMPLETE, text)) }
    }
}

fn print(session: &Session, done: &Offboarded) -> Result<(), Failure> {
    let out = session.out;
    out.line(&one_line(&format!(
        "{} has no access any more. Memberships removed: {}. Tokens revoked: {}. Leases revoked: {}. Users deleted: {}.",
        done.name, done.groups, done.tokens, done.leases, done.deleted_users.len()
    )))?;
    out.line(&format!("\nSecrets to change: {}", done.secrets.len()))?;
    let unread = if done.reads_complete { "not in the audit log" } else { "unknown" };
    let row = |secret: &ExposedSecret| {
        let read = secret.last_read.as_ref().map(|time| time.chars().take(19).collect());
        vec![secret.path.clone(), read.unwrap_or_else(|| unread.to_owned())]
    };
    print_some(session, &["Path", "Last read (UTC)"], done.secrets.iter().map(row))?;
    for note in &done.not_examined {
        out.line(&one_line(&format!("Note: {note}")))?;
    }
    if done.secrets.is_empty() {
        return Ok(());
    }
    let (id, namespace) = (&done.entity_id, session.namespace_flag());
    out.done(&format!(
        "\nSee which are left:  holdfast user offboard {id}{namespace}\nStop tracking them:  holdfast incident close {id}{namespace}"
    ))
}
