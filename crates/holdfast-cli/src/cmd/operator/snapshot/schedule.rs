//! `holdfast operator snapshot schedule`.

use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::short_time;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config";
const STATUS: &str = "sys/storage/raft/snapshot-auto/status";
const RUN: &str = "sys/storage/raft/snapshot-auto/run";

#[derive(Subcommand)]
pub(crate) enum Schedule {
    Set(Box<Set>),
    /// List the schedules with their last and next snapshots.
    List,
    /// Save a scheduled snapshot now.
    Run {
        /// Name of the schedule.
        name: String,
    },
    /// Resume a schedule that a restore has paused, with its settings unchanged.
    Resume {
        /// Name of the schedule.
        name: String,
    },
    /// Delete a schedule. Its snapshots are kept.
    Delete {
        /// Name of the schedule.
        name: String,
    },
}

/// Create or update a schedule. The first snapshot is saved immediately.
#[derive(Args)]
pub(crate) struct Set {
    /// Name of the schedule.
    name: String,
    /// Interval between snapshots, such as 1h.
    #[arg(long, value_name = "TIME")]
    every: String,
    /// Number of snapshots to retain.
    #[arg(long, value_name = "COUNT", default_value_t = 24)]
    keep: u32,
    /// Destination: s3://BUCKET/FOLDER, or a folder in the leader's snapshot directory, which is on
    /// its local disk unless configured otherwise.
    #[arg(long, value_name = "TARGET", default_value = "")]
    to: String,
    /// Region of the bucket.
    #[arg(long, value_name = "REGION", default_value = "")]
    region: String,
    /// Endpoint of an S3-compatible object store other than AWS.
    #[arg(long, value_name = "URL", default_value = "")]
    endpoint: String,
    /// Access key ID. The secret access key is prompted for, or read from standard input.
    /// A schedule without a key uses the leader's AWS identity.
    #[arg(long, value_name = "ID")]
    access_key: Option<String>,
}

impl Schedule {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Set(set) => set.run(session).await,
            Self::List => list(session).await,
            Self::Run { name } => {
                let request = Request::post(&format!("{RUN}/{name}"), json!({}));
                if session.call(request).await?.status != 204 {
                    return session.out.done("The leader saves it when the pause ends.");
                }
                session.out.done("The leader saves it now. `holdfast operator snapshot schedule list` shows the result.")
            }
            Self::Resume { name } => {
                let path = format!("{CONFIG}/{name}");
                // A write would create a schedule that does not exist.
                session.call(Request::get(&path)).await?;
                session.call(Request::post(&path, json!({}))).await?;
                session.out.done("Resumed. `holdfast operator snapshot schedule list` shows the next snapshot, or why it waits.")
            }
            Self::Delete { name } => {
                let request = Request::delete(&format!("{CONFIG}/{name}"));
                session.call(request).await?;
                session.out.done(&format!(
                    "Deleted (if it existed): {name}. Its snapshots are kept."
                ))
            }
        }
    }
}

impl Set {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut body = json!({ "interval": self.every, "retain": self.keep });
        if let Some(target) = self.to.strip_prefix("s3://") {
            let (bucket, folder) = target.split_once('/').unwrap_or((target, ""));
            body["storage_type"] = "aws-s3".into();
            body["aws_s3_bucket"] = bucket.into();
            body["path_prefix"] = folder.into();
            body["aws_s3_region"] = self.region.into();
            body["aws_s3_endpoint"] = self.endpoint.into();
            if let Some(id) = self.access_key {
                let secret =
                    input::secret(stdin_unless_terminal(), "Secret access key (hidden): ")?;
                body["aws_access_key_id"] = id.into();
                body["aws_secret_access_key"] = secret.as_str().into();
            }
        } else {
            body["storage_type"] = "local".into();
            body["path_prefix"] = self.to.into();
        }
        let request = Request::post(&format!("{CONFIG}/{}", self.name), body);
        session.call(request).await?;
        session.out.done("The leader saves the first snapshot now. `holdfast operator snapshot schedule list` shows the result.")
    }
}

/// Reads from standard input if nobody can type.
fn stdin_unless_terminal() -> Option<&'static str> {
    use std::io::IsTerminal;
    (!std::io::stdin().is_terminal()).then_some("-")
}

/// Each schedule with its name, its settings and its status.
pub(super) async fn all(session: &Session) -> Result<Vec<Json>, Failure> {
    let names = session.client.list(CONFIG).await?;
    let mut all = Vec::new();
    for name in names {
        let mut shown = Map::new();
        for route in [CONFIG, STATUS] {
            let found = session
                .client
                .call(Request::get(&format!("{route}/{name}")))
                .await?;
            shown.extend(found.data().cloned().unwrap_or_default());
        }
        shown.insert("name".to_owned(), name.into());
        all.push(Json::Object(shown));
    }
    Ok(all)
}

async fn list(session: &Session) -> Result<(), Failure> {
    let all = all(session).await?;
    if session.out.is_json() {
        return session.out.json(&Json::Array(all));
    }
    if all.is_empty() {
        return session.out.line("No snapshots are scheduled.");
    }
    let row = |one: &Json| {
        vec![
            plain_text(&one["name"]),
            format!("{} s", plain_text(&one["interval"])),
            short_time(&one["last_snapshot_time"]),
            plain_text(&one["last_snapshot_url"]),
            short_time(&one["next_snapshot_start"]),
            plain_text(&one["last_snapshot_error"]),
        ]
    };
    let rows: Vec<_> = all.iter().map(row).collect();
    let headings = ["Name", "Every", "Last (UTC)", "File", "Next (UTC)", "Error"];
    session.out.table(&headings, &rows)?;
    for one in &all {
        let warning = one["last_retention_warning"].as_str().unwrap_or_default();
        if !warning.is_empty() {
            print_stderr(&one_line(&format!(
                "{}: {warning}",
                plain_text(&one["name"])
            )));
        }
    }
    Ok(())
}
