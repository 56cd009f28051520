//! `holdfast operator snapshot schedule`.

use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::{data_of, short_time, without_nulls};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use holdfast_wire::ArchiveProbe;
use serde::Deserialize as _;
use serde_json::{Map, Value as Json, json};

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config";
const STATUS: &str = "sys/storage/raft/snapshot-auto/status";
const PROBE: &str = "sys/storage/raft/snapshot-auto/probe";
const DEFAULT_KEEP: u32 = 24;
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
///
/// An update of a continuous schedule, or with --continuous, changes only what you pass. Any other
/// update resets --keep and the destination to their defaults.
#[derive(Args)]
pub(crate) struct Set {
    /// Name of the schedule.
    name: String,
    /// Interval between snapshots, such as 1h. Required unless you pass --continuous for an existing schedule.
    #[arg(long, value_name = "TIME", required_unless_present = "continuous")]
    every: Option<String>,
    /// Also archive every change within seconds, for `restore --at`. An existing schedule stays
    /// continuous until you pass --continuous=false.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    continuous: Option<bool>,
    /// Number of snapshots to retain; 24 by default. A continuous backup retains this many intervals.
    #[arg(long, value_name = "COUNT")]
    keep: Option<u32>,
    /// Destination: s3://BUCKET/FOLDER, or a folder in the leader's snapshot directory, which is on
    /// its local disk unless configured otherwise.
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
    /// Region of the bucket.
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Endpoint of an S3-compatible object store other than AWS.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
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
    /// Whether omitted flags keep their values. A default would move or shorten the archive.
    async fn is_partial(&self, session: &Session, path: &str) -> Result<bool, Failure> {
        if session.prints_curl() {
            return Ok(self.every.is_none());
        }
        match session.client.call(Request::get(path)).await {
            Ok(known) => Ok(self.continuous.is_some()
                || data_of(&known).get("continuous") == Some(&Json::Bool(true))),
            Err(error)
                if error.status() == Some(404)
                    || error.status() == Some(403) && self.continuous.is_none() =>
            {
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn run(mut self, session: &Session) -> Result<(), Failure> {
        let path = format!("{CONFIG}/{}", self.name);
        if !self.is_partial(session, &path).await? {
            self.keep.get_or_insert(DEFAULT_KEEP);
            for text in [&mut self.to, &mut self.region, &mut self.endpoint] {
                text.get_or_insert_default();
            }
        }
        let mut body =
            json!({ "interval": self.every, "retain": self.keep, "continuous": self.continuous });
        if let Some(target) = self.to.as_ref().and_then(|to| to.strip_prefix("s3://")) {
            let (bucket, folder) = target.split_once('/').unwrap_or((target, ""));
            body["storage_type"] = "aws-s3".into();
            body["aws_s3_bucket"] = bucket.into();
            body["path_prefix"] = folder.into();
        } else if let Some(folder) = self.to {
            body["storage_type"] = "local".into();
            body["path_prefix"] = folder.into();
        }
        if body["storage_type"] != "local" {
            body["aws_s3_region"] = self.region.into();
            body["aws_s3_endpoint"] = self.endpoint.into();
            if let Some(id) = self.access_key {
                let secret =
                    input::secret(stdin_unless_terminal(), "Secret access key (hidden): ")?;
                body["aws_access_key_id"] = id.into();
                body["aws_secret_access_key"] = secret.as_str().into();
            }
        }
        let request = Request::post(&path, without_nulls(&body).into());
        let response = session
            .call(request)
            .await
            .map_err(|failure| failure.map_text(with_flags))?;
        let response = response.body.unwrap_or_default();
        if self.continuous == Some(true) && response["warnings"].to_string().contains("continuous")
        {
            return Err(Failure::local(
                "the schedule is set, but this server has no continuous backup",
            )
            .with_hint("Upgrade all nodes, and run the command again."));
        }
        session.out.done("The leader saves the first snapshot now. `holdfast operator snapshot schedule list` shows the result.")
    }
}

/// Adds the flags to the fields that the server's refusal names.
fn with_flags(text: &str) -> String {
    let flags = [
        ("interval", "--every"),
        ("retain", "--keep"),
        ("path_prefix", "--to"),
        ("aws_s3_bucket", "--to"),
    ];
    flags.iter().fold(text.to_owned(), |text, (field, flag)| {
        text.replace(&format!("\"{field}\""), &format!("\"{field}\" ({flag})"))
    })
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

/// Adds to each continuous schedule what its destination has.
async fn probe_archives(session: &Session, all: &mut [Json]) {
    for one in all.iter_mut().filter(|one| one["continuous"] == true) {
        if holdfast_readiness::is_schedule_paused(&plain_text(&one["last_snapshot_error"])) {
            one["archive"] = json!({ "error": "paused" });
            continue;
        }
        let probed = session
            .client
            .call(Request::get(&format!(
                "{PROBE}/{}",
                plain_text(&one["name"])
            )))
            .await;
        one["archive"] = match probed {
            Ok(response) => response.body.unwrap_or_default()["data"]["archive"].take(),
            Err(error) if error.status() == Some(404) => {
                json!({ "error": "it has no base snapshot yet" })
            }
            Err(error) => json!({ "error": error.to_string() }),
        };
    }
}

async fn list(session: &Session) -> Result<(), Failure> {
    let mut all = all(session).await?;
    probe_archives(session, &mut all).await;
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
        if let Ok(archive) = ArchiveProbe::deserialize(&one["archive"]) {
            let state = match archive {
                ArchiveProbe::Found { time, lag_ms, .. } => format!(
                    "restorable until {time}, lag {} s, gaps from failures: {}",
                    lag_ms.div_ceil(1000),
                    one["archive_gaps"]
                ),
                ArchiveProbe::Failed { error } => error,
            };
            let failure = one["archive_error"]
                .as_str()
                .filter(|error| !error.is_empty())
                .map(|error| format!("; writing fails: {error}"));
            session.out.line(&one_line(&format!(
                "Continuous backup {}: {state}{}",
                plain_text(&one["name"]),
                failure.unwrap_or_default()
            )))?;
        }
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
