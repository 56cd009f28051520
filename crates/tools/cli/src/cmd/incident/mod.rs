//! `holdfast incident`: answer to a leaked credential.

mod changes;
mod finish;
mod plan;
mod report;
mod revoke;
mod theft;
mod timeline;
mod verify;

use crate::failure::Failure;
use crate::input;
use crate::output::print_stderr;
use crate::response::optional;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::{Request, Response};
use holdfast_team::{Among, OPEN_INCIDENTS as OPEN, find_entity};
use holdfast_types::parse_duration;
use serde_json::{Value as Json, json};
use std::time::{SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(super) use plan::print_some;

#[derive(Subcommand)]
pub(crate) enum Incident {
    Revoke(revoke::Revoke),
    Report(report::Report),
    Verify(verify::Verify),
    /// Find and replace what a thief of a node, or of a backup and its keys, still has.
    #[command(subcommand)]
    Theft(theft::Theft),
    /// Print the public key that verifies incident reports and ceremony transcripts.
    Key,
    /// List the open incidents of the namespace, and name child namespaces that have some.
    List,
    /// Close an incident without completing its remaining steps.
    Close {
        /// Incident ID, as shown by `holdfast incident list`.
        id: String,
    },
}

impl Incident {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Revoke(revoke) => revoke.run(session).await,
            Self::Report(report) => report.run(session).await,
            Self::Verify(verify) => verify.run(session),
            Self::Theft(theft) => theft.run(session).await,
            Self::Key => {
                let response = session.call(Request::get("sys/incident/report-key")).await?;
                let key = response.data().and_then(|data| data["key"].as_str());
                match key {
                    Some(key) if !session.out.is_json() => session.out.line(key),
                    _ => session.out.body(response.body.as_ref()),
                }
            }
            Self::List => {
                let ids = session.client.list(OPEN).await?;
                let request = Request::list(OPEN).query("include_child_namespaces", "true");
                match optional(session.client.call(request).await) {
                    Ok(all) => {
                        for id in all.iter().flat_map(Response::keys).filter(|id| !ids.contains(id))
                        {
                            print_stderr(&format!("A child namespace has the open incident {id}"));
                        }
                    }
                    Err(_) => print_stderr("Child namespaces could not be examined."),
                }
                if session.out.is_json() {
                    return session.out.json(&json!(ids));
                }
                if ids.is_empty() {
                    return session.out.line("No incident is open in this namespace.");
                }
                session.out.line(&ids.join("\n"))
            }
            Self::Close { id } => {
                let request = Request::delete(&format!("{OPEN}/{}", id.trim_matches('/')));
                session.call(request).await?;
                session.out.done(&format!("Closed (if it was open): {id}"))
            }
        }
    }
}

/// The credential that leaked.
#[derive(Args)]
#[group(id = "leaked", multiple = false)]
struct Leaked {
    /// Compromised entity, by name, ID or login name. Covers all its tokens and logins.
    #[arg(long, value_name = "NAME")]
    entity: Option<String>,
    /// Accessor of the leaked token.
    #[arg(long)]
    accessor: Option<String>,
    /// The leaked token, or `-` for standard input.
    #[arg(long, value_name = "TOKEN")]
    leaked_token: Option<String>,
}

impl Leaked {
    /// The fields of a request about it.
    async fn fields(&self, session: &Session) -> Result<Json, Failure> {
        if let Some(token) = &self.leaked_token {
            let token = input::secret(Some(token), "")?;
            return Ok(json!({ "token": token.as_str() }));
        }
        if let Some(accessor) = &self.accessor {
            return Ok(json!({ "accessor": accessor }));
        }
        let missing =
            || Failure::local("one of --entity, --accessor and --leaked-token is required");
        let given = self.entity.as_deref().filter(|name| !name.is_empty()).ok_or_else(missing)?;
        Ok(json!({ "entity": entity_id(session, given).await? }))
    }
}

/// The id of the entity with this name, login name or id. An error if a name fits several entities.
pub(super) async fn entity_id(session: &Session, given: &str) -> Result<String, Failure> {
    let found = find_entity(session, given, Among::All).await.map_err(|failure| {
        let hint = "Without permission to list entity aliases, only an entity ID is accepted.";
        let is_denied = failure.status == Some(403);
        failure.with_hint(if is_denied { hint } else { "" })
    })?;
    found.ok_or_else(|| Failure::local(
        "no entity has this name, login name or ID; `holdfast list identity/entity/name` lists them. A user's entity is created at the first login attempt",
    ))
}

/// A time as RFC 3339, or as a duration before now, in milliseconds since the Unix epoch.
fn parse_time(text: &str) -> Result<u64, String> {
    if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
        let ms = time.unix_timestamp_nanos() / 1_000_000;
        return u64::try_from(ms).map_err(|_| "is before 1970".to_owned());
    }
    let ago = parse_duration(text).map_err(|_| {
        "must be a time like 2026-05-04T10:00:00Z, or a duration like 2h".to_owned()
    })?;
    let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(ago);
    Ok(u64::try_from(at.as_millis()).unwrap_or(u64::MAX))
}
