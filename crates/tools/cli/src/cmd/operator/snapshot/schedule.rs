//! `holdfast operator snapshot schedule`.

use super::location::bucket_at;
use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::{data_of, short_time, without_nulls};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use holdfast_connectors::bucket::{Bucket, StorageService};
use holdfast_types::parse_duration;
use holdfast_wire::{ArchiveProbe, ScheduleRetention};
use serde::Deserialize as _;
use serde_json::{Map, Value as Json, json};
use std::io::IsTerminal as _;
use std::path::PathBuf;

pub(crate) const CONFIG: &str = "sys/storage/raft/snapshot-auto/config";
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
/// update resets --keep and the destination to their defaults, and needs --to for a bucket.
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
    /// Delete now what the new retention does not cover, without asking. Otherwise a terminal asks,
    /// and in a script existing files stay for the old period.
    #[arg(long)]
    prune: bool,
    /// Destination: s3://BUCKET/FOLDER, az://ACCOUNT/CONTAINER/FOLDER, gs://BUCKET/FOLDER, or a folder
    /// in the leader's snapshot directory, which is on its local disk unless configured otherwise.
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
    /// Region of the S3 bucket.
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Endpoint of the store, if it is not the cloud's.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Put the name of the S3 bucket before the host of the endpoint, for stores that require that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    virtual_hosted: Option<bool>,
    /// Access key ID for S3. The secret access key is prompted for, or read from standard input.
    /// A schedule without a key uses the leader's AWS identity.
    #[arg(long, value_name = "ID")]
    access_key: Option<String>,
    /// Use a key of the Azure storage account, which is prompted for, or read from standard input.
    /// A schedule without a key uses the leader's Azure identity.
    #[arg(long, value_name = "-", num_args = 0..=1, default_missing_value = "-")]
    account_key: Option<String>,
    /// JSON key of a Google service account. A schedule without a key uses the leader's Google identity.
    #[arg(long, value_name = "FILE")]
    service_account_key: Option<PathBuf>,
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
                session
                    .out
                    .done(&format!("Deleted (if it existed): {name}. Its snapshots are kept."))
            }
        }
    }
}

/// The fields of a schedule that a destination stands for.
pub(crate) fn target(to: &str) -> Result<Json, Failure> {
    let Some((Bucket { name, service, .. }, folder)) = bucket_at(to)? else {
        return Ok(json!({ "storage_type": "local", "path_prefix": to }));
    };
    let mut body = match service {
        StorageService::S3(_) => json!({ "storage_type": "aws-s3", "aws_s3_bucket": name }),
        StorageService::Azure(account) => {
            json!({ "storage_type": "azure-blob", "azure_account_name": account.name, "azure_container_name": name })
        }
        StorageService::Google(_) => {
            json!({ "storage_type": "google-gcs", "google_gcs_bucket": name })
        }
    };
    body["path_prefix"] = folder.trim_end_matches('/').into();
    Ok(body)
}

