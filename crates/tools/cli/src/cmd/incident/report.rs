//! `holdfast incident report`.

use super::plan::ask;
use super::timeline::{Event, Timeline};
use super::{Leaked, parse_time};
use crate::cmd::audit::checkpoints;
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::{data_of, elements};
use crate::session::Session;
use clap::Args;
use holdfast_audit::report_digest;
use holdfast_client::Request;
use serde_json::{Value as Json, json};
use std::fmt::Write as _;
use std::path::PathBuf;

/// Print a signed report of all requests made with a credential, from the nodes' audit logs.
///
/// The logs are verified first, and tokens that the credential created are included. Redirect the
/// report to a file, which `holdfast incident verify` checks offline. With --json, each line is a
/// JSON object. --namespace selects the entity's namespace; your token must belong to the root
/// namespace, which owns the audit devices.
#[derive(Args)]
pub(crate) struct Report {
    #[command(flatten)]
    leaked: Leaked,
    /// Start time: RFC 3339, or a duration ago, such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Audit log files of all nodes. Pass each node's rotated files oldest first.
    #[arg(required = true, value_name = "AUDIT_FILE")]
    files: Vec<PathBuf>,
}

impl Report {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let fields = self.leaked.fields(session).await?;
        let session = &session.in_root_namespace()?;
        let mut timeline = Timeline::since(self.since.unwrap_or_default());
        let subject = match (&fields["entity"], &fields["accessor"]) {
            (Json::String(entity), _) => {
                timeline.entity.clone_from(entity);
                format!("entity {entity}")
            }
            (_, Json::String(accessor)) => format!("token with accessor {accessor}"),
            _ => "a token".to_owned(),
        };
        if let Some(secret) = fields["accessor"].as_str().or(fields["token"].as_str()) {
            let devices = session.call(Request::get("sys/audit")).await?;
            for path in devices.data().into_iter().flat_map(|data| data.keys()) {
                let path = format!("sys/audit-hash/{}", path.trim_matches('/'));
                let request = Request::post(&path, json!({ "input": secret }));
                let hashed = session.call(request).await?;
                let hash = hashed.data().map(|data| plain_text(&data["hash"]));
                timeline.hashes.extend(hash);
                timeline
                    .hashes
                    .extend(elements(&data_of(&hashed)["retired_hashes"]).iter().map(plain_text));
            }
        }
        // Ask first: the files may grow while they are read.
        let known = checkpoints(session).await?;
        timeline.read(&self.files, &known)?;
        let mut notes = timeline.problems.clone();
        for node in timeline.missing_nodes(&known) {
            notes.push(format!("there is no file of node {node}, so its requests are missing"));
        }
        let events = timeline.events();
        let report = if session.out.is_json() {
            json_lines(&subject, &timeline.sources(), &notes, &events)
        } else {
            text(&subject, &timeline.sources(), &notes, &events)
        };
        let digest = report_digest(report.as_bytes());
        let signature = ask(session, "sys/incident/sign", json!({ "digest": digest })).await?;
        let last = json!({ "signature": signature });
        session.out.document(&format!("{report}{last}"))?;
        if timeline.problems.is_empty() {
            return Ok(());
        }
        let text = "the audit logs are incomplete or were modified; the report has the details";
        Err(Failure::local(text))
    }
}

fn json_lines(subject: &str, sources: &[String], notes: &[String], events: &[Event]) -> String {
    let head =
        json!({ "subject": subject, "files": sources, "notes": notes, "requests": events.len() });
    let mut lines = format!("{head}\n");
    for event in events {
        let line = json!({
            "time": event.time,
            "node": event.node,
            "operation": event.operation,
            "path": event.path,
            "remote_address": event.address,
            "result": event.result,
        });
        let _infallible = writeln!(lines, "{line}");
    }
    lines
}

fn text(subject: &str, sources: &[String], notes: &[String], events: &[Event]) -> String {
    let mut lines = format!("Requests of {}\n\n", subject.escape_debug());
    for source in sources {
        let _infallible = writeln!(lines, "From {source}");
    }
    for note in notes {
        let _infallible = writeln!(lines, "Note: {}", note.escape_debug());
    }
    let _infallible = writeln!(
        lines,
        "\n{} requests: time, node, operation, path, address, result",
        events.len()
    );
    for event in events {
        let shown = |text: &str| text.escape_debug().to_string();
        let _infallible = writeln!(
            lines,
            "{}  {}  {:6}  {}  {}  {}",
            shown(&event.time),
            event.node,
            shown(&event.operation),
            shown(&event.path),
            shown(&event.address),
            shown(&event.result)
        );
    }
    lines.push('\n');
    lines
}
