//! Does what is left after a credential was revoked, and prints the result.

use super::changes::Changes;
use super::plan::{Plan, items, print_some};
use crate::failure::Failure;
use crate::output::plain_text;
use crate::session::Session;
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// An incident whose credential is revoked.
pub(super) struct Contained {
    /// The route of the incident.
    pub(super) route: String,
    pub(super) start: Instant,
    /// Number of revoked tokens.
    pub(super) tokens: usize,
    /// The plan, if this command made it.
    pub(super) plan: Option<Plan>,
}

impl Contained {
    /// Revokes the leases and changes the secrets.
    pub(super) async fn finish(self, session: &Session) -> Result<(), Failure> {
        let mut changes = Changes {
            session,
            route: self.route.clone(),
            leases: 0,
            secrets: 0,
            failed: BTreeMap::new(),
        };
        changes.revoke_leases().await?;
        changes.change_secrets().await?;
        let seconds = self.start.elapsed().as_secs_f64();
        let left = changes.left().await?;
        let by_hand = self.by_hand(&left);
        // A plan for a path can be made again at any time.
        if self.is_path() || changes.failed.is_empty() && by_hand.is_empty() {
            session.call(Request::delete(&self.route)).await?;
        }
        if session.out.is_json() {
            session.out.json(&json!({
                "id": left["id"],
                "seconds": seconds,
                "tokens": self.tokens,
                "leases": changes.leases,
                "secrets": changes.secrets,
                "failed": changes.failed,
                "by_hand": by_hand,
                "notes": self.plan.as_ref().map(|plan| &plan.notes),
                "complete": left["complete"],
            }))?;
        } else {
            session.out.line(&format!(
                "\nDone in {seconds:.1} s. Tokens revoked: {}. Leases revoked: {}. Secrets rotated: {}.",
                self.tokens, changes.leases, changes.secrets
            ))?;
            self.print_by_hand(session, &left, by_hand)?;
            if self.plan.is_none() && left["complete"] == false {
                let text = "Note: the plan was too long to be stored completely.";
                session.out.line(text)?;
            }
        }
        failures(&changes.failed)
    }

    fn is_path(&self) -> bool {
        let plan = self.plan.as_ref();
        plan.is_some_and(|plan| plan.reach["type"] == "path")
    }

    /// The secrets that clients have not changed yet. The cluster stores only a part of a long list.
    fn by_hand(&self, left: &Json) -> Vec<String> {
        let stored = items(left, "by_hand");
        let path = |secret: &Json| plain_text(&secret["path"]);
        let changed = stored.iter().filter(|secret| secret["changed"] == true);
        let mut seen: BTreeSet<String> = changed.map(path).collect();
        let planned = self.plan.iter().flat_map(|plan| &plan.by_hand);
        let all = planned.chain(&stored).map(path);
        all.filter(|path| seen.insert(path.clone())).collect()
    }

    fn print_by_hand(
        &self,
        session: &Session,
        left: &Json,
        by_hand: Vec<String>,
    ) -> Result<(), Failure> {
        if by_hand.is_empty() {
            return Ok(());
        }
        if self.is_path() {
            // Without the time of the leak, there is nothing to compare a secret with.
            session.out.line(&format!(
                "\nRotate manually: {}. With --path, no incident stays open to track this.",
                by_hand.len()
            ))?;
            return print_some(
                session,
                &["Path"],
                by_hand.into_iter().map(|path| vec![path]),
            );
        }
        let text = format!(
            "\nRotate manually: {}. Run the command again to see which are left. If you know that they are safe, run `holdfast incident close {}`.",
            by_hand.len(),
            plain_text(&left["id"])
        );
        session.out.line(&text)?;
        let states: BTreeMap<String, String> = items(left, "by_hand")
            .iter()
            .map(|secret| (plain_text(&secret["path"]), plain_text(&secret["state"])))
            .collect();
        let row = |path: String| {
            let state = match states.get(&path).map(String::as_str) {
                Some("pending") => "not all values are replaced",
                Some("missing") => "moved or deleted; its values may still be valid",
                _ => "no history to compare",
            };
            vec![path, state.to_owned()]
        };
        print_some(session, &["Path", "State"], by_hand.into_iter().map(row))
    }
}

fn failures(failed: &BTreeMap<String, String>) -> Result<(), Failure> {
    if failed.is_empty() {
        return Ok(());
    }
    let line = |(path, why): (&String, &String)| format!("\n  {path}: {why}");
    let lines: String = failed.iter().map(line).collect();
    Err(Failure::local(format!(
        "{} not done:{lines}\nFix the cause, such as an unreachable system or a missing permission, then run the command again.",
        failed.len()
    )))
}
