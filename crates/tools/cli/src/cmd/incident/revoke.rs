//! `holdfast incident revoke`.

use super::finish::Contained;
use super::plan::{self, ask};
use super::{Leaked, OPEN, parse_time};
use crate::cmd::kv;
use crate::failure::Failure;
use crate::response::typed;
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_team::{LeakPlan, REACH, revoke_tokens};
use holdfast_wire::{LeakedTokens, OpenIncident};
use serde_json::{Value as Json, json};
use std::io::{BufRead as _, IsTerminal as _};
use std::time::Instant;

/// Revoke a leaked credential and rotate every secret that it could read.
///
/// Revokes the token with its children, or disables the entity and revokes its tokens. Then revokes
/// its leases, rotates the secrets that Holdfast manages, and lists the others. Run the command
/// again to resume after an interruption or a failure. To re-enable an entity, run `holdfast write
/// identity/entity/id/ID disabled=false`. Exits with 4 if the plan was incomplete.
#[derive(Args)]
pub(crate) struct Revoke {
    #[command(flatten)]
    leaked: Leaked,
    /// Path of a leaked secret. Rotates only this secret, and revokes the leases below the path.
    #[arg(long, conflicts_with = "leaked")]
    path: Option<String>,
    /// List only static secrets read since this time: RFC 3339, or a duration ago, such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    /// Only show what would be done.
    #[arg(long)]
    dry_run: bool,
}

impl Revoke {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.since > parse_time("0s").ok() {
            return Err(Failure::local("--since is in the future"));
        }
        let fields = match &self.path {
            Some(path) => json!({ "path": kv::api_path(session, path).await }),
            None => self.leaked.fields(session).await?,
        };
        let shown = ask(session, REACH, fields.clone()).await?;
        let reach: LeakedTokens = typed(REACH, &shown)?;
        if reach.open == Some(true) {
            if self.since.is_some() {
                crate::output::print_stderr("warning: --since has no effect on an open incident");
            }
            return self.resume(session, &reach, &fields).await;
        }
        let mut plan = LeakPlan::find(session, &shown, &fields, self.since).await?;
        let found = plan.reach.secrets.len() + plan.reach.leases.len() + plan.by_hand.len();
        if self.path.is_some() && found == 0 {
            let text = "there is no secret and no lease at this path";
            return Err(Failure::local(text));
        }
        let route = format!("{OPEN}/{}", reach.id);
        // A dry run needs no rights on the incident.
        if self.leaked.entity.is_some() && session.client.call(Request::get(&route)).await.is_ok() {
            plan.notes.push(format!(
                "It has an open incident, whose secrets count as leaked again if you proceed. To see only what is left: `holdfast read {route}{}`",
                session.namespace_flag()
            ));
        }
        if self.dry_run {
            if session.out.is_json() {
                return session.out.json(&plan::as_json(&plan, shown));
            }
            return plan::print(session, &plan, &shown);
        }
        if plan.credential().is_some_and(|leaked| leaked.calls) {
            let text = "your own token belongs to the leaked credential; log in with another one";
            return Err(Failure::local(text));
        }
        if !session.out.is_json() {
            plan::print(session, &plan, &shown)?;
        }
        self.confirm()?;
        let start = Instant::now();
        plan.store(session, &route, &fields).await?;
        let tokens = contain(session, &reach, &fields).await?;
        let tokens = if self.path.is_some() { 0 } else { tokens.max(reach.tokens.len()) };
        let contained = Contained { route, start, tokens, plan: Some(plan) };
        contained.finish(session).await
    }

    /// Continues with a plan that was stored before.
    async fn resume(
        self,
        session: &Session,
        reach: &LeakedTokens,
        fields: &Json,
    ) -> Result<(), Failure> {
        let route = format!("{OPEN}/{}", reach.id);
        if self.dry_run {
            let response = session.call(Request::get(&route)).await?;
            return session.out.body(response.body.as_ref());
        }
        let text = "The credential is already revoked. Resuming the remaining steps.";
        session.out.done(text)?;
        self.confirm()?;
        let start = Instant::now();
        let opened: OpenIncident = typed(&route, &session.get(&route).await?)?;
        let mut tokens = 0;
        if !opened.contained || !reach.tokens.is_empty() {
            tokens = contain(session, reach, fields).await?;
        }
        let contained = Contained { route, start, tokens, plan: None };
        contained.finish(session).await
    }

    fn confirm(&self) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        let stdin = std::io::stdin();
        if !stdin.is_terminal() {
            let text = "cannot ask without a terminal: pass --yes to proceed, or --dry-run";
            return Err(Failure::local(text));
        }
        crate::output::print_stderr("Proceed? Type yes:");
        let mut line = String::new();
        let read = stdin.lock().read_line(&mut line);
        read.map_err(|error| Failure::caused_by("cannot read from the terminal", &error))?;
        if line.trim() == "yes" {
            return Ok(());
        }
        Err(Failure::local("nothing was changed"))
    }
}

/// Makes the credential invalid, so that it can obtain nothing new. Returns the number of revoked tokens without their
/// children.
async fn contain(session: &Session, reach: &LeakedTokens, fields: &Json) -> Result<usize, Failure> {
    let id = &reach.id;
    let mut count = 0;
    if fields.get("path").is_none() {
        if fields.get("entity").is_some() {
            let route = format!("identity/entity/id/{id}");
            let request = Request::post(&route, json!({ "disabled": true }));
            session.call(request).await?;
            session.out.done(&format!(
                "Disabled the entity. After rotating its password or keys, re-enable it: `holdfast write {route} disabled=false{}`",
                session.namespace_flag()
            ))?;
        }
        count = revoke_tokens(session, reach, fields).await?;
        session.out.done("Revoked the tokens.")?;
    }
    let route = format!("{OPEN}/{id}");
    let contained = Request::post(&route, json!({ "contained": true }));
    session.call(contained).await?;
    Ok(count)
}
