//! Does what is left after a credential was revoked, and prints the result.

use super::changes::Changes;
use super::plan::print_some;
use crate::cli::EXIT_INCOMPLETE;
use crate::failure::Failure;
use crate::session::Session;
use holdfast_client::Request;
use holdfast_team::LeakPlan;
use holdfast_wire::OpenIncident;
use serde_json::json;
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
    pub(super) plan: Option<LeakPlan>,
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
        // A server up to 0.3.0 does not store that the plan is incomplete.
        let complete = left.complete
            && self.plan.as_ref().is_none_or(|plan| plan.complete && !plan.is_filtered);
        // A plan for a path can be made again at any time.
        if self.is_path() || complete && changes.failed.is_empty() && by_hand.is_empty() {
            session.call(Request::delete(&self.route)).await?;
        }
        if session.out.is_json() {
            session.out.json(&json!({
                "id": left.id,
                "seconds": seconds,
                "tokens": self.tokens,
                "leases": changes.leases,
                "secrets": changes.secrets,
                "failed": changes.failed,
                "by_hand": by_hand,
                "notes": self.plan.as_ref().map(|plan| &plan.notes),
                "complete": complete,
            }))?;
        } else {
            session.out.line(&format!(
                "\nDone in {seconds:.1} s. Tokens revoked: {}. Leases revoked: {}. Secrets rotated: {}.",
                self.tokens, changes.leases, changes.secrets
            ))?;
            self.print_by_hand(session, &left, by_hand)?;
        }
        failures(&changes.failed)?;
        let is_as_asked = self.plan.as_ref().is_some_and(|plan| plan.complete && plan.is_filtered);
        let text = match (complete || is_as_asked, self.is_path()) {
            (true, _) => return Ok(()),
            (false, true) => {
                "there are more leases than one run revokes; run the command again".to_owned()
            }
            (false, false) => format!(
                "the credential is revoked, but it may have reached more than this incident tracks, so the incident stays open. Find what it has read with `holdfast incident report`, rotate that, and run `holdfast incident close {}{}`",
                left.id,
                session.namespace_flag()
            ),
        };
        Err(Failure::new(EXIT_INCOMPLETE, text))
    }

    fn is_path(&self) -> bool {
        let plan = self.plan.as_ref();
        plan.is_some_and(|plan| plan.credential().is_none())
    }

    /// The secrets that clients have not changed yet. The cluster stores only a part of a long list.
    fn by_hand(&self, left: &OpenIncident) -> Vec<String> {
        let changed = left.by_hand.iter().filter(|one| one.changed == Some(true));
        let mut seen: BTreeSet<&String> = changed.map(|one| &one.path).collect();
        let planned = self.plan.iter().flat_map(|plan| &plan.by_hand).map(|one| &one.path);
        let all = planned.chain(left.by_hand.iter().map(|one| &one.path));
        all.filter(|path| seen.insert(path)).cloned().collect()
    }

    fn print_by_hand(
        &self,
        session: &Session,
        left: &OpenIncident,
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
            return print_some(session, &["Path"], by_hand.into_iter().map(|path| vec![path]));
        }
        let text = format!(
            "\nRotate manually: {}. Run the command again to see which are left. If you know that they are safe, run `holdfast incident close {}{}`.",
            by_hand.len(),
            left.id,
            session.namespace_flag()
        );
        session.out.line(&text)?;
        let states: BTreeMap<&str, &str> =
            left.by_hand.iter().map(|one| (&*one.path, &*one.state)).collect();
        let row = |path: String| {
            let state = match states.get(&*path).copied() {
                Some("pending") => "not all values are replaced",
                Some("missing") => "moved or deleted; its values may still be valid",
                Some(_) => "cannot be compared with the leaked values",
                None => "not tracked",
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
