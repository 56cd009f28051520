//! `holdfast audit search`: who did what, from the audit files of all nodes.

use crate::cmd::incident::entity_id;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::{data_of, elements};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use serde_json::Value as Json;

/// Search the audit logs of all nodes, newest requests first.
///
/// Requires a file audit device and `sudo` on sys/audit-search. If the result is incomplete, the
/// output ends with the reason.
#[derive(Args)]
pub(crate) struct Search {
    /// Path prefix, such as secret/data/app/ or secret/app/. Paths in a namespace start with its path.
    path: Option<String>,
    /// Start time: RFC 3339, such as 2026-05-04T10:00:00Z, or a duration ago, such as 2h.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// End time, in the same formats as --since.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only this operation: read, list, scan, update (includes create), patch or delete.
    #[arg(long)]
    operation: Option<String>,
    /// Only requests by this entity, given by name or ID.
    #[arg(long, value_name = "NAME")]
    entity: Option<String>,
    /// Only requests made with this token, given by its accessor or the accessor's HMAC.
    #[arg(long)]
    accessor: Option<String>,
    /// Only the request with this ID, as shown in errors and logs.
    #[arg(long, value_name = "ID")]
    request: Option<String>,
    /// Only requests that were denied or failed.
    #[arg(long)]
    errors: bool,
    /// Maximum number of requests to show, up to 1000.
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100)]
    limit: u32,
}

impl Search {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut request = Request::get("sys/audit-search").query("limit", self.limit.to_string());
        let entity = match &self.entity {
            Some(entity) => Some(entity_id(session, entity).await?),
            None => None,
        };
        let filters = [
            ("path", self.path),
            ("since", self.since),
            ("until", self.until),
            ("operation", self.operation),
            ("entity_id", entity),
            ("accessor", self.accessor),
            ("request_id", self.request),
            ("errors", self.errors.then(|| "true".to_owned())),
        ];
        for (name, value) in filters {
            if let Some(value) = value {
                request = request.query(name, value);
            }
        }
        let response = session.call(request).await?;
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        let data = data_of(&response);
        let records = elements(&data["records"]);
        if records.is_empty() {
            session.out.line("No matching requests.")?;
        } else {
            let headings =
                ["Time (UTC)", "Node", "Operation", "Path", "Caller", "Address", "Error"];
            let rows: Vec<_> = records.iter().map(row).collect();
            session.out.table(&headings, &rows)?;
        }
        for gap in data["gaps"].as_array().into_iter().flatten() {
            let (node, reason) = (&gap["node"], one_line(&plain_text(&gap["reason"])));
            print_stderr(&format!("incomplete: node {node}: {reason}"));
        }
        if let Some(time) = data["searched_since"].as_str() {
            print_stderr(&format!("For older requests, add --until {time}"));
        }
        Ok(())
    }
}

fn row(record: &Json) -> Vec<String> {
    let time = plain_text(&record["time"]);
    let mut row = vec![time.chars().take(19).collect(), plain_text(&record["node"])];
    let caller = if record["entity_name"].is_string() { "entity_name" } else { "display_name" };
    let columns = ["operation", "path", caller, "remote_address", "error"];
    row.extend(columns.map(|name| plain_text(&record[name])));
    row
}
