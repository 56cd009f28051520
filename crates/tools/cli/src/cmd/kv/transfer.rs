//! `holdfast kv mv` and `holdfast kv cp`.
//!
//! The server takes one secret in one transaction. For a folder, the command lists the secrets,
//! checks all of them with dry runs, and only then changes any. It keeps no state: what is still in
//! the folder is what remains to be moved, and the server recognizes a copy that it has made.

use super::{Location, SecretPath};
use crate::cli::{EXIT_INCOMPLETE, EXIT_REFUSED};
use crate::cmd::migrate::progress::Progress;
use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use crate::response::{data_of, elements};
use crate::session::Session;
use clap::Args;
use futures::StreamExt as _;
use holdfast_client::{CallError, Request, ServerRefusal};
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

const AT_ONCE: usize = 8;
/// Maximum number of secrets in a folder that `holdfast kv mv` or `cp` takes.
const SECRETS_MAX: usize = 1_000_000;

/// The status of a secret that stays as it is, with an error.
const REFUSED: &str = "refused";
/// The status of a secret that does not exist, or not any more.
const MISSING: &str = "missing";
const AGAIN: &str = "No secret is lost. Run the same command again to finish the folder.";

#[derive(Args)]
pub(crate) struct Transfer {
    /// Path of a secret including the mount, or of a folder with a trailing slash.
    from: String,
    /// The new path of the secret or folder. With a trailing slash, a secret keeps its name.
    to: String,
    /// Mount path of the KV engine. Both paths are then relative to it.
    #[arg(long, value_name = "MOUNT")]
    mount: Option<String>,
    /// Take only the current version; mv erases the others. Required from KV version 2 to version 1.
    #[arg(long)]
    without_history: bool,
    /// Check rights and conflicts, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// If some secrets of a folder are refused, take the others, and exit with 4.
    #[arg(long)]
    skip_refused: bool,
}

/// The words in which moving and copying differ.
pub(super) struct Verb {
    /// The last component of the route.
    present: &'static str,
    /// The status of a secret for which it was done.
    past: &'static str,
}

pub(super) const MOVE: Verb = Verb { present: "move", past: "moved" };
pub(super) const COPY: Verb = Verb { present: "copy", past: "copied" };

/// What became of a secret.
#[derive(Default, Serialize)]
struct Outcome {
    from: String,
    to: String,
    /// `moved`, `copied`, `unchanged`, [`MISSING`] or [`REFUSED`].
    status: String,
    versions: u64,
    warnings: Vec<String>,
    error: Option<String>,
}

impl Outcome {
    fn new(from: String, to: String) -> Self {
        Self { from, to, ..Self::default() }
    }

    fn refused(self, error: &str) -> Self {
        Self { status: REFUSED.to_owned(), error: Some(error.to_owned()), ..self }
    }
}

/// One run of a command.
struct Job<'a> {
    session: &'a Session,
    verb: &'a Verb,
    options: &'a Transfer,
}

impl Transfer {
    pub(super) async fn run(self, session: &Session, verb: &Verb) -> Result<(), Failure> {
        let session = &session.without_wrapping()?;
        let given = |path: &str| SecretPath { path: path.to_owned(), mount: self.mount.clone() };
        let from = given(&self.from).locate(session).await?;
        let to = given(&self.to).locate(session).await?;
        let job = Job { session, verb, options: &self };
        if self.from.ends_with('/') || from.path().is_empty() {
            return job.folder(&from, &to).await;
        }
        if self.to.ends_with('/') || to.path().is_empty() {
            let name = from.path().rsplit('/').next().unwrap_or_default();
            return job.secret(from.shown(), to.below(name)).await;
        }
        job.secret(from.shown(), to.shown()).await
    }
}