impl Set {
    /// The present settings; null if there are none, or the caller may not read them.
    async fn known(&self, session: &Session, path: &str) -> Result<Json, Failure> {
        if session.prints_curl() {
            return Ok(Json::Null);
        }
        match session.client.call(Request::get(path)).await {
            Ok(known) => Ok(data_of(&known)),
            Err(error)
                if error.status() == Some(404)
                    || error.status() == Some(403) && self.continuous.is_none() =>
            {
                Ok(Json::Null)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The fields that `--to` stands for.
    fn target(&self) -> Result<Json, Failure> {
        let Some(to) = &self.to else {
            return Ok(json!({}));
        };
        target(to)
    }

    /// Adds the endpoint and the credentials of this kind of store. The flags of another kind are refused, because the schedule
    /// would use the leader's identity instead.
    fn add_access(&self, kind: &str, body: &mut Json) -> Result<(), Failure> {
        let has_region = self.region.as_ref().is_some_and(|region| !region.is_empty());
        for (is_given, flag, own) in [
            (
                kind != "local" && (has_region || self.access_key.is_some()),
                "--region or --access-key",
                "aws-s3",
            ),
            (self.virtual_hosted == Some(true), "--virtual-hosted", "aws-s3"),
            (self.account_key.is_some(), "--account-key", "azure-blob"),
            (self.service_account_key.is_some(), "--service-account-key", "google-gcs"),
        ] {
            if is_given && kind != own {
                return Err(Failure::local(format!(
                    "{flag} is for the storage type {own}, but the destination is {kind}"
                )));
            }
        }
        let secret = |prompt| {
            input::secret(stdin_unless_terminal(), prompt).map(|secret| Json::from(secret.as_str()))
        };
        match kind {
            "local" => {}
            "azure-blob" => {
                body["azure_endpoint"] = self.endpoint.as_deref().into();
                // The parser would repeat a key in its error, so the flag takes one.
                if self.account_key.as_ref().is_some_and(|value| value != "-") {
                    return Err(Failure::local(
                        "--account-key takes no key, because other users can see arguments",
                    )
                    .with_hint("Pass the flag alone. Then type the key, or pipe it in."));
                } else if self.account_key.is_some() {
                    body["azure_account_key"] = secret("Key of the storage account (hidden): ")?;
                }
            }
            "google-gcs" => {
                body["google_endpoint"] = self.endpoint.as_deref().into();
                if let Some(file) = &self.service_account_key {
                    body["google_service_account_key"] = input::file_text(file)?.as_str().into();
                }
            }
            _ => {
                body["aws_s3_region"] = self.region.as_deref().into();
                body["aws_s3_endpoint"] = self.endpoint.as_deref().into();
                body["aws_s3_virtual_hosted_style"] = self.virtual_hosted.into();
                if let Some(id) = &self.access_key {
                    body["aws_access_key_id"] = id.as_str().into();
                    body["aws_secret_access_key"] = secret("Secret access key (hidden): ")?;
                }
            }
        }
        Ok(())
    }

    /// What the change deletes, if the files stay where they are.
    fn shortening(&self, known: &Json, target: &Json) -> Option<String> {
        let old = ScheduleRetention::deserialize(known).ok()?;
        let is_same = |(field, value): (&String, &Json)| known[field] == *value;
        target.as_object()?.iter().all(is_same).then_some(())?;
        old.shortening(ScheduleRetention {
            interval: self
                .every
                .as_deref()
                .map_or(Some(old.interval), |every| Some(parse_duration(every).ok()?.as_secs()))?,
            retain: self.keep.unwrap_or(old.retain),
            continuous: self.continuous.unwrap_or(old.continuous),
        })
    }

    async fn run(mut self, session: &Session) -> Result<(), Failure> {
        let path = format!("{CONFIG}/{}", self.name);
        let known = self.known(session, &path).await?;
        // Whether omitted flags keep their values. A default would move or shorten the archive.
        let is_partial = match known {
            Json::Null => session.prints_curl() && self.every.is_none(),
            _ => self.continuous.is_some() || known["continuous"] == true,
        };
        if let Some(bucket) = destination(&known).filter(|_| !is_partial && self.to.is_none()) {
            let text = format!(
                "without --to, this would move the schedule from {bucket} to the leader's own disk"
            );
            return Err(Failure::local(one_line(&text)).with_hint("Repeat --to with its --region and --endpoint. For the leader's disk, pass --to ''."));
        }
        if !is_partial {
            self.keep.get_or_insert(DEFAULT_KEEP);
            for text in [&mut self.to, &mut self.region, &mut self.endpoint] {
                text.get_or_insert_default();
            }
            self.virtual_hosted = self
                .virtual_hosted
                .or_else(|| (known["aws_s3_virtual_hosted_style"] == true).then_some(false));
        }
        let mut body = self.target()?;
        if let Some(shortening) =
            self.shortening(&known, &body).filter(|_| !self.prune && std::io::stdin().is_terminal())
        {
            input::confirm(&format!("This {shortening}. Delete the older backups now?"), false)?;
            self.prune = true;
        }
        let kind = [&body, &known]
            .into_iter()
            .find_map(|settings| settings["storage_type"].as_str())
            .unwrap_or("aws-s3")
            .to_owned();
        self.add_access(&kind, &mut body)?;
        (body["interval"], body["retain"]) = (self.every.into(), self.keep.into());
        (body["continuous"], body["prune"]) =
            (self.continuous.into(), self.prune.then_some(true).into());
        let request = Request::post(&path, without_nulls(&body).into());
        let response =
            session.call(request).await.map_err(|failure| failure.map_text(with_flags))?;
        let response = response.body.unwrap_or_default();
        if self.continuous == Some(true) && response["warnings"].to_string().contains("continuous")
        {
            return Err(Failure::local(
                "the schedule is set, but this server has no continuous backup",
            )
            .with_hint("Upgrade all nodes, and run the command again."));
        }
        if response["warnings"].to_string().contains("virtual_hosted") {
            return Err(Failure::local(
                "the schedule is set, but this server has no virtual-hosted URLs",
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
        ("azure_account_key", "--account-key"),
        ("google_service_account_key", "--service-account-key"),
    ];
    flags.iter().fold(text.to_owned(), |text, (field, flag)| {
        text.replace(&format!("\"{field}\""), &format!("\"{field}\" ({flag})"))
    })
}

/// Reads from standard input if nobody can type.
fn stdin_unless_terminal() -> Option<&'static str> {
    (!std::io::stdin().is_terminal()).then_some("-")
}

/// The folder in which a schedule saves, with a final slash; `None` for the nodes' own disks.
pub(super) fn destination(settings: &Json) -> Option<String> {
    let text = |field: &str| settings[field].as_str().unwrap_or_default();
    let bucket = match text("storage_type") {
        "aws-s3" => format!("s3://{}", text("aws_s3_bucket")),
        "azure-blob" => {
            format!("az://{}/{}", text("azure_account_name"), text("azure_container_name"))
        }
        "google-gcs" => format!("gs://{}", text("google_gcs_bucket")),
        _ => return None,
    };
    Some(match text("path_prefix") {
        "" => format!("{bucket}/"),
        folder => format!("{bucket}/{folder}/"),
    })
}

/// Each schedule with its name, its settings and its status.
pub(super) async fn all(session: &Session) -> Result<Vec<Json>, Failure> {
    let names = session.client.list(CONFIG).await?;
    let mut all = Vec::new();
    for name in names {
        let mut shown = Map::new();
        for route in [CONFIG, STATUS] {
            let found = session.client.call(Request::get(&format!("{route}/{name}"))).await?;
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
            .call(Request::get(&format!("{PROBE}/{}", plain_text(&one["name"]))))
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
        let held = one["retention_held_until"].as_str().map(|until| format!("existing files stay until {until}, after a restore or a shorter retention; `schedule set --prune` ends that"));
        let warnings =
            ["archive_damage", "last_retention_warning"].map(|field| one[field].as_str());
        for warning in
            warnings.into_iter().chain([held.as_deref()]).flatten().filter(|text| !text.is_empty())
        {
            print_stderr(&one_line(&format!("{}: {warning}", plain_text(&one["name"]))));
        }
    }
    Ok(())
}
