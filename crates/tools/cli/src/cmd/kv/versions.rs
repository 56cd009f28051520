//! `holdfast kv undelete | destroy | delete --versions`.

use super::SecretPath;
use super::location::Location;
use crate::cli::EXIT_REFUSED;
use crate::cmd::paths::{confirm_delete, confirm_write};
use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

#[derive(Args)]
pub(crate) struct Versions {
    #[command(flatten)]
    pub(super) path: SecretPath,
    /// Version numbers, separated by commas.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', required = true)]
    pub(super) versions: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionChange {
    Delete,
    Undelete,
    Destroy,
}

impl Versions {
    pub(super) async fn run(self, session: &Session, change: VersionChange) -> Result<(), Failure> {
        let (kind, done) = match change {
            VersionChange::Delete => ("delete", "Deleted"),
            VersionChange::Undelete => ("undelete", "Restored"),
            VersionChange::Destroy => ("destroy", "Destroyed"),
        };
        let (location, versions) = (self.path.locate(session).await?, self.versions);
        location.require_versions()?;
        let request = Request::post(&location.route(kind), json!({ "versions": versions }));
        session.call(request).await?;
        let (shown, is_undelete) = (location.shown(), change == VersionChange::Undelete);
        let skips_destroyed = change != VersionChange::Destroy;
        let confirm = |text: &str| match change {
            VersionChange::Delete => confirm_delete(session, text, &location.route("data")),
            _ => confirm_write(session, text, &location.route(kind)),
        };
        // As in Vault, the server's answer does not say which versions it has skipped.
        let Some(stored) = stored_versions(session, &location).await else {
            let unless = if skips_destroyed { " or are destroyed" } else { "" };
            return confirm(&format!(
                "{done} versions {versions:?} of {shown}, unless they do not exist{unless}"
            ));
        };
        let (changed, skipped): (Vec<u64>, Vec<u64>) = versions.iter().partition(|number| {
            let version = stored.get(&number.to_string());
            version.is_some_and(|version| !(skips_destroyed && version["destroyed"] == true))
        });
        if !changed.is_empty() {
            confirm(&format!("{done} versions {changed:?} of {shown}"))?;
        }
        if skipped.is_empty() {
            return Ok(());
        }
        let (shown, hint) = (one_line(&shown), "Check the path and the namespace.");
        if is_undelete {
            let text = format!("versions {skipped:?} of {shown} do not exist or are destroyed");
            let hint = format!("{hint} Only a snapshot brings back a destroyed version.");
            return Err(Failure::new(EXIT_REFUSED, text).with_hint(&hint));
        }
        // Deleting what is gone is no error, so that a script can run twice.
        let or = if skips_destroyed { ", or they are destroyed" } else { "" };
        print_stderr(&format!("warning: {shown} has no versions {skipped:?}{or}. {hint}"));
        Ok(())
    }
}

/// The metadata of a secret's versions by number. `None` if it cannot be read, and as `vault`, which sends no further request.
async fn stored_versions(session: &Session, location: &Location) -> Option<Map<String, Json>> {
    if session.is_vault() {
        return None;
    }
    let request = Request::get(&location.route("metadata"));
    match session.client.call(request).await {
        Ok(response) => response.data()?.get("versions")?.as_object().cloned(),
        Err(error) => (error.status() == Some(404)).then(Map::new),
    }
}