impl Job<'_> {
    async fn secret(&self, from: String, to: String) -> Result<(), Failure> {
        let outcome = self.send(from, to, self.options.dry_run).await?;
        if outcome.status == MISSING {
            let text = format!("no secret at {}", one_line(&outcome.from));
            let hint = "For a folder, end the path with a slash.";
            return Err(Failure::new(EXIT_REFUSED, text).with_hint(hint));
        }
        let is_refused = outcome.status == REFUSED;
        self.print(&[outcome])?;
        if is_refused {
            return Err(self.nothing_done());
        }
        Ok(())
    }

    async fn folder(&self, from: &Location, to: &Location) -> Result<(), Failure> {
        let (names, mut outcomes) = self.list(from, to).await?;
        if names.is_empty() && outcomes.is_empty() {
            let text = format!("no secrets below {}", one_line(&from.below("")));
            return Err(Failure::new(EXIT_REFUSED, text));
        }
        check_apart(from, to, &names)?;
        let (dry_run, skips) = (self.options.dry_run, self.options.skip_refused);
        if !dry_run && !skips {
            self.send_all((from, to), &names, true, &mut outcomes).await?;
            outcomes.retain(|outcome| outcome.status == REFUSED);
            if !outcomes.is_empty() {
                self.print(&outcomes)?;
                let hint = "--skip-refused takes the other secrets of the folder.";
                return Err(self.nothing_done().with_hint(hint));
            }
        }
        let mut sent = self.send_all((from, to), &names, dry_run, &mut outcomes).await;
        if sent.is_ok() && !dry_run && self.verb.past == MOVE.past {
            sent = self.add_remaining(from, to, &mut outcomes).await;
        }
        self.print(&outcomes)?;
        let hint = if dry_run { "" } else { AGAIN };
        sent.map_err(|failure| failure.with_hint(hint).with_body(None))?;
        match count(&outcomes, REFUSED) {
            0 => Ok(()),
            refused => {
                let code = if skips || !dry_run { EXIT_INCOMPLETE } else { EXIT_REFUSED };
                let text = format!("{refused} of {} paths were refused", outcomes.len());
                Err(Failure::new(code, text))
            }
        }
    }

    fn nothing_done(&self) -> Failure {
        Failure::new(EXIT_REFUSED, format!("nothing was {}", self.verb.past))
    }

    /// The secrets below a folder, relative to it, and the folders that cannot be listed. SCAN would
    /// leave out the secrets that a policy denies.
    async fn list(
        &self,
        from: &Location,
        to: &Location,
    ) -> Result<(Vec<String>, Vec<Outcome>), Failure> {
        let mut progress = Progress::new("secrets found", None);
        let (mut names, mut refused) = (Vec::new(), Vec::new());
        let mut folders = vec![String::new()];
        while let Some(folder) = folders.pop() {
            let route = format!("{}/{folder}", from.route("metadata"));
            let keys = match self.session.client.call(Request::list(&route)).await {
                Ok(response) => self.session.accept(response)?.keys(),
                Err(error) if error.status() == Some(404) => Vec::new(),
                Err(CallError::Refused(refusal)) if is_about_the_path(&refusal) => {
                    let error = format!("cannot list {route}: {}", reasons(&refusal));
                    let outcome = Outcome::new(from.below(&folder), to.below(&folder));
                    refused.push(outcome.refused(&error));
                    Vec::new()
                }
                Err(error) => return Err(error.into()),
            };
            for key in keys {
                let found = if key.ends_with('/') { &mut folders } else { &mut names };
                found.push(format!("{folder}{key}"));
            }
            if names.len() + folders.len() > SECRETS_MAX {
                let text =
                    format!("there are over {SECRETS_MAX} secrets; take one subfolder at a time");
                return Err(Failure::local(text));
            }
            progress.set(names.len());
        }
        names.sort_unstable();
        Ok((names, refused))
    }

    /// Reports the secrets that somebody wrote to the old folder during the move.
    async fn add_remaining(
        &self,
        from: &Location,
        to: &Location,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Failure> {
        let (names, _) = self.list(from, to).await?;
        let refused = outcomes.iter().filter(|outcome| outcome.status == REFUSED);
        let known: BTreeSet<String> = refused.map(|outcome| outcome.from.clone()).collect();
        for name in names {
            let outcome = Outcome::new(from.below(&name), to.below(&name));
            if !known.contains(&outcome.from) {
                let error = "it was written during the move, so a client still uses the old path";
                outcomes.push(outcome.refused(error));
            }
        }
        Ok(())
    }

    /// Adds the outcomes up to the first failure that is not about a single secret.
    async fn send_all(
        &self,
        (from, to): (&Location, &Location),
        names: &[String],
        dry_run: bool,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Failure> {
        let what = if dry_run { "checked" } else { self.verb.past };
        let mut progress = Progress::new(what, Some(names.len()));
        let requests =
            names.iter().map(|name| self.send(from.below(name), to.below(name), dry_run));
        let mut answers = futures::stream::iter(requests).buffered(AT_ONCE);
        while let Some(outcome) = answers.next().await {
            outcomes.push(outcome?);
            progress.add(1);
        }
        Ok(())
    }

    async fn send(&self, from: String, to: String, dry_run: bool) -> Result<Outcome, Failure> {
        let body = json!({
            "from": from, "to": to, "without_history": self.options.without_history, "dry_run": dry_run,
        });
        let request = Request::post(&format!("sys/kv/{}", self.verb.present), body);
        let mut outcome = Outcome::new(from, to);
        let response = match self.session.client.call(request).await {
            Ok(response) => response,
            // A server without the route gives a reason.
            Err(CallError::Refused(refusal))
                if refusal.status == 404 && refusal.errors.is_empty() =>
            {
                MISSING.clone_into(&mut outcome.status);
                return Ok(outcome);
            }
            Err(CallError::Refused(refusal)) if is_about_the_path(&refusal) => {
                return Ok(outcome.refused(&reasons(&refusal)));
            }
            Err(error) => return Err(error.into()),
        };
        let (data, body) = (data_of(&response), response.body.unwrap_or_default());
        let warnings = elements(&body["warnings"]).iter().filter_map(Json::as_str);
        Ok(Outcome {
            status: data["status"].as_str().unwrap_or_default().to_owned(),
            versions: data["versions"].as_u64().unwrap_or_default(),
            warnings: warnings.map(str::to_owned).collect(),
            ..outcome
        })
    }

    fn print(&self, outcomes: &[Outcome]) -> Result<(), Failure> {
        let (out, dry_run) = (self.session.out, self.options.dry_run);
        if out.is_json() {
            return out.json(&json!({ "dry_run": dry_run, "secrets": outcomes }));
        }
        for outcome in outcomes {
            let (from, to) = (one_line(&outcome.from), one_line(&outcome.to));
            for warning in &outcome.warnings {
                print_stderr(&format!("warning: {to}: {}", one_line(warning)));
            }
            match (&outcome.error, outcome.status.as_str()) {
                (Some(error), _) => print_stderr(&format!("refused: {from}: {}", one_line(error))),
                (None, MISSING) => print_stderr(&format!("warning: {from} no longer exists")),
                (None, "unchanged") => out.line(&format!("{from} -> {to} (already there)"))?,
                (None, _) => out.line(&format!("{from} -> {to}"))?,
            }
        }
        let Verb { present, past } = self.verb;
        let secrets = match count(outcomes, past) {
            0 => return Ok(()),
            1 => "1 secret".to_owned(),
            done => format!("{done} secrets"),
        };
        if dry_run {
            return out.line(&format!("Would {present} {secrets}. Nothing was changed."));
        }
        out.line(&format!("{secrets} {past}. The policies of the new path apply."))
    }
}

fn count(outcomes: &[Outcome], status: &str) -> usize {
    outcomes.iter().filter(|outcome| outcome.status == status).count()
}

/// Whether requests for other paths can still succeed.
fn is_about_the_path(refusal: &ServerRefusal) -> bool {
    matches!(refusal.status, 400 | 403 | 413) && !refusal.to_string().contains("invalid token")
}

/// The server's reasons, with the names that this command has for the fields.
fn reasons(refusal: &ServerRefusal) -> String {
    let text = refusal.to_string();
    let (_, text) = text.split_once(": ").unwrap_or_default();
    text.replace("field \"from\"", "source")
        .replace("field \"to\"", "destination")
        .replace("without_history", "--without-history")
}

/// A secret that arrived inside the source folder would be taken again by the next run.
fn check_apart(from: &Location, to: &Location, names: &[String]) -> Result<(), Failure> {
    let source = from.below("");
    let mut targets = names.iter().map(|name| to.below(name));
    match targets.find(|target| target.starts_with(&source)) {
        None => Ok(()),
        Some(target) => Err(Failure::local(one_line(&format!(
            "{target} would be inside the source {source}; go through a folder outside of it"
        )))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_secret_may_arrive_inside_the_source() {
        let is_apart = |from: &str, to: &str, name: &str| {
            let root = Location::versioned("secret");
            check_apart(&root.at(from), &root.at(to), &[name.to_owned()]).is_ok()
        };
        assert!(is_apart("a", "ab", "x") && is_apart("a/b", "a", "x") && is_apart("a/b", "a", "b"));
        assert!(!is_apart("a", "a", "x") && !is_apart("a", "a/b", "x") && !is_apart("", "a", "x"));
        assert!(!is_apart("a/b", "a", "b/x"));
    }
}
