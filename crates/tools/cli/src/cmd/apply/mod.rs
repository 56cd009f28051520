//! `holdfast apply` and `holdfast diff`: the configuration of a cluster as files.

mod compare;
mod export;
mod files;
mod hcl;
mod journal;
mod plan;
mod references;
mod schema;
pub mod setup;
mod types;

pub(super) use hcl::block;

use super::policy::{as_error, found};
use crate::failure::Failure;
use crate::folder::{Exclude, Unread};
use crate::input;
use crate::output::{print_stderr, printable};
use crate::session::Session;
use clap::Args;
use files::Directory;
use plan::{Change, Options, Plan, Planner, Verb};
use schema::Schema;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Apply declarative configuration: mounts, roles, policies and identities.
///
/// Compares the declared fields with the server and writes only the objects that differ, so it is
/// idempotent and can resume after an interruption. It reads .hcl, .json and .yaml files with one
/// block per object. The label of a `path` block is an API path without /v1/:
///
///   auth "approle" { max_lease_ttl = "24h" }
///   secrets "database" {}
///   path "auth/approle/role/web" { token_policies = ["web"] }
///   path "database/config/pg" { password = { env = "PG_PASSWORD" } }
///   path "identity/entity/name/alice" { aliases = { userpass = "alice" } }
///   complete = ["auth/approle/role"]
///
/// Subdirectories are read too; those named policies/ hold one file per policy, such as web.hcl.
/// Documentation, hidden files and .git/ are ignored. Any other file that is neither read nor
/// referenced is reported as left out: nothing is deleted then, and the exit code is 4. String
/// fields keep unquoted YAML values as typed: 01067, NO, 1.10.
///
/// Secrets must be references to an environment variable (env), a file (file), or a field at an API
/// path (path = "secret/app/db#password"). The server does not return most secrets, so they are
/// written when the object is created, when another field differs, or with --force.
///
/// Anyone who can edit the files can use all permissions of the token, and exfiltrate any
/// environment variable or file on this machine. Apply only reviewed files.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Apply {
    /// Configuration directory.
    dir: PathBuf,
    /// Delete undeclared objects from the lists in `complete`. Never deletes mounts or secrets.
    #[arg(long)]
    prune: bool,
    /// Also write objects whose fields cannot be compared, such as passwords.
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt for deletions.
    #[arg(long, short)]
    yes: bool,
    /// Export the server's current configuration to the directory instead, without secrets.
    #[arg(long, conflicts_with_all = ["prune", "force", "yes"])]
    export: bool,
    #[command(flatten)]
    exclude: Exclude,
}

/// Show the drift between declarative configuration and the server.
///
/// Exits with 2 if they differ, 4 if files are left out, and 1 after an error. Secrets are never
/// printed. `holdfast apply --help` describes the file format.
#[derive(Args)]
pub(crate) struct Diff {
    /// Configuration directory.
    dir: PathBuf,
    /// Also report undeclared objects in the lists in `complete`.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    exclude: Exclude,
}

/// The API paths of the objects that a directory declares.
pub(super) fn declared_paths(dir: &Path) -> Result<BTreeSet<String>, Failure> {
    let (directory, _) = Directory::read(dir, &Exclude::default())?;
    Ok(directory.objects.into_iter().map(|object| object.path).collect())
}

/// Reads the files, and what the server says about their fields.
async fn read(
    session: &Session,
    dir: &Path,
    exclude: &Exclude,
) -> Result<(Directory, Schema, Unread), Failure> {
    let (mut directory, unread) = Directory::read(dir, exclude)?;
    unread.report();
    let schema = Schema::read(session, &directory.objects).await?;
    directory.convert(&schema)?;
    Ok((directory, schema, unread))
}

impl Diff {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let options = Options { prune: self.prune, force: false };
        let out = session.out;
        let (directory, schema, mut unread) =
            read(session, &self.dir, &self.exclude).await.map_err(as_error)?;
        let planner = Planner { session, schema: &schema, directory: &directory };
        let plan = planner.plan(options, &mut unread).await.map_err(as_error)?;
        plan.report_unknown();
        if out.is_json() {
            out.json(&plan.as_json(&unread))?;
        } else {
            plan.changes.iter().try_for_each(|change| change.print(out))?;
        }
        unread.check()?;
        if plan.changes.is_empty() { out.done("No differences.") } else { Err(found()) }
    }
}

impl Apply {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.export {
            return export::export(session, &self.dir).await;
        }
        let (plan, unread) = self.apply(session).await.map_err(as_error)?;
        if session.out.is_json() {
            session.out.json(&plan.as_json(&unread))?;
        }
        unread.check()?;
        if plan.changes.is_empty() && !session.out.is_json() {
            return session.out.done("No differences.");
        }
        Ok(())
    }

    async fn apply(self, session: &Session) -> Result<(Plan, Unread), Failure> {
        let (directory, schema, mut unread) = read(session, &self.dir, &self.exclude).await?;
        let planner = Planner { session, schema: &schema, directory: &directory };
        let options = Options { prune: self.prune, force: self.force };
        let plan = planner.plan(options, &mut unread).await?;
        plan.report_unknown();
        let deleted: Vec<&str> = plan
            .changes
            .iter()
            .filter(|change| change.verb == Verb::Delete)
            .map(|change| change.path.as_str())
            .collect();
        if !deleted.is_empty() {
            let question = format!("Delete {}?", deleted.join(", "));
            input::confirm(&question, self.yes)?;
        }
        planner.carry_out_all(&plan.changes).await?;
        Ok((plan, unread))
    }
}

impl Planner<'_> {
    async fn carry_out_all(&self, changes: &[Change]) -> Result<(), Failure> {
        let (mut done, total) = (0, changes.len());
        let mut waiting: Vec<&Change> = changes.iter().collect();
        while !waiting.is_empty() {
            let mut postponed = Vec::new();
            let before = done;
            for change in waiting {
                let what = printable(&format!("{} {}", change.verb.name(), change.path));
                let carried_out = self.carry_out(change).await.inspect_err(|_| {
                    if self.directory.reach.is_none() {
                        print_stderr(&format!(
                            "cannot {what}; {done} of {total} changes were made"
                        ));
                    }
                });
                let carried_out =
                    carried_out.map_err(|why| self.directory.about(&change.path, why));
                if carried_out? {
                    done += 1;
                    self.session.out.done(&format!("{done}/{total} {what}"))?;
                } else {
                    postponed.push(change);
                }
            }
            if let Some(first) = postponed.first().filter(|_| done == before) {
                let text = "references a value that no object in the directory has created";
                return Err(Failure::local(format!("{} {text}", first.path)));
            }
            waiting = postponed;
        }
        Ok(())
    }
}

impl Plan {
    fn as_json(&self, unread: &Unread) -> Json {
        let changes: Map<String, Json> = self
            .changes
            .iter()
            .map(|change| (change.path.clone(), change.verb.name().into()))
            .collect();
        let not_compared: Map<String, Json> =
            self.not_compared.iter().cloned().map(|(path, fields)| (path, fields.into())).collect();
        json!({ "changes": changes, "not_compared": not_compared, "left_out": unread.as_json() })
    }

    fn report_unknown(&self) {
        for (path, fields) in &self.not_compared {
            let fields = fields.join(", ");
            print_stderr(&format!(
                "cannot be compared, because the server does not return it: {path} {fields}"
            ));
        }
    }
}
