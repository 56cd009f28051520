//! `holdfast apply` and `holdfast diff`: the configuration of a cluster as files.

mod compare;
mod export;
mod files;
mod hcl;
mod plan;
mod references;
mod schema;
mod types;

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
use std::path::{Path, PathBuf};

/// Write the configuration in a directory to the server: mounts, roles, policies, identities.
///
/// Compares the fields that the files name, and writes only objects that differ. So it can be
/// repeated, also after it was interrupted. The files have the extension .hcl, .json or .yaml, and
/// a block for each object. The name of a `path` block is an API path without /v1/:
///
///   auth "approle" { max_lease_ttl = "24h" }
///   secrets "database" {}
///   path "auth/approle/role/web" { token_policies = ["web"] }
///   path "database/config/pg" { password = { env = "PG_PASSWORD" } }
///   path "identity/entity/name/alice" { aliases = { userpass = "alice" } }
///   complete = ["auth/approle/role"]
///
/// Subdirectories are read too. Those named policies/ have a file for each policy, such as web.hcl.
/// Documentation, hidden files such as .gitignore, and .git/ are ignored. Any other file that is
/// neither read nor referred to is reported as left out: then nothing is deleted, and the exit
/// code is 4. Text fields get what was typed, also without quotes in YAML: 01067, NO, 1.10.
///
/// Secrets are references: to a variable (env), to a file (file), or to a field of a secret or of
/// any API path (path = "secret/app/db#password"). The server does not return most of them, so
/// they are written when the object is created, when another field differs, or with --force.
///
/// Whoever can change the files can use all rights of the token, and send any variable and file of
/// this machine elsewhere. Apply only files that were reviewed.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Apply {
    /// Directory with the files.
    dir: PathBuf,
    /// Delete objects that no file describes, in the lists that are named in `complete`. Mounts and secrets always stay.
    #[arg(long)]
    prune: bool,
    /// Also write objects with fields that cannot be compared.
    #[arg(long)]
    force: bool,
    /// Delete without asking.
    #[arg(long, short)]
    yes: bool,
    /// Write the server's present configuration to the directory instead, without secrets.
    #[arg(long, conflicts_with_all = ["prune", "force", "yes"])]
    export: bool,
    #[command(flatten)]
    exclude: Exclude,
}

/// Compare the configuration in a directory with the server's. Exits with 2 if they differ, with 4 if files are left out, and with 1 after an error.
///
/// `holdfast apply --help` describes the files. Secrets are never printed.
#[derive(Args)]
pub(crate) struct Diff {
    /// Directory with the files.
    dir: PathBuf,
    /// Also report objects that no file describes, in the lists that are named in `complete`.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    exclude: Exclude,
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
        let options = Options {
            prune: self.prune,
            force: false,
        };
        let out = session.out;
        let (directory, schema, mut unread) = read(session, &self.dir, &self.exclude)
            .await
            .map_err(as_error)?;
        let planner = Planner {
            session,
            schema: &schema,
            directory: &directory,
        };
        let plan = planner.plan(options, &mut unread).await.map_err(as_error)?;
        plan.report_unknown();
        if out.is_json() {
            out.json(&plan.as_json(&unread))?;
        } else {
            plan.changes
                .iter()
                .try_for_each(|change| change.print(out))?;
        }
        unread.check()?;
        if plan.changes.is_empty() {
            out.done("No differences.")
        } else {
            Err(found())
        }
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
        let planner = Planner {
            session,
            schema: &schema,
            directory: &directory,
        };
        let options = Options {
            prune: self.prune,
            force: self.force,
        };
        let plan = planner.plan(options, &mut unread).await?;
        plan.report_unknown();
        let deleted = plan
            .changes
            .iter()
            .filter(|change| change.verb == Verb::Delete);
        let deleted: Vec<&str> = deleted.map(|change| change.path.as_str()).collect();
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
                    let text = format!("cannot {what}; {done} of {total} changes were made");
                    print_stderr(&text);
                });
                if carried_out? {
                    done += 1;
                    self.session.out.done(&format!("{done}/{total} {what}"))?;
                } else {
                    postponed.push(change);
                }
            }
            if let Some(first) = postponed.first().filter(|_| done == before) {
                let text = "refers to something that no object of the directory has created";
                return Err(Failure::local(format!("{} {text}", first.path)));
            }
            waiting = postponed;
        }
        Ok(())
    }
}

impl Plan {
    fn as_json(&self, unread: &Unread) -> Json {
        let changes = self.changes.iter();
        let changes: Map<String, Json> = changes
            .map(|change| (change.path.clone(), change.verb.name().into()))
            .collect();
        let not_compared = self.not_compared.iter().cloned();
        let not_compared: Map<String, Json> = not_compared
            .map(|(path, fields)| (path, fields.into()))
            .collect();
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
