//! `undelete`, `purge` and `list --deleted` of `holdfast secrets` and `holdfast auth`.

use super::mounts::Table;
use crate::failure::Failure;
use crate::input;
use crate::output::{plain_text, print_stderr, quoted};
use crate::response::{data_of, typed, without_nulls};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_wire::undo::{DeletedMount, DeletedMounts};
use serde_json::json;
use std::time::{Duration, Instant};

/// Maximum time that `undelete` waits for the next of the mount's leases to be revoked.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);

/// Bring back a disabled mount with its data and settings. Its leases and tokens stay revoked.
#[derive(Args)]
pub(crate) struct Undelete {
    /// Path that the mount had.
    path: String,
    /// Another path for it, if that one is taken.
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// ID from `list --deleted`, if several mounts had the path. Defaults to the latest.
    #[arg(long)]
    id: Option<String>,
}

/// Erase the data of a disabled mount now. Existing snapshots still contain it.
#[derive(Args)]
pub(crate) struct Purge {
    /// Path that the mount had.
    path: String,
    /// ID from `list --deleted`. Required if several mounts had the path.
    #[arg(long)]
    id: Option<String>,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
}

impl Undelete {
    pub(super) async fn run(self, session: &Session, table: Table) -> Result<(), Failure> {
        let route = format!("{}/{}", table.deleted_route, self.path.trim_matches('/'));
        let request =
            Request::post(&route, without_nulls(&json!({ "to": self.to, "id": self.id })).into());
        let (mut state, mut since) = (String::new(), Instant::now());
        let response = loop {
            // The server waits some seconds before it gives this answer.
            match session.call(request.clone()).await {
                Err(failure) if failure.text.contains("leases are still being revoked") => {
                    if failure.text != state {
                        print_stderr(&format!(
                            "Waiting: {}",
                            failure.text.split(';').next().unwrap_or_default()
                        ));
                        (state, since) = (failure.text, Instant::now());
                    } else if since.elapsed() > STALL_TIME_MAX {
                        return Err(failure);
                    }
                }
                answer => break answer?,
            }
        };
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        session.out.done(&format!(
            "Undeleted: {}. Its earlier leases and tokens stay revoked.",
            plain_text(&data_of(&response)["path"])
        ))
    }
}

impl Purge {
    pub(super) async fn run(self, session: &Session, table: Table) -> Result<(), Failure> {
        let path = self.path.trim_matches('/');
        input::confirm(
            &format!("Erase all data of the deleted mount {path}/? This cannot be undone."),
            self.yes,
        )?;
        let mut request = Request::delete(&format!("{}/{path}", table.deleted_route));
        if let Some(id) = self.id {
            request = request.query("id", id);
        }
        session.call(request).await?;
        session.out.done(&format!("Purged: {path}/"))
    }
}

pub(super) async fn list(session: &Session, table: Table) -> Result<(), Failure> {
    let body = session.get(table.deleted_route).await?;
    if session.out.is_json() {
        return session.out.json(&body);
    }
    let deleted: DeletedMounts = typed(table.deleted_route, &body)?;
    if deleted.mounts.is_empty() {
        return session.out.line("No deleted mount is retained.");
    }
    let row =
        |one: DeletedMount| vec![one.path, one.kind, one.deletion_time, one.purge_time, one.id];
    session.out.records(
        &["Path", "Type", "Deleted", "Retained until", "ID"],
        &Vec::from_iter(deleted.mounts.into_iter().map(row)),
    )
}

/// Says until when the disabling of a mount can be undone. Vault's route must answer without a body.
pub(super) async fn show_way_back(
    session: &Session,
    table: Table,
    path: &str,
) -> Result<(), Failure> {
    if session.is_vault() || session.out.is_json() {
        return Ok(());
    }
    let (command, flag) = (table.command, session.namespace_flag());
    let body = session
        .client
        .call(Request::get(table.deleted_route))
        .await
        .ok()
        .and_then(|response| response.body);
    session.out.line(&match typed::<DeletedMounts>(table.deleted_route, &body.unwrap_or_default()) {
        Err(_) => format!("An administrator can see whether this can be undone with: holdfast {command} list --deleted{flag}"),
        Ok(deleted) if deleted.retention == 0 => "Its data is erased, because the cluster setting deleted_mount_retention is off.".to_owned(),
        Ok(deleted) => match deleted.mounts.iter().find(|one| one.path.trim_end_matches('/') == path) {
            Some(one) => format!("This can be undone until {}: holdfast {command} undelete {}{flag}", one.purge_time, quoted(path)),
            None => return Ok(()),
        },
    })
}
