//! Lists and fetches snapshots in S3. The CLI does this itself, with the operator's credentials: after a disaster there is no
//! schedule that knows the bucket, and a node without tokens must not connect where a client tells it to.

use super::{Progress, schedule};
use crate::cmd::behind_proxy;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::short_time;
use crate::session::Session;
use clap::Args;
use holdfast_connectors::aws::Error;
use holdfast_connectors::aws::s3::{Bucket, PART_BYTES};
use serde_json::{Value as Json, json};
use std::fs::File;
use std::io::{Seek, Write};

pub(super) const SCHEME: &str = "s3://";

#[derive(Args)]
pub(crate) struct Storage {
    /// Region of the S3 bucket. Defaults to AWS_REGION, or to us-east-1.
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Endpoint of an S3-compatible object store other than AWS. Defaults to AWS_ENDPOINT_URL.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
}

/// List the snapshots in S3, oldest first.
///
/// This machine asks S3 with its own AWS credentials, such as AWS_ACCESS_KEY_ID and
/// AWS_SECRET_ACCESS_KEY. With a location, no cluster is needed.
#[derive(Args)]
pub(crate) struct List {
    /// s3://BUCKET/PREFIX. Defaults to the locations of the cluster's schedules.
    location: Option<String>,
    #[command(flatten)]
    storage: Storage,
}

/// The first of these variables that is set; empty if none is.
fn variable(names: &[&str]) -> String {
    let mut values = names.iter().filter_map(|name| std::env::var(name).ok());
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

impl Storage {
    /// The bucket, and the name or prefix in it. The flags take precedence over the settings of `schedule`, and those over the
    /// environment.
    fn open<'a>(&self, url: &'a str, schedule: &Json) -> Result<(Bucket, &'a str), Failure> {
        let rest = url.strip_prefix(SCHEME);
        let rest = rest.ok_or_else(|| Failure::local("the location must be s3://BUCKET/PREFIX"))?;
        let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
        let setting = |flag: Option<&str>, field: &str, variables: &[&str]| {
            let given = flag.or_else(|| schedule[field].as_str());
            given.map_or_else(|| variable(variables), str::to_owned)
        };
        // Without a key, the identity of this process signs the requests.
        let bucket = Bucket {
            name: name.to_owned(),
            region: setting(
                self.region.as_deref(),
                "aws_s3_region",
                &["AWS_REGION", "AWS_DEFAULT_REGION"],
            ),
            endpoint: setting(
                self.endpoint.as_deref(),
                "aws_s3_endpoint",
                &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            ),
            path_style: schedule["aws_s3_force_path_style"] == true,
            ..Bucket::default()
        };
        bucket.check().map_err(|why| failed(url, &why))?;
        Ok((bucket, path))
    }

    /// Downloads a snapshot into a file without a name, so that nothing is left behind.
    pub(super) async fn fetch(&self, url: &str) -> Result<File, Failure> {
        let (bucket, name) = self.open(url, &Json::Null)?;
        if name.is_empty() || name.ends_with('/') {
            let text = format!("{} names no snapshot", one_line(url));
            let hint = "`holdfast operator snapshot list` shows the snapshots in a folder.";
            return Err(Failure::local(text).with_hint(hint));
        }
        let not_stored = |error: std::io::Error| {
            Failure::caused_by("cannot store the snapshot in a temporary file", &error)
                .with_hint("Set TMPDIR to a directory with enough space.")
        };
        let mut file = tempfile::tempfile().map_err(not_stored)?;
        let mut progress = Progress::new("received", None);
        let (asker, mut length) = (behind_proxy(), 0);
        loop {
            let part = Box::pin(bucket.read(name, length, PART_BYTES));
            let part = asker.clone().scope(part).await;
            let part = part.map_err(|why| failed(url, &why))?;
            file.write_all(&part).map_err(not_stored)?;
            length += part.len() as u64;
            progress.show(length);
            if part.len() != PART_BYTES {
                break;
            }
        }
        progress.end();
        file.rewind().map_err(not_stored)?;
        Ok(file)
    }

    async fn snapshots(&self, url: &str, schedule: &Json) -> Result<Vec<Json>, Failure> {
        let (bucket, prefix) = self.open(url, schedule)?;
        let objects = behind_proxy().scope(Box::pin(bucket.list(prefix))).await;
        let objects = objects.map_err(|why| failed(url, &why))?.into_iter();
        let (snapshots, others): (Vec<_>, Vec<_>) = objects.partition(|object| {
            let end = object.name.rsplit_once('.').map(|(_, end)| end);
            matches!(end, Some("snap" | "snapshot"))
        });
        if !others.is_empty() {
            print_stderr(&format!(
                "Not listed: {} objects in {} whose names do not end in .snap or .snapshot.",
                others.len(),
                one_line(url)
            ));
        }
        let shown = snapshots.into_iter().map(|object| {
            let url = format!("{SCHEME}{}/{}", bucket.name, object.name);
            json!({ "url": url, "time": object.modified, "bytes": object.bytes })
        });
        Ok(shown.collect())
    }
}

fn failed(url: &str, why: &Error) -> Failure {
    let hint = match why {
        Error::Refused {
            status: 301 | 400, ..
        } => "Check the bucket's region, and pass it with --region.",
        Error::Refused { status: 403, .. } => {
            "Check this machine's AWS credentials: they need s3:ListBucket and s3:GetObject."
        }
        _ => "",
    };
    Failure::caused_by(&format!("cannot read {}", one_line(url)), why).with_hint(hint)
}

impl List {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let locations = match self.location {
            Some(location) => vec![(location, Json::Null)],
            None => scheduled_locations(session).await?,
        };
        let mut all = Vec::new();
        for (url, schedule) in &locations {
            all.extend(self.storage.snapshots(url, schedule).await?);
        }
        // Schedules can share a prefix.
        all.sort_by_cached_key(|one| (plain_text(&one["time"]), plain_text(&one["url"])));
        all.dedup();
        if session.out.is_json() {
            return session.out.json(&Json::Array(all));
        }
        if all.is_empty() {
            return session.out.line("No snapshots found.");
        }
        let row = |one: &Json| {
            let (bytes, url) = (plain_text(&one["bytes"]), plain_text(&one["url"]));
            vec![short_time(&one["time"]), bytes, url]
        };
        let rows: Vec<_> = all.iter().map(row).collect();
        session
            .out
            .table(&["Saved (UTC)", "Bytes", "Snapshot"], &rows)
    }
}

/// Where the cluster's schedules save to S3, each with its settings.
async fn scheduled_locations(session: &Session) -> Result<Vec<(String, Json)>, Failure> {
    let hint =
        "To list a bucket without a schedule: holdfast operator snapshot list s3://BUCKET/PREFIX";
    let schedules = schedule::all(session).await;
    let mut locations = Vec::new();
    for schedule in schedules.map_err(|failure| failure.with_hint(hint))? {
        let text = |name: &str| schedule[name].as_str().unwrap_or_default().to_owned();
        if text("storage_type") != "aws-s3" {
            let name = one_line(&text("name"));
            print_stderr(&format!(
                "Not listed: schedule {name}, which saves to the nodes' own disks."
            ));
            continue;
        }
        let mut parts = vec![text("aws_s3_bucket"), text("path_prefix")];
        parts.retain(|part| !part.is_empty());
        let url = format!("{SCHEME}{}/{}-", parts.join("/"), text("file_prefix"));
        locations.push((url, schedule));
    }
    if locations.is_empty() {
        return Err(Failure::local("no schedule saves snapshots to S3").with_hint(hint));
    }
    Ok(locations)
}
